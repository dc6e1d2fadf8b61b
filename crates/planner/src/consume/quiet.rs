//! Leases on an empty batch. A stream processor takes one to close the windows of a partition that receives no messages.
//!
//! The batch ends at the cursor, so settling it moves nothing, and its expiry is not a failed delivery.

use queen_model::Lease;
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::State;

use super::retention::pass_removed;
use super::{Engine, EngineGroup, PartKey, Start};

/// The result of claiming one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuietStatus {
    /// It is leased to the caller.
    Claimed,
    /// Another consumer holds it, or it is paused or limited.
    Busy,
    /// The group has unread messages in it.
    Backlog,
    /// It is not a partition of the source queue, or has never had a message.
    Missing,
}

impl Engine {
    /// Leases a partition until `expires` if the group has read all of it.
    pub fn claim_quiet(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        lease: Uuid,
        (now, expires): (Micros, Micros),
    ) -> QuietStatus {
        let status = self.try_claim_quiet(state, key, lease, (now, expires));
        self.unload_if_idle(key);
        status.unwrap_or(QuietStatus::Missing)
    }

    fn try_claim_quiet(
        &mut self,
        state: &State,
        key: PartKey,
        worker: Uuid,
        (now, expires): (Micros, Micros),
    ) -> Option<QuietStatus> {
        let row = state.partition(key.0)?;
        let (batch_end, start) =
            (Offset(row.next_offset().0.checked_sub(1)?), self.log_start(key.0, row));
        if self.is_paused(state, row, key.1) {
            return Some(QuietStatus::Busy);
        }
        let part = self.load_part(state, key.0, key.1, Start::Stored)?;
        match part.live_lease(now) {
            Some(lease) if lease.worker == worker => return Some(QuietStatus::Claimed),
            None if part.reserved.is_none() => {}
            _ => return Some(QuietStatus::Busy),
        }
        let wanted = part.wanted().max(start);
        if part.lease.is_some() {
            self.expire_lease(key);
            self.offer(key);
        }
        if self.skip_addressed(state, key, wanted, now) <= batch_end {
            return Some(QuietStatus::Backlog);
        }
        if self.admit(state, key, 0).is_none() {
            return Some(QuietStatus::Busy);
        }
        let part = self.parts.get_mut(&key)?;
        pass_removed(part, start);
        part.lease = Some(Lease { worker, batch_end, expires, acquired: now, conflated: false });
        (part.lease_low, part.seed_time) = (part.wanted(), None);
        if part.created == Micros(0) {
            part.created = now;
        }
        self.note_lease(worker, key);
        self.due.insert((super::over(expires), key));
        self.mark_dirty(key);
        Some(QuietStatus::Claimed)
    }
}
