//! Splits the parts of a cursor into spans, and removes the spans that are settled.

use std::ops::Range;

use queen_record::ids::Offset;
use queen_state::{NO_END, Spans, State};

use super::span_set::SpanSet;
use super::{Cursors, Ends};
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
            None => self.stored_spans(state, key, group).is_some_and(|spans| spans.count() > 0),
        }
    }

    fn stored_spans<'s>(&self, state: &'s State, key: CursorKey, group: &str) -> Option<&'s Spans> {
        if !state.progress().has_spans() || self.is_deleted(key) {
            return None;
        }
        state.progress().spans(key.0, queue_of(state, key.0)?.group(group)?.number)
    }

    /// The ends of a cursor's spans that have an offset of a range, as stored and as planned.
    pub(crate) fn spans_in(
        &self,
        state: &State,
        (key, group): (CursorKey, &str),
        offsets: &Range<Offset>,
    ) -> Ends {
        let stored = self.stored_spans(state, key, group).into_iter();
        let stored = stored.flat_map(|spans| spans.overlapping(offsets.clone())).map(|it| it.0);
        let loaded = self.of(key).into_iter().flat_map(|parts| parts.spans_in(offsets.clone()));
        stored.chain(loaded.map(|span| span.end)).collect()
    }

    /// Makes the front of a part a span that ends at `cut`. A pop that is reading it claims again.
    pub(crate) fn split(&mut self, view: &View<'_>, cut: Offset) -> Option<Split> {
        let (id, group, _) = view.key;
        let parts = self.of_mut((id, group))?;
        let rest = (id, group, parts.split(view, cut)?);
        let is_rest_leased = parts.get(rest.2).is_some_and(|part| part.lease.is_some());
        parts.change(cut, |span| span.reserved = None)?;
        // A lease on both sides is about to end.
        let moved = parts.get(cut)?.lease.filter(|_| !is_rest_leased);
        if let Some(lease) = &moved {
            self.leases.remove(rest, lease);
            self.leases.insert((id, group, cut), lease);
        }
        Some(Split { rest, has_moved_lease: moved.is_some() })
    }

    /// Makes the claimed messages below `cut` a span of their own. Returns false for a span that
    /// stays whole, for lack of room.
    pub(crate) fn split_claim(&mut self, view: &View<'_>, cut: Offset) -> bool {
        let key = view.key;
        let is_split = self.of_mut(cursor_key(key)).filter(|_| cut < key.2).is_some_and(|parts| {
            (key.2 == NO_END || parts.intake(view).room() > 0) && parts.split(view, cut).is_some()
        });
        if is_split {
            self.mark_dirty(key);
        }
        is_split
    }

    /// Removes a span that has neither a job left nor a holder. Returns whether it did.
    pub(crate) fn close_if_settled(&mut self, view: &View<'_>, key: PartKey) -> bool {
        let Some(parts) = self.of_mut(cursor_key(key)) else { return false };
        let Some(span) = parts.get(key.2).filter(|span| !span.is_taken()) else { return false };
        let is_settled = span.wanted() >= key.2 || view.log(span).first(span.wanted()) >= key.2;
        if !is_settled {
            parts.change_set(|set| set.mark_checked(key.2));
            return false;
        }
        if span.wanted() < key.2 {
            parts.change(key.2, |span| span.step(view, Step::Skip(key.2)));
        }
        parts.remove(key.2);
        true
    }

    pub(crate) fn remove_span(&mut self, key: PartKey) {
        self.of_mut(cursor_key(key)).into_iter().for_each(|parts| parts.remove(key.2));
    }

    pub(crate) fn reset_breaker(&mut self, key: CursorKey) {
        self.of_mut(key).into_iter().for_each(|parts| parts.change_set(SpanSet::reset_breaker));
    }
}
