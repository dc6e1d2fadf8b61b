//! Waits between a negative acknowledgment and the redelivery.
//!
//! The end of a wait is stored with the cursor, so it survives restart and failover. A waiting partition is outside its group's
//! ready list and has no part: pops of other partitions do not visit it.

use queen_model::RetryPolicy;
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Queue, State};

use super::failures::Settlement;
use super::{Engine, PartKey};
use crate::draft::Draft;

pub(super) fn queue_of(state: &State, id: PartitionId) -> Option<&Queue> {
    state.queue_by_number(state.partition(id)?.queue)
}

impl Engine {
    /// Sets the retry delay of queues that have none of their own, and the cluster version that plans may use.
    pub fn set_retry_context(&mut self, default_delay_ms: u32, cluster_version: u32) {
        (self.default_retry_delay_ms, self.cluster_version) = (default_delay_ms, cluster_version);
    }

    /// When the messages that an ack rejects may be delivered again; `None` for at once.
    pub(super) fn retry_time(
        &self,
        state: &State,
        draft: &mut Draft<'_>,
        key: PartKey,
        settlement: &Settlement,
    ) -> Option<Micros> {
        let decision = &settlement.decision;
        if decision.settled || !decision.release || settlement.held().is_some() {
            return None;
        }
        let queue = queue_of(state, key.0)?;
        let policy = RetryPolicy::new(&queue.options, queue.retry, self.default_retry_delay_ms);
        let delay_us = match settlement.delay_ms {
            Some(delay_ms) => i64::from(delay_ms) * 1000,
            None if settlement.has_failed => policy.delay_us(decision.retries, || draft.random()),
            None => 0,
        };
        (delay_us > 0).then(|| Micros(draft.now().0.saturating_add(delay_us)))
    }

    /// Starts a wait.
    pub(super) fn wait_until(&mut self, key: PartKey, until: Micros) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        (part.retry.not_before, part.reserved) = (Some(until), None);
        self.mark_dirty(key);
        self.hold(key, until);
    }

    /// Retention removed messages of a partition: a wait for one of them must not delay the rest.
    pub fn messages_removed(&mut self, state: &State, id: PartitionId) {
        let Some(queue) = queue_of(state, id).filter(|_| !self.held.is_empty()) else { return };
        for group in self.known_groups(queue.tenant, &queue.name) {
            if self.held.contains_key(&(id, group)) {
                self.release_hold((id, group));
                self.offer((id, group));
            }
        }
    }
}
