//! The options of compaction and size-based retention, and the effect of compaction. All need cluster version 8.
//!
//! | kind | body |
//! | --- | --- |
//! | 0x8130 | partition u64, removed (first offset u64, count u32), freed u64, counted u64, clean u64, released u64, opt (offset u64, time i64) |

use std::ops::Range;

use queen_record::ids::{Micros, Offset, PartitionId};

use crate::codec::{DecodeError, Put, Take, length};

pub(crate) const COMPACTION: u16 = 0x8130;

/// The encoded size of a run of removed offsets.
const RUN_LEN: usize = 12;

/// The options that remove messages by key, by size or once they are consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupOptions {
    /// `compaction`.
    pub compaction: bool,
    /// `tombstoneRetentionSeconds`.
    pub tombstone_retention_seconds: u32,
    /// `compactionLagSeconds`.
    pub compaction_lag_seconds: u32,
    /// `retentionBytes`; 0 is unlimited.
    pub retention_bytes: i64,
    /// `consumedRetentionSeconds`; 0 is off. Needs cluster version 11.
    pub consumed_retention_seconds: i32,
}

impl CleanupOptions {
    /// The options of a queue that sets none of them. They are not stored.
    pub const DEFAULT: Self = Self {
        compaction: false,
        tombstone_retention_seconds: 86_400,
        compaction_lag_seconds: 0,
        retention_bytes: 0,
        consumed_retention_seconds: 0,
    };

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_bool(self.compaction);
        out.put_u32(self.tombstone_retention_seconds);
        out.put_u32(self.compaction_lag_seconds);
        out.put_i64(self.retention_bytes);
    }

    pub(crate) fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            compaction: body.bool("compaction")?,
            tombstone_retention_seconds: body.u32("tombstoneRetentionSeconds")?,
            compaction_lag_seconds: body.u32("compactionLagSeconds")?,
            retention_bytes: body.i64("retentionBytes")?,
            ..Self::DEFAULT
        })
    }
}

/// How far a partition has been compacted. No offset ever goes back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionMarks {
    /// Below it, the partition's retained bytes count neither gaps nor the overhead of appends.
    pub counted: Offset,
    /// The messages that a message below it supersedes are gone. It is at most `counted`.
    pub clean: Offset,
    /// Below it, gaps are older than the deduplication window, and their bytes may be reclaimed. It is below `counted`, or 0.
    pub released: Offset,
    /// The tombstones below this offset have been the only messages of their keys since this time.
    pub tombstones: Option<(Offset, Micros)>,
}

/// One step of compaction in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// The partition.
    pub id: PartitionId,
    /// The offsets that become gaps, ascending.
    pub removed: Vec<Range<Offset>>,
    /// The amount by which the partition's retained bytes fall.
    pub freed: u64,
    /// The new marks.
    pub marks: CompactionMarks,
}

impl Compaction {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.id.0);
        out.put_u32(length(self.removed.len()));
        for run in &self.removed {
            out.put_u64(run.start.0);
            out.put_u32(length(usize::try_from(run.end.0 - run.start.0).unwrap_or(usize::MAX)));
        }
        let CompactionMarks { counted, clean, released, tombstones } = self.marks;
        for number in [self.freed, counted.0, clean.0, released.0] {
            out.put_u64(number);
        }
        out.put_bool(tombstones.is_some());
        if let Some((end, since)) = tombstones {
            out.put_u64(end.0);
            out.put_i64(since.0);
        }
    }

    pub(crate) fn decode(body: &mut Take<'_>) -> Result<Self, DecodeError> {
        let offset = |body: &mut Take<'_>| body.u64("offset").map(Offset);
        Ok(Self {
            id: PartitionId(body.u64("partition id")?),
            removed: body.list("removed offsets", RUN_LEN, |body| {
                let first = offset(body)?;
                Ok(first..Offset(first.0.saturating_add(body.u32("count")?.into())))
            })?,
            freed: body.u64("freed")?,
            marks: CompactionMarks {
                counted: offset(body)?,
                clean: offset(body)?,
                released: offset(body)?,
                tombstones: body
                    .option("tombstones", |body| Ok((offset(body)?, Micros(body.i64("time")?))))?,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_is_read_back_and_no_prefix_is() {
        let marks = CompactionMarks {
            counted: Offset(9),
            clean: Offset(8),
            released: Offset(7),
            tombstones: Some((Offset(6), Micros(5))),
        };
        let removed = vec![Offset(1)..Offset(3), Offset(4)..Offset(5)];
        let (effect, mut bytes) =
            (Compaction { id: PartitionId(2), removed, freed: 70, marks }, Vec::new());
        effect.encode(&mut bytes);
        assert_eq!(Compaction::decode(&mut Take::new(&bytes)), Ok(effect));
        for end in 0..bytes.len() {
            assert!(Compaction::decode(&mut Take::new(&bytes[..end])).is_err());
        }
    }
}
