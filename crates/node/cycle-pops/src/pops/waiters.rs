//! Parked pops: who waits for which group, oldest first. A parked pop costs its own bytes and nothing else.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use queen_cycle_core::Table;
use queen_planner::consume::{Engine, EngineGroup};
use queen_record::ids::PartitionId;

/// Where a pop waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Place {
    /// For any partition of the group's queue.
    Group(EngineGroup),
    /// For one partition, by name: it need not exist yet.
    Partition(EngineGroup, Arc<str>),
}

impl Place {
    fn is_pinned(&self) -> bool {
        matches!(self, Self::Partition(..))
    }
}

/// The pops that wait at one place.
#[derive(Default)]
struct Line {
    /// The partitions that each can take, by its token.
    pops: BTreeMap<u64, u32>,
    /// Their sum.
    slots: u64,
}

/// All parked pops. Tokens ascend with arrival.
#[derive(Default)]
pub(super) struct Waiters {
    places: Table<Place, Line>,
    /// Those among them that take partitions which other leases hold.
    sharing: Table<Place, BTreeSet<u64>>,
    count: usize,
    /// Of these, those that wait for one partition.
    pinned: usize,
    /// What became ready and was not offered to a waiter yet.
    woken: VecDeque<(EngineGroup, PartitionId)>,
}

impl Waiters {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Whether somebody waits for one partition.
    pub(super) fn has_pinned(&self) -> bool {
        self.pinned > 0
    }

    /// The partitions that the pops which wait for any of a group's can take together.
    pub(super) fn slots(&self, group: EngineGroup) -> u32 {
        let slots = self.places.get(&Place::Group(group)).map_or(0, |line| line.slots);
        u32::try_from(slots).unwrap_or(u32::MAX)
    }

    /// `slots` is the number of partitions that the pop can take.
    pub(super) fn park(&mut self, place: Place, token: u64, slots: u32, shares_partitions: bool) {
        if shares_partitions {
            self.sharing.entry(place.clone()).or_default().insert(token);
        }
        let is_pinned = place.is_pinned();
        let line = self.places.entry(place).or_default();
        if line.pops.insert(token, slots).is_none() {
            line.slots += u64::from(slots);
            self.count += 1;
            self.pinned += usize::from(is_pinned);
        }
    }

    pub(super) fn remove(&mut self, place: &Place, token: u64) {
        if self.sharing.get_mut(place).is_some_and(|it| it.remove(&token) && it.is_empty()) {
            self.sharing.remove(place);
        }
        if let Some(line) = self.places.get_mut(place) {
            if let Some(slots) = line.pops.remove(&token) {
                line.slots -= u64::from(slots);
                self.count -= 1;
                self.pinned -= usize::from(place.is_pinned());
            }
            if line.pops.is_empty() {
                self.places.remove(place);
            }
        }
    }

    /// The pop that has waited longest at a place.
    pub(super) fn first(&self, place: &Place) -> Option<u64> {
        self.places.get(place)?.pops.keys().next().copied()
    }

    /// The same among those that share partitions.
    pub(super) fn first_sharing(&self, place: &Place) -> Option<u64> {
        self.sharing.get(place)?.first().copied()
    }

    /// Takes over what the engine says became ready.
    pub(super) fn wake(&mut self, engine: &mut Engine) {
        self.woken.extend(engine.take_woken());
        if self.count == 0 {
            self.woken.clear();
        }
    }

    /// Returns what [`Waiters::next_woken`] gave, for the next plan.
    pub(super) fn wake_again(&mut self, group: EngineGroup, partition: PartitionId) {
        self.woken.push_front((group, partition));
    }

    pub(super) fn next_woken(&mut self) -> Option<(EngineGroup, PartitionId)> {
        self.woken.pop_front()
    }

    /// Whether something became ready while somebody waits.
    pub(super) fn any_woken(&self, engine: &Engine) -> bool {
        self.count > 0 && (!self.woken.is_empty() || engine.has_woken())
    }
}
