//! Lints Python and JavaScript files, and type-checks those that are not tests.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use crate::python::Python;
use crate::{libraries, shell};

const LIMIT: Duration = Duration::from_mins(10);

/// Checks every file that `tests/lint/exempt.txt` does not list. The client libraries have checks
/// of their own, and that of TypeScript includes `examples/node`.
pub(crate) fn check() -> anyhow::Result<()> {
    let exempt = fs::read_to_string(shell::root().join("tests/lint/exempt.txt"))?;
    let exempt: BTreeSet<&str> = exempt.lines().collect();
    let files = queen_tidy::files::read(&shell::root())?;
    let named = |extensions: &[&str]| -> Vec<&str> {
        let found =
            files.iter().filter(|file| extensions.iter().any(|extension| file.is(extension)));
        let names = found
            .map(|file| &*file.name)
            .filter(|name| !name.starts_with("clients/") && !name.starts_with("examples/node/"));
        names.filter(|name| !exempt.contains(name)).collect()
    };
    python(&named(&["py"]))?;
    javascript(&named(&["js", "mjs", "cjs"]), &exempt)?;
    libraries::check()
}

fn sources<'a>(files: &[&'a str]) -> Vec<&'a str> {
    files
        .iter()
        .copied()
        .filter(|name| !Path::new(name).iter().any(|part| part == "tests"))
        .collect()
}

fn python(files: &[&str]) -> anyhow::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let python = Python::from_list("lint-requirements.txt", "lint-venv")?;
    let mut ruff = python.command();
    ruff.args(["-m", "ruff", "check", "--no-cache", "--select", "E4,E7,E9,F,B,I,UP"]);
    // `tests/kafka/clients.py` would be mistaken for the directory `clients`.
    ruff.args(["--config", "lint.isort.known-third-party=['clients']"]).args(files);
    shell::must(ruff.current_dir(shell::root()), LIMIT)?;
    let sources = sources(files);
    if !sources.is_empty() {
        let mut mypy = python.command();
        mypy.args([
            "-m",
            "mypy",
            "--strict",
            "--follow-imports=silent",
            "--ignore-missing-imports",
            "--explicit-package-bases",
        ]);
        mypy.env("MYPYPATH", "clients/python/src:examples/webhooks");
        mypy.arg("--cache-dir").arg(shell::target()?.join("mypy")).args(sources);
        shell::must(mypy.current_dir(shell::root()), LIMIT)?;
    }
    Ok(())
}

fn javascript(files: &[&str], exempt: &BTreeSet<&str>) -> anyhow::Result<()> {
    let (place, _) = libraries::typescript::built()?;
    // The configuration imports packages, so it must be beside them.
    let config = place.join("repository.config.mjs");
    fs::copy(shell::root().join("tests/lint/eslint.config.mjs"), &config)?;
    let mut eslint = Command::new(place.join("node_modules/.bin/eslint"));
    eslint.arg("--config").arg(config).arg("--max-warnings=0").args(files);
    shell::must(eslint.current_dir(shell::root()), LIMIT)?;
    let sources = sources(files);
    if !sources.is_empty() {
        let mut tsc = Command::new(place.join("node_modules/.bin/tsc"));
        tsc.args("--noEmit --allowJs --checkJs --strict --skipLibCheck --pretty false".split(' '));
        tsc.args(
            "--target es2023 --module preserve --moduleDetection force --types node --typeRoots"
                .split(' '),
        );
        tsc.arg(place.join("node_modules/@types")).args(sources);
        let done = shell::capture(tsc.current_dir(shell::root()), LIMIT)?;
        let errors = type_errors(&done.text, exempt);
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        ensure!(done.status.success() || !done.text.is_empty(), "tsc ended with {}", done.status);
    }
    Ok(())
}

/// tsc also checks imported files. Drops its errors in exempt ones; an indented line continues an error.
fn type_errors<'a>(output: &'a str, exempt: &BTreeSet<&str>) -> Vec<&'a str> {
    let mut is_exempt = false;
    let lines = output.lines().filter(|line| {
        if !line.starts_with(' ') {
            is_exempt = line.split_once('(').is_some_and(|(file, _)| exempt.contains(file));
        }
        !is_exempt
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_in_exempt_files_are_dropped() {
        let output = "old.js(1,2): error\n  a\nnew.js(3,4): error\n  b\nerror TS5023\n";
        assert_eq!(
            type_errors(output, &["old.js"].into()),
            ["new.js(3,4): error", "  b", "error TS5023"]
        );
    }

    #[test]
    fn tests_are_not_type_checked() {
        assert_eq!(
            sources(&["tests/a.py", "examples/tests.py", "crates/x/tests/b.py"]),
            ["examples/tests.py"]
        );
    }
}
