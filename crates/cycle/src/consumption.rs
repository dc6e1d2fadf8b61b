//! Writes the rows that [`State::was_consumed`] reads, wherever cursors alone would not tell.

use std::collections::{BTreeMap, BTreeSet};

use queen_model::{Effect, Feature};
use queen_planner::consume::Flow;
use queen_planner::draft::Draft;
use queen_planner::kv::{Expiry, KvAction};
use queen_state::{CONSUMED_QUEUES_NAMESPACE, Queue, QueueNumber, State};

use super::{Context, kv};

/// Records the queues in which this plan completes messages, unless a cursor shows that already.
pub(super) fn record_completions(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    flows: &BTreeMap<QueueNumber, Flow>,
) {
    let completing = flows.iter().filter(|(_, flow)| flow.completed > 0);
    for queue in completing.filter_map(|(number, _)| state.queue_by_number(*number)) {
        if has_default_retention(queue) && !state.was_consumed(queue) {
            record(cx, state, draft, queue);
        }
    }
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
        if has_default_retention(queue) && queue.has_consuming_cursor() {
            record(cx, state, draft, queue);
        }
    }
}

/// Deletes the row of a queue that this plan deletes.
pub(super) fn forget(cx: &mut Context, state: &State, draft: &mut Draft<'_>, queue: &Queue) {
    let delete = KvAction::Delete { key: queue.consumption_key(), expect: None };
    kv::change_internal_rows(cx, state, draft, CONSUMED_QUEUES_NAMESPACE, vec![delete]);
}

fn has_default_retention(queue: &Queue) -> bool {
    queue.retry.cleanup.consumed_retention_seconds > 0
}

fn record(cx: &mut Context, state: &State, draft: &mut Draft<'_>, queue: &Queue) {
    let planned = cx.overlay.queue(state, queue.tenant, &queue.name);
    let is_deleted = planned.is_none_or(|view| view.id != queue.id);
    if is_deleted || !cx.features.has(Feature::RetentionHolds) {
        return;
    }
    let key = queue.consumption_key();
    let put = KvAction::Put { key, value: "true".into(), expires: Expiry::Never, expect: Some(0) };
    kv::change_internal_rows(cx, state, draft, CONSUMED_QUEUES_NAMESPACE, vec![put]);
}
