//! The API references of the client libraries, each from its language's usual tool.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use queen_manual::book::GeneratedPage;
use queen_manual::{REFERENCES, links};

use crate::python::Python;
use crate::shell::{self, must};
use crate::{libraries, npm};

const LIMIT: Duration = Duration::from_mins(20);
const INDEX: &str = "\
These references are generated from the source. [Client libraries](../docs/clients.md) is the guide.

- [Python](python/queen_client.html)
- [TypeScript](typescript/index.html)
- [Rust](rust/queen_client/index.html)
- [Go](go.md)
";

/// The references that are pages of the book.
pub(super) fn pages() -> Result<Vec<GeneratedPage>> {
    let mut go = String::new();
    for package in [".", "./otelqueen", "./queentest"] {
        go.extend(["```text\n", &libraries::go::reference(package)?, "```\n\n"]);
    }
    let page =
        |title, name, text| GeneratedPage { title, path: format!("{REFERENCES}/{name}"), text };
    Ok(vec![page("Library APIs", "index.md", INDEX.to_owned()), page("Go API", "go.md", go)])
}

/// Writes the others into `directory`.
pub(super) fn build(directory: &Path) -> Result<()> {
    python(&directory.join("python"))?;
    typescript(&directory.join("typescript"))?;
    rust(&directory.join("rust"))
}

fn python(output: &Path) -> Result<()> {
    let mut pdoc =
        Python::from_list("../references/requirements.txt", "references-venv")?.command();
    pdoc.arg(shell::root().join("tests/references/python.py"));
    must(pdoc.arg(output).current_dir(shell::root().join("clients/python/src")), LIMIT).map(drop)
}

fn typescript(output: &Path) -> Result<()> {
    let mut typedoc = Command::new(npm::install("references")?.join("node_modules/.bin/typedoc"));
    typedoc.args([
        "src/index.ts",
        "src/testing.ts",
        "--readme",
        "none",
        "--disableSources",
        "--out",
    ]);
    must(typedoc.arg(output).current_dir(libraries::typescript::built()?.0), LIMIT).map(drop)
}

fn rust(output: &Path) -> Result<()> {
    // Pages of other crates would end up in the site and its search index.
    let built = shell::target()?.join("doc");
    if built.exists() {
        fs::remove_dir_all(&built)?;
    }
    must(shell::cargo().args(["doc", "-p", "queen-client", "--all-features", "--no-deps"]), LIMIT)?;
    fs::rename(built, output)?;
    links::unlink_foreign_items(output)?;
    // Rustdoc's help and settings pages link to an index that it does not write.
    let redirect = r#"<meta http-equiv="refresh" content="0; url=queen_client/index.html">"#;
    Ok(fs::write(output.join("index.html"), redirect)?)
}
