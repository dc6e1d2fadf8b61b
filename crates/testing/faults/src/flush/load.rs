//! Pushes to many queues at once, and the check that the confirmed ones are still there.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use queen_device::Device;
use queen_testkit::history::{self, Delivered, History, Push, Stored, Verdict};
use queen_testkit::http::{Answer, Client};
use queen_testkit::node::NodeOptions;
use serde_json::{Value, json};

use super::{LIMIT, Rig};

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
    Ok(options.with(&QUIET))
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
    number_after(&metrics.text(), "queen_raft_log_syncs_total ")
}

fn number_after(text: &str, name: &str) -> anyhow::Result<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name));
    let number = rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("no number after {name:?}"))
}

/// The history of the pushes. Each queue counts as a partition, and the number of a request serves as its time.
#[derive(Default)]
pub(super) struct Pushes {
    /// The start of the names of its queues.
    prefix: String,
    sent: u64,
    history: History,
    checks: u64,
}

fn payload(number: u64) -> String {
    format!("push-{number:06}")
}

fn id(number: u64, queue: u64) -> u64 {
    number << 16 | queue
}

impl Pushes {
    /// The pushes of one of several clients, which has its own queues.
    pub(super) fn of_client(number: usize) -> Self {
        Self { prefix: format!("c{number}"), ..Self::default() }
    }

    /// Pushes one message to each of the first `queues` queues, and returns their payload.
    pub(super) fn push(&mut self, node: SocketAddr, queues: usize) -> anyhow::Result<String> {
        let (number, payload) = (self.sent, self.next_payload());
        self.sent += 1;
        let item = |queue| json!({"queue": format!("{}q{queue}", self.prefix), "payload": payload});
        let body = json!({"items": (0..queues).map(item).collect::<Value>()});
        let answer = Client::new(node, LIMIT).post("/api/v1/push", &body);
        let (results, mut queued) = (answer.as_ref().map(Answer::json).unwrap_or_default(), 0);
        for (at, partition) in (0..queues).zip(0..) {
            let stored = results.get(at).and_then(|result| Stored::parse(result, number));
            queued += usize::from(stored.as_ref().is_some_and(|stored| !stored.is_duplicate));
            self.history.pushes.push(Push {
                id: id(number, partition),
                partition,
                started: number,
                stored,
            });
        }
        ensure!(queued == queues, "a push got {} {:.300}", answer?.status, results.to_string());
        Ok(payload)
    }

    pub(super) fn next_payload(&self) -> String {
        payload(self.sent)
    }

    /// Requires that a new group receives every confirmed message once and at its offset, and returns their number.
    pub(super) fn check(&mut self, node: SocketAddr) -> anyhow::Result<usize> {
        self.checks += 1;
        let query = format!(
            "consumerGroup=check{}&subscriptionMode=all&autoAck=true&batch=1000",
            self.checks
        );
        let (mut client, mut log) = (Client::new(node, LIMIT), Vec::new());
        for queue in 0..=self.history.pushes.iter().map(|push| push.partition).max().unwrap_or(0) {
            for message in
                client.drain(&format!("/api/v1/pop/queue/{}q{queue}?{query}", self.prefix))?
            {
                let read = || {
                    let text = message.get("data")?.as_str()?;
                    let (number, offset) =
                        (text.get(5..)?.parse().ok()?, message.get("offset")?.as_u64()?);
                    Some(Delivered {
                        offset,
                        id: id(number, queue),
                        is_whole: text == payload(number),
                    })
                };
                log.push((queue, read().with_context(|| format!("invalid message {message}"))?));
            }
        }
        let Verdict { acknowledged, violations, .. } = history::judge_stored(&self.history, &log);
        ensure!(acknowledged > 0, "no push was confirmed");
        ensure!(
            violations.is_empty(),
            "{} violations: {:.500}",
            violations.len(),
            violations.join("; ")
        );
        Ok(acknowledged)
    }
}
