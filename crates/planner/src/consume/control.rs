//! What an operator can do to deliveries: pause them, and unblock a partition.
//!
//! Pauses are read from the applied state. The response to a pause is sent once it is applied, so it covers every later pop.

use queen_model::{Partitions, PauseScope, Refusal};
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::State;

use super::groups::ANY;
use super::leases::over;
use super::letter::no_room;
use super::{DeadMessage, Engine, EngineGroup, Start, Throttle};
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
            for partition in self.waits.paused_in(group, &partitions) {
                self.waits.remove((partition, group));
                self.offer((partition, group));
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
        let view = self.view(state, key).ok_or(NotUnblocked::Missing)?;
        let is_delayed = matches!(self.throttle_of(state, key), Some(Throttle::KeyDelay(_)));
        let part =
            self.load_current(state, key, Start::Stored, now).ok_or(NotUnblocked::Missing)?;
        let (log, progress, lease) = (view.log(part), part.progress(), part.lease);
        let first = log.first(part.wanted());
        let is_blocked = progress.failure(first).is_some()
            || progress.expired_leases(first, now) > 0
            || part.failures.is_none() && part.retries > 0 && first == part.wanted()
            || expected.is_some() && lease.is_some_and(|lease| lease.batch_end >= first)
            || action == UnblockAction::Retry
                && (is_delayed || progress.not_before(first) > Some(now));
        let offset = log
            .blocker(&progress, view.conflates())
            .filter(|_| is_blocked && progress.since.is_none());
        self.unload_if_idle(key);
        match (offset.ok_or(NotUnblocked::NotBlocked)?, lease) {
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
    pub fn retry_now(&mut self, state: &State, key: (PartitionId, EngineGroup), now: Micros) {
        let Some(part) = self.load_current(state, key, Start::Stored, now) else { return };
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
        self.unload_if_idle(key);
        if let Some(row) = state.partition(key.0) {
            self.end_key_delay(state, key.1, state.partition_name(row));
        }
        self.waits.remove(key);
        self.offer_rest(state, key);
    }

    /// Calls [`Engine::retry_now`] if the partition is held, or a message of it waits for a retry.
    /// The wait for a consumer that has lost its lease stays, because that one may still be working.
    pub fn retry_if_waiting(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        now: Micros,
    ) -> bool {
        let Some(view) = self.view(state, key) else { return false };
        let Some(part) = self.load_current(state, key, Start::Stored, now) else { return false };
        let progress = part.progress();
        let first = view.log(part).first(part.wanted());
        let failure = progress.failure(first);
        let is_held = failure.is_some_and(|failure| failure.is_held);
        let has_cause = failure.is_some() || progress.attempts.0.is_some();
        let awaits_retry = has_cause && progress.not_before(first) > Some(now);
        let applies =
            (is_held || awaits_retry) && part.lease.is_none() && first < view.row.next_offset();
        self.unload_if_idle(key);
        if applies {
            self.retry_now(state, key, now);
        }
        applies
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
        let view =
            self.view(state, key).filter(|_| self.check_dead_letter(state, key, offset).is_ok());
        let Some(view) = view else { return };
        let Some(part) = self.load_current(state, key, Start::Stored, draft.now()) else { return };
        let failure =
            part.last_failure().filter(|last| last.offset >= view.start && !last.error.is_empty());
        let error = failure.map_or("dead-lettered by an operator", |last| &last.error).to_owned();
        let lease = part.lease.filter(|lease| lease.batch_end >= offset || view.conflates());
        part.uncount_last_failure(offset);
        if lease.is_some() {
            part.note_incomplete_batch();
            self.end_lease(key);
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
