//! Connects the delivery limits of `throttle.rs` with the ready lists and the parts.

use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::State;

use super::groups::ANY;
use super::throttle::Ended;
use super::{Engine, EngineGroup, KeyDelay, NextPop, PartKey, Throttle, head};

/// The cost of moving a ready partition to its key, in visited partitions.
const SORT_COST: usize = 24;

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
        self.throttles.note_change(plan, tenant, queue);
    }

    /// Reads the limits that the plans up to `plan` have changed.
    pub fn limits_applied(&mut self, state: &State, plan: u64) {
        for (_, tenant, queue) in self.throttles.take_changes(plan) {
            for group in self.groups.of_queue(tenant, &queue).to_vec() {
                self.read_limits(state, group, false);
            }
        }
        self.review_throttles();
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
        let mut sorted = 0;
        while self.groups.get(group).ready().len() > 0
            && self.groups.spend(SORT_COST)
            && let Some(partition) = self.groups.get_mut(group).take()
        {
            sorted += 1;
            self.throttles.offer(state, head((partition, group)));
        }
        // The best key may be among those that are left, so the pop waits for them, but not for later arrivals.
        let known = self.groups.get_mut(group);
        let left = known.ready().len();
        let awaited = known
            .unsorted
            .filter(|_| !is_filling)
            .map_or(left, |count| count.saturating_sub(sorted).min(left));
        known.unsorted = (awaited > 0).then_some(awaited);
        if is_filling || left > 0 {
            self.cut_short(group);
        }
        if is_filling || awaited > 0 { None } else { self.throttles.take(group) }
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

    /// Wakes the groups that can be served again.
    pub(super) fn review_throttles(&mut self) {
        while let Some(group) = self.throttles.next_opened() {
            self.groups.wake((ANY, group));
        }
    }
}
