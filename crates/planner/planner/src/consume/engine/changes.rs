//! Tells the components about changes of messages, options and groups that others have planned.

use std::num::NonZeroU32;
use std::ops::Range;

use queen_model::PauseScope;
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_state::{GroupNumber, Partition, State};

use super::Engine;
use crate::consume::{GroupSet, cursor_key, head, queue_of};

/// Changes of the current plan.
impl Engine {
    /// Records that this plan creates a partition, so that [`Engine::claim_appended`] can claim it.
    pub fn note_created(&mut self, plan: u64, id: PartitionId, row: Partition) {
        self.log.note_created(plan, id, row);
    }

    /// The name of a partition that is applied, or was passed to [`Engine::note_created`].
    pub fn partition_name<'a>(&'a self, state: &'a State, id: PartitionId) -> Option<&'a str> {
        self.log.name(state, id)
    }

    /// Records that this plan removes a partition's messages below `start`. Later plans do not deliver them (T4).
    pub fn raise_log_start(&mut self, plan: u64, id: PartitionId, start: Offset) {
        self.log.raise_start(plan, id, start);
    }

    /// Records that this plan removes messages below `end`. Until it is applied, no claim starts below that offset.
    pub fn begin_removal(&mut self, plan: u64, id: PartitionId, end: Offset) {
        self.log.begin_removal(plan, id, end);
    }

    /// Keeps the messages that this plan appends to a partition from being handed to a waiting pop before they are applied.
    pub fn withhold(&mut self, plan: u64, id: PartitionId) {
        self.log.withhold(plan, id);
    }

    /// Where a group starts was changed: its ready list is filled anew, for those who wait too.
    pub fn start_changed(&mut self, tenant: Tenant, queue: &str, name: &str) {
        let group = self.group(tenant, queue, name);
        self.readiness.review_waits(&mut self.cursors, &GroupSet::from_iter([group]));
        self.readiness.unload(group);
        self.readiness.wake_any(group);
    }

    /// The delays of a queue changed: what was kept back for them is judged again.
    pub fn release_held(&mut self, tenant: Tenant, queue: &str) {
        let groups = self.groups.of_queue(tenant, queue).iter().copied().collect();
        self.readiness.review_waits(&mut self.cursors, &groups);
    }
}

/// Changes that have been applied.
impl Engine {
    /// Messages were appended to a partition and are applied.
    pub fn appended(&mut self, state: &State, partition: PartitionId) {
        if let Some(queue) = queue_of(state, partition) {
            self.readiness.appended(state, &self.groups, &self.cursors, queue, partition, None);
        }
    }

    /// A step of compaction is applied, so the claims that have waited for it can start.
    pub fn compacted(&mut self, state: &State, id: PartitionId) {
        self.appended(state, id);
        // An append offers only the head, and the spans of a line have waited too.
        let is_line = state.partition(id).is_some_and(Partition::is_line);
        let groups =
            queue_of(state, id).filter(|_| is_line).into_iter().flat_map(|it| self.groups.on(it));
        for group in groups {
            self.readiness.offer_rest(state, &self.cursors, head((id, group)));
        }
    }

    /// The filter of one group, which has this number in its queue, has evaluated messages.
    pub fn evaluated(&mut self, state: &State, partition: PartitionId, number: u32) {
        if let Some(queue) = queue_of(state, partition)
            && let Some(group) =
                NonZeroU32::new(number).and_then(|it| queue.group_by_number(GroupNumber(it)))
            && let only @ Some(_) = self.groups.find(queue.tenant, &queue.name, &group.name)
        {
            self.readiness.appended(state, &self.groups, &self.cursors, queue, partition, only);
        }
    }

    /// Messages of a partition were removed or cancelled: a wait for one of them must not delay the rest.
    pub fn messages_removed(&mut self, state: &State, id: PartitionId, offsets: &Range<Offset>) {
        if state.catalog().has_filters() || state.open_transactions().len() > 0 {
            // The message that a group waited for may have been uncommitted, or not evaluated.
            self.appended(state, id);
        }
        let may_wait = self.readiness.has_waits()
            || state.progress().has_spans()
            || state.partition(id).is_some_and(Partition::is_line);
        let Some(queue) = queue_of(state, id).filter(|_| may_wait) else { return };
        for key in self.groups.on(queue).map(|group| (id, group)) {
            if self.readiness.end_wait(&mut self.cursors, head(key)) {
                self.readiness.offer(&self.cursors, head(key));
            }
            self.readiness.offer_spans(
                (state, &mut self.cursors),
                (key, &self.groups.get(key.1).name),
                offsets,
            );
        }
    }

    /// A resume is applied: offers the partitions of its scope again, and wakes their pops.
    pub fn pause_ended(&mut self, tenant: Tenant, queue: &str, scope: &PauseScope) {
        let partitions = scope.partitions();
        for &group in self.groups.of_queue(tenant, queue) {
            if scope.group.as_deref().is_none_or(|name| *name == *self.groups.get(group).name) {
                let is_limited = self.throttles.is_limited(group);
                self.readiness.resume(&mut self.cursors, group, &partitions, is_limited);
            }
        }
    }

    /// A queue's `unorderedSpread` is applied. Once it is on, leased and waiting partitions may
    /// have jobs that can run.
    pub fn order_applied(&mut self, tenant: Tenant, queue: &str, is_unordered: bool) {
        for group in self.groups.of_queue(tenant, queue).to_vec() {
            if self.readiness.set_unordered(group, is_unordered) {
                self.start_changed(tenant, queue, &self.groups.get(group).name.clone());
                for key in self.cursors.taken(group) {
                    self.readiness.wake(cursor_key(key));
                }
            }
        }
    }
}
