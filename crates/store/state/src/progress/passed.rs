//! The messages that a cursor has passed although its group did not complete them, as ranges of offsets.
//!
//! A cursor that has any has a row in the `cursors` table under `partition u64 | group u32 | 1`. The ranges ascend, do not
//! overlap, and lie between the oldest retained message and the cursor, or its frontier if it has spans.
//! Beyond a limit, the oldest merge into one of unknown reason.

use std::num::NonZeroU32;

use queen_model::{PassReason, PassedRange};
use queen_record::ids::{Offset, PartitionId};

use super::{CursorAt, GroupProgress};
use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey};
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};

/// The ranges of one cursor. A line has more, by its width.
const RANGES_MAX: usize = 64;
/// The same for a conflating group, which can add a range with every delivery in every partition.
const CONFLATED_RANGES_MAX: usize = 8;

const KEY_SUFFIX: u8 = 1;

pub(crate) fn key(id: PartitionId, group: GroupNumber) -> Vec<u8> {
    key_with(id, group, KEY_SUFFIX)
}

/// The key of a row that belongs to a cursor. `suffix` tells its kind.
pub(crate) fn key_with(id: PartitionId, group: GroupNumber, suffix: u8) -> Vec<u8> {
    let mut key = rows::key_partition(id, &rows::key_u32(group.0.get(), None));
    key.push(suffix);
    key
}

/// Whether a key of the `cursors` table belongs to such a row.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.get(12..) == Some(&[KEY_SUFFIX])
}

pub(crate) fn row(ranges: &[PassedRange]) -> Vec<u8> {
    let mut row = vec![VERSION];
    put_ranges(ranges, &mut row);
    row
}

pub(crate) fn put_ranges(ranges: &[PassedRange], row: &mut Vec<u8>) {
    for range in ranges {
        row.put_number(range.first.0);
        row.put_number(range.last.0);
        row.push(range.reason as u8);
    }
}

type Row = ((PartitionId, GroupNumber), Vec<PassedRange>);

pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<Row, RowError> {
    Ok((split_key(key)?, take_ranges(TakeRow::versioned(row)?)?))
}

fn invalid(what: &str) -> RowError {
    RowError(format!("a row of passed messages has an invalid {what}"))
}

pub(crate) fn split_key(key: &[u8]) -> Result<(PartitionId, GroupNumber), RowError> {
    let (id, rest) = rows::split_partition(key)?;
    let group = NonZeroU32::new(rows::split_u32(rest)?.0).ok_or_else(|| invalid("group"))?;
    Ok((id, GroupNumber(group)))
}

pub(crate) fn take_ranges(mut take: TakeRow<'_>) -> Result<Vec<PassedRange>, RowError> {
    let mut ranges = Vec::new();
    while !take.is_empty() {
        let (first, last) = (take.narrow::<i64>("an offset")?, take.narrow("an offset")?);
        let reason = PassReason::numbered(take.byte()?).ok_or_else(|| invalid("reason"))?;
        ranges.push(PassedRange::between(first - 1, last, reason).ok_or_else(|| invalid("range"))?);
    }
    Ok(ranges)
}

/// The part of a range above the position `after` and up to `last`.
fn clip(range: &PassedRange, after: i64, last: i64) -> Option<PassedRange> {
    let after = after.max(range.first.0.cast_signed() - 1);
    PassedRange::between(after, last.min(range.last.0.cast_signed()), range.reason)
}

/// Puts `new` in place of whatever it overlaps, in a partition of this width.
fn insert(ranges: &mut Vec<PassedRange>, new: PassedRange, width: u32) {
    let from = ranges.partition_point(|old| old.last.0 + 1 < new.first.0);
    let to = ranges.partition_point(|old| old.first.0 <= new.last.0 + 1);
    let near = ranges.get(from..to).unwrap_or_default();
    let below = near.iter().filter_map(|old| clip(old, -1, new.first.0.cast_signed() - 1));
    let above = near.iter().filter_map(|old| clip(old, new.last.0.cast_signed(), i64::MAX));
    let mut joined: Vec<PassedRange> = below.chain([new]).chain(above).collect();
    joined.dedup_by(|next, kept| {
        let continues = kept.reason == next.reason && kept.last.0 + 1 == next.first.0;
        if continues {
            kept.last = next.last;
        }
        continues
    });
    ranges.splice(from..to, joined);
    let max = if new.reason == PassReason::Conflated {
        CONFLATED_RANGES_MAX
    } else {
        RANGES_MAX * width as usize
    };
    let first = ranges.first().map_or(new.first, |oldest| oldest.first);
    if ranges.drain(..ranges.len().saturating_sub(max)).count() > 0
        && let Some(merged) = ranges.first_mut()
    {
        (merged.first, merged.reason) = (first, PassReason::Unknown);
    }
    if ranges.len() <= RANGES_MAX {
        ranges.shrink_to_fit();
    }
}

impl GroupProgress {
    /// The retained messages that a group's cursor has passed without completing them, ascending. Dead letters that still exist
    /// and messages for other groups are not listed, nor is anything from before cluster version 8.
    pub fn passed(&self, id: PartitionId, group: GroupNumber) -> &[PassedRange] {
        self.passed.get(&(id, group)).map_or(&[], |ranges| ranges)
    }

    /// Records the part of a range that the cursor has passed, if there is a cursor.
    pub(crate) fn add_passed(
        &mut self,
        changes: &mut Changes,
        at: CursorAt<'_>,
        range: &PassedRange,
    ) {
        let CursorAt { id, row, group } = at;
        let Some(last) = self.frontier(at).map(|it| it.0.cast_signed() - 1) else { return };
        if let Some(range) = clip(range, row.log_start().0.cast_signed() - 1, last) {
            changes.touch(&RowKey::Passed(id, group), self);
            insert(self.passed.entry((id, group)).or_default(), range, row.traits().width());
        }
    }

    /// Forgets what lies above a cursor that has moved back, or everything for a position of -1.
    pub(crate) fn drop_passed_above(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
        committed: i64,
    ) {
        let ranges = self.passed(id, group);
        if ranges.last().is_some_and(|range| range.last.0.cast_signed() > committed) {
            let kept = ranges.iter().filter_map(|range| clip(range, -1, committed)).collect();
            self.set_passed(changes, (id, group), kept);
        }
    }

    /// Forgets the messages that retention has removed.
    pub(crate) fn drop_passed_below(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        start: Offset,
    ) {
        let groups = (id, GroupNumber(NonZeroU32::MIN))..=(id, GroupNumber(NonZeroU32::MAX));
        let is_affected =
            |ranges: &[PassedRange]| ranges.first().is_some_and(|range| range.first < start);
        let affected = self.passed.range(groups).filter(|(_, ranges)| is_affected(ranges));
        for key in affected.map(|(key, _)| *key).collect::<Vec<_>>() {
            let ranges = self.passed(id, key.1).iter();
            let kept = ranges.filter_map(|range| clip(range, start.0.cast_signed() - 1, i64::MAX));
            self.set_passed(changes, key, kept.collect());
        }
    }

    fn set_passed(
        &mut self,
        changes: &mut Changes,
        key: (PartitionId, GroupNumber),
        mut ranges: Vec<PassedRange>,
    ) {
        changes.touch(&RowKey::Passed(key.0, key.1), self);
        if ranges.is_empty() {
            self.passed.remove(&key);
        } else {
            ranges.shrink_to_fit();
            self.passed.insert(key, ranges);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(ranges: &[PassedRange], new: PassedRange, width: u32) -> Vec<PassedRange> {
        let mut ranges = ranges.to_vec();
        insert(&mut ranges, new, width);
        ranges
    }

    fn reason_at(ranges: &[PassedRange], offset: u64) -> Option<PassReason> {
        let covers = |range: &&PassedRange| (range.first.0..=range.last.0).contains(&offset);
        ranges.iter().find(covers).map(|range| range.reason)
    }

    #[test]
    fn a_range_replaces_what_it_overlaps_and_joins_its_neighbours() {
        let seek = |after, last| PassedRange::between(after, last, PassReason::Seek).unwrap();
        let purged = PassedRange::one(Offset(4), PassReason::Purged);
        let split = with(&[seek(-1, 9)], purged, 1);
        assert_eq!(split, [seek(-1, 3), purged, seek(4, 9)]);
        assert_eq!(with(&split, seek(2, 5), 1), [seek(-1, 9)]);
        let of = (PartitionId(7), GroupNumber(NonZeroU32::MIN));
        assert!(is_key(&key(of.0, of.1)));
        assert_eq!(from_row(&key(of.0, of.1), &row(&split)), Ok((of, split)));
    }

    #[test]
    fn the_oldest_ranges_become_unknown_and_never_completed() {
        for (reason, width, max) in [
            (PassReason::Dropped, 1, RANGES_MAX),
            (PassReason::Dropped, 2, 2 * RANGES_MAX),
            (PassReason::Conflated, 1, CONFLATED_RANGES_MAX),
        ] {
            let add = |ranges: Vec<_>, n: u64| {
                with(&ranges, PassedRange::one(Offset(2 * n), reason), width)
            };
            let ranges = (1..=200).fold(Vec::new(), add);
            assert_eq!(ranges.len(), max);
            assert!((1..=200).all(|n| reason_at(&ranges, 2 * n).is_some()));
            let found = [1, 2, 3, 399, 400].map(|offset| reason_at(&ranges, offset));
            let unknown = Some(PassReason::Unknown);
            assert_eq!(found, [None, unknown, unknown, None, Some(reason)]);
        }
    }
}
