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

use crate::addressed;
use crate::cut::RowKey;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

/// Above this many rows, no more are kept for the sake of groups that are behind. Other rows are limited by the dead letters.
const ROWS_MAX: usize = 100_000;

const KEY_SUFFIX: u8 = 1;

/// The numbers that stand in for offsets. No partition reaches them.
const STAND_INS: Range<Offset> = Offset(1 << 62)..Offset(1 << 63);

impl crate::LetterEntry {
    /// For a dead letter without an offset: what names its message in [`State::shared_copy`].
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

impl State {
    /// The copy that all groups received of a message.
    pub fn shared_copy(&self, id: PartitionId, original: Offset) -> Option<SharedCopy> {
        self.copies.get(&(id, original)).copied()
    }

    /// The same for the messages from an offset on, each with the offset of the original.
    pub fn shared_copies_from(
        &self,
        id: PartitionId,
        first: Offset,
    ) -> impl Iterator<Item = (Offset, SharedCopy)> {
        let rows = self.copies.range((id, first)..=(id, Offset(u64::MAX)));
        rows.map(|((_, original), copy)| (*original, *copy))
    }

    pub(crate) fn add_copy(
        &mut self,
        id: PartitionId,
        original: Offset,
        copy: SharedCopy,
    ) -> Result<(), String> {
        if self.partitions.get(id).is_none_or(|row| copy.offset >= row.next_offset()) {
            return Err(format!("partition {id} has no offset {}", copy.offset));
        }
        self.touch(&RowKey::Copy(id, original));
        self.copies.insert((id, original), copy);
        Ok(())
    }

    /// Removes the rows of these originals that are no longer needed.
    pub(crate) fn prune_copies(&mut self, id: PartitionId, originals: Range<Offset>) {
        let rows = self.shared_copies_from(id, originals.start).map(|(original, _)| original);
        let rows = rows.take_while(|original| originals.contains(original));
        let unneeded: Vec<Offset> =
            rows.filter(|original| !self.needs_copy(id, *original)).collect();
        for original in unneeded {
            self.touch(&RowKey::Copy(id, original));
            self.copies.remove(&(id, original));
        }
    }

    /// The same after the removal of a dead letter at this position, which is -1 without an offset.
    pub(crate) fn prune_copies_of_letter(&mut self, id: PartitionId, position: i64) {
        match u64::try_from(position) {
            Ok(offset) => self.prune_copies(id, Offset(offset)..Offset(offset + 1)),
            Err(_) if self.needs_copy(id, STAND_INS.start) => {}
            Err(_) => self.prune_copies(id, STAND_INS),
        }
    }

    fn needs_copy(&self, id: PartitionId, original: Offset) -> bool {
        let Some(row) = self.partitions.get(id) else { return false };
        let Some(queue) = self.queue_by_number(row.queue) else { return false };
        if STAND_INS.contains(&original) {
            return queue.dead_letters_at(id, i64::MIN..=-1).next().is_some();
        }
        let position = original.0.cast_signed();
        let is_behind =
            |group| self.done_by(queue, group, (id, row)).is_some_and(|done| done < position);
        queue.dead_letters_at(id, position..=position).next().is_some()
            || (original >= row.log_start()
                && self.copies.len() <= ROWS_MAX
                && queue.groups().any(is_behind))
    }
}
