//! Messages that are taken, and pops that wait for some.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use queen_model::BatchWindow;
use queen_record::ids::Micros;

use super::{Group, Queue};
use crate::leases::Lease;
use crate::numbered::Numbered;
use crate::ring::{Appetite, Delivered};
use crate::waiters::Reach;

/// What one pop wants.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ask<'a> {
    pub(crate) group: &'a str,
    /// From this partition only.
    pub(crate) partition: Option<&'a str>,
    /// Whether the caller may consume no other partition.
    pub(crate) is_confined: bool,
    pub(crate) appetite: Appetite,
    /// What is delivered is done.
    pub(crate) commits: bool,
    /// Under which ticket it may wait, and until when it waits for a fuller batch if it does already.
    pub(crate) waits: Option<(u64, Option<Micros>)>,
}

/// What it came to.
#[derive(Debug)]
pub(crate) enum Took {
    Messages(Vec<Delivered>),
    /// It waits, for a fuller batch until this time.
    Parked(Option<Micros>),
}

impl Queue {
    /// Takes what there is, or parks the pop.
    pub(crate) fn pop(&mut self, now: Micros, epoch: u64, ask: Ask<'_>) -> Took {
        self.used = now;
        let group = self.join(ask.group);
        let reach: Reach = ask.partition.map(|name| self.partition(name));
        self.readers.add(group, reach.as_ref().filter(|_| ask.is_confined));
        if reach.is_none() {
            self.roam(group);
        }
        if let (Some((ticket, until)), Some(window)) = (ask.waits, self.options.window)
            && let Some(until) =
                self.is_thin(group, reach.as_ref(), (ask.appetite, window), now, until)
        {
            self.waiters.park(reach, group, ticket);
            return Took::Parked(Some(until));
        }
        let taken = self.take(now, epoch, group, reach.as_ref(), ask);
        if let (Some((ticket, _)), true) = (ask.waits, taken.is_empty()) {
            self.waiters.park(reach, group, ticket);
            return Took::Parked(None);
        }
        self.wake_next(group, None);
        Took::Messages(taken)
    }

    /// A pop waits no more; if it was to take something, the next one does.
    pub(crate) fn leave(&mut self, now: Micros, ask: (&str, Option<&str>), ticket: u64) {
        self.used = now;
        let Some(group) = self.numbers.get(ask.0).copied() else { return };
        let reach: Reach = ask.1.map(|name| self.partition(name));
        self.waiters.leave(reach.clone(), group, ticket);
        self.wake_next(group, reach);
    }

    /// The number of a group, which begins at the oldest messages when it is new.
    fn join(&mut self, name: &str) -> u32 {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        // Each takes more than a byte: there are never this many.
        let number = u32::try_from(self.groups.len()).unwrap_or(u32::MAX);
        let (name, before) = (Arc::<str>::from(name), self.drops.of_rings());
        self.names_bytes += name.len() as u64;
        self.numbers.insert(name, number);
        self.groups.push(Group { ready: None, before, reached: 0 });
        number
    }

    /// A group takes from any partition from here on.
    fn roam(&mut self, group: u32) {
        let Some(row) = self.groups.get_mut(group as usize) else { return };
        if row.ready.is_none() {
            row.ready = Some(self.rings.keys().cloned().collect());
            self.roaming.push(group);
        }
    }

    /// Until when a pop waits for more, when there is something and not enough.
    fn is_thin(
        &mut self,
        group: u32,
        reach: Option<&Arc<str>>,
        (appetite, window): (Appetite, BatchWindow),
        now: Micros,
        until: Option<Micros>,
    ) -> Option<Micros> {
        let until = until.unwrap_or(Micros(now.0 + i64::from(window.ms) * 1000));
        let enough = appetite.messages.min(window.count as usize) as u64;
        let mut found = 0;
        let mut last = None;
        while found < enough
            && let Some(partition) = self.next_ready(group, reach, last.as_ref())
        {
            found += self.rings.get(&partition).map_or(0, |ring| ring.left(group));
            last = Some(partition);
        }
        (found > 0 && found < enough && now < until).then_some(until)
    }

    fn take(
        &mut self,
        now: Micros,
        epoch: u64,
        group: u32,
        reach: Option<&Arc<str>>,
        ask: Ask<'_>,
    ) -> Vec<Delivered> {
        let Ask { mut appetite, commits, .. } = ask;
        let (mut taken, mut last) = (Vec::new(), None);
        while !appetite.is_over()
            && let Some(partition) = self.next_ready(group, reach, last.as_ref())
        {
            let found = self.take_from(now, group, &partition, &mut appetite, commits);
            taken.extend(found.into_iter().map(|(number, attempts, payload)| {
                let partition = partition.clone();
                Delivered { epoch, partition, number, attempts, payload }
            }));
            last = Some(partition);
        }
        taken
    }

    fn take_from(
        &mut self,
        now: Micros,
        group: u32,
        partition: &Arc<str>,
        appetite: &mut Appetite,
        commits: bool,
    ) -> Vec<(u64, u32, bytes::Bytes)> {
        let before = self.extent(partition);
        let Some(ring) = self.rings.get_mut(partition) else { return Vec::new() };
        let ends = Micros(now.0 + i64::from(self.options.lease_s) * 1_000_000);
        let lease = (!commits).then(|| self.leases.key(ends));
        let taken = ring.take(group, appetite, lease);
        match lease {
            Some(key) if !taken.is_empty() => {
                let mut numbers = Numbered::default();
                for (number, ..) in &taken {
                    numbers.push(*number, ());
                }
                self.leases.open(key, Lease { group, partition: partition.clone(), numbers });
            }
            Some(_) => {}
            None => {
                let groups = self.readers.count(partition);
                for (number, ..) in &taken {
                    ring.pass(*number, groups);
                }
            }
        }
        let has_more = ring.left(group) > 0;
        self.changed(partition, before);
        if has_more {
            self.wake_next(group, Some(partition.clone()));
        }
        taken
    }

    /// The next partition behind `last` that has something for a group; names that have nothing are forgotten on the way.
    fn next_ready(
        &mut self,
        group: u32,
        reach: Option<&Arc<str>>,
        last: Option<&Arc<str>>,
    ) -> Option<Arc<str>> {
        let has_some =
            |name: &Arc<str>| self.rings.get(name).is_some_and(|ring| ring.left(group) > 0);
        if let Some(partition) = reach {
            return Some(partition.clone()).filter(|name| last.is_none() && has_some(name));
        }
        let ready: &mut BTreeSet<Arc<str>> = self.groups.get_mut(group as usize)?.ready.as_mut()?;
        loop {
            let from = last.map_or(Bound::Unbounded, |last| Bound::Excluded(last.clone()));
            let next = ready.range((from, Bound::Unbounded)).next()?.clone();
            if has_some(&next) {
                return Some(next);
            }
            ready.remove(&next);
        }
    }

    /// Whether a group could take something.
    pub(super) fn has_something(&mut self, group: u32, reach: Option<&Arc<str>>) -> bool {
        self.next_ready(group, reach, None).is_some()
    }
}
