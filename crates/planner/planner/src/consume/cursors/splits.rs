//! Splits the parts of a cursor into spans, and removes the spans that are settled.

use queen_record::ids::{Micros, Offset};
use queen_state::{NO_END, State};

use super::Cursors;
use crate::ack::Step;
use crate::consume::{CursorKey, PartKey, View, cursor_key, queue_of};

/// The result of a split.
pub(crate) struct Split {
    /// The part behind the new span.
    pub(crate) rest: PartKey,
    /// Whether the lease of that part now belongs to the new span.
    pub(crate) has_moved_lease: bool,
}

impl Cursors {
    /// Whether a cursor has open spans, whether or not it is loaded.
    pub(crate) fn has_spans(&self, state: &State, key: CursorKey, group: &str) -> bool {
        match self.of(key) {
            Some(parts) => parts.has_spans(),
            None => self.stored_spans(state, key, group).next().is_some(),
        }
    }

    /// The keys of the spans that the state has for a cursor.
    pub(crate) fn stored_spans<'s>(
        &self,
        state: &'s State,
        key: CursorKey,
        group: &str,
    ) -> impl Iterator<Item = PartKey> + use<'s> {
        let find = || {
            let group = queue_of(state, key.0)?.group(group)?;
            state.progress().spans(key.0, group.number).filter(|_| !self.is_deleted(key))
        };
        let open =
            state.progress().has_spans().then(find).flatten().map_or(&[][..], |spans| spans.open());
        open.iter().map(move |(end, _)| (key.0, key.1, *end))
    }

    /// Makes the front of a part a span that ends at `cut`. A pop that is reading it claims again.
    pub(crate) fn split(&mut self, view: &View<'_>, cut: Offset) -> Option<Split> {
        let (id, group, _) = view.key;
        let parts = self.of_mut((id, group))?;
        let rest = (id, group, parts.split(view, cut)?);
        let is_rest_leased = parts.get(rest.2).is_some_and(|part| part.lease.is_some());
        let span = parts.get_mut(cut)?;
        span.reserved = None;
        // A lease on both sides is about to end.
        let moved = span.lease.filter(|_| !is_rest_leased);
        if let Some(lease) = &moved {
            self.leases.remove(rest, lease);
            self.leases.insert((id, group, cut), lease);
        }
        Some(Split { rest, has_moved_lease: moved.is_some() })
    }

    /// Makes the claimed messages below `cut` a span of their own. Returns false for a span that
    /// stays whole, for lack of room.
    pub(crate) fn split_claim(&mut self, view: &View<'_>, cut: Offset, now: Micros) -> bool {
        let key = view.key;
        let is_split = self.of_mut(cursor_key(key)).filter(|_| cut < key.2).is_some_and(|parts| {
            (key.2 == NO_END || parts.intake(view, now).room() > 0)
                && parts.split(view, cut).is_some()
        });
        if is_split {
            self.mark_dirty(key);
        }
        is_split
    }

    /// Removes a span that has neither a job left nor a holder. Returns whether it did.
    pub(crate) fn close_if_settled(&mut self, view: &View<'_>, key: PartKey) -> bool {
        let Some(span) = self.get_mut(key).filter(|span| !span.is_taken()) else { return false };
        let is_settled = span.wanted() >= key.2 || view.log(span).first(span.wanted()) >= key.2;
        if is_settled {
            span.step(view, Step::Skip(key.2));
            self.remove_span(key);
        }
        is_settled
    }

    pub(crate) fn remove_span(&mut self, key: PartKey) {
        self.of_mut(cursor_key(key)).into_iter().for_each(|parts| parts.remove(key.2));
    }

    pub(crate) fn reset_breaker(&mut self, key: CursorKey) {
        self.of_mut(key).into_iter().for_each(super::CursorParts::reset_breaker);
    }
}
