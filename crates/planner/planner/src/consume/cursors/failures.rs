//! The failures of a part's messages: their counts, the last error, and the hold of a partition.
//!
//! - F1: a message is dead-lettered for `retryLimit` only after more `failed` acks of its own.
//! - F2: a held partition delivers nothing to the group until its message is unblocked, settled,
//!   skipped or removed.

use std::sync::{Arc, LazyLock};

use queen_model::{Failure, FailureCounts};
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::Offset;

use super::Part;
use crate::ack::{AckDecision, earlier_failures};
use crate::consume::View;
use crate::consume::settling::Settlement;

/// The start of the error of a message whose final delivery ended without a `failed` ack.
const MAX_DELIVERIES: &str = "maxDeliveries reached";
const EARLIER: &str = "; last error: ";

static NO_COUNTS: LazyLock<FailureCounts> = LazyLock::new(FailureCounts::default);

impl Part {
    pub(crate) fn failure_counts(&self) -> &FailureCounts {
        self.failures.as_ref().map_or(&NO_COUNTS, |failures| &failures.counts)
    }

    pub(crate) fn last_failure(&self) -> Option<&Failure> {
        self.failures.as_ref()?.last.as_ref()
    }

    /// The retained message that holds the partition.
    pub(crate) fn held(&self, view: &View<'_>) -> Option<Offset> {
        self.last_failure()
            .filter(|last| last.is_held && last.offset >= view.start)
            .map(|last| last.offset)
    }

    /// The message of a final delivery, unless `maxDeliveries` has been raised since, or retention has removed it.
    pub(crate) fn final_delivery(&self, view: &View<'_>) -> Option<Offset> {
        let offset =
            self.retry.final_delivery.filter(|it| self.lease.is_some() || *it >= view.start);
        offset.filter(|_| view.max_deliveries().is_some_and(|max| self.attempts >= max))
    }

    /// How many `failed` acks redeliver: none on a final delivery.
    pub(crate) fn retry_limit(&self, view: &View<'_>, queue: &QueueView) -> u32 {
        self.final_delivery(view).map_or(u32::try_from(queue.retry_limit).unwrap_or(0), |_| 0)
    }

    /// Ends a batch before a message that is out of retries, and could not be given up because it was not the first.
    pub(crate) fn before_exhausted(
        &self,
        view: &View<'_>,
        queue: &QueueView,
        end: Offset,
    ) -> Offset {
        let (limit, second) =
            (u32::try_from(queue.retry_limit).unwrap_or(0), Offset(self.wanted().0 + 1));
        if self.failures.is_none() && self.retries <= limit || view.holds_exhausted() {
            return end;
        }
        let mut exhausted = self
            .failure_counts()
            .ranges()
            .iter()
            .filter(|it| it.count > limit && it.last >= second);
        // Without counts, it is not known which message has failed.
        let unknown = self.failures.is_none().then_some(second);
        exhausted.next().map(|it| it.first.max(second)).or(unknown).map_or(end, |it| it.min(end))
    }

    /// The `failed` acks that a message had before the call that `decision` settles.
    pub(crate) fn failures_of(&self, offset: Offset, decision: &AckDecision) -> u32 {
        // A call that gives up the blocking message moves the cursor without completing anything.
        let first_dead = decision.dead.first().map(|(offset, _)| *offset);
        let completes = decision.committed > self.committed() && first_dead != Some(self.wanted());
        earlier_failures(self.failure_counts(), self.retries, completes, offset)
    }

    /// Stores the failures of a settlement, after the cursor has moved. Returns whether it has any.
    pub(super) fn record_failures(&mut self, view: &View<'_>, settlement: &Settlement) -> bool {
        if settlement.waits_for_disk {
            self.retry.final_delivery = None;
        }
        if settlement.counts.is_empty() && settlement.last.is_none() {
            // Without counts, the cursor's own would pass on to the next message.
            if settlement.rejects_removed && self.failure_counts().is_empty() {
                self.retries = 0;
            }
            return false;
        }
        // The wait of a message that retention has removed must not pass on to this one.
        self.retry.not_before = self.progress().not_before(view.log(self).first(self.wanted()));
        let conflated = self.lease.filter(|lease| lease.conflated).and(settlement.last.as_ref());
        let failures = Arc::make_mut(self.failures.get_or_insert_default());
        if let Some(last) = conflated {
            // Older messages are superseded, and are never delivered again.
            *failures = failures.rest_from(last.offset).unwrap_or_default();
        }
        failures.counts = failures.counts.with(settlement.counts.iter().copied());
        failures.last = settlement.last.clone().or(failures.last.take());
        if failures.counts.is_empty() {
            self.retries = 0;
        }
        if settlement.held().is_some() {
            self.retry.final_delivery = None;
        }
        true
    }

    /// A message has been settled alone.
    pub(super) fn forget_failures_of(&mut self, offset: Offset) {
        self.retry.final_delivery.take_if(|it| *it == offset);
        if let Some(mut failures) = self.failures.as_deref().cloned() {
            failures.counts = failures.counts.with([(offset, 0)]);
            if failures.last.take_if(|last| last.offset == offset).is_some() {
                self.retry.not_before = None;
            }
            self.failures = failures.rest_from(self.wanted()).map(Arc::new);
        }
        self.retries = self.failure_counts().of(self.wanted());
    }

    /// Call it before a message is given up. Its dead letter counts the failures before its last delivery, so if that delivery
    /// has failed too, the failure is taken back.
    pub(super) fn uncount_last_failure(&mut self, offset: Offset) {
        let has_failed = match self.last_failure() {
            Some(last) if last.lacks_handler => false,
            Some(last) => last.attempt >= self.attempts && !last.error.starts_with(MAX_DELIVERIES),
            None => self.retries >= self.attempts,
        };
        if !has_failed {
            return;
        }
        self.retries = self.retries.saturating_sub(1);
        if let Some(count) = self.failure_counts().of(offset).checked_sub(1) {
            let failures = Arc::make_mut(self.failures.get_or_insert_default());
            failures.counts = failures.counts.with([(offset, count)]);
        }
    }

    /// The error of a message that has reached `maxDeliveries`, with its consumer's last error.
    pub(crate) fn exhaustion_error(&self, offset: Offset) -> String {
        let reason = format!("{MAX_DELIVERIES}: not completed after {} deliveries", self.attempts);
        let last = self.last_failure().filter(|last| last.offset == offset);
        let mut own = last.map_or("", |last| &last.error);
        // A message that was held has such an error already.
        if own.starts_with(MAX_DELIVERIES) {
            own = own.split_once(EARLIER).map_or("", |(_, own)| own);
        }
        if own.is_empty() { reason } else { format!("{reason}{EARLIER}{own}") }
    }

    /// Replaces the last failure, and keeps the counts.
    pub(super) fn set_last_failure(&mut self, failure: Failure) {
        Arc::make_mut(self.failures.get_or_insert_default()).last = Some(failure);
    }
}
