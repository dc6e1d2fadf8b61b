//! Decides when a queue has had a real reader, and writes the rows that [`queen_state::State::was_consumed`] reads.
//!
//! A group that reads the whole queue is one from its first message, in the partitions that it reads.
//! Any other group may be somebody's look at a backlog that no worker has read yet. Those count once
//! they have polled or consumed throughout the queue's retention, or if one of them was declared.

use std::collections::{BTreeMap, BTreeSet};

use queen_cycle_core::Round;
use queen_model::{CursorSet, Effect};
use queen_planner_ingest::overlay::Subscription;
use queen_record::ids::Micros;
use queen_state::internal::{
    Consumption, ConsumptionTable, InternalTable, PartialReadTable, PartialReaders, PartialReads,
    RowChange,
};
use queen_state::{Queue, QueueNumber};

/// The occasions that make partial reads steady. Each is a tenth of the retention after the last.
const OCCASIONS: u32 = 10;

/// Updates the rows of the queues in which this plan consumes messages. Call it while the engine
/// still has the plan's results.
pub fn record_completions(round: &mut Round<'_>) {
    for (number, is_whole) in consumed_queues(round) {
        let Some(queue) = round.state.queue_by_number(number) else { continue };
        if !is_whole {
            record_partial_read(round, queue);
        } else if retention_s(queue) > 0 {
            put(round, queue, ConsumptionTable::put(queue.number, &Consumption::Whole));
        }
    }
}

/// Counts the pop of a subscribed group. A worker whose filter rarely matches shows only by those.
pub(super) fn record_poll(round: &mut Round<'_>, queue: &Queue, group: &str) {
    if retention_s(queue) > 0
        && reads_whole_queue(round, queue, group) == Some(false)
        && !round.state.has_steady_partial_readers(queue)
    {
        record_partial_read(round, queue);
    }
}

/// A declared group is no look. It counts from the next pop, so that the other groups of its file
/// can be declared first.
pub(super) fn record_declaration(round: &mut Round<'_>, queue: &Queue, group: &str) {
    if !round.state.has_steady_partial_readers(queue)
        && reads_whole_queue(round, queue, group) == Some(false)
    {
        let steady = PartialReads { count: OCCASIONS, ..PartialReads::first(Micros(0)) };
        put(round, queue, PartialReadTable::put(queue.number, &PartialReaders::Counting(steady)));
    }
}

fn record_partial_read(round: &mut Round<'_>, queue: &Queue) {
    let now = round.now;
    // The cursors of these groups must not count as those of a real reader.
    if !queue.has_consuming_cursor() && round.state.row::<ConsumptionTable>(queue.number).is_none()
    {
        let partial = ConsumptionTable::put(queue.number, &Consumption::Partial(now));
        put(round, queue, partial.if_absent());
    }
    let retention_s = retention_s(queue);
    if retention_s == 0 {
        return;
    }
    let change = |readers| PartialReadTable::put(queue.number, &readers);
    let stored = round.state.row::<PartialReadTable>(queue.number);
    let Some((Some(PartialReaders::Counting(reads)), version)) =
        stored.map(|row| (row.value(), row.version()))
    else {
        let first = PartialReaders::Counting(PartialReads::first(now));
        return put(round, queue, change(first).if_absent());
    };
    if reads.count >= OCCASIONS {
        if reads.first.plus_seconds(retention_s) <= now {
            put(round, queue, change(PartialReaders::Steady).if_version(version));
        }
    } else if reads.latest.plus_millis(retention_s * 1000 / i64::from(OCCASIONS)) <= now {
        let reads = PartialReads { latest: now, count: reads.count + 1, ..reads };
        put(round, queue, change(PartialReaders::Counting(reads)).if_version(version));
    }
}

/// The queues without a real reader in which this plan consumes, each with whether a group that reads
/// all of it does so.
fn consumed_queues(round: &Round<'_>) -> BTreeMap<QueueNumber, bool> {
    let state = round.state;
    let mut last = None;
    let mut unstarted = |number: QueueNumber| {
        if last.is_none_or(|(known, _)| known != number) {
            // Without retention only the first consumption matters, in case the queue gets one later.
            let waits = |queue: &&Queue| {
                (retention_s(queue) > 0 || !queue.has_consuming_cursor())
                    && !state.was_consumed(queue)
                    && !state.has_steady_partial_readers(queue)
            };
            last = Some((number, state.queue_by_number(number).filter(waits)));
        }
        last?.1
    };
    let (mut queues, mut judged) = (BTreeMap::new(), BTreeSet::new());
    for effect in round.draft.effects() {
        if let Effect::CursorSet(set @ CursorSet { id, group, consumed: 1.., .. }) = effect
            && let Some(row) = state.partition(*id)
            && let Some(queue) = unstarted(row.queue)
            && let before = queue.group(group).and_then(|it| state.cursor(*id, it.number))
            && before.is_none_or(|before| before.consumed < set.consumed)
        {
            let has_read_all =
                row.log_start().0 + set.consumed > set.committed.max(0).unsigned_abs();
            *queues.entry(queue.number).or_default() |=
                reads_whole_queue(round, queue, group).unwrap_or(has_read_all);
            judged.insert((*id, &**group));
        }
    }
    // No cursor counts a committed position, and a partition of this plan is not in the state.
    for result in round.engine.job_results().iter().filter(|it| it.completed > 0) {
        let Some(queue) = unstarted(result.queue) else { continue };
        let (_, _, group) = round.engine.names(result.group);
        if !judged.contains(&(result.partition, &*group)) {
            *queues.entry(queue.number).or_default() |=
                reads_whole_queue(round, queue, &group).unwrap_or(true);
        }
    }
    queues
}

/// Whether a group skips nothing, or was declared. `None` if it has no subscription.
fn reads_whole_queue(round: &Round<'_>, queue: &Queue, group: &str) -> Option<bool> {
    let state = round.state;
    let registration = round.overlay.registration(state, queue.tenant, &queue.name, group)?;
    let starts_at_oldest = match registration.start {
        Subscription::All => true,
        Subscription::From(time) => {
            let oldest = queue.partitions().next().and_then(|id| state.partition(id));
            oldest.is_none_or(|row| row.created >= time)
        }
    };
    let is_filtered = round.overlay.filter(state, (queue.tenant, &queue.name), group).is_some();
    Some(
        queue.options.declared_groups_only
            || starts_at_oldest && !is_filtered && !registration.conflation,
    )
}

/// Records the consumed queues from which this plan deletes cursors.
pub fn record_deletions(round: &mut Round<'_>) {
    let state = round.state;
    let losing = round.draft.effects().iter().filter_map(|effect| match effect {
        Effect::GroupDelete { tenant, queue, .. } => Some(state.queue(*tenant, queue)?.number),
        Effect::PartitionDelete { id } | Effect::CursorDelete { id, .. } => {
            Some(state.partition(*id)?.queue)
        }
        _ => None,
    });
    let losing: BTreeSet<QueueNumber> = losing.collect();
    for queue in losing.into_iter().filter_map(|number| state.queue_by_number(number)) {
        if retention_s(queue) > 0 && queue.has_consuming_cursor() {
            let whole = ConsumptionTable::put(queue.number, &Consumption::Whole);
            put(round, queue, whole.if_absent());
        }
    }
}

/// Deletes the rows of a queue that this plan deletes.
pub fn forget(round: &mut Round<'_>, queue: &Queue) {
    round.change_rows([
        ConsumptionTable::delete(queue.number),
        PartialReadTable::delete(queue.number),
    ]);
}

/// How long the queue keeps completed messages, or 0 for ever.
fn retention_s(queue: &Queue) -> i64 {
    let default_s = queue.options.cleanup.consumed_retention_seconds;
    queue.options.own_completed_retention().unwrap_or(default_s).max(0).into()
}

fn put(round: &mut Round<'_>, queue: &Queue, change: RowChange) {
    let planned = round.overlay.queue(round.state, queue.tenant, &queue.name);
    let is_deleted = planned.is_none_or(|view| view.id != queue.id);
    if is_deleted {
        return;
    }
    round.change_rows([change]);
}
