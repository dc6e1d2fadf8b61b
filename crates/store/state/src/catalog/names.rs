//! The names of a queue's partitions: a hash table of partition IDs. The text is in the rows.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use hashbrown::HashTable;
use queen_record::ids::PartitionId;

use crate::partitions::table::PartitionTable;

/// The seed is constant. No table is iterated, so the state does not depend on it.
const NAME_HASH: FixedState = FixedState::with_seed(0x7175_6575_656e);
/// A table with this many names outgrows the CPU's caches. Its inserts are grouped, so that their cache misses overlap.
const LARGE: usize = 1 << 14;
const INSERTED_TOGETHER: usize = 32;

#[derive(Default)]
pub(crate) struct Names {
    table: HashTable<Slot>,
    /// Slots that are not in the table yet: all of them during a load, and otherwise the newest few of a large table.
    waiting: Vec<Slot>,
}

/// Holds the hash, so that growing the table reads no row and no name.
#[derive(Clone, Copy)]
#[repr(C, packed(4))]
struct Slot {
    id: PartitionId,
    hash: NameHash,
}

impl Slot {
    fn id(self) -> PartitionId {
        self.id
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct NameHash(u32);

impl NameHash {
    fn of(name: &str) -> Self {
        Self((NAME_HASH.hash_one(name.as_bytes()) >> 32) as u32)
    }

    /// The table takes a position from the lowest bits, and a tag from the highest.
    fn widened(self) -> u64 {
        u64::from(self.0) << 32 | u64::from(self.0)
    }
}

impl Names {
    pub(crate) fn find(&self, name: &str, partitions: &PartitionTable) -> Option<PartitionId> {
        let hash = NameHash::of(name);
        let is_same = |slot: &Slot| {
            slot.hash == hash && partitions.get(slot.id()).is_some_and(|row| row.name == name)
        };
        let found = self.table.find(hash.widened(), is_same);
        found.or_else(|| self.waiting.iter().find(|slot| is_same(slot))).map(|slot| slot.id())
    }

    /// For each name, the first partition whose hash resembles that of the name. Each pass overlaps its cache misses.
    pub(crate) fn guess<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<Option<PartitionId>> {
        let hashes: Vec<u64> = names.map(|name| NameHash::of(name).widened()).collect();
        self.warm(hashes.iter().copied());
        let slots: Vec<_> =
            hashes.into_iter().map(|hash| self.table.find(hash, |_| true)).collect();
        slots.into_iter().map(|slot| slot.map(|slot| slot.id())).collect()
    }

    pub(super) fn index(&mut self, id: PartitionId, name: &str) {
        let slot = Slot { id, hash: NameHash::of(name) };
        if self.table.len() < LARGE && self.waiting.is_empty() {
            return self.insert(slot);
        }
        self.waiting.push(slot);
        if self.waiting.len() >= INSERTED_TOGETHER {
            self.index_waiting();
        }
    }

    /// Leaves a partition to [`Self::index_waiting`].
    pub(super) fn index_later(&mut self, id: PartitionId, name: &str) {
        self.waiting.push(Slot { id, hash: NameHash::of(name) });
    }

    pub(super) fn index_waiting(&mut self) {
        self.table.reserve(self.waiting.len(), |slot| slot.hash.widened());
        for slots in std::mem::take(&mut self.waiting).chunks(INSERTED_TOGETHER) {
            self.warm(slots.iter().map(|slot| slot.hash.widened()));
            for slot in slots {
                self.insert(*slot);
            }
        }
    }

    /// Prefetches the control bytes for these hashes. The loads are independent, so their cache misses overlap.
    fn warm(&self, hashes: impl Iterator<Item = u64>) {
        for hash in hashes {
            std::hint::black_box(self.table.iter_hash(hash));
        }
    }

    fn insert(&mut self, slot: Slot) {
        self.table.insert_unique(slot.hash.widened(), slot, |slot| slot.hash.widened());
    }

    pub(super) fn forget(&mut self, id: PartitionId, name: &str) {
        match self.table.find_entry(NameHash::of(name).widened(), |slot| slot.id() == id) {
            Ok(entry) => drop(entry.remove()),
            Err(_) => self.waiting.retain(|slot| slot.id() != id),
        }
        if self.table.len() < self.table.capacity() / 8 {
            self.table.shrink_to(2 * self.table.len(), |slot| slot.hash.widened());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::partitions::table::tests::row;

    fn indexed(all: &[String]) -> (Names, PartitionTable) {
        let (mut names, mut rows) = (Names::default(), PartitionTable::default());
        for (id, name) in (0..).map(PartitionId).zip(all) {
            rows.insert(id, row(name));
            names.index(id, name);
            assert_eq!(names.find(name, &rows), Some(id));
        }
        (names, rows)
    }

    fn forget_each(all: &[String], (mut names, rows): (Names, PartitionTable)) {
        for (id, name) in (0..).map(PartitionId).zip(all) {
            assert_eq!(names.find(name, &rows), Some(id));
            names.forget(id, name);
            assert_eq!(names.find(name, &rows), None);
        }
    }

    #[test]
    fn names_are_found_and_forgotten_while_they_wait_for_the_table() {
        let all: Vec<_> = (0..LARGE + INSERTED_TOGETHER + 5).map(|n| format!("p{n}")).collect();
        let indexed = indexed(&all);
        assert_eq!(indexed.0.waiting.len(), 5);
        forget_each(&all, indexed);
    }

    #[test]
    fn names_with_the_same_hash_stay_apart() {
        let mut seen = BTreeMap::new();
        let pair = (0..1_000_000)
            .map(|n| format!("p{n}"))
            .find_map(|name| Some([seen.insert(NameHash::of(&name).0, name.clone())?, name]));
        let pair = pair.unwrap();
        forget_each(&pair, indexed(&pair));
    }
}
