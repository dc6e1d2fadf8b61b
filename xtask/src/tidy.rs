//! `cargo xtask tidy`: what neither the compiler nor clippy checks. Every finding names its file and line.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::bail;
use queen_tidy::{Finding, files};

use crate::{node, shell};

/// Check layers, dependencies and file rules
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Also check the generated docs
    #[arg(long)]
    docs: bool,
}

/// The command.
pub(crate) fn tidy(args: &Args) -> anyhow::Result<()> {
    check()?;
    if args.docs {
        check_generated(&node::build_in("dev", "queen")?)?;
    }
    Ok(())
}

/// All checks that need no build.
pub(crate) fn check() -> anyhow::Result<()> {
    report(queen_tidy::check(&shell::root(), shell::metadata()?)?)?;
    crate::test::check_subjects()
}

/// A directory that contains only generated pages.
const API_DIR: &str = "docs/api";

/// The pages that the program generates, by their path in the workspace.
fn generated(binary: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let run = |command: &mut Command| shell::must(command.env_clear(), Duration::from_mins(1));
    let scratch = shell::Scratch::new("docs")?;
    for subject in ["api", "config"] {
        run(Command::new(binary)
            .args([subject, "--markdown-dir"])
            .arg(scratch.path().join("docs")))?;
    }
    Ok(files::read(scratch.path())?.into_iter().map(|file| (file.name, file.text)).collect())
}

/// The pages in [`API_DIR`] that the program does not generate.
fn stale(root: &Path, pages: &BTreeMap<String, String>) -> anyhow::Result<Vec<String>> {
    let dir = root.join(API_DIR);
    let found = if dir.is_dir() { files::read(&dir)? } else { Vec::new() };
    let names = found.into_iter().map(|file| format!("{API_DIR}/{}", file.name));
    Ok(names.filter(|name| !pages.contains_key(name)).collect())
}

/// Checks that the generated pages are up to date.
pub(crate) fn check_generated(binary: &Path) -> anyhow::Result<()> {
    report(outdated(&shell::root(), &generated(binary)?)?)
}

fn outdated(root: &Path, pages: &BTreeMap<String, String>) -> anyhow::Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (file, wanted) in pages {
        let found = fs::read_to_string(root.join(file)).unwrap_or_default();
        if *wanted == found {
            continue;
        }
        let mut pairs = wanted.lines().zip(found.lines());
        let line = pairs.position(|(wanted, found)| wanted != found);
        let line = line.unwrap_or_else(|| wanted.lines().count().min(found.lines().count()));
        let text = "generated page is out of date; run `cargo xtask fix`";
        findings.push(Finding::new(file, line + 1, text));
    }
    for file in stale(root, pages)? {
        findings.push(Finding::new(&file, 0, "not a generated page; `cargo xtask fix` deletes it"));
    }
    Ok(findings)
}

/// Writes the generated pages and deletes stale ones.
pub(crate) fn write_generated(binary: &Path) -> anyhow::Result<()> {
    write_pages(&shell::root(), &generated(binary)?)
}

fn write_pages(root: &Path, pages: &BTreeMap<String, String>) -> anyhow::Result<()> {
    fs::create_dir_all(root.join(API_DIR))?;
    for file in stale(root, pages)? {
        fs::remove_file(root.join(file))?;
    }
    for (file, page) in pages {
        fs::write(root.join(file), page)?;
    }
    Ok(())
}

fn report(mut findings: Vec<Finding>) -> anyhow::Result<()> {
    findings.sort();
    findings.dedup();
    if findings.is_empty() {
        return Ok(());
    }
    for Finding { file, line, text, .. } in &findings {
        println!("{file}:{line}: {text}");
    }
    bail!("tidy: {} findings", findings.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_stale_pages_are_reported_and_fixed() {
        let root = shell::Scratch::new("pages").unwrap();
        let page = |name: &str| BTreeMap::from([(format!("{API_DIR}/{name}"), "text".to_owned())]);
        write_pages(root.path(), &page("old.md")).unwrap();
        let findings = outdated(root.path(), &page("new.md")).unwrap();
        let files: Vec<&str> = findings.iter().map(|finding| &*finding.file).collect();
        assert_eq!(files, ["docs/api/new.md", "docs/api/old.md"]);
        write_pages(root.path(), &page("new.md")).unwrap();
        assert_eq!(outdated(root.path(), &page("new.md")).unwrap(), []);
    }
}
