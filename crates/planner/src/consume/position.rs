//! Moving a group's cursor by hand: seeks, and the positions of a transaction. Also messages that only one group receives.

use std::ops::Range;
use std::sync::Arc;

use queen_model::{DeliveryEffect, Effect, ExtensionEffect, PassedRange};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};
use queen_state::State;

use super::cursor::Cursor;
use super::part::Part;
use super::{CursorKey, CursorParts, Engine, EngineGroup, Start, cursor_key, head, queue_of};
use crate::ack::Reason;
use crate::draft::{Draft, Route};

/// Adds the effect that records a range.
pub fn add_passed(
    draft: &mut Draft<'_>,
    (route, id): (QueueId, PartitionId),
    group: Arc<str>,
    range: PassedRange,
) {
    let bytes = 40 + group.len();
    draft.add(
        ExtensionEffect::CursorPassed { id, group, range }.into(),
        Route::Partition(route, id),
        bytes,
    );
}

/// Where a cursor is put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// This offset is read next.
    Next(Offset),
    /// Behind the newest message.
    End,
}

impl Engine {
    /// Moves a group's cursor and ends its lease. The messages that it passes count as skipped.
    ///
    /// The partition may be created by this plan. A place below the oldest message is that message.
    pub fn seek_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        place: Place,
        _now: Micros,
    ) {
        self.put_cursor(state, (key, route), (place, None), Reason::Seek);
    }

    /// Like [`Engine::seek_cursor`], for a consumer's commit. That completes the messages since its
    /// last position, unless they may include some that it never read.
    #[doc(hidden)]
    pub fn commit_position(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        (next, note): (Offset, Option<String>),
    ) {
        let has_read = self.has_read_up_to(state, key, next) == Some(true);
        let reason = if has_read { Reason::Completed } else { Reason::Unknown };
        self.put_cursor(state, (key, route), (Place::Next(next), note), reason);
    }

    /// `None` without an earlier position: the consumer may have started anywhere.
    fn has_read_up_to(&mut self, state: &State, key: CursorKey, next: Offset) -> Option<bool> {
        let (id, row) = (key.0, state.partition(key.0)?);
        let parts = self.load_parts(state, key, Start::All, None)?;
        let first = parts.head.is_written().then_some(parts.head.wanted().max(row.log_start()))?;
        let group = queue_of(state, id)?.group(&self.groups.get(key.1).name)?;
        let selection = state.selection(id, &group.name);
        let is_evaluated = selection.is_none_or(|it| it.unevaluated(first..next).is_empty());
        // Without any range, a lookup would take such messages for ones that the start has skipped.
        let may_precede_start = state.passed(id, group.number).is_empty()
            && group.start_time().is_some_and(|start| !row.is_all_since(start));
        Some(next <= row.next_offset() && is_evaluated && !may_precede_start)
    }

    /// Puts a cursor behind imported messages. An export does not say how they ended.
    #[doc(hidden)]
    pub fn pass_imported(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        next: Offset,
    ) {
        self.put_cursor(state, (key, route), (Place::Next(next), None), Reason::Unknown);
    }

    /// Gives a group a cursor before the oldest message, unless it has one. The partition may be
    /// made by this same plan.
    pub fn ensure_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
    ) {
        let key = head(key);
        match self.load_part(state, key, Start::All) {
            Some(part) if part.is_written() => return self.unload_if_idle(key),
            Some(_) => {}
            None => self
                .parts
                .insert(cursor_key(key), CursorParts::new(Part::new(route, Cursor::default()))),
        }
        self.mark_dirty(key);
        self.offer_rest(state, key);
    }

    /// Settles messages that this plan imports. The open ones before them become spans. The
    /// partition may be made by this same plan.
    #[doc(hidden)]
    pub fn settle_imported(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        offsets: Range<Offset>,
    ) {
        if self.load_parts(state, key, Start::Stored, None).is_none() {
            self.parts.insert(key, CursorParts::new(Part::new(route, Cursor::default())));
        }
        let view = self.view(state, head(key));
        let Some(parts) = self.parts.of_mut(key) else { return };
        if parts.head.cursor().since().is_some() {
            // Only the log knows the group's start, so every message may be pending.
            parts.head.move_to(parts.head.wanted(), Reason::BeforeStart);
        }
        if let Some(view) = view {
            let mut cuts = parts.head.cuts_after_deliveries();
            cuts.push(offsets.start);
            parts.head.complete_cuts(&mut cuts);
            self.split(&view, &cuts);
            self.close_settled(&view, cuts);
        } else if parts.head.wanted() < offsets.start {
            let span = parts.head.take_front(offsets.start);
            parts.insert(span);
        }
        self.end_lease(head(key));
        if let Some(head) = self.parts.get_mut(head(key)) {
            head.move_to(offsets.end.max(head.wanted()), Reason::Unknown);
        }
        self.mark_dirty(head(key));
    }

    pub(crate) fn put_cursor(
        &mut self,
        state: &State,
        (key, route): (CursorKey, QueueId),
        (place, note): (Place, Option<String>),
        reason: Reason,
    ) {
        let key = head(key);
        let row = state.partition(key.0);
        let first = match place {
            Place::Next(offset) => {
                offset.max(row.map_or(Offset(0), queen_state::Partition::log_start))
            }
            Place::End => row.map_or(Offset(0), queen_state::Partition::next_offset),
        };
        if self.load_part(state, key, Start::All).is_none() {
            self.parts
                .insert(cursor_key(key), CursorParts::new(Part::new(route, Cursor::default())));
        }
        self.clear_spans(cursor_key(key), first, reason);
        self.end_lease(key);
        self.waits.remove(key);
        self.groups.get_mut(key.1).forget_finding(key.0);
        if let Some(part) = self.parts.get_mut(key) {
            part.move_to(first.min(Offset(i64::MAX.cast_unsigned())), reason);
            part.metadata = note.unwrap_or_else(|| std::mem::take(&mut part.metadata));
        }
        self.mark_dirty(key);
        self.offer_rest(state, key);
    }

    /// Restricts a message that this plan has appended to one group. Needs cluster version 7.
    pub fn address(
        &mut self,
        draft: &mut Draft<'_>,
        plan: u64,
        route: QueueId,
        (id, offset): (PartitionId, Offset),
        group: &str,
    ) {
        self.withhold(plan, id);
        let effect = DeliveryEffect::Address { id, offset, group: group.to_owned() };
        draft.add(Effect::Delivery(effect), Route::Partition(route, id), 32 + group.len());
    }

    /// Forgets a group's cursor: its next contact is a first one.
    pub fn forget_cursor(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (partition, group): (PartitionId, EngineGroup),
        plan: u64,
    ) {
        let key = head((partition, group));
        let Some(queue) = queue_of(state, partition) else { return };
        let name = self.groups.get(group).name.clone();
        self.offer_spans(state, (partition, group));
        self.clear_spans((partition, group), Offset(0), Reason::Seek);
        self.end_lease(key);
        self.waits.remove(key);
        let is_stored =
            queue.group(&name).is_some_and(|known| state.cursor(partition, known.number).is_some());
        if self.parts.delete(plan, (partition, group), is_stored) {
            let effect = Effect::CursorDelete { id: partition, group: name.to_string() };
            draft.add(effect, Route::Partition(queue.route, partition), 60 + name.len());
        }
        self.release_if_free(key);
        self.offer_rest(state, key);
    }
}
