//! The changes of a part that no ack makes: seeks, imports, cancellations, retries and holds.

use queen_model::{Failure, PassReason};
use queen_record::ids::{Micros, Offset};
use queen_state::Partition;

use super::leases::over;
use super::{Cursors, Part};
use crate::ack::Reason;
use crate::consume::{CursorKey, PartKey, View};

/// Where a cursor is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// This offset is read next.
    Next(Offset),
    /// Behind the newest message.
    End,
}

impl Place {
    /// The next offset. `row` is `None` for a partition that the current plan creates.
    pub(crate) fn offset_in(self, row: Option<&Partition>) -> Offset {
        match self {
            Self::Next(offset) => offset.max(row.map_or(Offset(0), Partition::log_start)),
            Self::End => row.map_or(Offset(0), Partition::next_offset),
        }
    }
}

impl Cursors {
    /// Ends a part's lease, puts it before `first` or at its end, and forgets every delivery.
    pub(crate) fn move_to(&mut self, key: PartKey, first: Offset, reason: Reason) {
        self.end_lease(key);
        let first = first.min(key.2).min(Offset(i64::MAX.cast_unsigned()));
        self.change(key, |part| part.move_to(first, reason));
    }

    /// Stores the text that a consumer has committed with its position.
    pub(crate) fn set_metadata(&mut self, key: PartKey, metadata: String) {
        self.change(key, |part| part.metadata = metadata);
    }

    /// Prepares a cursor for settling imported messages from `first` on.
    pub(crate) fn begin_import(&mut self, key: CursorKey, first: Offset, is_new: bool) {
        let Some(parts) = self.of_mut(key) else { return };
        if parts.head.cursor().since().is_some() {
            // Only the log knows the group's start, so every message may be pending.
            parts.head.move_to(parts.head.wanted(), Reason::BeforeStart);
        }
        // A partition that the current plan creates has had no delivery.
        if is_new && parts.head.wanted() < first {
            let span = parts.head.take_front(first);
            parts.insert(span);
        }
    }

    /// Records why the dead letter of a settled message is gone. Returns whether it did.
    pub(crate) fn relabel(&mut self, key: CursorKey, offset: Offset, reason: PassReason) -> bool {
        let parts = self.of_mut(key).filter(|parts| {
            parts.head.is_written() && (offset >= parts.head.wanted() || !parts.is_open(offset))
        });
        parts.map(|parts| parts.head.cursor.relabel(offset, reason)).is_some()
    }

    /// An open message is cancelled. Returns whether the part's row changes.
    pub(crate) fn cancel(&mut self, key: PartKey, offset: Offset) -> bool {
        let has_failed = self.change(key, |part| {
            // A pop that is reading it claims again.
            part.reserved = None;
            let has_failed = part.failures.is_some() || part.retry.final_delivery.is_some();
            if has_failed {
                part.forget_failures_of(offset);
            }
            has_failed
        });
        has_failed == Some(true)
    }

    /// Ends the wait or the hold of a part's message. Returns whether its row changes.
    pub(crate) fn retry_now(&mut self, key: PartKey) -> bool {
        let is_changed = self.change(key, |part| {
            let has_waited = part.retry.not_before.take().is_some();
            let was_final = part.retry.final_delivery.take().is_some();
            if let Some(mut failure) = part.last_failure().cloned() {
                failure.is_held = false;
                part.set_last_failure(failure);
            }
            part.allow_trial() || has_waited || was_final || part.failures.is_some()
        });
        is_changed == Some(true)
    }

    /// Takes the time of a retry from the stored row, after the state has moved it.
    pub(crate) fn reload_retry_time(&mut self, key: CursorKey, stored: &queen_state::Cursor) {
        if let Some(parts) = self.of_mut(key) {
            let end = parts.at(stored.wanted()).end;
            parts.change(end, |part| part.retry.not_before = stored.retry_state().not_before);
        }
    }

    pub(crate) fn clear_final_delivery(&mut self, key: PartKey) {
        if self.get(key).is_some_and(|part| part.retry.final_delivery.is_some()) {
            self.change(key, |part| part.retry.final_delivery = None);
        }
    }

    /// Keeps a message that has reached `maxDeliveries`: held by `failure`, or until `retry_at`.
    pub(crate) fn keep_exhausted(
        &mut self,
        key: PartKey,
        failure: Failure,
        retry_at: Option<Micros>,
    ) {
        self.change(key, |part| {
            part.set_last_failure(failure);
            part.retry.not_before = retry_at.or(part.retry.not_before);
            part.retry.final_delivery = None;
        });
    }

    /// Takes a message from its consumer, so that an operator can give it up. If that ends a lease,
    /// returns the time until which the consumer may still be working.
    pub(crate) fn seize(&mut self, view: &View<'_>, offset: Offset) -> Option<Micros> {
        let lease = self.change(view.key, |part| {
            part.uncount_last_failure(offset);
            let lease = part.lease.filter(|lease| lease.batch_end >= offset || view.conflates())?;
            part.note_incomplete_batch();
            Some(lease)
        })??;
        self.end_lease(view.key);
        Some(over(lease.expires))
    }

    /// Stores a wait that belongs to no message. Returns false if the part is gone.
    pub(crate) fn wait_until(&mut self, key: PartKey, until: Micros) -> bool {
        let wait = |part: &mut Part| {
            (part.attempt_offset, part.attempts, part.retry.not_before) = (None, 0, Some(until));
        };
        self.change(key, wait).is_some()
    }
}
