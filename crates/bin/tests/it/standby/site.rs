//! One of several clusters on the test's own loopback address.

use std::cell::RefCell;
use std::ops::Range;
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::LINK;
use crate::cluster::trio::{own_ip, until_taken, wait, wait_healthy};
use crate::commands::{Done, run};
use crate::program::{Program, call_at};

/// Of each node's log, when a test fails.
const LINES_SHOWN: usize = 40;

pub(super) struct Site {
    number: usize,
    ip: String,
    settings: Vec<(String, String)>,
    nodes: Vec<Option<Program>>,
    home: TempDir,
}

/// The push of message `number` to the queue `q`.
pub(super) fn item(number: u64) -> String {
    let item = json!({"queue": "q", "transactionId": number.to_string(), "payload": number});
    json!({"items": [item]}).to_string()
}

impl Site {
    /// Clusters with different numbers have different ports and tokens.
    pub(super) fn new(number: usize, nodes: usize, settings: &[(&str, &str)]) -> Self {
        let (home, nodes) = (tempfile::tempdir().unwrap(), (0..nodes).map(|_| None).collect());
        let mut site = Self { number, ip: own_ip(), settings: Vec::new(), nodes, home };
        site.set("QUEEN_RAFT_TOKEN", &format!("raft token {number}"));
        site.set("QUEEN_LINK_TOKEN", &format!("link token {number}"));
        for (name, value) in settings {
            site.set(name, value);
        }
        site
    }

    /// Takes effect at the next start, and overrides an earlier value.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.settings.push((name.to_owned(), value.to_owned()));
    }

    pub(super) fn read_from(&mut self, source: &Self) {
        let addresses: Vec<_> = source.all().map(|node| source.raft(node)).collect();
        self.set("QUEEN_LINK_SOURCE", &addresses.join(","));
        self.set("QUEEN_LINK_SOURCE_TOKEN", &format!("link token {}", source.number));
    }

    pub(super) fn all(&self) -> Range<usize> {
        0..self.nodes.len()
    }

    fn port(&self, node: usize) -> usize {
        18_001 + 100 * self.number + node
    }

    pub(super) fn http(&self, node: usize) -> String {
        format!("{}:{}", self.ip, self.port(node))
    }

    /// Ten apart, for further Raft groups.
    pub(super) fn raft(&self, node: usize) -> String {
        format!("{}:{}", self.ip, 19_000 + 100 * self.number + 10 * node)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.http(0))
    }

    pub(super) fn dir(&self, node: usize) -> PathBuf {
        self.home.path().join(format!("node{}", node + 1))
    }

    pub(super) fn try_start(&self, node: usize) -> Result<Program, String> {
        let peer = |node: usize| format!("{}={}/{}", node + 1, self.raft(node), self.http(node));
        let peers = self.all().map(peer).collect::<Vec<_>>().join(",");
        let (id, port, listen) =
            ((node + 1).to_string(), self.port(node).to_string(), self.raft(node));
        let mut all = vec![
            ("QUEEN_RAFT_REPLICATOR", "openraft"),
            ("QUEEN_RAFT_NODE_ID", &*id),
            ("QUEEN_RAFT_PEERS", &*peers),
            ("QUEEN_RAFT_LISTEN", &*listen),
            ("QUEEN_BIND_ADDR", &*self.ip),
            ("PORT", &*port),
        ];
        all.extend(self.settings.iter().map(|(name, value)| (&**name, &**value)));
        Program::start(&self.dir(node), &all)
    }

    pub(super) fn start_node(&mut self, node: usize) {
        self.nodes[node] = Some(self.try_start(node).unwrap_or_else(|log| panic!("{log}")));
    }

    /// Starts all nodes, and waits until they are healthy.
    pub(super) fn start(&mut self) {
        self.all().for_each(|node| self.start_node(node));
        self.all().for_each(|node| wait_healthy(&self.http(node)));
    }

    pub(super) fn kill_node(&mut self, node: usize) {
        self.nodes[node].take().unwrap().kill();
    }

    pub(super) fn kill(&mut self) {
        self.all().for_each(|node| self.kill_node(node));
    }

    /// Waits until a node ends by itself, and returns its exit code.
    pub(super) fn wait_for_end(&mut self, node: usize) -> Option<i32> {
        self.nodes[node].take().unwrap().end().0.code()
    }

    pub(super) fn call(&self, node: usize, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (status, body) = call_at(&self.http(node), "", (method, path, body));
        (status, serde_json::from_str(&body).unwrap_or(Value::String(body)))
    }

    /// A request to the first node that must succeed at once.
    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, response) = self.call(0, method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {response}");
        response
    }

    /// Runs a `queen` command against the first node.
    pub(super) fn queen(&self, line: &str) -> Done {
        run(&self.url(), &line.split(' ').collect::<Vec<_>>(), b"")
    }

    /// Waits until the body of a GET from the first node satisfies a condition, and returns it.
    pub(super) fn wait_for(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let last = RefCell::new(Value::Null);
        let is_reached = || {
            last.replace(self.call(0, "GET", path, "").1);
            holds(&last.borrow())
        };
        wait(is_reached, || format!("{path} stays at {}", last.borrow()));
        last.take()
    }

    /// The same for the leader's view of the link.
    pub(super) fn wait_link(&self, holds: impl Fn(&Value) -> bool) -> Value {
        self.wait_for(&format!("{LINK}?leader=true"), holds)
    }

    /// Waits until every Raft group is a standby in this state.
    pub(super) fn wait_state(&self, state: &str) -> Value {
        let is_in = |link: &Value| link["role"] == "standby" && link["follower"]["state"] == state;
        self.wait_link(|link| {
            link["groups"].as_array().map_or_else(|| is_in(link), |all| all.iter().all(is_in))
        })
    }

    /// Waits until copying has stopped with an error that contains `text`, and returns the state.
    pub(super) fn wait_error(&self, text: &str) -> Value {
        let has_text = |link: &Value| {
            link["follower"]["error"].as_str().is_some_and(|error| error.contains(text))
        };
        self.wait_link(has_text)["follower"]["state"].clone()
    }

    pub(super) fn push(&self, numbers: Range<u64>) {
        for number in numbers {
            until_taken(&self.http(0), "POST", "/api/v1/push", &item(number));
        }
    }

    /// The payloads of the queue `q` in offset order.
    pub(super) fn messages(&self, node: usize) -> Vec<u64> {
        let mut payloads = Vec::new();
        loop {
            let body = json!({"entries": [{"queue": "q", "partition": "Default", "offset": payloads.len()}]});
            let page = until_taken(&self.http(node), "POST", "/api/v1/fetch", &body.to_string());
            let page: Value = serde_json::from_str(&page).unwrap();
            let records = page["entries"][0]["records"].as_array().filter(|page| !page.is_empty());
            let Some(records) = records else { return payloads };
            payloads.extend(records.iter().map(|record| record["payload"].as_u64().unwrap()));
        }
    }

    /// Waits until every node has exactly the messages `0..count`.
    pub(super) fn wait_messages(&self, count: u64) {
        for node in self.all() {
            wait(
                || self.messages(node).into_iter().eq(0..count),
                || {
                    format!(
                        "node {node} has {:?}: {}",
                        self.messages(node),
                        self.ok("GET", LINK, "")
                    )
                },
            );
        }
    }

    pub(super) fn metrics(&self) -> String {
        call_at(&self.http(0), "", ("GET", "/metrics/prometheus", "")).1
    }

    /// The last entry that the first node has purged.
    pub(super) fn purged(&self) -> u64 {
        let text = std::fs::read_to_string(self.dir(0).join("raft/state.json")).unwrap();
        serde_json::from_str::<Value>(&text).unwrap()["purged"]["index"].as_u64().unwrap_or(0)
    }

    /// Pushes from message `next` on until the first node has purged an entry above `index`. Returns the next number.
    pub(super) fn push_until_purged(&self, mut next: u64, index: u64) -> u64 {
        let is_purged = || {
            self.push(next..next + 4);
            next += 4;
            self.purged() > index
        };
        wait(is_purged, || format!("the log is purged only up to {}", self.purged()));
        next
    }
}

impl Drop for Site {
    #[expect(clippy::print_stderr, reason = "explains a failed test")]
    fn drop(&mut self) {
        for (node, program) in self.nodes.iter_mut().enumerate() {
            let Some(log) = program.take().map(Program::kill) else { continue };
            if std::thread::panicking() {
                let lines = log[log.len().saturating_sub(LINES_SHOWN)..].join("\n  ");
                eprintln!("cluster {}, node {}:\n  {lines}", self.number, node + 1);
            }
        }
    }
}
