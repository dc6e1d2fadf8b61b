//! Waits between a negative acknowledgment and the redelivery.
//!
//! The end of a wait is stored with the cursor, so it survives restart and failover. A waiting partition is outside its group's
//! ready list and has no part: pops of other partitions do not visit it.

use queen_model::{EXTENSION_VERSION, RetryPolicy};
use queen_record::ids::{Micros, PartitionId};
use queen_state::{Queue, State};

use super::failures::Settlement;
use super::{Engine, PartKey, PartitionAcks};
use crate::ack::{AckDecision, ItemVerdict, Verdict};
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

    /// Delays the partition's key if an accepted negative ack asks for it, also one that dead-letters its message.
    ///
    /// Below cluster version 8 there are no limits. A key is then one partition, which has its own wait.
    pub(super) fn delay_key_of(
        &mut self,
        state: &State,
        key: PartKey,
        (call, decision): (&PartitionAcks, &AckDecision),
        now: Micros,
    ) {
        let asked = call.items.iter().zip(&decision.items).filter(|(item, result)| {
            item.delays_key
                && matches!(item.verdict, Verdict::Failed | Verdict::Retry)
                && matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered)
        });
        if let Some(delay_ms) = asked.filter_map(|(item, _)| item.delay_ms).max()
            && self.cluster_version >= EXTENSION_VERSION
        {
            self.delay_key(state, key, Micros(now.0 + i64::from(delay_ms) * 1000));
        }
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
