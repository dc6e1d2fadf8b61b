//! The groups that the engine knows: their numbers, their ready lists, and who is to be woken.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use queen_record::ids::{PartitionId, Tenant};

use super::arrivals::QueueGroups;
use super::group::GroupState;
use super::{CursorKey, Table};
use crate::names::{Name, Names};

/// Groups on a queue whose places are compared each time one of them looks for work.
const GROUPS_COMPARED_MAX: usize = 8;

/// No partition has this number. It wakes a pop that takes any.
pub(super) const ANY: PartitionId = PartitionId(0);

/// A consumer group on one queue, by its number in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineGroup(u32);

pub(super) type GroupSet = HashSet<EngineGroup, FixedState>;

/// A value for each group.
#[derive(Default)]
pub(super) struct PerGroup<T>(Vec<T>);

impl<T: Default> PerGroup<T> {
    pub(super) fn get(&self, group: EngineGroup) -> Option<&T> {
        self.0.get(group.0 as usize)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (EngineGroup, &T)> {
        (0..).map(EngineGroup).zip(&self.0)
    }

    #[expect(clippy::indexing_slicing, reason = "the element has just been added")]
    pub(super) fn get_mut(&mut self, group: EngineGroup) -> &mut T {
        let at = group.0 as usize;
        if at >= self.0.len() {
            self.0.resize_with(at + 1, T::default);
        }
        &mut self.0[at]
    }
}

#[derive(Default)]
pub(super) struct Groups {
    states: Vec<GroupState>,
    /// Numbers of collected groups, to be used again.
    free: Vec<EngineGroup>,
    pub(super) index: Table<(Tenant, Arc<str>, Arc<str>), EngineGroup>,
    pub(super) by_queue: Table<(Tenant, Arc<str>), QueueGroups>,
    woken: Vec<(EngineGroup, PartitionId)>,
}

impl Groups {
    pub(super) fn len(&self) -> usize {
        self.states.len() - self.free.len()
    }

    pub(super) fn arrivals(&self) -> usize {
        self.by_queue.values().map(|queue| queue.arrivals.len()).sum()
    }

    pub(super) fn get(&self, group: EngineGroup) -> &GroupState {
        match self.states.get(group.0 as usize) {
            Some(state) => state,
            None => unreachable!("a group number comes from this engine"),
        }
    }

    pub(super) fn get_mut(&mut self, group: EngineGroup) -> &mut GroupState {
        match self.states.get_mut(group.0 as usize) {
            Some(state) => state,
            None => unreachable!("a group number comes from this engine"),
        }
    }

    pub(super) fn find(&self, tenant: Tenant, queue: &str, name: &str) -> Option<EngineGroup> {
        self.index.get(&Names(tenant, queue, name)).copied()
    }

    pub(super) fn find_or_add(&mut self, tenant: Tenant, queue: &str, name: &str) -> EngineGroup {
        if let Some(group) = self.find(tenant, queue, name) {
            self.get_mut(group).used = true;
            return group;
        }
        let key = (tenant, Arc::<str>::from(queue), Arc::<str>::from(name));
        let (_, queue, name) = key.clone();
        let made = GroupState::new(tenant, queue.clone(), name);
        let group = if let Some(group) = self.free.pop() {
            *self.get_mut(group) = made;
            group
        } else {
            self.states.push(made);
            EngineGroup(u32::try_from(self.states.len() - 1).unwrap_or(u32::MAX))
        };
        self.index.insert(key, group);
        self.by_queue.entry((tenant, queue)).or_default().groups.push(group);
        group
    }

    pub(super) fn of_queue(&self, tenant: Tenant, queue: &str) -> &[EngineGroup] {
        self.by_queue.get(&Name(tenant, queue)).map_or(&[], |queue| &queue.groups)
    }

    pub(super) fn waiting_on(&self, tenant: Tenant, queue: &str) -> &[EngineGroup] {
        self.by_queue.get(&Name(tenant, queue)).map_or(&[], |queue| &queue.waiting)
    }

    pub(super) fn set_waiting(&mut self, group: EngineGroup, waits: bool) {
        let Some(state) = self.states.get_mut(group.0 as usize) else { return };
        if std::mem::replace(&mut state.waits, waits) == waits {
            return;
        }
        let Some(queue) = self.by_queue.get_mut(&Name(state.tenant, &state.queue)) else { return };
        if waits {
            queue.waiting.push(group);
        } else {
            queue.waiting.retain(|waiting| *waiting != group);
        }
    }

    /// Forgets the groups that were not used since the last call, unless `is_needed`, and returns them.
    pub(super) fn collect(&mut self, is_needed: impl Fn(EngineGroup) -> bool) -> GroupSet {
        let mut gone = GroupSet::default();
        for (state, group) in self.states.iter_mut().zip((0..).map(EngineGroup)) {
            if std::mem::take(&mut state.used) || state.collected || is_needed(group) {
                continue;
            }
            state.collected = true;
            state.unload();
            self.index.remove(&Names(state.tenant, &state.queue, &state.name));
            self.free.push(group);
            gone.insert(group);
        }
        if !gone.is_empty() {
            self.by_queue.retain(|_, queue| {
                queue.groups.retain(|group| !gone.contains(group));
                queue.waiting.retain(|group| !gone.contains(group));
                !queue.groups.is_empty()
            });
            self.woken.retain(|(woken, _)| !gone.contains(woken));
        }
        gone
    }

    pub(super) fn wake(&mut self, (partition, group): CursorKey) {
        self.woken.push((group, partition));
    }

    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(super) fn take_woken(&mut self) -> Vec<(EngineGroup, PartitionId)> {
        std::mem::take(&mut self.woken)
    }

    /// Notes that a partition got messages, and wakes the waiting groups whose number and name `may_take` accepts.
    pub(super) fn note_arrival(
        &mut self,
        (tenant, queue): (Tenant, &str),
        partition: PartitionId,
        may_take: impl Fn(EngineGroup, &str) -> bool,
    ) {
        let Some(known) = self.by_queue.get_mut(&Name(tenant, queue)) else { return };
        known.arrivals.note(partition);
        if known.arrivals.is_long() {
            forget_seen(known, &self.states);
        }
        for group in &known.waiting {
            if self.states.get(group.0 as usize).is_some_and(|state| may_take(*group, &state.name))
            {
                self.woken.push((*group, partition));
            }
        }
    }

    /// A group's ready list is about to be filled from the state, and is kept by events from then on.
    pub(super) fn begin_list(&mut self, group: EngineGroup) {
        let Some(state) = self.states.get_mut(group.0 as usize) else { return };
        let known = self.by_queue.entry((state.tenant, state.queue.clone())).or_default();
        (state.seen, state.filling) = (Some(known.arrivals.see_all()), Some(PartitionId(0)));
    }

    /// Puts into a group's ready list what arrived since it looked last. What is not free comes back to the list when it is.
    pub(super) fn catch_up(&mut self, group: EngineGroup, is_free: impl Fn(CursorKey) -> bool) {
        let Some(known) = self.states.get_mut(group.0 as usize) else { return };
        let Some(queue) = self.by_queue.get_mut(&Name(known.tenant, &known.queue)) else { return };
        let end = queue.arrivals.end();
        let Some(from) = known.seen.filter(|seen| *seen < end) else { return };
        for partition in queue.arrivals.look(from).filter(|partition| is_free((*partition, group)))
        {
            known.offer(partition);
        }
        known.seen = Some(end);
        // With many groups it is done now and then.
        if queue.groups.len() <= GROUPS_COMPARED_MAX {
            forget_seen(queue, &self.states);
        }
    }
}

/// Forgets the arrivals that every group with a ready list has in it. Without such a group that is all of them: lists are filled
/// from the state.
fn forget_seen(queue: &mut QueueGroups, groups: &[GroupState]) {
    let states = queue.groups.iter().filter_map(|group| groups.get(group.0 as usize));
    let seen = states.filter_map(|state| state.seen).min();
    queue.arrivals.forget(seen.unwrap_or(u64::MAX), queue.groups.len());
}
