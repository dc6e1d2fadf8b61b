//! What an operator can do to deliveries: pause them, and unblock a partition.
//!
//! Pauses are read from the applied state. The response to a pause is sent once it is applied, so it covers every later pop.

use queen_model::{Partitions, PauseScope, Refusal};
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{NO_END, State};

use super::groups::ANY;
use super::leases::over;
use super::letter::no_room;
use super::{
    DeadMessage, Engine, EngineGroup, Part, PartKey, Start, Throttle, View, cursor_key, head,
};
use crate::draft::Draft;

/// Waiting pops of one group that a resume wakes at most. Each later ack or push wakes another.
const WOKEN_MAX: usize = 1 << 16;

impl Engine {
    /// A resume is applied: offers the partitions of its scope again, and wakes their pops.
    pub fn pause_ended(&mut self, tenant: Tenant, queue: &str, scope: &PauseScope) {
        let partitions = scope.partitions();
        for group in self.groups.of_queue(tenant, queue).to_vec() {
            if scope.group.as_deref().is_some_and(|name| *name != *self.groups.get(group).name) {
                continue;
            }
            // Only the pause of a whole group leaves partitions in its ready list.
            if partitions == Partitions::All {
                // Its scheduler has the other ready partitions.
                let others = self.is_limited(group).then_some(ANY);
                let ready: Vec<_> =
                    self.groups.get(group).ready().take(WOKEN_MAX).chain(others).collect();
                for partition in ready {
                    self.groups.wake((partition, group));
                }
            }
            for key in self.waits.paused_in(group, &partitions) {
                self.waits.remove(key);
                self.offer(key);
            }
        }
    }

    /// The message that `action` applies to. With `expected`, a message that is leased counts as blocking too. Changes nothing.
    ///
    /// # Errors
    /// The action does not apply.
    pub fn blocking_offset(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        (action, expected): (UnblockAction, Option<Offset>),
        now: Micros,
    ) -> Result<Offset, NotUnblocked> {
        let view = self.view(state, head(key)).ok_or(NotUnblocked::Missing)?;
        let is_delayed = matches!(self.throttle_of(state, key), Some(Throttle::KeyDelay(_)));
        let parts =
            self.load_current_parts(state, key, Start::Stored, now).ok_or(NotUnblocked::Missing)?;
        let blocked = parts.iter().filter_map(|part| {
            let (log, progress, lease) = (view.log(part), part.progress(), part.lease);
            let first = log.first(part.wanted());
            let is_blocked = progress.failure(first).is_some()
                || progress.expired_leases(first, now) > 0
                || part.failures.is_none() && part.retries > 0 && first == part.wanted()
                || expected.is_some() && lease.is_some_and(|lease| lease.batch_end >= first)
                || action == UnblockAction::Retry
                    && (is_delayed || progress.not_before(first) > Some(now));
            let offset = log.blocker(&progress, view.conflates())?;
            (is_blocked && progress.since.is_none()).then_some((offset, part))
        });
        // Among spans: the expected job, or else the oldest that is held, that waits, or that runs.
        let chosen = blocked.min_by_key(|(offset, part)| {
            (expected != Some(*offset), part.held(&view).is_none(), part.lease.is_some())
        });
        let chosen = chosen.map(|(offset, part)| (offset, part.lease));
        self.unload_if_idle(head(key));
        match chosen.ok_or(NotUnblocked::NotBlocked)? {
            (offset, _) if expected.is_some_and(|expected| expected != offset) => {
                Err(NotUnblocked::OtherOffset(offset))
            }
            (_, Some(lease)) if action == UnblockAction::Retry => {
                Err(NotUnblocked::Leased(lease.expires))
            }
            (offset, _) => Ok(offset),
        }
    }

    /// Checks that [`Engine::dead_letter_now`] can settle a message without those before it.
    ///
    /// # Errors
    /// The cluster version cannot store that, or too many messages are settled so.
    pub fn check_dead_letter(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        offset: Offset,
    ) -> Result<(), Refusal> {
        let key = head(key);
        let Some(view) = self.view(state, key) else { return Ok(()) };
        let rules = self.failure_rules(&view);
        let is_possible = self.load_part(state, key, Start::Stored).is_none_or(|part| {
            part.room_ahead(rules) > 0
                || view.conflates()
                || view.log(part).first(part.wanted()) >= offset
        });
        self.unload_if_idle(key);
        if is_possible { Ok(()) } else { Err(no_room(rules)) }
    }

    /// Ends the wait or the hold of a message that [`Engine::blocking_offset`] returned in this plan, and the delay of its key. Its
    /// counts stay, so a held message gets one more delivery.
    ///
    /// In an unordered partition it does so for every job that waits.
    pub fn retry_now(&mut self, state: &State, key: (PartitionId, EngineGroup), now: Micros) {
        self.retry_parts(state, head(key), now, |_, part| {
            part.end == NO_END || part.lease.is_none()
        });
    }

    /// Returns whether any part was selected.
    fn retry_parts(
        &mut self,
        state: &State,
        key: PartKey,
        now: Micros,
        is_selected: impl Fn(&View<'_>, &Part) -> bool,
    ) -> bool {
        let Some(view) = self.view(state, key) else { return false };
        self.load_current(state, key, Start::Stored, now);
        let mut has_selected = false;
        for key in self.parts.keys_of(cursor_key(key)) {
            let Some(part) = self.parts.get_mut(key).filter(|it| is_selected(&view, it)) else {
                continue;
            };
            has_selected = true;
            if part.retry.not_before.is_some()
                || part.retry.final_delivery.is_some()
                || part.failures.is_some()
            {
                (part.retry.not_before, part.retry.final_delivery) = (None, None);
                if let Some(mut failure) = part.last_failure().cloned() {
                    failure.is_held = false;
                    part.set_last_failure(failure);
                }
                self.mark_dirty(key);
            }
            self.waits.remove(key);
        }
        self.unload_if_idle(key);
        if has_selected {
            self.end_key_delay(state, key.1, state.partition_name(view.row));
            self.offer_rest(state, key);
        }
        has_selected
    }

    /// Calls [`Engine::retry_now`] if the partition is held, or a message of it waits for a retry.
    /// The wait for a consumer that has lost its lease stays, because that one may still be working.
    pub fn retry_if_waiting(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        now: Micros,
    ) -> bool {
        self.retry_parts(state, head(key), now, |view, part| {
            let progress = part.progress();
            let first = view.log(part).first(part.wanted());
            let failure = progress.failure(first);
            let is_held = failure.is_some_and(|failure| failure.is_held);
            let has_cause = failure.is_some() || progress.attempts.0.is_some();
            let awaits_retry = has_cause && progress.not_before(first) > Some(now);
            (is_held || awaits_retry) && part.lease.is_none() && first < view.log(part).end()
        })
    }

    /// Ends the delay of the key that a partition of this name has. Returns whether it had one.
    pub fn end_key_delay(&mut self, state: &State, group: EngineGroup, partition: &str) -> bool {
        self.load_throttle(state, group);
        self.throttles.end_key_delay(group, partition)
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
        let Some((view, part)) = self.view(state, key).zip(self.parts.get_mut(key)) else { return };
        let failure =
            part.last_failure().filter(|last| last.offset >= view.start && !last.error.is_empty());
        let error = failure.map_or("dead-lettered by an operator", |last| &last.error).to_owned();
        let lease = part.lease.filter(|lease| lease.batch_end >= offset || view.conflates());
        part.uncount_last_failure(offset);
        if lease.is_some() {
            part.note_incomplete_batch();
            self.end_lease(key);
        }
        if key.2 != NO_END {
            self.split(&view, &[offset]);
            self.close_settled(&view, [offset]);
        }
        self.give_up(&view, draft, (offset, Some(message)), error);
        if let Some((lease, part)) = lease.zip(self.parts.get_mut(key)) {
            // This wait belongs to no message.
            (part.attempt_offset, part.attempts) = (None, 0);
            part.retry.not_before = Some(over(lease.expires));
            self.waits.insert(key, over(lease.expires));
        }
    }
}
