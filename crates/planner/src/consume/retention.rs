//! What retention must know about cursors: those that are planned and not applied are here only.

use std::sync::Arc;

use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, Queue, State};

use super::part::Part;
use super::{Engine, EngineGroup, QUEUE_MODE};
use crate::overlay::{Overlay, Subscription};
use crate::retention::Holds;

impl Engine {
    /// Records that this plan removes a partition's messages below `start`. Later plans do not deliver them (T4).
    pub fn raise_log_start(&mut self, plan: u64, id: PartitionId, start: Offset) {
        self.log_starts.insert(id, (plan, start));
    }

    /// The oldest retained offset, as of everything planned.
    pub(super) fn log_start(&self, id: PartitionId, row: &Partition) -> Offset {
        self.log_starts.get(&id).map_or(row.log_start(), |(_, start)| *start)
    }

    /// Adds what every group of a partition has yet to do, until that is everything.
    pub(crate) fn add_holds(
        &self,
        state: &State,
        overlay: &Overlay,
        (queue, id): (&Queue, PartitionId),
        holds: &mut Holds,
    ) {
        let Some(row) = state.partition(id) else { return };
        for group in queue.groups() {
            self.add_hold(state, overlay, (queue, id, row), &group.name, holds);
            if holds.is_all(row) {
                return;
            }
        }
        let planned = self.groups_of(queue).map(|group| &self.state_of(group).name);
        for name in planned.filter(|name| queue.group(name).is_none()) {
            self.add_hold(state, overlay, (queue, id, row), name, holds);
        }
    }

    fn add_hold(
        &self,
        state: &State,
        overlay: &Overlay,
        (queue, id, row): (&Queue, PartitionId, &Partition),
        name: &Arc<str>,
        holds: &mut Holds,
    ) {
        let group = self.index.get(&(queue.tenant, queue.name.clone(), name.clone())).copied();
        let is_deleted = group.is_some_and(|group| self.fresh.contains_key(&group));
        let is_forgotten = group.is_some_and(|group| self.forgotten.contains_key(&(id, group)));
        let stored = queue.group(name).filter(|_| !is_deleted);
        let cursor = stored.and_then(|group| state.cursor(id, group.number));
        let subscription = || overlay.subscription(state, queue.tenant, &queue.name, name);
        let (wanted, since) =
            if let Some(part) = group.and_then(|group| self.parts.get(&(id, group))) {
                (part.wanted(), part.seed_time)
            } else if let Some(cursor) = cursor.filter(|_| !is_forgotten) {
                (cursor.wanted(), None)
            } else if &**name == QUEUE_MODE {
                // Data of earlier releases has no subscription for queue mode, so any trace of it counts.
                let has_parts = group.is_some_and(|group| self.state_of(group).parts > 0);
                if stored.is_none() && !has_parts && subscription().is_none() {
                    return;
                }
                (Offset(0), None)
            } else {
                match subscription() {
                    Some(Subscription::All) => (Offset(0), None),
                    Some(Subscription::From(time)) => (Offset(0), Some(time)),
                    None => return,
                }
            };
        match since.filter(|time| !row.is_all_since(*time)) {
            Some(time) => holds.from(time),
            None => holds.at(state.next_for_group(name, (id, row), wanted)),
        }
    }

    /// The first message that somebody holds under a live lease.
    pub(crate) fn lowest_leased(
        &self,
        (queue, id): (&Queue, PartitionId),
        now: Micros,
    ) -> Option<Offset> {
        let parts = self.groups_of(queue).filter_map(|group| self.parts.get(&(id, group)));
        parts.filter(|part| part.live_lease(now).is_some()).map(|part| part.lease_low).min()
    }

    /// Whether a group that has its place in this partition only may come back to it.
    pub(crate) fn may_be_asked_for(
        &self,
        state: &State,
        overlay: &Overlay,
        (queue, id): (&Queue, PartitionId),
        now: Micros,
    ) -> bool {
        let is_only_here = |name: &str| {
            name != QUEUE_MODE
                && overlay.subscription(state, queue.tenant, &queue.name, name).is_none()
        };
        let mut placed = queue.groups().filter(|group| state.cursor(id, group.number).is_some());
        placed.any(|group| is_only_here(&group.name)) && self.polls.may_be_asked_for(id, now)
    }

    /// Whether a group holds, or has changed, something of a partition that is not applied.
    pub(crate) fn is_touched(&self, queue: &Queue, id: PartitionId) -> bool {
        self.groups_of(queue).any(|group| {
            self.parts.contains_key(&(id, group)) || self.forgotten.contains_key(&(id, group))
        })
    }

    pub(super) fn groups_of(&self, queue: &Queue) -> impl Iterator<Item = EngineGroup> + '_ {
        let known = self.by_queue.get(&(queue.tenant, queue.name.clone()));
        known.into_iter().flat_map(|known| known.groups.iter().copied())
    }

    /// Nothing is left of what a group has yet to do: its cursor goes to the end, or the partition would be looked at for
    /// ever.
    pub(super) fn pass_to_end(&mut self, key: (PartitionId, EngineGroup), row: &Partition) {
        let Some(part) = self.parts.get_mut(&key) else { return };
        pass_removed(part, row.next_offset());
        part.seed_time = None;
        self.mark_dirty(key);
    }
}

/// Messages below `start` are gone: the part goes on there. They count neither as consumed nor as tried.
pub(super) fn pass_removed(part: &mut Part, start: Offset) {
    let floor = i64::try_from(start.0).unwrap_or(i64::MAX) - 1;
    if part.committed < floor {
        part.committed = floor;
        (part.retries, part.attempt_offset, part.attempts) = (0, None, 0);
        part.note_progress();
    }
}
