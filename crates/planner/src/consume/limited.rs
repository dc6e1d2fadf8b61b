//! Connects the delivery limits of `throttle.rs` with the ready lists and the parts.

use std::ops::Bound;

use queen_model::INTERNAL_TENANT;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{LIMIT_CHUNKS_NAMESPACE, LIMITS_NAMESPACE, Queue, State, limits_row};

use super::groups::ANY;
use super::throttle::{Ended, KeyChanges, LimitsChange, SchedulerBytes};
use super::{Engine, EngineGroup, KeyDelay, NextPop, PartKey, Throttle, head};

/// Whose limits apply to a group: its own, or with an empty name the queue's.
fn scope_of<'a>(state: &State, queue: &Queue, group: &'a str) -> &'a str {
    let own = state.kv(INTERNAL_TENANT, LIMITS_NAMESPACE, &limits_row(queue.id, group));
    if own.is_some() { group } else { "" }
}

/// Whether the limits that apply to a group have many named keys.
fn has_chunks(state: &State, queue: &Queue, group: &str) -> bool {
    let row = limits_row(queue.id, scope_of(state, queue, group));
    let mut chunks = state.kv_from(INTERNAL_TENANT, LIMIT_CHUNKS_NAMESPACE, Bound::Included(&row));
    chunks.next().is_some_and(|chunk| chunk.key().starts_with(&row))
}

impl Engine {
    /// Whether a group has limits or delayed keys.
    pub fn is_limited(&self, group: EngineGroup) -> bool {
        self.throttles.is_limited(group)
    }

    /// Reads a group's limits, unless that has been done.
    pub(super) fn load_throttle(&mut self, state: &State, group: EngineGroup) {
        if !self.throttles.is_loaded(group) {
            self.read_limits(state, group, false);
        }
    }

    /// The same for a pop that can continue in the next plan. Returns false if it must.
    #[inline]
    pub(super) fn try_load_throttle(&mut self, state: &State, group: EngineGroup) -> bool {
        self.throttles.is_loaded(group) || self.try_read_limits(state, group)
    }

    fn try_read_limits(&mut self, state: &State, group: EngineGroup) -> bool {
        let known = self.groups.get(group);
        let queue = state.queue(known.tenant, &known.queue);
        if queue.is_some_and(|queue| has_chunks(state, queue, &known.name))
            && !self.pace.spend_on_decoding()
        {
            return false;
        }
        self.read_limits(state, group, false);
        true
    }

    fn read_limits(&mut self, state: &State, group: EngineGroup, is_needed: bool) {
        let Some(unsorted) =
            self.throttles.read_limits(state, (group, self.names(group)), is_needed)
        else {
            return;
        };
        for key in self.parts.taken(group) {
            let leased = self.view(state, key).zip(self.parts.get(key)).and_then(|(view, part)| {
                Some(view.log(part).count(part.lease_low..Offset(part.lease?.batch_end.0 + 1)))
            });
            let messages = u32::try_from(leased.unwrap_or(0)).unwrap_or(u32::MAX);
            if let Some(name) = self.log.name(state, key.0) {
                self.throttles.count_lease(key, name, messages);
            }
        }
        self.groups.get_mut(group).unsorted = None;
        for partition in unsorted {
            if self.has_spans(state, (partition, group)) || self.groups.get(group).is_unordered {
                self.list((partition, group));
            } else {
                self.offer(head((partition, group)));
            }
        }
    }

    /// This plan changes the limits of a queue. They apply from [`Engine::limits_applied`] on.
    pub fn limits_change(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        self.throttles.note_change(LimitsChange { plan, tenant, queue: queue.into(), keys: None });
    }

    /// The same if it changes only named keys. An empty `group` stands for the queue's limits.
    #[doc(hidden)]
    pub fn key_limits_change(
        &mut self,
        plan: u64,
        tenant: Tenant,
        queue: &str,
        group: &str,
        keys: KeyChanges,
    ) {
        let keys = Some((group.to_owned(), keys));
        self.throttles.note_change(LimitsChange { plan, tenant, queue: queue.into(), keys });
    }

    /// Reads the limits that the plans up to `plan` have changed.
    pub fn limits_applied(&mut self, state: &State, plan: u64) {
        for change in self.throttles.take_changes(plan) {
            for group in self.groups.of_queue(change.tenant, &change.queue).to_vec() {
                self.apply_change(state, group, &change);
            }
        }
        self.review_throttles();
    }

    fn apply_change(&mut self, state: &State, group: EngineGroup, change: &LimitsChange) {
        if let Some((scope, keys)) = &change.keys
            && let Some(queue) = state.queue(change.tenant, &change.queue)
        {
            let applies = scope_of(state, queue, &self.groups.get(group).name) == scope;
            if !applies || !self.throttles.is_loaded(group) {
                return;
            }
            if !self.throttles.change_keys(group, keys) {
                self.read_limits(state, group, false);
            }
        } else {
            self.read_limits(state, group, false);
        }
        // A key that is named now may have partitions there.
        self.sort_overflow_again(group);
    }

    fn sort_overflow_again(&mut self, group: EngineGroup) {
        if let Some(overflow) = self.throttles.take_overflow(group) {
            self.groups.get_mut(group).prepend(overflow);
            self.groups.wake((ANY, group));
        }
    }

    /// The next partition for a pop that takes any.
    pub(super) fn take_ready(&mut self, state: &State, group: EngineGroup) -> Option<PartitionId> {
        let is_filling = self.groups.get(group).filling.is_some();
        if !self.is_limited(group) {
            let next = self.groups.get_mut(group).take();
            if next.is_none() && is_filling {
                self.cut_short(group);
            }
            return next;
        }
        self.take_limited(state, group, is_filling)
    }

    /// The same for a limited group. Its ready partitions first join their keys, in bounded steps.
    fn take_limited(
        &mut self,
        state: &State,
        group: EngineGroup,
        is_filling: bool,
    ) -> Option<PartitionId> {
        if !self.throttles.is_memory_short {
            self.sort_overflow_again(group);
        }
        let ready = self.groups.get(group).ready().len();
        let (sort, unsorted) = (self.pace.sort(ready), if is_filling { usize::MAX } else { ready });
        let mut sorted = 0;
        while self.groups.get(group).ready().len() > 0
            && self.pace.spend(sort)
            && let Some(partition) = self.groups.get_mut(group).take()
        {
            sorted += 1;
            self.throttles.offer(state, head((partition, group)), unsorted);
        }
        // The best key may be among those that are left, so the pop waits for them, but not for later arrivals.
        let known = self.groups.get_mut(group);
        let left = known.ready().len();
        let awaited = known.unsorted.map_or(left, |count| count.saturating_sub(sorted).min(left));
        // The count is final only once the walk has listed every partition.
        known.unsorted = (awaited > 0 && !is_filling).then_some(awaited);
        if is_filling || left > 0 {
            self.cut_short(group);
        }
        if is_filling || awaited > 0 {
            return None;
        }
        while self.throttles.lacks_keys(group) {
            if !self.pace.spend(self.pace.sort(1)) {
                self.cut_short(group);
                return None;
            }
            self.throttles.offer_from_overflow(state, group);
        }
        let next = self.throttles.take(group);
        // Lowered limits may have taken the turns of all keys.
        if next.is_none() && self.throttles.lacks_keys(group) {
            self.cut_short(group);
        }
        next
    }

    /// Returns the partition that [`Engine::take_ready`] has just given, so that the next pop gets it first.
    pub(super) fn return_ready(&mut self, state: &State, key: PartKey) {
        if self.is_limited(key.1) {
            self.throttles.put_back(state, key);
        } else {
            self.groups.get_mut(key.1).offer_first(key.0);
        }
    }

    /// How many of `messages` a partition that is about to be reserved or leased may deliver; `None` if a limit refuses it.
    pub(super) fn admit(&mut self, state: &State, key: PartKey, messages: u32) -> Option<u32> {
        self.load_throttle(state, key.1);
        self.throttles.admit(key, self.log.name(state, key.0)?, messages)
    }

    /// Stops counting a partition that nobody holds. Every change of a part ends with this.
    pub(super) fn release_if_free(&mut self, key: PartKey) {
        if self.is_limited(key.1) && !self.parts.is_taken(key) {
            self.throttles.release(key, Ended::Unmeasured);
        }
    }

    /// The waiting pop that the limits now allow. `has_any_waiter` says whether one takes any partition.
    pub fn next_pop(&mut self, group: EngineGroup, has_any_waiter: bool) -> Option<NextPop> {
        self.throttles.next_pop(group, has_any_waiter)
    }

    pub(super) fn delay_key(&mut self, state: &State, key: PartKey, until: Micros) {
        if !self.is_limited(key.1) {
            self.read_limits(state, key.1, true);
        }
        self.throttles.delay_key(state, key, until);
    }

    /// The changes of delays since the last call, in order.
    pub fn take_key_delays(&mut self) -> Vec<KeyDelay> {
        self.throttles.take_key_delays()
    }

    /// The limit that keeps a partition from a group.
    pub fn throttle_of(
        &mut self,
        state: &State,
        (partition, group): (PartitionId, EngineGroup),
    ) -> Option<Throttle> {
        self.load_throttle(state, group);
        self.throttles.throttle_of(state, head((partition, group)))
    }

    /// The keys that the schedulers of all groups have in memory.
    pub fn limit_keys(&self) -> usize {
        self.throttles.key_count()
    }

    /// Sets the number of engines that share this node's memory.
    #[doc(hidden)]
    pub fn set_raft_groups(&mut self, count: usize) {
        self.throttles.raft_groups = count;
    }

    /// While memory is short, schedulers take no more keys than they need to serve their groups.
    #[doc(hidden)]
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.throttles.is_memory_short = is_short;
    }

    /// For tests: lets so few partitions join their keys in one plan.
    #[doc(hidden)]
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.pace.fill_step = partitions;
    }

    /// The memory of the schedulers, each with its group's ready list.
    #[doc(hidden)]
    pub fn scheduler_bytes(&self) -> SchedulerBytes {
        let mut queues = SchedulerBytes::new();
        for (group, bytes) in self.throttles.bytes() {
            let (tenant, queue, name) = self.names(group);
            let bytes = bytes + self.groups.get(group).ready_bytes();
            queues.entry((tenant, queue)).or_default().push((name, bytes as u64));
        }
        queues
    }

    /// Wakes the groups that can be served again.
    pub(super) fn review_throttles(&mut self) {
        while let Some(group) = self.throttles.next_opened() {
            self.groups.wake((ANY, group));
        }
    }
}
