//! Decides whether a queue is new enough to get the preset `jobs` from a producer.
//!
//! If a queue is deleted between its preparation and a push, that push creates it without the preset.
//! So a deleted queue with that preset leaves a KV row for a while. The row also tells an erasure the
//! separator of that queue.

use queen_cycle_core::Round;
use queen_model::QueueOptions;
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

/// Whether a producer of jobs sets up a queue that has these options and no limits. That is one
/// without a partition, or one that a push has created in place of a deleted queue with the preset.
pub fn awaits_jobs_preset(
    state: &State,
    tenant: Tenant,
    name: &str,
    options: &QueueOptions,
) -> bool {
    if state.queue(tenant, name).is_none_or(|queue| queue.partitions().next().is_none()) {
        return !options.cleanup.compaction;
    }
    state.row::<DeletedJobQueueTable>(QueueName { tenant, queue: name }).is_some()
        && options.are_first_of(name)
}
