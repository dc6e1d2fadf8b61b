//! The backlog of every queue and group of all tenants, for the metrics.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use queen_api::{CallError, LagReport, QueueLag};
use queen_record::ids::{Micros, Tenant};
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

/// The last report that was finished, so that a scrape has series while the next one takes long.
#[derive(Default)]
pub(crate) struct LastReport {
    report: Mutex<Option<(Micros, LagReport)>>,
    /// Held while a report is being made.
    making: Arc<tokio::sync::Mutex<()>>,
}

/// A new report if it is ready within `patience`, and otherwise the last one with the ages that it has by now. The new one is
/// finished even if nobody waits for it.
pub async fn recent_lag_report(
    views: &Arc<Views>,
    patience: Duration,
) -> Result<LagReport, CallError> {
    let mut new = pin!(async {
        let (turn, views) = (views.last_lag.making.clone().lock_owned().await, views.clone());
        let make = move || {
            let (_turn, begun) = (turn, views.clock.now());
            lag_report(&views)
                .inspect(|report| *views.last_lag.report.lock() = Some((begun, report.clone())))
        };
        let made = tokio::task::spawn_blocking(queen_api::panic::inherit(make)).await;
        made.map_err(|error| CallError::Internal(error.to_string()))?
    });
    let made = tokio::time::timeout(patience, &mut new).await.ok();
    if let Some(Ok(report)) = made {
        return Ok(report);
    }
    let last = views.last_lag.report.lock().clone();
    match (last, made) {
        (Some((begun, report)), _) => Ok(aged(report, seconds_since(begun, views.clock.now()))),
        (None, Some(failure)) => failure,
        (None, None) => new.await,
    }
}

fn aged(mut report: LagReport, seconds: u64) -> LagReport {
    report.age_seconds += seconds;
    report.queues.iter_mut().filter(|it| it.pending > 0).for_each(|it| it.lag_seconds += seconds);
    report
        .groups
        .iter_mut()
        .filter(|(_, it)| it.lag > 0)
        .for_each(|(_, it)| it.lag_seconds += seconds);
    report
}

/// The queues of all tenants, except those of traces.
pub(super) fn reported_queues(state: &State) -> Vec<&Queue> {
    let tenants: BTreeSet<Tenant> =
        state.catalog().all_queues().map(|queue| queue.tenant).chain([Tenant::DEFAULT]).collect();
    let of_traces: BTreeSet<Tenant> = tenants.into_iter().map(traces::keeper).collect();
    state.catalog().all_queues().filter(|queue| !of_traces.contains(&queue.tenant)).collect()
}
