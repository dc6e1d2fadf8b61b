//! Runs the commands of the cluster guides against three nodes, changing only the addresses and directories.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use queen_testkit::ports::Ports;
use serde_json::Value;

use crate::cluster::{Cluster, MEMBERS};
use crate::node;
use crate::shell::{self, Scratch, capture};
use crate::test::Tally;

const PAGES: [&str; 2] = ["docs/cluster.md", "docs/cluster-membership.md"];
/// Where the page's nodes are, and their directories.
const NETWORK: &str = "10.0.0.";
const DIRECTORY: &str = "/var/lib/queen/raft";
/// What its commands need.
const TOOLS: [(&str, &str); 2] = [("curl", "curl"), ("jq", "jq")];
const COMMAND_LIMIT: Duration = Duration::from_mins(1);
/// A state that a cluster does not reach in this time, it never does.
const WAIT_MAX: Duration = Duration::from_mins(1);

const WRITE: &str = "Checking writes";
const HEALTH: &str = "Checking cluster health";
const ADD: &str = "Adding a node";
const REMOVE: &str = "Removing a node";
const TRANSFER: &str = "Transferring leadership";
const REPLACE: &str = "Replacing a node";
const GROW: &str = "From one node to three";

type Procedure = fn(&Page, Cluster) -> Result<()>;

/// Runs them; each procedure counts as one.
pub(crate) fn run(binary: &Path) -> Result<Tally> {
    shell::need(&TOOLS)?;
    let ports = Ports::reserve()?;
    let [a, b, c, _] = ports.host(0).octets();
    let page = Page {
        text: PAGES
            .iter()
            .map(|page| fs::read_to_string(shell::root().join(page)))
            .collect::<Result<_, _>>()?,
        network: format!("{a}.{b}.{c}."),
        binary: binary.display().to_string(),
    };
    let ips = [11, 12, 13].map(|host| ports.host(host));
    let mut tally = Tally::default();
    let scratch = Scratch::new("procedures")?;
    let procedures: [(&str, Procedure); 3] =
        [("replace", replace), ("replace-http", replace_over_http), ("grow", grow)];
    for (name, procedure) in procedures {
        let base = scratch.path().join(name);
        fs::create_dir(&base)?;
        let done = procedure(&page, Cluster::on(&base, binary, &ips)?);
        if let Err(error) = &done {
            println!("{name}: {error:#}");
        }
        tally.add(Tally::one(done.is_ok()));
    }
    Ok(tally)
}

/// Replaces a node that lost its disk, moves the leadership, then removes and adds a node, all with `queen cluster`.
fn replace(page: &Page, mut cluster: Cluster) -> Result<()> {
    cluster.launch_all()?;
    until(&mut cluster, || is_healthy(page))?;
    lose_disk(&mut cluster)?;
    let [replace, _, _] = page.blocks(REPLACE)?;
    until(&mut cluster, || page.text(&format!("{replace} --yes --timeout 5s"), "").map(drop))?;
    until(&mut cluster, || is_healthy(page))?;
    let [transfer] = page.blocks(TRANSFER)?;
    let before = cluster.leader()?;
    page.text(transfer, "")?;
    ensure!(cluster.leader()? != before, "the leader did not change");
    // The page removes and adds a fourth node. Here it is the third.
    let as_third = |block: &str| block.replace(" 4 ", " 3 ").replace(".14:", ".13:");
    let ([remove], [add, _]) = (page.blocks(REMOVE)?, page.blocks(ADD)?);
    until(&mut cluster, || page.text(&format!("{} --yes", as_third(remove)), "").map(drop))?;
    lose_disk(&mut cluster)?;
    until(&mut cluster, || page.text(&format!("{} --timeout 5s", as_third(add)), "").map(drop))?;
    until(&mut cluster, || is_healthy(page))?;
    commits(page)?;
    cluster.stop_all()
}

/// Restarts node 3 on an empty directory.
fn lose_disk(cluster: &mut Cluster) -> Result<()> {
    cluster.stop(2)?;
    fs::remove_dir_all(&cluster.options(2)?.directory)?;
    cluster.launch_with(2, &[("QUEEN_RAFT_JOIN", "true")])
}

/// Replaces a node that lost its disk, with the HTTP requests.
fn replace_over_http(page: &Page, mut cluster: Cluster) -> Result<()> {
    cluster.launch_all()?;
    cluster.leader()?;
    commits(page)?;
    until(&mut cluster, || is_healthy(page))?;
    let [_, remove, add] = page.blocks(REPLACE)?;
    let removed = page.run(remove, "")?;
    let left = removed.get("membership").and_then(|it| it.get("voters"));
    ensure!(left == Some(&serde_json::json!([1, 2])), "{removed}");
    lose_disk(&mut cluster)?;
    grown(page, &mut cluster, add)?;
    until(&mut cluster, || is_healthy(page))?;
    commits(page)?;
    cluster.stop_all()
}

/// The directory of a node alone becomes that of a cluster.
fn grow(page: &Page, mut cluster: Cluster) -> Result<()> {
    let mut alone = cluster.options(0)?.clone();
    alone.settings.clear();
    let node = node::Node::start(&alone)?;
    commits(page)?;
    node.stop()?;
    let [promote] = page.blocks(GROW)?;
    page.text(promote, &alone.directory.display().to_string())?;
    cluster.launch(0)?;
    cluster.leader()?;
    cluster.launch_with(2, &[("QUEEN_RAFT_JOIN", "true")])?;
    let [_, _, add] = page.blocks(REPLACE)?;
    grown(page, &mut cluster, add)?;
    commits(page)?;
    cluster.stop_all()
}

/// Whether a write is taken at once.
fn commits(page: &Page) -> Result<()> {
    let [probe] = page.blocks(WRITE)?;
    let answer = page.text(probe, "")?;
    ensure!(answer.starts_with("stored version"), "the probe: {answer}");
    Ok(())
}

/// Whether the page's commands show three healthy nodes.
fn is_healthy(page: &Page) -> Result<()> {
    let [status, health, members] = page.blocks(HEALTH)?;
    page.text(status, "")?;
    let shown = page.text(health, "")?;
    let healthy = shown.lines().filter(|line| line.contains(r#""status":"healthy""#)).count();
    ensure!(healthy == MEMBERS, "{shown}");
    let shown = page.run(members, "")?;
    let rows = shown.get("members").and_then(Value::as_array).context("no members")?;
    let is_well =
        |row: &Value| row.get("live") == Some(&true.into()) && row.get("lag") == Some(&0.into());
    ensure!(shown.get("leader").is_some_and(Value::is_u64), "{shown}");
    ensure!(rows.len() == MEMBERS && rows.iter().all(is_well), "{shown}");
    Ok(())
}

/// Adds the node that waits to be, and makes it a voter, as often as it is told to ask again.
fn grown(page: &Page, cluster: &mut Cluster, add: &str) -> Result<()> {
    until(cluster, || {
        let answer = page.run(add, "")?;
        ensure!(answer.get("ok") == Some(&Value::Bool(true)), "{answer}");
        Ok(())
    })
}

/// Waits for something, beside a supervisor; when it never comes, says what was missing last.
fn until(cluster: &mut Cluster, mut holds: impl FnMut() -> Result<()>) -> Result<()> {
    let started = Instant::now();
    loop {
        cluster.tend()?;
        match holds() {
            Ok(()) => return Ok(()),
            Err(missing) if started.elapsed() > WAIT_MAX => return Err(missing),
            Err(_) => shell::pause(Duration::from_millis(50)),
        }
    }
}

/// The page, and where its nodes are here.
struct Page {
    text: String,
    network: String,
    binary: String,
}

impl Page {
    /// The shell blocks below a heading, which must be as many as are asked for.
    fn blocks<const N: usize>(&self, heading: &str) -> Result<[&str; N]> {
        let found = blocks(&self.text, heading);
        let count = found.len();
        found.try_into().map_err(|_| {
            anyhow::anyhow!("{PAGES:?}: {count} shell blocks below {heading:?}, {N} are known here")
        })
    }

    /// Runs a block; everything that it printed.
    fn text(&self, block: &str, directory: &str) -> Result<String> {
        let block = block.replace(NETWORK, &self.network).replace(DIRECTORY, directory);
        let block = match block.strip_prefix("queen ") {
            Some(rest) => format!("{} {rest}", self.binary),
            None => block,
        };
        let done = capture(Command::new("sh").args(["-euc", &block]), COMMAND_LIMIT)?;
        ensure!(done.status.success(), "{block}\n{}", done.text);
        Ok(done.text)
    }

    /// Runs a block; the last JSON document that it printed.
    fn run(&self, block: &str, directory: &str) -> Result<Value> {
        let text = self.text(block, directory)?;
        let documents = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
        let last = documents.last().with_context(|| format!("{block}\nprinted nothing"))?;
        last.with_context(|| format!("{block}\n{text}"))
    }
}

/// The shell blocks between a heading and the next one, without their indentation.
pub(crate) fn blocks<'a>(page: &'a str, heading: &str) -> Vec<&'a str> {
    let below = page.split_once(&format!("\n## {heading}\n")).map_or("", |(_, below)| below);
    let section = below.split("\n## ").next().unwrap_or_default();
    section
        .split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .map(str::trim)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_stand_below_their_heading() {
        let page =
            "\n## A\n```sh\none\n```\ntext\n   ```sh\n   two\n   ```\n## B\n```sh\nthree\n```\n";
        assert_eq!(blocks(page, "A"), ["one", "two"]);
        assert_eq!(blocks(page, "B"), ["three"]);
        assert!(blocks(page, "C").is_empty());
    }
}
