//! Decides which options and limits a queue gets for its jobs, and which it keeps.
//!
//! If a queue is deleted between its preparation and a push, that push creates it without the preset.
//! So a deleted queue with that preset leaves a KV row for a while. The row also tells an erasure the
//! separator of that queue.

use queen_cycle_core::Round;
use queen_model::{DeliveryLimits, Limit, QueueOptions, Share};
use queen_record::ids::Tenant;
use queen_state::internal::{DeletedJobQueueTable, InternalTable, QueueName};
use queen_state::{Queue, State};

const SEPARATOR: &str = "/";
const KEPT_S: i64 = 86_400;
/// A queue with more partitions is assumed to have one whose name contains the separator.
const COMPARED_MAX: u64 = 10_000;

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

/// Whether a producer of jobs sets up a queue that has these options and limits. That is one without
/// a partition, or one that a push has created in place of a deleted queue with the preset.
pub fn awaits_jobs_preset(
    state: &State,
    (tenant, name): (Tenant, &str),
    options: &QueueOptions,
    limits: Option<&DeliveryLimits>,
) -> bool {
    let has_preset = limits.is_some_and(|limits| {
        let shares_time = limits.separator.is_some() && limits.share == Share::Time;
        options.unordered_spread || shares_time && !options.are_first_of(name)
    });
    if has_preset || options.cleanup.compaction {
        return false;
    }
    state.queue(tenant, name).is_none_or(|queue| queue.partition_count() == 0)
        || limits.is_none()
            && state.row::<DeletedJobQueueTable>(QueueName { tenant, queue: name }).is_some()
            && options.are_first_of(name)
}

/// These limits with a separator and the share of the preset `jobs`. `None` if a new separator would
/// change which partitions their limits per key cover.
pub(super) fn with_keys(
    state: &State,
    queue: Option<&Queue>,
    mut limits: DeliveryLimits,
) -> Option<DeliveryLimits> {
    if limits.separator.is_none() {
        let is_regrouped = |queue: &Queue| {
            let mut rows = queue.partitions().filter_map(|id| state.partition(id));
            queue.partition_count() > COMPARED_MAX
                || rows.any(|row| state.partition_name(row).contains(SEPARATOR))
        };
        let limits_keys = limits.per_key != Limit::default() || !limits.keys.is_empty();
        if limits.keys.keys().any(|key| key.contains(SEPARATOR))
            || limits_keys && queue.is_some_and(is_regrouped)
        {
            return None;
        }
        limits.separator = Some(SEPARATOR.to_owned());
    }
    limits.share = Share::Time;
    Some(limits)
}

/// Whether a queue keeps this separator when its limits are replaced or deleted.
///
/// A queue with only ordered jobs looks like one with plain messages. It may lose the default
/// separator, which its next enqueue restores, but no other.
pub(super) fn keeps_separator(queue: &Queue, separator: &str) -> bool {
    queue.options.unordered_spread
        || has_lines(queue)
        || separator != SEPARATOR && queue.partition_count() > 0
}

pub(super) fn has_lines(queue: &Queue) -> bool {
    queue.kinds().iter().next().is_some()
}
