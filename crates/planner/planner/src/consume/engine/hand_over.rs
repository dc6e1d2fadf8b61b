//! Claims the messages that the current plan appends, for a pop that waits for them.

use std::ops::Range;

use queen_planner_ingest::consume::{Claim, ClaimFrom};
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Offset, PartitionId};
use queen_state::State;

use super::Engine;
use crate::consume::claiming::Pop;
use crate::consume::{Claimant, EngineGroup, Reservation, View, cursor_key, head};

impl Engine {
    /// Reserves messages that this same plan appends, for a pop that waits for them.
    ///
    /// The group must have passed all earlier messages, or start after them. Those must be applied,
    /// unless the partition is a line. Separate jobs take one of the pop's partitions each.
    pub fn claim_appended<'r>(
        &mut self,
        state: &State,
        overlay: &Overlay,
        key: (PartitionId, EngineGroup),
        (first, count): (Offset, u64),
        request: impl Into<Claimant<'r>>,
    ) -> Option<Claim> {
        let request = request.into();
        let created = self.log.created(key.0).cloned();
        let mut view = self.log.view(state, &self.groups, head(key), created.as_deref())?;
        self.limiter(state).load(key.1);
        if view.row.next_offset() != first && !view.row.is_line()
            || overlay.is_partition_gone(key.0)
            || request.conflates
            || view.row.traits().conflates
            || self.log.is_withheld(key.0)
            || !self.throttles.allows_overtaking(key.1)
        {
            return None;
        }
        let pop = self.pinned_pop(state, overlay, key, request);
        let first_job = self.load_for((state, Some(&view)), key, pop.start.at)?.head.wanted();
        let offsets = first..Offset(first.0 + count);
        let Some(messages_max) = self.reserve_appended(&view, &pop, &offsets) else {
            self.unload_if_idle(view.key);
            return None;
        };
        let mut claim = Claim {
            partition: key.0,
            route: request.queue.route,
            from: ClaimFrom::Offset(first_job),
            start: view.row.log_start(),
            messages_max,
            deliver_until: None,
            is_separate: request.separates(&view),
        };
        if claim.is_separate {
            let is_alone = self.is_claim_isolated(state, key.1, request.token, &claim);
            let most = if is_alone { 1 } else { request.partitions_max.min(request.messages_max) };
            loop {
                self.split_claim(&mut view, Offset(first_job.0 + u64::from(claim.messages_max)));
                view.key = head(key);
                if claim.messages_max >= most
                    || self.reserve_appended(&view, &pop, &offsets).is_none()
                {
                    break;
                }
                claim.messages_max += 1;
            }
        }
        Some(claim)
    }

    /// Whether a pop has taken jobs that this plan appends to a line, and has left some below `end`.
    pub fn has_appended_rest(&self, key: (PartitionId, EngineGroup), end: Offset) -> bool {
        let parts = self.cursors.of(key).filter(|parts| parts.is_line() && parts.has_spans());
        parts.is_some_and(|parts| parts.head.wanted() < end)
    }

    /// Reserves the head for as many of these messages as the rule and the limits allow.
    fn reserve_appended(
        &mut self,
        view: &View<'_>,
        pop: &Pop<'_>,
        offsets: &Range<Offset>,
    ) -> Option<u32> {
        let parts = self.cursors.of(cursor_key(view.key))?;
        let wanted = pop.appended(view, parts, offsets, self.log.removing(view.key.0))?;
        let messages = self.limiter(view.state).admit(view.key, wanted)?;
        let token = pop.request.token;
        let reservation = Reservation { token, probe_us: None, window_end: None, is_trial: false };
        self.cursors.reserve(view.key, reservation, None).map(|_| messages)
    }
}
