//! What cursors know about the messages ahead of them, and the replayed copies that conflating groups skip.
//!
//! Both have rows in the `cursors` table. A cursor's is under `partition u64 | group u32 | 2`, with the end of its window and then the
//! settled messages, as in `passed.rs`. A copy's is under `partition u64 | 0 u32 | offset u64 | 7`, and is removed with its message.

use std::ops::Range;
use std::sync::Arc;

use queen_model::Ahead;
use queen_record::ids::{Offset, PartitionId};

use super::GroupProgress;
use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey};
use crate::passed;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

const KEY_SUFFIX: u8 = 2;
pub(crate) const SUPERSEDED_SUFFIX: u8 = 7;

pub(crate) fn key(id: PartitionId, group: GroupNumber) -> Vec<u8> {
    passed::key_with(id, group, KEY_SUFFIX)
}

/// Whether a key of the `cursors` table belongs to such a row of a cursor.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.get(12..) == Some(&[KEY_SUFFIX])
}

pub(crate) fn row(ahead: &Ahead) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_number(ahead.window_end.0);
    passed::put_ranges(&ahead.settled, &mut row);
    row
}

pub(crate) fn from_row(
    key: &[u8],
    row: &[u8],
) -> Result<((PartitionId, GroupNumber), Arc<Ahead>), RowError> {
    let (mut take, mut ahead) = (TakeRow::versioned(row)?, Ahead::default());
    ahead.window_end = Offset(take.number()?);
    ahead.settled = passed::take_ranges(take)?;
    Ok((passed::split_key(key)?, Arc::new(ahead)))
}

impl GroupProgress {
    /// Whether a message is a replay that conflating groups skip.
    pub fn is_superseded_copy(&self, id: PartitionId, offset: Offset) -> bool {
        self.superseded.contains(&(id, offset))
    }

    /// What a group's cursor knows about the messages ahead of it, if anything.
    pub fn ahead(&self, id: PartitionId, group: GroupNumber) -> Option<&Arc<Ahead>> {
        self.ahead.get(&(id, group))
    }

    pub(crate) fn set_ahead(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
        ahead: &Arc<Ahead>,
    ) {
        self.drop_ahead(changes, id, group);
        if !ahead.is_empty() {
            changes.touch(&RowKey::Ahead(id, group), self);
            self.ahead.insert((id, group), ahead.clone());
        }
    }

    pub(crate) fn drop_ahead(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
    ) {
        if self.ahead.contains_key(&(id, group)) {
            changes.touch(&RowKey::Ahead(id, group), self);
            self.ahead.remove(&(id, group));
        }
    }

    /// The superseded copies in a range.
    pub(crate) fn superseded_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = Offset> {
        self.superseded.range((id, offsets.start)..(id, offsets.end)).map(|(_, offset)| *offset)
    }

    pub(crate) fn supersede(&mut self, changes: &mut Changes, id: PartitionId, offset: Offset) {
        changes.touch(&RowKey::Superseded(id, offset), self);
        self.superseded.insert((id, offset));
    }

    pub(crate) fn drop_superseded_below(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        end: Offset,
    ) {
        for offset in self.superseded_in(id, Offset(0)..end).collect::<Vec<_>>() {
            changes.touch(&RowKey::Superseded(id, offset), self);
            self.superseded.remove(&(id, offset));
        }
    }
}
