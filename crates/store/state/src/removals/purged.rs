//! The partitions that were purged up to their log start. Kafka consumers continue there.
//!
//! Each has an empty row in the `cursors` table under `partition u64 | 0 u32 | 0 u64 | 12`. It is
//! removed when the log start rises, and with the partition.

use queen_record::ids::PartitionId;

use super::Removals;
use crate::addressed;
use crate::cut::{Changes, RowKey};
use crate::rows::{RowError, TakeRow, VERSION};

pub(crate) const KEY_SUFFIX: u8 = 12;

pub(crate) fn row() -> Vec<u8> {
    vec![VERSION]
}

pub(crate) fn from_row(key: &[u8], row: &[u8]) -> Result<PartitionId, RowError> {
    TakeRow::versioned(row)?.end()?;
    Ok(addressed::split_key(key)?.0)
}

impl Removals {
    /// Whether a purge has covered every offset below the log start. It is recorded only for
    /// partitions that Kafka clients can name.
    pub fn is_start_purged(&self, id: PartitionId) -> bool {
        self.purged.contains(&id)
    }

    pub(crate) fn mark_purged(&mut self, changes: &mut Changes, id: PartitionId) {
        changes.touch(&RowKey::Purged(id), self);
        self.purged.insert(id);
    }

    pub(crate) fn drop_purged(&mut self, changes: &mut Changes, id: PartitionId) {
        if self.is_start_purged(id) {
            changes.touch(&RowKey::Purged(id), self);
            self.purged.remove(&id);
        }
    }
}
