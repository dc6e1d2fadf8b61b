//! Costs that must not grow: with the depth of a backlog, with the number of its files, or with the time that a cluster runs.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::drain::{Ask, Goal};
use crate::http::Client;
use crate::load::{End, Load, Shape, gather};
use crate::measure::Line;
use crate::node::{Node, Program};
use crate::scenarios::{Bed, drain_limit};
use crate::site::{Site, Through};
use crate::wire::{self, Item, Pad};
use crate::{files, usage};

const CONNECTIONS: u32 = 8;
/// Messages of a request.
const BATCH: u32 = 100;
const MIB: f64 = 1024.0 * 1024.0;

/// Drains 2 and 50 messages from each of many partitions, and the latter also from small files and with a cold page cache.
pub(super) async fn backlog(bed: &Bed<'_>) -> Result<Line> {
    let small_files = [("QUEEN_RAFT_SEGMENT_BYTES", "1048576")];
    let mut line = Line::default();
    for (name, depth, settings, is_cold) in [
        ("shallow_", 2, &[][..], false),
        ("deep_", 50, &[], false),
        ("files_", 50, &small_files, false),
        ("deep_cold_", 50, &[], true),
        ("files_cold_", 50, &small_files, true),
    ] {
        line.adopt(name, drain(bed, depth, settings, is_cold).await?);
    }
    line.number("deep_over_shallow", line.value("deep_msg_s") / line.value("shallow_msg_s"));
    line.number("files_over_deep", line.value("files_msg_s") / line.value("deep_msg_s"));
    Ok(line)
}

async fn drain(
    bed: &Bed<'_>,
    depth: u64,
    settings: &[(&str, &str)],
    is_cold: bool,
) -> Result<Line> {
    let scratch = bed.scratch()?;
    let node = bed.start_with(settings, &scratch).await?;
    node.configure("work").await?;
    let load = bed.load("work", CONNECTIONS, Shape::Spread(BATCH));
    let load =
        Load { lanes: bed.partitions(bed.sized(4_000, 100_000)), end: End::PerLane(depth), ..load };
    let pushed = load.run(&node).await?;
    if is_cold {
        files::evict(&scratch.path().join("data"))?;
    }
    let mut line = Line::default();
    line.number("log_files", node.metrics().await?.value("queen_raft_log_storage{kind=\"files\"}"));
    let before = usage::usage(node.pid());
    let drain = load.drain(Ask::fixed(BATCH, 64), drain_limit(pushed.messages) * 4);
    let drained = drain.run(node.port, Goal::of(pushed.messages)).await?;
    let after = usage::usage(node.pid());
    line.number("msg_s", (drained.messages as f64 / drained.seconds).round());
    line.number("cpu_us_per_msg", (after.cpu_s - before.cpu_s) * 1e6 / drained.messages as f64);
    line.number(
        "disk_read_bytes_per_msg",
        (after.read_bytes - before.read_bytes) as f64 / drained.messages as f64,
    );
    line.verdict(drained.check.verdict(&pushed.confirmed));
    node.stop()?;
    Ok(line)
}

/// Three nodes at half their peak, with retention and a new partition for every ten messages. The run has six periods, and the
/// last is compared with the third. Each push also has a message for a queue that keeps it five times as long.
pub(super) async fn cluster(bed: &Bed<'_>) -> Result<Line> {
    let period = Duration::from_secs(bed.sized(10, 300));
    let kept_s = (period.as_secs() / 5).to_string();
    let settings = &bed.settings(&[
        ("QUEEN_RAFT_TXN_WINDOW_MIN_S", &kept_s),
        ("PARTITION_CLEANUP_SECONDS", &kept_s),
    ]);
    let scratch = bed.scratch()?;
    let program = Program::Broker { binary: &bed.options.binary, settings };
    let site = Site::three(&program, scratch.path(), Through::Leader, bed.link).await?;
    let options = format!(
        r#"{{"retentionEnabled":true,"completedRetentionSeconds":{kept_s},"dedupWindowSeconds":{kept_s}}}"#
    );
    site.configure_with("orders", &options).await?;
    let longer = format!(
        r#"{{"retentionEnabled":true,"retentionSeconds":{},"dedupWindowSeconds":{kept_s}}}"#,
        period.as_secs()
    );
    site.configure_with("audit", &longer).await?;
    let churn = Arc::new(Churn {
        port: site.port,
        pad: bed.pad.clone(),
        pushed: 0.into(),
        popped: 0.into(),
    });
    let peak = churn.run(period / 10, None).await?;
    let mut line = Line::default();
    line.number("peak_msg_s", peak.round());
    for number in 1..=6 {
        let cpu_s =
            |nodes: &[Node]| nodes.iter().map(|node| usage::usage(node.pid()).cpu_s).sum::<f64>();
        let before = cpu_s(site.nodes());
        let (rate, (memory, disk)) =
            tokio::try_join!(churn.run(period, Some(peak / 2.0)), means(site.nodes(), period))?;
        let mut own = Line::default();
        own.number("msg_s", rate.round());
        own.number(
            "cpu_us_per_msg",
            (cpu_s(site.nodes()) - before) * 1e6 / (rate * period.as_secs_f64()),
        );
        own.number("anon_mib", memory / MIB);
        own.number("disk_mib", disk / MIB);
        line.adopt(&format!("p{number}_"), own);
    }
    for (name, field) in [("cpu", "cpu_us_per_msg"), ("memory", "anon_mib"), ("disk", "disk_mib")] {
        let growth = line.value(&format!("p6_{field}")) / line.value(&format!("p3_{field}"));
        line.number(&format!("{name}_growth"), growth);
    }
    let mut client = site.connect().await?;
    while churn.pop(&mut client).await? > 0 {}
    let (pushed, popped) =
        (churn.pushed.load(Ordering::SeqCst), churn.popped.load(Ordering::SeqCst));
    ensure!(pushed == popped, "{pushed} messages were pushed, and {popped} delivered");
    site.stop()?;
    Ok(line)
}

/// The mean anonymous memory and disk of a node, sampled every second.
async fn means(nodes: &[Node], time: Duration) -> Result<(f64, f64)> {
    let (mut memory, mut disk) = (0, 0);
    for _ in 0..time.as_secs() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for node in nodes {
            memory += usage::memory_now(node.pid()).anon_bytes;
            disk += files::allocated(node.scratch(), "ballast")?;
        }
    }
    let samples = (time.as_secs() * nodes.len() as u64) as f64;
    Ok((memory as f64 / samples, disk as f64 / samples))
}

struct Churn {
    port: u16,
    pad: Arc<Pad>,
    pushed: AtomicU64,
    popped: AtomicU64,
}

impl Churn {
    /// Pushes and pops in turn, at this rate or as fast as possible. Returns the messages per second.
    async fn run(self: &Arc<Self>, time: Duration, rate: Option<f64>) -> Result<f64> {
        let (start, before) = (Instant::now(), self.pushed.load(Ordering::SeqCst));
        let pause = rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(f64::from(BATCH * CONNECTIONS) / rate)
        });
        let mut workers = JoinSet::new();
        for _ in 0..CONNECTIONS {
            let churn = self.clone();
            workers.spawn(async move {
                let (mut client, mut due) = (Client::connect(churn.port).await?, start);
                while due.max(Instant::now()) < start + time {
                    tokio::time::sleep_until(due).await;
                    due += pause;
                    churn.push(&mut client).await?;
                    churn.pop(&mut client).await?;
                }
                Ok(Vec::<()>::new())
            });
        }
        gather(workers).await?;
        Ok((self.pushed.load(Ordering::SeqCst) - before) as f64 / time.as_secs_f64())
    }

    async fn push(&self, client: &mut Client) -> Result<()> {
        let first = self.pushed.fetch_add(BATCH.into(), Ordering::SeqCst);
        let (mut body, mut head) = (br#"{"items":["#.to_vec(), String::new());
        for seq in first..first + u64::from(BATCH) {
            head.clear();
            write!(head, r#"{{"queue":"orders","partition":"order-{}","payload":"#, seq / 10)?;
            body.extend_from_slice(head.as_bytes());
            self.pad.payload(&mut body, Item { lane: 0, seq });
            body.extend_from_slice(b"},");
        }
        body.extend_from_slice(br#"{"queue":"audit","payload":0}]}"#);
        client.post("/api/v1/push", &body).await?.require_queued(BATCH as usize + 1)
    }

    async fn pop(&self, client: &mut Client) -> Result<u64> {
        const POP: &str = "/api/v1/pop/queue/orders?consumerGroup=g&subscriptionMode=all&batch=200&partitions=20&wait=false&commitOnDelivery=true";
        let answer = client.get(POP).await?;
        ensure!(matches!(answer.status, 200 | 204), "a pop got {}", answer.excerpt());
        let count = wire::count(answer.body, b"\"transactionId\"") as u64;
        self.popped.fetch_add(count, Ordering::SeqCst);
        Ok(count)
    }
}
