//! What an operator can do to deliveries: pause them, and unblock a partition. A consumer can release its lease.
//!
//! Pauses are read from the applied state. The response to a pause is sent once it is applied, so it covers every later pop.

use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::{Partition, State};

use super::{DeadMessage, Engine, EngineGroup, PartKey, Start, Throttle};
use crate::draft::Draft;

/// Waiting pops of one group that a resume wakes at most. Each later ack or push wakes another.
const WOKEN_MAX: usize = 1 << 16;

/// What to do with the message that blocks a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnblockAction {
    /// Deliver it again now.
    Retry,
    /// Make it a dead letter, and continue with the next message.
    DeadLetter,
}

/// Why a partition was not unblocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotUnblocked {
    /// The queue, the partition or the group does not exist.
    Missing,
    /// The group's next message has not failed, or there is none.
    NotBlocked,
    /// A consumer has the message until this time, so it cannot be delivered to another.
    Leased(Micros),
    /// The request names another message than this one, which blocks the partition.
    OtherOffset(Offset),
}

impl Engine {
    /// Whether a group is paused in all partitions.
    pub(super) fn is_group_paused(&self, state: &State, group: EngineGroup) -> bool {
        let group = self.state_of(group);
        state
            .queue(group.tenant, &group.queue)
            .is_some_and(|queue| queue.pauses.covers(&group.name, None))
    }

    pub(super) fn is_paused(&self, state: &State, row: &Partition, group: EngineGroup) -> bool {
        let queue = state.queue_by_number(row.queue).filter(|queue| !queue.pauses.is_empty());
        queue.is_some_and(|queue| {
            queue.pauses.covers(&self.state_of(group).name, Some(state.partition_name(row)))
        })
    }

    /// Whether a partition is paused or held for a group.
    pub(super) fn is_stopped(&self, state: &State, row: &Partition, key: PartKey) -> bool {
        let last = self.parts.get(&key).and_then(|part| part.last_failure());
        last.is_some_and(|last| last.is_held && last.offset >= self.log_start(key.0, row))
            || self.is_paused(state, row, key.1)
    }

    /// A resume of a queue is applied: wakes the pops that wait for it.
    pub fn resumed(&mut self, tenant: Tenant, queue: &str) {
        for group in self.known_groups(tenant, queue) {
            let ready: Vec<_> = self.state_of(group).ready().take(WOKEN_MAX).collect();
            self.woken.extend(ready.into_iter().map(|partition| (group, partition)));
            // Its scheduler has the other ready partitions.
            self.woken.extend(self.is_limited(group).then_some((group, PartitionId(0))));
        }
        self.release_held(tenant, queue);
    }

    /// Ends the parts of a lease whose queue, partition and group names `is_allowed` accepts, without counting their delivery.
    /// Returns how many there were.
    pub fn release_where(
        &mut self,
        state: &State,
        (tenant, lease): (Tenant, Uuid),
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> u32 {
        let mut released = 0;
        for key in self.leases.get(&lease).cloned().unwrap_or_default() {
            let (group, row) = (self.state_of(key.1), state.partition(key.0));
            if group.tenant == tenant
                && row.is_some_and(|row| {
                    is_allowed(&group.queue, state.partition_name(row), &group.name)
                })
            {
                self.revoke_part(state, key, lease);
                released += 1;
            }
        }
        released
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
        let row = state.partition(key.0).ok_or(NotUnblocked::Missing)?;
        let start = self.log_start(key.0, row);
        let is_delayed = matches!(self.throttle_of(state, key), Some(Throttle::KeyDelay(_)));
        let part = self.load_current(state, key, now).ok_or(NotUnblocked::Missing)?;
        let (next, lease) = (part.wanted(), part.lease);
        let is_suspect = part.retry.expired_leases > 0
            || part.failures.is_none() && part.retries > 0
            || lease.is_some() && expected.is_some()
            || action == UnblockAction::Retry && (is_delayed || part.retry.not_before > Some(now));
        let offset = part.last_failure().map(|last| last.offset).or(is_suspect.then_some(next));
        self.unload_if_idle(key);
        let offset = offset.filter(|offset| (start..row.next_offset()).contains(offset));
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

    /// Ends the wait or the hold of a message that [`Engine::blocking_offset`] returned in this plan, and the delay of its key. Its
    /// counts stay, so a held message gets one more delivery.
    pub fn retry_now(&mut self, state: &State, key: (PartitionId, EngineGroup), now: Micros) {
        let Some(part) = self.load_current(state, key, now) else { return };
        (part.retry.not_before, part.retry.final_delivery) = (None, None);
        if let Some(mut failure) = part.last_failure().cloned() {
            failure.is_held = false;
            part.set_last_failure(failure);
        }
        self.mark_dirty(key);
        self.end_key_delay(state, key);
        self.release_hold(key);
        self.offer_rest(state, key);
    }

    /// Dead-letters a message that [`Engine::blocking_offset`] returned in this plan. A consumer that has it loses its lease, but
    /// may work until that would have expired, so the next message waits until then.
    pub fn dead_letter_now(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        key: (PartitionId, EngineGroup),
        (offset, message): (Offset, DeadMessage),
    ) {
        let Some(part) = self.load_current(state, key, draft.now()) else { return };
        let error = part
            .last_failure()
            .map(|last| last.error.to_string())
            .filter(|error| !error.is_empty());
        let lease = part.lease;
        part.uncount_last_failure(offset);
        part.note_incomplete_batch();
        self.end_lease(key);
        let error = error.unwrap_or_else(|| "dead-lettered by an operator".to_owned());
        self.give_up(state, draft, key, (offset, Some(message)), error);
        if let Some(lease) = lease {
            self.wait_until(key, super::over(lease.expires));
        }
    }

    /// The part, without a lease that has expired.
    fn load_current(
        &mut self,
        state: &State,
        key: PartKey,
        now: Micros,
    ) -> Option<&mut super::Part> {
        if self
            .load_part(state, key.0, key.1, Start::Stored)?
            .lease
            .is_some_and(|lease| lease.expires < now)
        {
            self.expire_lease(key);
        }
        self.parts.get_mut(&key)
    }
}
