//! Builds the manual as a site, checks its links, and draws its chart. `cargo xtask docs` runs it.
#![forbid(unsafe_code)]
#![expect(clippy::missing_errors_doc, reason = "an error fails the build and describes itself")]

pub mod book;
pub mod chart;
pub mod links;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

/// The directory of the site that has the libraries' API references.
pub const REFERENCES: &str = "reference";

/// The files below `directory` that have this extension, in order.
fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut found = queen_testkit::files::paths(directory)?;
    found.retain(|path| path.extension().is_some_and(|it| it == extension));
    Ok(found)
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    Ok(fs::write(path, content)?)
}
