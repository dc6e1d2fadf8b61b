//! Messages that only one group receives. Every other group's cursor steps over them, and no batch of such a group spans one.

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

    /// Moves the cursor past the messages at its head that are for other groups.
    pub(super) fn skip_addressed(
        &mut self,
        state: &State,
        key: PartKey,
        wanted: Offset,
        now: Micros,
    ) -> Offset {
        let mut next = wanted;
        for (offset, group) in state.addressed_from(key.0, wanted) {
            if offset != next || group == &*self.state_of(key.1).name {
                break;
            }
            next = Offset(next.0 + 1);
        }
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

    /// How many of `count` messages from `first` on precede the first one for another group.
    pub(super) fn before_addressed(
        &self,
        state: &State,
        key: PartKey,
        first: Offset,
        count: u64,
    ) -> u64 {
        let within =
            state.addressed_from(key.0, first).map(|(offset, group)| (offset.0 - first.0, group));
        let mut within = within.take_while(|(ahead, _)| *ahead < count);
        within
            .find(|(_, group)| *group != &*self.state_of(key.1).name)
            .map_or(count, |(ahead, _)| ahead)
    }

    /// The newest message up to `last` that the group receives.
    pub(super) fn newest_for_group(&self, state: &State, key: PartKey, last: Offset) -> Offset {
        let mut newest = last;
        for (offset, group) in state.addressed_from(key.0, Offset(0)).rev() {
            if offset != newest || group == &*self.state_of(key.1).name {
                break;
            }
            newest = Offset(newest.0.saturating_sub(1));
        }
        newest
    }
}
