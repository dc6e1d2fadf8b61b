//! The dashboard in a headless browser: each file of `tests/browser` against a fresh release node, some against three.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::Cluster;
use crate::node::{Node, NodeOptions};
use crate::python::Python;
use crate::shell::{self, Scratch, capture, tail};
use crate::test::Tally;
use crate::{demo, npm};

/// Files that get nodes of their own, the longest first.
pub(crate) const ALONE: [&str; 17] = [
    "look",
    "figures",
    FINDINGS,
    "names",
    "troubleshooting",
    "actions",
    "key",
    "on-call",
    "stalled",
    "counts",
    "job-actions",
    "job",
    "repeats",
    "unknowns",
    "keyboard",
    "cross-site",
    TOKENS,
];
const TOKENS: &str = "tokens";
pub(crate) const FINDINGS: &str = "findings";
/// Ends a file that hangs. Beside the other parts, the longest can take over ten minutes.
const FILE_LIMIT: Duration = Duration::from_mins(30);
/// What a node did is soon a row of its history.
const REMEMBERS: [(&str, &str); 1] = [("METRICS_FLUSH_MS", "1000")];
/// Secret of the node that wants tokens.
const SECRET: &str = "a secret of the tests, long enough for every HMAC";

/// A copy of the tests below the target directory, with the packages that they need beside them.
pub(crate) struct Browser {
    place: PathBuf,
    is_slow: bool,
}

impl Browser {
    pub(crate) fn set_up(is_slow: bool) -> Result<Self> {
        shell::once("browser", || {
            shell::need(&[("chromium", "chromium")])?;
            demo::unpack(&Python::set_up()?, &npm::install("browser")?, None).map(drop)
        })?;
        Ok(Self { place: shell::target()?.join("browser"), is_slow })
    }

    /// Takes a screenshot of the overview of a new node, after five minutes of load.
    pub(crate) fn picture_under_load(&self, binary: &Path, file: &Path) -> Result<()> {
        let scratch = Scratch::new("dashboard")?;
        let options = NodeOptions::below(scratch.path(), binary)?.set("QUEEN_SERVER_ID", "queen-1");
        let node = Node::start(&options)?;
        self.picture("overview", &options, file)?;
        node.stop()
    }

    /// Takes a screenshot of one scene of `picture.mjs`.
    pub(crate) fn picture(&self, scene: &str, node: &NodeOptions, file: &Path) -> Result<()> {
        let mut command = Command::new("node");
        command.args(["picture.mjs", scene]).arg(file).env("QUEEN_URL", node.url());
        shell::must(command.current_dir(&self.place), FILE_LIMIT).map(drop)
    }

    /// One file against a node of its own.
    pub(crate) fn alone(&self, binary: &Path, file: &str) -> Result<Tally> {
        if file == FINDINGS {
            return self.findings(binary);
        }
        let tokens = [("JWT_ENABLED", "true"), ("JWT_SECRET", SECRET)];
        let settings: &[_] = match file {
            TOKENS => &tokens,
            _ if file.starts_with("cross-site") => &[("QUEEN_ALLOWED_HOSTS", "queen.test")],
            _ => &REMEMBERS,
        };
        let scratch = Scratch::new("dashboard")?;
        let options = NodeOptions::below(scratch.path(), binary)?.with(settings);
        let node = Node::start(&options)?;
        let tally = self.run(file, &options, &[])?;
        node.stop()?;
        Ok(tally)
    }

    /// A node with a tenant for each kind of trouble, a node with a full disk, and a healthy cluster.
    fn findings(&self, binary: &Path) -> Result<Tally> {
        shell::need(&[("promtool", "prometheus")])?;
        let tenants = [("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")];
        let disk_marks = [("QUEEN_RAFT_DISK_HIGH_PCT", "1"), ("QUEEN_RAFT_DISK_LOW_PCT", "1")];
        let (scratch, full_scratch) = (Scratch::new("dashboard")?, Scratch::new("dashboard")?);
        let troubled = NodeOptions::below(scratch.path(), binary)?.with(&tenants);
        let full = NodeOptions::below(full_scratch.path(), binary)?.with(&disk_marks);
        let nodes = [Node::start(&troubled)?, Node::start(&full)?];
        let mut cluster = Cluster::new(scratch.path(), binary)?;
        cluster.set_all(&tenants);
        cluster.start_all()?;
        let members: Vec<_> = cluster.members().iter().map(NodeOptions::url).collect();
        let rules = shell::root().join("deploy/prometheus/queen.rules.yml");
        let variables = [
            ("QUEEN_MEMBER_URLS", &*members.join(",")),
            ("QUEEN_FULL_URL", &full.url()),
            ("QUEEN_RULES", &rules.to_string_lossy()),
        ];
        let tally = self.run(FINDINGS, &troubled, &variables)?;
        cluster.stop_all()?;
        nodes.into_iter().try_for_each(Node::stop)?;
        Ok(tally)
    }

    /// Three nodes, of which one is replaced and then two are lost.
    pub(crate) fn cluster(&self, binary: &Path) -> Result<Tally> {
        let scratch = Scratch::new("dashboard")?;
        let mut cluster = Cluster::new(scratch.path(), binary)?;
        cluster.start_all()?;
        let first = cluster.options(0)?.clone();
        let raft = cluster.raft_addresses().last().context("no members")?.to_string();
        let http = cluster.options(2)?.address.to_string();
        let addresses = [("QUEEN_THIRD_RAFT", &*raft), ("QUEEN_THIRD_HTTP", &http)];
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
    pub(crate) fn standby(&self, binary: &Path) -> Result<Tally> {
        let (scratch, name) = (Scratch::new("dashboard")?, [("QUEEN_LINK_NAME", "dublin")]);
        let [source, standby] = crate::standby::linked(scratch.path(), binary, &name)?;
        self.run("standby", standby.options(0)?, &[("QUEEN_SOURCE_URL", &source.options(0)?.url())])
    }

    fn run(&self, file: &str, options: &NodeOptions, more: &[(&str, &str)]) -> Result<Tally> {
        let mut command = Command::new("node");
        command
            .current_dir(&self.place)
            .env("QUEEN_URL", options.url())
            .env("QUEEN_PROGRAM", &options.binary)
            .env("QUEEN_SECRET", SECRET)
            .env("QUEEN_FLIGHTS", self.place.join("flights.jsonl"))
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
