//! The partitions of all queues, with their marks and their cursors.

pub(crate) mod offset_reads;
pub(crate) mod table;

use std::collections::BTreeSet;

use queen_model::{Append, Watermark};
use queen_record::ids::{Offset, PartitionId};

use crate::cursor::{Cursor, GroupNumber};
use crate::cut::{Changes, RowKey, Rows};
use crate::partition::{Partition, QueueNumber};
use crate::removals::purged;
use crate::rows::{self, RowError};
use table::PartitionTable;

pub(crate) const NO_PARTITION: &str = "the partition does not exist";

/// Every partition, including those of deleted queues that are not yet swept.
#[derive(Default)]
pub(crate) struct Partitions {
    table: PartitionTable,
    /// Those that a client has read by offset.
    read_by_offset: BTreeSet<PartitionId>,
}

impl Partitions {
    pub(crate) fn table(&self) -> &PartitionTable {
        &self.table
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<&Partition> {
        self.table.get(id)
    }

    /// For an effect, which fails without the partition.
    pub(crate) fn require(&self, id: PartitionId) -> Result<&Partition, &'static str> {
        self.get(id).ok_or(NO_PARTITION)
    }

    /// For an effect about one message.
    pub(crate) fn with_offset(
        &self,
        id: PartitionId,
        offset: Offset,
    ) -> Result<&Partition, String> {
        let row = self.get(id).filter(|row| offset < row.next_offset());
        row.ok_or_else(|| format!("partition {id} has no offset {offset}"))
    }

    pub(crate) fn is_read_by_offset(&self, id: PartitionId) -> bool {
        self.read_by_offset.contains(&id)
    }

    /// A partition whose row is about to change.
    pub(crate) fn change(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
    ) -> Result<&mut Partition, &'static str> {
        // An ID that was never created must not size the set of changed rows.
        self.require(id)?;
        changes.touch(&RowKey::Partition(id), self);
        self.table.get_mut(id).ok_or(NO_PARTITION)
    }

    pub(crate) fn create(&mut self, changes: &mut Changes, id: PartitionId, row: Partition) {
        changes.touch(&RowKey::Partition(id), self);
        self.table.insert(id, row);
    }

    /// Call it after the partition's cursors have been removed.
    pub(crate) fn remove(&mut self, changes: &mut Changes, id: PartitionId) -> Option<Partition> {
        if self.is_read_by_offset(id) {
            changes.touch(&RowKey::ReadByOffset(id), self);
            self.read_by_offset.remove(&id);
        }
        self.change(changes, id).ok()?;
        self.table.remove(id)
    }

    pub(crate) fn mark_read_by_offset(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
    ) -> Result<(), String> {
        self.require(id)?;
        changes.touch(&RowKey::ReadByOffset(id), self);
        self.read_by_offset.insert(id);
        Ok(())
    }

    /// Returns the partition's queue.
    pub(crate) fn append(
        &mut self,
        changes: &mut Changes,
        append: &Append,
    ) -> Result<QueueNumber, String> {
        let row = self.change(changes, append.id)?;
        let next = row.next_offset();
        if append.base != next {
            return Err(format!("append at {} where {next} was expected", append.base));
        }
        if append.created <= row.last_created {
            return Err(format!("append at {} is not after {}", append.created, row.last_created));
        }
        if let Some(marks) = row.marks.as_deref_mut()
            && marks.log_start == append.base.0
        {
            // Everything before it is gone.
            marks.oldest = Some(append.created);
        }
        if row.last_offset < 0 {
            // A transaction's positions may have made the partition long before.
            row.created = append.created;
        }
        row.last_offset += i64::from(append.count());
        row.last_created = append.created;
        row.retained_bytes += i64::from(append.retained());
        Ok(row.queue)
    }

    /// A mark that would go back stays. Returns the freed bytes if the log start has risen.
    pub(crate) fn move_marks(
        &mut self,
        changes: &mut Changes,
        moved: &Watermark,
    ) -> Result<Option<i64>, String> {
        let row = self.change(changes, moved.id)?;
        let next = row.next_offset();
        if moved.log_start > next {
            return Err(format!("the log would start at {}, it ends at {next}", moved.log_start));
        }
        let (marks, is_emptied) = (row.marks.get_or_insert_default(), moved.log_start == next);
        let rises = moved.log_start.0 > marks.log_start;
        if rises {
            marks.log_start = moved.log_start.0;
            let is_newest = i64::try_from(marks.log_start) == Ok(row.last_offset);
            let oldest = moved.oldest.or(is_newest.then_some(row.last_created));
            marks.oldest = oldest.filter(|_| !is_emptied);
        }
        marks.rows_start = marks.rows_start.max(moved.rows_start.0);
        marks.txns_start = marks.txns_start.max(moved.txns_start.0.min(marks.log_start));
        // Nothing is left of an empty partition, whatever its appends were said to count.
        Ok(rises.then(|| row.free(if is_emptied { u64::MAX } else { moved.freed })))
    }

    /// Returns the cursor that it replaces.
    pub(crate) fn put_cursor(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        cursor: Cursor,
    ) -> Result<Option<Cursor>, &'static str> {
        let (row, group) = (self.require(id)?, cursor.group);
        if row.cursor.as_ref().map_or(row.other_cursor(group).is_none(), |it| it.group == group) {
            return Ok(self.change(changes, id)?.cursor.replace(cursor));
        }
        changes.touch(&RowKey::Cursor(id, group), self);
        Ok(self.table.get_mut(id).ok_or(NO_PARTITION)?.put_other_cursor(cursor))
    }

    /// A cursor that is about to change.
    pub(crate) fn change_cursor(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
    ) -> Option<&mut Cursor> {
        if self.get(id)?.other_cursor(group).is_none() {
            return self.change(changes, id).ok()?.cursor.as_mut().filter(|it| it.group == group);
        }
        changes.touch(&RowKey::Cursor(id, group), self);
        self.table.get_mut(id)?.other_cursor_mut(group)
    }

    /// Returns how many messages the cursor had consumed, if it existed.
    pub(crate) fn remove_cursor(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
    ) -> Option<u64> {
        let row = self.get(id)?;
        let consumed = row.cursor_of(group)?.consumed;
        if row.other_cursor(group).is_none() {
            self.change(changes, id).ok()?.cursor = None;
        } else {
            changes.touch(&RowKey::Cursor(id, group), self);
            self.table.get_mut(id)?.remove_other_cursor(group);
        }
        Some(consumed)
    }

    pub(crate) fn load(&mut self, id: PartitionId, row: Partition) {
        self.table.insert(id, row);
    }

    pub(crate) fn load_cursor(&mut self, id: PartitionId, cursor: Cursor) {
        if let Some(row) = self.table.get_mut(id) {
            row.put_other_cursor(cursor);
        }
    }

    pub(crate) fn load_offset_read(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        self.read_by_offset.insert(purged::from_row(key, value)?);
        Ok(())
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check(&self) -> crate::check::Checked {
        use crate::check::{require, same};
        let rows = || self.table.iter_from(PartitionId(0)).map(|(_, row)| row);
        same("the number of partitions", &self.table.len(), &(rows().count() as u64))?;
        self.require_all("a read by offset", self.read_by_offset.iter().copied())?;
        rows().try_for_each(|row| {
            let is_sorted = row.other_cursors.is_sorted_by(|one, next| one.group < next.group);
            let is_twice =
                row.cursor.as_ref().is_some_and(|it| row.other_cursor(it.group).is_some());
            require(is_sorted && !is_twice, "the cursors of a partition repeat or are unsorted")?;
            let marks = [row.txns_start(), row.log_start(), row.next_offset()];
            require(marks.is_sorted(), "the marks of a partition pass each other")
        })
    }

    /// Fails if one of these partitions does not exist.
    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn require_all(
        &self,
        what: &str,
        mut ids: impl Iterator<Item = PartitionId>,
    ) -> crate::check::Checked {
        let gone = ids.find(|id| self.get(*id).is_none());
        gone.map_or(Ok(()), |id| Err(format!("{what} has outlived partition {id}")))
    }
}

impl Rows for Partitions {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Partition(id) => self.get(id).map(rows::partition_row),
            RowKey::Cursor(id, group) => self.get(id)?.other_cursor(group).map(rows::cursor_row),
            RowKey::ReadByOffset(id) => self.is_read_by_offset(id).then(purged::row),
            _ => None,
        }
    }
}
