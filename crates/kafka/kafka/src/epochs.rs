//! Leader epochs, by which a consumer notices that the offsets it has read now mean other records.
//!
//! Raft never takes back what a consumer has read, so an election needs no new epoch. A truncation does, and so does a topic that is
//! created again: consumers keep their position when only the topic ID changes. Both kinds of epoch are derived from the time, so a
//! restored history does not repeat one that was lost.

use queen_api::OffsetQuery;
use queen_kafka_wire::request::Commit;
use queen_record::ids::Micros;

use crate::call::Call;
use crate::error::{Code, Failure};
use crate::response::signed;

/// Those of one topic. They wrap around at 2^31, so they are compared by their distance from the first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Epochs {
    /// The creation time in tenths of a second.
    first: i64,
    /// The distance of each later one, and the time of its truncation. The distance is the topic's age in seconds, which stays below
    /// the first epoch of any later topic.
    later: Vec<(i64, Micros)>,
}

fn wrapped(epoch: i64) -> i32 {
    i32::try_from(epoch & i64::from(i32::MAX)).unwrap_or(0)
}

impl Epochs {
    pub(crate) fn new(created: Micros, truncations: &[Micros]) -> Self {
        let mut distance = 0;
        let later = truncations.iter().filter(|time| **time > created).map(|time| {
            distance = ((time.0 - created.0) / 1_000_000).max(distance) + 1;
            (distance, *time)
        });
        Self { first: created.0 / 100_000, later: later.collect() }
    }

    pub(crate) fn current(&self) -> i32 {
        wrapped(self.first + self.later.last().map_or(0, |(distance, _)| *distance))
    }

    /// The last epoch up to `epoch`, and the truncation that ended it. `None` for the current one, and for one of another topic.
    fn ended(&self, epoch: i32) -> Option<(i32, Micros)> {
        let distance = i64::from(wrapped(i64::from(epoch) - self.first));
        let (before, after) =
            self.later.split_at(self.later.partition_point(|it| it.0 <= distance));
        let (_, time) = after.first().filter(|_| epoch >= 0)?;
        Some((wrapped(self.first + before.last().map_or(0, |it| it.0)), *time))
    }
}

/// If a truncation has ended `epoch`: the last epoch up to it, and its end offset in the partition. The end may be above the true one
/// by offsets that have no records.
pub(crate) async fn end_of(
    call: &Call<'_>,
    (topic, index): (&str, i32),
    epochs: &Epochs,
    epoch: i32,
) -> Result<Option<(i32, u64)>, Code> {
    let Some((epoch, at)) = epochs.ended(epoch) else { return Ok(None) };
    // It is read first, so that it includes no record that the lookup has missed.
    let stable = call
        .api
        .topics
        .numbered_readable(call.tenant, topic, &[(index, 0)])
        .pop()
        .unwrap_or_default()
        .stable_end;
    let query = OffsetQuery { queue: topic.to_owned(), partition: index.to_string(), at };
    let found = call
        .api
        .browse
        .offsets(call.tenant, vec![query])
        .await
        .map_err(|error| Failure::from(error).code)?;
    Ok(Some((epoch, found.first().and_then(|it| it.found).map_or(stable, |(offset, _)| offset))))
}

/// Lowers the offsets of a commit that lie beyond the end of their epoch. The group's next consumer would otherwise skip the records
/// that have reused them.
pub(crate) async fn truncate_commit(
    call: &Call<'_>,
    commit: &mut Commit,
    epochs: &[i32],
) -> Result<(), Code> {
    if epochs.is_empty() || call.api.topics.history().truncations.is_empty() {
        return Ok(());
    }
    let mut epochs = epochs.iter();
    for asked in &mut commit.topics {
        // The commit reports a topic that cannot be found.
        let known = call.topic(&asked.name).map(|topic| topic.epochs).unwrap_or_default();
        for (offset, epoch) in asked.partitions.iter_mut().zip(&mut epochs) {
            if let Some((_, end)) =
                end_of(call, (&asked.name, offset.index), &known, *epoch).await?
            {
                offset.offset = offset.offset.min(signed(end));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_of_a_lost_history_ends_at_the_next_truncation_even_after_a_wrap() {
        for first in [1000, i64::from(i32::MAX) - 5] {
            let at = |seconds: i64| Micros(first * 100_000 + seconds * 1_000_000);
            let current = |times: &[Micros]| Epochs::new(at(0), times).current();
            let epochs = Epochs::new(at(0), &[at(-1), at(10), Micros(at(10).0 + 1), at(30)]);
            let (created, second) = (current(&[]), current(&[at(10), at(10)]));
            assert_eq!(epochs.ended(created), Some((created, at(10))));
            assert_eq!(epochs.ended(current(&[at(20)])), Some((second, at(30))));
            assert_ne!(second, current(&[at(10)]));
            assert_eq!(
                [epochs.current(), created - 1, -1].map(|epoch| epochs.ended(epoch)),
                [None; 3]
            );
        }
    }
}
