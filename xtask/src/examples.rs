//! Runs the programs in `examples/`, and checks that the manual quotes only code that is run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::libraries;
use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Running, Scratch};
use crate::test::Tally;
use queen_tidy::files::{self, SourceFile};

const LIMIT: Duration = Duration::from_mins(3);
/// The tests of each library run the programs in its own directory.
const SOURCES: [&str; 3] = ["examples", "clients/python/examples", "clients/typescript/examples"];
const FENCES: [&str; 2] = ["```python\n", "```js\n"];

/// Each program counts as one test, and so does each page with code. `python` has Queen MQ's client.
pub(crate) fn run(binary: &Path, python: &Python) -> Result<Tally> {
    let mut results = check_pages()?;
    let scratch = Scratch::new("examples")?;
    let examples = shell::root().join("examples");
    libraries::typescript::project(&examples.join("node"), scratch.path())?;
    for path in programs(scratch.path())? {
        results.push(run_program(Command::new("node"), &path, binary, str::eq));
    }
    for path in programs(&examples.join("python"))? {
        results.push(run_program(libraries::python::with_library()?, &path, binary, str::eq));
    }
    for path in programs(&examples.join("queen-mq"))? {
        // That client prints status lines of its own.
        results.push(run_program(python.command(), &path, binary, |all, part| all.contains(part)));
    }
    let mut tally = Tally::default();
    for result in results {
        tally.add(Tally::one(result.inspect_err(|error| println!("{error:#}")).is_ok()));
    }
    Ok(tally)
}

fn is_program(file: &SourceFile) -> bool {
    file.is("py") || file.is("mjs")
}

fn programs(directory: &Path) -> Result<Vec<PathBuf>> {
    let programs = files::read(directory)?.into_iter().filter(is_program);
    Ok(programs.map(|file| directory.join(file.name)).collect())
}

/// Runs it against a new node, and compares its standard output with the `.out` file beside it.
fn run_program(
    mut interpreter: Command,
    path: &Path,
    binary: &Path,
    matches: fn(&str, &str) -> bool,
) -> Result<()> {
    let name = path.display();
    let expected = fs::read_to_string(path.with_extension("out"));
    let expected = expected.with_context(|| format!("{name} has no .out file"))?;
    let scratch = Scratch::new("example")?;
    let node = Node::start(&NodeOptions::below(scratch.path(), binary)?)?;
    let [output, errors] = ["output", "errors"].map(|name| scratch.path().join(name));
    interpreter.arg(path).env("QUEEN_URL", node.options().url()).env_remove("QUEEN_TOKEN");
    interpreter.stdout(fs::File::create(&output)?).stderr(fs::File::create(&errors)?);
    let status = Running::start(interpreter.stdin(Stdio::null()))?.wait(LIMIT);
    let output = fs::read_to_string(output)?;
    let report = format!("{name} printed:\n{output}{}", fs::read_to_string(errors)?);
    ensure!(status.context(report.clone())?.success() && matches(&output, &expected), report);
    node.stop()
}

fn check_pages() -> Result<Vec<Result<()>>> {
    let mut sources = String::new();
    for directory in SOURCES {
        let programs = files::read(&shell::root().join(directory))?.into_iter().filter(is_program);
        sources.extend(programs.map(|file| unindented(&file.text)));
    }
    let mut pages = files::read(&shell::root().join("docs"))?;
    let text = fs::read_to_string(shell::root().join("README.md"))?;
    pages.push(SourceFile { name: "README.md".to_owned(), text });
    pages.retain(|page| FENCES.iter().any(|fence| page.text.contains(fence)));
    Ok(pages.iter().map(|page| check_guide(page, &sources)).collect())
}

fn check_guide(page: &SourceFile, sources: &str) -> Result<()> {
    let starts = FENCES.into_iter().flat_map(|fence| page.text.split(fence).skip(1));
    for block in starts.filter_map(|rest| rest.split("```").next()) {
        ensure!(sources.contains(&unindented(block)), "{}: not in an example:\n{block}", page.name);
    }
    Ok(())
}

fn unindented(text: &str) -> String {
    text.lines().flat_map(|line| [line.trim_start(), "\n"]).collect()
}
