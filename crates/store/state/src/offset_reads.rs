//! The partitions that have been read by offset. Such a reader keeps its position itself, so the
//! partition must not be removed as idle: its offsets would start again.
//!
//! Each has an empty row in the `cursors` table under `partition u64 | 0 u32 | 0 u64 | 13`. It is
//! removed with the partition.

use queen_record::ids::PartitionId;

use crate::cut::RowKey;
use crate::tables::State;

pub(crate) const KEY_SUFFIX: u8 = 13;

impl State {
    /// Whether a client has read the partition by offset.
    pub fn is_read_by_offset(&self, id: PartitionId) -> bool {
        self.read_by_offset.contains(&id)
    }

    pub(crate) fn mark_read_by_offset(&mut self, id: PartitionId) -> Result<(), String> {
        self.partitions.get(id).ok_or("the partition does not exist")?;
        self.touch(&RowKey::ReadByOffset(id));
        self.read_by_offset.insert(id);
        Ok(())
    }

    pub(crate) fn drop_read_by_offset(&mut self, id: PartitionId) {
        if self.is_read_by_offset(id) {
            self.touch(&RowKey::ReadByOffset(id));
            self.read_by_offset.remove(&id);
        }
    }
}
