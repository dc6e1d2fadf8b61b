//! `cargo xtask bench fleet`: installs the peers, and runs the Go program in `tests/fleet`.

use std::env;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{kafka, pgo, shell};

/// Versions before 2.15 also sync the stream's own files for each message.
const NATS: &str = "github.com/nats-io/nats-server/v2@v2.15.3";
const BUILD_LIMIT: Duration = Duration::from_mins(15);

pub(super) fn run(args: &[String]) -> Result<()> {
    let has = |name: &str| {
        let mut options = args.iter().filter(|arg| arg.starts_with('-'));
        options.any(|arg| arg.trim_start_matches('-').split('=').next() == Some(name))
    };
    let programs = shell::target()?.join("fleet");
    let install = |package: &str| {
        let mut go = Command::new(kafka::go()?);
        go.args(["install", "-buildvcs=false", "-ldflags=-w", package]).env("GOBIN", &programs);
        shell::must(go.current_dir(shell::root().join("tests/fleet")), BUILD_LIMIT)
    };
    install(".")?;
    let mut fleet = Command::new(programs.join("fleet"));
    if !has("help") && !has("h") {
        install(NATS)?;
        let rabbit = shell::from_conda("rabbitmq", &["rabbitmq-server=4.2"], &["rabbitmq-server"])?;
        let inherited = env::var_os("PATH").unwrap_or_default();
        let path = [programs, rabbit].into_iter().chain(env::split_paths(&inherited));
        fleet.env("PATH", env::join_paths(path)?);
        if !has("bin") {
            fleet.arg("--bin").arg(pgo::build(None)?.binary);
        }
    }
    let status = fleet.args(args).status().context("cannot run the benchmark")?;
    ensure!(status.success(), "the benchmark failed");
    Ok(())
}
