//! Messages that only one group receives. Every other group's cursor steps over them, and no batch of such a group spans one.
//! A gap is the same for all groups.

use queen_model::{DeliveryEffect, Effect};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};
use queen_state::State;

use super::retention::pass_removed;
use super::{Engine, PartKey};
use crate::draft::{Draft, Route};

impl Engine {
    /// Restricts a message that this plan has appended to one group. Needs cluster version 7.
    pub fn address(
        &mut self,
        draft: &mut Draft<'_>,
        plan: u64,
        route: QueueId,
        (id, offset): (PartitionId, Offset),
        group: &str,
    ) {
        self.addressing.insert(id, plan);
        let effect = DeliveryEffect::Address { id, offset, group: group.to_owned() };
        draft.add(Effect::Delivery(effect), Route::Partition(route, id), 32 + group.len());
    }

    /// Moves the cursor past the messages at its head that are for other groups, and past gaps.
    pub(super) fn skip_addressed(
        &mut self,
        state: &State,
        key: PartKey,
        wanted: Offset,
        now: Micros,
    ) -> Offset {
        let Some(row) = state.partition(key.0) else { return wanted };
        let next = state.next_for_group(&self.state_of(key.1).name, (key.0, row), wanted);
        if next > wanted
            && let Some(part) = self.parts.get_mut(&key)
        {
            pass_removed(part, next);
            if part.created == Micros(0) {
                part.created = now;
            }
            self.mark_dirty(key);
        }
        next
    }

    /// How many of `count` messages from `first` on precede the first gap or message for another group.
    pub(super) fn before_addressed(
        &self,
        state: &State,
        key: PartKey,
        first: Offset,
        count: u64,
    ) -> u64 {
        let gap = state.gaps_in(key.0, first..Offset(first.0.saturating_add(count))).next();
        let count = gap.map_or(count, |gap| gap.start.0 - first.0);
        let within =
            state.addressed_from(key.0, first).map(|(offset, group)| (offset.0 - first.0, group));
        let mut within = within.take_while(|(ahead, _)| *ahead < count);
        within
            .find(|(_, group)| *group != &*self.state_of(key.1).name)
            .map_or(count, |(ahead, _)| ahead)
    }

    /// The newest message below `end` that the group receives.
    pub(super) fn newest_for_group(&self, state: &State, key: PartKey, end: Offset) -> Offset {
        let before = |end| Offset(state.skip_gap_back(key.0, end).0.saturating_sub(1));
        let mut newest = before(end);
        for (offset, group) in state.addressed_from(key.0, Offset(0)).rev() {
            if offset == newest && group != &*self.state_of(key.1).name {
                newest = before(newest);
            } else if offset <= newest {
                break;
            }
        }
        newest
    }

    /// Keeps the messages that this plan appends to a partition from being handed to a waiting pop before they are applied.
    pub fn withhold(&mut self, plan: u64, id: PartitionId) {
        self.addressing.insert(id, plan);
    }
}

/// Whether the messages of a partition cannot be read as one run.
pub(super) fn is_interrupted(state: &State, id: PartitionId) -> bool {
    state.addressed_from(id, Offset(0)).next().is_some()
        || state.hidden_in(id, Offset(0)..Offset(u64::MAX)).next().is_some()
}
