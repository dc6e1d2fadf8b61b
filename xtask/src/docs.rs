//! `cargo xtask docs`: builds the manual as a site, from the repository's own Markdown.

mod references;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_manual::{REFERENCES, book, chart, links};

use crate::dashboard::Browser;
use crate::test::Tally;
use crate::{node, shell, tutorial};

/// Build the manual as a site in target/site, with search and API references, and check its links
#[derive(clap::Args)]
pub(crate) struct Args {
    /// First regenerate the benchmark charts and the screenshots in docs/images
    #[arg(long)]
    pictures: bool,
    /// Take the screenshots of this broker instead of the one that the tests use
    #[arg(long, value_name = "PATH", requires = "pictures", value_parser = shell::existing_path)]
    binary: Option<PathBuf>,
    /// Leave out the libraries' API references, which need Node.js, Python and Go
    #[arg(long)]
    no_references: bool,
}

/// How much of the site is built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Manual,
    WithReferences,
}

/// The command.
pub(crate) fn docs(args: &Args) -> Result<()> {
    if args.pictures {
        for (name, svg) in charts()? {
            fs::write(image(name), svg)?;
        }
        let binary = args.binary.clone().map_or_else(|| node::tested("queen"), Ok)?;
        let browser = Browser::set_up(false)?;
        browser.picture_under_load(&binary, &image("dashboard.png"))?;
        tutorial::run("tutorial", &binary, Some(&browser))?;
    }
    let site = build(if args.no_references { Extent::Manual } else { Extent::WithReferences })?;
    println!("open {}", site.join("index.html").display());
    Ok(())
}

/// The site as a part of the tests.
pub(crate) fn check(extent: Extent) -> Result<Tally> {
    for (name, svg) in charts()? {
        ensure!(
            fs::read_to_string(image(name))? == svg,
            "{name} does not match docs/benchmarks.md: run `cargo xtask docs --pictures`"
        );
    }
    build(extent).map(|_| Tally::one(true))
}

/// Each file's name and SVG.
fn charts() -> Result<[(&'static str, String); 2]> {
    let root = shell::root();
    Ok([("benchmark.svg", chart::draw(&root)?), ("isolation.svg", chart::draw_isolation(&root)?)])
}

pub(crate) fn image(name: &str) -> PathBuf {
    shell::root().join("docs/images").join(name)
}

fn build(extent: Extent) -> Result<PathBuf> {
    let site = shell::target()?.join("site");
    if extent == Extent::WithReferences {
        book::build(&mdbook()?, &shell::root(), &site, &references::pages()?)?;
        references::build(&site.join(REFERENCES))?;
    } else {
        book::build(&mdbook()?, &shell::root(), &site, &[])?;
    }
    let broken = links::broken(&site)?;
    ensure!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    Ok(site)
}

fn mdbook() -> Result<PathBuf> {
    let found = shell::capture(Command::new("mdbook").arg("--version"), Duration::from_mins(1));
    if found.is_ok_and(|done| done.text.contains(" v0.5.")) {
        return Ok("mdbook".into());
    }
    let programs = shell::from_conda("mdbook", &["mdbook=0.5"], &["mdbook"]);
    Ok(programs.context("mdBook 0.5 is not on the path")?.join("mdbook"))
}
