//! Consumption on the leader: which partitions are ready for which group, and who holds them.
//!
//! The engine is the only writer of cursors and leases. It works on copies of cursor rows (*parts*) that exist only
//! while something is going on in a partition: an idle partition costs nothing here. What changed in a cycle becomes
//! one whole row per part, however many pops and acks touched it, and rides in the cycle's entry.
//!
//! E1. A partition is in a group's ready list at most once, and may be there although it is not ready: readiness is
//!     judged when it is taken out.
//! E2. A part that is leased or reserved is in nobody's hands but its holder's; it comes back to the list when the
//!     lease ends, by whatever way.
//! E3. A part lives until every row written from it is applied: until then it, not the state, is the truth.

mod ack;
mod addressed;
mod arrivals;
mod backoff;
mod batch;
mod bundle;
mod claim;
mod clock;
mod compaction;
mod control;
mod failures;
mod filtered;
mod group;
mod leases;
mod letter;
mod named;
mod part;
mod passed;
mod poison;
mod polls;
mod position;
mod probe;
mod quiet;
mod retention;
mod throttle;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use queen_model::{DELIVERY_VERSION, DeliveryEffect, EXTENSION_VERSION, Effect, RetryState};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::State;
use smallvec::SmallVec;

use crate::draft::{Draft, Route};
use crate::limits::Limits;
use crate::names::{Name, Names};
use crate::overlay::Overlay;

#[expect(deprecated, reason = "released paths")]
pub use crate::compat::{AckCall, AckDelays, AckItem, BundleAck};
pub use ack::{
    AckFacts, AckOutcome, AckQuestion, AckResult, ItemResult, MessageAck, PartitionAcks,
};
use arrivals::QueueGroups;
pub use batch::{BatchDecision, BatchSettled, BatchStep};
pub use bundle::{BundleStep, BundleVerdict, FILED_FROM_AT_ONCE, GroupAcks};
pub use claim::{Claim, ClaimFrom, ClaimRequest, Delivered, Grant, LeaseTerms, Start, Taken};
pub use clock::LeaseSet;
pub use control::{NotUnblocked, UnblockAction};
use group::GroupState;
pub use letter::DeadMessage;
use part::Part;
pub use passed::add_passed;
pub use poison::Exhausted;
use polls::Polls;
pub use position::Place;
pub use queen_state::QUEUE_MODE;
pub use quiet::QuietStatus;
use throttle::Throttles;
pub use throttle::{KeyDelay, NextPop, Throttle};

/// A consumer group on one queue, by its number in the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineGroup(u32);

/// Groups on a queue whose places are compared each time one of them looks for work.
const GROUPS_COMPARED_MAX: usize = 8;

/// The first moment at which a lease is not live any more.
fn over(expires: Micros) -> Micros {
    Micros(expires.0 + 1)
}

type Table<K, V> = HashMap<K, V, FixedState>;
type PartKey = (PartitionId, EngineGroup);

/// The consumption engine.
#[derive(Default)]
pub struct Engine {
    limits: Limits,
    groups: Vec<GroupState>,
    /// Numbers of collected groups, to be used again.
    free: Vec<EngineGroup>,
    index: Table<(Tenant, Arc<str>, Arc<str>), EngineGroup>,
    by_queue: Table<(Tenant, Arc<str>), QueueGroups>,
    parts: Table<PartKey, Part>,
    leases: Table<Uuid, SmallVec<[PartKey; 1]>>,
    /// Ends of live leases and of delays; what ends early is taken out, so this is as large as what is live.
    due: BTreeSet<(Micros, PartKey)>,
    held: Table<PartKey, Micros>,
    dirty: Vec<PartKey>,
    in_flight: VecDeque<(u64, Vec<PartKey>)>,
    /// Groups whose stored cursors a plan in flight deletes: they must not be read any more.
    fresh: Table<EngineGroup, u64>,
    /// The same for single cursors.
    forgotten: Table<PartKey, u64>,
    /// Log starts that retention raises in flight, each with its plan.
    log_starts: Table<PartitionId, (u64, Offset)>,
    /// The ends of the messages that compaction removes in flight, each with its plan.
    removals: Table<PartitionId, (u64, Offset)>,
    /// Partitions with an addressed or uncommitted message in flight, each with its plan.
    addressing: Table<PartitionId, u64>,
    /// Messages that may have reached `maxDeliveries`.
    exhausted: BTreeSet<Exhausted>,
    metadata: letter::Metadata,
    /// Messages at which a partition was stopped, for the log.
    newly_held: Vec<(PartKey, Offset)>,
    default_retry_delay_ms: u32,
    cluster_version: u32,
    woken: Vec<(EngineGroup, PartitionId)>,
    polls: Polls,
    throttles: Throttles,
}

/// What is going on in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupLoad {
    /// Partitions in its ready list.
    pub ready: usize,
    /// Leases that hold a partition of it.
    pub holders: usize,
    /// Messages settled per second of lease; 0 while that was not measured.
    pub drain_rate: u64,
}

/// What the engine holds, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStats {
    /// Groups it knows.
    pub groups: usize,
    /// Parts it holds.
    pub parts: usize,
    /// Live leases by id.
    pub leases: usize,
    /// Partitions that got messages which some group has yet to look for.
    pub arrivals: usize,
}

impl Engine {
    /// The engine of a node that starts: leases of the stored cursors go on until they expire.
    pub fn new(state: &State) -> Self {
        let mut engine = Self::default();
        for (id, number) in state.leased_cursors() {
            let queue = state.partition(id).and_then(|row| state.queue_by_number(row.queue));
            let Some(queue) = queue else { continue };
            // That of a deleted group, or of one that was made again under its name, is no cursor any more.
            let group = queue.group_by_number(number);
            let live = group.and_then(|group| queue.group(&group.name));
            if let Some(live) = live.filter(|live| live.number == number) {
                let group = engine.group(queue.tenant, &queue.name, &live.name);
                engine.load_part(state, id, group, Start::Stored);
            }
        }
        engine
    }

    /// With other limits than the defaults.
    #[must_use]
    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// The engine's number of a group, made on first use. The queue need not exist.
    pub fn group(&mut self, tenant: Tenant, queue: &str, name: &str) -> EngineGroup {
        if let Some(group) = self.index.get(&Names(tenant, queue, name)).copied() {
            self.state_of_mut(group).used = true;
            return group;
        }
        let key = (tenant, Arc::<str>::from(queue), Arc::<str>::from(name));
        let (_, queue, name) = key.clone();
        let made = GroupState::new(tenant, queue.clone(), name);
        let group = if let Some(group) = self.free.pop() {
            *self.state_of_mut(group) = made;
            group
        } else {
            self.groups.push(made);
            EngineGroup(u32::try_from(self.groups.len() - 1).unwrap_or(u32::MAX))
        };
        self.index.insert(key, group);
        self.by_queue.entry((tenant, queue)).or_default().groups.push(group);
        group
    }

    /// Forgets groups that were not used since the last call and hold nothing: their ready lists, and their names.
    /// `in_use` says which have callers.
    pub fn collect(&mut self, in_use: impl Fn(EngineGroup) -> bool) {
        let mut gone: HashSet<EngineGroup, FixedState> = HashSet::default();
        // A deletion in flight refers to its group by number, so the number must not be reused yet.
        let deleting: HashSet<EngineGroup, FixedState> = self
            .fresh
            .keys()
            .chain(self.forgotten.keys().map(|(_, group)| group))
            .copied()
            .collect();
        let in_use = |group: EngineGroup| in_use(group) || deleting.contains(&group);
        let now = self.throttles.now;
        for at in 0..self.groups.len() {
            let group = EngineGroup(u32::try_from(at).unwrap_or(u32::MAX));
            let state = self.state_of_mut(group);
            let used = std::mem::take(&mut state.used);
            let remembers = state.throttle.scheduler.as_ref().is_some_and(|it| it.remembers(now));
            if used || state.collected || state.parts > 0 || remembers || in_use(group) {
                continue;
            }
            state.collected = true;
            let throttle = std::mem::take(&mut state.throttle);
            state.unload();
            let (tenant, queue, name) = (state.tenant, state.queue.clone(), state.name.clone());
            self.throttles.keys -= throttle.keys;
            self.index.remove(&(tenant, queue, name));
            self.free.push(group);
            gone.insert(group);
        }
        if gone.is_empty() {
            return;
        }
        // Once for all of them: there may be many, and much else.
        self.by_queue.retain(|_, queue| {
            queue.groups.retain(|group| !gone.contains(group));
            queue.waiting.retain(|group| !gone.contains(group));
            !queue.groups.is_empty()
        });
        self.held.retain(|key, _| !gone.contains(&key.1));
        self.due.retain(|(_, key)| !gone.contains(&key.1));
        self.throttles.due.retain(|(_, group)| !gone.contains(group));
        self.woken.retain(|(woken, _)| !gone.contains(woken));
    }

    /// Somebody waits for a group, or nobody does any more.
    pub fn set_waiting(&mut self, group: EngineGroup, waits: bool) {
        let state = self.state_of_mut(group);
        if std::mem::replace(&mut state.waits, waits) == waits {
            return;
        }
        let name = (state.tenant, state.queue.clone());
        let Some(queue) = self.by_queue.get_mut(&name) else { return };
        if waits {
            queue.waiting.push(group);
        } else {
            queue.waiting.retain(|waiting| *waiting != group);
        }
    }

    /// A group's queue and name.
    pub fn names(&self, group: EngineGroup) -> (Tenant, Arc<str>, Arc<str>) {
        let state = self.state_of(group);
        (state.tenant, state.queue.clone(), state.name.clone())
    }

    /// The groups on a queue for which somebody waits.
    pub fn waiting_on(&self, tenant: Tenant, queue: &Arc<str>) -> &[EngineGroup] {
        self.by_queue.get(&Name(tenant, queue)).map_or(&[], |queue| &queue.waiting)
    }

    fn state_of(&self, group: EngineGroup) -> &GroupState {
        match self.groups.get(group.0 as usize) {
            Some(state) => state,
            None => unreachable!("a group number comes from this engine"),
        }
    }

    fn state_of_mut(&mut self, group: EngineGroup) -> &mut GroupState {
        match self.groups.get_mut(group.0 as usize) {
            Some(state) => state,
            None => unreachable!("a group number comes from this engine"),
        }
    }

    /// The groups and partitions that something became ready for since the last call.
    pub fn take_woken(&mut self) -> Vec<(EngineGroup, PartitionId)> {
        self.review_throttles();
        std::mem::take(&mut self.woken)
    }

    /// Whether `take_woken` would return something.
    pub fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// When the engine must be called next although nothing was asked.
    pub fn next_due(&self) -> Option<Micros> {
        let throttle = self.throttles.due.first().map(|(at, _)| *at);
        self.due.first().map(|(at, _)| *at).into_iter().chain(throttle).min()
    }

    /// Ends leases and delays that are over at `now`.
    pub fn fire_due(&mut self, now: Micros) {
        self.polls.turn(now);
        self.fire_throttles(now);
        while let Some((at, key)) = self.due.first().copied()
            && at <= now
        {
            self.due.pop_first();
            let expired = self
                .parts
                .get(&key)
                .and_then(|part| part.lease)
                .is_some_and(|lease| lease.expires < now);
            if expired {
                self.expire_lease(key);
                self.unload_if_idle(key);
                self.offer(key);
            } else if self.held.get(&key).is_some_and(|until| *until <= now) {
                self.held.remove(&key);
                self.offer(key);
            }
        }
    }

    /// Puts a partition into a group's ready list and notes that its waiters have something to look at.
    fn offer(&mut self, key: PartKey) {
        let (partition, group) = key;
        if self.held.contains_key(&key) || self.parts.get(&key).is_some_and(Part::is_taken) {
            return;
        }
        self.state_of_mut(group).offer(partition);
        // Also when it was in the list: a pinned pop may wait for it that no wildcard pop knows of.
        self.woken.push((group, partition));
    }

    /// Messages were appended to a partition and are applied.
    pub fn appended(&mut self, state: &State, partition: PartitionId) {
        let Some(row) = state.partition(partition) else { return };
        let Some(queue) = state.queue_by_number(row.queue) else { return };
        let Some(known) = self.by_queue.get_mut(&Name(queue.tenant, &queue.name)) else {
            return;
        };
        known.arrivals.note(partition);
        if known.arrivals.is_long() {
            forget_seen(known, &self.groups);
        }
        for group in &known.waiting {
            let key = (partition, *group);
            let name = self.groups.get(group.0 as usize).map_or("", |group| &group.name);
            if !self.held.contains_key(&key)
                && !self.parts.get(&key).is_some_and(Part::is_taken)
                && filtered::may_have_matches(state, (queue, partition), name)
            {
                self.woken.push((*group, partition));
            }
        }
    }

    /// Puts into a group's ready list what arrived since it looked last.
    fn catch_up(&mut self, group: EngineGroup) {
        let Some(known) = self.groups.get_mut(group.0 as usize) else { return };
        let Some(queue) = self.by_queue.get_mut(&Name(known.tenant, &known.queue)) else { return };
        let end = queue.arrivals.end();
        let Some(from) = known.seen.filter(|seen| *seen < end) else { return };
        for partition in queue.arrivals.look(from) {
            let key = (partition, group);
            // Those that are not free come back to the list when they are.
            if !self.held.contains_key(&key) && !self.parts.get(&key).is_some_and(Part::is_taken) {
                known.offer(partition);
            }
        }
        known.seen = Some(end);
        // With many groups it is done now and then.
        if queue.groups.len() <= GROUPS_COMPARED_MAX {
            forget_seen(queue, &self.groups);
        }
    }

    /// Adds one row per changed part to the draft; `plan` is the number of this plan.
    pub fn flush(&mut self, plan: u64, draft: &mut Draft<'_>) {
        self.review_throttles();
        if self.dirty.is_empty() {
            return;
        }
        let mut flushed = Vec::with_capacity(self.dirty.len());
        draft.reserve(2 * self.dirty.len());
        for key in self.dirty.drain(..) {
            let (Some(GroupState { name, .. }), Some(part)) =
                (self.groups.get(key.1.0 as usize), self.parts.get_mut(&key))
            else {
                continue;
            };
            if !std::mem::take(&mut part.dirty) {
                continue;
            }
            part.rows_in_flight += 1;
            let set = part.row(key.0, name);
            let route = Route::Partition(part.route, key.0);
            draft.add(Effect::CursorSet(set), route, 160 + name.len());
            if part.retry != RetryState::default() && self.cluster_version >= DELIVERY_VERSION {
                let effect = DeliveryEffect::CursorRetry {
                    id: key.0,
                    group: name.to_string(),
                    state: part.retry,
                };
                draft.add(Effect::Delivery(effect), route, 56 + name.len());
            }
            let passed = std::mem::take(&mut part.passed);
            if self.cluster_version >= EXTENSION_VERSION {
                part.add_extensions(draft, key.0, name);
                for range in passed {
                    add_passed(draft, (part.route, key.0), name.clone(), range);
                }
            }
            flushed.push(key);
        }
        self.dirty.shrink_to(4096);
        if !flushed.is_empty() {
            self.in_flight.push_back((plan, flushed));
        }
    }

    /// Plans up to `plan` are applied.
    pub fn applied(&mut self, plan: u64) {
        self.fresh.retain(|_, deleted| *deleted > plan);
        self.forgotten.retain(|_, deleted| *deleted > plan);
        self.addressing.retain(|_, addressed| *addressed > plan);
        self.log_starts.retain(|_, (raised, _)| *raised > plan);
        self.removals.retain(|_, (removed, _)| *removed > plan);
        while let Some((first, _)) = self.in_flight.front()
            && *first <= plan
            && let Some((_, keys)) = self.in_flight.pop_front()
        {
            for key in keys {
                if let Some(part) = self.parts.get_mut(&key) {
                    part.rows_in_flight -= 1;
                    self.unload_if_idle(key);
                }
            }
        }
        if self.parts.capacity() > 4096 && self.parts.len() < self.parts.capacity() / 8 {
            self.parts.shrink_to_fit();
        }
    }

    /// A queue is deleted by this plan: nothing of it is held any more.
    pub fn drop_queue(&mut self, plan: u64, tenant: Tenant, queue: &str) {
        let groups = self.known_groups(tenant, queue);
        for group in &groups {
            self.drop_scheduler(*group);
        }
        self.limits_change(plan, tenant, queue);
        self.drop_parts(&groups);
        self.fresh.extend(groups.into_iter().map(|group| (group, plan)));
    }

    /// A group's cursors on these queues are deleted by this plan.
    pub fn drop_group(&mut self, plan: u64, tenant: Tenant, queues: &[String], name: &str) {
        let groups: Vec<EngineGroup> =
            queues.iter().map(|queue| self.group(tenant, queue, name)).collect();
        let parts = self.drop_parts(&groups);
        // Its leases and delays are gone with it: whoever waited for their end looks again, and whoever waits for any.
        self.woken.extend(parts.into_iter().map(|(partition, group)| (group, partition)));
        for group in groups {
            self.fresh.insert(group, plan);
            self.woken.push((group, PartitionId(0)));
        }
    }

    fn known_groups(&self, tenant: Tenant, queue: &str) -> Vec<EngineGroup> {
        let queue = self.by_queue.get(&Name(tenant, queue));
        queue.map(|queue| queue.groups.clone()).unwrap_or_default()
    }

    /// Where a group starts was changed: its ready list is filled anew, for those who wait too.
    pub fn start_changed(&mut self, tenant: Tenant, queue: &str, name: &str) {
        let group = self.group(tenant, queue, name);
        self.state_of_mut(group).unload();
        // No partition has this number; whoever waits for any looks again.
        self.woken.push((group, PartitionId(0)));
    }

    /// The delays of a queue changed: what was kept back for them is judged again.
    pub fn release_held(&mut self, tenant: Tenant, queue: &str) {
        let groups = self.known_groups(tenant, queue);
        let (due, mut released) = (&mut self.due, Vec::new());
        self.held.retain(|key, until| {
            let of_queue = groups.contains(&key.1);
            if of_queue {
                due.remove(&(*until, *key));
                released.push(*key);
            }
            !of_queue
        });
        released.sort_unstable();
        for key in released {
            self.offer(key);
        }
    }

    /// A delay that keeps a partition out of the ready list does not count any more.
    fn release_hold(&mut self, key: PartKey) {
        if let Some(until) = self.held.remove(&key) {
            self.due.remove(&(until, key));
        }
    }

    /// Rows in flight of a part that was dropped say nothing about the part that may follow it.
    fn disown_rows(&mut self, of: impl Fn(&PartKey) -> bool) {
        for (_, keys) in &mut self.in_flight {
            keys.retain(|key| !of(key));
        }
    }

    /// The parts that were there.
    fn drop_parts(&mut self, groups: &[EngineGroup]) -> Vec<PartKey> {
        // Once for all of them: there may be many, and many parts of others.
        let dropped: HashSet<EngineGroup, FixedState> = groups.iter().copied().collect();
        self.disown_rows(|key| dropped.contains(&key.1));
        let (mut parts, mut leases) = (Vec::new(), Vec::new());
        self.parts.retain(|key, part| {
            let is_dropped = dropped.contains(&key.1);
            if is_dropped {
                parts.push(*key);
            }
            if is_dropped && let Some(lease) = part.lease {
                leases.push((lease, *key));
            }
            !is_dropped
        });
        for (lease, key) in leases {
            self.due.remove(&(over(lease.expires), key));
            self.forget_lease(lease.worker, key);
        }
        let due = &mut self.due;
        self.held.retain(|key, until| {
            let is_dropped = dropped.contains(&key.1);
            if is_dropped {
                due.remove(&(*until, *key));
            }
            !is_dropped
        });
        for group in groups {
            let state = self.state_of_mut(*group);
            state.parts = 0;
            state.unload();
        }
        parts.sort_unstable();
        for key in &parts {
            self.release_if_free(*key);
        }
        parts
    }

    /// What an autopilot goes by: partitions that may be ready, consumers that hold some, messages settled per second
    /// of lease.
    pub fn load(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) -> GroupLoad {
        self.load_group(state, overlay, group);
        let known = self.state_of(group);
        GroupLoad {
            ready: known.ready_count(),
            holders: known.holders,
            drain_rate: known.drain_rate(),
        }
    }

    /// Counts for metrics.
    pub fn stats(&self) -> EngineStats {
        EngineStats {
            groups: self.groups.len() - self.free.len(),
            parts: self.parts.len(),
            leases: self.leases.len(),
            arrivals: self.by_queue.values().map(|queue| queue.arrivals.len()).sum(),
        }
    }

    fn mark_dirty(&mut self, key: PartKey) {
        self.release_if_free(key);
        if let Some(part) = self.parts.get_mut(&key)
            && !part.dirty
        {
            part.dirty = true;
            self.dirty.push(key);
        }
    }

    fn unload_if_idle(&mut self, key: PartKey) {
        self.release_if_free(key);
        if self.parts.get(&key).is_some_and(Part::is_idle) {
            self.parts.remove(&key);
            self.state_of_mut(key.1).parts -= 1;
        }
    }

    /// Fills a group's ready list from the applied state when that has not been done.
    fn load_group(&mut self, state: &State, overlay: &Overlay, group: EngineGroup) {
        self.load_throttle(state, group);
        if self.state_of(group).is_loaded() {
            return self.catch_up(group);
        }
        let (tenant, queue, name) = self.names(group);
        let known = self.by_queue.entry((tenant, queue.clone())).or_default();
        let seen = known.arrivals.see_all();
        self.state_of_mut(group).seen = Some(seen);
        let Some(queue) = state.queue(tenant, &queue) else { return };
        let subscription = overlay.subscription(state, tenant, &queue.name, &name);
        let number = queue.group(&name).map(|group| group.number);
        for id in queue.partitions() {
            let Some(row) = state.partition(id).filter(|_| !overlay.is_partition_gone(id)) else {
                continue;
            };
            let cursor = number.and_then(|number| state.cursor(id, number));
            let gone =
                |key: PartKey| self.fresh.contains_key(&group) || self.forgotten.contains_key(&key);
            let cursor = cursor.filter(|_| !gone((id, group)));
            let planned = self.parts.get(&(id, group)).map(|part| part.committed);
            let behind = match planned.or(cursor.map(|cursor| cursor.committed)) {
                Some(committed) => committed < row.last_offset,
                None => part::may_have_messages(row, &name, subscription),
            };
            if behind {
                self.offer((id, group));
            }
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
