//! Switchovers under the published Python client: a test, and the benchmark of `cargo xtask standby`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::cluster::Cluster;
use crate::node;
use crate::python::{self, Python};
use crate::shell::{self, Scratch};
use crate::test::Tally;

const TEST_LIMIT: Duration = Duration::from_mins(4);

/// Starts a source and a standby of one node each. `settings` go to the standby.
pub(crate) fn linked(
    base: &Path,
    binary: &Path,
    settings: &[(&str, &str)],
) -> anyhow::Result<[Cluster; 2]> {
    let site = |name| Cluster::of_size(&base.join(name), binary, 1);
    let (mut source, mut standby) = (site("source")?, site("standby")?);
    source.link_to(standby.raft_addresses(), false);
    standby.link_to(source.raft_addresses(), true);
    standby.set_all(settings);
    source.start_all()?;
    standby.start_all()?;
    Ok([source, standby])
}

/// Runs `switchover.py` against two linked clusters of one node each.
pub(crate) fn switchover(binary: &Path, client: &Python) -> anyhow::Result<Tally> {
    let scratch = Scratch::new("switchover")?;
    let [source, standby] = linked(scratch.path(), binary, &[])?;
    let mut command = client.command();
    command.arg(python::directory().join("switchover.py")).arg(binary);
    command.args([source.options(0)?.url(), standby.options(0)?.url()]);
    shell::must(&mut command, TEST_LIMIT).map(|_| Tally::one(true))
}
/// Measure a standby's lag and a switchover's write pause
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
    /// Nodes of each cluster [default: 3]
    #[arg(long)]
    nodes: Option<u32>,
    /// Duration of the load
    #[arg(long)]
    seconds: Option<u32>,
    /// Round-trip time of the link [default: 50]
    #[arg(long, value_name = "MS")]
    rtt_ms: Option<u32>,
}

pub(crate) fn standby(args: Args) -> anyhow::Result<()> {
    let binary = args.binary.map_or_else(node::build, Ok)?;
    let beside = binary.with_file_name("queen-bench");
    let bench = if beside.is_file() { beside } else { node::released("queen-bench")? };
    let client = Python::set_up()?.command();
    let mut command = Command::new(bench);
    command.arg("standby").arg("--binary").arg(binary);
    for (flag, value) in
        [("--nodes", args.nodes), ("--seconds", args.seconds), ("--rtt-ms", args.rtt_ms)]
    {
        command.args(value.map(|value| format!("{flag}={value}")));
    }
    command.arg("--").arg(client.get_program()).arg(python::directory().join("standby.py"));
    command.envs(client.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let status = command.status().context("cannot run queen-bench")?;
    ensure!(status.success(), "the run failed or missed a goal");
    Ok(())
}
