//! What completed retention waits for, besides the backlogs of groups.
//!
//! A group that skips messages must not release them before the queue's real reader has come. The
//! default retention is more careful still, because nobody has chosen it for the queue.

use std::ops::Bound;

use queen_model::{PassReason, QueueOptions};
use queen_ops::kafka;
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Group, QUEUE_MODE, Queue, State};

/// Why completed retention removes nothing from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnreadHold {
    /// The partition has no real reader.
    NotConsumed,
    /// This Kafka group has a member, and no offset in the partition yet.
    KafkaGroup(String),
}

impl UnreadHold {
    /// `None` if nothing holds the partition.
    pub fn of(
        state: &State,
        (queue, id): (&Queue, PartitionId),
        options: &QueueOptions,
        now: Micros,
    ) -> Option<Self> {
        let is_own = options.own_completed_retention().is_some();
        if let Some(group) = (!is_own).then(|| kafka_group(state, (queue, id), now)).flatten() {
            return Some(Self::KafkaGroup(group));
        }
        let was_consumed = state.was_consumed(queue);
        let is_reader = |group: &Group| {
            let cursor = state.cursor(id, group.number);
            if was_consumed {
                // A group that names its partitions, as Kafka clients do, makes no polls to count.
                receives_all(state, group, id) || group.subscription.is_none() && cursor.is_some()
            } else {
                is_own && cursor.is_some_and(|it| it.consumed > 0) && receives_all(state, group, id)
            }
        };
        let is_read = options.declared_groups_only && (is_own || was_consumed)
            || queue.groups().any(is_reader)
            || state.has_steady_partial_readers(queue);
        (!is_read).then_some(Self::NotConsumed)
    }
}

/// Whether a group skips no retained message of a partition by its own settings. Its backlog then
/// holds all that is unread.
fn receives_all(state: &State, group: &Group, id: PartitionId) -> bool {
    let starts_at_oldest = match group.start_time() {
        Some(time) => state.partition(id).is_some_and(|row| row.is_all_since(time)),
        None if group.subscription.is_some() || &*group.name == QUEUE_MODE => true,
        None => {
            let mut passed = state.progress().passed(id, group.number).iter();
            state.cursor(id, group.number).is_some()
                && passed.all(|range| range.reason != PassReason::BeforeStart)
        }
    };
    starts_at_oldest && group.filter().is_none() && !group.conflates()
}

fn kafka_group(state: &State, (queue, id): (&Queue, PartitionId), now: Micros) -> Option<String> {
    let partition = state.partition_name(state.partition(id)?);
    if kafka::partition_number(partition).is_none() || !kafka::is_topic_name(&queue.name) {
        return None;
    }
    let prefix = kafka::hold_key(&queue.name, "");
    for row in state.kv_from(queue.tenant, kafka::NAMESPACE, Bound::Included(&prefix)) {
        let name = row.key().strip_prefix(&prefix)?;
        let cursor = queue.group(name).and_then(|group| state.cursor(id, group.number));
        if cursor.is_none() && row.expires().is_none_or(|at| at > now) {
            return Some(name.to_owned());
        }
    }
    None
}
