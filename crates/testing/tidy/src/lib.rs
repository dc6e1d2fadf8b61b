//! The rules of this repository that neither the compiler nor clippy checks, for `cargo xtask tidy`.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the check and describes itself")]
#![expect(missing_docs, reason = "items are documented where their name is not enough")]

mod contributing;
mod features;
pub mod files;
mod job_names;
mod layers;
mod targets;
mod traps;
mod unused;
pub mod versions;
mod words;

use std::path::Path;

use anyhow::Context;

/// A rule broken somewhere.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Finding {
    /// Relative to the workspace.
    pub file: String,
    /// From 1; 0 for the file as a whole.
    pub line: usize,
    pub text: String,
}

impl Finding {
    /// A finding in a file.
    pub fn new(file: &str, line: usize, text: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line, text: text.into() }
    }
}

/// Checks the workspace at `root`, which has this `cargo metadata`. It builds nothing.
pub fn check(root: &Path, metadata: &serde_json::Value) -> anyhow::Result<Vec<Finding>> {
    let files = files::read(root)?;
    let mut findings = layers::check(metadata, &files)?;
    findings.extend(contributing::check(&files));
    findings.extend(files::check(&files));
    findings.extend(targets::check(metadata, &files)?);
    findings.extend(versions::check(&files)?);
    findings.extend(features::check(root, metadata)?);
    findings.extend(unused::check(&files));
    findings.extend(words::check(&files));
    findings.extend(job_names::check(&files));
    findings.extend(traps::check(&files));
    Ok(findings)
}

/// Reads a table of a JSON object.
fn array<'a>(value: &'a serde_json::Value, name: &str) -> anyhow::Result<&'a [serde_json::Value]> {
    let found = value.get(name).and_then(serde_json::Value::as_array);
    Ok(found.with_context(|| format!("cargo metadata without {name}"))?)
}
