//! Claims in unordered partitions, and the splitting and closing of spans.
//!
//! Each part is claimed by the same rule as an ordered partition. This only chooses the part:
//! a retry that is due, then a job that was given back, and then the head.

use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{Intake, NO_END, State, Stop};

use super::part::Part;
use super::spans::{CursorParts, Ends};
use super::view::View;
use super::{
    Claim, Claimant, CursorKey, Engine, EngineGroup, PartKey, Start, cursor_key, head, queue_of,
};
use crate::ack::{Reason, Step};

/// The spans of other partitions end without an event for this one.
const GROUP_FULL_RECHECK_SECONDS: i64 = 1;
/// No part ends here, so a wait with this key only offers its partition again.
const NO_PART: Offset = Offset(0);

impl Engine {
    /// Whether a group has open spans in a partition, so that its cursor is not one position.
    pub fn has_spans(&self, state: &State, key: (PartitionId, EngineGroup)) -> bool {
        match self.parts.of(key) {
            Some(parts) => parts.has_spans(),
            None => !self.stored_spans(state, key).is_empty(),
        }
    }

    fn stored_spans<'s>(
        &self,
        state: &'s State,
        key: CursorKey,
    ) -> &'s [(Offset, queen_state::Cursor)] {
        let find = || {
            let group = queue_of(state, key.0)?.group(&self.groups.get(key.1).name)?;
            state.spans(key.0, group.number).filter(|_| !self.parts.is_deleted(key))
        };
        state.has_spans().then(find).flatten().map_or(&[], |spans| spans.open())
    }

    /// Whether a group has partitions that only a pop which shares them can take.
    pub fn has_shared_partitions(&self, group: EngineGroup) -> bool {
        !self.groups.get(group).shared.is_empty()
    }

    /// A queue's `unorderedSpread` is applied. Once it is on, leased and waiting partitions may
    /// have jobs that can run.
    pub fn order_applied(&mut self, tenant: Tenant, queue: &str, is_unordered: bool) {
        for group in self.groups.of_queue(tenant, queue).to_vec() {
            let known = self.groups.get_mut(group);
            if !std::mem::replace(&mut known.is_unordered, is_unordered) && is_unordered {
                let name = known.name.clone();
                self.start_changed(tenant, queue, &name);
                for key in self.parts.taken(group) {
                    self.groups.wake(cursor_key(key));
                }
            }
        }
    }

    /// Loads a cursor for a claim or an ack. In an unordered partition, the deliveries from the
    /// time when it was ordered become spans.
    #[inline]
    pub(super) fn load_converted(
        &mut self,
        view: &View<'_>,
        start: Start,
        now: Micros,
    ) -> Option<&mut CursorParts> {
        let key = cursor_key(view.key);
        if !view.is_unordered() {
            return self.load_current_parts(view.state, key, start, now);
        }
        let cuts =
            self.load_current_parts(view.state, key, start, now)?.head.cuts_after_deliveries();
        if !cuts.is_empty() {
            self.split(view, &cuts);
            self.close_settled(view, cuts);
            self.offer_rest(view.state, view.key);
        }
        self.parts.of_mut(key)
    }

    /// Splits parts at these offsets. A pop that is reading one of them claims again.
    pub(super) fn split(&mut self, view: &View<'_>, cuts: &[Offset]) {
        let (id, group, _) = view.key;
        for &cut in cuts {
            let Some(parts) = self.parts.of_mut((id, group)) else { return };
            let Some(end) = parts.split(view, cut) else { continue };
            let (front, rest) = ((id, group, cut), (id, group, end));
            let is_rest_leased = parts.get(end).is_some_and(|part| part.lease.is_some());
            let Some(span) = parts.get_mut(cut) else { continue };
            span.reserved = None;
            // A lease on both sides is about to end.
            if let Some(lease) = span.lease.filter(|_| !is_rest_leased) {
                self.leases.remove(rest, &lease);
                self.leases.insert(front, &lease);
                self.throttles.move_claim(rest, cut);
            }
            self.waits.remove(rest);
            self.mark_dirty(rest);
        }
    }

    /// Makes the claimed messages below `cut` a span of their own, which `view` then refers to.
    /// A span without room for that stays whole.
    pub(super) fn split_claim(&mut self, view: &mut View<'_>, cut: Offset, now: Micros) {
        let key = view.key;
        let Some(parts) = self.parts.of_mut(cursor_key(key)).filter(|_| cut < key.2) else {
            return;
        };
        if (key.2 == NO_END || parts.intake(view, now).room() > 0)
            && parts.split(view, cut).is_some()
        {
            view.key.2 = cut;
            self.throttles.move_claim(key, cut);
            self.parts.mark_dirty(key);
            self.close_settled(view, [key.2]);
        }
    }

    /// Removes those of these spans that have neither a job left nor a holder.
    #[inline]
    pub(super) fn close_settled(
        &mut self,
        view: &View<'_>,
        ends: impl IntoIterator<Item = Offset>,
    ) {
        for end in ends.into_iter().filter(|end| *end != NO_END) {
            let key = (view.key.0, view.key.1, end);
            if let Some(span) = self.parts.get_mut(key).filter(|span| !span.is_taken())
                && (span.wanted() >= end || view.log(span).first(span.wanted()) >= end)
            {
                span.step(view, Step::Skip(end));
                self.remove_span(key);
            }
        }
    }

    fn remove_span(&mut self, key: PartKey) {
        if let Some(parts) = self.parts.of_mut(cursor_key(key)) {
            parts.remove(key.2);
        }
        self.waits.remove(key);
        self.mark_dirty(key);
    }

    /// Removes all spans of a loaded cursor, and their leases. Their jobs below `first` are passed.
    pub(super) fn clear_spans(&mut self, key: CursorKey, first: Offset, reason: Reason) {
        for key in self.parts.keys_of(key).filter(|key| key.2 != NO_END) {
            self.end_lease(key);
            if let Some(span) = self.parts.get_mut(key) {
                span.move_to(first.min(key.2), reason);
            }
            self.remove_span(key);
        }
        if let Some(parts) = self.parts.of_mut(key) {
            parts.reset_breaker();
        }
        self.groups.get_mut(key.1).shared.remove(&key.0);
    }

    /// Reserves one part of a loaded cursor, which `view` then refers to.
    pub(super) fn reserve_among_parts(
        &mut self,
        view: &mut View<'_>,
        claimant: &Claimant<'_>,
        (start, left): ((Start, bool), u32),
    ) -> Option<Claim> {
        let (key @ (id, group), now) = (cursor_key(view.key), claimant.now);
        let parts = self.parts.of(key)?;
        if !claimant.may_take(parts) {
            return None;
        }
        let is_free = |span: &&Part| {
            !span.is_taken() && self.waits.end_of((id, group, span.end)).is_none_or(|it| it <= now)
        };
        let (mut retries, mut others) = (Ends::new(), Ends::new());
        for span in parts.spans().filter(is_free) {
            if span.progress().is_retry(now) { &mut retries } else { &mut others }.push(span.end);
        }
        self.close_settled(view, retries.iter().chain(&others).copied());
        let intake = self.parts.of(key)?.intake(view, now);
        match intake.stop(view.is_unordered()) {
            None => others.push(NO_END),
            Some(Stop::Failing) => others.clear(),
            Some(Stop::GroupFull) => {
                self.waits
                    .insert((id, group, NO_PART), now.plus_seconds(GROUP_FULL_RECHECK_SECONDS));
            }
            Some(_) => {}
        }
        for end in retries.into_iter().chain(others) {
            view.key.2 = end;
            if let Some(readable) = self.readable(view, claimant, start) {
                return self.take(view, claimant, &readable, messages_max(&intake, left));
            }
        }
        None
    }

    /// Keeps a partition that a pop could not share for a pop that can.
    pub(super) fn set_aside_if_shared(&mut self, key: CursorKey) {
        let known = self.groups.get_mut(key.1);
        if self.parts.of(key).is_some_and(|parts| parts.has_spans() && parts.is_taken())
            && known.shared.insert(key.0)
            && known.has_sharing_pops
        {
            self.groups.wake(key);
        }
    }

    /// Offers a partition if a part of its loaded cursor may have a message below `end`.
    pub(super) fn offer_other_parts(&mut self, key: CursorKey, end: Offset) {
        let Some(parts) = self.parts.of(key) else { return };
        let may_be_ready = |part: &Part| {
            !part.is_taken()
                && part.wanted() < end
                && self.waits.end_of((key.0, key.1, part.end)).is_none()
        };
        let known = self.groups.get_mut(key.1);
        known.shared.remove(&key.0);
        if parts.find(may_be_ready).is_none() {
            return;
        }
        if !known.has_sharing_pops && parts.is_taken() {
            known.shared.insert(key.0);
        } else {
            self.list(key);
        }
    }

    /// Ends the waits of a cursor's spans, because their jobs may be gone.
    pub(super) fn offer_spans(&mut self, state: &State, key: CursorKey) {
        let stored = self.stored_spans(state, key).iter().map(|(end, _)| (key.0, key.1, *end));
        let spans = stored.chain(self.parts.keys_of(key).filter(|it| *it != head(key)));
        let mut has_spans = false;
        for span in spans {
            self.waits.remove(span);
            has_spans = true;
        }
        if has_spans {
            self.list(key);
        }
    }
}

/// While its jobs fail, a partition gives one to each claim.
pub(super) fn messages_max(intake: &Intake, wanted: u32) -> u32 {
    if intake.is_probing() { 1 } else { wanted }
}
