//! The groups for which a partition's messages are kept.
//!
//! A group normally counts in every partition. While only callers that are confined to a partition have used it, it counts only
//! in their partitions: otherwise one such caller could fill the queue with the messages of all others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An entry in both maps, without its name.
const CONFINED_BYTES: u64 = 128;

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The groups that count in every partition.
    everywhere: BTreeSet<u32>,
    /// The partitions of each other group.
    confined: BTreeMap<u32, BTreeSet<Arc<str>>>,
    /// The number of confined groups in each partition.
    counts: BTreeMap<Arc<str>, usize>,
    cost: u64,
}

impl Readers {
    /// Makes a group count in one partition, or with `None` in all of them.
    pub(super) fn add(&mut self, group: u32, partition: Option<&Arc<str>>) {
        if self.everywhere.contains(&group) {
            return;
        }
        if let Some(partition) = partition {
            if self.confined.entry(group).or_default().insert(partition.clone()) {
                *self.counts.entry(partition.clone()).or_default() += 1;
                self.cost += CONFINED_BYTES + partition.len() as u64;
            }
            return;
        }
        self.everywhere.insert(group);
        for partition in self.confined.remove(&group).unwrap_or_default() {
            self.cost -= CONFINED_BYTES + partition.len() as u64;
            match self.counts.get_mut(&partition) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.counts.remove(&partition)),
            }
        }
    }

    /// The number of groups that must finish a message of this partition before it is removed.
    pub(super) fn count(&self, partition: &str) -> usize {
        self.everywhere.len() + self.counts.get(partition).copied().unwrap_or(0)
    }

    /// The memory that the confined groups take, in bytes.
    pub(super) fn cost(&self) -> u64 {
        self.cost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_counts_once_wherever_it_has_been() {
        let (mut readers, own) = (Readers::default(), Arc::from("own"));
        let mut add = |group, partition| {
            readers.add(group, partition);
            (readers.count("own"), readers.count("other"), readers.cost() > 0)
        };
        assert_eq!([add(0, Some(&own)), add(0, Some(&own))], [(1, 0, true); 2]);
        assert_eq!(add(1, Some(&own)), (2, 0, true));
        assert_eq!([add(0, None), add(0, Some(&own))], [(2, 1, true); 2]);
        assert_eq!(add(1, None), (2, 2, false));
    }
}
