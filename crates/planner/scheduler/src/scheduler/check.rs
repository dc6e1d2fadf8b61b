//! The invariants of one scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use queen_model::Priority;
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

    fn chained(&self, key: &Key, lane: Lane) -> impl Iterator<Item = PartitionId> {
        key.chains(lane).into_iter().flat_map(move |chain| self.chains[lane].partitions(chain))
    }

    /// The parts that it counts as in flight.
    pub(crate) fn slots(&self) -> BTreeSet<PartId> {
        self.taken.keys().copied().collect()
    }

    /// The partitions in its chains, its kinds and its overflow.
    pub(crate) fn queued(&self) -> BTreeSet<PartitionId> {
        let chains = self
            .all_keys()
            .flat_map(|key| LANES.into_iter().flat_map(|lane| self.chained(key, lane)));
        let lines = self.kinds.iter().flat_map(|kinds| kinds.queued());
        chains.chain(lines).chain(self.overflow.iter()).collect()
    }

    fn check_kinds(&self) -> Result<(), String> {
        for key in self.all_keys() {
            for level in Priority::ALL {
                let has_lines = self.kinds.as_ref().is_some_and(|it| it.has_lines(key.id, level));
                same("the mark of a key's lines", &key.has_lines(level), &has_lines)?;
            }
        }
        let keyless = self.all_keys().filter(|key| self.keyless.contains_key(&key.id));
        same("the keyless lines", &self.keyless.len(), &keyless.count())?;
        let Some(kinds) = &self.kinds else { return Ok(()) };
        same("the running jobs of all kinds", &kinds.check()?, &self.taken.len())?;
        let mut counts = BTreeMap::new();
        for (partition, end) in self.slots() {
            let Some(taken) = self.taken.get(&(partition, end)) else { continue };
            let kind = (taken.key, taken.kind.level as u8, taken.kind.is_line.then_some(partition));
            let kept = kinds.running(taken.key, taken.kind, partition);
            counts.entry(kind).or_insert((kept, 0)).1 += 1;
        }
        counts.values().try_for_each(|(kept, counted)| same("the jobs of a kind", kept, counted))
    }

    /// Compares the counts of the group and of each key with the slots and the chains.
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
        self.check_kinds()?;
        LANES.into_iter().try_for_each(|lane| {
            let chains = self.all_keys().map(|key| self.chained(key, lane));
            same("the length of a lane", &self.chains[lane].len(), &chains.flatten().count())
        })
    }
}
