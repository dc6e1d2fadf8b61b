//! Waits between a negative acknowledgment and the redelivery.
//!
//! The end of a wait is stored with the cursor, so it survives restart and failover. A waiting
//! partition is outside its group's ready list and has no part, so other pops do not visit it.

use queen_model::RetryPolicy;
use queen_planner_ingest::draft::Draft;
use queen_record::ids::Micros;

use super::{PartitionAcks, Settlement};
use crate::ack::{ItemVerdict, Verdict};
use crate::consume::{Part, View};

const RETRY_SECONDS_MAX: u32 = 30;

/// The retry policy of a partition's queue.
pub(crate) struct Backoff<'a> {
    pub(crate) view: &'a View<'a>,
    /// The delay of a queue that has none of its own.
    pub(crate) default_delay_ms: u32,
}

impl Backoff<'_> {
    /// When the messages that an ack rejects may be delivered again; `None` for at once.
    pub(crate) fn after(&self, draft: &mut Draft<'_>, settlement: &Settlement) -> Option<Micros> {
        let delay_us = match (settlement.delay_ms, settlement.failures) {
            _ if settlement.held().is_some() => return None,
            (Some(delay_ms), _) => i64::from(delay_ms) * 1000,
            (None, Some(failures)) => self.policy_delay_us(draft, failures),
            (None, None) => 0,
        };
        let backoff_us = settlement.backoff.map_or(0, |retry| self.policy_delay_us(draft, retry));
        let delay_us = delay_us.max(backoff_us);
        let without_room = settlement.failures.filter(|_| settlement.waits_for_disk);
        let delay_us = delay_us.max(without_room.map_or(0, retry_delay_min_us));
        (delay_us > 0).then(|| Micros(draft.now().0.saturating_add(delay_us)))
    }

    /// When a message that has reached `maxDeliveries` is retried, for lack of room to give it up.
    pub(crate) fn after_exhaustion(&self, draft: &mut Draft<'_>, part: &Part) -> Micros {
        let delay_us = self.policy_delay_us(draft, part.attempts);
        let until = Micros(draft.now().0 + delay_us.max(retry_delay_min_us(part.attempts)));
        // The consumer may have asked for a longer wait.
        until.max(part.retry.not_before.unwrap_or_default())
    }

    /// The queue's delay before retry number `retry`.
    fn policy_delay_us(&self, draft: &mut Draft<'_>, retry: u32) -> i64 {
        let Some(queue) = self.view.queue() else { return 0 };
        RetryPolicy::new(&queue.options, self.default_delay_ms).delay_us(retry, || draft.random())
    }
}

impl Settlement {
    /// The longest delay of the key that an accepted negative ack asks for, also one that
    /// dead-letters its message.
    pub(crate) fn key_delay_ms(&self, call: &PartitionAcks) -> Option<u32> {
        let asked = call.items.iter().zip(&self.decided.decision.items).filter(|(item, result)| {
            item.delays_key
                && matches!(item.verdict, Verdict::Failed | Verdict::Retry)
                && matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered)
        });
        asked.filter_map(|(item, _)| item.delay_ms).max()
    }
}

/// The least wait before a retry for lack of disk space. Without one, the retries would fill the disk further.
fn retry_delay_min_us(attempts: u32) -> i64 {
    i64::from(attempts.clamp(1, RETRY_SECONDS_MAX)) * 1_000_000
}
