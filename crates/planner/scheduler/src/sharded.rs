//! A hash table in shards. Growing a single table of a million keys would stop the core thread for a quarter of a second.

use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use hashbrown::hash_map::Entry;

use super::shrink;
use crate::Table;

/// A table with this many entries is split.
const SPLIT_AT: usize = 1 << 14;
const SHARDS: usize = 251;
/// It differs from the shards' own hash, which must still vary within a shard.
const SHARD_HASH: FixedState = FixedState::with_seed(0x73_6861_7264);

pub(super) struct Sharded<K, V> {
    /// Everything, until there are shards.
    small: Table<K, V>,
    shards: Vec<Table<K, V>>,
    in_shards: usize,
}

impl<K, V> Default for Sharded<K, V> {
    fn default() -> Self {
        Self { small: Table::default(), shards: Vec::new(), in_shards: 0 }
    }
}

impl<K: Eq + Hash, V> Sharded<K, V> {
    fn place(&self, key: &K) -> Option<usize> {
        (!self.shards.is_empty())
            .then(|| usize::try_from(SHARD_HASH.hash_one(key) % SHARDS as u64).unwrap_or(0))
    }

    fn table_mut(&mut self, key: &K) -> &mut Table<K, V> {
        self.place(key).and_then(|at| self.shards.get_mut(at)).unwrap_or(&mut self.small)
    }

    pub(super) fn len(&self) -> usize {
        self.small.len() + self.in_shards
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.place(key).and_then(|at| self.shards.get(at)).unwrap_or(&self.small).get(key)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.table_mut(key).get_mut(key)
    }

    /// Also returns whether the entry is new.
    pub(super) fn get_or_insert_with(&mut self, key: K, new: impl FnOnce() -> V) -> (&mut V, bool) {
        if self.small.len() >= SPLIT_AT {
            self.shards.resize_with(SHARDS, Table::default);
            self.in_shards = self.small.len();
            for (key, value) in std::mem::take(&mut self.small) {
                self.table_mut(&key).insert(key, value);
            }
        }
        let place = self.place(&key);
        match place.and_then(|at| self.shards.get_mut(at)).unwrap_or(&mut self.small).entry(key) {
            Entry::Occupied(entry) => (entry.into_mut(), false),
            Entry::Vacant(entry) => {
                self.in_shards += usize::from(place.is_some());
                (entry.insert(new()), true)
            }
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let table = self.table_mut(key);
        let value = table.remove(key)?;
        shrink(table);
        self.in_shards = self.in_shards.saturating_sub(1);
        if !self.shards.is_empty() && self.in_shards < SPLIT_AT / 8 {
            self.small = std::mem::take(&mut self.shards).into_iter().flatten().collect();
            self.in_shards = 0;
        }
        Some(value)
    }

    /// One of the tables that together have all entries; `None` after the last.
    pub(super) fn shard(&self, at: usize) -> Option<&Table<K, V>> {
        self.shards.get(at).or((at == 0).then_some(&self.small))
    }

    pub(super) fn bytes(&self) -> usize {
        let shards = self.shards.iter().map(|shard| size_of_val(shard) + shard.allocation_size());
        self.small.allocation_size() + shards.sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_survive_the_split_and_the_way_back() {
        let (mut table, count) = (Sharded::default(), 3 * SPLIT_AT);
        for key in 0..count {
            assert_eq!(table.get_or_insert_with(key, || key), (&mut key.clone(), true));
            assert_eq!(table.get_or_insert_with(key / 2, || 0), (&mut (key / 2), false));
        }
        assert!(
            table.shards.iter().flatten().count() == count
                && table.shards.iter().all(|shard| shard.len() < count / 100)
        );
        for key in 0..count {
            assert_eq!(
                (table.len(), table.remove(&key), table.remove(&key)),
                (count - key, Some(key), None)
            );
        }
        assert!(table.shards.is_empty());
    }
}
