//! One queue: its partitions, its groups, what is leased, and who waits.
//!
//! A partition is here while it holds a message: what is remembered of it belongs to its messages.
//!
//! - K1: `sums` are those of the rings, and `ages` has each ring at the time of its first message.
//! - K2: a group that takes from any partition has in `ready` every partition that has something for it, and no name of a
//!   partition that is gone.

mod readers;
mod settle;
mod take;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use queen_model::{EphemeralOptions, FullPolicy};
use queen_record::ids::Micros;

use crate::figures::Drops;
use crate::leases::{Lease, Leases};
use crate::ring::{Extent, MESSAGE_BYTES, RING_BYTES, Ring};
use crate::waiters::{Reach, Waiters};
use readers::Readers;
pub use settle::{Outcome, Verdict};
pub(crate) use take::{Ask, Took};

/// A queue without anything, in all the tables that know it.
const QUEUE_BYTES: u64 = 2 * size_of::<Queue>() as u64 + 256;
const GROUP_BYTES: u64 = 2 * size_of::<Group>() as u64 + 128;
/// A name in a set: a shared pointer, its place twice at worst.
const READY_BYTES: u64 = 48;

/// A consumer group.
#[derive(Debug)]
struct Group {
    /// Where there may be something for it; none until it takes from any partition.
    ready: Option<BTreeSet<Arc<str>>>,
    /// Messages that were dropped before it came.
    before: u64,
    /// Messages that were dropped after they had been delivered to it.
    reached: u64,
}

/// Why a push is refused: it is more than the queue may hold.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) options: EphemeralOptions,
    pub(crate) is_declared: bool,
    rings: BTreeMap<Arc<str>, Ring>,
    ages: BTreeSet<(Micros, Arc<str>)>,
    sums: Extent,
    /// Bytes of its own name and those of its groups.
    names_bytes: u64,
    numbers: BTreeMap<Arc<str>, u32>,
    groups: Vec<Group>,
    readers: Readers,
    /// Groups that take from any partition.
    roaming: Vec<u32>,
    leases: Leases,
    pub(crate) waiters: Waiters,
    drops: Drops,
    used: Micros,
    /// When the engine looks at it next.
    pub(crate) scheduled: Option<Micros>,
}

impl Queue {
    pub(crate) fn new(
        name: &str,
        options: EphemeralOptions,
        is_declared: bool,
        now: Micros,
    ) -> Self {
        Self {
            options,
            is_declared,
            rings: BTreeMap::new(),
            ages: BTreeSet::new(),
            sums: Extent::default(),
            names_bytes: name.len() as u64,
            numbers: BTreeMap::new(),
            groups: Vec::new(),
            readers: Readers::default(),
            roaming: Vec::new(),
            leases: Leases::default(),
            waiters: Waiters::default(),
            drops: Drops::default(),
            used: now,
            scheduled: None,
        }
    }

    /// Adds messages to a partition, all or none. `number` is the last that was given.
    pub(crate) fn push(
        &mut self,
        now: Micros,
        partition: &str,
        payloads: &[Bytes],
        number: &mut u64,
    ) -> Result<(), Full> {
        self.used = now;
        self.check_room(partition, payloads)?;
        let partition = self.partition(partition);
        let before = self.extent(&partition);
        let length_max = u64::from(self.options.length_max) - (self.sums.length - before.length);
        let bytes_max = self.options.bytes_max - (self.sums.bytes - before.bytes);
        let ring = self.rings.entry(partition.clone()).or_default();
        for payload in payloads {
            let bytes = payload.len() as u64;
            while ring.extent().length >= length_max || ring.extent().bytes + bytes > bytes_max {
                drop_oldest(ring, &mut self.groups, &mut self.leases);
                self.drops.bounds += 1;
            }
            *number += 1;
            ring.add(*number, payload.clone(), now);
        }
        self.changed(&partition, before);
        for group in &self.roaming {
            let group = self.groups.get_mut(*group as usize);
            if let Some(ready) = group.and_then(|group| group.ready.as_mut()) {
                ready.insert(partition.clone());
            }
        }
        self.waiters.wake_for_all(&partition);
        Ok(())
    }

    /// Whether all of a push fits, each of its messages with what other partitions hold.
    fn check_room(&self, partition: &str, payloads: &[Bytes]) -> Result<(), Full> {
        let EphemeralOptions { length_max, bytes_max, policy, .. } = self.options;
        let pushed = || payloads.iter().map(|payload| payload.len() as u64);
        let (others, length, bytes) = match policy {
            FullPolicy::Reject => (self.sums, payloads.len() as u64, pushed().sum()),
            FullPolicy::DropOldest => {
                let own = self.extent(partition);
                let (length, bytes) = (self.sums.length - own.length, self.sums.bytes - own.bytes);
                (Extent { length, bytes, ..Extent::default() }, 1, pushed().max().unwrap_or(0))
            }
        };
        let fits = others.length + length <= u64::from(length_max)
            && others.bytes.saturating_add(bytes) <= bytes_max;
        if fits { Ok(()) } else { Err(Full) }
    }

    /// Bytes that a push adds at most.
    pub(crate) fn growth(&self, partition: &str, payloads: &[Bytes]) -> u64 {
        let length_left = u64::from(self.options.length_max).saturating_sub(self.sums.length);
        let bytes_left = self.options.bytes_max.saturating_sub(self.sums.bytes);
        let bytes: u64 = payloads.iter().map(|payload| payload.len() as u64).sum();
        let ring = if self.rings.contains_key(partition) {
            0
        } else {
            RING_BYTES + partition.len() as u64 + READY_BYTES * self.roaming.len() as u64
        };
        ring + bytes.min(bytes_left) + MESSAGE_BYTES * (payloads.len() as u64).min(length_left)
    }

    /// Bytes of everything that is kept for it.
    pub(crate) fn cost(&self) -> u64 {
        let ready = READY_BYTES * self.roaming.len() as u64 * self.rings.len() as u64;
        let groups = GROUP_BYTES * self.groups.len() as u64;
        QUEUE_BYTES + self.names_bytes + self.sums.cost + ready + groups + self.readers.cost()
    }

    /// Whether anybody has taken from it under this name.
    pub(crate) fn knows(&self, group: &str) -> bool {
        self.numbers.contains_key(group)
    }

    /// Does what time alone does, in its order: leases end, and messages grow too old.
    pub(crate) fn advance(&mut self, now: Micros) {
        while let Some(at) = self.next_change().filter(|at| *at <= now) {
            if let Some(lease) = self.leases.take_ended(at) {
                self.end(&lease);
            } else {
                self.drop_old(at);
            }
        }
    }

    fn end(&mut self, lease: &Lease) {
        let mut comes_back = false;
        for (number, ()) in lease.numbers.from(0) {
            comes_back |= self.fail(lease.group, &lease.partition, number);
        }
        if comes_back {
            self.waiters.wake_for(&lease.partition, lease.group);
        }
    }

    /// Drops what is too old at a time, from the partition that has the oldest message.
    fn drop_old(&mut self, now: Micros) {
        let Some(((_, partition), ttl_us)) = self.ages.first().cloned().zip(self.ttl_us()) else {
            unreachable!("nothing else is due at {now}")
        };
        let before = self.extent(&partition);
        if let Some(ring) = self.rings.get_mut(&partition) {
            while ring.extent().oldest.is_some_and(|at| at.0 + ttl_us <= now.0) {
                drop_oldest(ring, &mut self.groups, &mut self.leases);
                self.drops.ttl += 1;
            }
        }
        self.changed(&partition, before);
    }

    /// When a lease ends or a message grows too old.
    fn next_change(&self) -> Option<Micros> {
        let oldest = self.ages.first().zip(self.ttl_us());
        let old = oldest.map(|((at, _), ttl_us)| Micros(at.0 + ttl_us));
        [self.leases.first_end(), old].into_iter().flatten().min()
    }

    fn ttl_us(&self) -> Option<i64> {
        self.options.ttl_s.map(|ttl| i64::from(ttl) * 1_000_000)
    }

    /// When time alone does something next; `idle_us` is how long an implicit queue stays without use.
    pub(crate) fn next_due(&self, idle_us: Option<i64>) -> Option<Micros> {
        let idle =
            idle_us.filter(|_| self.is_unused()).map(|idle_us| Micros(self.used.0 + idle_us));
        [self.next_change(), idle].into_iter().flatten().min()
    }

    /// Whether it may go once it was like this for long enough.
    fn is_unused(&self) -> bool {
        !self.is_declared && self.rings.is_empty() && self.waiters.is_empty()
    }

    pub(crate) fn is_idle(&self, now: Micros, idle_us: Option<i64>) -> bool {
        self.is_unused() && idle_us.is_some_and(|idle_us| self.used.0 + idle_us <= now.0)
    }

    /// Drops every message, with all leases and cursors; how many.
    pub(crate) fn reset(&mut self, now: Micros) -> u64 {
        self.used = now;
        let dropped = self.sums.length;
        let names: Vec<Arc<str>> = self.rings.keys().cloned().collect();
        for partition in names {
            let before = self.extent(&partition);
            self.rings.insert(partition.clone(), Ring::default());
            self.changed(&partition, before);
        }
        self.leases.clear();
        dropped
    }

    pub(crate) fn length(&self) -> u64 {
        self.sums.length
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.sums.bytes
    }

    pub(crate) fn drops(&self) -> Drops {
        self.drops
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.rings.len()
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Arc<str>, &Ring)> {
        self.rings.iter()
    }

    pub(crate) fn group_numbers(&self) -> impl Iterator<Item = (&Arc<str>, u32)> {
        self.numbers.iter().map(|(name, number)| (name, *number))
    }

    pub(crate) fn number_of(&self, group: &str) -> Option<u32> {
        self.numbers.get(group).copied()
    }

    /// Messages that each group is not done with, by its number.
    pub(crate) fn pending_by_group(&self) -> Vec<u64> {
        let mut pending = vec![self.sums.length; self.groups.len()];
        for (group, done) in self.rings.values().flat_map(Ring::done) {
            if let Some(pending) = pending.get_mut(group as usize) {
                *pending -= done;
            }
        }
        pending
    }

    /// Messages that were dropped before a group reached them.
    pub(crate) fn skipped_by(&self, group: u32) -> u64 {
        let group = self.groups.get(group as usize);
        group.map_or(0, |group| self.drops.of_rings() - group.before - group.reached)
    }

    /// The shared name of a partition, one of those that are here.
    fn partition(&self, name: &str) -> Arc<str> {
        self.rings.get_key_value(name).map_or_else(|| Arc::from(name), |(name, _)| name.clone())
    }

    fn extent(&self, partition: &str) -> Extent {
        self.rings.get(partition).map(Ring::extent).unwrap_or_default()
    }

    /// A ring has changed since it had this extent: the sums follow, and it goes when it is empty.
    fn changed(&mut self, partition: &Arc<str>, before: Extent) {
        let name_bytes = partition.len() as u64;
        let mut after = self.extent(partition);
        if after.length == 0 && self.rings.remove(partition).is_some() {
            after = Extent::default();
            for group in &self.roaming {
                let group = self.groups.get_mut(*group as usize);
                if let Some(ready) = group.and_then(|group| group.ready.as_mut()) {
                    ready.remove(partition);
                }
            }
        }
        let named = |extent: Extent| extent.cost + if extent.length == 0 { 0 } else { name_bytes };
        self.sums.length = self.sums.length + after.length - before.length;
        self.sums.bytes = self.sums.bytes + after.bytes - before.bytes;
        self.sums.cost = self.sums.cost + named(after) - named(before);
        if before.oldest != after.oldest {
            if let Some(oldest) = before.oldest {
                self.ages.remove(&(oldest, partition.clone()));
            }
            if let Some(oldest) = after.oldest {
                self.ages.insert((oldest, partition.clone()));
            }
        }
    }

    /// Wakes the next one of a group if there is something for him.
    fn wake_next(&mut self, group: u32, reach: Reach) {
        if self.waiters.has(reach.clone(), group) && self.has_something(group, reach.as_ref()) {
            self.waiters.wake(reach, group);
        }
    }
}

/// Drops the oldest message of a ring; whoever held it holds it no more.
fn drop_oldest(ring: &mut Ring, groups: &mut [Group], leases: &mut Leases) {
    ring.drop_oldest(|group, lease| {
        if let Some(group) = groups.get_mut(group as usize) {
            group.reached += 1;
        }
        if let Some((lease, number)) = lease {
            leases.release(lease, number);
        }
    });
}
