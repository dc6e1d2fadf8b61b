//! The last batches of each idempotent producer in each partition.
//!
//! They reveal gaps and old epochs. Repeated batches do not depend on them, because the log recognizes those by their
//! transaction IDs: an unknown producer may therefore start at any sequence number.

use std::collections::{BTreeMap, VecDeque};

use kafka_protocol::ResponseError as Code;
use queen_kafka_wire::batch::Sequence;

/// A producer has at most this many batches in flight.
const BATCHES_KEPT: usize = 5;

/// How a batch relates to those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// It is the next one.
    Next,
    /// It was seen before. The base offset is `None` until [`Sequences::confirm`] has recorded it.
    Repeated(Option<i64>),
}

#[derive(Debug)]
struct Stream {
    epoch: i16,
    next: i32,
    /// The first sequence number, the record count and the base offset.
    batches: VecDeque<(i32, u32, Option<i64>)>,
    used: u64,
}

/// The streams by key, which is a partition and a producer ID.
#[derive(Debug)]
pub struct Sequences<K> {
    streams: BTreeMap<K, Stream>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    limit: usize,
}

impl<K: Ord + Clone> Sequences<K> {
    /// Remembers `limit` streams, and then forgets the least recently used one.
    pub fn new(limit: usize) -> Self {
        Self { streams: BTreeMap::new(), by_use: BTreeMap::new(), uses: 0, limit }
    }

    /// Notes a batch that may be rejected later. If it is, the batches in flight behind it are then seen as a gap.
    ///
    /// # Errors
    /// The epoch is older than the last one.
    pub fn announce(&mut self, key: &K, sequence: Sequence) -> Result<(), Code> {
        self.stream(key, sequence).map(drop)
    }

    fn stream(&mut self, key: &K, sequence: Sequence) -> Result<&mut Stream, Code> {
        if self.streams.len() >= self.limit
            && !self.streams.contains_key(key)
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.streams.remove(&oldest);
        }
        let Sequence { epoch, first, .. } = sequence;
        let new = || Stream { epoch, next: first, batches: VecDeque::new(), used: 0 };
        let stream = self.streams.entry(key.clone()).or_insert_with(new);
        self.uses += 1;
        self.by_use.remove(&std::mem::replace(&mut stream.used, self.uses));
        self.by_use.insert(self.uses, key.clone());
        if epoch < stream.epoch {
            return Err(Code::InvalidProducerEpoch);
        }
        if epoch > stream.epoch {
            (stream.epoch, stream.next, stream.batches) = (epoch, 0, VecDeque::new());
        }
        Ok(stream)
    }

    /// Checks a batch of `count` records.
    ///
    /// # Errors
    /// The epoch is old, or the batch neither follows the last one nor repeats a recent one.
    pub fn check(&mut self, key: &K, sequence: Sequence, count: u32) -> Result<Order, Code> {
        let stream = self.stream(key, sequence)?;
        let seen =
            stream.batches.iter().find(|batch| (batch.0, batch.1) == (sequence.first, count));
        if let Some((.., offset)) = seen {
            return Ok(Order::Repeated(*offset));
        }
        if sequence.first != stream.next {
            return Err(Code::OutOfOrderSequenceNumber);
        }
        Ok(Order::Next)
    }

    /// Checks a batch, and records it if it is the next one.
    ///
    /// # Errors
    /// As [`Sequences::check`].
    pub fn accept(&mut self, key: &K, sequence: Sequence, count: u32) -> Result<Order, Code> {
        let order = self.check(key, sequence, count)?;
        if let (Order::Next, Some(stream)) = (order, self.streams.get_mut(key)) {
            if stream.batches.len() == BATCHES_KEPT {
                stream.batches.pop_front();
            }
            stream.batches.push_back((sequence.first, count, None));
            stream.next = sequence.at(count);
        }
        Ok(order)
    }

    /// Records where an accepted batch was stored.
    pub fn confirm(&mut self, key: &K, sequence: Sequence, offset: i64) {
        let stream = self.streams.get_mut(key).filter(|stream| stream.epoch == sequence.epoch);
        let mut batches = stream.into_iter().flat_map(|stream| &mut stream.batches);
        if let Some(batch) = batches.find(|batch| batch.0 == sequence.first) {
            batch.2 = Some(offset);
        }
    }

    /// Expects an accepted batch again, because it was certainly not stored.
    pub fn rewind(&mut self, key: &K, sequence: Sequence) {
        let Some(stream) = self.streams.get_mut(key).filter(|it| it.epoch == sequence.epoch) else {
            return;
        };
        let position = stream.batches.iter().position(|batch| batch.0 == sequence.first);
        stream.batches.truncate(position.unwrap_or(0));
        stream.next = sequence.first;
    }

    /// The streams in a range of keys, each with its epoch and its last sequence number.
    pub fn streams(
        &self,
        keys: std::ops::RangeInclusive<K>,
    ) -> impl Iterator<Item = (&K, i16, i32)> {
        self.streams.range(keys).map(|(key, stream)| (key, stream.epoch, stream.next - 1))
    }

    /// Makes a producer unknown again, after a write that failed or whose outcome is unknown.
    pub fn forget(&mut self, key: &K) {
        if let Some(stream) = self.streams.remove(key) {
            self.by_use.remove(&stream.used);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(epoch: i16, first: i32) -> Sequence {
        Sequence { producer: 1, epoch, first }
    }

    #[test]
    fn repeats_gaps_and_epochs_are_told_apart() {
        let mut known = Sequences::new(8);
        assert_eq!(known.accept(&0, at(1, i32::MAX - 1), 3), Ok(Order::Next));
        assert_eq!(known.accept(&0, at(1, i32::MAX - 1), 3), Ok(Order::Repeated(None)));
        known.confirm(&0, at(1, i32::MAX - 1), 40);
        assert_eq!(known.accept(&0, at(1, 2), 1), Err(Code::OutOfOrderSequenceNumber));
        assert_eq!(known.accept(&0, at(1, 1), 1), Ok(Order::Next));
        assert_eq!(known.accept(&0, at(1, i32::MAX - 1), 3), Ok(Order::Repeated(Some(40))));
        assert_eq!(known.accept(&0, at(0, 2), 1), Err(Code::InvalidProducerEpoch));
        assert_eq!(known.accept(&0, at(2, 2), 1), Err(Code::OutOfOrderSequenceNumber));
        assert_eq!(known.accept(&0, at(2, 0), 1), Ok(Order::Next));
    }

    #[test]
    fn a_batch_behind_a_rejected_first_one_is_a_gap() {
        let mut known = Sequences::new(8);
        known.announce(&0, at(0, 0)).unwrap();
        assert_eq!(known.accept(&0, at(0, 10), 1), Err(Code::OutOfOrderSequenceNumber));
        assert_eq!(known.accept(&0, at(0, 0), 10), Ok(Order::Next));
        known.rewind(&0, at(0, 0));
        assert_eq!(known.accept(&0, at(0, 10), 1), Err(Code::OutOfOrderSequenceNumber));
        known.forget(&0);
        assert_eq!(known.accept(&0, at(0, 10), 1), Ok(Order::Next));
    }

    #[test]
    fn the_least_recently_used_stream_is_forgotten() {
        let mut known = Sequences::new(2);
        for key in [1, 2, 1, 3] {
            known.accept(&key, at(0, 0), 1).unwrap();
        }
        assert!(known.streams.keys().eq(&[1, 3]) && known.by_use.len() == 2);
    }
}
