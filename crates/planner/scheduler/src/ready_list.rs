//! An ordered set of partitions.

use std::collections::VecDeque;

use hashbrown::hash_map::Entry;
use queen_record::ids::PartitionId;

use crate::Table;

/// Partitions in order, each at most once.
#[derive(Default)]
pub struct ReadyList {
    order: VecDeque<PartitionId>,
    queued: SparseBitmap,
}

impl ReadyList {
    /// Adds a partition at the end, unless the list has it.
    #[inline]
    pub fn push_back(&mut self, partition: PartitionId) {
        if self.queued.insert(partition) {
            self.order.push_back(partition);
        }
    }

    /// Adds a partition at the start, unless the list has it.
    pub fn push_front(&mut self, partition: PartitionId) {
        if self.queued.insert(partition) {
            self.order.push_front(partition);
        }
    }

    /// Removes the first partition.
    #[inline]
    pub fn pop_front(&mut self) -> Option<PartitionId> {
        let partition = self.order.pop_front()?;
        self.queued.remove(partition);
        // A burst of a million ready partitions must not be paid for ever after.
        if self.order.capacity() > 4096 && self.order.len() < self.order.capacity() / 8 {
            self.order.shrink_to(self.order.len() * 2);
            self.queued.0.shrink_to(self.queued.0.len() * 2);
        }
        Some(partition)
    }

    /// The partitions in their order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = PartitionId> {
        self.order.iter().copied()
    }

    /// The memory that it has allocated.
    pub fn bytes(&self) -> usize {
        self.order.capacity() * size_of::<PartitionId>() + self.queued.0.allocation_size()
    }
}

/// A set of partitions with a word for every 64 consecutive numbers, so that a large ready list still fits the CPU's caches.
#[derive(Default)]
struct SparseBitmap(Table<u64, u64>);

impl SparseBitmap {
    /// Returns whether it is new.
    fn insert(&mut self, id: PartitionId) -> bool {
        let (word, bit) = (self.0.entry(id.0 / 64).or_default(), 1 << (id.0 % 64));
        std::mem::replace(word, *word | bit) & bit == 0
    }

    fn remove(&mut self, id: PartitionId) {
        if let Entry::Occupied(mut word) = self.0.entry(id.0 / 64) {
            *word.get_mut() &= !(1 << (id.0 % 64));
            if *word.get() == 0 {
                word.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_ready_list_has_each_partition_once(
            steps in prop::collection::vec(prop::option::weighted(0.7, 0..140_u64), 0..300),
        ) {
            let mut list = ReadyList::default();
            let mut model = VecDeque::new();
            for step in steps {
                if let Some(id) = step.map(PartitionId) {
                    list.push_back(id);
                    model.extend((!model.contains(&id)).then_some(id));
                } else {
                    prop_assert_eq!(list.pop_front(), model.pop_front());
                }
            }
            prop_assert!(std::iter::from_fn(|| list.pop_front()).eq(model));
            prop_assert!(list.queued.0.is_empty());
        }
    }
}
