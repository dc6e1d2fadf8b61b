//! Messages that were replayed to all groups, each with its copy. Other dead letters of such a message need no copy of their own.
//!
//! Each has a row in the `cursors` table under `partition u64 | 0 u32 | original offset u64 | 1`. The row is kept while the
//! original has a dead letter, or can still get one from a group that has not reached it.
//!
//! A dead letter that was imported without its message has no offset. From cluster version 11, a
//! hash of its IDs stands in for one, and the row is kept while the partition has such dead letters.

use std::ops::Range;

use queen_model::SharedCopy;
use queen_record::hash::tx_hash;
use queen_record::ids::{Offset, PartitionId, Uuid};

use super::GroupProgress;
use crate::addressed;
use crate::cut::{Changes, RowKey};
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

/// Above this many rows, no more are kept for the sake of groups that are behind. Other rows are limited by the dead letters.
const ROWS_MAX: usize = 100_000;

const KEY_SUFFIX: u8 = 1;

/// The numbers that stand in for offsets. No partition reaches them.
pub(crate) const STAND_INS: Range<Offset> = Offset(1 << 62)..Offset(1 << 63);

impl crate::LetterEntry {
    /// For a dead letter without an offset: what names its message in [`GroupProgress::shared_copy`].
    pub fn stand_in_offset(&self) -> Option<Offset> {
        let message = self.header().message_id.filter(|_| self.header().offset < 0)?;
        let hash = tx_hash(&format!("{message}{}", Uuid(self.transaction().0)));
        Some(Offset(STAND_INS.start.0 + (u64::from_le_bytes(*hash.0.first_chunk()?) >> 2)))
    }
}

pub(crate) fn key(id: PartitionId, original: Offset) -> Vec<u8> {
    addressed::key_with(id, original, KEY_SUFFIX)
}

/// Whether a key of the `cursors` table belongs to such a row.
pub(crate) fn is_key(key: &[u8]) -> bool {
    addressed::has_suffix(key, KEY_SUFFIX)
}

pub(crate) fn row(copy: &SharedCopy) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_number(copy.offset.0);
    row.extend_from_slice(&copy.message_id.0);
    row
}

pub(crate) fn from_row(
    key: &[u8],
    row: &[u8],
) -> Result<((PartitionId, Offset), SharedCopy), RowError> {
    let mut take = TakeRow::versioned(row)?;
    let copy = SharedCopy::new(Offset(take.number()?), take.uuid()?);
    take.end()?;
    Ok((addressed::split_key(key)?, copy))
}

impl GroupProgress {
    /// The copy that all groups received of a message.
    pub fn shared_copy(&self, id: PartitionId, original: Offset) -> Option<SharedCopy> {
        self.copies.get(&(id, original)).copied()
    }

    /// The same for the messages from an offset on, each with the offset of the original.
    pub(crate) fn shared_copies_from(
        &self,
        id: PartitionId,
        first: Offset,
    ) -> impl Iterator<Item = (Offset, SharedCopy)> {
        let rows = self.copies.range((id, first)..=(id, Offset(u64::MAX)));
        rows.map(|((_, original), copy)| (*original, *copy))
    }

    pub(crate) fn add_copy(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        original: Offset,
        copy: SharedCopy,
    ) {
        changes.touch(&RowKey::Copy(id, original), self);
        self.copies.insert((id, original), copy);
    }

    pub(crate) fn drop_copy(&mut self, changes: &mut Changes, id: PartitionId, original: Offset) {
        changes.touch(&RowKey::Copy(id, original), self);
        self.copies.remove(&(id, original));
    }

    /// Whether rows may still be kept for the sake of groups that are behind.
    pub(crate) fn has_room_for_copies(&self) -> bool {
        self.copies.len() <= ROWS_MAX
    }
}
