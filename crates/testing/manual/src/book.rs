//! Runs mdBook on the pages that `docs/SUMMARY.md` lists.
//!
//! The pages are copied with their paths in the repository, so one relative link works in both.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::process::must;
use queen_testkit::scratch::Scratch;

use crate::links::is_local;
use crate::{files, write};

const LIMIT: Duration = Duration::from_mins(5);
const SUMMARY: &str = "docs/SUMMARY.md";

/// A page that is not in the repository.
pub struct GeneratedPage {
    /// Its heading, and its entry in the table of contents.
    pub title: &'static str,
    /// Relative to the site.
    pub path: String,
    /// Markdown.
    pub text: String,
}

/// Replaces `site` with the pages below `root`. The generated pages open the reference section.
pub fn build(mdbook: &Path, root: &Path, site: &Path, generated: &[GeneratedPage]) -> Result<()> {
    let scratch = Scratch::new("site")?;
    let source = scratch.path().join("src");
    let summary = fs::read_to_string(root.join(SUMMARY))?;
    let summary = summary.replace("](", "](docs/").replace("](docs/../", "](");
    let pages = link_targets(&summary);
    for file in files(&root.join("docs"), "md")? {
        let name = file.strip_prefix(root)?.to_string_lossy();
        ensure!(name == SUMMARY || pages.contains(&&*name), "{SUMMARY} does not list {name}");
    }
    for page in pages {
        copy_page(root, Path::new(page), &source).with_context(|| format!("cannot copy {page}"))?;
    }
    let mut heading = "# Reference\n\n".to_owned();
    let (before, after) = summary.split_once(&heading).context("the summary has no reference")?;
    for GeneratedPage { title, path, text } in generated {
        write(&source.join(path), format!("# {title}\n\n{text}"))?;
        writeln!(heading, "- [{title}]({path})")?;
    }
    write(&source.join("SUMMARY.md"), [before, &heading, after].concat())?;
    for name in ["book.toml", "site.css"] {
        fs::copy(root.join("docs").join(name), scratch.path().join(name))?;
    }
    let mut build = Command::new(mdbook);
    build.arg("build").arg(scratch.path()).arg("--dest-dir").arg(site).env("MDBOOK_LOG", "warn");
    // It only warns of a `<placeholder>`, which a browser would hide.
    let warnings = must(&mut build, LIMIT)?;
    ensure!(warnings.is_empty(), "{warnings}");
    Ok(())
}

/// Also copies the pictures and source files that the page links to.
fn copy_page(root: &Path, page: &Path, source: &Path) -> Result<()> {
    let original = fs::read_to_string(root.join(page))?;
    let mut text = original.clone();
    for target in link_targets(&original).into_iter().filter(|target| is_local(target)) {
        let name = target.split_once('#').map_or(target, |(name, _)| name);
        let copy = match name.rsplit('.').next() {
            Some("" | "md") => continue,
            Some("png" | "svg") => name.to_owned(),
            // A browser would download a source file instead of showing it.
            _ => format!("{name}.txt"),
        };
        let content = fs::read(root.join(page.with_file_name(name)));
        let content = content.with_context(|| format!("{name} is not a file"))?;
        write(&source.join(page.with_file_name(&copy)), content)?;
        text = text.replace(&format!("]({target})"), &format!("]({copy})"));
    }
    // mdBook has the table of contents under another name.
    write(&source.join(page), text.replace(&format!("]({SUMMARY})"), "](toc.html)"))
}

/// The targets of the inline links and pictures outside code.
fn link_targets(markdown: &str) -> Vec<&str> {
    let prose = markdown.split("```").step_by(2).flat_map(|text| text.split('`').step_by(2));
    let links = prose.flat_map(|text| text.split("](").skip(1));
    links.filter_map(|rest| Some(rest.split_once(')')?.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_has_no_links() {
        let page = "[`a`](a.md) `Get[T](ctx)`\n```go\nGet[T](ctx)\n```\n![b](b.svg)";
        assert_eq!(link_targets(page), ["a.md", "b.svg"]);
    }
}
