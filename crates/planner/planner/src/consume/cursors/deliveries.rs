//! The changes of a part from a claim to its ack: reserve, lease or commit, and advance.

use std::sync::Arc;

use queen_model::{Lease, Released, Trial};
use queen_record::ids::{Micros, Offset};
use queen_state::NO_END;

use super::{CursorParts, Cursors, Part, Reservation, Slot};
use crate::ack::{Marker, Reason, Step};
use crate::consume::settling::{Acks, RECOGNISED_BELOW, Settlement};
use crate::consume::{Delivered, PartKey, View, cursor_key};

/// What a settlement has done to a part.
#[derive(Clone, Copy)]
pub(crate) struct Advanced {
    pub(crate) is_changed: bool,
    /// The number of messages that it has completed.
    pub(crate) completed: u64,
    /// The lease that it has ended.
    pub(crate) ended: Option<Lease>,
}

impl Cursors {
    /// Moves a cursor over the offsets below `end` that its group does not receive. If only the log
    /// could tell its start, it then starts at `first`. Returns whether it has skipped any.
    pub(crate) fn skip(&mut self, view: &View<'_>, end: Offset, first: Offset) -> bool {
        let has_moved = self.change(view.key, |part| {
            let has_moved = part.step(view, Step::Skip(end));
            if part.cursor().since().is_some() {
                part.step(view, Step::Pass(first, Reason::BeforeStart));
            }
            has_moved
        });
        has_moved == Some(true)
    }

    /// Reserves a part for a pop. `offsets` lists the claimed messages of a filtered group.
    pub(crate) fn reserve(
        &mut self,
        key: PartKey,
        reservation: Reservation,
        offsets: Option<Arc<[Offset]>>,
    ) -> Option<&Part> {
        let parts = self.of_mut(cursor_key(key))?;
        parts.change(key.2, |part| {
            debug_assert!(!part.is_taken(), "{key:?} has one holder");
            (part.reserved, part.offsets) = (Some(reservation), offsets);
        });
        parts.get(key.2)
    }

    /// Ends a part's reservation.
    pub(crate) fn unreserve(&mut self, key: PartKey) -> Option<(Reservation, &Part)> {
        let parts = self.of_mut(cursor_key(key))?;
        parts.change(key.2, |part| part.reserved.take())?.zip(parts.get(key.2))
    }

    /// The messages below `end` have waited for `windowBuffer`.
    pub(crate) fn open_window(&mut self, key: PartKey, end: Offset) {
        self.change(key, |part| part.cursor.open_window(end));
    }

    /// The job of a span is about to be leased as a trial.
    pub(crate) fn mark_trial(&mut self, key: PartKey) {
        if let Some(parts) = self.of_mut(cursor_key(key)) {
            parts.mark_trial(key.2, Trial::Allowed);
        }
    }

    /// Leases the delivered messages, and returns their attempt.
    pub(crate) fn lease(&mut self, view: &View<'_>, lease: Lease, delivered: &Delivered) -> u32 {
        let attempt = self.change(view.key, |part| {
            debug_assert!(part.lease.is_none() && lease.batch_end < part.end, "{:?}", view.key);
            let offsets = (delivered.first, lease.batch_end);
            let attempt = part.count_delivery(offsets, lease.conflated, view.max_deliveries());
            (part.lease, part.lease_low) = (Some(lease), delivered.first);
            part.keys = Some(Arc::from(&*delivered.hashes));
            part.retry.trial = part.retry.trial.and(Some(Trial::Spent));
            attempt
        });
        let Some(attempt) = attempt else { return 0 };
        self.leases.insert(view.key, &lease);
        // A lease that covers several parts is no message's final delivery (D2).
        if let &[first, .., last] = self.leased_by(lease.worker) {
            self.clear_final_delivery(first);
            self.clear_final_delivery(last);
        }
        attempt
    }

    /// Leases a part without a message, at the offset `first` that follows all of them.
    pub(crate) fn lease_quietly(&mut self, view: &View<'_>, first: Offset, lease: Lease) {
        let leased = self.change(view.key, |part| {
            part.step(view, Step::Skip(first));
            // If the group's start was unknown, it is here.
            part.step(view, Step::Pass(first, Reason::BeforeStart));
            (part.lease, part.lease_low) = (Some(lease), part.wanted());
        });
        leased.inspect(|()| self.leases.insert(view.key, &lease));
    }

    /// Completes the messages up to `last` at their delivery.
    pub(crate) fn commit(&mut self, view: &View<'_>, last: Offset) {
        let Some(parts) = self.of_mut(cursor_key(view.key)) else { return };
        let (next, took_room) = (Offset(last.0 + 1), parts.takes_room(view.key.2));
        let committed = parts.change(view.key.2, |part| {
            if view.is_conflating_pop {
                part.step(view, Step::Pass(last, Reason::Conflated));
            }
            part.step(view, Step::Pass(next, Reason::Completed));
            (part.retry.not_before, part.offsets) = (None, None);
        });
        committed.inspect(|()| parts.note_success(next, took_room));
    }

    /// Carries a settlement out, ends the lease if it says so, and stores the time of a retry.
    pub(crate) fn advance(
        &mut self,
        view: &View<'_>,
        settlement: &Settlement,
        retry_at: Option<Micros>,
    ) -> Option<Advanced> {
        let Slot { parts, rows_in_flight, .. } = self.slots.get_mut(&cursor_key(view.key))?;
        if settlement.is_parkable {
            parts.mark_trial(view.key.2, Trial::Spent);
        }
        if view.key.2 != NO_END && settlement.given_up().next().is_some() {
            parts.note_give_up(view, settlement, *rows_in_flight + 1);
        }
        let took_room = parts.takes_room(view.key.2);
        let (advanced, next) = parts.change(view.key.2, |part| {
            let advanced = advance(view, part, settlement);
            if let Some(until) = retry_at {
                // Where no failure is stored, this says which message waits.
                part.attempt_offset = part.attempt_offset.or(Some(part.wanted()));
                (part.retry.not_before, part.reserved) = (Some(until), None);
            }
            if advanced.ended.is_some() {
                (part.lease, part.keys, part.offsets, part.holder) = (None, None, None, None);
            }
            (advanced, part.wanted())
        })?;
        if advanced.completed > 0 {
            parts.note_success(next, took_room);
        }
        advanced.ended.inspect(|lease| self.leases.remove(view.key, lease));
        Some(advanced)
    }
}

impl CursorParts {
    /// Carries acks out on a copy of a cursor, so that a later call can be decided on that copy.
    pub(crate) fn preview(&mut self, view: &View<'_>, acks: &Acks) {
        for cut in &acks.cuts {
            self.split(view, *cut);
        }
        for piece in &acks.pieces {
            self.change(piece.offsets.end, |part| {
                if advance(view, part, &piece.settlement).ended.is_some() {
                    (part.lease, part.keys) = (None, None);
                }
            });
        }
    }
}

/// Carries a settlement out on a part that has no expired lease. A lease that ends stays on it.
fn advance(view: &View<'_>, part: &mut Part, settlement: &Settlement) -> Advanced {
    let decision = &settlement.decided.decision;
    let (before, retries) = (part.wanted(), part.retries);
    let (mut is_changed, mut completed) = (false, 0);
    for step in &settlement.decided.steps {
        let consumed = part.consumed;
        is_changed |= part.step(view, *step);
        if let Step::Pass(_, Reason::Completed) | Step::Alone(_, Reason::Completed) = step {
            completed += part.consumed - consumed;
        }
    }
    if part.lease.is_some() && part.wanted() > before && decision.marker != Some(Marker::Reset) {
        // The next message is in its own first delivery, unless it has failed before.
        let mut next = part.wanted();
        if view.is_cancelled(next) {
            let is_leased = |it: &Offset| part.lease.is_some_and(|lease| *it <= lease.batch_end);
            next = Some(view.log(part).first(next)).filter(is_leased).unwrap_or(next);
        }
        let attempts = part.failure_counts().of(next).saturating_add(1);
        (part.attempt_offset, part.attempts) = (Some(next), attempts);
    }
    part.retries = decision.retries;
    is_changed |= part.record_failures(view, settlement) || part.retries != retries;
    let Some(Lease { worker, batch_end: high, conflated, .. }) =
        part.lease.filter(|_| decision.release)
    else {
        return Advanced { is_changed, completed, ended: None };
    };
    if let Some(raises_attempt) = settlement.deferral {
        part.uncount_delivery();
        let first = if conflated { high } else { view.log(part).first(part.wanted()) };
        // A purge may have removed the whole batch.
        if raises_attempt && first <= high {
            part.count_delay(view, (first, conflated));
        }
    } else if part.note_incomplete_batch()
        && part.attempt_offset.is_none()
        && view.max_deliveries().is_some()
    {
        // The message at fault has been given up, so the rest stays one batch (D1).
        (part.attempt_offset, part.attempts) = (Some(part.wanted()), 1);
    }
    if decision.settled {
        let low = match &part.keys {
            // A conflated message has settled all those that it stands for.
            _ if conflated => before,
            Some(_) => part.lease_low,
            // The start of the batch is unknown after a restart. Earlier messages are settled too.
            None => Offset(part.lease_low.0.saturating_sub(RECOGNISED_BELOW)),
        };
        part.released = Some(Released { worker, low, high });
    }
    Advanced { is_changed: true, completed, ended: part.lease }
}
