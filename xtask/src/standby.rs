//! `cargo xtask standby`: runs the standby benchmark of `queen-bench` with the published Python client.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::args::Args;
use crate::node;
use crate::python::{self, Python};

pub(crate) fn standby(mut args: Args) -> anyhow::Result<()> {
    let binary = args.value::<PathBuf>("--binary")?.map_or_else(node::build, Ok)?;
    let beside = binary.with_file_name("queen-bench");
    let bench = if beside.is_file() { beside } else { node::released("queen-bench")? };
    let client = Python::set_up()?.command();
    let mut command = Command::new(bench);
    command.arg("standby").arg("--binary").arg(std::path::absolute(binary)?).args(args.rest());
    command.arg("--").arg(client.get_program()).arg(python::directory().join("standby.py"));
    command.envs(client.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let status = command.status().context("cannot run queen-bench")?;
    ensure!(status.success(), "the run failed or missed a goal");
    Ok(())
}
