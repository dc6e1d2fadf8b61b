//! `queues-10k`: pushes that create 10,000 queues, each with its own log, and then pushes to all of them.

use crate::load::{End, Load, Shape};
use crate::measure::{Line, Window};
use crate::scenarios::{Bed, report};
use crate::wire::Lane;

const QUEUES: u32 = 10_000;

/// A line for the creation and one for the pushes after it. Each request spans 100 queues.
pub(super) async fn many(bed: &Bed<'_>) -> anyhow::Result<Vec<Line>> {
    let scratch = bed.scratch()?;
    let node = bed.start(&scratch).await?;
    let load = bed.load("many", 8, Shape::Spread(100));
    let load = Load { lane: Lane::Queue, lanes: bed.partitions(QUEUES), ..load };
    let mut lines = Vec::new();
    for (first_seq, end) in [(0, 1), (1, 3)] {
        let window = Window::open(&node).await?;
        let pushed = Load { first_seq, end: End::PerLane(end), ..load.clone() }.run(&node).await?;
        let (messages, requests, mut line) = (pushed.messages, pushed.requests, Line::default());
        line.add("new_queues", if first_seq == 0 { load.lanes } else { 0 });
        report(&mut line, pushed);
        window.close(&node, messages, requests, &mut line).await?;
        lines.push(line);
    }
    node.stop()?;
    Ok(lines)
}
