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

/// A partition always joins a line of the same key, and is in at most one.
#[derive(Default)]
pub(super) struct Lines {
    /// The last partition of a line has no entry, so a line of one takes no memory.
    successors: Sharded<PartitionId, PartitionId>,
    len: usize,
}

impl Lines {
    /// The partitions in all lines.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.successors.bytes()
    }

    pub(super) fn partitions(&self, line: Line) -> impl Iterator<Item = PartitionId> {
        let first = (!line.is_empty()).then_some(line.first);
        std::iter::successors(first, |partition| self.successors.get(partition).copied())
    }

    /// Whether a partition is in one of the lines of its key.
    pub(super) fn contains(&self, lines: [Line; 3], partition: PartitionId) -> bool {
        lines.iter().any(|line| line.last == partition)
            || lines.iter().any(|line| line.first != line.last)
                && self.successors.get(&partition).is_some()
    }

    pub(super) fn push_back(&mut self, line: &mut Line, partition: PartitionId) {
        if line.is_empty() {
            line.first = partition;
        } else {
            self.successors.get_or_insert_with(line.last, || partition);
        }
        line.last = partition;
        self.len += 1;
    }

    pub(super) fn push_front(&mut self, line: &mut Line, partition: PartitionId) {
        if line.is_empty() {
            line.last = partition;
        } else {
            self.successors.get_or_insert_with(partition, || line.first);
        }
        line.first = partition;
        self.len += 1;
    }

    pub(super) fn pop_front(&mut self, line: &mut Line) -> Option<PartitionId> {
        let first = (!line.is_empty()).then_some(line.first)?;
        match self.successors.remove(&first) {
            Some(next) => line.first = next,
            None => *line = Line::EMPTY,
        }
        self.len -= 1;
        Some(first)
    }
}
