//! Cancels messages, and drops the cursors of what is deleted.
//!
//! A lease outlives the cancellation of its messages, so that the next message waits for its holder. The holder may still
//! acknowledge them: `completed` counts as usual, and any other verdict only gives the rest of the batch back.
//! A cancelled message stands for no other, so a conflating group gets the one before it.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_model::{Effect, ExtensionEffect};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::{Offset, PartitionId, Tenant};
use queen_state::{NO_END, State};

use super::Engine;
use crate::ack::Reason;
use crate::consume::holds::Standing;
use crate::consume::limiter::release_if_free;
use crate::consume::{CursorKey, EngineGroup, GroupSet, cursor_key, head, queue_of};

impl Engine {
    /// Cancels applied messages of a partition. Returns the groups that hold one of them under a live lease.
    pub fn cancel(
        &mut self,
        state: &State,
        (plan, draft): (u64, &mut Draft<'_>),
        id: PartitionId,
        offsets: &[Offset],
    ) -> BTreeSet<Arc<str>> {
        let mut holders = BTreeSet::new();
        let Some(queue) = queue_of(state, id) else { return holders };
        for group in state.groups_with_cursor(queue, id) {
            let key = (id, self.group(queue.tenant, &queue.name, &group.name));
            self.load_cursor(state, key, Start::Stored);
        }
        let keys = self.groups.on(queue).map(|group| (id, group));
        let keys: Vec<_> = keys.filter(|key| self.cursors.of(*key).is_some()).collect();
        for &offset in offsets {
            let is_new = !state.is_cancelled(id, offset) && !self.log.is_cancelling(id, offset);
            let mut settled_by = Vec::new();
            for &key in &keys {
                let Some(part) = self.cursors.of(key).map(|it| it.at(offset)) else { continue };
                let Some(view) = self.view(state, (id, key.1, part.end)) else { continue };
                match Standing::of(&view, part, offset, is_new, draft.now()) {
                    Standing::Settled => settled_by.push(view.group),
                    Standing::Skipped => {}
                    Standing::Open { is_held } => {
                        holders.extend(is_held.then_some(view.group));
                        if is_new {
                            if self.cursors.cancel(view.key, offset) {
                                self.cursors.mark_dirty(view.key);
                            }
                            release_if_free(&mut self.throttles, &self.cursors, view.key);
                        }
                    }
                }
            }
            if is_new {
                self.log.begin_cancel(plan, id, offset);
                let bytes = 32 + settled_by.iter().map(|name| 4 + name.len()).sum::<usize>();
                let effect = ExtensionEffect::Cancelled { id, offset, settled_by };
                draft.add(effect.into(), Route::Partition(queue.route, id), bytes);
            }
        }
        for key in keys {
            self.unload_if_idle(head(key));
        }
        holders
    }

    /// This plan deletes a partition that may be in use. Its cursors must have been flushed.
    pub fn drop_partition(&mut self, state: &State, plan: u64, id: PartitionId) {
        let Some(queue) = queue_of(state, id) else { return };
        for key in self.groups.on(queue).map(|group| (id, group)).collect::<Vec<_>>() {
            let is_loaded = self.cursors.of(key).is_some();
            self.clear_cursor(key);
            if is_loaded {
                self.cursors.delete(plan, key, false);
                release_if_free(&mut self.throttles, &self.cursors, head(key));
            }
            self.readiness.forget_finding(head(key));
        }
    }

    /// Forgets a group's cursor: its next contact is a first one.
    pub fn forget_cursor(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (partition, group): (PartitionId, EngineGroup),
        plan: u64,
    ) {
        let key = (partition, group);
        let Some(queue) = queue_of(state, partition) else { return };
        let name = self.groups.get(group).name.clone();
        self.readiness.offer_spans((state, &mut self.cursors), (key, &name), &(Offset(0)..NO_END));
        self.clear_cursor(key);
        let is_stored =
            queue.group(&name).is_some_and(|known| state.cursor(partition, known.number).is_some());
        if self.cursors.delete(plan, key, is_stored) {
            let effect = Effect::CursorDelete { id: partition, group: name.to_string() };
            draft.add(effect, Route::Partition(queue.route, partition), 60 + name.len());
        }
        release_if_free(&mut self.throttles, &self.cursors, head(key));
        self.offer_rest(state, head(key));
    }

    /// Ends the spans, leases and waits of a cursor that is about to be deleted.
    fn clear_cursor(&mut self, key: CursorKey) {
        self.clear_spans(key, Offset(0), Reason::Seek);
        self.cursors.end_lease(head(key));
        self.readiness.end_wait(&mut self.cursors, head(key));
    }

    /// A queue is deleted by this plan: nothing of it is held any more.
    pub fn drop_queue(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        let groups = self.groups.of_queue(tenant, queue).to_vec();
        for group in &groups {
            self.throttles.forget(*group);
        }
        self.limits_change(plan, tenant, queue);
        self.drop_cursors(plan, &groups);
    }

    /// A group's cursors on these queues are deleted by this plan.
    pub fn drop_group(&mut self, plan: u64, tenant: Tenant, queues: &[String], name: &str) {
        let groups: Vec<_> = queues.iter().map(|queue| self.group(tenant, queue, name)).collect();
        // Its leases and waits are gone, so the pops that waited for their end look again.
        self.drop_cursors(plan, &groups).into_iter().for_each(|key| self.readiness.wake(key));
        for group in groups {
            self.readiness.wake_any(group);
        }
    }

    /// Returns the cursors that were loaded or had a wait.
    fn drop_cursors(&mut self, plan: u64, groups: &[EngineGroup]) -> Vec<CursorKey> {
        let dropped: GroupSet = groups.iter().copied().collect();
        let parts = self.cursors.delete_groups(plan, &dropped);
        for key in &parts {
            release_if_free(&mut self.throttles, &self.cursors, *key);
        }
        for group in groups {
            self.readiness.unload(*group);
        }
        let heads = parts.into_iter().filter(|key| key.2 == NO_END);
        heads.chain(self.readiness.drop_waits(&dropped)).map(cursor_key).collect()
    }
}
