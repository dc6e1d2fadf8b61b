//! Pushes to many queues at once, and the check that the confirmed ones are still there.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{LIMIT, Rig};
use crate::device::Device;
use crate::http::Client;
use crate::node::NodeOptions;

/// Enough queues for one `syncfs` to replace their syncs.
pub(super) const WIDE: usize = 64;
/// Half of what a node accepts for a `syncfs` of that many logs.
const DIRTY_KIB_MAX: u64 = 2048;
/// No checkpoint flushes the device in the background, and payloads can be found on it.
pub(super) const QUIET: [(&str, &str); 5] = [
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "3600000"),
    ("METRICS_FLUSH_MS", "3600000"),
    ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0"),
    ("QUEEN_RAFT_QLOG_PREALLOC_MIN_SYNCS", "1"),
    ("QUEEN_RAFT_QLOG_PREALLOC_KB", "64"),
];

/// A single node with the [`QUIET`] settings and its data on the device.
pub(super) fn node_on(rig: &Rig<'_>, device: &Device) -> anyhow::Result<NodeOptions> {
    let mut options = NodeOptions::below(rig.base, rig.binary)?;
    options.directory = device.root().join("queen/data");
    Ok(QUIET.into_iter().fold(options, |options, (name, value)| options.set(name, value)))
}

/// A node uses `syncfs` only while the machine has little dirty data, and the device's image adds to that.
///
/// Unlike `syncfs`, `sync` takes no error report.
pub(super) fn limit_dirty_data() -> anyhow::Result<()> {
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    if number_after(&meminfo, "Dirty:")? + number_after(&meminfo, "Writeback:")? > DIRTY_KIB_MAX {
        rustix::fs::sync();
    }
    Ok(())
}

/// The syncs of a node's logs so far. One `syncfs` counts once.
pub(super) fn syncs(node: SocketAddr) -> anyhow::Result<u64> {
    let metrics = Client::new(node, LIMIT).get("/metrics/prometheus")?;
    number_after(&String::from_utf8_lossy(&metrics.body), "queen_raft_log_syncs_total ")
}

fn number_after(text: &str, name: &str) -> anyhow::Result<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("no number after {name:?}"))
}

/// The confirmed pushes.
#[derive(Default)]
pub(super) struct Pushes {
    sent: u64,
    /// The payloads that each queue must hold.
    confirmed: Vec<Vec<String>>,
    checks: u64,
}

impl Pushes {
    /// Pushes one message to each of the first `queues` queues, and returns their payload.
    pub(super) fn push(&mut self, node: SocketAddr, queues: usize) -> anyhow::Result<String> {
        let payload = self.next_payload();
        self.sent += 1;
        let item = |queue| json!({"queue": format!("q{queue}"), "payload": payload});
        let body = json!({"items": (0..queues).map(item).collect::<Value>()});
        let answer = Client::new(node, LIMIT).post("/api/v1/push", &body)?;
        let results = answer.json();
        let is_queued = |result: &&Value| result.get("status") == Some(&json!("queued"));
        let queued = results.as_array().into_iter().flatten().filter(is_queued).count();
        ensure!(queued == queues, "a push got {} {:.300}", answer.status, results.to_string());
        self.confirmed.resize(self.confirmed.len().max(queues), Vec::new());
        self.confirmed.iter_mut().take(queues).for_each(|queue| queue.push(payload.clone()));
        Ok(payload)
    }

    pub(super) fn next_payload(&self) -> String {
        format!("push-{:06}", self.sent)
    }

    /// Requires that a new group receives every confirmed message, and returns their number.
    pub(super) fn check(&mut self, node: SocketAddr) -> anyhow::Result<usize> {
        self.checks += 1;
        let (mut client, mut lost) = (Client::new(node, LIMIT), 0);
        for (queue, confirmed) in self.confirmed.iter().enumerate() {
            let path = format!(
                "/api/v1/pop/queue/q{queue}?consumerGroup=check{}&subscriptionMode=all&autoAck=true&batch=1000",
                self.checks
            );
            let mut found = BTreeSet::new();
            while confirmed.iter().any(|payload| !found.contains(payload)) {
                let answer = client.get(&path)?;
                let body = answer.json();
                ensure!(matches!(answer.status, 200 | 204), "a pop got {} {body}", answer.status);
                let messages = body.get("messages").and_then(Value::as_array);
                let Some(messages) = messages.filter(|all| !all.is_empty()) else { break };
                for message in messages {
                    let payload = message.get("data").and_then(Value::as_str);
                    found.insert(payload.context("a message has no payload")?.to_owned());
                }
            }
            lost += confirmed.iter().filter(|payload| !found.contains(*payload)).count();
        }
        let count = self.confirmed.iter().map(Vec::len).sum();
        ensure!(count > 0, "no push was confirmed");
        ensure!(lost == 0, "{lost} of {count} confirmed messages are lost");
        Ok(count)
    }
}
