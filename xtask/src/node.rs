//! Builds the programs that the commands test.

use std::path::PathBuf;

use anyhow::{Context, ensure};
pub(crate) use queen_testkit::node::{Node, NodeOptions};

use crate::shell;

/// Builds a program as the workspace's tests do, and returns its path.
pub(crate) fn tested(program: &str) -> anyhow::Result<PathBuf> {
    let mut command = shell::cargo();
    // With the whole workspace and an example, Cargo picks the same features as for the tests, so no library is compiled twice.
    command.args(["build", "--workspace", "--example", "panics", "--bin", program]);
    ensure!(command.status().context("cannot run cargo")?.success(), "the build failed");
    let binary = shell::target()?.join("debug").join(program);
    ensure!(binary.is_file(), "{} was not built", binary.display());
    Ok(binary)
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

/// Whether a single node has planned an entry while its log thread had others in flight.
pub(crate) fn has_used_log_thread(node: &Node) -> anyhow::Result<bool> {
    Ok(node.options().metric("queen_raft_pipelined_entries_total")? > 0.0)
}
