//! The marks of compacted partitions, and the stored form of the options of compaction.
//!
//! The marks have a row in the `cursors` table under `partition u64 | 0 u32 | 0 u64 | 5`. It is removed with the partition.

use queen_model::{CleanupOptions, Compaction, CompactionMarks};
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::addressed;
use crate::cut::RowKey;
use crate::rows::{PutRow, RowError, TakeRow, VERSION};
use crate::tables::State;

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

impl State {
    /// How far a partition has been compacted; all 0 if it never was.
    pub fn compaction(&self, id: PartitionId) -> CompactionMarks {
        self.compactions.get(&id).copied().unwrap_or_default()
    }

    /// Whether a node may have reclaimed a message after compaction, so that its absence from the log is not damage.
    pub fn is_released(&self, id: PartitionId, offset: Offset) -> bool {
        // Gaps below the log start are forgotten.
        let is_removed = || self.partition(id).is_some_and(|row| offset < row.log_start());
        offset < self.compaction(id).released && (self.is_gap(id, offset) || is_removed())
    }

    /// The first offset from `from` on that every node must have in its log.
    pub fn next_stored(&self, id: PartitionId, from: Offset) -> Offset {
        let from = self.partition(id).map_or(from, |row| from.max(row.log_start()));
        self.skip_gap(id, from).min(self.compaction(id).released).max(from)
    }

    pub(crate) fn apply_compaction(&mut self, effect: &Compaction) -> Result<(), String> {
        let (id, counted) = (effect.id, effect.marks.counted);
        let next = self.partitions.get(id).ok_or("the partition does not exist")?.next_offset();
        if counted > next || effect.removed.iter().any(|run| run.end > counted) {
            return Err(format!("compaction passes offset {}", counted.min(next)));
        }
        for run in &effect.removed {
            self.add_gap(id, run.clone());
        }
        self.touch(&RowKey::Compaction(id));
        self.compactions.insert(id, effect.marks);
        self.touch(&RowKey::Partition(id));
        let row = self.partitions.get_mut(id).ok_or("the partition does not exist")?;
        let freed = i64::try_from(effect.freed).unwrap_or(i64::MAX).min(row.retained_bytes);
        row.retained_bytes -= freed;
        let queue = row.queue;
        if let Some(queue) = self.queue_mut(queue) {
            queue.retained_bytes -= freed;
        }
        Ok(())
    }

    /// A partition is removed.
    pub(crate) fn drop_compaction(&mut self, id: PartitionId) {
        if self.compactions.contains_key(&id) {
            self.touch(&RowKey::Compaction(id));
            self.compactions.remove(&id);
        }
    }
}
