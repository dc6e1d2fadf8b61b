//! `cargo xtask api`: compares the crates' public items with those of the last release, with cargo-semver-checks.
//!
//! Left to itself, that tool skips unpublished crates, allows any change between two 0.x versions, and compiles the dependencies
//! once for each crate. It is therefore given each crate's name and rustdoc output, and told that this is a minor release.

mod moved;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::baseline::{self, LAST};
use crate::shell::{self, Scratch};
use crate::test::Tally;
use moved::Moves;

const TOOL: &str = "cargo-semver-checks";
const TOOL_VERSION: &str = "0.51.0";
const LIMIT: Duration = Duration::from_hours(1);
/// The flags that the tool would give to rustdoc.
const RUSTDOC_FLAGS: &str = "-Z unstable-options --document-private-items --document-hidden-items --output-format=json --cap-lints=allow";

/// Check that programs written against the last release's crates still compile
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Check only these crates, such as queen-api
    #[arg(value_name = "CRATE")]
    crates: Vec<String>,
}

/// The command.
pub(crate) fn api(args: &Args) -> Result<()> {
    let Tally { passed, failed } = run(&args.crates)?;
    println!("{passed} passed, {failed} failed");
    ensure!(failed == 0, "public items of {} were broken; see CONTRIBUTING.md", LAST.commit);
    Ok(())
}

/// Each released library counts as one, or only those that are named.
pub(crate) fn run(only: &[String]) -> Result<Tally> {
    let (tool, released) = (install()?, released_items()?);
    check_tool(&tool)?;
    let current = document(&shell::root(), &shell::target()?)?;
    let mut crates = Vec::new();
    for entry in fs::read_dir(&released)? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        crates
            .extend(file.strip_suffix(".json").map(|stem| (stem.replace('_', "-"), file.clone())));
    }
    crates.sort();
    for name in only {
        ensure!(crates.iter().any(|(known, _)| known == name), "{name} is not a released library");
    }
    let lists = moved::LISTS.iter().map(|path| fs::read_to_string(shell::root().join(path)));
    let list = lists.collect::<Result<String, _>>()?;
    let moves = Moves::parse(&list)?;
    let mut tally = Tally::default();
    for (name, file) in crates.iter().filter(|(name, _)| only.is_empty() || only.contains(name)) {
        let breaks = compare_parts(&tool, &moves, &released.join(file), &current)?;
        tally.add(Tally::one(breaks.is_none()));
        println!("{name:<28} {}", breaks.as_deref().unwrap_or("ok"));
    }
    Ok(tally)
}

/// Compares the items of a released crate with each crate in `current` that defines some of them.
fn compare_parts(
    tool: &Path,
    moves: &Moves<'_>,
    released: &Path,
    current: &Path,
) -> Result<Option<String>> {
    let name = released.file_stem().context("no crate name")?.to_string_lossy();
    let scratch = Scratch::new("api")?;
    let crates = moves.crates_below(&name);
    let mut reports = Vec::new();
    for new_crate in &crates {
        let file = format!("{new_crate}.json");
        let mut baseline = released.to_owned();
        if crates.len() > 1 {
            let part = moves.part(serde_json::from_slice(&fs::read(released)?)?, new_crate)?;
            baseline = scratch.path().join(&file);
            fs::write(&baseline, part.to_string())?;
        }
        reports.extend(compare(
            tool,
            &new_crate.replace('_', "-"),
            &baseline,
            &current.join(file),
        )?);
    }
    Ok((!reports.is_empty()).then(|| reports.join("\n")))
}

/// The tool's report, if anything is broken.
fn compare(tool: &Path, name: &str, released: &Path, current: &Path) -> Result<Option<String>> {
    if !current.is_file() {
        return Ok(Some("the crate was removed".to_owned()));
    }
    let mut check = Command::new(tool);
    check.args(["semver-checks", "--release-type", "minor", "--package", name]);
    check.arg("--baseline-rustdoc").arg(released).arg("--current-rustdoc").arg(current);
    let done = shell::capture(&mut check, LIMIT)?;
    Ok((!done.status.success()).then(|| format!("not ok\n{}", done.text)))
}

/// Requires that an added variant is reported, also after a move, so that a check that has stopped working cannot pass.
fn check_tool(tool: &Path) -> Result<()> {
    let scratch = Scratch::new("api")?;
    let samples = [("old", "sample", "A"), ("new", "sample", "A, B"), ("new", "other", "A, C")];
    for (directory, name, variants) in samples {
        let source = scratch.path().join(format!("{name}.rs"));
        let out = scratch.path().join(directory);
        fs::write(&source, format!("pub enum Effect {{ {variants} }}"))?;
        let mut rustdoc = Command::new("rustdoc");
        rustdoc
            .current_dir(shell::root())
            .env("RUSTC_BOOTSTRAP", "1")
            .args(RUSTDOC_FLAGS.split(' '));
        shell::must(rustdoc.arg(source).arg("-o").arg(&out), LIMIT)?;
    }
    let [old, new] = ["old/sample.json", "new"].map(|name| scratch.path().join(name));
    for list in ["", "mod to_other {\nuse sample::Effect;\n}"] {
        let report = compare_parts(tool, &Moves::parse(list)?, &old, &new)?.unwrap_or_default();
        let variant = if list.is_empty() { ":B " } else { ":C " };
        let is_found = report.contains("enum_variant_added") && report.contains(variant);
        ensure!(is_found, "{TOOL} misses an added variant\n{report}");
    }
    Ok(())
}

/// The directory with the release's rustdoc output, which is made once.
fn released_items() -> Result<PathBuf> {
    let cache = shell::target()?.join(format!("baseline/api-{}", LAST.commit));
    if !cache.is_dir() {
        let source = baseline::source(LAST)?;
        fs::rename(document(source.path(), &baseline::build_directory()?)?, &cache)?;
    }
    Ok(cache)
}

/// Writes a JSON file for each library of a workspace, and returns their directory.
fn document(workspace: &Path, target: &Path) -> Result<PathBuf> {
    let out = target.join("doc");
    if out.is_dir() {
        fs::remove_dir_all(&out)?;
    }
    let mut cargo = shell::cargo();
    cargo.current_dir(workspace).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    cargo.env("RUSTDOC", shell::root().join("xtask/rustdoc-unstable.sh"));
    cargo
        .args(["doc", "--locked", "--workspace", "--lib", "--no-deps", "--target-dir"])
        .arg(target);
    ensure!(cargo.status().context("cannot run cargo")?.success(), "rustdoc failed");
    Ok(out)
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
