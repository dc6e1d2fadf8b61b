//! Decides when a queue has had a real reader, and writes the rows that [`State::was_consumed`] reads.
//!
//! A group that reads the whole queue is one from its first message, in the partitions that it reads.
//! Any other group may be somebody's look at a backlog that no worker has read yet. Those count once
//! they have polled or consumed throughout the queue's retention, or if one of them was declared.

use std::collections::{BTreeMap, BTreeSet};

use queen_model::{CursorSet, Effect, INTERNAL_TENANT};
use queen_ops::kv::{Expiry, KvAction};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::Subscription;
use queen_record::ids::Micros;
use queen_state::{CONSUMED_QUEUES_NAMESPACE, PartialReads, Queue, QueueNumber, State};

use super::{Context, kv};

/// The occasions that make partial reads steady. Each is a tenth of the retention after the last.
const OCCASIONS: u32 = 10;

/// Updates the rows of the queues in which this plan consumes messages. Call it while the engine
/// still has the plan's results.
pub(super) fn record_completions(cx: &mut Context, state: &State, draft: &mut Draft<'_>) {
    for (number, is_whole) in consumed_queues(cx, state, draft) {
        let Some(queue) = state.queue_by_number(number) else { continue };
        if !is_whole {
            record_partial_read(cx, state, draft, queue);
        } else if retention_s(queue) > 0 {
            put(cx, state, draft, queue, row(queue.consumption_key(), &true, None));
        }
    }
}

/// Counts the pop of a subscribed group. A worker whose filter rarely matches shows only by those.
pub(super) fn record_poll(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    queue: &Queue,
    group: &str,
) {
    if retention_s(queue) > 0
        && reads_whole_queue(cx, state, queue, group) == Some(false)
        && !state.has_steady_partial_readers(queue)
    {
        record_partial_read(cx, state, draft, queue);
    }
}

/// A declared group is no look. It counts from the next pop, so that the other groups of its file
/// can be declared first.
pub(super) fn record_declaration(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    queue: &Queue,
    group: &str,
) {
    if !state.has_steady_partial_readers(queue)
        && reads_whole_queue(cx, state, queue, group) == Some(false)
    {
        let steady = PartialReads { count: OCCASIONS, ..PartialReads::first(Micros(0)) };
        put(cx, state, draft, queue, row(queue.partial_reads_key(), &steady, None));
    }
}

fn record_partial_read(cx: &mut Context, state: &State, draft: &mut Draft<'_>, queue: &Queue) {
    let (now, retention_s) = (draft.now(), retention_s(queue));
    // The cursors of these groups must not count as those of a real reader.
    let key = queue.consumption_key();
    if !queue.has_consuming_cursor()
        && state.kv(INTERNAL_TENANT, CONSUMED_QUEUES_NAMESPACE, &key).is_none()
    {
        put(cx, state, draft, queue, row(key, &now.0, Some(0)));
    }
    if retention_s == 0 {
        return;
    }
    let key = queue.partial_reads_key();
    let Some((reads, version)) = state.partial_reads(queue) else {
        return put(cx, state, draft, queue, row(key, &PartialReads::first(now), Some(0)));
    };
    if reads.count >= OCCASIONS {
        if reads.first.plus_seconds(retention_s) <= now {
            put(cx, state, draft, queue, row(key, &true, Some(version)));
        }
    } else if reads.latest.plus_millis(retention_s * 1000 / i64::from(OCCASIONS)) <= now {
        let reads = PartialReads { latest: now, count: reads.count + 1, ..reads };
        put(cx, state, draft, queue, row(key, &reads, Some(version)));
    }
}

/// The queues without a real reader in which this plan consumes, each with whether a group that reads
/// all of it does so.
fn consumed_queues(cx: &Context, state: &State, draft: &Draft<'_>) -> BTreeMap<QueueNumber, bool> {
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
    for effect in draft.effects() {
        if let Effect::CursorSet(set @ CursorSet { id, group, consumed: 1.., .. }) = effect
            && let Some(row) = state.partition(*id)
            && let Some(queue) = unstarted(row.queue)
            && let before = queue.group(group).and_then(|it| state.cursor(*id, it.number))
            && before.is_none_or(|before| before.consumed < set.consumed)
        {
            let has_read_all =
                row.log_start().0 + set.consumed > set.committed.max(0).unsigned_abs();
            *queues.entry(queue.number).or_default() |=
                reads_whole_queue(cx, state, queue, group).unwrap_or(has_read_all);
            judged.insert((*id, &**group));
        }
    }
    // No cursor counts a committed position, and a partition of this plan is not in the state.
    for result in cx.engine.job_results().iter().filter(|it| it.completed > 0) {
        let Some(queue) = unstarted(result.queue) else { continue };
        let (_, _, group) = cx.engine.names(result.group);
        if !judged.contains(&(result.partition, &*group)) {
            *queues.entry(queue.number).or_default() |=
                reads_whole_queue(cx, state, queue, &group).unwrap_or(true);
        }
    }
    queues
}

/// Whether a group skips nothing, or was declared. `None` if it has no subscription.
fn reads_whole_queue(cx: &Context, state: &State, queue: &Queue, group: &str) -> Option<bool> {
    let registration = cx.overlay.registration(state, queue.tenant, &queue.name, group)?;
    let starts_at_oldest = match registration.start {
        Subscription::All => true,
        Subscription::From(time) => {
            let oldest = queue.partitions().next().and_then(|id| state.partition(id));
            oldest.is_none_or(|row| row.created >= time)
        }
    };
    let is_filtered = cx.overlay.filter(state, (queue.tenant, &queue.name), group).is_some();
    Some(
        queue.options.declared_groups_only
            || starts_at_oldest && !is_filtered && !registration.conflation,
    )
}

/// Records the consumed queues from which this plan deletes cursors.
pub(super) fn record_deletions(cx: &mut Context, state: &State, draft: &mut Draft<'_>) {
    let losing = draft.effects().iter().filter_map(|effect| match effect {
        Effect::GroupDelete { tenant, queue, .. } => Some(state.queue(*tenant, queue)?.number),
        Effect::PartitionDelete { id } | Effect::CursorDelete { id, .. } => {
            Some(state.partition(*id)?.queue)
        }
        _ => None,
    });
    let losing: BTreeSet<QueueNumber> = losing.collect();
    for queue in losing.into_iter().filter_map(|number| state.queue_by_number(number)) {
        if retention_s(queue) > 0 && queue.has_consuming_cursor() {
            put(cx, state, draft, queue, row(queue.consumption_key(), &true, Some(0)));
        }
    }
}

/// Deletes the rows of a queue that this plan deletes.
pub(super) fn forget(cx: &mut Context, state: &State, draft: &mut Draft<'_>, queue: &Queue) {
    let keys = [queue.consumption_key(), queue.partial_reads_key()];
    let deletes = keys.map(|key| KvAction::Delete { key, expect: None });
    kv::change_internal_rows(cx, state, draft, CONSUMED_QUEUES_NAMESPACE, deletes.into());
}

/// How long the queue keeps completed messages, or 0 for ever.
fn retention_s(queue: &Queue) -> i64 {
    let default_s = queue.options.cleanup.consumed_retention_seconds;
    queue.options.own_completed_retention().unwrap_or(default_s).max(0).into()
}

/// With `expect`, it leaves a row that has another version. 0 stands for none.
fn row(key: String, value: &dyn ToString, expect: Option<u64>) -> KvAction {
    KvAction::Put { key, value: value.to_string().into(), expires: Expiry::Never, expect }
}

fn put(cx: &mut Context, state: &State, draft: &mut Draft<'_>, queue: &Queue, put: KvAction) {
    let planned = cx.overlay.queue(state, queue.tenant, &queue.name);
    let is_deleted = planned.is_none_or(|view| view.id != queue.id);
    if is_deleted {
        return;
    }
    kv::change_internal_rows(cx, state, draft, CONSUMED_QUEUES_NAMESPACE, vec![put]);
}
