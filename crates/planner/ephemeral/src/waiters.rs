//! Who waits for messages of a queue, by where they may come from.
//!
//! Whoever is woken is not here any more; he asks again, and waits under the same ticket when nothing was left for him. One
//! is woken for each thing that happens, and he wakes the next one when he leaves something.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Any partition, or only this one.
pub(crate) type Reach = Option<Arc<str>>;

#[derive(Debug, Default)]
pub(crate) struct Waiters {
    parked: BTreeMap<(Reach, u32), BTreeSet<u64>>,
    /// Tickets of those who were woken and have not been told.
    pub(crate) woken: Vec<u64>,
}

impl Waiters {
    pub(crate) fn park(&mut self, reach: Reach, group: u32, ticket: u64) {
        self.parked.entry((reach, group)).or_default().insert(ticket);
    }

    pub(crate) fn leave(&mut self, reach: Reach, group: u32, ticket: u64) {
        let place = (reach, group);
        if let Some(tickets) = self.parked.get_mut(&place) {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                self.parked.remove(&place);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }

    pub(crate) fn has(&self, reach: Reach, group: u32) -> bool {
        !self.parked.is_empty() && self.parked.contains_key(&(reach, group))
    }

    /// Wakes the one of a group who has waited longest there.
    pub(crate) fn wake(&mut self, reach: Reach, group: u32) {
        if self.parked.is_empty() {
            return;
        }
        let place = (reach, group);
        if let Some(tickets) = self.parked.get_mut(&place) {
            self.woken.extend(tickets.pop_first());
            if tickets.is_empty() {
                self.parked.remove(&place);
            }
        }
    }

    /// There is something for a group in a partition.
    pub(crate) fn wake_for(&mut self, partition: &Arc<str>, group: u32) {
        self.wake(None, group);
        self.wake(Some(partition.clone()), group);
    }

    /// There is something for every group in a partition.
    pub(crate) fn wake_for_all(&mut self, partition: &Arc<str>) {
        if self.parked.is_empty() {
            return;
        }
        for reach in [None, Some(partition.clone())] {
            let places = (reach.clone(), 0)..=(reach.clone(), u32::MAX);
            let groups: Vec<u32> =
                self.parked.range(places).map(|((_, group), _)| *group).collect();
            for group in groups {
                self.wake(reach.clone(), group);
            }
        }
    }

    /// The queue is gone: all of them ask again.
    pub(crate) fn wake_everybody(&mut self) {
        let parked = std::mem::take(&mut self.parked);
        self.woken.extend(parked.into_values().flatten());
    }
}
