//! Runs `crates/bin/examples/panics.rs`, which checks that a panic fails one request or aborts the node.

use std::time::Duration;

use crate::test::Tally;
use crate::{node, shell};

/// Includes a build with link-time optimization.
const LIMIT: Duration = Duration::from_hours(1);

/// Check that a panic fails one request in a handler, and aborts the node elsewhere
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Use the dev profile instead of the shipped one
    #[arg(long)]
    dev: bool,
}

/// The command: the shipped profile, unless `--dev` is given.
pub(crate) fn panics(args: &Args) -> anyhow::Result<()> {
    run(if args.dev { "dev" } else { "dist" }).map(drop)
}

/// Builds the example in a Cargo profile and runs it.
pub(crate) fn run(profile: &str) -> anyhow::Result<Tally> {
    let mut build = shell::cargo();
    // With the features of the whole workspace, the other profiles reuse what the tests have built.
    let packages: &[&str] = if profile == "dist" { &["-p", "queen"] } else { &["--workspace"] };
    build.args(["build", "--example", "panics", "--profile", profile]).args(packages);
    shell::must(&mut build, LIMIT)?;
    let program = node::directory(profile)?.join("examples/panics");
    print!("{}", shell::must(&mut std::process::Command::new(program), LIMIT)?);
    Ok(Tally::one(true))
}
