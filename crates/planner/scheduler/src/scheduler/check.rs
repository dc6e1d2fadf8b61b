//! The invariants of one scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use queen_record::ids::PartitionId;

use super::{Key, LANES, Lane, PartId, Scheduler};

/// Fails the check unless what the scheduler keeps equals what has been counted.
pub(crate) fn same<T: PartialEq + Debug>(what: &str, kept: &T, counted: &T) -> Result<(), String> {
    if kept == counted {
        return Ok(());
    }
    Err(format!("{what}: the scheduler has {kept:?} instead of {counted:?}"))
}

impl Scheduler {
    fn all_keys(&self) -> impl Iterator<Item = &Key> {
        (0..).map_while(|shard| self.keys.shard(shard)).flatten()
    }

    fn lined_up(&self, key: &Key, lane: Lane) -> impl Iterator<Item = PartitionId> {
        key.lines(lane).into_iter().flat_map(move |line| self.lines[lane].partitions(line))
    }

    /// The parts that it counts as in flight.
    pub(crate) fn slots(&self) -> BTreeSet<PartId> {
        self.taken.keys().copied().collect()
    }

    /// The partitions in its lines and its overflow.
    pub(crate) fn queued(&self) -> BTreeSet<PartitionId> {
        let lines = self
            .all_keys()
            .flat_map(|key| LANES.into_iter().flat_map(|lane| self.lined_up(key, lane)));
        lines.chain(self.overflow.iter()).collect()
    }

    /// Compares the counts of the group and of each key with the slots and the lines.
    ///
    /// # Errors
    /// The first count that differs.
    pub(crate) fn check(&self) -> Result<(), String> {
        same("the slots of a group", &(self.total.in_flight as usize), &self.taken.len())?;
        let mut expected = BTreeMap::new();
        for taken in self.taken.values() {
            *expected.entry(taken.key).or_insert(0) += 1;
        }
        let busy = self.all_keys().filter(|key| key.gate.in_flight > 0);
        let kept: BTreeMap<_, _> = busy.map(|key| (key.id, key.gate.in_flight)).collect();
        same("the slots of each key", &kept, &expected)?;
        LANES.into_iter().try_for_each(|lane| {
            let lines = self.all_keys().map(|key| self.lined_up(key, lane));
            same("the length of a lane", &self.lines[lane].len(), &lines.flatten().count())
        })
    }
}
