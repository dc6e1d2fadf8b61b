//! Decides whether a queue is new enough to get the preset `jobs` from a producer.
//!
//! A library prepares a queue once a minute. If the queue is deleted in between, its next push
//! creates it without the preset. So a deleted queue with that preset leaves a KV row for a while.
//! The row also tells an erasure the separator of that queue.

use queen_cycle_core::Round;
use queen_record::ids::Tenant;
use queen_state::internal::{DeletedJobQueueTable, InternalTable, QueueName};
use queen_state::{Queue, State};

const SEPARATOR: &str = "/";
const KEPT_S: i64 = 86_400;

pub(super) fn remember_deleted(round: &mut Round<'_>, queue: &Queue) {
    let name = QueueName { tenant: queue.tenant, queue: &queue.name };
    let change = match round.state.key_rule(queue).separator.as_deref() {
        Some(SEPARATOR) if queue.options.unordered_spread => {
            DeletedJobQueueTable::put(name, &()).kept_for(KEPT_S)
        }
        Some(SEPARATOR) | None => return,
        // The row of an earlier queue with this name would now give the wrong separator.
        Some(_) => DeletedJobQueueTable::delete(name),
    };
    round.change_rows([change]);
}

/// The separator of a deleted queue, if it had the preset `jobs` and its row is still there.
pub fn separator_of_deleted(state: &State, tenant: Tenant, queue: &str) -> Option<&'static str> {
    state.row::<DeletedJobQueueTable>(QueueName { tenant, queue }).map(|_| SEPARATOR)
}

/// Whether a queue has no partition yet, or has replaced a deleted one with the preset.
pub(super) fn is_new(state: &State, tenant: Tenant, name: &str) -> bool {
    state.queue(tenant, name).is_none_or(|queue| queue.partitions().next().is_none())
        || state.row::<DeletedJobQueueTable>(QueueName { tenant, queue: name }).is_some()
}
