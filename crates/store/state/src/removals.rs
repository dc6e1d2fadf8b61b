//! The retained offsets that have no message, and why: cancellations, aborted transactions,
//! compaction and purges.

pub(crate) mod cancelled;
pub(crate) mod compaction;
pub(crate) mod gaps;
pub(crate) mod purged;

use std::collections::{BTreeMap, BTreeSet};

use queen_model::CompactionMarks;
use queen_record::ids::{Offset, PartitionId};
use roaring::RoaringBitmap;

use crate::addressed::has_suffix;
use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey, Rows};
use crate::rows::RowError;

const END: Offset = Offset(u64::MAX);

/// What has been removed from the partitions, apart from the messages below their log starts.
#[derive(Default)]
pub struct Removals {
    /// The cancelled messages, each with the groups that had settled it.
    cancelled: BTreeMap<(PartitionId, Offset), Box<[GroupNumber]>>,
    /// The retained offsets that have no message, by the first offset of each bitmap.
    gaps: BTreeMap<(PartitionId, Offset), RoaringBitmap>,
    compactions: BTreeMap<PartitionId, CompactionMarks>,
    /// The partitions that were purged up to their log start.
    purged: BTreeSet<PartitionId>,
}

impl Removals {
    pub(crate) fn drop_partition(&mut self, changes: &mut Changes, id: PartitionId) {
        self.drop_gaps_below(changes, id, END);
        self.drop_cancelled(changes, id, Offset(0)..END);
        self.drop_compaction(changes, id);
        self.drop_purged(changes, id);
    }

    /// Its rows about one partition.
    pub(crate) fn rows_of(&self, id: PartitionId) -> impl Iterator<Item = RowKey> {
        (self.cancellations_in(id, Offset(0)..END).map(move |at| RowKey::Cancelled(id, at)))
            .chain(self.compactions.contains_key(&id).then_some(RowKey::Compaction(id)))
            .chain(self.is_start_purged(id).then_some(RowKey::Purged(id)))
            .chain(self.gap_rows(id))
    }

    /// Takes a row of the table of cursors if it is one of its own, and returns whether it was.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<bool, RowError> {
        if has_suffix(key, cancelled::KEY_SUFFIX) {
            self.cancelled.extend([cancelled::from_row(key, value)?]);
        } else if has_suffix(key, gaps::KEY_SUFFIX) {
            self.gaps.extend([gaps::from_row(key, value)?]);
        } else if has_suffix(key, compaction::KEY_SUFFIX) {
            self.compactions.extend([compaction::from_row(key, value)?]);
        } else if has_suffix(key, purged::KEY_SUFFIX) {
            self.purged.insert(purged::from_row(key, value)?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check(
        &self,
        partitions: &crate::partitions::Partitions,
    ) -> crate::check::Checked {
        use crate::check::require;
        let marked = self.compactions.keys().chain(&self.purged).copied();
        partitions.require_all("a mark of a compaction or a purge", marked)?;
        for ((id, block), bitmap) in &self.gaps {
            let row = partitions.require(*id)?;
            let retained = gaps::within(*block, &(row.log_start()..row.next_offset()));
            let is_inside = bitmap.range_cardinality(retained) == bitmap.len();
            require(is_inside && !bitmap.is_empty(), "a bitmap of gaps is empty or not retained")?;
        }
        self.cancelled.keys().try_for_each(|(id, offset)| {
            let is_removed = *offset < partitions.require(*id)?.log_start();
            require(is_removed || self.is_gap(*id, *offset), "a cancelled message is not a gap")
        })
    }
}

impl Rows for Removals {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Cancelled(id, offset) => self.settled_by(id, offset).map(cancelled::row),
            RowKey::Gaps(id, block) => self.gaps.get(&(id, block)).map(gaps::row),
            RowKey::Compaction(id) => self.compactions.get(&id).map(compaction::row),
            RowKey::Purged(id) => self.is_start_purged(id).then(purged::row),
            _ => None,
        }
    }
}
