//! The published client's own tests, one file at a time: each against a fresh node, and through a follower of three.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::cluster::{Cluster, MEMBERS};
use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{Scratch, capture, root, tail};
use crate::test::Tally;

/// How long one file may take; the longest sleeps for most of a minute by itself.
const FILE_LIMIT: Duration = Duration::from_mins(30);

pub(crate) const PYTEST: [&str; 6] = ["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"];

/// The files that are run; the last ones are our own.
const FILES: [&str; 22] = [
    "test_queue",
    "test_push",
    "test_pop",
    "test_consume",
    "test_subscription",
    "test_ack_commit",
    "test_ack_window",
    "test_dlq",
    "test_docs",
    "test_complete",
    "test_transaction",
    "test_transaction_lease_fencing",
    "test_reads",
    "test_auth",
    "test_kv",
    "test_locks",
    "test_timers",
    "test_transaction_kv_timers",
    // Ours: the package has no tests of these.
    "test_streams",
    "test_ephemeral",
    "test_admin",
    "test_unordered",
];

/// Those that push, pop, acknowledge and transact: the slow tests run them again with every binary form switched on.
const FORMS: [&str; 10] = [
    "test_push",
    "test_pop",
    "test_consume",
    "test_ack_commit",
    "test_ack_window",
    "test_dlq",
    "test_docs",
    "test_complete",
    "test_transaction",
    "test_transaction_lease_fencing",
];

/// Those that are run through a follower in every test; the others, and every binary form, with the slow ones.
const FOLLOWED: [&str; 12] = [
    "test_queue",
    "test_push",
    "test_pop",
    "test_ack_commit",
    "test_transaction",
    "test_transaction_lease_fencing",
    "test_reads",
    "test_kv",
    "test_locks",
    "test_timers",
    "test_transaction_kv_timers",
    "test_ephemeral",
];

/// Secret of the node that the tests of authentication talk to.
const SECRET: &str = "a secret of the tests, long enough for every HMAC";

/// The published tests create encrypted queues.
const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a");

/// One run of one file.
#[derive(Clone, Copy)]
pub(crate) struct Run {
    file: &'static str,
    /// Only the tests whose names hold this.
    only: Option<&'static str>,
    secret: Option<&'static str>,
    /// Whether the client sends and takes the binary forms.
    pub(crate) forms: bool,
    /// Whether the cluster requires TLS from clients and between nodes.
    tls: bool,
    /// `QUEEN_DEFAULT_PRESET`, unless the node has its default.
    preset: Option<&'static str>,
}

impl Run {
    fn of(file: &'static str) -> Self {
        // The other tests of this file need a node with a secret.
        let only = (file == "test_auth").then_some("without_auth");
        // This test gives up after 2 seconds, and the default's second retry waits 1.6 to 2.
        let preset = (file == "test_dlq").then_some("none");
        Self { file, only, secret: None, forms: false, tls: false, preset }
    }

    fn with_tokens() -> Self {
        Self { only: Some("jwt"), secret: Some(SECRET), ..Self::of("test_auth") }
    }

    /// These runs also have Queen MQ's defaults, so that its data plane is tested with both.
    fn with_forms(file: &'static str) -> Self {
        Self { forms: true, preset: Some("none"), ..Self::of(file) }
    }

    pub(crate) fn is_basic(&self) -> bool {
        ["test_push", "test_pop", "test_ack_commit", "test_transaction"].contains(&self.file)
    }

    pub(crate) fn name(&self) -> String {
        let tokens = if self.secret.is_some() { ", tokens" } else { "" };
        format!("client {}{tokens}{}", self.file, if self.forms { ", binary" } else { "" })
    }
}

/// The runs against a single node. The longest come first.
pub(crate) fn single_runs() -> impl Iterator<Item = Run> {
    let errors = Run { secret: Some(SECRET), ..Run::of("test_consume_errors") };
    let plain = FILES.into_iter().rev().map(Run::of);
    plain.chain([Run::with_tokens(), errors]).chain(FORMS.map(Run::with_forms))
}

/// The files that can share a node with the default preset.
fn default_runs() -> impl Iterator<Item = Run> {
    FILES.into_iter().map(Run::of).filter(|run| run.preset.is_none())
}

/// Each needs a new cluster, because a file that runs twice on one directory finds its old data.
pub(crate) fn slow_follower_runs() -> [(&'static str, Vec<Run>); 5] {
    let others = default_runs().filter(|run| !FOLLOWED.contains(&run.file));
    [
        ("others", others.collect()),
        ("binary", FORMS.map(Run::with_forms).to_vec()),
        ("tokens", vec![Run::with_tokens()]),
        ("TLS", default_runs().map(|run| Run { tls: true, ..run }).collect()),
        ("TLS, tokens", vec![Run { tls: true, ..Run::with_tokens() }]),
    ]
}

/// The client's tests, and what they run against.
pub(crate) struct Suite<'a> {
    tests: PathBuf,
    binary: &'a Path,
    python: Python,
}

impl<'a> Suite<'a> {
    pub(crate) fn new(binary: &'a Path) -> anyhow::Result<Self> {
        let python = Python::set_up()?;
        Ok(Self { tests: python.client_tests()?, binary, python })
    }

    /// The main files through a follower.
    pub(crate) fn followed(&self) -> anyhow::Result<Tally> {
        self.following(&FOLLOWED.map(Run::of))
    }

    /// One file against a node of its own.
    pub(crate) fn alone(&self, run: &Run) -> anyhow::Result<Tally> {
        let scratch = Scratch::new(run.file)?;
        let mut options = NodeOptions::below(scratch.path(), self.binary)?.with(&[KEY]);
        if run.file == "test_admin" {
            // What it did is soon a row of its history.
            options = options.set("METRICS_FLUSH_MS", "1000");
        }
        if let Some(secret) = run.secret {
            options = options.set("JWT_ENABLED", "true").set("JWT_SECRET", secret);
        }
        if let Some(preset) = run.preset {
            options = options.set("QUEEN_DEFAULT_PRESET", preset);
        }
        let node = Node::start(&options)?;
        let tally = self.run(run, &options, scratch.path())?;
        node.stop()?;
        Ok(tally)
    }

    /// All files against one directory; the node is killed and started again between two of them.
    pub(crate) fn restarting(&self) -> anyhow::Result<Tally> {
        let scratch = Scratch::new("restarting")?;
        let options = NodeOptions::below(scratch.path(), self.binary)?.with(&[KEY]);
        let mut sum = Tally::default();
        let mut node = Node::start(&options)?;
        for (at, run) in default_runs().enumerate() {
            if at % 2 == 1 {
                node.stop()?;
            } else {
                node.kill();
            }
            node = Node::start(&options)?;
            sum.add(self.run(&run, &options, scratch.path())?);
        }
        node.stop()?;
        Ok(sum)
    }

    /// Files one after the other, all through one member that does not lead. The runs have the same secret, preset and TLS.
    pub(crate) fn following(&self, runs: &[Run]) -> anyhow::Result<Tally> {
        let scratch = Scratch::new("following")?;
        let mut cluster = Cluster::new(scratch.path(), self.binary)?;
        cluster.set_all(&[KEY]);
        if let Some(secret) = runs.first().and_then(|run| run.secret) {
            cluster.set("JWT_ENABLED", "true");
            cluster.set("JWT_SECRET", secret);
        }
        if let Some(preset) = runs.first().and_then(|run| run.preset) {
            cluster.set("QUEEN_DEFAULT_PRESET", preset);
        }
        if runs.first().is_some_and(|run| run.tls) {
            cluster.require_tls(scratch.path())?;
        }
        // On a machine that is busy with the rest of the tests a leader is not to be given up for a late call.
        cluster.set("QUEEN_RAFT_ELECTION_MS", "3000");
        cluster.start_all()?;
        let leader = cluster.leader()?;
        let follower = cluster.options((leader + 1) % MEMBERS)?.clone();
        let mut sum = Tally::default();
        for run in runs {
            sum.add(self.run(run, &follower, scratch.path())?);
            // Otherwise it was not a follower that was tested.
            ensure!(
                cluster.leader_now() == Some(leader),
                "the leader changed\n{}",
                cluster.log_tails()
            );
        }
        cluster.wait_equal()?;
        cluster.stop_all()?;
        Ok(sum)
    }

    fn run(&self, run: &Run, options: &NodeOptions, scratch: &Path) -> anyhow::Result<Tally> {
        let mut command = self.python.command();
        command
            .current_dir(&self.tests)
            .env("QUEEN_SERVER_URL", options.url())
            .env("QUEEN_URL", options.url())
            .env("QUEEN_BINARY", self.binary)
            .env("QUEEN_EXAMPLES", root().join("examples/queen-mq"))
            .env("QUEEN_TEST_FORMS", if run.forms { "1" } else { "" })
            .env("JWT_SECRET", run.secret.unwrap_or_default())
            .args(PYTEST)
            .arg(format!("{}.py", run.file));
        if let Some(ca) = &options.ca {
            command.env("SSL_CERT_FILE", ca);
        }
        if let Some(only) = run.only {
            command.args(["-k", only]);
        }
        pytest_tally(&mut command, scratch, FILE_LIMIT, Some(options))
    }
}

/// Runs a pytest command. After a failure, prints its output and the log of `node`.
pub(crate) fn pytest_tally(
    pytest: &mut Command,
    scratch: &Path,
    limit: Duration,
    node: Option<&NodeOptions>,
) -> anyhow::Result<Tally> {
    let report = scratch.join("report.xml");
    let done = capture(pytest.arg("--junitxml").arg(&report), limit)?;
    let output = tail(&done.text, 200);
    let counts = fs::read_to_string(&report);
    let tally = junit_tally(&counts.with_context(|| format!("pytest left no report\n{output}"))?)?;
    if tally.failed > 0 || !done.status.success() {
        let log = node.map(|node| format!("\n--- the node's log\n{}", node.log_tail()));
        println!("{output}{}", log.unwrap_or_default());
    }
    ensure!(done.status.success() || tally.failed > 0, "pytest ended with {}", done.status);
    Ok(tally)
}

/// Reads the counts of a junit report; whatever did not pass failed, skips included.
fn junit_tally(text: &str) -> anyhow::Result<Tally> {
    let Some((_, suite)) = text.split_once("<testsuite ") else {
        bail!("a report without a suite")
    };
    let attribute = |name: &str| -> anyhow::Result<u64> {
        let (_, rest) = suite.split_once(&format!(" {name}=\"")).context(name.to_owned())?;
        let (value, _) = rest.split_once('"').context(name.to_owned())?;
        Ok(value.parse()?)
    };
    let failed = attribute("failures")? + attribute("errors")? + attribute("skipped")?;
    Ok(Tally { passed: attribute("tests")?.saturating_sub(failed), failed })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_count_as_failures() {
        let text = r#"<testsuites name="x"><testsuite name="pytest" errors="1" failures="2" skipped="3" tests="16" time="1">"#;
        assert_eq!(junit_tally(text).unwrap(), Tally { passed: 10, failed: 6 });
        assert!(junit_tally("<nothing/>").is_err());
    }
}
