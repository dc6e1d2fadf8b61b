//! Reads what stops deliveries: failures, holds, pauses and the holders of leases.

use queen_api::{Attempts, CursorName, CursorStatus, HeldGroup, Pause, StopQuery};
use queen_model::{PartitionName, PauseScope};
use queen_record::ids::{Offset, PartitionId};
use queen_state::{Cursor, Group, Queue, State, Stop};

use crate::Views;
use crate::parts::{CursorPart, CursorParts};
use crate::walk::At;

/// `None` if the queue or the partition does not exist.
pub fn cursor_status(views: &Views, name: &CursorName) -> Option<CursorStatus> {
    let (now, state) = (views.clock.now(), views.state.read());
    let queue = state.queue(name.tenant, &name.queue)?;
    let id = state.partition_named(queue, &name.partition)?;
    let mut status = CursorStatus {
        pause: queue.pauses.covering(&name.group, Some(&name.partition)),
        ..CursorStatus::default()
    };
    let group = queue.group(&name.group).filter(|it| state.cursor(id, it.number).is_some());
    let Some(group) = group else { return Some(status) };
    let at = At { state: &state, queue, id, row: state.partition(id)? };
    let parts = CursorParts::new(at, &group.name, Some(group.number), -1, now);
    let part = name.job.map_or_else(|| parts.shown(), |job| parts.holding(job));
    let CursorPart { log, progress, .. } = part;
    let first = part.first();
    let conflates = group.conflates_in(at.row);
    status.unordered = (!parts.is_ordered()).then(|| parts.open_jobs());
    if let Some(jobs) = status.unordered.as_mut().filter(|it| it.stop == Some(Stop::Failing)) {
        jobs.makes_trials = parts.is_unordered && parts.intake().makes_trials(queue);
    }
    let failing = parts.iter().filter(|part| {
        part.progress.is_failing(part.first(), now)
            && part.failure().is_none_or(|it| !it.waits_for_room)
    });
    status.failing = failing.filter_map(|it| it.log.blocker(&it.progress, conflates)).collect();
    let could_be_unordered = parts.is_ordered()
        && PartitionName::new(&name.partition).is_spread()
        && !(conflates || queue.options.cleanup.compaction);
    status.blocks_spread = could_be_unordered
        && part.blocked_from(now).is_some_and(|from| log.first(from) < log.end());
    status.failure = progress.failure(first).map(|it| views.shown_failure(it));
    status.offset = Some(log.blocker(&progress, conflates).unwrap_or(first));
    let Some(cursor) = part.cursor else { return Some(status) };
    let lease = cursor.live_lease(now);
    status.lease = lease.map(|lease| (lease.batch_end, lease.expires));
    status.holder = lease.and(cursor.holder()).cloned();
    status.expired_leases = progress.expired_leases(first, now);
    status.retry_at = progress.not_before(first).filter(|at| *at > now);
    status.is_wait_requested = status.retry_at.is_some()
        && status.failure.is_some()
        && progress.failures.is_some_and(|it| it.request().is_some());
    status.failures = status.offset.map_or(0, |offset| failures_of(cursor, offset));
    status.key_delays = key_delays(cursor, at.row.log_start().max(progress.wanted));
    Some(status)
}

/// The `failed` acks of a message that the cursor has not passed.
fn failures_of(cursor: &Cursor, offset: Offset) -> u32 {
    match cursor.failures() {
        Some(failures) => failures.counts.of(offset),
        // Cluster version 7 has one count, for the next message.
        None if offset == cursor.wanted() => cursor.retries(),
        None => 0,
    }
}

/// The part of [`Cursor::deliveries_from`] that a key delay or a wait for room has ended.
fn key_delays(cursor: &Cursor, from: Offset) -> u32 {
    let retry = cursor.retry_state();
    if retry.delayed >= cursor.wanted().max(from) { retry.delays } else { 0 }
}

/// What a cursor knows of a message that it has not passed. `worker` took its last lease.
pub fn attempts(views: &Views, at: At<'_>, group: &Group, offset: Offset) -> Attempts {
    let mut attempts = Attempts::default();
    let Some(cursor) = at.state.cursor_at(at.id, group.number, offset) else { return attempts };
    let log = at.state.group_log(&group.name, (at.id, at.row));
    let progress = log.progress(Some(cursor), cursor.committed);
    attempts.failures = failures_of(cursor, offset);
    attempts.last_failure =
        progress.failure(offset).filter(|it| it.offset == offset).map(|it| views.shown_failure(it));
    attempts.worker = cursor.holder().cloned();
    attempts.started = cursor.lease().map(|lease| lease.acquired);
    // A conflating group counts at the start of the span that its newest delivery stands for.
    let (counted, from) = if group.conflates_in(at.row) {
        (log.blocker(&progress, true), at.row.log_start())
    } else {
        (Some(log.first(cursor.wanted())), offset)
    };
    if counted == Some(offset) {
        attempts.deliveries = Some(cursor.deliveries_from(from)).filter(|count| *count > 0);
        attempts.key_delays = key_delays(cursor, from);
    }
    attempts
}

/// Whether a message that was just leased should be processed alone, so that a crash counts against no other message.
///
/// One expired lease is usually a consumer that was stopped, and does not make its messages suspects before their last
/// delivery.
pub fn is_suspect(
    views: &Views,
    group: &str,
    (id, offset): (PartitionId, Offset),
    attempt: u32,
) -> bool {
    let expired_leases = || {
        let (now, state) = (views.clock.now(), views.state.read());
        let partition = state.partition(id)?;
        let queue = state.queue_by_number(partition.queue)?;
        let cursor = state.cursor_at(id, queue.group(group)?.number, offset)?;
        let progress =
            state.group_log(group, (id, partition)).progress(Some(cursor), cursor.committed);
        let counted = attempt.saturating_sub(progress.retry.delays_of(offset));
        Some((
            progress.expired_leases(offset, now),
            counted,
            queue.options.delivery_limit(group).unwrap_or(0),
        ))
    };
    attempt > 1
        && expired_leases().is_some_and(|(expired, counted, max)| {
            max > 0 && counted > 1 && (expired > 1 || expired == 1 && counted >= max)
        })
}

/// Whether the jobs that a group has just leased in a partition are independent of its others.
#[inline]
pub fn is_unordered(views: &Views, group: &str, (id, name): (PartitionId, &str)) -> bool {
    // The name spares most pops the lock.
    let name = PartitionName::new(name);
    (name.is_spread() || name.looks_like_line()) && {
        let state = views.state.read();
        state.partition(id).is_some_and(|row| {
            let spans = || {
                state.progress().spans(id, state.queue_by_number(row.queue)?.group(group)?.number)
            };
            state.is_unordered(group, row)
                || state.progress().has_spans() && spans().is_some_and(|it| it.count() > 0)
        })
    }
}

/// Every selected group that has held partitions. The groups share the limit evenly.
pub fn held_partitions(views: &Views, query: &StopQuery) -> Vec<HeldGroup> {
    let state = &*views.state.read();
    let selected = || {
        state.held_partitions().filter(|(queue, group, _)| {
            is_selected(queue, query)
                && query.group.as_deref().is_none_or(|name| *name == *group.name)
        })
    };
    let (mut groups_left, mut rows_left) = (selected().count(), query.limit);
    let mut found = Vec::new();
    for (queue, group, held) in selected() {
        let share = rows_left.div_ceil(groups_left.max(1));
        groups_left = groups_left.saturating_sub(1);
        let (count, ids) = match &query.partition {
            None => (held.len(), held.iter().copied().take(share).collect()),
            Some(name) => match state.partition_named(queue, name).filter(|id| held.contains(id)) {
                Some(id) => (1, vec![id; share.min(1)]),
                None => continue,
            },
        };
        let mut row = HeldGroup::new(queue.tenant, queue.name.clone(), group.name.clone(), count);
        row.partitions.extend(ids.into_iter().filter_map(|id| {
            let partition = state.partition(id)?;
            let cursors = state.cursors_of(id, group.number);
            let mut failures = cursors.filter_map(|it| it.last_failure(partition.log_start()));
            let failure = failures.find(|failure| failure.is_held)?;
            Some((state.partition_name(partition).to_owned(), views.shown_failure(failure)))
        }));
        rows_left -= row.partitions.len();
        found.push(row);
    }
    found
}

/// The pauses that affect the selection, by queue, with wider scopes first.
pub fn pauses(state: &State, query: &StopQuery) -> Vec<Pause> {
    let mut wanted = PauseScope::new(query.group.clone(), query.partition.clone());
    wanted.prefix.clone_from(&query.prefix);
    let wanted = &wanted;
    let queues: Vec<&Queue> = match query.tenant.zip(query.queue.as_deref()) {
        Some((tenant, name)) => state.queue(tenant, name).into_iter().collect(),
        None => state
            .catalog()
            .all_queues()
            .filter(|queue| !queue.pauses.is_empty() && is_selected(queue, query))
            .collect(),
    };
    let pauses = queues.into_iter().flat_map(|queue| {
        let all = queue.pauses.overlapping(wanted);
        all.map(|(scope, since)| Pause::new(queue.tenant, queue.name.clone(), scope, since))
    });
    pauses.take(query.limit).collect()
}

fn is_selected(queue: &Queue, query: &StopQuery) -> bool {
    query.tenant.is_none_or(|tenant| tenant == queue.tenant)
        && query.queue.as_deref().is_none_or(|name| *name == *queue.name)
}
