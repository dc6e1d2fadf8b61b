//! `push-p99`: the p99 latency of single pushes at 80% of the peak throughput, relative to that at 30%.

use crate::load::{End, Load, Shape};
use crate::measure::Line;
use crate::node::{Node, Program};
use crate::scenarios::{Bed, report, warm_up};

/// Enough that a scheduled request rarely waits for its connection.
const CONNECTIONS: u32 = 512;

/// The broker's figures, and the floor's at the same shares of its own peak.
pub(super) async fn p99(bed: &Bed<'_>) -> anyhow::Result<Line> {
    let mut line = of(bed, &bed.broker()).await?;
    line.adopt("floor_", of(bed, &Program::Floor).await?);
    Ok(line)
}

async fn of(bed: &Bed<'_>, program: &Program<'_>) -> anyhow::Result<Line> {
    let scratch = bed.scratch()?;
    let node = Node::start(program, scratch.path()).await?;
    let load = bed.load("tail", 64, Shape::OneLane(1));
    warm_up(&load, &node).await?;
    let mut line = Line::default();
    report(&mut line, load.run(&node).await?);
    for (name, share) in [("busy", 0.8), ("quiet", 0.3)] {
        let end = End::Paced(share * line.value("push_req_s"), bed.options.time);
        let load = Load { connections: CONNECTIONS, lanes: CONNECTIONS, end, ..load.clone() };
        line.latency(name, load.run(&node).await?.latency);
    }
    line.number("busy_over_quiet", line.value("busy_p99_ms") / line.value("quiet_p99_ms"));
    node.stop()?;
    Ok(line)
}
