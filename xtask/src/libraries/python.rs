//! The Python library in `clients/python`: its drivers, tests, package and lints.

use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};

use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Scratch};
use crate::suite::{PYTEST, pytest_tally};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_hours(1);
const FIRST_EXAMPLE_LINES_MAX: usize = 15;
/// Each example and its output. The README starts with the first.
const EXAMPLES: [(&str, &str); 3] = [
    ("orders.py", "billed order 1 in attempt 2\n"),
    ("tour.py", "the cart has changed\npayment-0: nothing to charge\nreports exists: True\n"),
    ("hooks.py", "acme: ['new', 'sale']\n"),
];
/// The files in `examples/from_celery`, which `tests/test_from_celery.py` runs.
const APPLICATION: [&str; 3] = ["tasks.py", "send.py", "test_tasks.py"];
/// The files in `examples/saas`, which `tests/test_saas.py` runs.
const SERVICE: [&str; 4] = ["jobs.py", "service.py", "handlers.py", "test_service.py"];

fn directory() -> PathBuf {
    shell::root().join("clients/python")
}

/// The environment for one of the lists in the library's `tests`.
pub(crate) fn environment(list: &str, place: &str) -> Result<Python> {
    Python::from_list(&directory().join("tests").join(list).to_string_lossy(), place)
}

pub(crate) fn test_environment() -> Result<Python> {
    environment("requirements.txt", "library-venv")
}

/// An interpreter that imports the library from its source.
pub(crate) fn with_library() -> Result<Command> {
    let mut python = test_environment()?.command();
    search_first(&mut python, &directory().join("src"))?;
    Ok(python)
}

pub(super) fn search_first(python: &mut Command, packages: &Path) -> Result<()> {
    let tools = python.get_envs().find(|(name, _)| *name == "PYTHONPATH").and_then(|(_, it)| it);
    let paths = env::join_paths([packages.as_os_str()].into_iter().chain(tools))?;
    python.env("PYTHONPATH", paths);
    Ok(())
}

pub(super) fn driver() -> Result<Vec<(&'static str, Command)>> {
    let driver = |mode| driver_in(&directory(), mode);
    Ok(vec![("python-async", driver("async")?), ("python-sync", driver("sync")?)])
}

/// The driver of the library in this directory. `mode` is `async` or `sync`.
pub(super) fn driver_in(library: &Path, mode: &str) -> Result<Command> {
    let mut command = test_environment()?.command();
    command.current_dir(library.join("src"));
    // Unlike a script, `-c` puts the current directory on the path.
    command.args(["-c", "import runpy; runpy.run_path('../tests/driver.py')", mode]);
    Ok(command)
}

pub(super) fn tests(binary: &Path) -> Result<Tally> {
    pytest(&mut test_environment()?.command(), &["tests"], binary)
}

/// Runs the tests of payloads on a newer Python than the oldest that the library supports.
pub(crate) fn on_newer_python(binary: &Path) -> Result<Tally> {
    let interpreter = shell::from_conda("python-3.13", &["python=3.13"], &["python3"])?;
    let list = directory().join("tests/requirements.txt");
    let python = Python::with_interpreter(
        &interpreter.join("python3"),
        &list.to_string_lossy(),
        "python-3.13-venv",
    )?;
    let files = ["tests/newer_python.py", "tests/test_payloads.py", "tests/test_round_trip.py"];
    pytest(&mut python.command(), &files, binary)
}

/// Runs one file in `celery_tests`, or the short tests if `file` is empty, on the newest Celery.
pub(crate) fn celery(binary: &Path, file: &str) -> Result<Tally> {
    let mut python = environment("celery-requirements.txt", "celery-venv")?.command();
    python.env("REDIS_BIN", crate::bench::redis()?);
    pytest(&mut python, &[&format!("celery_tests/{file}")], binary)
}

/// Runs the same with the packages of `NAME-requirements.txt`.
pub(crate) fn celery_with(name: &str, binary: &Path, file: &str) -> Result<Tally> {
    let python = environment(&format!("{name}-requirements.txt"), &format!("{name}-venv"))?;
    pytest(&mut python.command(), &[&format!("celery_tests/{file}")], binary)
}

/// Runs the tests at `paths`, relative to the library, against a new node.
pub(crate) fn pytest(python: &mut Command, paths: &[&str], binary: &Path) -> Result<Tally> {
    let scratch = Scratch::new("python-tests")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    python.current_dir(directory()).env("QUEEN_URL", options.url());
    python.env("QUEEN_BIN", path::absolute(binary)?).args(PYTEST).args(paths);
    let tally = pytest_tally(python, scratch.path(), LIMIT, Some(&options))?;
    node.stop()?;
    Ok(tally)
}

pub(super) fn package(binary: &Path) -> Result<Tally> {
    let scratch = Scratch::new("python-package")?;
    let (project, packages) = (scratch.path().join("project"), scratch.path().join("packages"));
    fs::create_dir(&project)?;
    let python = test_environment()?;
    let mut pip = python.command();
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]);
    shell::must(pip.arg("--target").arg(&packages).arg(directory()).current_dir(&project), LIMIT)?;
    let version = env!("CARGO_PKG_VERSION");
    let metadata = packages.join(format!("queen_client-{version}.dist-info"));
    ensure!(metadata.is_dir(), "the version in pyproject.toml must be the product's, {version}");
    ensure!(packages.join("queen_client/py.typed").is_file(), "the package has no py.typed");

    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut sources = Vec::new();
    for (name, expected) in EXAMPLES {
        let source = fs::read_to_string(directory().join("examples").join(name))?;
        fs::write(project.join(name), &source)?;
        sources.push(source);
        let mut example = python.command();
        // With `-S`, it finds only the package and its dependencies, so OpenTelemetry is absent.
        example.args(["-S", name]).current_dir(&project).env("PYTHONPATH", &packages);
        example.env("QUEEN_URL", options.url()).env_remove("QUEEN_TOKEN");
        let output = shell::must(&mut example, LIMIT)?;
        ensure!(output.contains(expected), "{name} printed:\n{output}");
    }
    node.stop()?;

    for (application, names) in [("from_celery", &APPLICATION[..]), ("saas", &SERVICE[..])] {
        let place = directory().join("examples").join(application);
        for name in names {
            let source = fs::read_to_string(place.join(name))?;
            fs::write(project.join(name), &source)?;
            sources.push(source);
        }
    }
    test_application(python.command(), &project, &packages, binary)?;
    check_quotations(&sources)?;
    Ok(Tally::one(true))
}

/// Its tests use the fixture `queen_url`, which pytest must find through the installed package.
fn test_application(
    mut python: Command,
    project: &Path,
    packages: &Path,
    binary: &Path,
) -> Result<()> {
    search_first(python.current_dir(project), packages)?;
    shell::must(python.env("QUEEN_BIN", path::absolute(binary)?).args(PYTEST), LIMIT)?;
    Ok(())
}

pub(crate) fn python_blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```python\n").skip(1).filter_map(|rest| rest.split("```").next())
}

/// The README and the guide may show only code that has been run.
fn check_quotations(sources: &[String]) -> Result<()> {
    let unindented = |text: &str| -> String {
        text.lines().flat_map(|line| [line.trim_start(), "\n"]).collect()
    };
    let readme = fs::read_to_string(directory().join("README.md"))?;
    let guide = fs::read_to_string(shell::root().join("docs/from-celery.md"))?;
    let first = python_blocks(&readme).next().context("the README has no example")?;
    ensure!(sources.first().is_some_and(|it| it == first), "the README must start with orders.py");
    ensure!(first.lines().count() <= FIRST_EXAMPLE_LINES_MAX, "orders.py is too long");
    let sources = unindented(&sources.concat());
    for block in python_blocks(&readme).chain(python_blocks(&guide)) {
        ensure!(sources.contains(&unindented(block)), "no example has the quoted code:\n{block}");
    }
    Ok(())
}

pub(super) fn check() -> Result<()> {
    let python = Python::from_list("lint-requirements.txt", "lint-venv")?;
    let mut ruff = python.command();
    ruff.args(["-m", "ruff", "check", "--no-cache", "."]);
    shell::must(ruff.current_dir(directory()), LIMIT)?;
    let mut mypy = python.command();
    mypy.args(["-m", "mypy", "--strict", "src", "examples", "tests/type_checks.py", "--cache-dir"]);
    mypy.arg(shell::target()?.join("mypy-library"));
    shell::must(mypy.current_dir(directory()), LIMIT)?;
    Ok(())
}
