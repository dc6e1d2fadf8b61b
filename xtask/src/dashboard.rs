//! The dashboard in a headless browser: each file of `tests/browser` against a fresh release node, some against three.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::cluster::Cluster;
use crate::node::{self, Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Scratch, capture, tail};
use crate::test::{Job, Parts, Tally};
use crate::{demo, npm};

/// Files that want a node alone, the longest first.
const ALONE: [&str; 7] =
    ["look", "figures", "names", "troubleshooting", "actions", "keyboard", "cross-site"];
const TOKENS: &str = "tokens";
const CLUSTER: &str = "cluster";
const STANDBY: &str = "standby";
/// How long one file may take.
const FILE_LIMIT: Duration = Duration::from_mins(10);
/// What a node did is soon a row of its history.
const REMEMBERS: [(&str, &str); 1] = [("METRICS_FLUSH_MS", "1000")];
/// Secret of the node that wants tokens.
const SECRET: &str = "a secret of the tests, long enough for every HMAC";

/// Runs every file as a part of its own.
pub(crate) fn parts(parts: &mut Parts, binary: &Path, python: &Python, is_slow: bool) {
    let name = |file: &str| format!("dashboard, {file}");
    if !ALONE.iter().chain(&[TOKENS, CLUSTER, STANDBY]).any(|file| parts.wants(&name(file))) {
        return;
    }
    let browser = match Browser::set_up(python, is_slow) {
        Ok(browser) => browser,
        Err(reason) => return parts.run("dashboard, preparation", || Err(reason)),
    };
    let browser = &browser;
    let alone = |file: &'static str| -> Job<'_> {
        (name(file), Box::new(move || browser.alone(binary, file, &REMEMBERS)))
    };
    let mut jobs: Vec<Job<'_>> = ALONE.into_iter().map(alone).collect();
    let settings = [("JWT_ENABLED", "true"), ("JWT_SECRET", SECRET)];
    jobs.push((name(TOKENS), Box::new(move || browser.alone(binary, TOKENS, &settings))));
    parts.run_in_pairs(jobs);
    if is_slow {
        parts.run(&name(CLUSTER), || browser.cluster(binary));
        parts.run(&name(STANDBY), || browser.standby(binary));
    }
}

/// A copy of the tests below the target directory, with the packages that they need beside them.
struct Browser {
    place: PathBuf,
    flights: PathBuf,
    is_slow: bool,
}

impl Browser {
    fn set_up(python: &Python, is_slow: bool) -> anyhow::Result<Self> {
        shell::need(&[("chromium", "chromium")])?;
        let place = npm::install("browser")?;
        let (flights, _) = demo::unpack(python, &place, None)?;
        Ok(Self { place, flights, is_slow })
    }

    /// One file against a node of its own.
    fn alone(&self, binary: &Path, file: &str, settings: &[(&str, &str)]) -> anyhow::Result<Tally> {
        let scratch = Scratch::new("dashboard")?;
        let options = NodeOptions::below(scratch.path(), binary)?;
        let options =
            settings.iter().fold(options, |options, (name, value)| options.set(name, value));
        let node = Node::start(&options)?;
        let tally = self.run(file, &options, &[])?;
        node.stop()?;
        Ok(tally)
    }

    /// Three nodes, of which one is replaced and then two are lost.
    fn cluster(&self, binary: &Path) -> anyhow::Result<Tally> {
        let scratch = Scratch::new("dashboard")?;
        let mut cluster = Cluster::new(scratch.path(), binary, None)?;
        cluster.launch_all()?;
        cluster.wait_equal()?;
        let first = cluster.options(0)?.clone();
        let third = cluster.options(2)?.clone();
        let raft = third.settings.iter().find(|(name, _)| name == "QUEEN_RAFT_LISTEN");
        let (_, raft) = raft.context("no raft address")?;
        let http = third.address.to_string();
        let addresses = [("QUEEN_THIRD_RAFT", &**raft), ("QUEEN_THIRD_HTTP", &http)];
        let mut tally = self.run("cluster-remove", &first, &addresses)?;
        cluster.stop(2)?;
        cluster.move_data(2, scratch.path().join("anew"));
        cluster.launch_with(2, &[("QUEEN_RAFT_JOIN", "true")])?;
        tally.add(self.run("cluster-add", &first, &addresses)?);
        cluster.wait_equal()?;
        cluster.kill(2);
        cluster.leader()?;
        for at in [0, 1] {
            tally.add(self.run("cluster-degraded", cluster.options(at)?, &[])?);
        }
        cluster.kill(1);
        tally.add(self.run("cluster-lost", &first, &addresses)?);
        cluster.node(0)?.check_running()?;
        Ok(tally)
    }

    /// A standby and its source, of one node each.
    fn standby(&self, binary: &Path) -> anyhow::Result<Tally> {
        let member = |scratch: &Scratch, raft: &str| -> anyhow::Result<NodeOptions> {
            let options = NodeOptions::below(scratch.path(), binary)?;
            let peers = format!("1={raft}/{}", options.address);
            Ok(options
                .set("QUEEN_RAFT_REPLICATOR", "openraft")
                .set("QUEEN_RAFT_NODE_ID", "1")
                .set("QUEEN_RAFT_PEERS", &peers))
        };
        let (first, second) = (Scratch::new("source")?, Scratch::new("standby")?);
        let raft = node::free_address()?.to_string();
        let source = member(&first, &raft)?.set("QUEEN_LINK_TOKEN", SECRET);
        let _source = Node::start(&source)?;
        let standby = member(&second, &node::free_address()?.to_string())?
            .set("QUEEN_LINK_STANDBY", "true")
            .set("QUEEN_LINK_NAME", "dublin")
            .set("QUEEN_LINK_SOURCE", &raft)
            .set("QUEEN_LINK_SOURCE_TOKEN", SECRET);
        let _standby = Node::start(&standby)?;
        self.run(STANDBY, &standby, &[("QUEEN_SOURCE_URL", &source.url())])
    }

    fn run(
        &self,
        file: &str,
        options: &NodeOptions,
        more: &[(&str, &str)],
    ) -> anyhow::Result<Tally> {
        let mut command = Command::new("node");
        command
            .current_dir(&self.place)
            .env("QUEEN_URL", options.url())
            .env("QUEEN_SECRET", SECRET)
            .env("QUEEN_FLIGHTS", &self.flights)
            .env("QUEEN_PICTURES", self.place.join("pictures"))
            .envs(more.iter().copied())
            .envs(self.is_slow.then_some(("QUEEN_TEST_SLOW", "1")))
            .arg("--test-reporter=tap")
            .arg(format!("{file}.test.mjs"));
        let done = capture(&mut command, FILE_LIMIT)?;
        let tally = tap_tally(&done.text)
            .with_context(|| format!("no counts\n{}", tail(&done.text, 60)))?;
        if tally.failed > 0 || !done.status.success() {
            println!("{}\n--- the node's log\n{}", tail(&done.text, 200), options.log_tail());
        }
        ensure!(done.status.success() || tally.failed > 0, "it ended with {}", done.status);
        Ok(tally)
    }
}

/// Reads the closing `# pass 3` and `# fail 0` of node's test runner; whatever did not pass failed.
fn tap_tally(text: &str) -> Option<Tally> {
    let count = |word: &str| {
        let mut lines = text.lines().rev();
        lines.find_map(|line| line.strip_prefix("# ")?.strip_prefix(word)?.trim().parse().ok())
    };
    let (tests, passed): (u64, u64) = (count("tests ")?, count("pass ")?);
    Some(Tally { passed, failed: tests.saturating_sub(passed) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_did_not_pass_failed() {
        let text = "ok 1 - a\n1..4\n# tests 4\n# suites 0\n# pass 2\n# fail 1\n# cancelled 0\n# skipped 1\n# todo 0\n";
        assert_eq!(tap_tally(text), Some(Tally { passed: 2, failed: 2 }));
        assert_eq!(tap_tally("SyntaxError"), None);
    }
}
