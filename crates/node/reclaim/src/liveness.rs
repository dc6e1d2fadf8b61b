//! What is still needed of a record, by the marks of its partition.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use queen_record::ids::{LogId, Offset, PartitionId};
use queen_record::qidx::QidxRecord;

use crate::policy::Fate;

/// What is known of partitions and queues.
pub trait Partitions: Send {
    /// What became of each, in order.
    fn fates(&self, ids: &[PartitionId]) -> Vec<Fate>;

    /// Those of `logs` that a live queue writes to.
    fn in_use(&self, logs: &BTreeSet<LogId>) -> BTreeSet<LogId>;

    /// Those of `ids` that have been compacted, each with the offset below which its gaps may be reclaimed.
    fn released(&self, _ids: &[PartitionId]) -> Vec<(PartitionId, Offset)> {
        Vec::new()
    }

    /// The gaps in a range, ascending, at most `max`.
    fn gaps(&self, _id: PartitionId, _offsets: Range<Offset>, _max: usize) -> Vec<Range<Offset>> {
        Vec::new()
    }

    /// How each keeps its messages, in order.
    fn lifetimes(&self, ids: &[PartitionId]) -> Vec<Lifetime> {
        vec![Lifetime::default(); ids.len()]
    }

    /// Whether every member can read stripped records that have the kinds of jobs.
    fn may_keep_kinds(&self) -> bool {
        false
    }

    /// Whether every member can read stripped records and merged files.
    fn may_reshape(&self) -> bool {
        false
    }
}

/// How a partition keeps its messages. The times only help to choose the moment of a rewrite; the marks decide what is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    /// Below this offset, only hashes and IDs are needed.
    pub payloads_start: Offset,
    /// The age at which any message expires, in microseconds.
    pub any_us: Option<i64>,
    /// The age at which a completed message expires.
    pub completed_us: Option<i64>,
    /// The deduplication window.
    pub hashes_us: i64,
}

impl Lifetime {
    /// The earliest age at which a message expires.
    pub(crate) fn shortest_us(&self) -> Option<i64> {
        self.any_us.into_iter().chain(self.completed_us).min()
    }
}

/// What is needed of a record. It only ever falls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    Nothing,
    Ids,
    Payload,
}

/// The partitions that one pass has looked up.
pub(crate) struct Liveness {
    pub(crate) partitions: Box<dyn Partitions>,
    pub(crate) may_reshape: bool,
    pub(crate) may_keep_kinds: bool,
    known: BTreeMap<PartitionId, (Fate, Lifetime)>,
    /// The `released` marks of those that have one.
    released: BTreeMap<PartitionId, Offset>,
}

impl Liveness {
    pub(crate) fn new(partitions: Box<dyn Partitions>) -> Self {
        Self {
            partitions,
            may_reshape: false,
            may_keep_kinds: false,
            known: BTreeMap::new(),
            released: BTreeMap::new(),
        }
    }

    pub(crate) fn begin_pass(&mut self) {
        self.known.clear();
        self.released.clear();
        self.may_reshape = self.partitions.may_reshape();
        self.may_keep_kinds = self.partitions.may_keep_kinds();
    }

    pub(crate) fn len(&self) -> usize {
        self.known.len()
    }

    pub(crate) fn look_up(&mut self, ids: impl Iterator<Item = PartitionId>) {
        let mut unknown: Vec<PartitionId> = ids.filter(|id| !self.known.contains_key(id)).collect();
        if unknown.is_empty() {
            return;
        }
        unknown.sort_unstable();
        unknown.dedup();
        let found =
            self.partitions.fates(&unknown).into_iter().zip(self.partitions.lifetimes(&unknown));
        self.released.extend(self.partitions.released(&unknown));
        self.known.extend(unknown.into_iter().zip(found));
    }

    /// For a record that ends at `end`. Everything is needed of a partition that was not looked up.
    pub(crate) fn need(&self, log: LogId, partition: PartitionId, end: Offset) -> Need {
        match self.known.get(&partition) {
            Some((fate, _)) if fate.is_dead(log, end) => Need::Nothing,
            Some((_, lifetime)) if self.may_reshape && end <= lifetime.payloads_start => Need::Ids,
            _ => Need::Payload,
        }
    }

    pub(crate) fn need_of(&self, log: LogId, record: &QidxRecord) -> Need {
        self.need(log, record.partition, record.end)
    }

    pub(crate) fn lifetime(&self, partition: PartitionId) -> Lifetime {
        self.known.get(&partition).map_or_else(Lifetime::default, |(_, lifetime)| *lifetime)
    }

    /// The offset below which compaction has released a partition's gaps.
    pub(crate) fn released(&self, partition: PartitionId) -> Offset {
        self.released.get(&partition).copied().unwrap_or_default()
    }

    /// The gaps in a range whose bytes may be reclaimed, at most `max`.
    pub(crate) fn released_gaps(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        max: usize,
    ) -> Vec<Range<Offset>> {
        let end = offsets.end.min(self.released(id));
        if offsets.start < end {
            self.partitions.gaps(id, offsets.start..end, max)
        } else {
            Vec::new()
        }
    }

    /// The share of a record's bytes that such gaps have by their number. It is all of them only if no message remains.
    pub(crate) fn gap_bytes(&self, record: &QidxRecord) -> u64 {
        let gaps = self.released_gaps(record.partition, record.base..record.end, usize::MAX);
        let count: u64 = gaps.iter().map(|gap| gap.end.0 - gap.start.0).sum();
        u64::from(record.len) * count / u64::from(record.hash_count().max(1))
    }

    /// The bytes of a record that a rewrite keeps, gaps included.
    pub(crate) fn kept_bytes(&self, log: LogId, record: &QidxRecord) -> u64 {
        match self.need_of(log, record) {
            Need::Nothing => 0,
            Need::Ids => {
                queen_record::stripped::record_len(record.hash_count()).min(record.len.into())
            }
            Need::Payload => record.len.into(),
        }
    }
}
