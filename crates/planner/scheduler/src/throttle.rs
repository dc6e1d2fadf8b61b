//! Owns the delivery limits. A group has a scheduler only if it has limits or delayed keys, or
//! its queue has priorities.
//!
//! The group's ready list then only collects partitions. A claim moves them to their keys, and takes
//! them from there in the scheduler's order. Leases are counted from the cursors, so a new leader
//! counts exactly. Buckets are only in memory, so a new leader starts with full ones.

mod changes;
mod check;
mod delays;
mod reached;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use queen_model::PartitionTraits;
use queen_ops::consume::Throttle;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Queue, State};

use crate::{Ended, EngineGroup, IDLE_KEYS_MAX, Lane, Offer, PerGroup, ReadyList, Scheduler};
pub use changes::{ChangeOutcome, KeyChanges, LimitsChange, has_many_named_keys};
pub use delays::KeyDelay;
pub use reached::{KeyUsage, LimitScan, ReachedLimits, WorkerUsage};

/// A group's cursor in a partition, and the end of one of its parts.
pub type PartKey = (PartitionId, EngineGroup, Offset);

/// Which waiting pop of a limited group goes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextPop {
    /// One that takes any partition.
    Any,
    /// One that names this partition.
    Named(PartitionId),
}

/// The scheduler's answer to a pop that takes any partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextPartition {
    /// This partition is next.
    Found(PartitionId),
    /// No partition is ready, or the limits allow none.
    Nothing,
    /// More partitions must join their keys first, in a later plan.
    Unsorted,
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
///
/// Every pop and ack calls it, also for a group without limits. Those methods are `#[inline]`, so
/// that such a group costs only a lookup.
#[derive(Default)]
pub struct Throttles {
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
    Some(scheduler.offer_of(id, state.partition_name(row), row.traits()))
}

impl Throttles {
    /// A group's scheduler for a change, and the time. [`Throttles::next_opened`] acts on the change.
    #[inline]
    fn scheduler_mut(&mut self, group: EngineGroup) -> Option<(&mut Scheduler, Micros)> {
        let throttle = self.groups.get_mut(group);
        let scheduler = throttle.scheduler.as_deref_mut()?;
        if !std::mem::replace(&mut throttle.is_changed, true) {
            self.changed.push(group);
        }
        Some((scheduler, self.now))
    }

    /// The same with the key of a partition.
    #[inline]
    fn keyed(
        &mut self,
        state: &State,
        (partition, group, _): PartKey,
    ) -> Option<(&mut Scheduler, Offer, Micros)> {
        let (scheduler, now) = self.scheduler_mut(group)?;
        let key = key_of(scheduler, state, partition)?;
        Some((scheduler, key, now))
    }

    #[inline]
    fn scheduler(&self, group: EngineGroup) -> Option<&Scheduler> {
        self.groups.get(group)?.scheduler.as_deref()
    }

    /// Whether a group has a scheduler.
    #[inline]
    pub fn is_limited(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some()
    }

    /// Whether a group has a rate, a `maxInFlight` or priorities.
    #[inline]
    pub fn is_strict(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some_and(Scheduler::is_strict)
    }

    /// Whether a group's stored limits have been read.
    #[inline]
    pub fn is_loaded(&self, group: EngineGroup) -> bool {
        self.groups.get(group).is_some_and(|throttle| throttle.is_loaded)
    }

    /// Whether forgetting a group would lift a limit.
    pub fn remembers(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_some_and(|it| it.remembers(self.now))
    }

    /// The keys that the schedulers of all groups have in memory.
    pub fn key_count(&self) -> usize {
        self.keys
    }

    /// The partitions in a ready list of this length or with the scheduler, up to as many as may be leased at once.
    #[inline]
    pub fn ready_count(&self, group: EngineGroup, listed: usize) -> usize {
        self.scheduler(group).map_or(listed, |it| (listed + it.ready_count()).min(it.width()))
    }

    /// Reads the stored limits of the group `name` of `queue`, which may not exist yet. With
    /// `is_needed`, the group gets a scheduler even without any.
    ///
    /// If it returns partitions, the caller offers them again and counts the leases of the group.
    pub fn read_limits(
        &mut self,
        state: &State,
        group: EngineGroup,
        queue: Option<&Queue>,
        name: &str,
        is_needed: bool,
    ) -> Option<Vec<PartitionId>> {
        let now = self.now;
        let limits = queue.and_then(|queue| state.limits(queue, name));
        let stored = queue.into_iter().flat_map(|queue| state.key_delays(queue, name));
        let mut delays = stored.filter(|(_, until)| *until > now).peekable();
        let is_new = !self.is_limited(group);
        let is_needed = is_needed || queue.is_some_and(Queue::has_levels);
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

    /// Counts a lease or a reservation that a partition of this name had before
    /// [`Throttles::read_limits`].
    pub fn count_taken(
        &mut self,
        (partition, group, end): PartKey,
        name: &str,
        traits: PartitionTraits,
        messages: u32,
    ) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            let offer = scheduler.offer_of(partition, name, traits);
            scheduler.note_keyless(offer, now);
            scheduler.charge((offer, end), 0, now);
            scheduler.delivered((partition, end), messages, now);
        }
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
    pub fn forget(&mut self, group: EngineGroup) {
        self.take_scheduler(group);
        self.groups.get_mut(group).is_loaded = false;
    }

    /// Sets the number of engines that share this node's memory.
    pub fn set_raft_groups(&mut self, count: usize) {
        self.raft_groups = count;
    }

    /// While memory is short, schedulers take no more keys than they need to serve their groups.
    #[inline]
    pub fn set_memory_short(&mut self, is_short: bool) {
        self.is_memory_short = is_short;
    }

    /// The value of the last [`Throttles::set_memory_short`].
    #[inline]
    pub fn is_memory_short(&self) -> bool {
        self.is_memory_short
    }

    /// The memory of each group's scheduler.
    pub fn bytes(&self) -> impl Iterator<Item = (EngineGroup, usize)> {
        self.groups.iter().filter_map(|(group, it)| Some((group, it.scheduler.as_ref()?.bytes())))
    }

    /// Queues a ready partition for pops that take any.
    ///
    /// It is one of `unsorted`. Only a large backlog makes a scheduler grow faster than the memory
    /// guard can refuse pushes, so one that has all its keys keeps exact shares.
    pub fn offer(&mut self, state: &State, key: PartKey, unsorted: usize) {
        let is_memory_short = self.is_memory_short;
        let Some((scheduler, key, now)) = self.keyed(state, key) else { return };
        if is_memory_short && scheduler.must_spare(unsorted) {
            scheduler.offer_sparingly(key, now);
        } else {
            scheduler.offer(Lane::Any, key, now);
        }
    }

    /// Takes the partitions that have not joined their keys for lack of memory, if there are any.
    pub fn take_overflow(&mut self, group: EngineGroup) -> Option<ReadyList> {
        self.scheduler(group).filter(|it| it.overflow.iter().len() > 0)?;
        Some(std::mem::take(&mut self.scheduler_mut(group)?.0.overflow))
    }

    /// Takes the next partition for a pop that takes any. `may_sort` is asked before each partition
    /// of the overflow joins its key.
    pub fn take(
        &mut self,
        state: &State,
        group: EngineGroup,
        mut may_sort: impl FnMut() -> bool,
    ) -> NextPartition {
        let Some((scheduler, now)) = self.scheduler_mut(group) else {
            return NextPartition::Nothing;
        };
        while scheduler.lacks_keys() {
            if !may_sort() {
                return NextPartition::Unsorted;
            }
            let partition = scheduler.overflow.pop_front();
            if let Some(key) = partition.and_then(|it| key_of(scheduler, state, it)) {
                scheduler.offer(Lane::Any, key, now);
            }
        }
        match scheduler.take(Lane::Any, now) {
            Some(partition) => NextPartition::Found(partition),
            // Lowered limits may have taken the turns of all keys.
            None if scheduler.lacks_keys() => NextPartition::Unsorted,
            None => NextPartition::Nothing,
        }
    }

    /// Undoes the last [`Throttles::take`]. Returns false if no scheduler takes the partition.
    #[inline]
    pub fn put_back(&mut self, state: &State, key: PartKey) -> bool {
        let Some((scheduler, key, now)) = self.keyed(state, key) else { return false };
        scheduler.put_back(key, now);
        true
    }

    /// Queues a partition before the others of its key, which does not get its turn back. Returns
    /// false if no scheduler takes the partition.
    #[inline]
    pub fn offer_first(&mut self, state: &State, key: PartKey) -> bool {
        let Some((scheduler, key, now)) = self.keyed(state, key) else { return false };
        scheduler.offer_first(key, now);
        true
    }

    /// The limit that keeps a partition from a group.
    #[inline]
    pub fn throttle_of(
        &self,
        state: &State,
        group: EngineGroup,
        partition: PartitionId,
    ) -> Option<Throttle> {
        let scheduler = self.scheduler(group)?;
        scheduler.throttle_of(key_of(scheduler, state, partition)?.key, self.now)
    }

    /// Counts a partition that is about to be reserved or leased, and returns how many of `messages` it may deliver.
    /// `None` if a limit refuses it.
    #[inline]
    pub fn admit(
        &mut self,
        part: PartKey,
        name: &str,
        traits: PartitionTraits,
        messages: u32,
    ) -> Option<u32> {
        let Some((scheduler, now)) = self.scheduler_mut(part.1) else { return Some(messages) };
        let offer = scheduler.offer_of(part.0, name, traits);
        scheduler.note_keyless(offer, now);
        // Its lease may just have expired.
        scheduler.release((part.0, part.2), Ended::Unmeasured, now);
        let messages =
            Some(scheduler.allowance(offer.key, now)).filter(|it| *it > 0)?.min(messages);
        scheduler.charge((offer, part.2), messages, now);
        Some(messages)
    }

    /// After a pop's claims, the group's pops still have room for so many partitions.
    #[inline]
    pub fn note_free_slots(&mut self, group: EngineGroup, slots: u32) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.note_free_slots(slots, now);
        }
    }

    /// Queues a partition that a limit has refused to a pop that names it.
    pub fn await_turn(&mut self, state: &State, key: PartKey) {
        if let Some((scheduler, key, now)) = self.keyed(state, key) {
            scheduler.offer(Lane::Named, key, now);
        }
    }

    /// Whether messages may go to a waiting pop with the entry that stores them.
    #[inline]
    pub fn allows_overtaking(&self, group: EngineGroup) -> bool {
        self.scheduler(group).is_none_or(Scheduler::allows_overtaking)
    }

    /// A claim has delivered so many messages.
    #[inline]
    pub fn count_delivered(&mut self, (partition, group, end): PartKey, messages: usize) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.delivered((partition, end), u32::try_from(messages).unwrap_or(u32::MAX), now);
        }
    }

    /// A worker has started only so many of a lease's messages. The others use no rate and no time.
    #[inline]
    pub fn refund(&mut self, (partition, group, end): PartKey, started: u64) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.refund((partition, end), u32::try_from(started).unwrap_or(u32::MAX), now);
        }
    }

    /// The claim of a part has become the span that ends at `end`.
    #[inline]
    pub fn move_claim(&mut self, key: PartKey, end: Offset) {
        if let Some((scheduler, _)) = self.scheduler_mut(key.1) {
            scheduler.move_claim((key.0, key.2), end);
        }
    }

    /// Stops counting a partition that nobody holds.
    #[inline]
    pub fn release(&mut self, (partition, group, end): PartKey, ended: Ended) {
        if let Some((scheduler, now)) = self.scheduler_mut(group) {
            scheduler.release((partition, end), ended, now);
        }
    }

    /// The waiting pop that the limits now allow. `has_any_waiter` says whether one takes any
    /// partition.
    #[inline]
    pub fn next_pop(&mut self, group: EngineGroup, has_any_waiter: bool) -> Option<NextPop> {
        match self.scheduler(group)?.next_lane(has_any_waiter, self.now)? {
            Lane::Any => Some(NextPop::Any),
            Lane::Named => {
                let (scheduler, now) = self.scheduler_mut(group)?;
                scheduler.take(Lane::Named, now).map(NextPop::Named)
            }
        }
    }

    /// When [`Throttles::fire`] next has work.
    #[inline]
    pub fn next_due(&self) -> Option<Micros> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Sets the time of the current plan, and runs the timers that are due.
    pub fn fire(&mut self, now: Micros) {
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
    #[inline]
    pub fn next_opened(&mut self) -> Option<EngineGroup> {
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
