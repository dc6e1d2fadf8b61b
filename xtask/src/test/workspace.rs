//! The Rust tests: one build for each suite, and one check for each test executable.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use queen_testkit::rng::Rng;
use serde_json::Value;

use super::{Run, Suite, Tally, long};
use crate::json::{items, text};
use crate::node;
use crate::shell::{self, capture, tail};

/// The crates that are not part of the program, or whose tests run on the simulator.
pub(super) const EXTENDED: [&str; 14] = [
    "bench",
    "conformance",
    "deployment",
    "device",
    "faults",
    "manual",
    "relayout",
    "rollout",
    "sim",
    "sim-env",
    "sim-judge",
    "sim-node",
    "tidy",
    "xtask",
];
const LIMIT: Duration = Duration::from_hours(2);

/// A Cargo target that has tests.
#[derive(Clone)]
pub(super) struct Target {
    /// Such as `planner (lib)`.
    pub(super) label: String,
    package: PathBuf,
    source: Value,
}

pub(super) fn targets() -> Result<Vec<Target>> {
    let mut found = Vec::new();
    for package in shell::metadata()?["packages"].as_array().context("no packages")? {
        let targets = package["targets"].as_array().context("no targets")?;
        for target in targets.iter().filter(|target| target["test"] == true) {
            found.push(Target::new(package, target).context("unexpected cargo metadata")?);
        }
    }
    Ok(found)
}

/// The directories of the crate in the directory `name`, and of the workspace's crates that it and
/// its tests use. They are relative to the workspace, and end in a slash.
pub(super) fn with_dependencies(name: &str) -> Result<BTreeSet<String>> {
    let packages = items(shell::metadata()?, "/packages");
    let mut found = BTreeSet::new();
    let mut pending = vec![Path::new(name)];
    while let Some(wanted) = pending.pop() {
        let manifest = wanted.join("Cargo.toml");
        let is_wanted = |it: &&Value| Path::new(text(it, "/manifest_path")).ends_with(&manifest);
        let package =
            packages.iter().find(is_wanted).with_context(|| format!("no crate {name}"))?;
        let directory = Path::new(text(package, "/manifest_path")).with_file_name("");
        let is_first = found.is_empty();
        if found.insert(format!("{}/", directory.strip_prefix(shell::root())?.display())) {
            // `unify` only selects features, so the crates that it names are not used.
            let is_used = |it: &&Value| {
                text(it, "/name") != "queen-unify" && (is_first || text(it, "/kind") != "dev")
            };
            let used = items(package, "/dependencies").iter().filter(is_used);
            pending.extend(used.filter_map(|it| it.get("path")?.as_str().map(Path::new)));
        }
    }
    Ok(found)
}

fn cargo_test(run: &Run, suite: Suite) -> Command {
    let mut command = shell::cargo();
    command.args(["test", "--workspace", "--profile", &run.profile]);
    if suite == Suite::Standard {
        // A pattern, because `xtask` has no prefix.
        command.args(EXTENDED.map(|name| format!("--exclude=*{name}")));
    }
    command
}

/// The file with Cargo's messages, which name the executables.
fn messages(run: &Run, suite: Suite) -> Result<PathBuf> {
    Ok(shell::target()?.join(format!("tests-{}-{suite:?}.jsonl", run.profile)))
}

pub(super) fn build(run: &Run, suite: Suite) -> Result<()> {
    let mut command = cargo_test(run, suite);
    command.args(["--no-run", "--tests", "--message-format=json-render-diagnostics"]);
    if run.profile == node::CHECKED {
        command.env("RUSTC_WRAPPER", shell::root().join("xtask/rustc-for-tests.sh"));
        command.env("NEXT_RUSTC_WRAPPER", std::env::var_os("RUSTC_WRAPPER").unwrap_or_default());
    }
    command.stdout(File::create(messages(run, suite)?)?);
    ensure!(command.status()?.success(), "the build of the tests failed");
    Ok(())
}

/// Runs the examples in the crates' documentation.
pub(super) fn examples(run: &Run) -> Result<Tally> {
    let suite = if run.profile == node::CHECKED { Suite::Extended } else { Suite::Standard };
    libtest(cargo_test(run, suite).args(["--doc", "--quiet", "--no-fail-fast"]))
}

impl Target {
    fn new(package: &Value, target: &Value) -> Option<Self> {
        let package = Path::new(package["manifest_path"].as_str()?).parent()?.to_owned();
        let is_library = target.pointer("/kind/0")? == "lib";
        let name = if is_library { "lib" } else { target["name"].as_str()? };
        let label = format!("{} ({name})", package.file_name()?.display());
        Some(Self { label, package, source: target.get("src_path")?.clone() })
    }

    pub(super) fn is_in(&self, crates: &[&str]) -> bool {
        crates.iter().any(|name| self.package.ends_with(name))
    }

    fn executable(&self, run: &Run) -> Result<PathBuf> {
        let suite = if self.is_in(&EXTENDED) { Suite::Extended } else { Suite::Standard };
        for line in fs::read_to_string(messages(run, suite)?)?.lines() {
            let message: Value = serde_json::from_str(line)?;
            if message.pointer("/target/src_path") == Some(&self.source)
                && message.pointer("/profile/test") == Some(&Value::Bool(true))
                && let Some(Value::String(path)) = message.get("executable")
            {
                return Ok(path.into());
            }
        }
        anyhow::bail!("the tests of {} were not built", self.label)
    }

    pub(super) fn test(&self, run: &Run, filters: &[String]) -> Result<Tally> {
        let mut command = Command::new(self.executable(run)?);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package).arg("--quiet");
        if self.label == long::PROGRAM {
            // These mostly wait for the nodes that they start.
            let threads = 2 * std::thread::available_parallelism()?.get();
            command.arg(format!("--test-threads={threads}"));
        }
        if run.is_slow {
            let seed = Rng::fresh_seed().to_string();
            println!("{}: PROPTEST_RNG_SEED={seed}", self.label);
            command.env("QUEEN_TEST_SLOW", "1").env("PROPTEST_RNG_SEED", seed);
        }
        libtest(command.args(filters))
    }
}

/// Shows the output if anything failed. A failure that no line reports counts as one.
pub(crate) fn libtest(command: &mut Command) -> Result<Tally> {
    let done = capture(command, LIMIT)?;
    let mut tally = libtest_tally(&done.text);
    tally.failed = tally.failed.max(u64::from(!done.status.success()));
    if tally.failed > 0 {
        println!("{}", tail(&done.text, 300));
    }
    Ok(tally)
}

/// Sums `test result: ok. 3 passed; 0 failed; 0 ignored; ..` over all binaries.
fn libtest_tally(text: &str) -> Tally {
    let mut tally = Tally::default();
    for line in text.lines() {
        let Some((_, counts)) = line.trim_start().split_once("test result: ") else { continue };
        for count in counts.split([';', '.']) {
            let mut words = count.split_whitespace();
            let number = words.next().and_then(|word| word.parse::<u64>().ok()).unwrap_or_default();
            match words.next() {
                Some("passed") => tally.passed += number,
                Some("failed" | "ignored") => tally.failed += number,
                _ => {}
            }
        }
    }
    tally
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_tests_count_as_failed() {
        let text = "test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out\n\
                    test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured\n";
        assert_eq!(libtest_tally(text), Tally { passed: 4, failed: 3 });
    }
}
