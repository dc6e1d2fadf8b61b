//! Builds, checks and tests `clients/typescript` in a copy below the target directory.

mod tools;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch, capture, must, tail};
use crate::test::Tally;
pub(crate) use tools::tools;

const LIMIT: Duration = Duration::from_mins(30);
/// `npm pack` uses this name if package.json has the product's version.
const ARCHIVE_NAME: &str = concat!("queen-client-", env!("CARGO_PKG_VERSION"), ".tgz");
const DIRECTORIES: [&str; 6] =
    ["src", "tests", "tests/programs", "tests/tools", "examples", "examples/service"];
/// Each example, and a line that it prints.
const EXAMPLES: [(&str, &str); 4] = [
    ("first.mjs", "acme: order 1\n"),
    ("plain.mjs", "billed {\"id\":1} on attempt 2\n"),
    ("tour.mjs", "revenue: 120\n"),
    ("testing.mjs", "both tests passed\n"),
];
/// The application of `docs/from-bullmq.md`, which `tests/guide.test.mjs` runs.
const GUIDE_EXAMPLES: [&str; 2] = ["mail-worker.mjs", "mail-producer.mjs"];

fn source() -> PathBuf {
    shell::root().join("clients/typescript")
}

/// Copies, compiles and packs the package, once per run. Returns its directory and the archive.
pub(crate) fn built() -> Result<(PathBuf, PathBuf)> {
    let place = shell::target()?.join("client-typescript");
    let archive = place.join(ARCHIVE_NAME);
    shell::once("client-typescript", || {
        crate::npm::clear(&place)?;
        copy_package(&place)?;
        // The `prepare` script would compile the package, as `npm pack` does.
        crate::npm::install_locked(&place, &["--ignore-scripts"])?;
        let output = must(&mut npm(&place, &["pack"]), LIMIT)?;
        ensure!(archive.exists(), "package.json does not have the product's version:\n{output}");
        Ok(())
    })?;
    Ok((place, archive))
}

/// Copies the sources, without `node_modules` and `dist`.
fn copy_package(to: &Path) -> Result<()> {
    copy_files(&source(), to)?;
    for name in DIRECTORIES {
        copy_files(&source().join(name), &to.join(name))?;
    }
    Ok(())
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

fn npm(directory: &Path, arguments: &[&str]) -> Command {
    let mut npm = Command::new("npm");
    npm.args(arguments).args(["--no-audit", "--no-fund"]).current_dir(directory);
    npm
}

pub(super) fn driver() -> Result<Vec<(&'static str, Command)>> {
    Ok(vec![("typescript", driver_in(&built()?.0))])
}

/// The driver of the library that was built in this directory.
pub(super) fn driver_in(library: &Path) -> Command {
    let mut node = Command::new("node");
    node.arg(library.join("tests/driver.mjs"));
    node
}

/// Runs the library's own tests against one node.
pub(super) fn tests(binary: &Path) -> Result<Tally> {
    let (place, _) = built()?;
    let scratch = Scratch::new("typescript")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut command = Command::new("node");
    command.args(["--test", "--test-reporter=tap", "--test-concurrency=3"]);
    command.env("QUEEN_URL", options.url()).env("QUEEN_BIN", binary);
    for entry in fs::read_dir(place.join("tests"))? {
        command.args(Some(entry?.path()).filter(|it| it.to_string_lossy().ends_with(".test.mjs")));
    }
    let done = capture(command.current_dir(&place), LIMIT)?;
    node.stop()?;
    let count = |label: &str| -> Result<u64> {
        let count = done.text.lines().rev().find_map(|line| line.strip_prefix(label)?.parse().ok());
        count.with_context(|| format!("the tests left no summary:\n{}", tail(&done.text, 60)))
    };
    let passed = count("# pass ")?;
    let failed = count("# tests ")?.saturating_sub(passed + count("# skipped ")?);
    for line in done.text.lines().filter(|line| line.contains("# SKIP")) {
        println!("TypeScript: {}", line.trim());
    }
    if failed > 0 {
        println!("{}", done.text);
    }
    ensure!(failed > 0 || (done.status.success() && passed > 0), "{}", tail(&done.text, 60));
    Ok(Tally { passed, failed })
}

/// Makes `directory` an npm project that has the library and a copy of `programs`.
pub(crate) fn project(programs: &Path, directory: &Path) -> Result<()> {
    let (_, archive) = built()?;
    copy_files(programs, directory)?;
    fs::write(directory.join("package.json"), "{}")?;
    must(npm(directory, &["install"]).arg(archive), LIMIT).map(drop)
}

/// Installs the archive in an empty project, which has no OpenTelemetry, and runs the examples that the README quotes.
pub(super) fn package(binary: &Path) -> Result<Tally> {
    let scratch = Scratch::new("typescript-package")?;
    let project = scratch.path().join("project");
    self::project(&source().join("examples"), &project)?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let (mut tally, mut examples) = (Tally::default(), String::new());
    for (name, line) in EXAMPLES {
        let mut command = Command::new("node");
        command.arg(name).current_dir(&project).env("QUEEN_URL", options.url());
        let output = must(command.env("QUEEN_BIN", binary), Duration::from_mins(2))?;
        ensure!(output.contains(line), "{name} did not print {line:?}:\n{output}");
        examples.push_str(&fs::read_to_string(project.join(name))?);
        tally.add(Tally::one(true));
    }
    node.stop()?;
    let readme = fs::read_to_string(source().join("README.md"))?;
    let blocks = js_blocks(&readme);
    let first = fs::read_to_string(project.join("first.mjs"))?;
    ensure!(blocks.first() == Some(&&*first), "the README does not start with examples/first.mjs");
    ensure!(first.lines().count() <= 15, "examples/first.mjs has more than 15 lines");
    for block in blocks {
        ensure!(examples.contains(block), "the README has code that no example has:\n{block}");
    }
    ensure!(readme.contains(ARCHIVE_NAME), "the README does not name {ARCHIVE_NAME}");
    let guide = fs::read_to_string(shell::root().join("docs/from-bullmq.md"))?;
    for name in GUIDE_EXAMPLES {
        let example = fs::read_to_string(project.join(name))?;
        ensure!(js_blocks(&guide).contains(&&*example), "from-bullmq.md does not quote {name}");
    }
    tally.add(Tally::one(true));
    Ok(tally)
}

fn js_blocks(page: &str) -> Vec<&str> {
    page.split("```js\n").skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

/// Type-checks the source and the examples, those of the guides too, and lints every file.
pub(super) fn check() -> Result<()> {
    let (place, _) = built()?;
    copy_files(&shell::root().join("examples/node"), &place.join("examples/guides"))?;
    must(&mut npm(&place, &["run", "check"]), LIMIT)?;
    Ok(())
}
