//! `deep-backlog`: the cost of a pop must not grow with the depth of a backlog or its file count.

use anyhow::Result;

use crate::drain::{Ask, Goal};
use crate::load::{End, Load, Shape};
use crate::measure::Line;
use crate::scenarios::{Bed, drain_limit};
use crate::{files, usage};

const CONNECTIONS: u32 = 8;
/// Messages of a request.
const BATCH: u32 = 100;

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
