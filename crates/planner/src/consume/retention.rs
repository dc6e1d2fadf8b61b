//! What retention must know about cursors: those that are planned and not applied are here only.

use std::sync::Arc;

use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{NO_END, Partition, Queue, State};

use super::{CursorParts, Engine, EngineGroup, Part, QUEUE_MODE};
use crate::overlay::{Overlay, Subscription};
use crate::retention::Holds;

impl Engine {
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
        let planned = self.groups_of(queue).map(|group| &self.groups.get(group).name);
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
        let group = self.groups.find(queue.tenant, &queue.name, name);
        let is_deleted = group.is_some_and(|group| self.parts.is_group_deleted(group));
        let is_forgotten = group.is_some_and(|group| self.parts.is_deleted((id, group)));
        let stored = queue.group(name).filter(|_| !is_deleted);
        let cursor = stored.and_then(|group| state.cursor(id, group.number));
        let subscription = || overlay.subscription(state, queue.tenant, &queue.name, name);
        let mut log = state.group_log(name, (id, row));
        let (wanted, since) =
            if let Some(parts) = group.and_then(|group| self.parts.of((id, group))) {
                // A seek may have opened the jobs between the stored spans again.
                log = log.until(NO_END);
                let is_open = |span: &&Part| log.first(span.wanted()) < span.end;
                (
                    parts.spans().find(is_open).unwrap_or(&parts.head).wanted(),
                    parts.head.cursor().since(),
                )
            } else if let Some(cursor) = cursor.filter(|_| !is_forgotten) {
                (cursor.wanted(), None)
            } else if &**name == QUEUE_MODE {
                // Data of earlier releases has no subscription for queue mode, so any trace of it counts.
                let has_parts = group.is_some_and(|group| self.parts.has_any(group));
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
        let log = if is_forgotten { log.until(NO_END) } else { log };
        match since.filter(|time| !row.is_all_since(*time)) {
            Some(time) => holds.from(time),
            None => holds.at(log.first(wanted)),
        }
    }

    /// The first message that is under a live lease, or is being read for a pop.
    pub(crate) fn lowest_leased(
        &self,
        (queue, id): (&Queue, PartitionId),
        now: Micros,
    ) -> Option<Offset> {
        let held = self.parts_in(queue, id).filter_map(|part| {
            part.live_lease(now).map(|_| part.lease_low).or(part.reserved.map(|_| part.wanted()))
        });
        held.min()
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
        self.groups_of(queue)
            .any(|group| self.parts.of((id, group)).is_some() || self.parts.is_deleted((id, group)))
    }

    /// The loaded parts of all groups in a partition.
    pub(super) fn parts_in(&self, queue: &Queue, id: PartitionId) -> impl Iterator<Item = &Part> {
        let cursors = self.groups_of(queue).filter_map(move |group| self.parts.of((id, group)));
        cursors.flat_map(CursorParts::iter)
    }

    pub(super) fn groups_of(&self, queue: &Queue) -> impl Iterator<Item = EngineGroup> + '_ {
        self.groups.of_queue(queue.tenant, &queue.name).iter().copied()
    }
}
