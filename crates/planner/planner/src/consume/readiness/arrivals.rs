//! Which partitions of a queue got messages lately, noted once for all of its groups.
//!
//! A group takes over what it has not seen when it looks for work. One that does not look costs nothing for them, however
//! many there are of both.

use std::collections::VecDeque;

use queen_record::ids::PartitionId;

use crate::consume::Table;

/// Entries that stay whoever has seen them.
const KEPT_MIN: usize = 64;

/// Partitions in the order in which they got messages, numbered.
#[derive(Default)]
pub(super) struct Arrivals {
    pub(super) log: VecDeque<(u64, PartitionId)>,
    /// The newest number of each partition in `log`.
    newest: Table<PartitionId, u64>,
    /// The number that the next one gets.
    next: u64,
    /// Below this somebody has looked.
    seen: u64,
    /// With more in `log` it is time to look for what all have seen.
    trim_at: usize,
}

impl Arrivals {
    /// How many are kept.
    pub(super) fn len(&self) -> usize {
        self.log.len()
    }

    /// A partition got messages.
    pub(super) fn note(&mut self, partition: PartitionId) {
        if self.newest.get(&partition).is_some_and(|at| *at >= self.seen) {
            // Nobody has looked since it was noted: all will find it there.
            return;
        }
        self.newest.insert(partition, self.next);
        self.log.push_back((self.next, partition));
        self.next += 1;
        if self.log.len() > 2 * self.newest.len() + KEPT_MIN {
            let newest = &self.newest;
            self.log.retain(|(at, partition)| newest.get(partition) == Some(at));
        }
    }

    /// The number that the next one gets: who has seen all there is, has seen up to here.
    pub(super) fn end(&self) -> u64 {
        self.next
    }

    /// Somebody who has seen all there is looks from here on.
    pub(super) fn see_all(&mut self) -> u64 {
        self.seen = self.next;
        self.next
    }

    /// Takes what came at or after a number.
    pub(super) fn look(&mut self, from: u64) -> impl Iterator<Item = PartitionId> + '_ {
        self.seen = self.next;
        let first = self.log.partition_point(|(at, _)| *at < from);
        self.log.range(first..).map(|(_, partition)| *partition)
    }

    /// Whether it is time to forget what all groups have seen: partitions that are gone are never noted again.
    pub(super) fn is_long(&self) -> bool {
        self.log.len() > self.trim_at
    }

    /// Forgets what is below a number.
    pub(super) fn forget(&mut self, below: u64, groups: usize) {
        while let Some((at, partition)) = self.log.front().copied()
            && at < below
        {
            self.log.pop_front();
            if self.newest.get(&partition) == Some(&at) {
                self.newest.remove(&partition);
            }
        }
        self.trim_at = 2 * self.log.len() + KEPT_MIN + groups;
        // A burst of a million partitions must not be paid for ever after.
        if self.log.capacity() > 4096 && self.log.len() < self.log.capacity() / 8 {
            self.log.shrink_to(self.log.len() * 2);
            self.newest.shrink_to(self.newest.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(arrivals: &mut Arrivals, from: &mut u64) -> Vec<u64> {
        let found = arrivals.look(*from).map(|partition| partition.0).collect();
        *from = arrivals.end();
        found
    }

    #[test]
    fn everybody_finds_what_came_since_he_looked() {
        let mut arrivals = Arrivals::default();
        let (mut busy, mut idle) = (0, 0);
        for partition in [1, 2, 1, 3] {
            arrivals.note(PartitionId(partition));
        }
        assert_eq!(look(&mut arrivals, &mut busy), [1, 2, 3]);
        assert_eq!(look(&mut arrivals, &mut busy), [0; 0]);
        arrivals.note(PartitionId(2));
        assert_eq!(look(&mut arrivals, &mut busy), [2]);
        let mut found = look(&mut arrivals, &mut idle);
        found.sort_unstable();
        found.dedup();
        assert_eq!(found, [1, 2, 3]);
        arrivals.forget(busy.min(idle), 2);
        assert!(arrivals.log.is_empty() && arrivals.newest.is_empty());
    }

    #[test]
    fn a_group_that_never_looks_keeps_one_entry_a_partition() {
        let mut arrivals = Arrivals::default();
        let mut busy = 0;
        for n in 0..100_000 {
            arrivals.note(PartitionId(n % 100));
            look(&mut arrivals, &mut busy);
            assert!(arrivals.log.len() <= 2 * 100 + KEPT_MIN);
        }
        let mut found = look(&mut arrivals, &mut 0);
        found.sort_unstable();
        found.dedup();
        assert_eq!(found, (0..100).collect::<Vec<_>>());
    }
}
