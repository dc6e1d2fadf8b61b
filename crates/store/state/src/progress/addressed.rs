//! Messages that only one group receives, such as a dead letter replayed to the group that failed it.
//!
//! Each has a row in the `cursors` table under `partition u64 | 0 u32 | offset u64`; no group has the number 0. The value is the
//! group's name. The row is removed with its message.

use std::ops::Range;
use std::sync::Arc;

use queen_record::ids::{Offset, PartitionId};

use super::GroupProgress;
use crate::cut::{Changes, RowKey};
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};

const NO_GROUP: [u8; 4] = [0; 4];

#[expect(clippy::big_endian_bytes, reason = "keys must sort as their numbers do")]
pub(crate) fn key(id: PartitionId, offset: Offset) -> Vec<u8> {
    rows::key_partition(id, &[&NO_GROUP[..], &offset.0.to_be_bytes()].concat())
}

/// Whether a key of the `cursors` table belongs to an addressed message.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.len() == 20 && key.get(8..12) == Some(&NO_GROUP)
}

/// The key of another kind of row about an offset. `suffix` tells the kind.
pub(crate) fn key_with(id: PartitionId, offset: Offset, suffix: u8) -> Vec<u8> {
    let mut key = key(id, offset);
    key.push(suffix);
    key
}

/// Whether a key was made by [`key_with`] with this suffix.
pub(crate) fn has_suffix(key: &[u8], suffix: u8) -> bool {
    key.split_last().is_some_and(|(last, rest)| *last == suffix && is_key(rest))
}

/// The partition and the offset of either key.
pub(crate) fn split_key(key: &[u8]) -> Result<(PartitionId, Offset), RowError> {
    let (id, rest) = rows::split_partition(key)?;
    let (offset, _) = rows::split_partition(rows::split_u32(rest)?.1)?;
    Ok((id, Offset(offset.0)))
}

pub(crate) fn row(group: &str) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_text(group);
    row
}

pub(crate) fn from_row<'a>(
    key: &[u8],
    row: &'a [u8],
) -> Result<(PartitionId, Offset, &'a str), RowError> {
    let (id, offset) = split_key(key)?;
    let mut take = TakeRow::versioned(row)?;
    let group = take.text()?;
    take.end()?;
    Ok((id, offset, group))
}

impl GroupProgress {
    /// The addressed messages of a partition from an offset on, each with its group.
    pub fn addressed_from(
        &self,
        id: PartitionId,
        first: Offset,
    ) -> impl DoubleEndedIterator<Item = (Offset, &str)> {
        let rows = self.addressed.range((id, first)..=(id, Offset(u64::MAX)));
        rows.map(|((_, offset), group)| (*offset, &**group))
    }

    /// The group of a message that only one group receives.
    #[inline]
    pub(crate) fn addressee(&self, id: PartitionId, offset: Offset) -> Option<&str> {
        self.addressed.get(&(id, offset)).map(|group| &**group)
    }

    #[inline]
    pub(crate) fn has_addresses(&self) -> bool {
        !self.addressed.is_empty()
    }

    /// Without `changes`, it adds a stored row.
    pub(crate) fn address(
        &mut self,
        changes: Option<&mut Changes>,
        id: PartitionId,
        offset: Offset,
        group: Arc<str>,
    ) {
        if let Some(changes) = changes {
            changes.touch(&RowKey::Addressed(id, offset), self);
        }
        self.addressed.insert((id, offset), group);
    }

    pub(crate) fn drop_addresses(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        Range { start, end }: Range<Offset>,
    ) {
        while let Some((&key, _)) = self.addressed.range((id, start)..(id, end)).next() {
            changes.touch(&RowKey::Addressed(id, key.1), self);
            self.addressed.remove(&key);
        }
    }
}
