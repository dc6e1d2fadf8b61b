//! Visits the partitions of one customer key, in a time that does not depend on the other keys.
//!
//! The state finds a partition only by its whole name. So the first such walk over a queue sorts its
//! partitions into buckets by key, which takes about 12 bytes for each. A later walk adds only those
//! that have been created since, because their numbers ascend.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::Mutex;
use queen_record::hash::checksum;
use queen_record::ids::PartitionId;
use queen_state::QueueNumber;

use crate::Views;
use crate::walk::{self, At, Target, Walked};

/// The partitions for each bucket of a new index.
const BUCKET_LEN: u64 = 8;
/// An index is built again once its queue has grown or shrunk by this factor.
const DRIFT_MAX: u64 = 4;
/// The partitions that are visited under one hold of the state's lock.
const PER_HOLD: usize = 64;

/// The index of each queue that has been walked by key.
#[derive(Default)]
pub(crate) struct KeyIndexes(Mutex<BTreeMap<QueueNumber, Arc<Mutex<Index>>>>);

#[derive(Default)]
struct Index {
    separator: String,
    /// Each is ascending, and can have partitions that no longer exist.
    buckets: Vec<Vec<PartitionId>>,
    len: u64,
    /// The partitions from this one on have not been added.
    next: PartitionId,
}

impl KeyIndexes {
    fn of(&self, views: &Views, queue: QueueNumber) -> Arc<Mutex<Index>> {
        let mut all = self.0.lock();
        if !all.contains_key(&queue) {
            let state = views.state.read();
            all.retain(|number, _| state.queue_by_number(*number).is_some());
        }
        all.entry(queue).or_default().clone()
    }
}

impl Index {
    fn bucket(&mut self, key: &str) -> Option<&mut Vec<PartitionId>> {
        let at = checksum(key.as_bytes()).checked_rem(self.buckets.len() as u64)?;
        self.buckets.get_mut(usize::try_from(at).ok()?)
    }

    /// Adds the partitions that are new. Returns how many it has visited.
    fn update(&mut self, views: &Views, target: &Target, separator: &str) -> u64 {
        let count =
            target.queue(&views.state.read()).map_or(0, queen_state::Queue::partition_count);
        let wanted = count / BUCKET_LEN + 1;
        let is_crowded = wanted > DRIFT_MAX * self.buckets.len() as u64;
        let is_stale = self.len > DRIFT_MAX * wanted * BUCKET_LEN;
        if is_crowded || is_stale || self.separator != separator {
            let buckets = (0..wanted).map(|_| Vec::new()).collect();
            *self = Self { separator: separator.to_owned(), buckets, ..Self::default() };
        }
        let (mut from, before) = (self.next, self.len);
        let mut add = |at: At<'_>| {
            let key = at.name().split_once(separator).map_or(at.name(), |(key, _)| key);
            if let Some(bucket) = self.bucket(key) {
                bucket.push(at.id);
            }
            (self.len, self.next) = (self.len + 1, PartitionId(at.id.0 + 1));
            ControlFlow::Continue(())
        };
        while let Walked::Paused(next) = walk::hold(views, target, from, usize::MAX, &mut add) {
            from = next;
        }
        self.len - before
    }

    /// The next partitions that may have this key.
    fn candidates(&mut self, key: &str, from: PartitionId) -> Vec<PartitionId> {
        let bucket = self.bucket(key).map(|it| it.as_slice()).unwrap_or_default();
        let first = bucket.partition_point(|id| *id < from);
        bucket.iter().skip(first).take(PER_HOLD).copied().collect()
    }
}

/// Visits the partitions of a key from `from` on, in the order they were made, until the visitor
/// stops. It also visits a few of other keys. Returns the number of partitions that it has read.
pub fn visit(
    views: &Views,
    target: &Target,
    (key, separator): (&str, &str),
    mut from: PartitionId,
    visitor: &mut impl FnMut(At<'_>) -> ControlFlow<()>,
) -> u64 {
    let (index, mut read) = (views.key_indexes.of(views, target.number()), 0);
    loop {
        let ids = {
            let mut index = index.lock();
            read += index.update(views, target, separator);
            index.candidates(key, from)
        };
        let state = views.state.read();
        let Some(queue) = target.queue(&state) else { return read };
        for (id, row) in ids.iter().filter_map(|id| Some((*id, state.partition(*id)?))) {
            read += 1;
            if visitor(At { state: &state, queue, id, row }).is_break() {
                return read;
            }
        }
        match ids.last() {
            Some(last) if ids.len() == PER_HOLD => from = PartitionId(last.0 + 1),
            _ => return read,
        }
    }
}
