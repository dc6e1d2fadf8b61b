//! Cancelled messages. Each is a gap, so every reader skips it. This records why, for its status and for the holder of its lease.
//!
//! Each has a row in the `cursors` table under `partition u64 | 0 u32 | offset u64 | 8`. The value
//! lists the numbers of the groups that had settled it. The row is removed with the payload, which
//! outlasts a purge while a lease covers it.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use queen_model::Feature;
use queen_record::ids::{Offset, PartitionId};

use crate::addressed;
use crate::cursor::GroupNumber;
use crate::cut::RowKey;
use crate::partition::Partition;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

pub(crate) const KEY_SUFFIX: u8 = 8;

type Row = ((PartitionId, Offset), Box<[GroupNumber]>);

pub(crate) fn row(settled_by: &[GroupNumber]) -> Vec<u8> {
    let mut row = vec![VERSION];
    for group in settled_by {
        row.put_number(group.0.get().into());
    }
    row
}

pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<Row, RowError> {
    let (mut take, mut groups) = (TakeRow::versioned(row)?, Vec::new());
    while !take.is_empty() {
        let number = NonZeroU32::new(take.narrow("a group")?);
        groups
            .push(GroupNumber(number.ok_or_else(|| RowError("a group's number is 0".to_owned()))?));
    }
    Ok((addressed::split_key(key)?, groups.into()))
}

impl State {
    /// Whether a retained message was cancelled.
    pub fn is_cancelled(&self, id: PartitionId, offset: Offset) -> bool {
        self.cancelled_in(id, offset..Offset(offset.0.saturating_add(1))).next().is_some()
    }

    /// The cancelled messages in a range that are retained, ascending.
    pub fn cancelled_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = Offset> {
        let is_retained =
            move |offset: &Offset| self.partition(id).is_some_and(|it| *offset >= it.log_start());
        self.cancellations_in(id, offsets).filter(is_retained)
    }

    /// The same with those that a purge or retention has removed from under a lease.
    pub fn cancellations_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = Offset> {
        let keys = (id, offsets.start)..(id, offsets.end.max(offsets.start));
        self.cancelled.range(keys).map(|((_, offset), _)| *offset)
    }

    pub(crate) fn cancel(
        &mut self,
        id: PartitionId,
        offset: Offset,
        settled_by: &[Arc<str>],
    ) -> Result<(), String> {
        let row = self.partitions.get(id).filter(|row| offset < row.next_offset());
        let row = row.ok_or_else(|| format!("partition {id} has no offset {offset}"))?;
        // Retention may have removed it while the entry was in flight.
        if offset < self.cancellations_start(row) {
            return Ok(());
        }
        // A group's first cursor may follow in the same entry.
        let queue = row.queue;
        let groups: Result<_, _> =
            settled_by.iter().map(|name| self.group_number(queue, name)).collect();
        self.touch(&RowKey::Cancelled(id, offset));
        self.cancelled.insert((id, offset), groups?);
        self.add_gap(id, offset..Offset(offset.0 + 1));
        Ok(())
    }

    /// Call it before a cursor is put at `committed`.
    #[inline]
    pub(crate) fn rewind_cancelled(&mut self, id: PartitionId, group: GroupNumber, committed: i64) {
        if !self.cancelled.is_empty()
            && let Some(cursor) = self.cursor(id, group)
        {
            let end = self.spans(id, group).map_or(cursor.wanted(), crate::Spans::frontier);
            let first = Offset(committed.saturating_add(1).max(0).cast_unsigned());
            if first < end {
                self.unsettle_cancelled(id, group, first..end);
            }
        }
    }

    /// The group forgets how these messages ended. It never receives the cancelled ones again, so
    /// they would show as completed when its cursor passes them.
    pub(crate) fn unsettle_cancelled(
        &mut self,
        id: PartitionId,
        group: GroupNumber,
        offsets: Range<Offset>,
    ) {
        if !self.features().has(Feature::RewoundCancels) {
            return;
        }
        for offset in self.cancellations_in(id, offsets).collect::<Vec<_>>() {
            if let Some(by) = self.cancelled.get(&(id, offset)).filter(|by| by.contains(&group)) {
                let others = by.iter().copied().filter(|it| *it != group).collect();
                self.touch(&RowKey::Cancelled(id, offset));
                self.cancelled.insert((id, offset), others);
            }
        }
    }

    /// No cancellation is kept below this offset.
    pub(crate) fn cancellations_start(&self, row: &Partition) -> Offset {
        if self.features().has(Feature::LeasedCancels) { row.txns_start() } else { row.log_start() }
    }

    pub(crate) fn drop_cancelled_below(&mut self, id: PartitionId, end: Offset) {
        for offset in self.cancellations_in(id, Offset(0)..end).collect::<Vec<_>>() {
            self.touch(&RowKey::Cancelled(id, offset));
            self.cancelled.remove(&(id, offset));
        }
    }
}
