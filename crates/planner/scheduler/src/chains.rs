//! Queues of partitions that share one table, so that a queue needs no allocation of its own.

use queen_record::ids::PartitionId;

use super::sharded::Sharded;

/// The first and the last partition of a queue. No partition has the number 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain {
    first: PartitionId,
    last: PartitionId,
}

const NONE: PartitionId = PartitionId(0);

impl Chain {
    pub(super) const EMPTY: Self = Self { first: NONE, last: NONE };

    pub(super) fn is_empty(self) -> bool {
        self.first == NONE
    }
}

/// A partition always joins a chain of the same key, and is in at most one.
#[derive(Default)]
pub(super) struct Chains {
    /// The last partition of a chain has no entry, so a chain of one takes no memory.
    successors: Sharded<PartitionId, PartitionId>,
    len: usize,
}

impl Chains {
    /// The partitions in all chains.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.successors.bytes()
    }

    pub(super) fn partitions(&self, chain: Chain) -> impl Iterator<Item = PartitionId> {
        let first = (!chain.is_empty()).then_some(chain.first);
        std::iter::successors(first, |partition| self.successors.get(partition).copied())
    }

    /// Whether a partition is in one of the chains of its key.
    pub(super) fn contains(&self, chains: [Chain; 3], partition: PartitionId) -> bool {
        chains.iter().any(|chain| chain.last == partition)
            || chains.iter().any(|chain| chain.first != chain.last)
                && self.successors.get(&partition).is_some()
    }

    pub(super) fn push_back(&mut self, chain: &mut Chain, partition: PartitionId) {
        if chain.is_empty() {
            chain.first = partition;
        } else {
            self.successors.get_or_insert_with(chain.last, || partition);
        }
        chain.last = partition;
        self.len += 1;
    }

    pub(super) fn push_front(&mut self, chain: &mut Chain, partition: PartitionId) {
        if chain.is_empty() {
            chain.last = partition;
        } else {
            self.successors.get_or_insert_with(partition, || chain.first);
        }
        chain.first = partition;
        self.len += 1;
    }

    pub(super) fn pop_front(&mut self, chain: &mut Chain) -> Option<PartitionId> {
        let first = (!chain.is_empty()).then_some(chain.first)?;
        match self.successors.remove(&first) {
            Some(next) => chain.first = next,
            None => *chain = Chain::EMPTY,
        }
        self.len -= 1;
        Some(first)
    }
}
