//! Refuses a message without a partition that only Kafka consumers could receive, since they read
//! only numbered partitions.

use queen_api::{CallError, PARTITION_DEFAULT, TimerAction, TimerChange};
use queen_model::Refusal;
use queen_ops::kafka::{NAMESPACE, group_key, hidden_in, is_created_by_client, topic_key};
use queen_planner_ingest::push::PushPart;
use queen_record::ids::Tenant;
use queen_state::{Group, State};

use crate::{Node, Service};

impl<N: Node> Service<N> {
    /// Checks the messages of a request, and those that its timers will push.
    pub(crate) fn check_topics(
        &self,
        tenant: Tenant,
        parts: &[PushPart],
        timers: &[TimerChange],
    ) -> Result<(), CallError> {
        let later = timers.iter().filter_map(|TimerChange { op, .. }| match &op.action {
            TimerAction::Set { partition, .. } => Some((&op.queue, partition)),
            TimerAction::Cancel | TimerAction::Run { .. } => None,
        });
        let places = parts.iter().map(|part| (&part.queue, &part.partition)).chain(later);
        for (queue, _) in places.filter(|(_, partition)| *partition == PARTITION_DEFAULT) {
            if let Some(count) = unread_topic(&self.data.state.read(), tenant, queue) {
                let last = count.saturating_sub(1);
                return Err(Refusal::BadRequest(format!(
                    "no consumer would receive a message without a partition: {queue:?} is a Kafka \
                     topic that has no HTTP consumer group. Name a partition from 0 to {last}, or \
                     start that group first"
                ))
                .into());
            }
        }
        Ok(())
    }
}

/// The number of partitions of a topic that a Kafka client has created, unless a group would read
/// its default partition.
fn unread_topic(state: &State, tenant: Tenant, name: &str) -> Option<u32> {
    let row = state.kv(tenant, NAMESPACE, &topic_key(name))?.value();
    let queue = state.queue(tenant, name).filter(|_| is_created_by_client(row))?;
    let id = state.partition_named(queue, PARTITION_DEFAULT);
    let reads = |group: &Group| {
        group.is_consumer() && state.kv(tenant, NAMESPACE, &group_key(&group.name)).is_none()
            || id.is_some_and(|id| state.cursor(id, group.number).is_some())
    };
    hidden_in(row, PARTITION_DEFAULT).filter(|_| !queue.groups().any(reads))
}
