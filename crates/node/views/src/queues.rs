//! The queue list and a queue's detail.

use std::ops::ControlFlow;
use std::sync::Arc;

use queen_api::{
    CallError, Counts, PartitionSummary, QueueDetail, QueueSummary, QueueTotals, escaped_len,
};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, Tenant};
use queen_state::Queue;

use super::backlog::{self, Backlogs};
use super::sampled::Extent;
use super::walk::{At, Target};
use super::{figures, oldest, sampled};
use crate::Views;

/// Bytes of a queue's partitions in an answer as JSON at most.
const BYTES_MAX: u64 = 16 << 20;
/// Bytes of a partition in an answer at most, its name aside.
const PARTITION_JSON_MAX: u64 = 800;

/// All queues of a tenant, newest first.
pub fn queues(
    views: &Arc<Views>,
    tenant: Tenant,
    counts: bool,
) -> Result<Vec<QueueSummary>, CallError> {
    let mut rows: Vec<QueueSummary> = {
        let state = views.state.read();
        state.catalog().queues(tenant).map(summary).collect()
    };
    if counts {
        let figured = sampled::all(views, tenant)?;
        for row in &mut rows {
            let found = figured.binary_search_by(|queue| (*queue.target.name).cmp(&*row.name));
            let figured = found.ok().and_then(|at| figured.get(at));
            row.counts = Some(figured.map(|queue| queue.figures.counts).unwrap_or_default());
            row.log_files = log_files(views, tenant, &row.name);
        }
    }
    rows.sort_by(|a, b| b.created.cmp(&a.created).then_with(|| a.name.cmp(&b.name)));
    Ok(rows)
}

fn summary(queue: &Queue) -> QueueSummary {
    QueueSummary {
        id: queue.id,
        name: queue.name.to_string(),
        partitions: queue.partition_count(),
        options: queue.options.clone(),
        created: queue.created,
        counts: None,
        retained_bytes: queue.retained_bytes,
        log_files: 0,
    }
}

/// Files of the logs that hold this queue alone; a queue that never had a message may have none.
fn log_files(views: &Views, tenant: Tenant, name: &str) -> u64 {
    let _fatal = queen_api::panic::fatal();
    let qlog = views.reader.qlog();
    qlog.file_count(qlog.layout().logs_of(queue_id(tenant, name)))
}

/// One queue with its partitions, sorted by name. A large one shows the first that were made, and sums that may be as old as a
/// walk over all takes.
pub fn queue(
    views: &Arc<Views>,
    tenant: Tenant,
    name: &str,
    partitions_max: usize,
) -> Result<Option<(QueueDetail, QueueTotals)>, CallError> {
    let Some(target) = Target::find(views, tenant, name) else { return Ok(None) };
    let now = views.clock.now();
    let extent = target.queue(&views.state.read()).map(Extent::of);
    let is_large = extent.is_some_and(Extent::is_large);
    let affordable = extent.map_or(0, |extent| extent.afford(partitions_max as u64));
    let partitions_max = usize::try_from(affordable).unwrap_or(usize::MAX).min(partitions_max);
    let mut partitions: Vec<PartitionSummary> = Vec::new();
    let mut left = BYTES_MAX;
    let mut gathering = figures::Gathering::new(now);
    let mut is_whole = true;
    backlog::until(views, &target, |backlogs| {
        let bytes = PARTITION_JSON_MAX + escaped_len(backlogs.at.name());
        let has_room = partitions.len() < partitions_max && bytes <= left;
        if has_room {
            left -= bytes;
            partitions.push(partition_summary(backlogs, now));
        } else if is_large {
            is_whole = false;
            return ControlFlow::Break(());
        }
        gathering.visit(views, backlogs);
        ControlFlow::Continue(())
    })?;
    let Some(mut row) = target.queue(&views.state.read()).map(summary) else { return Ok(None) };
    partitions.sort_by(|a, b| a.name.cmp(&b.name));
    let figures = if is_whole {
        Arc::new(gathering.finish(views, &target, &mut 0)?)
    } else {
        sampled::large(views, &target)?
    };
    row.counts = Some(figures.counts);
    let totals = QueueTotals {
        consumed: figures.groups.iter().map(|group| group.consumed).sum(),
        age_seconds: oldest::seconds_since(figures.taken, now),
    };
    row.log_files = log_files(views, tenant, name);
    let truncated = row.partitions > partitions.len() as u64;
    Ok(Some((QueueDetail { summary: row, partitions, truncated }, totals)))
}

fn partition_summary(backlogs: Backlogs<'_>, now: Micros) -> PartitionSummary {
    let at @ At { queue, id, row, .. } = backlogs.at;
    let (counted, _) = backlogs.counts(now);
    let dead_letter = queue.letters().count_in(id);
    let counts = Counts {
        total: counted.total,
        pending: counted.pending,
        processing: counted.processing,
        completed: counted.total.saturating_sub(counted.pending + dead_letter),
        dead_letter,
    };
    let oldest = (counts.total > 0).then(|| row.time_of(row.log_start())).flatten();
    PartitionSummary {
        uuid: row.uuid,
        id,
        name: at.name().to_owned(),
        created: row.created,
        counts,
        total_consumed: counted.consumed,
        newest: (row.last_offset >= 0).then_some(row.last_created),
        oldest,
        retained_bytes: row.retained_bytes,
    }
}
