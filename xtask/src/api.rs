//! `cargo xtask api`: compares the client library's public items with those of the last release,
//! with cargo-semver-checks. The other crates are internal.
//!
//! Left to itself, that tool skips unpublished crates, and allows any change between two 0.x
//! versions. It is therefore given the rustdoc output, and told that this is a minor release.
//! It does not follow a re-export into another crate, so those items are compared separately.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::baseline::{self, LAST};
use crate::shell::{self, Scratch};
use crate::test::Tally;

const CRATE: &str = "queen-client";
/// The crate whose items [`CRATE`] re-exports.
const CONNECTION: &str = "queen-client-connection";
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
    let current = |name: &str| document(&shell::root(), &shell::target()?, name);
    let moved = reexports(&read(&current(CRATE)?)?)?;
    let pairs = parts(released_items, &moved)?.into_iter().zip(parts(current, &moved)?);
    let scratch = Scratch::new("api")?;
    let [old, new] = ["old.json", "new.json"].map(|name| scratch.path().join(name));
    let mut tally = Tally::default();
    for ((released, current), name) in pairs.zip([CRATE, CONNECTION]) {
        fs::write(&old, released.to_string())?;
        fs::write(&new, current.to_string())?;
        let breaks = compare(&tool, CRATE, &old, &new)?;
        println!("{name}: {}", breaks.as_deref().unwrap_or("ok"));
        tally.add(Tally::one(breaks.is_none()));
    }
    Ok(tally)
}

/// The names in the root of [`CRATE`] that are defined in [`CONNECTION`], with their paths there.
type Reexports = BTreeMap<String, Value>;

fn reexports(client: &Value) -> Result<Reexports> {
    let home = CONNECTION.replace('-', "_");
    let found = root_items(client)?.iter().filter_map(|id| {
        let import = import_of(client, id)?;
        let path = client.pointer(&format!("/paths/{}/path", import.get("id")?))?;
        let name = import.get("name")?.as_str()?;
        (*path.get(0)? == home).then(|| (name.to_owned(), path.clone()))
    });
    Ok(found.collect())
}

/// One version of the library as two crates: one without the names in `moved`, and one with only those.
fn parts(items_of: impl Fn(&str) -> Result<PathBuf>, moved: &Reexports) -> Result<[Value; 2]> {
    let client = read(&items_of(CRATE)?)?;
    let (moved_ids, own_ids) = root_items(&client)?.iter().cloned().partition(|id| {
        let name = import_of(&client, id).and_then(|import| import.get("name")?.as_str());
        name.is_some_and(|name| moved.contains_key(name))
    });
    let reexports = reexports(&client)?;
    let second = if reexports.is_empty() {
        with_root(client.clone(), moved_ids)?
    } else {
        let connection = read(&items_of(CONNECTION)?)?;
        let paths = connection.get("paths").and_then(Value::as_object).context("no paths")?;
        let wanted = paths
            .iter()
            .filter(|(_, it)| reexports.values().any(|path| it.get("path") == Some(path)));
        let ids = wanted.map(|(id, _)| id.parse()).collect::<Result<_, _>>()?;
        with_root(connection, ids)?
    };
    Ok([with_root(client, own_ids)?, second])
}

fn read(path: &Path) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

fn root_pointer(document: &Value) -> Result<String> {
    Ok(format!("/index/{}", document.get("root").context("the rustdoc output has no root")?))
}

fn root_items(document: &Value) -> Result<&Vec<Value>> {
    let items = document.pointer(&(root_pointer(document)? + "/inner/module/items"));
    items.and_then(Value::as_array).context("the rustdoc output has no root module")
}

/// The fields of the item, if it is a `use`.
fn import_of<'a>(document: &'a Value, id: &Value) -> Option<&'a Value> {
    document.pointer(&format!("/index/{id}/inner/use"))
}

/// Makes the document that of a crate named [`CRATE`], whose root has only these items.
fn with_root(mut document: Value, ids: Vec<Value>) -> Result<Value> {
    let root = root_pointer(&document)?;
    for (field, value) in
        [("name", Value::from(CRATE.replace('-', "_"))), ("inner/module/items", ids.into())]
    {
        let pointer = format!("{root}/{field}");
        *document.pointer_mut(&pointer).context("the rustdoc output has no root module")? = value;
    }
    Ok(document)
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
fn released_items(name: &str) -> Result<PathBuf> {
    let cache = shell::target()?.join(format!("baseline/{name}-{}.json", LAST.commit));
    if !cache.is_file() {
        let source = baseline::source(LAST)?;
        fs::rename(document(source.path(), &baseline::build_directory()?, name)?, &cache)?;
    }
    Ok(cache)
}

/// Writes a crate's items to a JSON file, and returns its path.
fn document(workspace: &Path, target: &Path, name: &str) -> Result<PathBuf> {
    let out = target.join("doc");
    if out.is_dir() {
        fs::remove_dir_all(&out)?;
    }
    let mut cargo = shell::cargo();
    cargo.current_dir(workspace).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    cargo.env("RUSTDOC", shell::root().join("xtask/rustdoc-unstable.sh"));
    cargo
        .args(["doc", "--locked", "-p", name, "--all-features", "--no-deps", "--target-dir"])
        .arg(target);
    ensure!(cargo.status().context("cannot run cargo")?.success(), "rustdoc failed");
    Ok(out.join(name.replace('-', "_")).with_extension("json"))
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
