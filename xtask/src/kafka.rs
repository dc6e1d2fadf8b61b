//! The tests in `tests/kafka`, which run Kafka clients against nodes of their own.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::python::Python;
use crate::shell::{self, Scratch, capture, tail};
use crate::suite::junit_tally;
use crate::test::Tally;

const LIMIT: Duration = Duration::from_hours(1);

/// The gate runs confluent-kafka and raw requests. The slow tier adds kcat, kafka-python, clusters and the limits.
pub(crate) fn run(binary: &Path, is_slow: bool) -> anyhow::Result<Tally> {
    let python = if is_slow {
        shell::need(&[("kcat", "kcat"), ("openssl", "openssl"), ("prlimit", "util-linux")])?;
        Python::from_list("../kafka/slow-requirements.txt", "kafka-slow-venv")?
    } else {
        Python::from_list("../kafka/requirements.txt", "kafka-venv")?
    };
    let scratch = Scratch::new("kafka")?;
    let (mut pytest, report) = (python.command(), scratch.path().join("report.xml"));
    pytest.current_dir(shell::root().join("tests/kafka")).env("QUEEN_TEST_BINARY", binary);
    pytest
        .args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", "--junitxml"])
        .arg(&report);
    pytest.arg("--basetemp").arg(scratch.path().join("nodes"));
    if !is_slow {
        pytest.args(["-m", "not slow"]);
    }
    let done = capture(&mut pytest, LIMIT)?;
    let counts = fs::read_to_string(&report)
        .with_context(|| format!("pytest left no report\n{}", tail(&done.text, 60)))?;
    let tally = junit_tally(&counts)?;
    if !done.status.success() {
        println!("{}", tail(&done.text, 200));
    }
    ensure!(done.status.success() || tally.failed > 0, "pytest ended with {}", done.status);
    Ok(tally)
}
