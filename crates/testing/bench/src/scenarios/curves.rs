//! Figures along a line: latency against load up to the ceiling and beyond, memory against partitions, a start against messages.

use anyhow::ensure;

use crate::load::{End, Load, Shape, fill};
use crate::measure::{Line, Window};
use crate::node::{Node, Program};
use crate::scenarios::restart::first_push;
use crate::scenarios::{Bed, REST, report, warm_up};
use crate::usage;

/// What is offered, over what a closed loop came to.
const RUNGS: [f64; 9] = [0.1, 0.3, 0.5, 0.7, 0.8, 0.9, 1.0, 1.1, 1.3];
/// For the ceiling, as `push-1` and `push-100` have them; then a timetable must not wait for them.
const CONNECTIONS: [(u32, u32, u32); 2] = [(1, 64, 512), (100, 8, 64)];
const PARTITIONS: [u32; 5] = [10_000, 100_000, 300_000, 1_000_000, 10_000_000];
const MESSAGES: [u64; 4] = [250_000, 1_000_000, 2_000_000, 4_000_000];
/// Partitions of the messages.
const LANES: u64 = 16;
/// Partitions that one request makes.
const WIDE: u32 = 100;

/// Latencies of pushes by 1 and by 100 as the load rises, and those of the floor under the same load just after: a line for
/// each step.
pub(super) async fn ladder(bed: &Bed<'_>) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for (batch, few, many) in CONNECTIONS {
        let (_scratch, node) = bed.start_with_queue("ladder").await?;
        let beside = bed.scratch()?;
        let floor = Node::start(&Program::Floor, beside.path()).await?;
        let load = bed.load("ladder", few, Shape::OneLane(batch));
        warm_up(&load, &node).await?;
        let pushed = load.run(&node).await?;
        let ceiling = pushed.requests as f64 / pushed.seconds;
        let mut quiet = None;
        for share in RUNGS {
            let (rate, lanes) = (ceiling * share, load.lanes.max(many));
            let end = End::Paced(rate, bed.options.time);
            let load = Load { connections: many, lanes, end, ..load.clone() };
            let window = Window::open(&node).await?;
            let pushed = load.run(&node).await?;
            let mut line = Line::default();
            line.add("batch", batch);
            line.number("share_of_ceiling", share);
            line.number("offered_msg_s", (rate * f64::from(batch)).round());
            let (messages, requests) = (pushed.messages, pushed.requests);
            report(&mut line, pushed);
            window.close(&node, messages, requests, &mut line).await?;
            let mut part = Line::default();
            report(&mut part, load.run(&floor).await?);
            line.adopt("floor_", part);
            if share >= 0.3 {
                let p99 = line.value("push_p99_ms");
                line.number("p99_over_quiet", p99 / *quiet.get_or_insert(p99));
            }
            lines.push(line);
        }
        node.stop()?;
        floor.stop()?;
    }
    Ok(lines)
}

/// Memory of a node that has so many partitions with a message in each.
pub(super) async fn memory(bed: &Bed<'_>) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    let shown = bed.sized(PARTITIONS.len() - 1, PARTITIONS.len());
    for count in PARTITIONS.into_iter().take(shown) {
        let (_scratch, node) = bed.start_with_queue("wide").await?;
        let load = bed.load("wide", 8, Shape::Spread(WIDE));
        let pushed = Load { lanes: count, end: End::PerLane(1), ..load }.run(&node).await?;
        ensure!(pushed.messages == u64::from(count), "not every partition was made");
        tokio::time::sleep(REST).await;
        let (mut line, memory) = (Line::default(), usage::memory(node.pid()));
        line.add("partitions", count);
        line.number("push_msg_s", (pushed.messages as f64 / pushed.seconds).round());
        line.number("rss_mib", memory.rss_bytes as f64 / f64::from(1 << 20));
        line.number("anon_mib", memory.anon_bytes as f64 / f64::from(1 << 20));
        lines.push(line);
        node.stop()?;
    }
    Ok(lines)
}

/// Kill -9 of a node with so many messages, and the time until it confirms a push again.
pub(super) async fn starts(bed: &Bed<'_>) -> anyhow::Result<Vec<Line>> {
    let mut lines = Vec::new();
    for messages in MESSAGES {
        let (scratch, mut node) = bed.start_with_queue("kept").await?;
        fill(&node, "kept", &bed.pad, &[messages / LANES; LANES as usize]).await?;
        node.kill();
        let mut line = Line::default();
        line.add("messages", messages);
        first_push(bed, &scratch, messages, &mut line).await?.stop()?;
        lines.push(line);
    }
    Ok(lines)
}
