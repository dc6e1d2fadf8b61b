//! A group's ready list.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use hashbrown::hash_map::Entry;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};

/// What only the log knows about the times of a partition's messages.
#[derive(Clone, Copy, Default)]
pub(super) struct Finding {
    /// This message was appended at or before this time.
    pub(super) appended_by: Option<(Offset, Micros)>,
    /// Until this time, a conflating group's newest message that has waited for `delayedProcessing` is below this offset.
    pub(super) newest_below: Option<(Offset, Micros)>,
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct GroupState {
    pub(super) tenant: Tenant,
    pub(super) queue: Arc<str>,
    pub(super) name: Arc<str>,
    /// Up to which number what arrived in the queue is in the list; `None` before it is filled from the state.
    pub(super) seen: Option<u64>,
    /// The next partition of the walk that fills the list from the state, until that has ended.
    pub(super) filling: Option<PartitionId>,
    /// Partitions of the list that must reach their keys before a limited group is served again.
    pub(super) unsorted: Option<usize>,
    /// Whether somebody waits for it.
    pub(super) waits: bool,
    /// Whether it was asked for since the last collection.
    pub(super) used: bool,
    /// Whether its number is free.
    pub(super) collected: bool,
    /// Whether its last claim stopped before it had visited every ready partition.
    pub(super) is_cut_short: bool,
    /// Whether its queue had `unorderedSpread` when the list was filled.
    pub(super) is_unordered: bool,
    /// Whether any of its pops has offered to share a partition with other leases.
    pub(super) has_sharing_pops: bool,
    /// Leased partitions that only such a pop can take. Other pops do not visit them.
    pub(super) shared: BTreeSet<PartitionId>,
    /// Messages settled per second of lease, smoothed; 0 while none was measured.
    drain_rate: u64,
    /// What reads have found out, until their partition is delivered or waits.
    pub(super) findings: super::Table<PartitionId, Finding>,
    ready: ReadyList,
}

/// Partitions in order, each at most once.
#[derive(Default)]
pub(super) struct ReadyList {
    order: VecDeque<PartitionId>,
    queued: SparseBitmap,
}

impl ReadyList {
    #[inline]
    pub(super) fn push_back(&mut self, partition: PartitionId) {
        if self.queued.insert(partition) {
            self.order.push_back(partition);
        }
    }

    fn push_front(&mut self, partition: PartitionId) {
        if self.queued.insert(partition) {
            self.order.push_front(partition);
        }
    }

    #[inline]
    pub(super) fn pop_front(&mut self) -> Option<PartitionId> {
        let partition = self.order.pop_front()?;
        self.queued.remove(partition);
        // A burst of a million ready partitions must not be paid for ever after.
        if self.order.capacity() > 4096 && self.order.len() < self.order.capacity() / 8 {
            self.order.shrink_to(self.order.len() * 2);
            self.queued.0.shrink_to(self.queued.0.len() * 2);
        }
        Some(partition)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = PartitionId> {
        self.order.iter().copied()
    }

    pub(super) fn bytes(&self) -> usize {
        self.order.capacity() * size_of::<PartitionId>() + self.queued.0.allocation_size()
    }
}

/// A set of partitions with a word for every 64 consecutive numbers, so that a large ready list still fits the CPU's caches.
#[derive(Default)]
struct SparseBitmap(super::Table<u64, u64>);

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

impl GroupState {
    pub(super) fn new(tenant: Tenant, queue: Arc<str>, name: Arc<str>) -> Self {
        Self {
            tenant,
            queue,
            name,
            seen: None,
            filling: None,
            unsorted: None,
            waits: false,
            used: true,
            collected: false,
            is_cut_short: false,
            is_unordered: false,
            has_sharing_pops: false,
            shared: BTreeSet::new(),
            drain_rate: 0,
            findings: super::Table::default(),
            ready: ReadyList::default(),
        }
    }

    /// Whether the list was filled from the state; from then on it is kept by events.
    pub(super) fn is_loaded(&self) -> bool {
        self.seen.is_some()
    }

    /// Puts a partition behind the others, unless it is there.
    pub(super) fn offer(&mut self, partition: PartitionId) {
        self.ready.push_back(partition);
    }

    /// Puts a partition before the others, unless it is in the list.
    pub(super) fn offer_first(&mut self, partition: PartitionId) {
        self.ready.push_front(partition);
    }

    /// A pop that shares partitions is about to take from the list.
    pub(super) fn offer_shared(&mut self) {
        self.has_sharing_pops = true;
        while let Some(partition) = self.shared.pop_last() {
            self.offer_first(partition);
        }
    }

    /// Takes the partition that waited longest.
    pub(super) fn take(&mut self) -> Option<PartitionId> {
        self.ready.pop_front()
    }

    /// Puts these partitions before those in the list.
    pub(super) fn prepend(&mut self, first: ReadyList) {
        std::mem::replace(&mut self.ready, first).iter().for_each(|later| self.offer(later));
        self.unsorted = None;
    }

    pub(super) fn ready_bytes(&self) -> usize {
        self.ready.bytes()
    }

    /// The partitions in the list, in order.
    pub(super) fn ready(&self) -> impl ExactSizeIterator<Item = PartitionId> {
        self.ready.iter()
    }

    pub(super) fn forget_finding(&mut self, partition: PartitionId) {
        if !self.findings.is_empty() {
            self.findings.remove(&partition);
        }
    }

    /// Notes a batch that was settled whole.
    pub(super) fn drained(&mut self, messages: u64, took_us: i64) {
        let took_us = u64::try_from(took_us).unwrap_or(0).max(1);
        let rate = messages.saturating_mul(1_000_000) / took_us;
        // A quarter of the newest: one slow batch does not turn the choice over.
        self.drain_rate =
            if self.drain_rate == 0 { rate } else { (self.drain_rate / 4) * 3 + rate / 4 };
    }

    /// Messages that its consumers settle per second of lease; 0 while that was not measured.
    pub(super) fn drain_rate(&self) -> u64 {
        self.drain_rate
    }

    /// Forgets the list: the next use fills it again.
    pub(super) fn unload(&mut self) {
        (self.seen, self.filling, self.unsorted, self.is_cut_short) = (None, None, None, false);
        self.findings = super::Table::default();
        self.shared.clear();
        self.ready = ReadyList::default();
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
            let mut group = GroupState::new(Tenant::DEFAULT, "q".into(), "g".into());
            let mut model = VecDeque::new();
            for step in steps {
                if let Some(id) = step.map(PartitionId) {
                    group.offer(id);
                    model.extend((!model.contains(&id)).then_some(id));
                } else {
                    prop_assert_eq!(group.take(), model.pop_front());
                }
            }
            prop_assert!(std::iter::from_fn(|| group.take()).eq(model));
            prop_assert!(group.ready.queued.0.is_empty());
        }
    }
}
