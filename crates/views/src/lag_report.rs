//! The backlog of every queue and group of all tenants, for the metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_api::{CallError, LagReport, QueueLag};
use queen_record::ids::Tenant;
use queen_state::{Queue, State};

use super::oldest::seconds_since;
use super::{groups, sampled};
use crate::Views;
use crate::trace_queue as traces;

/// The backlog of every queue and group, for the metrics.
pub fn lag_report(views: &Arc<Views>) -> Result<LagReport, CallError> {
    let figured = sampled::of_queues(views, reported_queues)?;
    let now = views.clock.now();
    let mut report =
        LagReport { age_seconds: sampled::age_seconds(&figured, now), ..LagReport::default() };
    for queue in &figured {
        let tenant = queue.target.tenant;
        report.queues.push(QueueLag {
            tenant,
            queue: queue.target.name.clone(),
            pending: queue.figures.counts.pending,
            lag_seconds: queue.figures.oldest.map_or(0, |oldest| seconds_since(oldest, now)),
        });
        report.groups.extend(groups::summaries(views, queue).into_iter().map(|row| (tenant, row)));
    }
    let cursors: u64 = report.groups.iter().map(|(_, group)| group.cursors).sum();
    report.exceeds_cursor_limit =
        views.sampled.lag_cursors_max.lock().is_some_and(|max| cursors > max);
    Ok(report)
}

/// The queues of all tenants, except those of traces.
pub(super) fn reported_queues(state: &State) -> Vec<&Queue> {
    let tenants: BTreeSet<Tenant> =
        state.all_queues().map(|queue| queue.tenant).chain([Tenant::DEFAULT]).collect();
    let of_traces: BTreeSet<Tenant> = tenants.into_iter().map(traces::keeper).collect();
    state.all_queues().filter(|queue| !of_traces.contains(&queue.tenant)).collect()
}
