//! The options of a queue that decide how a request to it is read, or which warning it gets.

use queen_model::{DelaySource, Preset};
use queen_record::ids::{PartitionId, Tenant};

use super::Scoped;
use crate::Action::{Consume, Produce, Read};
use crate::grants::{Names, Resource};

impl Scoped<'_> {
    /// Whether the queue has `unorderedSpread`. False without a grant for some part of it.
    pub fn has_unordered_spread(self, tenant: Tenant, queue: &str) -> bool {
        self.uses(queue)
            && self.api.queues.queue_options(tenant, queue).is_some_and(|it| it.unordered_spread)
    }

    /// Whether the partition's queue refuses an unknown ack status. False without a grant for some part of it.
    pub fn refuses_unknown_status(self, tenant: Tenant, partition: PartitionId) -> bool {
        let names = self.api.lookup.partition_names(tenant, partition);
        let queue = names.map(|(queue, _)| queue).filter(|queue| self.uses(queue));
        let options = queue.and_then(|queue| self.api.queues.queue_options(tenant, &queue));
        options.is_some_and(|options| options.preset == Preset::Recommended)
    }

    /// The partition's queue, if it retries at once because nobody has chosen a delay. `None`
    /// without a grant for some part of it.
    pub fn queue_without_backoff(self, tenant: Tenant, partition: PartitionId) -> Option<String> {
        let (queue, _) = self.api.lookup.partition_names(tenant, partition)?;
        let is_immediate = self.uses(&queue)
            && self.api.queues.retry_policy(tenant, &queue)?.source == DelaySource::None
            && self.api.queues.queue_options(tenant, &queue)?.retry_limit > 0;
        is_immediate.then_some(queue)
    }

    /// The seconds for which a queue keeps consumed messages, if it has such a limit and no longer
    /// waits for the group. Needs no grant: call it only for a group that the caller has deleted.
    pub fn retention_without(self, tenant: Tenant, queue: &str, group: &str) -> Option<i32> {
        let stored = self.api.topics.queue_definition(tenant, queue)?;
        let seconds = match stored.options.completed_retention_seconds {
            own @ 1.. if stored.options.retention_enabled => own,
            _ => stored.options.cleanup.consumed_retention_seconds,
        };
        (seconds > 0 && !self.api.groups.is_consumer(tenant, queue, group)).then_some(seconds)
    }

    fn uses(self, queue: &str) -> bool {
        let resource = Resource { partition: Names::Irrelevant, ..Resource::queue(queue) };
        [Produce, Consume, Read].into_iter().any(|action| self.allows(action, resource))
    }
}
