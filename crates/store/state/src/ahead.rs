//! What cursors know about the messages ahead of them, and the replayed copies that conflating groups skip.
//!
//! Both have rows in the `cursors` table. A cursor's is under `partition u64 | group u32 | 2`, with the end of its window and then the
//! settled messages, as in `passed.rs`. A copy's is under `partition u64 | 0 u32 | offset u64 | 7`, and is removed with its message.

use std::sync::Arc;

use queen_model::Ahead;
use queen_record::ids::{Offset, PartitionId};

use crate::cursor::GroupNumber;
use crate::cut::RowKey;
use crate::passed;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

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

impl State {
    /// Whether a message is a replay that conflating groups skip.
    pub fn is_superseded_copy(&self, id: PartitionId, offset: Offset) -> bool {
        self.superseded.contains(&(id, offset))
    }

    /// What a group's cursor knows about the messages ahead of it, if anything.
    pub fn ahead(&self, id: PartitionId, group: GroupNumber) -> Option<&Arc<Ahead>> {
        self.ahead.get(&(id, group))
    }

    /// Returns `None` if the group has no cursor.
    pub(crate) fn set_ahead(
        &mut self,
        id: PartitionId,
        group: &str,
        ahead: &Arc<Ahead>,
    ) -> Option<()> {
        let group = self.queue_by_number(self.partitions.get(id)?.queue)?.group(group)?.number;
        let wanted = self.cursor(id, group)?.wanted();
        if !self.cancelled.is_empty()
            && let Some(before) = self.ahead(id, group).cloned()
        {
            let frontier = self.spans(id, group).map_or(wanted, crate::Spans::frontier);
            let is_reopened = |offset: &Offset| {
                *offset >= frontier
                    && ahead.settled.binary_search_by_key(offset, |it| it.first).is_err()
            };
            for offset in before.settled.iter().map(|it| it.first).filter(is_reopened) {
                self.unsettle_cancelled(id, group, offset..Offset(offset.0 + 1));
            }
        }
        self.drop_ahead(id, group);
        if !ahead.is_empty() {
            self.touch(&RowKey::Ahead(id, group));
            self.ahead.insert((id, group), ahead.clone());
        }
        Some(())
    }

    pub(crate) fn drop_ahead(&mut self, id: PartitionId, group: GroupNumber) {
        if self.ahead.contains_key(&(id, group)) {
            self.touch(&RowKey::Ahead(id, group));
            self.ahead.remove(&(id, group));
        }
    }

    /// The superseded copies of a partition below an offset.
    pub(crate) fn superseded_below(
        &self,
        id: PartitionId,
        end: Offset,
    ) -> impl Iterator<Item = Offset> {
        self.superseded.range((id, Offset(0))..(id, end)).map(|(_, offset)| *offset)
    }

    /// Returns `None` if the partition has no such offset.
    pub(crate) fn supersede(&mut self, id: PartitionId, offset: Offset) -> Option<()> {
        self.partitions.get(id).filter(|row| offset < row.next_offset())?;
        self.touch(&RowKey::Superseded(id, offset));
        self.superseded.insert((id, offset));
        Some(())
    }

    pub(crate) fn drop_superseded_below(&mut self, id: PartitionId, end: Offset) {
        for offset in self.superseded_below(id, end).collect::<Vec<_>>() {
            self.touch(&RowKey::Superseded(id, offset));
            self.superseded.remove(&(id, offset));
        }
    }
}
