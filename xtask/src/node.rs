//! Builds the programs that the commands test.

use std::path::PathBuf;

use anyhow::{Context, ensure};
pub(crate) use queen_testkit::node::{Node, NodeOptions};

use crate::shell;

/// The Cargo profile that is optimized and has assertions.
pub(crate) const CHECKED: &str = "checked";

/// Where Cargo puts the programs of a profile.
pub(crate) fn directory(profile: &str) -> anyhow::Result<PathBuf> {
    Ok(shell::target()?.join(if profile == "dev" { "debug" } else { profile }))
}

/// Builds a program as the extended tests do, and returns its path.
pub(crate) fn tested(program: &str) -> anyhow::Result<PathBuf> {
    build_in(CHECKED, program)
}

/// Builds a program, or `examples/NAME`, with the features of the tests, and returns its path.
pub(crate) fn build_in(profile: &str, program: &str) -> anyhow::Result<PathBuf> {
    // A second call would wait for Cargo's lock while other builds run.
    shell::once(&format!("{profile}-{}", program.replace('/', "-")), || {
        build_programs(profile, &[program])
    })?;
    Ok(directory(profile)?.join(program))
}

/// Builds the programs of the extended tests, in one command so that all CPUs have work.
pub(crate) fn build_tools() -> anyhow::Result<()> {
    let programs = ["queen", "queen-bench", "simulate", "crash", "examples/scenario_driver"];
    build_programs(CHECKED, &programs)?;
    programs.into_iter().try_for_each(|program| tested(program).map(drop))
}

fn build_programs(profile: &str, programs: &[&str]) -> anyhow::Result<()> {
    let mut command = shell::cargo();
    command.args(["build", "--workspace", "--all-features", "--profile", profile]);
    for &program in programs {
        let example = program.strip_prefix("examples/");
        command.args(example.map_or(["--bin", program], |name| ["--example", name]));
    }
    ensure!(command.status().context("cannot run cargo")?.success(), "the build failed");
    Ok(())
}

/// Builds the release broker, once per run, and says where it is.
pub(crate) fn build() -> anyhow::Result<PathBuf> {
    released("queen")
}

/// Builds the release programs, and says where one of them is. Always all of them: for another choice of packages Cargo
/// compiles the libraries that they share once more.
pub(crate) fn released(program: &str) -> anyhow::Result<PathBuf> {
    let mut command = shell::cargo();
    command.args(["build", "--release", "-p", "queen", "-p", "queen-bench", "-p", "queen-sim"]);
    ensure!(command.status().context("cargo does not run")?.success(), "the build failed");
    let binary = shell::target()?.join("release").join(program);
    ensure!(binary.is_file(), "{} was not built", binary.display());
    Ok(binary)
}
