//! `cargo xtask restart`: the rolling restart of `docs/cluster.md`, under the published Python client.
//!
//! The workload (`tests/python/restart.py`) has the client's default settings, retries nothing itself, and judges what it sees.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::{Cluster, MEMBERS};
use crate::node;
use crate::python::{self, Python};
use crate::shell::{self, Running, Scratch};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_mins(6);

/// Restart three nodes in turn under the published Python client; no call may fail
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Restarts of each node
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Raft groups
    #[arg(long, default_value_t = 1)]
    groups: u16,
    /// Test this broker binary instead of building one
    #[arg(long, value_name = "PATH", value_parser = crate::shell::existing_path)]
    binary: Option<PathBuf>,
}

/// The command.
pub(crate) fn restart(args: Args) -> Result<()> {
    let binary = args.binary.map_or_else(|| node::tested("queen"), Ok)?;
    run(&binary, &Python::set_up()?, args.rounds, args.groups).map(drop)
}

/// Restarts every node `rounds` times.
pub(crate) fn run(binary: &Path, python: &Python, rounds: u32, groups: u16) -> Result<Tally> {
    Scratch::keep_on_error("restart", |base| under_load(binary, python, base, (rounds, groups)))?;
    Ok(Tally::one(true))
}

fn under_load(
    binary: &Path,
    python: &Python,
    base: &Path,
    (rounds, groups): (u32, u16),
) -> Result<()> {
    let mut cluster = Cluster::new(base, binary)?;
    cluster.set("QUEEN_RAFT_GROUPS", &groups.to_string());
    cluster.start_all()?;
    let urls: Vec<String> =
        cluster.addresses().iter().map(|address| format!("http://{address}")).collect();
    let (log, stop) = (base.join("client.log"), base.join("stop"));
    let mut command = python.command();
    command.arg(python::directory().join("restart.py")).arg(&stop).args(&urls);
    let mut client = Running::logged(&mut command, &log)?;
    cluster.wait("the first acknowledged message", |_| {
        fs::read_to_string(&log).is_ok_and(|text| !text.is_empty())
    })?;
    for _ in 0..rounds {
        let leader = cluster.leader()?;
        for at in (1..=MEMBERS).map(|step| (leader + step) % MEMBERS) {
            cluster.stop(at)?;
            cluster.launch(at)?;
            let url = urls.get(at).context("no such member")?;
            shell::must(Command::new(binary).args(["cluster", "wait", "--url", url]), LIMIT)?;
        }
    }
    File::create(stop)?;
    let status = client.wait(LIMIT)?;
    let text = fs::read_to_string(&log)?;
    ensure!(status.success(), "the client ended with {status}\n{}", shell::tail(&text, 20));
    println!("restart: {}", shell::tail(&text, 1).trim());
    cluster.stop_all()
}
