//! One of several clusters that are linked.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut, Range};

use serde_json::{Value, json};

use super::LINK;
use crate::cluster::trio::{Trio, until_taken, wait};
use crate::commands::{Done, run};

pub(super) struct Site {
    number: usize,
    trio: Trio,
}

impl Deref for Site {
    type Target = Trio;

    fn deref(&self) -> &Trio {
        &self.trio
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Trio {
        &mut self.trio
    }
}

/// The push of message `number` to the queue `q`.
pub(super) fn item(number: u64) -> String {
    let item = json!({"queue": "q", "transactionId": number.to_string(), "payload": number});
    json!({"items": [item]}).to_string()
}

impl Site {
    /// Clusters with different numbers have different tokens.
    pub(super) fn new(number: usize, nodes: usize, settings: &[(&str, &str)]) -> Self {
        let mut site = Self { number, trio: Trio::of_size(nodes, &[]) };
        site.set("QUEEN_RAFT_TOKEN", &format!("raft token {number}"));
        site.set("QUEEN_LINK_TOKEN", &format!("link token {number}"));
        site.cluster.set_all(settings);
        site
    }

    /// Takes effect at the next start, and overrides an earlier value.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.cluster.set(name, value);
    }

    pub(super) fn read_from(&mut self, source: &Self) {
        let addresses: Vec<_> = source.all().map(|node| source.raft(node)).collect();
        self.set("QUEEN_LINK_SOURCE", &addresses.join(","));
        self.set("QUEEN_LINK_SOURCE_TOKEN", &format!("link token {}", source.number));
    }

    pub(super) fn all(&self) -> Range<usize> {
        self.cluster.all()
    }

    /// A request to the first node that must succeed at once.
    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, response) = self.call_json(0, method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {response}");
        response
    }

    /// Runs a `queen` command against the first node.
    pub(super) fn queen(&self, line: &str) -> Done {
        run(&self.url(0), &line.split(' ').collect::<Vec<_>>(), b"")
    }

    /// Waits until the body of a GET from the first node satisfies a condition, and returns it.
    pub(super) fn wait_for(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let last = RefCell::new(Value::Null);
        let is_reached = || {
            last.replace(self.call_json(0, "GET", path, "").1);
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
            let page = self.json(node, "POST", "/api/v1/fetch", &body.to_string());
            let records = page["entries"][0]["records"].as_array().filter(|page| !page.is_empty());
            let Some(records) = records else { return payloads };
            payloads.extend(records.iter().map(|record| record["payload"].as_u64().unwrap()));
        }
    }

    /// Waits until every node has exactly the messages `0..count`.
    pub(super) fn wait_messages(&self, count: u64) {
        for node in self.all() {
            let found = || {
                format!("node {node} has {:?}: {}", self.messages(node), self.ok("GET", LINK, ""))
            };
            wait(|| self.messages(node).into_iter().eq(0..count), found);
        }
    }

    pub(super) fn metrics(&self) -> String {
        self.call(0, "GET", "/metrics/prometheus", "").1
    }

    /// Pushes from message `next` on until the first node has purged an entry above `index`. Returns the next number.
    pub(super) fn push_until_purged(&self, mut next: u64, index: u64) -> u64 {
        let is_purged = || {
            self.push(next..next + 4);
            next += 4;
            self.purged(0) > index
        };
        wait(is_purged, || format!("the log is purged only up to {}", self.purged(0)));
        next
    }
}
