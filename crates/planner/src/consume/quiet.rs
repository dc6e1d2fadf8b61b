//! Leases on an empty batch. A stream processor takes one to close the windows of a partition that receives no messages.
//!
//! The batch ends at the cursor, so settling it moves nothing, and its expiry is not a failed delivery.

use queen_model::Lease;
use queen_ops::consume::QuietStatus;
use queen_record::ids::{Micros, Offset, PartitionId, Uuid};
use queen_state::{Next, State, Terms};

use super::{Engine, EngineGroup, PartKey, Start, head};
use crate::ack::{Reason, Step};

impl Engine {
    /// Leases a partition until `expires` if the group has read all of it.
    pub fn claim_quiet(
        &mut self,
        state: &State,
        key: (PartitionId, EngineGroup),
        lease: Uuid,
        (now, expires): (Micros, Micros),
    ) -> QuietStatus {
        if self.has_spans(state, key) {
            return QuietStatus::Backlog;
        }
        let key = head(key);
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
        let view = self.view(state, key)?;
        let batch_end = Offset(view.row.next_offset().0.checked_sub(1)?);
        if view.is_paused() {
            return Some(QuietStatus::Busy);
        }
        let part = self.load_current(state, key, Start::Stored, now)?;
        let verdict = view.log(part).next(&part.progress(), &Terms::new(now, 0, 0));
        match verdict.next {
            Next::Leased(_) if part.lease?.worker == worker => return Some(QuietStatus::Claimed),
            _ if part.is_taken() => return Some(QuietStatus::Busy),
            Next::Nothing => {}
            _ => return Some(QuietStatus::Backlog),
        }
        if self.admit(state, key, 0).is_none() {
            return Some(QuietStatus::Busy);
        }
        let part = self.parts.get_mut(key)?;
        part.step(&view, Step::Skip(verdict.first));
        // If the group's start was unknown, it is here.
        part.step(&view, Step::Pass(verdict.first, Reason::BeforeStart));
        let lease = Lease { worker, batch_end, expires, acquired: now, conflated: false };
        (part.lease, part.lease_low) = (Some(lease), part.wanted());
        self.leases.insert(key, &lease);
        self.mark_dirty(key);
        Some(QuietStatus::Claimed)
    }
}
