//! Queues of partitions that share one table, so that a queue needs no allocation of its own.

use queen_record::ids::PartitionId;

use super::sharded::Sharded;

/// The first and the last partition of a queue. No partition has the number 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Line {
    first: PartitionId,
    last: PartitionId,
}

const NONE: PartitionId = PartitionId(0);

impl Line {
    pub(super) const EMPTY: Self = Self { first: NONE, last: NONE };

    pub(super) fn is_empty(self) -> bool {
        self.first == NONE
    }
}

/// The successor of each partition. A partition is in at most one line, once.
#[derive(Default)]
pub(super) struct Lines(Sharded<PartitionId, PartitionId>);

impl Lines {
    /// The partitions in all lines.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The same, in no order.
    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.0.iter().map(|(partition, _)| *partition)
    }

    pub(super) fn push_back(&mut self, line: &mut Line, partition: PartitionId) {
        let (_, true) = self.0.get_or_insert_with(partition, || NONE) else { return };
        match self.0.get_mut(&line.last) {
            Some(next) => *next = partition,
            None => line.first = partition,
        }
        line.last = partition;
    }

    pub(super) fn push_front(&mut self, line: &mut Line, partition: PartitionId) {
        let (_, true) = self.0.get_or_insert_with(partition, || line.first) else { return };
        if line.is_empty() {
            line.last = partition;
        }
        line.first = partition;
    }

    pub(super) fn pop_front(&mut self, line: &mut Line) -> Option<PartitionId> {
        let first = line.first;
        line.first = self.0.remove(&first)?;
        if line.is_empty() {
            line.last = NONE;
        }
        Some(first)
    }
}
