//! The counts of limited keys during a walk.
//!
//! The partitions of a key can be anywhere in a queue, so each group needs its count of each key
//! until the walk ends. The groups share one number for a key, and a count usually takes two bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_model::{DeliveryLimits, Limit, PartitionName};
use queen_record::hash::tx_hash;
use queen_record::ids::PartitionId;

use super::Count;
use crate::walk::At;

/// Numbers the keys that can have several leases and have a limit, from 0.
#[derive(Default)]
pub(crate) struct KeyNumbers {
    by_hash: BTreeMap<u128, usize>,
    /// The keys that the limits of some group name.
    names: BTreeMap<usize, Box<str>>,
    /// The last lookup and its result. Most groups of a partition repeat it.
    last: Option<(PartitionId, Arc<DeliveryLimits>, Option<usize>)>,
}

impl KeyNumbers {
    /// The number of a partition's key, if it must be counted under these limits.
    pub(super) fn of(&mut self, at: At<'_>, limits: &Arc<DeliveryLimits>) -> Option<usize> {
        if let Some((id, used, number)) = &self.last
            && *id == at.id
            && Arc::ptr_eq(used, limits)
        {
            return *number;
        }
        let own = at.key(limits);
        let key = own.name;
        let has_several_leases =
            limits.separator.is_some() || at.row.is_line() || PartitionName::new(key).is_spread();
        let is_counted = has_several_leases && limits.of_partition(own).limit != Limit::default();
        let number = is_counted.then(|| {
            let next = self.by_hash.len();
            *self.by_hash.entry(u128::from_le_bytes(tx_hash(key).0)).or_insert(next)
        });
        if let Some(number) = number.filter(|_| limits.keys.contains_key(key)) {
            self.names.entry(number).or_insert_with(|| key.into());
        }
        self.last = Some((at.id, limits.clone(), number));
        number
    }

    pub(super) fn limit(&self, number: usize, limits: &DeliveryLimits) -> Limit {
        self.names.get(&number).map_or(limits.per_key, |name| limits.of_key(name).limit)
    }
}

/// Keys with consecutive numbers that are allocated together. A group may read only a few keys.
const BLOCK_KEYS: usize = 64;
/// Stands for a count that is in [`KeyCounts::large`].
const LARGE: [u8; 2] = [u8::MAX; 2];

/// One group's counts, by the number of the key.
#[derive(Default)]
pub(super) struct KeyCounts {
    blocks: BTreeMap<usize, Box<[[u8; 2]; BLOCK_KEYS]>>,
    large: BTreeMap<usize, Count>,
}

fn unpack([leased, waiting]: [u8; 2]) -> Count {
    Count { leased: leased.into(), waiting: waiting.into() }
}

fn pack(count: Count) -> Option<[u8; 2]> {
    Some([count.leased.try_into().ok()?, count.waiting.try_into().ok()?])
}

impl KeyCounts {
    pub(super) fn update(&mut self, key: usize, change: impl FnOnce(&mut Count)) {
        let empty = || Box::new([[0; 2]; BLOCK_KEYS]);
        let block = self.blocks.entry(key / BLOCK_KEYS).or_insert_with(empty);
        #[expect(clippy::indexing_slicing, reason = "a remainder of the length")]
        let cell = &mut block[key % BLOCK_KEYS];
        if *cell == LARGE {
            return change(self.large.entry(key).or_default());
        }
        let mut count = unpack(*cell);
        change(&mut count);
        *cell = pack(count).unwrap_or(LARGE);
        if *cell == LARGE {
            self.large.insert(key, count);
        }
    }

    /// In no particular order. Counts of zero may be missing.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, Count)> {
        let cells =
            self.blocks.iter().flat_map(|(at, block)| (at * BLOCK_KEYS..).zip(block.iter()));
        let small = cells.filter(|(_, cell)| **cell != [0; 2] && **cell != LARGE);
        let large = self.large.iter().map(|(key, count)| (*key, *count));
        small.map(|(key, cell)| (key, unpack(*cell))).chain(large)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_stay_exact_beyond_a_byte() {
        let mut counts = KeyCounts::default();
        let steps = [(0, 0, 1), (63, 1, 0), (64, 1, 1), (1_000_000, 2, 70_000)];
        for round in 1..300 {
            for (key, leased, waiting) in steps {
                counts.update(key, |count| count.leased += leased);
                counts.update(key, |count| count.waiting += waiting);
            }
            let mut found: Vec<_> =
                counts.iter().map(|(key, it)| (key, it.leased, it.waiting)).collect();
            found.sort_unstable();
            assert_eq!(found, steps.map(|(key, a, b)| (key, a * round, b * round)));
        }
        assert_eq!(counts.blocks.len(), 3);
    }
}
