//! The partitions in which a cap has refused a batch of this connection (K2).
//!
//! The connection stays open for its other partitions. A *hold* refuses the batches behind the
//! refused one, with the same error. `OUT_OF_ORDER_SEQUENCE_NUMBER` would make librdkafka
//! stop every partition to raise its epoch, and fail its transaction.
//!
//! An idempotent producer's hold ends when the refused batches return in order. Without sequence
//! numbers a retry looks like a later batch, so such a hold ends only with its connection.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use queen_kafka_wire::batch::Sequence;
use queen_model::OpenTransactionId;
use queen_record::ids::QueueId;
use tokio::time::Instant;

use crate::lead::StreamKey;

/// For each connection. A further refusal closes it.
const HOLDS_MAX: usize = 4096;
/// An idempotent producer has at most this many batches in flight. If more follow a refused one
/// without its retry, the producer has given it up.
const BEHIND_MAX: u32 = 5;
/// A hold without a batch for this long closes the connection, so that it does not refuse a
/// producer that has stopped retrying. Clients wait up to a second between retries by default.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// What a hold needs to know of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchId {
    pub(crate) topic: QueueId,
    pub(crate) partition: i32,
    pub(crate) sequence: Option<Sequence>,
    pub(crate) count: u32,
}

/// A topic, a partition, and the producer ID if there is one.
type Key = (QueueId, i32, Option<i64>);

impl BatchId {
    fn key(self) -> Key {
        (self.topic, self.partition, self.sequence.map(|it| it.producer))
    }
}

/// Whether a batch may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// No refused batch is before it.
    Now,
    /// A refused batch must be stored first.
    Later,
    /// The same, but the producer no longer retries that batch. Close the connection.
    Abandoned,
    /// It has no sequence numbers to tell. Close the connection once the partition has room.
    Unknown,
    /// An earlier batch of its transaction has got a final error from a cap.
    Never,
}

/// The sequence numbers `next..end` of one epoch, which were refused and are not stored yet.
#[derive(Clone, Copy)]
struct Refused {
    epoch: i16,
    next: i32,
    end: i32,
    /// The batches that were refused for their order since `next` was last tried.
    behind: u32,
}

/// What ends a hold.
#[derive(Clone, Copy)]
enum Until {
    /// The refused batches return in order.
    Retried(Refused),
    /// Only the end of the connection.
    Closed,
    /// A batch of another transaction. That may leave a gap in the sequence numbers, because
    /// librdkafka keeps its epoch after a final error.
    Aborted(OpenTransactionId),
}

struct Hold {
    until: Until,
    used: Instant,
}

/// The holds of one connection. They do not depend on the leader's memory, which an election or
/// other producers can clear while batches are in flight.
#[derive(Default)]
pub(crate) struct Holds(BTreeMap<Key, Hold>);

/// Compares sequence numbers, which wrap to 0 after `i32::MAX`.
fn is_before(one: i32, other: i32) -> bool {
    (1..1 << 30).contains(&(other.wrapping_sub(one) & i32::MAX))
}

fn later(one: i32, other: i32) -> i32 {
    if is_before(one, other) { other } else { one }
}

impl Refused {
    /// `None` if the batch ends the hold.
    fn take_turn(&mut self, sequence: Sequence, count: u32) -> Option<Turn> {
        let end = sequence.at(count);
        match sequence.epoch.cmp(&self.epoch) {
            // The producer has given up the refused batches, or has renumbered them.
            Ordering::Greater => return None,
            Ordering::Equal if is_before(self.next, sequence.first) => {
                self.end = later(self.end, end);
            }
            Ordering::Equal => {
                self.next = later(self.next, end);
                self.behind = 0;
                return is_before(self.next, self.end).then_some(Turn::Now);
            }
            Ordering::Less => {}
        }
        self.behind += 1;
        Some(if self.behind > BEHIND_MAX { Turn::Abandoned } else { Turn::Later })
    }
}

impl Holds {
    /// Whether a producer has a hold in a partition.
    pub(crate) fn contains(&self, (topic, partition, producer): StreamKey) -> bool {
        self.0.contains_key(&(topic, partition, Some(producer)))
    }

    /// After [`Turn::Now`] the batch counts as stored, so that the next one can share its write.
    /// [`Holds::refuse`] takes that back.
    pub(crate) fn take_turn(
        &mut self,
        batch: BatchId,
        transaction: Option<OpenTransactionId>,
    ) -> Turn {
        let Some(hold) = self.0.get_mut(&batch.key()) else { return Turn::Now };
        hold.used = Instant::now();
        let turn = match (&mut hold.until, batch.sequence) {
            (Until::Retried(refused), Some(sequence)) => refused.take_turn(sequence, batch.count),
            (Until::Aborted(failed), _) => (transaction == Some(*failed)).then_some(Turn::Never),
            _ => Some(Turn::Unknown),
        };
        if turn.is_none() {
            self.0.remove(&batch.key());
        }
        turn.unwrap_or(Turn::Now)
    }

    /// Holds back the batches behind one that will be retried. Returns whether the hold is new, or
    /// `None` if there are too many.
    pub(crate) fn refuse(&mut self, batch: BatchId) -> Option<bool> {
        let Some(sequence) = batch.sequence else { return self.insert(batch, Until::Closed) };
        let (mut next, mut end) = (sequence.first, sequence.at(batch.count));
        if let Some(Until::Retried(earlier)) = self.0.get(&batch.key()).map(|hold| hold.until)
            && earlier.epoch == sequence.epoch
        {
            next = if is_before(earlier.next, next) { earlier.next } else { next };
            end = later(earlier.end, end);
        }
        self.insert(batch, Until::Retried(Refused { epoch: sequence.epoch, next, end, behind: 0 }))
    }

    /// Like [`Holds::refuse`], for a batch whose transaction must be aborted.
    pub(crate) fn fail(&mut self, batch: BatchId, transaction: OpenTransactionId) -> Option<bool> {
        self.insert(batch, Until::Aborted(transaction))
    }

    fn insert(&mut self, batch: BatchId, until: Until) -> Option<bool> {
        let has_room = self.0.len() < HOLDS_MAX || self.0.contains_key(&batch.key());
        has_room.then(|| self.0.insert(batch.key(), Hold { until, used: Instant::now() }).is_none())
    }

    /// When the connection must be closed, unless its holds get further batches.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.values().map(|hold| hold.used + IDLE_MAX).min()
    }
}

#[cfg(test)]
mod tests {
    use queen_record::hash::queue_id;
    use queen_record::ids::Tenant;

    use super::*;

    /// Ten records.
    fn batch(epoch: i16, first: i32) -> BatchId {
        let sequence = Some(Sequence { producer: 1, epoch, first });
        BatchId { topic: queue_id(Tenant::DEFAULT, "t"), partition: 0, sequence, count: 10 }
    }

    #[test]
    fn a_hold_lasts_until_every_refused_batch_has_returned_in_order() {
        let [first, second, third] = [i32::MAX - 14, i32::MAX - 4, 5].map(|it| batch(0, it));
        let mut holds = Holds::default();
        assert_eq!(holds.refuse(first), Some(true));
        assert_eq!([second, third].map(|it| holds.take_turn(it, None)), [Turn::Later; 2]);
        assert_eq!([first, second].map(|it| holds.take_turn(it, None)), [Turn::Now; 2]);
        assert_eq!(holds.refuse(second), Some(false));
        assert_eq!(holds.take_turn(third, None), Turn::Later);
        assert_eq!([second, third].map(|it| holds.take_turn(it, None)), [Turn::Now; 2]);
        assert_eq!(holds.deadline(), None);
    }

    #[test]
    fn only_a_newer_epoch_ends_a_hold() {
        let mut holds = Holds::default();
        holds.refuse(batch(1, 20));
        assert_eq!(holds.take_turn(batch(0, 20), None), Turn::Later);
        assert_eq!(holds.take_turn(batch(2, 0), None), Turn::Now);
        assert_eq!(holds.deadline(), None);
    }

    #[test]
    fn the_number_of_holds_is_bounded() {
        let mut holds = Holds::default();
        let mut refuse = |partition| holds.refuse(BatchId { partition, ..batch(0, 0) });
        assert_eq!((0..5000).map_while(&mut refuse).count(), HOLDS_MAX);
        assert_eq!(refuse(0), Some(false));
    }
}
