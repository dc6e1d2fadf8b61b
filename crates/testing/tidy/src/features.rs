//! Checks that all development builds select the same features of their dependencies.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use queen_testkit::process::must;
use serde_json::Value;

use super::{Finding, array};

const MANIFEST: &str = "crates/testing/unify/Cargo.toml";

pub(super) fn check(root: &Path, metadata: &Value) -> Result<Vec<Finding>> {
    let mut builds = vec!["--workspace --all-features --edges=no-dev".to_owned()];
    for package in array(metadata, "packages")? {
        if array(package, "targets")?.iter().any(|target| target["test"] == true) {
            builds.push(format!("-p {}", package["name"].as_str().context("no name")?));
        }
    }
    let shared = dependencies(root, "--workspace")?;
    let mut findings = Vec::new();
    for build in builds {
        for other in dependencies(root, &build)?.difference(&shared) {
            let text = format!(
                "`{build}` compiles {other} again: make queen-unify a dev-dependency there, or \
                 add the crate here that selects the other features"
            );
            findings.push(Finding::new(MANIFEST, 0, text));
        }
    }
    Ok(findings)
}

/// Each outside package of a build, with its features.
fn dependencies(root: &Path, build: &str) -> Result<BTreeSet<String>> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", "--quiet", "--locked", "--prefix=none", "--format={p} [{f}]"]);
    let text = must(tree.current_dir(root).args(build.split(' ')), Duration::from_mins(15))?;
    let lines = text.lines().filter(|line| !line.starts_with("queen"));
    Ok(lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
