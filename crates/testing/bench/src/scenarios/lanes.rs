//! Very many partitions: made, used again, drained, then idle.

use crate::drain::{Ask, Goal};
use crate::load::{End, Load, Shape};
use crate::measure::{Line, Window};
use crate::scenarios::{Bed, anon_bytes_at_rest, drain_limit};
use crate::usage::synced_block_write_bytes;

pub(crate) const CONNECTIONS: u32 = 8;
/// Partitions of one request.
pub(crate) const WIDE: u32 = 100;
/// The prefixes of the figures of the first pass, the second, and the drain.
pub(crate) const PHASES: [&str; 3] = ["create_", "again_", "drain_"];
/// What one pop may claim at most.
const CLAIMS: u32 = 64;

/// One message to each partition, once more, drained; then the memory of an idle partition.
pub(super) async fn lanes(bed: &Bed<'_>, count: u32) -> anyhow::Result<Line> {
    let (_scratch, node) = bed.start_with_queue("lanes").await?;
    let empty = anon_bytes_at_rest(&node).await;
    let load = bed.load("lanes", CONNECTIONS, Shape::Spread(WIDE));
    let load = Load { lanes: count, end: End::PerLane(1), ..load };
    let mut line = Line::default();
    line.add("partitions", count);
    let mut confirmed = Vec::new();
    let written = synced_block_write_bytes(node.scratch())?;
    for (pass, name) in (0..2).zip(PHASES) {
        let load = Load { end: End::PerLane(pass + 1), first_seq: pass, ..load.clone() };
        let window = Window::open(&node).await?;
        let pushed = load.run(&node).await?;
        let mut part = Line::default();
        part.number("msg_s", (pushed.messages as f64 / pushed.seconds).round());
        part.latency("push", pushed.latency);
        window.close(&node, pushed.messages, pushed.requests, &mut part).await?;
        line.adopt(name, part);
        confirmed = pushed.confirmed;
    }
    let pushed = anon_bytes_at_rest(&node).await;
    // After the rest, so that the checkpoints and side files of both passes count.
    if let Some((before, after)) = written.zip(synced_block_write_bytes(node.scratch())?) {
        line.number("pushed_block_bytes_per_msg", (after - before) as f64 / f64::from(2 * count));
    }
    let drain = load.drain(Ask::fixed(WIDE, CLAIMS), drain_limit(count.into()));
    let goal = Goal::of(confirmed.iter().sum());
    let window = Window::open(&node).await?;
    let drained = drain.run(node.port, goal).await?;
    let mut part = Line::default();
    part.number("msg_s", (drained.messages as f64 / drained.seconds).round());
    part.latency("pop", drained.pop);
    part.latency("ack", drained.ack);
    window.close(&node, drained.messages, 2 * drained.pops, &mut part).await?;
    line.adopt(PHASES[2], part);
    line.verdict(drained.check.verdict(&confirmed));
    let idle = anon_bytes_at_rest(&node).await;
    let partitions = f64::from(count);
    line.number("empty_anon_mib", empty / f64::from(1 << 20));
    line.number("anon_bytes_per_pushed_partition", (pushed - empty) / partitions);
    line.number("anon_bytes_per_idle_partition", (idle - empty) / partitions);
    let filter = node.metrics().await?.value("queen_raft_dedup_filter_bytes");
    line.number("filter_bytes_per_partition", filter / partitions);
    node.stop()?;
    Ok(line)
}
