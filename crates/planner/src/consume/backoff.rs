//! Waits between a negative acknowledgment and the redelivery.
//!
//! The end of a wait is stored with the cursor, so it survives restart and failover. A waiting partition is outside its group's
//! ready list and has no part: pops of other partitions do not visit it.

use queen_model::{Feature, Features, RetryPolicy};
use queen_record::ids::Micros;

use super::disk::retry_delay_min_us;
use super::failures::Settlement;
use super::view::View;
use super::{Engine, PartitionAcks};
use crate::ack::{AckDecision, ItemVerdict, Verdict};
use crate::draft::Draft;

impl Engine {
    /// Sets the retry delay of queues that have none of their own, and the cluster version that plans may use.
    pub fn set_retry_context(&mut self, default_delay_ms: u32, cluster_version: u32) {
        (self.default_retry_delay_ms, self.features) =
            (default_delay_ms, Features::of(cluster_version));
    }

    /// When the messages that an ack rejects may be delivered again; `None` for at once.
    pub(super) fn retry_time(
        &self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        settlement: &Settlement,
    ) -> Option<Micros> {
        let delay_us = match (settlement.delay_ms, settlement.failures) {
            _ if settlement.held().is_some() => return None,
            (Some(delay_ms), _) => i64::from(delay_ms) * 1000,
            (None, Some(failures)) => self.policy_delay_us(view, draft, failures),
            (None, None) => 0,
        };
        let without_room = settlement.failures.filter(|_| settlement.waits_for_disk);
        let delay_us = delay_us.max(without_room.map_or(0, retry_delay_min_us));
        (delay_us > 0).then(|| Micros(draft.now().0.saturating_add(delay_us)))
    }

    /// The queue's delay before retry number `retry`.
    pub(super) fn policy_delay_us(
        &self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        retry: u32,
    ) -> i64 {
        let Some(queue) = view.queue() else { return 0 };
        RetryPolicy::new(&queue.options, queue.retry, self.default_retry_delay_ms)
            .delay_us(retry, || draft.random())
    }

    /// Delays the partition's key if an accepted negative ack asks for it, also one that dead-letters its message.
    ///
    /// Below cluster version 8 there are no limits. A key is then one partition, which has its own wait.
    pub(super) fn delay_key_of(
        &mut self,
        view: &View<'_>,
        (call, decision): (&PartitionAcks, &AckDecision),
        now: Micros,
    ) {
        let asked = call.items.iter().zip(&decision.items).filter(|(item, result)| {
            item.delays_key
                && matches!(item.verdict, Verdict::Failed | Verdict::Retry)
                && matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered)
        });
        if let Some(delay_ms) = asked.filter_map(|(item, _)| item.delay_ms).max()
            && self.features.has(Feature::Limits)
        {
            self.delay_key(view.state, view.key, Micros(now.0 + i64::from(delay_ms) * 1000));
        }
    }
}
