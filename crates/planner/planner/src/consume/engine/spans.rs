//! Tells the limits and the ready lists about the spans that the cursors split off and remove.

use queen_planner_ingest::consume::Start;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{NO_END, State};

use super::Engine;
use crate::ack::Reason;
use crate::consume::{CursorKey, CursorParts, EngineGroup, PartKey, View, cursor_key};

impl Engine {
    /// Whether a group has open spans in a partition, so that its cursor is not one position.
    pub fn has_spans(&self, state: &State, key: (PartitionId, EngineGroup)) -> bool {
        self.cursors.has_spans(state, key, &self.groups.get(key.1).name)
    }

    /// Whether a group has partitions that only a pop which shares them can take.
    pub fn has_shared_partitions(&self, group: EngineGroup) -> bool {
        self.readiness.has_shared(group)
    }

    /// Loads a cursor for a claim or an ack. In an unordered partition, the deliveries from the
    /// time when it was ordered become spans.
    #[inline]
    pub(super) fn load_converted(
        &mut self,
        view: &View<'_>,
        start: Start,
        now: Micros,
    ) -> Option<&CursorParts> {
        let key = cursor_key(view.key);
        self.load_for((view.state, Some(view)), key, start)?;
        if !view.is_unordered() {
            return self.end_expired(key, now);
        }
        let cuts = self.end_expired(key, now)?.head.cuts_after_deliveries();
        if !cuts.is_empty() {
            self.split(view, &cuts);
            self.close_settled(view, cuts);
            self.offer_rest(view.state, view.key);
        }
        self.cursors.of(key)
    }

    pub(super) fn split(&mut self, view: &View<'_>, cuts: &[Offset]) {
        for &cut in cuts {
            let Some(split) = self.cursors.split(view, cut) else { continue };
            if split.has_moved_lease {
                self.throttles.move_claim(split.rest, cut);
            }
            self.span_changed(split.rest);
        }
    }

    /// Makes the claimed messages below `cut` a span of their own, to which `view` then refers.
    pub(super) fn split_claim(&mut self, view: &mut View<'_>, cut: Offset) {
        if self.cursors.split_claim(view, cut) {
            self.throttles.move_claim(view.key, cut);
            let rest = std::mem::replace(&mut view.key.2, cut);
            self.close_settled(view, [rest]);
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
            if self.cursors.close_if_settled(view, key) {
                self.span_changed(key);
            }
        }
    }

    /// Removes all spans of a loaded cursor, and their leases. Their jobs below `first` are passed.
    pub(super) fn clear_spans(&mut self, key: CursorKey, first: Offset, reason: Reason) {
        for span in self.cursors.keys_of(key).filter(|key| key.2 != NO_END) {
            self.cursors.move_to(span, first, reason);
            self.cursors.remove_span(span);
            self.span_changed(span);
        }
        self.cursors.reset_breaker(key);
        self.readiness.unshare(key);
    }

    /// Passes the jobs of the spans below `first`, and lets all others start anew.
    pub(super) fn skip_spans(&mut self, view: &View<'_>, first: Offset) {
        let key = cursor_key(view.key);
        for span in self.cursors.keys_of(key).filter(|key| key.2 != NO_END) {
            let next = self.cursors.get(span).map_or(first, |part| first.max(part.wanted()));
            self.cursors.move_to(span, next, Reason::Seek);
            self.cursors.close_if_settled(view, span);
            self.span_changed(span);
        }
        self.cursors.reset_breaker(key);
        self.offer_rest(view.state, view.key);
    }

    /// A part has lost its first job, for which it may have waited.
    fn span_changed(&mut self, key: PartKey) {
        self.readiness.end_wait(&mut self.cursors, key);
        self.mark_dirty(key);
    }
}
