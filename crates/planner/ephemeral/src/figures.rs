//! Queues as they are shown.

use std::sync::Arc;

use queen_model::EphemeralOptions;

use crate::queue::Queue;

/// Messages that went without being consumed, by why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drops {
    /// To make room.
    pub bounds: u64,
    /// Too old.
    pub ttl: u64,
    /// Delivered to a group for the last time, and not done: one for each group.
    pub retry: u64,
}

impl Drops {
    /// Adds what came to be since these were `before`.
    pub(crate) fn add(&mut self, now: Self, before: Self) {
        self.bounds += now.bounds - before.bounds;
        self.ttl += now.ttl - before.ttl;
        self.retry += now.retry - before.retry;
    }

    /// Those that every group lost.
    pub(crate) fn of_rings(&self) -> u64 {
        self.bounds + self.ttl
    }
}

/// A queue in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueFigures {
    /// Queue name.
    pub queue: Arc<str>,
    /// Whether it was declared, or came with its first use.
    pub is_declared: bool,
    /// Messages that it holds.
    pub length: u64,
    /// Bytes of their payloads.
    pub bytes: u64,
    /// Partitions that hold a message.
    pub partitions: u64,
    /// Groups that have taken from it.
    pub groups: u64,
    /// What went without being consumed.
    pub drops: Drops,
    /// All options.
    pub options: EphemeralOptions,
}

/// What is left in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Depth {
    /// Whether it was declared.
    pub is_declared: bool,
    /// Messages that the group is not done with; without a group, all that it holds.
    pub pending: u64,
    /// Bytes of the payloads that it holds.
    pub bytes: u64,
    /// In the order of their names.
    pub partitions: Vec<PartitionDepth>,
    /// In the order of their names.
    pub groups: Vec<GroupDepth>,
}

/// What is left in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDepth {
    /// Partition name.
    pub partition: Arc<str>,
    /// As that of the queue.
    pub pending: u64,
    /// Bytes of the payloads that it holds.
    pub bytes: u64,
}

/// What a group has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDepth {
    /// Group name.
    pub group: Arc<str>,
    /// Messages that it is not done with.
    pub pending: u64,
    /// Messages that went before it reached them.
    pub skipped: u64,
}

impl Queue {
    pub(crate) fn figures(&self, queue: Arc<str>) -> QueueFigures {
        QueueFigures {
            queue,
            is_declared: self.is_declared,
            length: self.length(),
            bytes: self.bytes(),
            partitions: self.partition_count() as u64,
            groups: self.group_numbers().count() as u64,
            drops: self.drops(),
            options: self.options,
        }
    }

    pub(crate) fn depth(&self, group: Option<&str>) -> Depth {
        // Who has taken nothing yet has everything left.
        let group = group.and_then(|name| self.number_of(name));
        let partitions = self.partitions().map(|(name, ring)| {
            let pending = match group {
                Some(group) => ring.pending(group),
                None => ring.extent().length,
            };
            PartitionDepth { partition: name.clone(), pending, bytes: ring.extent().bytes }
        });
        let partitions: Vec<PartitionDepth> = partitions.collect();
        let pending = self.pending_by_group();
        let groups = self.group_numbers().map(|(name, number)| GroupDepth {
            group: name.clone(),
            pending: pending.get(number as usize).copied().unwrap_or(0),
            skipped: self.skipped_by(number),
        });
        Depth {
            is_declared: self.is_declared,
            pending: partitions.iter().map(|partition| partition.pending).sum(),
            bytes: self.bytes(),
            groups: groups.collect(),
            partitions,
        }
    }
}
