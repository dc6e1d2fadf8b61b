//! The Rust library: its scenario driver, and its use from a project outside the checkout.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use crate::node::{self, Node, NodeOptions};
use crate::shell::{self, Scratch, must};
use crate::test::Tally;

const BUILD_LIMIT: Duration = Duration::from_hours(1);
const DRIVER: &str = "scenario_driver";

pub(super) fn driver() -> anyhow::Result<Vec<(&'static str, Command)>> {
    Ok(vec![("rust", Command::new(node::tested(&format!("examples/{DRIVER}"))?))])
}

pub(super) fn optimized_driver() -> anyhow::Result<Vec<(&'static str, Command)>> {
    let build = ["build", "--release", "--quiet", "-p", "queen-client", "--example", DRIVER];
    must(shell::cargo().args(build).arg("--features=opentelemetry"), BUILD_LIMIT)?;
    Ok(vec![("rust", Command::new(shell::target()?.join("release/examples").join(DRIVER)))])
}

/// Builds a new project from the README's first two blocks, and runs it. That compiles every dependency again.
pub(crate) fn package(binary: &Path) -> anyhow::Result<Tally> {
    let (root, scratch) = (shell::root(), Scratch::new("rust-package")?);
    let library = root.join("crates/client");
    let readme = fs::read_to_string(library.join("README.md"))?;
    let block = |fence| readme.split(fence).nth(1).and_then(|rest| rest.split("```").next());
    let (dependencies, example) =
        (block("```toml\n").unwrap_or_default(), block("```rust\n").unwrap_or_default());
    let source = fs::read_to_string(library.join("examples/orders.rs"))?;
    ensure!(
        !example.is_empty() && source.ends_with(example),
        "the README does not quote orders.rs"
    );

    let project = scratch.path().join("project");
    fs::create_dir_all(project.join("src"))?;
    let dependencies = dependencies.replace("../queen/crates/client", &library.to_string_lossy());
    let manifest = format!("[package]\nname = \"orders\"\nedition = \"2024\"\n\n{dependencies}");
    fs::write(project.join("Cargo.toml"), manifest)?;
    fs::write(project.join("src/main.rs"), example)?;
    // The same compiler and versions as the workspace, so that a new release of a dependency cannot fail the test.
    for file in ["Cargo.lock", "rust-toolchain.toml"] {
        fs::copy(root.join(file), project.join(file))?;
    }
    let target = shell::target()?.join("rust-package");
    let mut build = shell::cargo();
    build.current_dir(&project).args(["build", "--quiet", "--target-dir"]).arg(&target);
    must(build.env("CARGO_PROFILE_DEV_DEBUG", "false"), BUILD_LIMIT)?;

    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut program = Command::new(target.join("debug/orders"));
    program.env("QUEEN_URL", options.url()).env_remove("QUEEN_TOKEN");
    let output = must(&mut program, Duration::from_mins(1))?;
    node.stop()?;
    ensure!(output.trim() == "charged order 17 on attempt 2", "the example printed:\n{output}");
    Ok(Tally::one(true))
}
