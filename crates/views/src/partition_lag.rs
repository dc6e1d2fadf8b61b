//! Explains why the backlog of a partition is not being consumed.

use queen_api::{CallError, LagReason, LaggingCursor, Limited, PartitionLag, PartitionLagQuery};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Cursor, Queue, State};

use crate::{Views, lagging};

/// The partitions with a backlog, in the order of [`lagging`](crate::lagging()).
pub fn partition_lag(
    views: &Views,
    query: &PartitionLagQuery,
) -> Result<Limited<Vec<PartitionLag>>, CallError> {
    let Limited { value: rows, truncated } = lagging::select(views, query)?;
    let value = rows.into_iter().filter_map(|row| explain(views, query, row)).collect();
    Ok(Limited { value, truncated })
}

/// `None` if the partition or the group was deleted since it was selected.
fn explain(views: &Views, query: &PartitionLagQuery, row: LaggingCursor) -> Option<PartitionLag> {
    let state = views.state.read();
    let queue = state.queue(query.tenant, &row.queue)?;
    let id = state.partition_named(queue, &row.partition)?;
    // Retention may have removed the message that the cursor's retry state is about.
    let log_start = state.partition(id)?.log_start();
    let cursor = state.cursor(id, queue.group(&row.group)?.number);
    let deliveries = cursor.map_or(0, |cursor| cursor.deliveries_from(log_start));
    let last_poll = views.polls.last(queue, &row.group, Some(&row.partition));
    let now = views.clock.now();
    let lease = cursor.and_then(|cursor| cursor.live_lease(now));
    let retry = cursor.filter(|cursor| cursor.wanted() >= log_start).map(Cursor::retry_state);
    let reason = if let Some(lease) = lease {
        LagReason::Leased(lease.expires)
    } else if cursor
        .and_then(|cursor| cursor.last_failure(log_start))
        .is_some_and(|last| last.is_held)
    {
        LagReason::Held
    } else if queue.pauses.covers(&row.group, Some(&row.partition)) {
        LagReason::Paused
    } else if let Some(deadline) = blocking_deadline(&state, id, &row.group, cursor) {
        LagReason::OpenTransaction(deadline)
    } else if let Some(at) = retry.and_then(|retry| retry.not_before).filter(|at| *at > now) {
        LagReason::Backoff(at)
    } else if let Some(at) = Some(deliverable_at(queue, row.oldest)).filter(|at| *at > now) {
        LagReason::Delayed(at)
    } else if last_poll.is_polling {
        LagReason::Ready
    } else {
        LagReason::NoConsumer
    };
    Some(PartitionLag {
        group: row.group,
        queue: row.queue,
        partition: row.partition,
        lag: row.lag,
        lag_seconds: row.lag_seconds,
        reason,
        redeliveries: deliveries.saturating_sub(1),
        last_poll,
    })
}

/// The deadline of the open transaction that keeps a group from its next message.
fn blocking_deadline(
    state: &State,
    id: PartitionId,
    group: &str,
    cursor: Option<&Cursor>,
) -> Option<Micros> {
    let row = state.partition(id)?;
    let next = state.next_for_group(group, (id, row), cursor.map_or(Offset(0), Cursor::wanted));
    let (_, transaction) = state.uncommitted_in(id, row.log_start()..Offset(next.0 + 1)).next()?;
    Some(state.open_transaction(transaction)?.deadline)
}

pub(super) fn deliverable_at(queue: &Queue, appended: Micros) -> Micros {
    let delay_s = queue.options.delayed_processing.max(queue.options.window_buffer);
    if delay_s > 0 { appended.plus_seconds(delay_s.into()) } else { Micros(0) }
}
