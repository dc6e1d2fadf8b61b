//! `cargo xtask ci`: exactly what is checked before a change lands; and `fix`, the twin that writes.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::{node, operator, scripts, shell, test, tidy};

const STEP_LIMIT: Duration = Duration::from_hours(1);

/// Check formatting, lints, tidy and docs, then run the tests; changes no files
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Skip the tests
    #[arg(long)]
    no_test: bool,
}

/// Runs every step until one fails; prints one line per step.
pub(crate) fn ci(args: &Args) -> anyhow::Result<()> {
    step("format", || cargo(&["fmt", "--all", "--check"]))?;
    let lints = ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
    step("lints", || cargo(&lints))?;
    step("operator", || {
        must(operator::cargo()?.args(["fmt", "--check"]))?;
        // `cargo clippy` would check the Kubernetes libraries, which the unit tests have already built.
        let mut lints = operator::cargo()?;
        lints.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        let warnings =
            shell::must(lints.args(["build", "--locked", "--all-targets", "--quiet"]), STEP_LIMIT)?;
        anyhow::ensure!(warnings.is_empty(), "{warnings}");
        Ok(())
    })?;
    step("scripts", scripts::check)?;
    step("tidy", tidy::check)?;
    step("documents", || {
        let mut command = shell::cargo();
        command.env("RUSTDOCFLAGS", "-D warnings");
        command.env("RUSTDOC", shell::root().join("xtask/rustdoc-for-checks.sh"));
        must(command.args(["doc", "--workspace", "--no-deps", "--quiet"]))
    })?;
    if !args.no_test {
        test::test(test::Args::all())?;
    }
    Ok(())
}

/// Formats, and applies what clippy can apply by itself.
pub(crate) fn fix() -> anyhow::Result<()> {
    let lints = ["clippy", "--fix", "--workspace", "--all-targets", "--allow-dirty", "--quiet"];
    step("lints", || cargo(&lints))?;
    step("format", || cargo(&["fmt", "--all"]))?;
    step("operator", || must(operator::cargo()?.arg("fmt")))?;
    step("generated documents", || tidy::write_generated(&node::tested("queen")?))
}

fn cargo(arguments: &[&str]) -> anyhow::Result<()> {
    must(shell::cargo().args(arguments))
}

fn must(command: &mut Command) -> anyhow::Result<()> {
    shell::must(command, STEP_LIMIT).map(drop)
}

fn step(name: &str, run: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let started = Instant::now();
    run()?;
    println!("{name:<20} ok {:>9}", shell::seconds(started));
    Ok(())
}
