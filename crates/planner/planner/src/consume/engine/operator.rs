//! Retries and dead letters without an ack: an operator's, and those of `maxDeliveries`.

use queen_model::{PassReason, Refusal};
use queen_ops::consume::{NotUnblocked, Throttle, UnblockAction};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Draft;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{NO_END, State};

use super::Engine;
use crate::consume::settling::{
    Backoff, Exhaustion, GivenUp, blocker, can_give_up, has_failed_after, is_awaiting_retry,
    operator_error,
};
use crate::consume::{
    CursorKey, DeadMessage, EngineGroup, Exhausted, Part, PartKey, View, head, queue_of,
};

impl Engine {
    /// The message that an action applies to. The request has the expected offset, with which a leased message counts
    /// as blocking too, and the time of the last failure that its caller has seen. Changes nothing.
    ///
    /// # Errors
    /// The action does not apply.
    pub fn blocking_offset(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        request: (UnblockAction, Option<Offset>, Option<Micros>),
        now: Micros,
    ) -> Result<Offset, NotUnblocked> {
        let view = self.view(state, head(key)).ok_or(NotUnblocked::Missing)?;
        let is_delayed = matches!(self.throttle_of(state, key), Some(Throttle::KeyDelay(_)));
        let parts =
            self.load_current(state, key, Start::Stored, now).ok_or(NotUnblocked::Missing)?;
        let found = blocker(&view, parts, request, is_delayed, now);
        self.unload_if_idle(view.key);
        found
    }

    /// Ends the wait or the hold of a message that [`Engine::blocking_offset`] returned in this plan, and the delay of its key. Its
    /// counts stay, so a held message gets one more delivery.
    ///
    /// In an unordered partition it does so for every job that waits.
    pub fn retry_now(&mut self, state: &State, key: (PartitionId, EngineGroup), now: Micros) {
        self.retry_parts(state, key, now, |_, part| part.end == NO_END || part.lease.is_none());
    }

    /// Calls [`Engine::retry_now`] if the partition is held, or a message of it waits for a retry.
    /// The wait for a consumer that has lost its lease stays, because that one may still be working.
    pub fn retry_if_waiting(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        (now, failed_by): (Micros, Option<Micros>),
    ) -> bool {
        self.retry_parts(state, key, now, |view, part| {
            is_awaiting_retry(view, part, now) && !has_failed_after(part, failed_by)
        })
    }

    /// Returns whether any part was selected.
    fn retry_parts(
        &mut self,
        state: &State,
        key: CursorKey,
        now: Micros,
        is_selected: impl Fn(&View<'_>, &Part) -> bool,
    ) -> bool {
        let Some(view) = self.view(state, head(key)) else { return false };
        self.load_current(state, key, Start::Stored, now);
        let mut has_selected = false;
        for key in self.cursors.keys_of(key) {
            if self.cursors.get(key).is_some_and(|part| is_selected(&view, part)) {
                has_selected = true;
                if self.cursors.retry_now(key) {
                    self.mark_dirty(key);
                }
                self.readiness.end_wait(&mut self.cursors, key);
            }
        }
        self.unload_if_idle(view.key);
        if has_selected {
            self.end_key_delay(state, key.1, state.partition_name(view.row));
            self.offer_rest(state, view.key);
        }
        has_selected
    }

    /// Checks that [`Engine::dead_letter_now`] can settle a message without those before it.
    ///
    /// # Errors
    /// Too many messages are settled so.
    pub fn check_dead_letter(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        offset: Offset,
    ) -> Result<(), Refusal> {
        let Some(view) = self.view(state, head(key)) else { return Ok(()) };
        let parts = self.load_cursor(state, key, Start::Stored);
        let checked = parts.map_or(Ok(()), |parts| can_give_up(&view, &parts.head, offset));
        self.unload_if_idle(view.key);
        checked
    }

    /// Dead-letters a message that [`Engine::blocking_offset`] returned in this plan, unless [`Engine::check_dead_letter`] fails. A
    /// consumer that has it loses its lease, but may work until that would have expired, so the next message waits until then.
    pub fn dead_letter_now(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        key: (PartitionId, EngineGroup),
        (offset, message): (Offset, DeadMessage),
    ) {
        if self.check_dead_letter(state, key, offset).is_err() {
            return;
        }
        let key = self.load_part_at(state, key, offset, draft.now());
        let Some((view, part)) = self.view(state, key).zip(self.cursors.get(key)) else { return };
        let error = operator_error(&view, part);
        let busy_until = self.cursors.seize(&view, offset);
        if key.2 != NO_END {
            self.split(&view, &[offset]);
            self.close_settled(&view, [offset]);
        }
        self.give_up(&view, draft, offset, Some(message), error);
        if let Some(until) = busy_until.filter(|until| self.cursors.wait_until(key, *until)) {
            self.readiness.wait(&mut self.cursors, key, until);
        }
    }

    /// Dead-letters a message if it is still exhausted, or drops it if the queue keeps no dead letters, or holds its
    /// partition if the queue says so. Returns whether it did.
    pub fn dead_letter_exhausted(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        exhausted: &Exhausted,
        message: DeadMessage,
    ) -> bool {
        let (offset, now) = (exhausted.offset, draft.now());
        let Some(queue) = queue_of(state, exhausted.partition) else { return false };
        let key = (exhausted.partition, self.group(queue.tenant, &queue.name, &exhausted.group));
        let key = self.load_part_at(state, key, offset, now);
        self.letters.forget_exhausted(exhausted);
        let Some((view, part)) = self.view(state, key).zip(self.cursors.get(key)) else {
            return false;
        };
        let message = Some(message).filter(|_| queue.options.files_dead_letters());
        let backoff = Backoff { view: &view, default_delay_ms: self.default_retry_delay_ms };
        let retry_at =
            match Exhaustion::of(&view, part, offset, self.disk.can_give_up(message.as_ref())) {
                Exhaustion::Overtaken => {
                    self.unload_if_idle(key);
                    return false;
                }
                Exhaustion::Lapsed => {
                    self.cursors.clear_final_delivery(key);
                    self.mark_dirty(key);
                    self.unload_if_idle(key);
                    return false;
                }
                Exhaustion::GiveUp => {
                    self.give_up(&view, draft, offset, message, part.exhaustion_error(offset));
                    return true;
                }
                Exhaustion::Hold => None,
                Exhaustion::Retry => Some(backoff.after_exhaustion(draft, part)),
            };
        let rules = self.failure_rules(&view);
        self.cursors.keep_exhausted(key, rules.exhaustion(part, offset, now), retry_at);
        self.mark_dirty(key);
        match retry_at {
            Some(until) => self.readiness.wait(&mut self.cursors, key, until),
            None => self.letters.note_held(key, offset),
        }
        retry_at.is_none()
    }

    /// Records with a group's cursor why the dead letter of a message is gone.
    pub fn letter_removed(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        offset: Offset,
        reason: PassReason,
    ) {
        self.load_cursor(state, key, Start::Stored);
        if self.cursors.relabel(key, offset, reason) {
            self.mark_dirty(head(key));
        }
        self.unload_if_idle(head(key));
    }

    /// Loads a cursor, and returns the key of the part that has a message, or else of its head.
    pub(super) fn load_part_at(
        &mut self,
        state: &State,
        key: CursorKey,
        offset: Offset,
        now: Micros,
    ) -> PartKey {
        let parts = self.load_current(state, key, Start::Stored, now);
        let part = parts.map(|parts| parts.at(offset)).filter(|part| part.wanted() <= offset);
        part.map_or(head(key), |part| (key.0, key.1, part.end))
    }

    pub(super) fn queue_if_final(&mut self, key: PartKey) {
        if let Some(part) = self.cursors.get(key) {
            self.letters.queue_if_final(key, self.groups.get(key.1), part);
        }
    }

    fn give_up(
        &mut self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        offset: Offset,
        message: Option<DeadMessage>,
        error: String,
    ) {
        let Some(part) = self.cursors.get(view.key) else { return };
        let GivenUp { call, facts, settlement } = GivenUp::new(view, part, offset, message, error);
        self.settle(view, draft, &call, &facts, &settlement);
    }
}
