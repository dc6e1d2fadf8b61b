//! Fills a ready list from the state and from the arrivals, in steps that one plan can afford.

use queen_planner_ingest::names::Name;
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{Cursor, Queue, State};

use super::{GroupList, QueueEntry, Readiness, ReadyList};
use crate::consume::cursors::may_have_messages;
use crate::consume::pace::Pace;
use crate::consume::{CursorKey, Cursors, EngineGroup, GroupName, Groups, PerGroup, head};

/// In a queue with more groups, the arrivals that all have seen are freed only now and then.
const GROUPS_COMPARED_MAX: usize = 8;

/// What a walk over a queue's partitions reads.
pub(crate) struct Walk<'a> {
    pub(crate) state: &'a State,
    pub(crate) overlay: &'a Overlay,
    pub(crate) cursors: &'a Cursors,
    pub(crate) name: &'a GroupName,
    pub(crate) is_limited: bool,
}

impl Readiness {
    /// Notes that a partition has got messages, and wakes the waiting groups that may take them.
    /// `only` is the one group that they are new to.
    pub(crate) fn appended(
        &mut self,
        state: &State,
        groups: &Groups,
        cursors: &Cursors,
        queue: &Queue,
        id: PartitionId,
        only: Option<EngineGroup>,
    ) {
        let known = || groups.of_queue(queue.tenant, &queue.name);
        let entry = match self.queues.get_mut(&Name(queue.tenant, &queue.name)) {
            Some(entry) => entry,
            None if known().is_empty() => return,
            None => self.queues.entry((queue.tenant, (*queue.name).into())).or_default(),
        };
        entry.arrivals.note(id);
        if entry.arrivals.is_long() {
            forget_seen(entry, known(), &self.lists);
        }
        let may_take = |group: &&EngineGroup| {
            self.waits.is_free(cursors, head((id, **group)))
                && !is_handed_over(state, cursors, (id, **group))
                && may_have_matches(state, queue, id, &groups.get(**group).name)
        };
        let waits =
            |group: &EngineGroup| self.lists.get(*group).is_some_and(|it| it.has_waiting_pops);
        let waiting = only.as_ref().map_or(&entry.waiting[..], std::slice::from_ref).iter();
        self.woken
            .extend(waiting.filter(|it| waits(it)).filter(may_take).map(|group| (*group, id)));
    }

    /// Lists the free partitions that have got messages since a group's last claim. On the first
    /// call it starts the walk of [`Readiness::fill`] instead.
    pub(crate) fn catch_up(
        &mut self,
        state: &State,
        groups: &Groups,
        cursors: &Cursors,
        group: EngineGroup,
    ) {
        let (list, name) = (self.lists.get_mut(group), groups.get(group));
        let Some(from) = list.seen else {
            let queue = self.queues.entry((name.tenant, name.queue.clone())).or_default();
            (list.seen, list.filling) = (Some(queue.arrivals.see_all()), Some(PartitionId(0)));
            return;
        };
        let queue = self.queues.get_mut(&Name(name.tenant, &name.queue));
        let Some(queue) = queue.filter(|queue| from < queue.arrivals.end()) else { return };
        list.seen = Some(queue.arrivals.end());
        let is_unordered = list.is_unordered || state.progress().has_spans();
        let is_free = |id: &PartitionId| {
            self.waits.is_free(cursors, head((*id, group)))
                && !(is_unordered && is_handed_over(state, cursors, (*id, group)))
        };
        queue.arrivals.look(from).filter(is_free).for_each(|id| list.ready.push_back(id));
        let known = groups.of_queue(name.tenant, &name.queue);
        if known.len() <= GROUPS_COMPARED_MAX {
            forget_seen(queue, known, &self.lists);
        }
    }

    pub(crate) fn is_filling(&self, group: EngineGroup) -> bool {
        self.lists.get(group).is_some_and(|list| list.filling.is_some())
    }

    /// Continues the walk that lists each partition in which the group is behind.
    pub(crate) fn fill(&mut self, group: EngineGroup, walk: &Walk<'_>, pace: &mut Pace) {
        let Walk { state, overlay, cursors, name: GroupName { name, .. }, is_limited } = *walk;
        let Some(from) = self.lists.get_mut(group).filling.take() else { return };
        let Some(queue) = walk.name.queue_in(state) else { return };
        let subscription = overlay.subscription(state, queue.tenant, &queue.name, name);
        let number = queue.group(name).map(|group| group.number);
        self.lists.get_mut(group).is_unordered = queue.options.unordered_spread;
        let task = pace.walk(queue.partition_count(), is_limited);
        for id in queue.partitions_from(from) {
            if !pace.spend(task) {
                self.lists.get_mut(group).filling = Some(id);
                return self.wake_any(group);
            }
            let Some(row) = state.partition(id).filter(|_| !overlay.is_partition_gone(id)) else {
                continue;
            };
            let cursor = number.and_then(|number| state.cursor(id, number));
            let stored = cursor.filter(|_| !cursors.is_deleted((id, group))).map(Cursor::wanted);
            let planned = cursors.of((id, group)).map(|parts| parts.oldest().wanted());
            let is_behind = match planned.or(stored) {
                Some(wanted) => wanted < row.next_offset(),
                None => may_have_messages(row, name, subscription),
            };
            if is_behind {
                self.offer_anew(cursors, (id, group), row.is_line());
            }
        }
    }

    /// Puts the partitions that a scheduler could not take before those in the list.
    pub(crate) fn prepend(&mut self, group: EngineGroup, first: ReadyList) {
        let list = self.lists.get_mut(group);
        std::mem::replace(&mut list.ready, first).iter().for_each(|it| list.ready.push_back(it));
        self.restart_sorting(group);
        self.wake_any(group);
    }

    /// All listed partitions must reach their keys before the group is served again.
    pub(crate) fn restart_sorting(&mut self, group: EngineGroup) {
        self.lists.get_mut(group).unsorted = None;
    }

    /// So many partitions have moved to their keys. Returns whether a pop may be served now: the
    /// best key may be among those that are left, so it waits for them, but not for later arrivals.
    pub(crate) fn note_sorted(&mut self, group: EngineGroup, sorted: usize) -> bool {
        let list = self.lists.get_mut(group);
        let (left, is_filling) = (list.ready.iter().len(), list.filling.is_some());
        let awaited = list.unsorted.map_or(left, |count| count.saturating_sub(sorted).min(left));
        // The count is final only once the walk has listed every partition.
        list.unsorted = (awaited > 0 && !is_filling).then_some(awaited);
        if is_filling || left > 0 {
            self.cut_short(group);
        }
        !is_filling && awaited == 0
    }
}

/// Frees the arrivals that every group with a list has seen. The other groups will read the state.
fn forget_seen(queue: &mut QueueEntry, groups: &[EngineGroup], lists: &PerGroup<GroupList>) {
    let seen = groups.iter().filter_map(|group| lists.get(*group)?.seen).min();
    queue.arrivals.forget(seen.unwrap_or(u64::MAX), groups.len());
}

/// Whether the new jobs of an unordered partition have gone to a pop with the entry that stored them. They are then
/// spans, so the cursor itself is free. If the partition were listed, the group would seem to have a backlog: its
/// acks would not wait for another entry, and its next jobs would not be handed over.
fn is_handed_over(state: &State, cursors: &Cursors, key: CursorKey) -> bool {
    let parts = cursors.of(key).filter(|parts| parts.has_spans() && !parts.has_free_span());
    parts.is_some_and(|parts| {
        state.partition(key.0).is_some_and(|row| parts.head.wanted() >= row.next_offset())
    })
}

/// False if the group has a filter, and no match left in the partition.
fn may_have_matches(state: &State, queue: &Queue, id: PartitionId, group: &str) -> bool {
    state.selection(id, group).is_none_or(|selection| {
        let cursor = queue.group(group).and_then(|group| state.cursor(id, group.number));
        let wanted = cursor.map_or(Offset(0), Cursor::wanted);
        selection.matches(wanted..Offset(u64::MAX)).next().is_some()
    })
}
