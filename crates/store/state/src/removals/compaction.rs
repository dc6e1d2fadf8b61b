//! The marks of compacted partitions, and the stored form of the options of compaction.
//!
//! The marks have a row in the `cursors` table under `partition u64 | 0 u32 | 0 u64 | 5`. It is removed with the partition.

use queen_model::{CleanupOptions, CompactionMarks};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::Removals;
use crate::addressed;
use crate::cut::{Changes, RowKey};
use crate::rows::{PutRow, RowError, TakeRow, VERSION};

pub(crate) const KEY_SUFFIX: u8 = 5;

pub(crate) fn row(marks: &CompactionMarks) -> Vec<u8> {
    let mut row = vec![VERSION];
    for offset in [marks.counted, marks.clean, marks.released] {
        row.put_number(offset.0);
    }
    if let Some((end, since)) = marks.tombstones {
        row.put_number(end.0);
        row.put_signed(since.0);
    }
    row
}

pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<(PartitionId, CompactionMarks), RowError> {
    let (mut take, mut marks) = (TakeRow::versioned(row)?, CompactionMarks::default());
    for offset in [&mut marks.counted, &mut marks.clean, &mut marks.released] {
        *offset = Offset(take.number()?);
    }
    if !take.is_empty() {
        marks.tombstones = Some((Offset(take.number()?), Micros(take.signed()?)));
    }
    take.end()?;
    Ok((addressed::split_key(key)?.0, marks))
}

pub(crate) fn put_options(options: CleanupOptions, row: &mut Vec<u8>) {
    row.push(options.compaction.into());
    row.put_number(options.tombstone_retention_seconds.into());
    row.put_number(options.compaction_lag_seconds.into());
    row.put_signed(options.retention_bytes);
}

pub(crate) fn take_options(take: &mut TakeRow<'_>) -> Result<CleanupOptions, RowError> {
    let mut options = CleanupOptions::DEFAULT;
    if !take.is_empty() {
        options.compaction = take.byte()? != 0;
        options.tombstone_retention_seconds = take.narrow("tombstoneRetentionSeconds")?;
        options.compaction_lag_seconds = take.narrow("compactionLagSeconds")?;
        options.retention_bytes = take.signed()?;
    }
    Ok(options)
}

impl Removals {
    /// How far a partition has been compacted; all 0 if it never was.
    pub fn compaction(&self, id: PartitionId) -> CompactionMarks {
        self.compactions.get(&id).copied().unwrap_or_default()
    }

    pub(crate) fn set_compaction(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        marks: CompactionMarks,
    ) {
        changes.touch(&RowKey::Compaction(id), self);
        self.compactions.insert(id, marks);
    }

    /// A partition is removed.
    pub(crate) fn drop_compaction(&mut self, changes: &mut Changes, id: PartitionId) {
        if self.compactions.contains_key(&id) {
            changes.touch(&RowKey::Compaction(id), self);
            self.compactions.remove(&id);
        }
    }
}
