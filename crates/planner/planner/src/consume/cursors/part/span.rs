//! A part as a span: how it is split off, loaded and written.

use std::sync::Arc;

use queen_model::{Lease, Span, Trial};
use queen_record::ids::{Offset, PartitionId, QueueId};
use queen_state::NO_END;

use super::{Cursor, Part, View};
use crate::consume::Ends;

impl Part {
    pub(in super::super) fn of_span(
        route: QueueId,
        end: Offset,
        stored: &queen_state::Cursor,
    ) -> Self {
        let cursor = Cursor::stored(stored.wanted(), None);
        Self { end, ..Self::stored(PartitionId(0), route, stored, cursor) }
    }

    pub(in super::super) fn to_span(&self) -> Span {
        debug_assert!(self.cursor.settled().is_empty(), "a span is split around settled messages");
        let mut span = Span::default();
        (span.first, span.end, span.lease) = (self.wanted(), self.end, self.lease);
        (span.attempt_offset, span.attempts) = (self.attempt_offset, self.attempts);
        (span.retries, span.retry) = (self.retries, self.retry);
        (span.failures, span.holder) = (self.failures.clone(), self.holder.clone());
        span
    }

    /// Moves what a span has consumed and passed to this head.
    pub(in super::super) fn take_counts_of(&mut self, span: &mut Self) {
        self.consumed += std::mem::take(&mut span.consumed);
        self.cursor.take_passed_of(&mut span.cursor);
    }

    #[inline]
    pub(in super::super) fn is_trial(&self) -> bool {
        self.retry.trial.is_some() || self.reserved.is_some_and(|it| it.is_trial)
    }

    /// The job of a span whose lease has no other.
    pub(crate) fn only_job(&self) -> Option<Offset> {
        let job = self.lease.filter(|lease| self.end != NO_END && !lease.conflated)?.batch_end;
        (self.lease_low == job && self.wanted() <= job).then_some(job)
    }

    /// Lets a trial be delivered once more. Returns whether its row changes.
    pub(in super::super) fn allow_trial(&mut self) -> bool {
        let is_spent = self.retry.trial == Some(Trial::Spent);
        if is_spent {
            self.retry.trial = Some(Trial::Allowed);
        }
        is_spent
    }

    /// Where to split a head so that none of its deliveries keeps another message waiting.
    pub(crate) fn cuts_after_deliveries(&self) -> Ends {
        let mut cuts = Ends::new();
        let is_splittable = |lease: Lease| !lease.conflated && lease.batch_end >= self.wanted();
        if self.reserved.is_some() || !self.lease.is_none_or(is_splittable) {
            return cuts;
        }
        let leased = self.lease.map(|lease| lease.batch_end);
        let blocker = self.last_failure().map(|last| last.offset).or(self.retry.final_delivery);
        let failed = self.failure_counts().ranges().iter().rfind(|range| range.count > 0);
        let failed = failed.map(|range| range.last);
        let delayed = (self.retry.delays > 0).then_some(self.retry.delayed);
        let last = self.retry.redeliver_until.max(self.attempt_offset).max(failed).max(delayed);
        if leased.or(blocker).or(last).is_some() {
            cuts.extend([leased, blocker, last].into_iter().flatten().map(|it| Offset(it.0 + 1)));
            cuts.extend(blocker.filter(|offset| Some(*offset) > leased));
            cuts.retain(|cut| Some(*cut) > leased);
            self.complete_cuts(&mut cuts);
        }
        cuts
    }

    /// Sorts cuts, and drops those outside the part. A span cannot store that a message was settled
    /// alone, so each such message is cut out.
    pub(crate) fn complete_cuts(&self, cuts: &mut Ends) {
        let Some(last) = cuts.iter().copied().max() else { return };
        let settled = self.cursor.settled().iter().take_while(|range| range.first < last);
        cuts.extend(settled.flat_map(|range| [range.first, Offset(range.first.0 + 1)]));
        cuts.retain(|cut| self.wanted() < *cut && *cut < self.end);
        cuts.sort_unstable();
        cuts.dedup();
    }

    /// Returns the messages below `cut` as a span, with their history and the reservation. A lease
    /// that covers messages on both sides is on both.
    pub(crate) fn split_before(&mut self, view: &View<'_>, cut: Offset) -> Self {
        let front = self.take_front(cut);
        if let Some(until) = self.progress().delivered_until()
            && self.attempt_offset.is_none()
        {
            // Further attempts and expiries may have been those of the first message alone.
            self.retry.expired_leases = self.retry.expired_leases.min(1);
            let next = view.log(self).first(cut);
            if next <= until {
                let attempts =
                    self.failure_counts().of(next).saturating_add(self.lease.is_some().into());
                (self.attempt_offset, self.attempts) = (Some(next), attempts.max(1));
            }
        }
        front
    }

    /// The same for a part whose messages from `cut` on have never been delivered.
    pub(in super::super) fn take_front(&mut self, cut: Offset) -> Self {
        debug_assert!(self.wanted() < cut && cut < self.end, "{cut} is outside the part");
        let last = Offset(cut.0 - 1);
        let waiting = self.last_failure().map(|last| last.offset).or(self.attempt_offset);
        let mut front = Self::new(self.route, self.cursor.split_before(cut));
        (front.end, front.reserved, front.retry) = (cut, self.reserved, self.retry);
        front.retry.redeliver_until = self.retry.redeliver_until.min(Some(last));
        front.retry.final_delivery.take_if(|offset| *offset >= cut);
        front.retry.not_before.take_if(|_| waiting >= Some(cut));
        if self.retry.delayed >= cut {
            (front.retry.delayed, front.retry.delays) = (Offset(0), 0);
        }
        if self.attempt_offset < Some(cut) {
            (front.attempt_offset, front.attempts) = (self.attempt_offset, self.attempts);
        }
        front.retries =
            self.failures.as_ref().map_or(self.retries, |it| it.counts.of(front.wanted()));
        front.failures = self.failures.as_ref().and_then(|all| all.before(cut)).map(Arc::new);
        front.lease = self.lease.map(|it| Lease { batch_end: it.batch_end.min(last), ..it });
        (front.lease_low, front.holder) = (self.lease_low, self.holder.clone());
        (front.keys, front.offsets) = (self.keys.clone(), self.offsets.clone());
        if self.lease.is_none_or(|lease| lease.batch_end < cut) {
            (self.lease, self.holder, self.keys, self.offsets) = (None, None, None, None);
        }
        self.forget_passed();
        // A cancel leaves a count of zero, which must not make a span a retry.
        for failures in [&mut front.failures, &mut self.failures] {
            failures.take_if(|all| {
                all.last.is_none() && all.counts.ranges().iter().all(|range| range.count == 0)
            });
        }
        front
    }
}
