//! Decides which key of a limited group is served next, and how many messages it may get.
//!
//! Keys are ordered by priority, and then by self-clocked fair queueing (Golestani, 1994). A delivery of n messages advances its
//! key's tag by n / weight, and the lowest tag goes first. The clock is the tag that was served last. A key that has waited for
//! a limit or for messages continues at the clock, so it saves up no credit.
//!
//! With [`Share::Time`], tags count the durations of leases instead (`charges.rs`), unless the
//! group waits for its rate (`rate_share.rs`).
//!
//! Within a key, the levels of its partitions take turns (`levels.rs`). Keys that are single
//! partitions belong to no customer, so their levels take turns among all such keys instead.
//! Within a level, the kind with the fewest running jobs goes first (`kinds.rs`).
//!
//! - S1: a key has a turn only while its own limits allow a delivery. Other keys therefore never wait for it.
//! - S2: a key leaves `keys` once it has no partitions, no leases, no delay and a full bucket.
//! - S3: each call takes logarithmic time, or handles a bounded number of keys. Only a change of the
//!   limits that all keys share visits them all.

mod changes;
mod charges;
mod check;
pub(super) mod overflow;
mod partitions;
mod rate_share;

use std::cmp::Reverse;

use queen_model::{DeliveryLimits, KeyLimits, Limit, Share};
use queen_ops::consume::Throttle;
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId};

use super::chains::Chains;
use super::gate::Gate;
use super::key::{ByLane, Demand, Key, KeyId, LANES, Lane, Place, Slot, Turn};
use super::keys::Keys;
use super::kinds::{End, Kinds};
use super::time_share::{Clock, Durations, cost};
use super::usage::{IdleKey, IdleKeys, Load, Usage};
use crate::ReadyList;
use crate::Table;
use charges::{PartId, Taken};
pub(crate) use check::same;
pub(crate) use partitions::Offer;
use rate_share::Shortage;

/// What one message adds to the tag of a key with weight 1.
const STRIDE: i64 = 1 << 20;
/// Keys of each kind that one call of [`Scheduler::fire`] handles.
const FIRED_MAX: usize = 4096;
const SECOND_US: i64 = 1_000_000;

/// The limits, the keys and the ready partitions of one consumer group.
#[derive(Default)]
pub(crate) struct Scheduler {
    /// Without the named keys.
    limits: DeliveryLimits,
    /// What applies to the named keys, and to all others.
    named: Table<KeyId, KeyLimits>,
    unnamed: KeyLimits,
    /// The named keys that have a priority.
    priorities: usize,
    /// The named keys that have a rate or a `maxInFlight`.
    gated: usize,
    total: Gate,
    keys: Keys,
    /// The keys in memory that are lines without a customer. `unnamed` does not apply to them.
    keyless: Table<KeyId, ()>,
    /// The queued partitions, apart from the customers' lines in [`Lane::Any`].
    chains: ByLane<Chains>,
    /// `None` until it has met a customer's line.
    kinds: Option<Box<Kinds>>,
    taken: Table<PartId, Taken>,
    /// Ready partitions that have not joined their keys (`overflow.rs`).
    pub(crate) overflow: ReadyList,
    /// By priority.
    clocks: Table<i32, Clock>,
    durations: Durations,
    shortage: Shortage,
    load: Load,
    /// The keys that have no work, with their job times.
    pub(crate) idle: IdleKeys,
    arrivals: u64,
    /// Until then, some bucket is not full or some key is delayed.
    remembers_until: Micros,
    /// The lanes for which [`Scheduler::has_opened`] has told that they can be served.
    announced: ByLane<bool>,
}

fn is_gated(limit: &Limit) -> bool {
    limit.rate_per_second.is_some() || limit.max_in_flight.is_some()
}

impl Scheduler {
    /// The hash of the customer key of the partition with this name.
    pub(crate) fn key_of(&self, partition: &str) -> KeyId {
        tx_hash(self.limits.key_of(partition))
    }

    fn terms(&self, id: KeyId) -> KeyLimits {
        match self.named.get(&id) {
            Some(own) => *own,
            None if self.keyless.contains_key(&id) => KeyLimits::default(),
            None => self.unnamed,
        }
    }

    fn shares_time(&self) -> bool {
        self.limits.share == Share::Time
    }

    /// Changes a key, which is created if necessary, and moves it to where it now belongs.
    fn change(&mut self, id: KeyId, now: Micros, change: impl FnOnce(&mut Key)) -> Slot {
        let slot = self.keys.find(id).unwrap_or_else(|| self.add_key(id));
        change(&mut self.keys[slot]);
        self.place(slot, now);
        slot
    }

    fn add_key(&mut self, id: KeyId) -> Slot {
        let terms = self.terms(id);
        let clock = clock_of(&self.clocks, &terms);
        let idle = self.idle.get_mut(id).copied();
        let mut usage = idle.map(|idle| idle.usage).unwrap_or_default();
        if usage.job_us().is_none() {
            usage.lease_us = self.durations.first_us;
        }
        let tag = if let Some(message_us) = self.message_us() {
            // After the clock, as when keys share messages.
            let tag = clock.saturating_add(cost(message_us, weight(&terms)));
            idle.map_or(tag, |idle| idle.tag.max(tag))
        } else if self.shares_time() {
            let credit = self.durations.credit_max(weight(&terms));
            idle.map_or(clock, |idle| idle.tag.max(clock.saturating_sub(credit)))
        } else {
            // After the clock, or an endless supply of new keys would stop it.
            clock.saturating_add(stride(&terms))
        };
        self.keys.insert(Key::new(id, tag, usage))
    }

    fn place(&mut self, slot: Slot, now: Micros) {
        let (terms, shares_time) = (self.terms(self.keys[slot].id), self.shares_time());
        let message_us = self.message_us();
        let before = self.keys.place_of(slot);
        let key = &mut self.keys[slot];
        let (waiting, priority) = (key.waiting(), Reverse(priority(&terms)));
        let blocked = if key.is_idle() {
            // At the next full second, so that busy keys stay and expiries share a wake-up.
            let at = key.rested_at(&terms.limit).max(now).0;
            Some(Place::Expiry(Micros((at / SECOND_US + 1).saturating_mul(SECOND_US))))
        } else if waiting == ByLane::default() || key.gate.is_full(&terms.limit) {
            Some(Place::Nowhere)
        } else if key.rare().not_before > now {
            Some(Place::Wake(key.rare().not_before))
        } else if key.gate.tokens(&terms.limit, now) == 0 {
            Some(Place::Wake(key.gate.wake_time(&terms.limit).max(Micros(now.0 + 1))))
        } else {
            None
        };
        let (mut leases, mut estimate) = (0, 0);
        if shares_time {
            let demand = match blocked {
                None => Demand::Waiting,
                Some(_) if key.gate.in_flight > 0 => Demand::Running,
                Some(_) => Demand::None,
            };
            let clock = self.clocks.entry(priority.0).or_default();
            clock.set_demand(key, weight(&terms), demand, now);
            let held = key.gate.in_flight;
            if demand == Demand::Waiting
                && held > 0
                && !self.shortage.has_spare_slots(self.total.in_flight)
            {
                leases = clock.level(held, weight(&terms), self.durations.slots());
            }
            if message_us.is_none() && !key.skips_estimate {
                estimate = cost(key.usage.lease_us, weight(&terms));
            }
        }
        let turn_of = |key: &Key, arrival| Turn {
            priority,
            leases,
            tag: key.tag.saturating_add(estimate),
            arrival,
        };
        let place = if let Some(place) = blocked {
            place
        } else if let Place::Turn(turn, _) = before
            && turn == turn_of(key, turn.arrival)
        {
            Place::Turn(turn, waiting)
        } else {
            let was_ready = matches!(before, Place::Turn(turn, _) if turn.priority == priority);
            if !(shares_time && was_ready) || message_us.is_some() {
                let credit = match message_us {
                    // A ready key can have fallen behind by an estimate that its turn now omits.
                    Some(message_us) if was_ready => cost(message_us, weight(&terms)),
                    None if shares_time => self.durations.credit_max(weight(&terms)),
                    _ => 0,
                };
                key.tag = key.tag.max(clock_of(&self.clocks, &terms).saturating_sub(credit));
            }
            self.arrivals += 1;
            Place::Turn(turn_of(key, self.arrivals), waiting)
        };
        self.keys.move_to(slot, place, now);
    }

    /// Queues a partition behind the others of its key, unless it is in that lane.
    pub(crate) fn offer(&mut self, lane: Lane, offer: impl Into<Offer>, now: Micros) {
        if lane == Lane::Named {
            self.announced.named = false;
        }
        let slot = self.queue_up(lane, offer.into(), End::Back);
        self.place(slot, now);
    }

    /// Queues a partition before the others of its key.
    pub(crate) fn offer_first(&mut self, offer: impl Into<Offer>, now: Micros) {
        let slot = self.queue_up(Lane::Any, offer.into(), End::Front);
        self.place(slot, now);
    }

    /// Returns the partition that was taken last, so that it is also taken next.
    pub(crate) fn put_back(&mut self, offer: impl Into<Offer>, now: Micros) {
        let offer @ Offer { key: id, .. } = offer.into();
        // With shared time, the refund of its reservation restores the tag.
        let tag = (!self.shares_time()).then(|| clock_of(&self.clocks, &self.terms(id)));
        let slot = self.queue_up(Lane::Any, offer, End::Front);
        self.keys.rotation().step_back();
        let key = &mut self.keys[slot];
        key.tag = tag.unwrap_or(key.tag);
        key.rotation.step_back();
        self.place(slot, now);
        if let Place::Turn(turn, lanes) = self.keys.place_of(slot) {
            self.keys.move_to(slot, Place::Turn(Turn { arrival: 0, ..turn }, lanes), now);
        }
    }

    fn has_turns(&self, lane: Lane) -> bool {
        self.keys.turn_count(lane) > 0 || lane == Lane::Any && self.lacks_keys()
    }

    fn is_open(&self, now: Micros) -> bool {
        !self.total.is_full(&self.limits.total) && self.total.tokens(&self.limits.total, now) > 0
    }

    /// The lane whose turn it is. Without `has_any_waiter`, only [`Lane::Named`] is considered.
    pub(crate) fn next_lane(&self, has_any_waiter: bool, now: Micros) -> Option<Lane> {
        let any = self.keys.first_turn(Lane::Any).filter(|_| has_any_waiter);
        match (any, self.keys.first_turn(Lane::Named)) {
            (None, None) => None,
            _ if !self.is_open(now) => None,
            (Some(any), Some(named)) if any.precedes(named) => Some(Lane::Any),
            (Some(_), None) => Some(Lane::Any),
            (_, Some(_)) => Some(Lane::Named),
        }
    }

    /// Removes the next partition of a lane that the limits allow. It need not have a deliverable message.
    pub(crate) fn take(&mut self, lane: Lane, now: Micros) -> Option<PartitionId> {
        while self.is_open(now)
            && let Some(slot) = self.keys.first_turn(lane).map(|turn| turn.slot)
        {
            // Its limits may have been lowered since it was placed.
            let is_allowed = self.allowance(self.keys[slot].id, now) > 0;
            let taken = is_allowed.then(|| self.take_from(slot, lane)).flatten();
            if is_allowed && lane == Lane::Any {
                self.keys.rotation().advance();
            }
            self.place(slot, now);
            if taken.is_some() {
                return taken;
            }
        }
        self.announced[lane] = false;
        None
    }

    /// The messages that one more partition of a key may deliver now.
    pub(crate) fn allowance(&self, id: KeyId, now: Micros) -> u32 {
        let (limit, key) = (self.terms(id).limit, self.keys.by_id(id));
        let gate = key.map(|key| key.gate).unwrap_or_default();
        if self.total.is_full(&self.limits.total)
            || gate.is_full(&limit)
            || key.is_some_and(|key| key.rare().not_before > now)
        {
            return 0;
        }
        gate.tokens(&limit, now).min(self.total.tokens(&self.limits.total, now))
    }

    /// Sets the end of a key's delay.
    pub(crate) fn delay(&mut self, id: KeyId, until: Micros, now: Micros) {
        self.remembers_until = self.remembers_until.max(until);
        self.change(id, now, |key| key.rare_mut().not_before = until);
    }

    /// The end of a key's delay, if it has one.
    pub(crate) fn delay_of(&self, id: KeyId, now: Micros) -> Option<Micros> {
        self.keys.by_id(id).map(|key| key.rare().not_before).filter(|until| *until > now)
    }

    /// Handles the keys whose time has come.
    pub(crate) fn fire(&mut self, now: Micros) {
        if self.idle.due().is_some_and(|at| at <= now) {
            self.idle.age(now);
        }
        for _ in 0..FIRED_MAX {
            let Some(wake) = self.keys.first_wake().filter(|it| it.order <= now) else { break };
            self.place(wake.slot, now);
        }
        for _ in 0..FIRED_MAX {
            let Some(due) = self.keys.first_expiry().filter(|it| it.order <= now) else { break };
            self.expire(due.slot, now);
        }
    }

    fn expire(&mut self, slot: Slot, now: Micros) {
        let key @ &Key { id, .. } = &self.keys[slot];
        if key.rested_at(&self.terms(id).limit) <= now {
            let idle = IdleKey { tag: key.tag, usage: key.usage };
            self.keys.remove(slot);
            if !self.keyless.is_empty() {
                self.keyless.remove(&id);
                crate::shrink(&mut self.keyless);
            }
            if idle.usage.is_known() && (self.shares_time() || self.limits.separator.is_some()) {
                self.idle.insert(id, idle, now);
            }
        } else {
            self.place(slot, now);
        }
    }

    /// When [`Scheduler::fire`] or [`Scheduler::has_opened`] has something to do.
    pub(crate) fn next_due(&self, now: Micros) -> Option<Micros> {
        let limit = &self.limits.total;
        let has_turns = LANES.iter().any(|lane| self.has_turns(*lane));
        let refill = (has_turns && self.total.tokens(limit, now) == 0)
            .then(|| self.total.wake_time(limit).max(Micros(now.0 + 1)));
        let wake = self.keys.first_wake().map(|wake| wake.order.max(now));
        let expiry = self.keys.first_expiry().map(|expiry| expiry.order);
        [wake, expiry, refill, self.idle.due()].into_iter().flatten().min()
    }

    /// Whether a lane can be served that could not at the last call, or that has refused a pop since.
    pub(crate) fn has_opened(&mut self, now: Micros) -> bool {
        let (is_open, mut has_opened) = (self.is_open(now), false);
        for lane in LANES {
            let is_served = is_open && self.has_turns(lane);
            has_opened |= is_served && !self.announced[lane];
            self.announced[lane] = is_served;
        }
        has_opened
    }

    /// Whether it has a rate, a `maxInFlight` or priorities.
    pub(crate) fn is_strict(&self) -> bool {
        self.priorities + self.gated > 0
            || is_gated(&self.limits.total)
            || is_gated(&self.limits.per_key)
    }

    /// Whether a new message may go to a waiting pop without passing a key that should be served first.
    pub(crate) fn allows_overtaking(&self) -> bool {
        self.priorities == 0 && !LANES.iter().any(|lane| self.has_turns(*lane))
    }

    /// The limit that keeps a key waiting.
    pub(crate) fn throttle_of(&self, id: KeyId, now: Micros) -> Option<Throttle> {
        (self.delay_of(id, now).map(Throttle::KeyDelay)).or_else(|| self.reached_by(id, now))
    }

    /// The same without its delay.
    pub(crate) fn reached_by(&self, id: KeyId, now: Micros) -> Option<Throttle> {
        self.reached_with(self.keys.by_id(id).map(|key| (key.gate, self.terms(id).limit)), now)
    }

    /// The limit that the whole group has reached.
    pub(crate) fn reached(&self, now: Micros) -> Option<Throttle> {
        self.reached_with(None, now)
    }

    /// The limit that the whole group has reached, or a key with this gate.
    fn reached_with(&self, key: Option<(Gate, Limit)>, now: Micros) -> Option<Throttle> {
        let gates = || key.into_iter().chain([(self.total, self.limits.total)]);
        if gates().any(|(gate, limit)| gate.is_full(&limit)) {
            return Some(Throttle::MaxInFlight);
        }
        let wake = gates().map(|(gate, limit)| gate.wake_time(&limit)).max();
        wake.filter(|at| *at > now).map(Throttle::Rate)
    }

    /// The keys of one shard, each with the limit that it has reached; `None` after the last shard.
    pub(crate) fn reached_in(
        &self,
        shard: usize,
        now: Micros,
    ) -> Option<impl Iterator<Item = (KeyId, Option<Throttle>)>> {
        Some(self.keys.shard(shard)?.map(move |key| {
            (key.id, self.reached_with(Some((key.gate, self.terms(key.id).limit)), now))
        }))
    }

    /// The usage of the keys of one shard, each with its leases; `None` after the last shard.
    pub(crate) fn usage_in(
        &self,
        shard: usize,
    ) -> Option<impl Iterator<Item = (KeyId, Usage, u32)>> {
        let (keys, idle) = (self.keys.shard(shard), self.idle.shard(shard));
        let has_shard = keys.is_some() || idle.is_some();
        let keys = keys.into_iter().flatten().map(|key| (key.id, key.usage, key.gate.in_flight));
        let idle = idle.into_iter().flatten().filter(|(id, _)| self.keys.by_id(**id).is_none());
        has_shard.then(|| keys.chain(idle.map(|(id, key)| (*id, key.usage, 0))))
    }

    /// The recent average of the group's leases.
    pub(crate) fn load(&self, now: Micros) -> f64 {
        self.load.average(self.total.in_flight, now)
    }

    /// What ends the customer key in the name of a partition.
    pub(crate) fn separator(&self) -> Option<&str> {
        self.limits.separator.as_deref()
    }

    /// Whether forgetting this scheduler would lift a limit.
    pub(crate) fn remembers(&self, now: Micros) -> bool {
        self.remembers_until > now
    }

    /// The partitions that are queued for any pop.
    pub(crate) fn ready_count(&self) -> usize {
        let lines = self.kinds.as_ref().map_or(0, |kinds| kinds.queued().len());
        self.chains.any.len() + lines + self.overflow.iter().len()
    }

    /// The most partitions that can be leased at once.
    pub(crate) fn width(&self) -> usize {
        self.limits.total.max_in_flight.map_or(usize::MAX, |max| max as usize)
    }

    /// The memory that it has allocated.
    pub(crate) fn bytes(&self) -> usize {
        let partitions =
            self.chains.any.bytes() + self.chains.named.bytes() + self.overflow.bytes();
        let tables = self.named.allocation_size()
            + self.keyless.allocation_size()
            + self.kinds.as_ref().map_or(0, |kinds| kinds.bytes())
            + self.taken.allocation_size()
            + self.clocks.allocation_size();
        size_of::<Self>() + self.keys.bytes() + self.idle.bytes() + partitions + tables
    }

    /// The keys in memory.
    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }
}

fn priority(terms: &KeyLimits) -> i32 {
    terms.priority.unwrap_or(0)
}

fn weight(terms: &KeyLimits) -> u32 {
    terms.weight.unwrap_or(1).max(1)
}

fn stride(terms: &KeyLimits) -> i64 {
    STRIDE / i64::from(weight(terms))
}

fn clock_of(clocks: &Table<i32, Clock>, terms: &KeyLimits) -> i64 {
    clocks.get(&priority(terms)).map_or(0, |clock| clock.tag)
}
