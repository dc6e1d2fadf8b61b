//! `cargo xtask bench`, `cargo xtask profile` and `cargo xtask soak`: builds the broker and the load driver, and runs them.

mod apps;
mod features;
mod fleet;
mod isolation;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::{baseline, kafka, node, pgo, shell};

/// Runs `soak` or `profile` of the driver; the arguments go to it, `--help` lists them.
pub(crate) fn forward(command: &str, args: Vec<String>) -> anyhow::Result<()> {
    drive(&node::released("queen-bench")?, std::iter::once(command.to_owned()).chain(args))
}

/// Runs `budget` of the driver, beside the broker that the tests use.
pub(crate) fn budget(args: Vec<String>) -> anyhow::Result<()> {
    shell::need(&[("valgrind", "valgrind")])?;
    node::tested("queen")?;
    drive(&node::tested("queen-bench")?, std::iter::once("budget".to_owned()).chain(args))
}

/// The benchmarks, with the broker as it is shipped. The arguments go to the driver; `--help` lists them.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    match args {
        [name, ..] if name == "apps" => return apps::run(args),
        [name, ..] if name == "features" => return features::run(args),
        [name, ..] if name == "isolation" => return isolation::run(args),
        [name, options @ ..] if name == "fleet" => return fleet::run(options),
        _ => {}
    }
    let has = |word: &str| args.iter().any(|arg| arg == word);
    let mut words: Vec<OsString> = args.iter().map(Into::into).collect();
    if has("--help") || has("-h") || has("table") {
        return drive(&node::tested("queen-bench")?, words);
    }
    match args {
        [java] if java == "java" => return kafka::bench(&pgo::build(None)?.binary),
        [java, flag, path] if java == "java" && flag == "--bin" => {
            return kafka::bench(path.as_ref());
        }
        _ => {}
    }
    if has("peers") && !has("--redis") {
        words.extend(["--redis".into(), redis()?.into()]);
    }
    if has("peers") && !has("--baseline") {
        let last = baseline::binary_in(baseline::LAST, "dist", None)?;
        words.extend(["--baseline".into(), last.into()]);
    }
    if !has("--bin") {
        words.extend(["--bin".into(), pgo::build(None)?.binary.into()]);
    }
    drive(&pgo::build_package("queen-bench", "dist")?, words)
}

pub(crate) fn redis() -> anyhow::Result<PathBuf> {
    let programs = shell::from_conda("redis", &["redis-server=8.8"], &["redis-server"]);
    let programs = programs.context("cannot install Redis: name a server with --redis PATH")?;
    Ok(programs.join("redis-server"))
}

fn drive(driver: &Path, args: impl IntoIterator<Item = impl Into<OsString>>) -> anyhow::Result<()> {
    let mut command = Command::new(driver);
    let status = command.current_dir(shell::root()).args(args.into_iter().map(Into::into)).status();
    ensure!(status.context("cannot run the driver")?.success(), "a workload failed");
    Ok(())
}
