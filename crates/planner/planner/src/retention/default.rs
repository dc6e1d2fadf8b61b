//! What default retention waits for, besides the backlogs of groups.
//!
//! Nobody has chosen this retention for the queue, so it is more careful than
//! `completedRetentionSeconds`.

use std::ops::Bound;

use queen_model::QueueOptions;
use queen_ops::kafka;
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Queue, State};

/// Why default retention removes nothing from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultHold {
    /// Groups have not consumed enough of the queue to start it.
    NotConsumed,
    /// This Kafka group has a member, and no offset in the partition yet.
    KafkaGroup(String),
}

impl DefaultHold {
    /// `None` if nothing holds the partition, or if `options` have their own completed retention.
    pub fn of(
        state: &State,
        (queue, id): (&Queue, PartitionId),
        options: &QueueOptions,
        now: Micros,
    ) -> Option<Self> {
        if options.retention_enabled && options.completed_retention_seconds > 0 {
            return None;
        }
        let group = kafka_group(state, (queue, id), now).map(Self::KafkaGroup);
        group.or_else(|| (!state.was_consumed(queue)).then_some(Self::NotConsumed))
    }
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
