//! The tests in `tests/kafka`, which run Kafka clients against nodes of their own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::node::DISK_MARKS;

use crate::python::Python;
use crate::shell::{self, Scratch, capture};
use crate::suite::{PYTEST, pytest_tally};
use crate::test::Tally;

const LIMIT: Duration = Duration::from_hours(2);

/// Which tests run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// confluent-kafka and raw requests, against a single node.
    Standard,
    /// The Java client, a compaction and a leader change.
    Extended,
    /// Both of those, other clients, the frameworks and the limits.
    Slow,
}

pub(crate) fn run(binary: &Path, tier: Tier) -> anyhow::Result<Tally> {
    if tier != Tier::Standard {
        shell::need(&[("javac", "default-jdk-headless"), ("mvn", "maven")])?;
    }
    let python = if tier == Tier::Slow {
        shell::need(&[("kcat", "kcat"), ("openssl", "openssl"), ("prlimit", "util-linux")])?;
        Python::from_list("../kafka/slow-requirements.txt", "kafka-slow-venv")?
    } else {
        Python::from_list("../kafka/requirements.txt", "kafka-venv")?
    };
    let scratch = Scratch::new("kafka")?;
    let mut pytest = python.command();
    pytest.current_dir(shell::root().join("tests/kafka")).env("QUEEN_TEST_BINARY", binary);
    pytest.args(PYTEST).arg("-ra");
    pytest.envs(DISK_MARKS).arg("--basetemp").arg(scratch.path().join("nodes"));
    match tier {
        Tier::Standard => pytest.args(["-m", "not slow and not extended"]),
        Tier::Extended => pytest.args(["-m", "extended"]),
        Tier::Slow => pytest.env("QUEEN_TEST_GO", go()?),
    };
    pytest_tally(&mut pytest, scratch.path(), LIMIT, None)
}

/// `cargo xtask bench java`: the Java producer against this broker and against Apache Kafka.
pub(crate) fn bench(binary: &Path) -> anyhow::Result<()> {
    shell::need(&[("javac", "default-jdk-headless"), ("mvn", "maven")])?;
    let binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
    let mut python = Command::new("python3");
    python.args(["-B", "throughput.py"]).current_dir(shell::root().join("tests/kafka"));
    python.envs(DISK_MARKS).env("QUEEN_TEST_BINARY", binary);
    ensure!(python.status()?.success(), "the benchmark failed");
    Ok(())
}

/// The machine's Go, or conda-forge's. Debian's is too old for franz-go.
pub(crate) fn go() -> anyhow::Result<PathBuf> {
    let found = capture(Command::new("go").arg("version"), Duration::from_mins(1));
    if found.is_ok_and(|done| done.status.success()) {
        return Ok("go".into());
    }
    Ok(shell::from_conda("go", &["go-nocgo"], &["go"])?.join("go"))
}
