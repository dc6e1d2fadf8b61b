//! The Rust tests. Each test executable is a part, which starts as soon as Cargo has built it.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use queen_testkit::rng::Rng;
use serde_json::Value;

use super::{Lane, Parts, Tally, Tiers};
use crate::shell::{self, capture, tail};

const PREFIX: &str = "workspace tests";
/// The crates whose tests run on the simulator, and so belong to the extended suite. They have no documentation examples.
const SIMULATED: [&str; 2] = ["sim", "relayout"];
/// The tests of the program that need `curl` and `openssl`, and so belong to the extended suite.
const DOCUMENTED_SETUP: &str = "grants::setup::";
const LIMIT: Duration = Duration::from_hours(1);

/// Adds the build of the tests, the tests and the documentation examples.
pub(super) fn parts(parts: Parts<'_, '_>, tiers: Tiers) {
    if parts.schedule().wants_below(PREFIX) {
        parts.task(Lane::Background, move || {
            let started = Instant::now();
            match build(tiers, |executable| executable.add(parts, tiers)) {
                Ok(count) => {
                    println!("built {count} test executables in {}", shell::seconds(started));
                }
                Err(reason) => parts.schedule().record(PREFIX, started, Err(reason)),
            }
        });
    }
    if tiers.standard {
        parts.add(Lane::Background, "documentation examples", || {
            let mut command = shell::nice(&shell::cargo());
            command.args(["test", "--workspace"]).args(without_simulator());
            run(command.args(["--doc", "--quiet", "--no-fail-fast"]))
        });
    }
}

fn without_simulator() -> [String; 2] {
    SIMULATED.map(|name| format!("--exclude=queen-{name}"))
}

/// Calls `built` for each test executable, and returns their number.
fn build(tiers: Tiers, built: impl Fn(Executable)) -> anyhow::Result<usize> {
    let mut command = shell::nice(&shell::cargo());
    command.args(["test", "--workspace", "--no-run"]);
    if !tiers.extended {
        command.args(without_simulator());
    }
    // The results of other parts would break a progress bar.
    command.env("CARGO_TERM_PROGRESS_WHEN", "never");
    command.env("RUSTC_WRAPPER", shell::root().join("xtask/rustc-for-tests.sh"));
    command.env("NEXT_RUSTC_WRAPPER", std::env::var_os("RUSTC_WRAPPER").unwrap_or_default());
    command.arg("--message-format=json-render-diagnostics");
    let mut cargo = command.stdout(Stdio::piped()).spawn().context("cannot run cargo")?;
    let mut count = 0;
    for line in BufReader::new(cargo.stdout.take().context("no output")?).lines() {
        if let Some(executable) = Executable::from_message(&serde_json::from_str(&line?)?) {
            built(executable);
            count += 1;
        }
    }
    ensure!(cargo.wait()?.success(), "the build of the tests failed");
    Ok(count)
}

struct Executable {
    name: String,
    path: PathBuf,
    package: PathBuf,
}

impl Executable {
    fn from_message(message: &Value) -> Option<Self> {
        let text = |pointer| message.pointer(pointer)?.as_str();
        message.pointer("/profile/test")?.as_bool().filter(|is_test| *is_test)?;
        let package = Path::new(text("/manifest_path")?).parent()?;
        let target = if text("/target/kind/0")? == "lib" { "lib" } else { text("/target/name")? };
        let name = format!("{PREFIX}, {} ({target})", package.file_name()?.display());
        Some(Self { name, path: text("/executable")?.into(), package: package.to_owned() })
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }

    fn add(self, parts: Parts<'_, '_>, tiers: Tiers) {
        let is_simulation = SIMULATED.iter().any(|name| self.package.ends_with(name));
        let has_nodes = self.package.ends_with("bin") && self.name.ends_with("(it)");
        if has_nodes && tiers.extended {
            let mut command = self.command();
            parts.add(Lane::Waiting, format!("{PREFIX}, setup of security.md"), move || {
                shell::need(&[("curl", "curl"), ("openssl", "openssl")])?;
                let tally = run(command.arg(DOCUMENTED_SETUP))?;
                ensure!(tally != Tally::default(), "no test is named {DOCUMENTED_SETUP}");
                Ok(tally)
            });
        }
        if !(if is_simulation { tiers.extended } else { tiers.standard }) {
            return;
        }
        // The program's tests wait for the nodes that they start, and take longest, so they must not queue behind others.
        let (lane, threads) = if has_nodes { (Lane::Serial, 2) } else { (Lane::Busy, 1) };
        let mut command = self.command();
        parts.add(lane, self.name, move || {
            let threads = threads * std::thread::available_parallelism()?.get();
            command.args(["--skip", DOCUMENTED_SETUP]);
            if tiers.slow {
                let seed = Rng::fresh_seed().to_string();
                println!("{}: PROPTEST_RNG_SEED={seed}", command.get_program().display());
                command.env("QUEEN_TEST_SLOW", "1").env("PROPTEST_RNG_SEED", seed);
            }
            run(command.arg("--quiet").arg(format!("--test-threads={threads}")))
        });
    }
}

/// Shows the output if anything failed. A failure that no line reports counts as one.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<Tally> {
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
