//! Owns the delivery limits. A group has a [`Scheduler`] only if it has limits or delayed keys, or its queue has priorities.
//!
//! The group's ready list then only collects partitions. A claim moves them to their keys, and takes
//! them from there in the scheduler's order. For that, a [`Limiter`] reads the cursors and calls
//! `readiness`. Leases are counted from the parts, so a new leader counts exactly. Buckets are only
//! in memory, so a new leader starts with full ones.

#[cfg(feature = "invariants")]
mod check;
mod limiter;
mod reached;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use queen_model::KeyLimits;
use queen_ops::consume::Throttle;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash};
use queen_scheduler::{Ended, IDLE_KEYS_MAX, Lane, Offer, Scheduler};
use queen_state::State;

use super::readiness::Readiness;
use super::{Cursors, EngineGroup, GroupName, Groups, Part, PartKey, PerGroup};
pub(super) use limiter::Limiter;
pub use reached::{KeyUsage, LimitScan, ReachedLimits, WorkerUsage};

/// Which waiting pop of a limited group goes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextPop {
    /// One that takes any partition.
    Any,
    /// One that names this partition.
    Named(PartitionId),
}

/// A change of a key's delay, to be stored in the current plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyDelay {
    /// The group.
    pub group: EngineGroup,
    /// The hash of the key.
    pub key: TxHash,
    /// The end of the delay; `None` ends it now.
    pub until: Option<Micros>,
}

/// The new settings of named keys, by the hash of their name. `None` removes them.
pub type KeyChanges = Vec<(TxHash, Option<KeyLimits>)>;

/// The memory of each group's scheduler, by tenant and queue.
pub type SchedulerBytes = BTreeMap<(Tenant, Arc<str>), Vec<(Arc<str>, u64)>>;

/// A change of a queue's limits by a plan in flight.
struct LimitsChange {
    plan: u64,
    tenant: Tenant,
    queue: Arc<str>,
    /// If only named keys change: the group, which is empty for the queue's limits, and those keys.
    keys: Option<(String, KeyChanges)>,
}

/// How a part has ended whose lease has just been counted as expired.
pub(super) fn ended_by_expiry(part: &Part) -> Ended {
    let lease_us = part.lease.map_or(0, |lease| lease.expires.0 - lease.acquired.0);
    match part.retry.expired_leases {
        1 => Ended::Expired { lease_us },
        _ => Ended::After { lease_us },
    }
}

/// A group's share of the throttle.
#[derive(Default)]
struct GroupThrottle {
    /// Whether the stored limits have been read.
    is_loaded: bool,
    scheduler: Option<Box<Scheduler>>,
    /// Its entry in [`Throttles::due`].
    due: Option<Micros>,
    /// Whether it is in [`Throttles::changed`].
    is_changed: bool,
    /// Its share of [`Throttles::keys`].
    keys: usize,
    idle_keys: usize,
}

/// The limits of all groups.
#[derive(Default)]
pub(crate) struct Throttles {
    /// The time of the current plan.
    now: Micros,
    groups: PerGroup<GroupThrottle>,
    due: BTreeSet<(Micros, EngineGroup)>,
    changed: Vec<EngineGroup>,
    changing: Vec<LimitsChange>,
    delays: Vec<KeyDelay>,
    keys: usize,
    idle_keys: usize,
    /// The Raft groups of this node, which share [`IDLE_KEYS_MAX`].
    raft_groups: usize,
    is_memory_short: bool,
}

fn key_of(scheduler: &Scheduler, state: &State, id: PartitionId) -> Option<Offer> {
    let row = state.partition(id)?;
    Some(scheduler.offer_of(id, state.partition_name(row), row.traits.priority))
}

impl Throttles {
    /// A group's scheduler for a change, and the time. [`Throttles::next_opened`] acts on the change.
    fn scheduler_mut(&mut self, group: EngineGroup) -> Option<(&mut Scheduler, Micros)> {
        let throttle = self.groups.get_mut(group);
        let scheduler = throttle.scheduler.as_deref_mut()?;
        if !std::mem::replace(&mut throttle.is_changed, true) {
            self.changed.push(group);
        }
        Some((scheduler, self.now))
    }

    /// The same with the key of a partition.
    fn keyed(
        &mut self,
        state: &State,
        (partition, group, _): PartKey,
    ) -> Option<(&mut Scheduler, Offer, Micros)> {
        let (scheduler, now) = self.scheduler_mut(group)?;
        let key = key_of(scheduler, state, partition)?;
        Some((scheduler, key, now))
    }

    fn scheduler(&self, group: EngineGroup) -> Option<&Scheduler> {
        self.groups.get(group)?.scheduler.as_deref()
    }

    pub(super) fn is_limited(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some()
    }

    /// Whether a group has a rate, a `maxInFlight` or priorities.
    pub(super) fn is_strict(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some_and(Scheduler::is_strict)
    }

    fn is_loaded(&self, group: EngineGroup) -> bool {
        self.groups.get(group).is_some_and(|throttle| throttle.is_loaded)
    }

    /// Whether forgetting a group would lift a limit.
    pub(super) fn remembers(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some_and(|it| it.remembers(self.now))
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys
    }

    /// The partitions in a ready list of this length or with the scheduler, up to as many as may be leased at once.
    pub(super) fn ready_count(&self, group: EngineGroup, listed: usize) -> usize {
        self.scheduler(group).map_or(listed, |it| (listed + it.ready_count()).min(it.width()))
    }

    /// Reads a group's stored limits. With `is_needed`, it gets a scheduler even without any.
    ///
    /// If it returns partitions, the caller offers them again and counts the leases of the group.
    fn read_limits(
        &mut self,
        state: &State,
        group: EngineGroup,
        known: &GroupName,
        is_needed: bool,
    ) -> Option<Vec<PartitionId>> {
        let (queue, name, now) = (known.queue_in(state), &known.name, self.now);
        let limits = queue.and_then(|queue| state.limits(queue, name));
        let stored = queue.into_iter().flat_map(|queue| state.key_delays(queue, name));
        let mut delays = stored.filter(|(_, until)| *until > now).peekable();
        let is_new = !self.is_limited(group);
        let is_needed = is_needed || queue.is_some_and(queen_state::Queue::has_levels);
        self.groups.get_mut(group).is_loaded = true;
        if limits.is_none() && !is_needed && !self.remembers(group) && delays.peek().is_none() {
            return (!is_new).then(|| self.drop_scheduler(group));
        }
        self.groups.get_mut(group).scheduler.get_or_insert_default();
        let (scheduler, _) = self.scheduler_mut(group)?;
        let unsorted = scheduler.set_limits(limits.unwrap_or_default(), now);
        // An existing scheduler knows them, and also those in flight.
        for (key, until) in delays.take_while(|_| is_new) {
            scheduler.delay(key, until, now);
        }
        self.count_idle_keys(group);
        unsorted.or(is_new.then(Vec::new))
    }

    /// Returns the partitions that it had.
    fn drop_scheduler(&mut self, group: EngineGroup) -> Vec<PartitionId> {
        self.take_scheduler(group).map(|mut it| it.take_partitions()).unwrap_or_default()
    }

    fn take_scheduler(&mut self, group: EngineGroup) -> Option<Box<Scheduler>> {
        let throttle = self.groups.get_mut(group);
        self.keys -= std::mem::take(&mut throttle.keys);
        self.idle_keys -= std::mem::take(&mut throttle.idle_keys);
        throttle.due.take().map(|at| self.due.remove(&(at, group)));
        throttle.scheduler.take()
    }

    /// Drops all that is known of a group's limits, without returning its partitions.
    pub(super) fn forget(&mut self, group: EngineGroup) {
        self.take_scheduler(group);
        self.groups.get_mut(group).is_loaded = false;
    }

    /// `plan` changes the limits of a queue. `keys` is as in [`LimitsChange`].
    pub(super) fn note_change(
        &mut self,
        plan: u64,
        tenant: Tenant,
        queue: &str,
        keys: Option<(String, KeyChanges)>,
    ) {
        self.changing.push(LimitsChange { plan, tenant, queue: queue.into(), keys });
    }

    pub(super) fn set_raft_groups(&mut self, count: usize) {
        self.raft_groups = count;
    }

    pub(super) fn set_memory_short(&mut self, is_short: bool) {
        self.is_memory_short = is_short;
    }

    /// Changes named keys of a group. Returns false if the group may have got its first limit or
    /// lost its last, which only [`Throttles::read_limits`] can tell.
    fn change_keys(&mut self, group: EngineGroup, keys: &KeyChanges) -> bool {
        let mut keys = keys.iter().map(|(id, own)| (*id, own.and_then(KeyLimits::without_cap)));
        let Some((scheduler, now)) = self.scheduler_mut(group) else {
            return keys.all(|(_, own)| own.is_none());
        };
        let mut has_changed = false;
        for (id, own) in keys {
            has_changed |= scheduler.set_key(id, own, now);
        }
        !(has_changed && scheduler.is_unlimited())
    }

    /// The memory of the schedulers, each with its group's ready list.
    pub(super) fn bytes(&self, groups: &Groups, readiness: &Readiness) -> SchedulerBytes {
        let mut queues = SchedulerBytes::new();
        for (group, throttle) in self.groups.iter() {
            let Some(scheduler) = &throttle.scheduler else { continue };
            let GroupName { tenant, queue, name } = groups.get(group);
            let bytes = (scheduler.bytes() + readiness.bytes(group)) as u64;
            queues.entry((*tenant, queue.clone())).or_default().push((name.clone(), bytes));
        }
        queues
    }

    /// Queues a ready partition for pops that take any.
    ///
    /// It is one of `unsorted`. Only a large backlog makes a scheduler grow faster than the memory
    /// guard can refuse pushes, so one that has all its keys keeps exact shares.
    fn offer(&mut self, state: &State, key: PartKey, unsorted: usize) {
        let is_memory_short = self.is_memory_short;
        let Some((scheduler, key, now)) = self.keyed(state, key) else { return };
        if is_memory_short && scheduler.must_spare(unsorted) {
            scheduler.offer_sparingly(key, now);
        } else {
            scheduler.offer(Lane::Any, key, now);
        }
    }

    /// Counts a partition that is about to be reserved or leased, and returns how many of `messages` it may deliver.
    /// `None` if a limit refuses it.
    fn admit(&mut self, part: PartKey, name: &str, messages: u32) -> Option<u32> {
        let Some((scheduler, now)) = self.scheduler_mut(part.1) else { return Some(messages) };
        let key = (scheduler.key_of(name), (part.0, part.2));
        // Its lease may just have expired.
        scheduler.release(key.1, Ended::Unmeasured, now);
        let messages = Some(scheduler.allowance(key.0, now)).filter(|it| *it > 0)?.min(messages);
        scheduler.charge(key, messages, now);
        Some(messages)
    }

    /// After a pop's claims, the group's pops still have room for so many partitions.
    pub(super) fn note_free_slots(&mut self, group: EngineGroup, slots: u32) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.note_free_slots(slots, now);
        }
    }

    /// Queues a partition that a limit has refused to a pop that names it.
    pub(super) fn await_turn(&mut self, state: &State, key: PartKey) {
        if let Some((scheduler, key, now)) = self.keyed(state, key) {
            scheduler.offer(Lane::Named, key, now);
        }
    }

    /// Whether messages may go to a waiting pop with the entry that stores them.
    pub(super) fn allows_overtaking(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_none_or(Scheduler::allows_overtaking)
    }

    /// A claim has delivered so many messages.
    pub(super) fn count_delivered(&mut self, (partition, group, end): PartKey, messages: usize) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.delivered((partition, end), u32::try_from(messages).unwrap_or(u32::MAX), now);
        }
    }

    /// A worker has started only so many of a lease's messages. The others use no rate and no time.
    pub(super) fn refund(&mut self, (partition, group, end): PartKey, started: u64) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.refund((partition, end), u32::try_from(started).unwrap_or(u32::MAX), now);
        }
    }

    /// The claim of a part has become the span that ends at `end`.
    pub(super) fn move_claim(&mut self, key: PartKey, end: Offset) {
        if let Some((scheduler, _)) = self.scheduler_mut(key.1) {
            scheduler.move_claim((key.0, key.2), end);
        }
    }

    /// Stops counting a partition that nobody holds.
    pub(super) fn release(&mut self, (partition, group, end): PartKey, ended: Ended) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.release((partition, end), ended, now);
        }
    }

    /// The same unless the part is taken. Every change of a part ends with this.
    pub(super) fn release_if_free(&mut self, cursors: &Cursors, key: PartKey) {
        if self.is_limited(key.1) && !cursors.is_taken(key) {
            self.release(key, Ended::Unmeasured);
        }
    }

    /// Wakes the groups that can be served again.
    pub(super) fn wake_opened(&mut self, readiness: &mut Readiness) {
        while let Some(group) = self.next_opened() {
            readiness.wake_any(group);
        }
    }

    pub(super) fn next_pop(&mut self, group: EngineGroup, has_any_waiter: bool) -> Option<NextPop> {
        match self.scheduler(group)?.next_lane(has_any_waiter, self.now)? {
            Lane::Any => Some(NextPop::Any),
            Lane::Named => {
                let (scheduler, now) = self.scheduler_mut(group)?;
                scheduler.take(Lane::Named, now).map(NextPop::Named)
            }
        }
    }

    /// A group without a scheduler reads its stored delays when it gets one.
    pub(super) fn move_key_delay(&mut self, group: EngineGroup, key: TxHash, until: Micros) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.delay(key, until, now);
        }
    }

    pub(super) fn take_key_delays(&mut self) -> Vec<KeyDelay> {
        std::mem::take(&mut self.delays)
    }

    pub(super) fn next_due(&self) -> Option<Micros> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(super) fn fire(&mut self, now: Micros) {
        self.now = now;
        while let Some(&(at, group)) = self.due.first()
            && at <= now
        {
            self.due.pop_first();
            self.groups.get_mut(group).due = None;
            let young_max = self.idle_keys_max() / 2;
            if let Some((scheduler, _)) = self.scheduler_mut(group) {
                scheduler.fire(now);
                if scheduler.idle.young_len() >= young_max {
                    scheduler.idle.age(now);
                }
                self.count_idle_keys(group);
            }
        }
        self.limit_idle_keys();
    }

    fn idle_keys_max(&self) -> usize {
        IDLE_KEYS_MAX / self.raft_groups.max(1)
    }

    fn count_idle_keys(&mut self, group: EngineGroup) {
        let count = self.scheduler(group).map_or(0, |scheduler| scheduler.idle.len());
        let before = std::mem::replace(&mut self.groups.get_mut(group).idle_keys, count);
        self.idle_keys = self.idle_keys + count - before;
    }

    /// Ages the groups that have many idle keys, until the bound holds. The others keep theirs.
    fn limit_idle_keys(&mut self) {
        while self.idle_keys > self.idle_keys_max() {
            let counts = self.groups.iter().map(|(group, throttle)| (group, throttle.idle_keys));
            let counts: Vec<_> = counts.filter(|(_, count)| *count > 0).collect();
            // These have at least half of all, so that the next search is far off.
            let many = self.idle_keys / counts.len() / 2;
            for (group, _) in counts.into_iter().filter(|(_, count)| *count >= many) {
                if let Some((scheduler, now)) = self.scheduler_mut(group) {
                    scheduler.idle.age(now);
                }
                self.count_idle_keys(group);
            }
        }
    }

    /// Sets the timers of the groups that have changed, until it finds one that can be served again.
    fn next_opened(&mut self) -> Option<EngineGroup> {
        while let Some(group) = self.changed.pop() {
            let throttle = self.groups.get_mut(group);
            throttle.is_changed = false;
            let Some(scheduler) = &mut throttle.scheduler else { continue };
            let (has_opened, due) = (scheduler.has_opened(self.now), scheduler.next_due(self.now));
            let (before, keys) = (std::mem::replace(&mut throttle.due, due), scheduler.key_count());
            self.keys = self.keys + keys - std::mem::replace(&mut throttle.keys, keys);
            if before != due {
                before.map(|at| self.due.remove(&(at, group)));
                self.due.extend(due.map(|at| (at, group)));
            }
            if has_opened {
                return Some(group);
            }
        }
        None
    }
}
