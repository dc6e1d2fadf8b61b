//! Moves cursors without an ack: seeks, the positions of a transaction, and imports.

use std::ops::Range;

use queen_model::{DeliveryEffect, Effect};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::{Offset, PartitionId, QueueId};
use queen_state::State;

use super::Engine;
use crate::ack::Reason;
use crate::consume::holds::has_read_up_to;
use crate::consume::{CursorKey, EngineGroup, Place, head};

impl Engine {
    /// Moves a group's cursor and ends its lease. The messages that it passes count as skipped.
    ///
    /// The partition may be created by this plan. A place below the oldest message is that message.
    /// A seek past an open unordered job goes forward, so the later jobs that have ended stay so.
    pub fn seek_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        place: Place,
    ) {
        let first = place.offset_in(state.partition(key.0));
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::All));
        match found.filter(|(view, parts)| parts.is_among_open_jobs(view, first)) {
            Some((view, _)) => self.skip_spans(&view, first),
            None => self.put_cursor(state, key, route, place, None, Reason::Seek),
        }
    }

    /// Whether a job is open, and a seek to `first` leaves it in its place. That seek neither passes
    /// it, nor goes back to a job that has ended before the partition's oldest open one.
    ///
    /// Call it right before the cursor moves.
    pub fn stays_open(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        first: Offset,
        job: Offset,
    ) -> bool {
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::All));
        found.is_some_and(|(view, parts)| {
            let oldest = parts.oldest();
            let goes_back = view.log(oldest).first(first) < oldest.wanted();
            let is_open = parts.is_open(job) && view.log(parts.at(job)).skip(job).is_none();
            is_open && first <= job && !goes_back
        })
    }

    /// Like [`Engine::seek_cursor`], for a consumer's commit. That completes the messages since its
    /// last position, unless they may include some that it never read.
    pub fn commit_position(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        (next, note): (Offset, Option<String>),
    ) {
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::All));
        let has_read = found.is_some_and(|(view, parts)| has_read_up_to(&view, &parts.head, next));
        let reason = if has_read { Reason::Completed } else { Reason::Unknown };
        self.put_cursor(state, key, route, Place::Next(next), note, reason);
    }

    /// Counts the messages that a consumer completes by committing the position `next`. Call it
    /// right before the cursor moves.
    pub fn count_commit(&mut self, state: &State, key: (PartitionId, EngineGroup), next: Offset) {
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::All));
        let Some((view, parts)) = found else { return };
        let log = view.log(&parts.head);
        let completed = log.count(log.first(parts.head.wanted())..next.min(view.row.next_offset()));
        self.flows.count(&view, 0, completed);
    }

    /// Puts a cursor behind imported messages. An export does not say how they ended.
    pub fn pass_imported(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        next: Offset,
    ) {
        self.put_cursor(state, key, route, Place::Next(next), None, Reason::Unknown);
    }

    /// Gives a group a cursor before the oldest message, unless it has one. The partition may be
    /// made by this same plan.
    pub fn ensure_cursor(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
    ) {
        self.load_or_create(state, key, route, Start::All);
        if self.cursors.of(key).is_some_and(|parts| parts.head.is_written()) {
            return self.unload_if_idle(head(key));
        }
        self.mark_dirty(head(key));
        self.offer_rest(state, head(key));
    }

    /// Settles messages that this plan imports. The open ones before them become spans. The
    /// partition may be made by this same plan.
    pub fn settle_imported(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        route: QueueId,
        offsets: Range<Offset>,
    ) {
        self.load_or_create(state, key, route, Start::Stored);
        let view = self.view(state, head(key));
        self.cursors.begin_import(key, offsets.start, view.is_none());
        if let Some((view, part)) = view.zip(self.cursors.get(head(key))) {
            let mut cuts = part.cuts_after_deliveries();
            cuts.push(offsets.start);
            part.complete_cuts(&mut cuts);
            self.split(&view, &cuts);
            self.close_settled(&view, cuts);
        }
        let next =
            self.cursors.get(head(key)).map_or(offsets.end, |it| offsets.end.max(it.wanted()));
        self.cursors.move_to(head(key), next, Reason::Unknown);
        self.mark_dirty(head(key));
    }

    /// Restricts a message that this plan has appended to one group.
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

    fn put_cursor(
        &mut self,
        state: &State,
        key: CursorKey,
        route: QueueId,
        place: Place,
        note: Option<String>,
        reason: Reason,
    ) {
        let first = place.offset_in(state.partition(key.0));
        self.load_or_create(state, key, route, Start::All);
        self.clear_spans(key, first, reason);
        let key = head(key);
        self.readiness.end_wait(&mut self.cursors, key);
        self.readiness.forget_finding(key);
        self.cursors.move_to(key, first, reason);
        if let Some(note) = note {
            self.cursors.set_metadata(key, note);
        }
        self.mark_dirty(key);
        self.offer_rest(state, key);
    }

    /// Loads a cursor, also in a partition that the current plan creates.
    fn load_or_create(&mut self, state: &State, key: CursorKey, route: QueueId, start: Start) {
        if self.load_cursor(state, key, start).is_none() {
            self.cursors.create(key, route);
        }
    }
}
