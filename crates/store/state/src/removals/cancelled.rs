//! Cancelled messages. Each is a gap, so every reader skips it. This records why, for its status and for the holder of its lease.
//!
//! Each has a row in the `cursors` table under `partition u64 | 0 u32 | offset u64 | 8`. The value
//! lists the numbers of the groups that had settled it. The row is removed with the message's hash.
//! Below cluster version 15 it was removed with the payload.

use std::num::NonZeroU32;
use std::ops::Range;

use queen_record::ids::{Offset, PartitionId};

use super::Removals;
use crate::addressed;
use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey};
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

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

impl Removals {
    /// The cancelled messages in a range, ascending. They include those that a purge or retention
    /// has removed, until their hashes go.
    pub fn cancellations_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = Offset> {
        let keys = (id, offsets.start)..(id, offsets.end.max(offsets.start));
        self.cancelled.range(keys).map(|((_, offset), _)| *offset)
    }

    #[inline]
    pub(crate) fn has_cancellations(&self) -> bool {
        !self.cancelled.is_empty()
    }

    /// If a message was cancelled, the groups that had settled it before.
    pub fn settled_by(&self, id: PartitionId, offset: Offset) -> Option<&[GroupNumber]> {
        self.cancelled.get(&(id, offset)).map(|groups| &**groups)
    }

    pub(crate) fn cancel(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        offset: Offset,
        settled_by: Box<[GroupNumber]>,
    ) {
        changes.touch(&RowKey::Cancelled(id, offset), self);
        self.cancelled.insert((id, offset), settled_by);
    }

    /// The group forgets how these messages ended. It never receives the cancelled ones again, so
    /// they would show as completed when its cursor passes them.
    pub(crate) fn unsettle(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
        offsets: Range<Offset>,
    ) {
        for offset in self.cancellations_in(id, offsets).collect::<Vec<_>>() {
            if let Some(by) = self.settled_by(id, offset).filter(|by| by.contains(&group)) {
                let others = by.iter().copied().filter(|it| *it != group).collect();
                self.cancel(changes, id, offset, others);
            }
        }
    }

    pub(crate) fn drop_cancelled(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        offsets: Range<Offset>,
    ) {
        for offset in self.cancellations_in(id, offsets).collect::<Vec<_>>() {
            changes.touch(&RowKey::Cancelled(id, offset), self);
            self.cancelled.remove(&(id, offset));
        }
    }
}
