//! The engine's methods for delivery limits.

use queen_ops::consume::Throttle;
use queen_record::ids::{PartitionId, Tenant};
use queen_state::State;

use super::Engine;
use crate::consume::limiter::scheduler_bytes;
use crate::consume::{EngineGroup, KeyChanges, KeyDelay, LimitScan, NextPop, SchedulerBytes};

impl Engine {
    /// Whether a group has limits or delayed keys.
    pub fn is_limited(&self, group: EngineGroup) -> bool {
        self.throttles.is_limited(group)
    }

    /// This plan changes the limits of a queue. They apply from [`Engine::limits_applied`] on.
    pub fn limits_change(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        self.throttles.note_change(plan, tenant, queue, None);
    }

    /// The same if it changes only named keys. An empty `group` stands for the queue's limits.
    pub fn key_limits_change(
        &mut self,
        plan: u64,
        tenant: Tenant,
        queue: &str,
        group: &str,
        keys: KeyChanges,
    ) {
        self.throttles.note_change(plan, tenant, queue, Some((group.to_owned(), keys)));
    }

    /// Reads the limits that the plans up to `plan` have changed.
    pub fn limits_applied(&mut self, state: &State, plan: u64) {
        self.limiter(state).applied(plan);
    }

    /// A partition has got a priority, which only a scheduler obeys.
    pub fn level_applied(&mut self, state: &State, id: PartitionId) {
        let groups =
            crate::consume::queue_of(state, id).into_iter().flat_map(|it| self.groups.on(it));
        for group in groups.collect::<Vec<_>>() {
            self.limiter(state).add_levels(group);
        }
    }

    /// The waiting pop that the limits now allow. `has_any_waiter` says whether one takes any partition.
    pub fn next_pop(&mut self, group: EngineGroup, has_any_waiter: bool) -> Option<NextPop> {
        self.throttles.next_pop(group, has_any_waiter)
    }

    /// After a pop's claims, the group's pops still have room for so many partitions. From this,
    /// the scheduler learns whether the group lacks workers or its rate.
    pub fn note_free_slots(&mut self, group: EngineGroup, slots: u32) {
        self.throttles.note_free_slots(group, slots);
    }

    /// Ends the delay of the key that a partition of this name has. Returns whether it had one.
    pub fn end_key_delay(&mut self, state: &State, group: EngineGroup, partition: &str) -> bool {
        self.limiter(state).end_key_delay(group, partition)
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
        self.limiter(state).throttle_of((partition, group))
    }

    /// Continues a scan. It has ended when no group is left.
    pub fn scan_limits(&mut self, state: &State, scan: &mut LimitScan) {
        self.limiter(state).scan(scan);
    }

    /// The keys that the schedulers of all groups have in memory.
    pub fn limit_keys(&self) -> usize {
        self.throttles.key_count()
    }

    /// Sets the number of engines that share this node's memory.
    pub fn set_raft_groups(&mut self, count: usize) {
        self.throttles.set_raft_groups(count);
    }

    /// While memory is short, schedulers take no more keys than they need to serve their groups.
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.throttles.set_memory_short(is_short);
    }

    /// For tests: lets so few partitions join their keys in one plan.
    pub fn set_fill_step(&mut self, partitions: Option<usize>) {
        self.pace.set_fill_step(partitions);
    }

    /// The memory of the schedulers, each with its group's ready list.
    pub fn scheduler_bytes(&self) -> SchedulerBytes {
        scheduler_bytes(&self.throttles, &self.groups, &self.readiness)
    }
}
