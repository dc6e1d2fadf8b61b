//! Decides which key of a limited group is served next, and how many messages it may get.
//!
//! Keys are ordered by priority, and then by self-clocked fair queueing (Golestani, 1994). A delivery of n messages advances its
//! key's tag by n / weight, and the lowest tag goes first. The clock is the tag that was served last. A key that has waited for
//! a limit or for messages continues at the clock, so it saves up no credit.
//!
//! With [`Share::Time`], tags count the durations of leases instead (`charges.rs`).
//!
//! - S1: a key is in `turns` only while its own limits allow a delivery. Other keys therefore never wait for it.
//! - S2: a key leaves `keys` once it has no partitions, no leases, no delay and a full bucket.
//! - S3: each call takes logarithmic time, or handles a bounded number of keys. Only a change of the limits visits them all.

mod charges;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use queen_model::{DeliveryLimits, KeyLimits, Limit, Share};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId};

use super::Throttle;
use super::gate::Gate;
use super::key::{ByLane, Key, KeyId, LANES, Lane, Place, Turn};
use super::lines::{Line, Lines};
use super::sharded::Sharded;
use super::time_share::{Clock, Durations, cost};
use super::usage::{IdleKey, IdleKeys, Load, Usage};
use crate::consume::Table;
use charges::{PartId, Taken};

/// What one message adds to the tag of a key with weight 1.
const STRIDE: u64 = 1 << 20;
/// Keys of each kind that one call of [`Scheduler::fire`] handles.
const FIRED_MAX: usize = 4096;
const SECOND_US: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct Scheduler {
    limits: DeliveryLimits,
    /// What applies to the keys of `limits`, and to all others.
    named: Table<KeyId, KeyLimits>,
    unnamed: KeyLimits,
    has_priorities: bool,
    total: Gate,
    keys: Sharded<KeyId, Key>,
    lines: ByLane<Lines>,
    taken: Table<PartId, Taken>,
    turns: ByLane<BTreeSet<(Turn, KeyId)>>,
    /// By priority.
    clocks: Table<i32, Clock>,
    durations: Durations,
    load: Load,
    pub(super) idle: IdleKeys,
    arrivals: u64,
    wakes: BTreeSet<(Micros, KeyId)>,
    /// Wakes that were computed from earlier limits. No set is empty.
    stale: Vec<BTreeSet<(Micros, KeyId)>>,
    expiring: BTreeSet<(Micros, KeyId)>,
    /// Until then, some bucket is not full or some key is delayed.
    remembers_until: Micros,
    /// The lanes for which [`Scheduler::has_opened`] has told that they can be served.
    announced: ByLane<bool>,
}

impl Scheduler {
    pub(super) fn key_of(&self, partition: &str) -> KeyId {
        tx_hash(self.limits.key_of(partition))
    }

    fn terms(&self, id: KeyId) -> KeyLimits {
        self.named.get(&id).copied().unwrap_or(self.unnamed)
    }

    fn shares_time(&self) -> bool {
        self.limits.share == Share::Time
    }

    /// Replaces the limits. Buckets keep their contents, so that a change grants no extra burst.
    ///
    /// With another separator, returns the queued partitions. The caller must queue them again, and count the leases again.
    pub(super) fn set_limits(
        &mut self,
        limits: DeliveryLimits,
        now: Micros,
    ) -> Option<Vec<PartitionId>> {
        if limits == self.limits {
            return None;
        }
        // Until now, the buckets have refilled at the old rates.
        self.total.refill(&self.limits.total, now);
        for (id, key) in self.keys.iter_mut() {
            key.gate.refill(&self.named.get(id).unwrap_or(&self.unnamed).limit, now);
        }
        let changes_share = limits.share != self.limits.share;
        let regroups = limits.separator != self.limits.separator;
        let named = limits.keys.keys().map(|name| (tx_hash(name), limits.of_key(name))).collect();
        let before = std::mem::replace(&mut self.named, named);
        self.unnamed = KeyLimits::new(limits.per_key, None, None);
        self.has_priorities = limits.keys.values().any(|key| key.priority.is_some());
        self.limits = limits;
        let refills =
            self.keys.iter().map(|(id, key)| key.gate.refill_time(&self.terms(*id).limit));
        self.remembers_until = refills
            .fold(self.remembers_until, Micros::max)
            .max(self.total.refill_time(&self.limits.total));
        let mut changed: Vec<KeyId> = before.keys().chain(self.named.keys()).copied().collect();
        for id in &changed {
            let old = before.get(id).copied().unwrap_or_default();
            // Each priority has its own clock.
            let is_moved = priority(&old) != priority(&self.terms(*id));
            if let Some(key) = self.keys.get_mut(id) {
                set_active(&mut self.clocks, key, &old, false);
                key.tag = if is_moved { 0 } else { key.tag };
            } else if let Some(idle) = self.idle.get_mut(*id).filter(|_| is_moved) {
                idle.tag = 0;
            }
        }
        if changes_share {
            // Tags have another unit now.
            self.clocks.clear();
            self.idle = IdleKeys::default();
            self.taken.values_mut().for_each(|taken| taken.charged = 0);
            for (id, key) in self.keys.iter_mut() {
                (key.tag, key.is_active) = (0, false);
                changed.push(*id);
            }
        }
        changed.extend(self.taken.values().map(|taken| taken.key));
        let unsorted = regroups.then(|| self.take_partitions());
        if regroups {
            (self.taken, self.total.in_flight) = (Table::default(), 0);
            (self.idle, self.load) = (IdleKeys::default(), Load::default());
            for (id, key) in self.keys.iter_mut() {
                key.lines = ByLane { any: Line::EMPTY, named: Line::EMPTY };
                key.gate.in_flight = 0;
                key.usage = Usage::default();
                changed.push(*id);
            }
        }
        changed.sort_unstable();
        for id in changed {
            self.place(id, now);
        }
        self.stale.extend(Some(std::mem::take(&mut self.wakes)).filter(|it| !it.is_empty()));
        unsorted
    }

    /// Removes the queued partitions, oldest first. The lines of the keys are invalid afterwards.
    pub(super) fn take_partitions(&mut self) -> Vec<PartitionId> {
        let ByLane { any, named } = std::mem::take(&mut self.lines);
        let mut partitions: Vec<_> = any.partitions().chain(named.partitions()).collect();
        partitions.sort_unstable();
        partitions
    }

    /// Changes a key, which is created if necessary, and moves it to where it now belongs.
    fn change(
        &mut self,
        id: KeyId,
        now: Micros,
        change: impl FnOnce(&mut Key, &mut ByLane<Lines>),
    ) {
        let (terms, shares_time) = (self.terms(id), self.shares_time());
        let (key, _) = self.keys.get_or_insert_with(id, || {
            let clock = clock_of(&self.clocks, &terms);
            let idle = self.idle.get_mut(id).copied();
            let mut usage = idle.map(|idle| idle.usage).unwrap_or_default();
            if usage.job_us().is_none() {
                usage.lease_us = self.durations.first_us;
            }
            if shares_time {
                let credit = self.durations.credit_max(weight(&terms));
                Key::new(
                    idle.map_or(clock, |idle| idle.tag.max(clock.saturating_sub(credit))),
                    usage,
                )
            } else {
                // After the clock, or an endless supply of new keys would stop it.
                Key::new(clock.saturating_add(stride(&terms)), usage)
            }
        });
        change(key, &mut self.lines);
        self.place(id, now);
    }

    fn place(&mut self, id: KeyId, now: Micros) {
        let (terms, shares_time) = (self.terms(id), self.shares_time());
        let Some(key) = self.keys.get_mut(&id) else { return };
        let (waiting, priority) = (key.waiting(), Reverse(priority(&terms)));
        let turn_of = |key: &Key, arrival| {
            let mut turn = Turn { priority, leases: 0, tag: key.tag, arrival };
            if shares_time {
                turn.leases = key.gate.in_flight / weight(&terms);
                turn.tag = key.tag.saturating_add(cost(key.usage.lease_us, weight(&terms)));
            }
            turn
        };
        let place = if waiting == ByLane::default() || key.gate.is_full(&terms.limit) {
            Place::Nowhere
        } else if key.not_before > now {
            Place::Wake(key.not_before)
        } else if key.gate.tokens(&terms.limit, now) == 0 {
            Place::Wake(key.gate.wake_time(&terms.limit).max(Micros(now.0 + 1)))
        } else if let Place::Turn(turn, _) = key.place
            && turn == turn_of(key, turn.arrival)
        {
            Place::Turn(turn, waiting)
        } else {
            let was_ready = matches!(key.place, Place::Turn(turn, _) if turn.priority == priority);
            if !(shares_time && was_ready) {
                let credit =
                    if shares_time { self.durations.credit_max(weight(&terms)) } else { 0 };
                key.tag = key.tag.max(clock_of(&self.clocks, &terms).saturating_sub(credit));
            }
            self.arrivals += 1;
            Place::Turn(turn_of(key, self.arrivals), waiting)
        };
        let is_active = key.gate.in_flight > 0 || matches!(place, Place::Turn(..));
        set_active(&mut self.clocks, key, &terms, shares_time && is_active);
        if key.is_idle() && !std::mem::replace(&mut key.is_expiring, true) {
            // At the next full second, so that busy keys stay and expiries share a wake-up.
            let at = key.gate.refill_time(&terms.limit).max(key.not_before).max(now).0;
            self.expiring.insert((Micros((at / SECOND_US + 1).saturating_mul(SECOND_US)), id));
        }
        self.move_to(id, place);
    }

    fn move_to(&mut self, id: KeyId, place: Place) {
        let Some(key) = self.keys.get_mut(&id).filter(|key| key.place != place) else { return };
        match std::mem::replace(&mut key.place, place) {
            Place::Nowhere => {}
            Place::Turn(turn, lanes) => {
                for lane in LANES.into_iter().filter(|lane| lanes[*lane]) {
                    self.turns[lane].remove(&(turn, id));
                }
            }
            Place::Wake(at) => drop(self.wakes.remove(&(at, id))),
        }
        match place {
            Place::Nowhere => {}
            Place::Turn(turn, lanes) => {
                for lane in LANES.into_iter().filter(|lane| lanes[*lane]) {
                    self.turns[lane].insert((turn, id));
                }
            }
            Place::Wake(at) => drop(self.wakes.insert((at, id))),
        }
    }

    /// Queues a partition behind the others of its key, unless it is in that lane.
    pub(super) fn offer(&mut self, lane: Lane, (id, partition): (KeyId, PartitionId), now: Micros) {
        if lane == Lane::Named {
            self.announced.named = false;
        }
        self.change(id, now, |key, lines| lines[lane].push_back(&mut key.lines[lane], partition));
    }

    /// Returns the partition that was taken last, so that it is also taken next.
    pub(super) fn put_back(&mut self, (id, partition): (KeyId, PartitionId), now: Micros) {
        // With shared time, the refund of its reservation restores the tag.
        let tag = (!self.shares_time()).then(|| clock_of(&self.clocks, &self.terms(id)));
        self.change(id, now, |key, lines| {
            lines.any.push_front(&mut key.lines.any, partition);
            key.tag = tag.unwrap_or(key.tag);
        });
        if let Some(Place::Turn(turn, lanes)) = self.keys.get(&id).map(|key| key.place) {
            self.move_to(id, Place::Turn(Turn { arrival: 0, ..turn }, lanes));
        }
    }

    fn is_open(&self, now: Micros) -> bool {
        !self.total.is_full(&self.limits.total) && self.total.tokens(&self.limits.total, now) > 0
    }

    /// The lane whose turn it is. Without `has_any_waiter`, only [`Lane::Named`] is considered.
    pub(super) fn next_lane(&self, has_any_waiter: bool, now: Micros) -> Option<Lane> {
        let any = self.turns.any.first().filter(|_| has_any_waiter);
        match (any, self.turns.named.first()) {
            (None, None) => None,
            _ if !self.is_open(now) => None,
            (Some(any), Some(named)) if any < named => Some(Lane::Any),
            (Some(_), None) => Some(Lane::Any),
            (_, Some(_)) => Some(Lane::Named),
        }
    }

    /// Removes the next partition of a lane that the limits allow. It need not have a deliverable message.
    pub(super) fn take(&mut self, lane: Lane, now: Micros) -> Option<PartitionId> {
        while self.is_open(now)
            && let Some(&(_, id)) = self.turns[lane].first()
        {
            // Its limits may have been lowered since it was placed.
            let (is_allowed, mut taken) = (self.allowance(id, now) > 0, None);
            self.change(id, now, |key, lines| {
                taken = is_allowed.then(|| lines[lane].pop_front(&mut key.lines[lane])).flatten();
            });
            if taken.is_some() {
                return taken;
            }
        }
        self.announced[lane] = false;
        None
    }

    /// The messages that one more partition of a key may deliver now.
    pub(super) fn allowance(&self, id: KeyId, now: Micros) -> u32 {
        let (limit, key) = (self.terms(id).limit, self.keys.get(&id));
        let gate = key.map(|key| key.gate).unwrap_or_default();
        if self.total.is_full(&self.limits.total)
            || gate.is_full(&limit)
            || key.is_some_and(|key| key.not_before > now)
        {
            return 0;
        }
        gate.tokens(&limit, now).min(self.total.tokens(&self.limits.total, now))
    }

    /// Sets the end of a key's delay.
    pub(super) fn delay(&mut self, id: KeyId, until: Micros, now: Micros) {
        self.remembers_until = self.remembers_until.max(until);
        self.change(id, now, |key, _| key.not_before = until);
    }

    /// The end of a key's delay, if it has one.
    pub(super) fn delay_of(&self, id: KeyId, now: Micros) -> Option<Micros> {
        self.keys.get(&id).map(|key| key.not_before).filter(|until| *until > now)
    }

    /// Handles the keys whose time has come.
    pub(super) fn fire(&mut self, now: Micros) {
        let next = |set: &mut BTreeSet<(Micros, KeyId)>, until| {
            set.first().filter(|(at, _)| *at <= until)?;
            set.pop_first()
        };
        if self.idle.due().is_some_and(|at| at <= now) {
            self.idle.age(now);
        }
        for _ in 0..FIRED_MAX {
            let stale = self.stale.last_mut().and_then(BTreeSet::pop_first);
            self.stale.pop_if(|set| set.is_empty());
            let woken = [next(&mut self.wakes, now), stale];
            let expired = next(&mut self.expiring, now);
            if woken == [None; 2] && expired.is_none() {
                break;
            }
            for (at, id) in woken.into_iter().flatten() {
                if self.keys.get(&id).is_some_and(|key| key.place == Place::Wake(at)) {
                    self.move_to(id, Place::Nowhere);
                    self.place(id, now);
                }
            }
            if let Some((_, id)) = expired {
                self.expire(id, now);
            }
        }
    }

    fn expire(&mut self, id: KeyId, now: Micros) {
        let limit = self.terms(id).limit;
        let Some(key) = self.keys.get_mut(&id) else { return };
        key.is_expiring = false;
        if key.is_idle() && key.gate.refill_time(&limit).max(key.not_before) <= now {
            let idle = IdleKey { tag: key.tag, usage: key.usage };
            self.keys.remove(&id);
            if idle.usage.is_known() && (self.shares_time() || self.limits.separator.is_some()) {
                self.idle.insert(id, idle, now);
            }
        } else {
            self.place(id, now);
        }
    }

    /// When [`Scheduler::fire`] or [`Scheduler::has_opened`] has something to do.
    pub(super) fn next_due(&self, now: Micros) -> Option<Micros> {
        let limit = &self.limits.total;
        let has_turns = LANES.iter().any(|lane| !self.turns[*lane].is_empty());
        let refill = (has_turns && self.total.tokens(limit, now) == 0)
            .then(|| self.total.wake_time(limit).max(Micros(now.0 + 1)));
        let keys = [self.wakes.first(), self.expiring.first()].map(|it| it.map(|(at, _)| *at));
        let stale = (!self.stale.is_empty()).then_some(now);
        keys.into_iter().chain([refill, stale, self.idle.due()]).flatten().min()
    }

    /// Whether a lane can be served that could not at the last call, or that has refused a pop since.
    pub(super) fn has_opened(&mut self, now: Micros) -> bool {
        let (is_open, mut has_opened) = (self.is_open(now), false);
        for lane in LANES {
            let is_served = is_open && !self.turns[lane].is_empty();
            has_opened |= is_served && !self.announced[lane];
            self.announced[lane] = is_served;
        }
        has_opened
    }

    /// Whether a new message may go to a waiting pop without passing a key that should be served first.
    pub(super) fn allows_overtaking(&self) -> bool {
        !self.has_priorities && LANES.iter().all(|lane| self.turns[*lane].is_empty())
    }

    /// The limit that keeps a key waiting.
    pub(super) fn throttle_of(&self, id: KeyId, now: Micros) -> Option<Throttle> {
        let key = self.keys.get(&id).map(|key| (key.gate, self.terms(id).limit));
        (self.delay_of(id, now).map(Throttle::KeyDelay)).or_else(|| self.reached(key, now))
    }

    /// The limit that the whole group has reached, or a key with this gate.
    pub(super) fn reached(&self, key: Option<(Gate, Limit)>, now: Micros) -> Option<Throttle> {
        let gates = || key.into_iter().chain([(self.total, self.limits.total)]);
        if gates().any(|(gate, limit)| gate.is_full(&limit)) {
            return Some(Throttle::MaxInFlight);
        }
        let wake = gates().map(|(gate, limit)| gate.wake_time(&limit)).max();
        wake.filter(|at| *at > now).map(Throttle::Rate)
    }

    /// The keys of one shard, each with the limit that it has reached; `None` after the last shard.
    pub(super) fn reached_in(
        &self,
        shard: usize,
        now: Micros,
    ) -> Option<impl Iterator<Item = (KeyId, Option<Throttle>)>> {
        let keys = self.keys.shard(shard)?.iter();
        Some(keys.map(move |(id, key)| {
            (*id, self.reached(Some((key.gate, self.terms(*id).limit)), now))
        }))
    }

    /// The usage of the keys of one shard, each with its leases; `None` after the last shard.
    pub(super) fn usage_in(
        &self,
        shard: usize,
    ) -> Option<impl Iterator<Item = (KeyId, Usage, u32)>> {
        let (keys, idle) = (self.keys.shard(shard), self.idle.shard(shard));
        let has_shard = keys.is_some() || idle.is_some();
        let keys = keys.into_iter().flatten().map(|(id, key)| (*id, key.usage, key.gate.in_flight));
        let idle = idle.into_iter().flatten().filter(|(id, _)| self.keys.get(id).is_none());
        has_shard.then(|| keys.chain(idle.map(|(id, key)| (*id, key.usage, 0))))
    }

    /// The recent average of the group's leases.
    pub(super) fn load(&self, now: Micros) -> f64 {
        self.load.average(self.total.in_flight, now)
    }

    pub(super) fn separator(&self) -> Option<&str> {
        self.limits.separator.as_deref()
    }

    /// Whether forgetting this scheduler would lift a limit.
    pub(super) fn remembers(&self, now: Micros) -> bool {
        self.remembers_until > now
    }

    /// The partitions that are queued for any pop.
    pub(super) fn ready_count(&self) -> usize {
        self.lines.any.len()
    }

    /// The most partitions that can be leased at once.
    pub(super) fn width(&self) -> usize {
        self.limits.total.max_in_flight.map_or(usize::MAX, |max| max as usize)
    }

    /// The keys in memory.
    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }
}

fn priority(terms: &KeyLimits) -> i32 {
    terms.priority.unwrap_or(0)
}

fn weight(terms: &KeyLimits) -> u32 {
    terms.weight.unwrap_or(1).max(1)
}

fn stride(terms: &KeyLimits) -> u64 {
    STRIDE / u64::from(weight(terms))
}

fn clock_of(clocks: &Table<i32, Clock>, terms: &KeyLimits) -> u64 {
    clocks.get(&priority(terms)).map_or(0, |clock| clock.tag)
}

fn set_active(clocks: &mut Table<i32, Clock>, key: &mut Key, terms: &KeyLimits, is_active: bool) {
    if std::mem::replace(&mut key.is_active, is_active) != is_active {
        let total = &mut clocks.entry(priority(terms)).or_default().active_weight;
        let weight = u64::from(weight(terms));
        *total = if is_active { *total + weight } else { *total - weight };
    }
}
