//! The oldest message that somebody has not consumed, without asking the log about every partition.
//!
//! A partition's newest message is in the state, so a wanted message is never younger than that; and the state knows
//! the time of the newest and of the oldest message exactly. For the rest the log's index is asked, for a few
//! partitions only: those that were not written for longest, and those with the longest backlog. An answer is thus
//! never older than what it stands for, and a lag made of it never too long.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use queen_api::CallError;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId};
use queen_state::Partition;

use crate::Views;

/// Partitions of each kind that the log is asked about.
const ASKED_EACH: usize = 8;

/// A message, and the earliest time that it counts from.
type Wanted = (PartitionId, Offset, Option<Micros>);

/// What is known so far.
#[derive(Clone, Default)]
pub(crate) struct Oldest {
    at_most: Option<Micros>,
    stale: BinaryHeap<(Micros, Wanted)>,
    behind: BinaryHeap<Reverse<(u64, Wanted)>>,
}

impl Oldest {
    /// Adds a partition of which `wanted` and everything after it is not consumed.
    pub(crate) fn add(&mut self, id: PartitionId, wanted: Offset, row: &Partition) {
        self.add_since(id, wanted, row, None);
    }

    /// The same, where a message that is older than `since` counts from that time.
    pub(crate) fn add_since(
        &mut self,
        id: PartitionId,
        wanted: Offset,
        row: &Partition,
        since: Option<Micros>,
    ) {
        let wanted = wanted.max(row.log_start());
        if wanted >= row.next_offset() {
            return;
        }
        let known = since.filter(|since| *since >= row.last_created);
        let known = known.or_else(|| Some(not_before(row.time_of(wanted)?, since)));
        let at_most = known.unwrap_or(row.last_created);
        self.at_most = Some(self.at_most.map_or(at_most, |oldest| oldest.min(at_most)));
        if known.is_some() {
            return;
        }
        let message = (id, wanted, since);
        keep_least(&mut self.stale, (row.last_created, message));
        keep_least(&mut self.behind, Reverse((row.next_offset().0 - wanted.0, message)));
    }

    /// The oldest time; asks the log at most `lookups` times and takes off what it used.
    pub(crate) fn find(
        self,
        views: &Views,
        route: QueueId,
        lookups: &mut usize,
    ) -> Result<Option<Micros>, CallError> {
        let mut oldest = self.at_most;
        let stale = self.stale.into_iter().map(|(_, wanted)| wanted);
        let behind = self.behind.into_iter().map(|Reverse((_, wanted))| wanted);
        let asked: BTreeSet<Wanted> = stale.chain(behind).collect();
        for (id, wanted, since) in asked {
            let Some(left) = lookups.checked_sub(1) else { break };
            *lookups = left;
            if let Some(found) = ask(views, route, id, wanted)? {
                let found = not_before(found, since);
                oldest = Some(oldest.map_or(found, |oldest| oldest.min(found)));
            }
        }
        Ok(oldest)
    }
}

fn not_before(time: Micros, since: Option<Micros>) -> Micros {
    since.map_or(time, |since| since.max(time))
}

fn keep_least<T: Ord>(heap: &mut BinaryHeap<T>, item: T) {
    if heap.len() < ASKED_EACH {
        heap.push(item);
    } else if let Some(mut greatest) = heap.peek_mut().filter(|greatest| item < **greatest) {
        *greatest = item;
    }
}

/// The time of a message as the log's index has it.
pub(crate) fn ask(
    views: &Views,
    route: QueueId,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<Micros>, CallError> {
    let _fatal = queen_api::panic::fatal();
    let qlog = views.reader.qlog();
    let place = qlog.place_of(qlog.log_of(route, Some(id)), id, offset);
    Ok(place.map_err(|error| views.damaged_read(error))?.map(|place| place.created))
}

/// Whole seconds from `then` to `now`.
pub(crate) fn seconds_since(then: Micros, now: Micros) -> u64 {
    u64::try_from((now.0.saturating_sub(then.0)) / 1_000_000).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_is_whole_seconds_and_not_negative() {
        assert_eq!(seconds_since(Micros(1_000_000), Micros(3_999_999)), 2);
        assert_eq!(seconds_since(Micros(5), Micros(0)), 0);
        assert_eq!(
            seconds_since(Micros(i64::MIN), Micros(i64::MAX)),
            u64::try_from(i64::MAX / 1_000_000).unwrap()
        );
    }
}
