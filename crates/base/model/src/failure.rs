//! What a cursor records about the messages that have failed: a count for each, and the last error of the first.

use std::sync::Arc;

use queen_record::ids::{Micros, Offset};

/// Ranges that one cursor keeps. The counts of later messages are forgotten, which can only give them more retries.
const RANGES_MAX: usize = 32;

/// The failures of messages that a group has not completed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    /// The `failed` acks of each message.
    pub counts: FailureCounts,
    /// The last failure of the message that blocks the partition.
    pub last: Option<Failure>,
}

impl Failures {
    /// What remains once the group has reached `next`; `None` if nothing does.
    pub fn rest_from(&self, next: Offset) -> Option<Self> {
        let ranges = self.counts.0.iter().filter(|range| range.last >= next);
        let ranges = ranges.map(|range| FailedRange { first: range.first.max(next), ..*range });
        let last = self.last.clone().filter(|failure| failure.offset >= next);
        Some(Self { counts: FailureCounts(ranges.collect()), last })
            .filter(|rest| *rest != Self::default())
    }

    /// Those of the messages below `end`; `None` if there are none.
    pub fn before(&self, end: Offset) -> Option<Self> {
        let mut counts = FailureCounts::default();
        self.counts.copy_into(&mut counts, Offset(0), end);
        let last = self.last.clone().filter(|failure| failure.offset < end);
        Some(Self { counts, last }).filter(|front| *front != Self::default())
    }

    /// The last failure, if it is a `retry` without an error, or for lack of a handler. The kind of
    /// the ack is not stored, but one with `failed` would have been counted.
    pub fn request(&self) -> Option<&Failure> {
        self.last.as_ref().filter(|last| {
            last.lacks_handler
                || last.error.is_empty()
                    && last.attempt > self.counts.of(last.offset)
                    && !(last.is_held || last.waits_for_disk)
        })
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        let error = self.last.as_ref().map_or(0, |failure| failure.error.len());
        size_of::<Self>() + size_of_val(self.counts.ranges()) + error
    }
}

/// One failure of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is read alone")]
pub struct Failure {
    /// The message.
    pub offset: Offset,
    /// The delivery that failed, from 1.
    pub attempt: u32,
    /// When it was reported. Of requests for a wait in a row, this is the time of the first.
    pub at: Micros,
    /// The consumer's error text, possibly shortened; empty if it gave none.
    pub error: Arc<str>,
    /// Whether the partition delivers nothing to the group until it is unblocked.
    pub is_held: bool,
    /// Whether a cap or quota refused the job's writes. Never set with `is_held`. Needs
    /// cluster version 10.
    pub waits_for_room: bool,
    /// Whether the message is retried only because a full disk has kept it from being given up.
    /// Never set with the other two flags. Needs cluster version 12.
    pub waits_for_disk: bool,
    /// Whether the worker has no handler for the job's kind. `attempt` then counts those tries.
    /// Never set with another flag. Needs cluster version 14.
    pub lacks_handler: bool,
}

impl Failure {
    /// A failure that does not hold its partition.
    pub fn new(offset: Offset, attempt: u32, at: Micros, error: Arc<str>) -> Self {
        Self {
            offset,
            attempt,
            at,
            error,
            is_held: false,
            waits_for_room: false,
            waits_for_disk: false,
            lacks_handler: false,
        }
    }
}

/// Consecutive messages that have failed equally often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedRange {
    /// The first of them.
    pub first: Offset,
    /// The last of them.
    pub last: Offset,
    /// The `failed` acks of each.
    pub count: u32,
}

/// The number of `failed` acks by offset, as ascending ranges. A batch that fails as a whole takes one range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailureCounts(Vec<FailedRange>);

impl FailureCounts {
    /// The ranges, ascending.
    pub fn ranges(&self) -> &[FailedRange] {
        &self.0
    }

    /// Whether no message has a count.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The count of one message.
    pub fn of(&self, offset: Offset) -> u32 {
        let range = self.0.iter().find(|range| (range.first..=range.last).contains(&offset));
        range.map_or(0, |range| range.count)
    }

    /// Appends a range, which must lie behind all others.
    pub fn push(&mut self, first: Offset, last: Offset, count: u32) {
        let has_room = self.0.len() < RANGES_MAX;
        match self.0.last_mut() {
            Some(end) if end.count == count && end.last.0.checked_add(1) == Some(first.0) => {
                end.last = last;
            }
            _ if has_room => self.0.push(FailedRange { first, last, count }),
            _ => {}
        }
    }

    /// The counts with those of some messages replaced. The offsets must be strictly ascending.
    #[must_use]
    pub fn with(&self, changed: impl IntoIterator<Item = (Offset, u32)>) -> Self {
        let (mut merged, mut from) = (Self::default(), Offset(0));
        for (offset, count) in changed {
            self.copy_into(&mut merged, from, offset);
            merged.push(offset, offset, count);
            from = Offset(offset.0 + 1);
        }
        self.copy_into(&mut merged, from, Offset(u64::MAX));
        merged
    }

    /// Appends the counts of `from..to`.
    fn copy_into(&self, other: &mut Self, from: Offset, to: Offset) {
        for range in
            self.0.iter().filter(|range| from < to && range.last >= from && range.first < to)
        {
            other.push(range.first.max(from), range.last.min(Offset(to.0 - 1)), range.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(counts: &FailureCounts, offsets: impl IntoIterator<Item = u64>) -> FailureCounts {
        counts.with(offsets.into_iter().map(Offset).map(|offset| (offset, counts.of(offset) + 1)))
    }

    fn listed(counts: &FailureCounts) -> Vec<u32> {
        (0..8).map(|offset| counts.of(Offset(offset))).collect()
    }

    #[test]
    fn each_message_keeps_its_own_count() {
        let counts = failed(&FailureCounts::default(), 0..6);
        assert_eq!(counts.ranges().len(), 1);
        let counts = failed(&counts, [0, 3, 7]);
        assert_eq!(listed(&counts), [2, 1, 1, 2, 1, 1, 0, 1]);
        let failures = Failures { counts, last: None };
        assert_eq!(
            listed(&failures.rest_from(Offset(2)).unwrap().counts),
            [0, 0, 1, 2, 1, 1, 0, 1]
        );
        assert_eq!(failures.rest_from(Offset(8)), None);
    }

    #[test]
    fn beyond_the_limit_the_last_messages_are_forgotten() {
        let counts = failed(&FailureCounts::default(), (0..10_000).step_by(2));
        assert_eq!(counts.ranges().len(), RANGES_MAX);
        assert_eq!((listed(&counts), counts.of(Offset(9998))), (vec![1, 0, 1, 0, 1, 0, 1, 0], 0));
    }
}
