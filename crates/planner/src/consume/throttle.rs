//! Applies delivery limits to claims. A group has a [`Scheduler`] only if it has limits or delayed keys.
//!
//! The group's ready list then only collects partitions. A claim moves them to their keys, and takes them from there in the
//! scheduler's order. Leases are counted from the parts, so a new leader counts exactly. Buckets are only in memory, so a new
//! leader starts with full ones.

mod gate;
mod lines;
mod scheduler;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::hash::Hash;
use std::sync::Arc;

use queen_record::ids::{Micros, PartitionId, Tenant, TxHash};
use queen_state::State;

use super::{Engine, EngineGroup, PartKey, Table};
pub(super) use scheduler::Scheduler;
use scheduler::{KeyId, Lane};

/// Ready partitions that one claim moves to their keys. The order of service is exact unless more than this arrive at once.
const SORTED_MAX: usize = 1 << 17;

/// The limit that keeps a partition from being delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Throttle {
    /// A consumer has delayed its key until this time.
    KeyDelay(Micros),
    /// Its key or its group has as many leased partitions as are allowed.
    MaxInFlight,
    /// The bucket of its key or its group is empty until this time.
    Rate(Micros),
}

/// Which waiting pop of a limited group goes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NextPop {
    /// One that takes any partition.
    Any,
    /// One that names this partition.
    Named(PartitionId),
}

/// A change of a key's delay, to be stored in the current plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyDelay {
    /// The group.
    pub group: EngineGroup,
    /// The hash of the key.
    pub key: TxHash,
    /// The end of the delay; `None` ends it now.
    pub until: Option<Micros>,
}

/// A group's share of the throttle.
#[derive(Default)]
pub(super) struct GroupThrottle {
    /// Whether the stored limits have been read.
    is_loaded: bool,
    pub(super) scheduler: Option<Box<Scheduler>>,
    /// Its entry in [`Throttles::due`].
    due: Option<Micros>,
    /// Whether it is in [`Throttles::changed`].
    is_changed: bool,
    /// Its share of [`Throttles::keys`].
    pub(super) keys: usize,
}

/// What all limited groups share.
#[derive(Default)]
pub(super) struct Throttles {
    /// The time of the current plan.
    pub(super) now: Micros,
    pub(super) due: BTreeSet<(Micros, EngineGroup)>,
    changed: Vec<EngineGroup>,
    /// Queues whose limits a plan in flight changes.
    changing: Vec<(u64, Tenant, Arc<str>)>,
    delays: Vec<KeyDelay>,
    pub(super) keys: usize,
}

/// Returns the memory of a table that has lost most of its entries.
fn shrink<K: Eq + Hash, V>(table: &mut Table<K, V>) {
    if table.capacity() > 1024 && table.len() < table.capacity() / 8 {
        table.shrink_to(table.len() * 2);
    }
}

fn key_of(scheduler: &Scheduler, state: &State, id: PartitionId) -> Option<(KeyId, PartitionId)> {
    Some((scheduler.key_of(state.partition_name(state.partition(id)?)), id))
}

impl Engine {
    /// A group's scheduler for a change, and the time. [`Engine::review_throttles`] acts on the change.
    fn scheduler_mut(&mut self, group: EngineGroup) -> Option<(&mut Scheduler, Micros)> {
        let throttle = &mut self.groups.get_mut(group.0 as usize)?.throttle;
        let scheduler = throttle.scheduler.as_deref_mut()?;
        if !std::mem::replace(&mut throttle.is_changed, true) {
            self.throttles.changed.push(group);
        }
        Some((scheduler, self.throttles.now))
    }

    fn scheduler(&self, group: EngineGroup) -> Option<&Scheduler> {
        self.state_of(group).throttle.scheduler.as_deref()
    }

    /// Whether a group has limits or delayed keys.
    pub fn is_limited(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some()
    }

    /// Reads a group's limits, unless that has been done.
    pub(super) fn load_throttle(&mut self, state: &State, group: EngineGroup) {
        if !self.state_of(group).throttle.is_loaded {
            self.read_limits(state, group, false);
        }
    }

    /// With `is_needed`, the group gets a scheduler even without limits.
    fn read_limits(&mut self, state: &State, group: EngineGroup, is_needed: bool) {
        let ((tenant, queue, name), now) = (self.names(group), self.throttles.now);
        let queue = state.queue(tenant, &queue);
        let limits = queue.and_then(|queue| state.limits(queue, &name));
        let stored = queue.into_iter().flat_map(|queue| state.key_delays(queue, &name));
        let mut delays = stored.filter(|(_, until)| *until > now).peekable();
        let throttle = &mut self.state_of_mut(group).throttle;
        throttle.is_loaded = true;
        let is_new = throttle.scheduler.is_none();
        let remembers = throttle.scheduler.as_ref().is_some_and(|it| it.remembers(now));
        if limits.is_none() && !is_needed && !remembers && delays.peek().is_none() {
            return self.drop_scheduler(group);
        }
        throttle.scheduler.get_or_insert_default();
        let Some((scheduler, _)) = self.scheduler_mut(group) else { return };
        let unsorted = scheduler.set_limits(limits.unwrap_or_default(), now);
        // An existing scheduler knows them, and also those in flight.
        for (key, until) in delays.take_while(|_| is_new) {
            scheduler.delay(key, until, now);
        }
        if is_new || unsorted.is_some() {
            self.count_leases(state, group);
        }
        for partition in unsorted.unwrap_or_default() {
            self.offer((partition, group));
        }
    }

    pub(super) fn drop_scheduler(&mut self, group: EngineGroup) {
        let throttle = &mut self.state_of_mut(group).throttle;
        let (scheduler, due) = (throttle.scheduler.take(), throttle.due.take());
        let keys = std::mem::take(&mut throttle.keys);
        self.throttles.keys -= keys;
        if let Some(at) = due {
            self.throttles.due.remove(&(at, group));
        }
        for partition in scheduler.map(|mut it| it.take_partitions()).unwrap_or_default() {
            self.offer((partition, group));
        }
    }

    fn count_leases(&mut self, state: &State, group: EngineGroup) {
        if self.state_of(group).parts == 0 {
            return;
        }
        let taken = self.parts.iter().filter(|(key, part)| key.1 == group && part.is_taken());
        let mut taken: Vec<_> = taken.map(|(key, _)| key.0).collect();
        taken.sort_unstable();
        let Some((scheduler, now)) = self.scheduler_mut(group) else { return };
        for partition in taken {
            if let Some(key) = key_of(scheduler, state, partition) {
                scheduler.charge(key, 0, now);
            }
        }
    }

    /// This plan changes the limits of a queue. They apply from [`Engine::limits_applied`] on.
    pub fn limits_change(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        self.throttles.changing.push((plan, tenant, queue.into()));
    }

    /// Reads the limits that the plans up to `plan` have changed.
    pub fn limits_applied(&mut self, state: &State, plan: u64) {
        let applied = self.throttles.changing.extract_if(.., |(changed, ..)| *changed <= plan);
        for (_, tenant, queue) in applied.collect::<Vec<_>>() {
            for group in self.known_groups(tenant, &queue) {
                self.read_limits(state, group, false);
            }
        }
        self.review_throttles();
    }

    /// The next partition for a pop that takes any. `sorted` counts those that this claim has moved to their keys.
    pub(super) fn take_ready(
        &mut self,
        state: &State,
        group: EngineGroup,
        sorted: &mut usize,
    ) -> Option<PartitionId> {
        while self.is_limited(group)
            && *sorted < SORTED_MAX
            && let Some(partition) = self.state_of_mut(group).take()
        {
            *sorted += 1;
            let (scheduler, now) = self.scheduler_mut(group)?;
            if let Some(key) = key_of(scheduler, state, partition) {
                scheduler.offer(Lane::Any, key, now);
            }
            if *sorted == SORTED_MAX {
                // No partition has this number. A waiting pop continues in the next plan.
                self.woken.push((group, PartitionId(0)));
            }
        }
        match self.scheduler_mut(group) {
            Some((scheduler, now)) => scheduler.take(Lane::Any, now),
            None => self.state_of_mut(group).take(),
        }
    }

    /// Returns the partition that [`Engine::take_ready`] has just given, so that the next pop gets it first.
    pub(super) fn return_ready(&mut self, state: &State, (partition, group): PartKey) {
        match self.scheduler_mut(group) {
            Some((scheduler, now)) => {
                if let Some(key) = key_of(scheduler, state, partition) {
                    scheduler.put_back(key, now);
                }
            }
            None => self.state_of_mut(group).offer_first(partition),
        }
    }

    /// Counts a partition that is about to be reserved or leased, and returns how many of `messages` it may deliver.
    /// `None` if a limit refuses it.
    pub(super) fn admit(
        &mut self,
        state: &State,
        (partition, group): PartKey,
        messages: u32,
    ) -> Option<u32> {
        self.load_throttle(state, group);
        let Some((scheduler, now)) = self.scheduler_mut(group) else { return Some(messages) };
        let key = key_of(scheduler, state, partition)?;
        // Its lease may just have expired.
        scheduler.release(partition, now);
        let messages = Some(scheduler.allowance(key.0, now)).filter(|it| *it > 0)?.min(messages);
        scheduler.charge(key, messages, now);
        Some(messages)
    }

    /// Queues a partition that a limit has refused to a pop that names it.
    pub(super) fn await_turn(&mut self, state: &State, (partition, group): PartKey) {
        if let Some((scheduler, now)) = self.scheduler_mut(group)
            && let Some(key) = key_of(scheduler, state, partition)
        {
            scheduler.offer(Lane::Named, key, now);
        }
    }

    /// Whether messages may go to a waiting pop with the entry that stores them.
    pub(super) fn allows_overtaking(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_none_or(Scheduler::allows_overtaking)
    }

    /// A claim has delivered so many messages.
    pub(super) fn count_delivered(&mut self, (partition, group): PartKey, messages: usize) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.delivered(partition, u32::try_from(messages).unwrap_or(u32::MAX), now);
        }
    }

    /// Stops counting a partition that nobody holds. Every change of a part ends with this.
    pub(super) fn release_if_free(&mut self, key: PartKey) {
        if self.is_limited(key.1)
            && !self.parts.get(&key).is_some_and(super::Part::is_taken)
            && let Some((scheduler, now)) = self.scheduler_mut(key.1)
        {
            scheduler.release(key.0, now);
        }
    }

    /// The waiting pop that the limits now allow. `has_any_waiter` says whether one takes any partition.
    pub fn next_pop(&mut self, group: EngineGroup, has_any_waiter: bool) -> Option<NextPop> {
        match self.scheduler(group)?.next_lane(has_any_waiter, self.throttles.now)? {
            Lane::Any => Some(NextPop::Any),
            Lane::Named => {
                let (scheduler, now) = self.scheduler_mut(group)?;
                scheduler.take(Lane::Named, now).map(NextPop::Named)
            }
        }
    }

    /// Delays the key of a partition, unless it is already delayed for longer.
    pub(super) fn delay_key(&mut self, state: &State, (partition, group): PartKey, until: Micros) {
        if !self.is_limited(group) {
            self.read_limits(state, group, true);
        }
        if let Some((scheduler, now)) = self.scheduler_mut(group)
            && let Some((key, _)) = key_of(scheduler, state, partition)
            && scheduler.delay_of(key, now).unwrap_or(now) < until
        {
            scheduler.delay(key, until, now);
            self.throttles.delays.push(KeyDelay { group, key, until: Some(until) });
        }
    }

    /// Ends the delay of a partition's key, if it has one.
    pub(super) fn end_key_delay(&mut self, state: &State, (partition, group): PartKey) {
        if let Some((scheduler, now)) = self.scheduler_mut(group)
            && let Some((key, _)) = key_of(scheduler, state, partition)
            && scheduler.delay_of(key, now).is_some()
        {
            scheduler.delay(key, Micros(0), now);
            self.throttles.delays.push(KeyDelay { group, key, until: None });
        }
    }

    /// The changes of delays since the last call, in order.
    pub fn take_key_delays(&mut self) -> Vec<KeyDelay> {
        std::mem::take(&mut self.throttles.delays)
    }

    /// The limit that keeps a partition from a group.
    pub fn throttle_of(
        &mut self,
        state: &State,
        (partition, group): (PartitionId, EngineGroup),
    ) -> Option<Throttle> {
        self.load_throttle(state, group);
        let scheduler = self.scheduler(group)?;
        scheduler.throttle_of(key_of(scheduler, state, partition)?.0, self.throttles.now)
    }

    /// The keys that the schedulers of all groups have in memory.
    pub fn limit_keys(&self) -> usize {
        self.throttles.keys
    }

    pub(super) fn fire_throttles(&mut self, now: Micros) {
        self.throttles.now = now;
        while let Some(&(at, group)) = self.throttles.due.first()
            && at <= now
        {
            self.throttles.due.pop_first();
            self.state_of_mut(group).throttle.due = None;
            if let Some((scheduler, _)) = self.scheduler_mut(group) {
                scheduler.fire(now);
            }
        }
    }

    /// Wakes the groups that can be served again, and sets the timer of each group that has changed.
    pub(super) fn review_throttles(&mut self) {
        let now = self.throttles.now;
        while let Some(group) = self.throttles.changed.pop() {
            let throttle = &mut self.state_of_mut(group).throttle;
            throttle.is_changed = false;
            let Some(scheduler) = &mut throttle.scheduler else { continue };
            let (has_opened, due) = (scheduler.has_opened(now), scheduler.next_due(now));
            let (before, keys) = (std::mem::replace(&mut throttle.due, due), scheduler.key_count());
            let counted = std::mem::replace(&mut throttle.keys, keys);
            self.throttles.keys = self.throttles.keys + keys - counted;
            if before != due {
                before.map(|at| self.throttles.due.remove(&(at, group)));
                self.throttles.due.extend(due.map(|at| (at, group)));
            }
            self.woken.extend(has_opened.then_some((group, PartitionId(0))));
        }
    }
}
