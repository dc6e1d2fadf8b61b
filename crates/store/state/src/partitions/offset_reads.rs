//! The partitions that have been read by offset. Such a reader keeps its position itself, so the
//! partition must not be removed as idle: its offsets would start again.
//!
//! Each has an empty row in the `cursors` table under `partition u64 | 0 u32 | 0 u64 | 13`. It is
//! removed with the partition.

pub(crate) const KEY_SUFFIX: u8 = 13;
