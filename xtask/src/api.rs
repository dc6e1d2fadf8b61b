//! `cargo xtask api`: compares the client library's public items with those of the last release,
//! with cargo-semver-checks. The other crates are internal.
//!
//! Left to itself, that tool skips unpublished crates, and allows any change between two 0.x
//! versions. It is therefore given the rustdoc output, and told that this is a minor release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::baseline::{self, LAST};
use crate::shell::{self, Scratch};
use crate::test::Tally;

const CRATE: &str = "queen-client";
const TOOL: &str = "cargo-semver-checks";
const TOOL_VERSION: &str = "0.51.0";
const LIMIT: Duration = Duration::from_hours(1);
/// The flags that the tool would give to rustdoc.
const RUSTDOC_FLAGS: &str = "-Z unstable-options --document-private-items --document-hidden-items --output-format=json --cap-lints=allow";

/// The command.
pub(crate) fn api() -> Result<()> {
    let Tally { passed, failed } = run()?;
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0, "public items of {} were broken; see CONTRIBUTING.md", LAST.commit);
    Ok(())
}

pub(crate) fn run() -> Result<Tally> {
    let tool = install()?;
    check_tool(&tool)?;
    let released = released_items()?;
    let current = document(&shell::root(), &shell::target()?)?;
    let breaks = compare(&tool, CRATE, &released, &current)?;
    println!("{CRATE}: {}", breaks.as_deref().unwrap_or("ok"));
    Ok(Tally::one(breaks.is_none()))
}

/// The tool's report, if anything is broken.
fn compare(tool: &Path, name: &str, released: &Path, current: &Path) -> Result<Option<String>> {
    let mut check = Command::new(tool);
    check.args(["semver-checks", "--release-type", "minor", "--package", name]);
    check.arg("--baseline-rustdoc").arg(released).arg("--current-rustdoc").arg(current);
    let done = shell::capture(&mut check, LIMIT)?;
    Ok((!done.status.success()).then(|| format!("not ok\n{}", done.text)))
}

/// Requires that an added variant is reported, so that a check that has stopped working cannot pass.
fn check_tool(tool: &Path) -> Result<()> {
    let scratch = Scratch::new("api")?;
    for (directory, variants) in [("old", "A"), ("new", "A, B")] {
        let source = scratch.path().join("sample.rs");
        let out = scratch.path().join(directory);
        fs::write(&source, format!("pub enum Effect {{ {variants} }}"))?;
        let mut rustdoc = Command::new("rustdoc");
        rustdoc
            .current_dir(shell::root())
            .env("RUSTC_BOOTSTRAP", "1")
            .args(RUSTDOC_FLAGS.split(' '));
        shell::must(rustdoc.arg(source).arg("-o").arg(&out), LIMIT)?;
    }
    let [old, new] = ["old", "new"].map(|name| scratch.path().join(name).join("sample.json"));
    let report = compare(tool, "sample", &old, &new)?.unwrap_or_default();
    ensure!(report.contains("enum_variant_added"), "{TOOL} misses an added variant\n{report}");
    Ok(())
}

/// The release's rustdoc output, which is made once.
fn released_items() -> Result<PathBuf> {
    let cache = shell::target()?.join(format!("baseline/api-{}.json", LAST.commit));
    if !cache.is_file() {
        let source = baseline::source(LAST)?;
        fs::rename(document(source.path(), &baseline::build_directory()?)?, &cache)?;
    }
    Ok(cache)
}

/// Writes the library's items to a JSON file, and returns its path.
fn document(workspace: &Path, target: &Path) -> Result<PathBuf> {
    let out = target.join("doc");
    if out.is_dir() {
        fs::remove_dir_all(&out)?;
    }
    let mut cargo = shell::cargo();
    cargo.current_dir(workspace).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    cargo.env("RUSTDOC", shell::root().join("xtask/rustdoc-unstable.sh"));
    cargo
        .args(["doc", "--locked", "-p", CRATE, "--all-features", "--no-deps", "--target-dir"])
        .arg(target);
    ensure!(cargo.status().context("cannot run cargo")?.success(), "rustdoc failed");
    Ok(out.join(CRATE.replace('-', "_")).with_extension("json"))
}

fn install() -> Result<PathBuf> {
    let root = shell::target()?.join(format!("tools/{TOOL}-{TOOL_VERSION}"));
    let program = root.join("bin").join(TOOL);
    if !program.is_file() {
        let mut cargo = shell::cargo();
        // Optimizing it takes longer than all of its runs.
        cargo
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false");
        cargo.args(["install", "--config", "profile.dev.package.'*'.opt-level=0"]);
        cargo.args(["--locked", "--debug", TOOL, "--version", TOOL_VERSION, "--root"]);
        let status = cargo.arg(&root).status().context("cannot run cargo")?;
        ensure!(status.success(), "cannot install {TOOL}");
    }
    Ok(program)
}
