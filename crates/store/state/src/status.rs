//! What has become of a message for one consumer group.

use queen_model::PassReason;
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::catalog::{Group, Queue};
use crate::group_log::Skip;
use crate::tables::State;

/// The status of a message, for one group or for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// It is waiting to be delivered.
    Pending,
    /// A consumer has it under a live lease.
    Processing,
    /// It was acknowledged as completed, or committed on delivery.
    Completed,
    /// It has a dead letter.
    DeadLetter,
    /// Its dead letter was replayed as another message.
    Replayed,
    /// Its dead letter was deleted.
    Purged,
    /// It ran out of retries in a queue without dead letters.
    Dropped,
    /// It is not delivered.
    Skipped,
    /// The cursor is past it, and the reason is not stored.
    Unknown,
    /// It was cancelled.
    Cancelled,
}

/// Why a message is not delivered to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipReason {
    /// The group started after it.
    BeforeStart,
    /// A seek moved the group past it.
    Seek,
    /// A newer message was delivered in its place.
    Conflated,
    /// It is a replay for another group.
    OtherGroup,
    /// It does not match the group's filter.
    Filtered,
}

impl SkipReason {
    /// The name in responses.
    pub fn code(self) -> &'static str {
        match self {
            Self::BeforeStart => "before_start",
            Self::Seek => "seek",
            Self::Conflated => "conflated",
            Self::OtherGroup => "other_group",
            Self::Filtered => "filtered",
        }
    }
}

impl State {
    /// The status of a retained message for a group whose last consumed offset is `done`, and the reason if it is skipped.
    pub fn delivery_status(
        &self,
        (queue, id): (&Queue, PartitionId),
        (group, done): (&Group, i64),
        (offset, created): (Offset, Micros),
        now: Micros,
    ) -> (DeliveryStatus, Option<SkipReason>) {
        let skipped = |reason| (DeliveryStatus::Skipped, Some(reason));
        let (position, cursor) = (offset.0.cast_signed(), self.cursor(id, group.number));
        let log = self.partition(id).map(|row| self.group_log(&group.name, (id, row)));
        let is_superseded = self.progress.is_superseded_copy(id, offset)
            && log.is_some_and(|log| group.conflates_in(log.row));
        let is_addressed = self.progress.addressee(id, offset).is_some_and(|to| *to != *group.name);
        let skip = log.and_then(|log| log.skip(offset)).map(|(_, skip)| skip);
        let is_settled = position <= done
            || skip == Some(Skip::Settled)
            || log.is_some_and(|log| log.is_between_spans(offset));
        let is_cancelled = self.removals.settled_by(id, offset);
        let is_cancelled =
            is_cancelled.is_some_and(|by| !(is_settled && by.contains(&group.number)));
        match skip {
            _ if is_addressed => return skipped(SkipReason::OtherGroup),
            _ if is_cancelled => return (DeliveryStatus::Cancelled, None),
            Some(Skip::Superseded | Skip::Filtered) if is_superseded => {
                return skipped(SkipReason::Conflated);
            }
            Some(Skip::Filtered) => return skipped(SkipReason::Filtered),
            _ => {}
        }
        if !is_settled {
            let lease =
                self.cursor_at(id, group.number, offset).and_then(|cursor| cursor.live_lease(now));
            let is_leased = lease.is_some_and(|lease| {
                offset == lease.batch_end || (offset < lease.batch_end && !lease.conflated)
            });
            return (
                if is_leased { DeliveryStatus::Processing } else { DeliveryStatus::Pending },
                None,
            );
        }
        if queue.letters().at(id, position..=position).any(|letter| letter.group == group.number) {
            return (DeliveryStatus::DeadLetter, None);
        }
        let Some(cursor) = cursor else { return skipped(SkipReason::BeforeStart) };
        let frontier =
            self.progress.spans(id, group.number).map_or(Offset(0), crate::Spans::frontier);
        let is_ahead = position > done && offset >= frontier;
        let ranges = match self.progress.ahead(id, group.number).filter(|_| is_ahead) {
            Some(ahead) => &ahead.settled,
            None => self.progress.passed(id, group.number),
        };
        let range = ranges.get(ranges.partition_point(|range| range.last < offset));
        match range.filter(|range| range.first <= offset).map(|range| range.reason) {
            Some(PassReason::BeforeStart) => skipped(SkipReason::BeforeStart),
            Some(PassReason::Seek) => skipped(SkipReason::Seek),
            Some(PassReason::Conflated) => skipped(SkipReason::Conflated),
            Some(PassReason::Dropped) => (DeliveryStatus::Dropped, None),
            Some(PassReason::Replayed) => (DeliveryStatus::Replayed, None),
            Some(PassReason::Purged) => (DeliveryStatus::Purged, None),
            Some(_) => (DeliveryStatus::Unknown, None),
            // Cursors from before cluster version 8 have no ranges, but their count shows that they did not come this way.
            None if ranges.is_empty()
                && group
                    .start_time()
                    .is_some_and(|start| created < start && start <= cursor.created)
                && log.is_some_and(|log| {
                    log.count(Offset(offset.0 + 1)..cursor.wanted()) >= cursor.consumed
                }) =>
            {
                skipped(SkipReason::BeforeStart)
            }
            None => (DeliveryStatus::Completed, None),
        }
    }
}
