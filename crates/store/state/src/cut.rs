//! Which rows a checkpoint has to write, and their values as of one entry while apply goes on.
//!
//! A cut swaps the set of dirty rows out and copies no value. Rows are encoded when the checkpoint thread asks for
//! them, a few at a time; a row that apply is about to change first is encoded by apply and kept aside. So a cut
//! costs the answer path nothing, and memory only for rows that change while the checkpoint runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use queen_model::{BatchNumber, Flag, OpenTransactionId};
use queen_record::ids::{Offset, PartitionId, Uuid};

use crate::catalog::kinds::{self, KindNumber};
use crate::cursor::GroupNumber;
use crate::digest::Tally;
use crate::ephemeral::{self, EphemeralName};
use crate::kv::{Keyed, KvName};
use crate::letters::StoredLetter;
use crate::partition::QueueNumber;
use crate::partition_set::PartitionSet;
use crate::{
    Keyspace, addressed, ahead, compaction, copies, flags, gaps, passed, rows, span_rows,
    transactions,
};

/// One stored row by its identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowKey {
    Queue(QueueNumber),
    Group(QueueNumber, GroupNumber),
    Kind(QueueNumber, KindNumber),
    Partition(PartitionId),
    Cursor(PartitionId, GroupNumber),
    Addressed(PartitionId, Offset),
    Passed(PartitionId, GroupNumber),
    Ahead(PartitionId, GroupNumber),
    Spans(PartitionId, GroupNumber),
    SpanBlock(PartitionId, GroupNumber, u64),
    Superseded(PartitionId, Offset),
    Cancelled(PartitionId, Offset),
    Copy(PartitionId, Offset),
    Gaps(PartitionId, Offset),
    Matches(crate::matches::BlockKey),
    Compaction(PartitionId),
    Purged(PartitionId),
    ReadByOffset(PartitionId),
    Batch(BatchNumber),
    BatchChunk(BatchNumber, u64),
    BatchRun(crate::batches::RunKey),
    Uncommitted(PartitionId, Offset),
    Transaction(OpenTransactionId),
    Dead(PartitionId, Uuid),
    Keyed(Keyed, KvName),
    Ephemeral(EphemeralName),
    Flag(Flag),
}

impl RowKey {
    pub(crate) fn stored(&self) -> (Keyspace, Vec<u8>) {
        match *self {
            Self::Queue(queue) => (Keyspace::Queues, rows::key_u32(queue.0.get(), None)),
            Self::Group(queue, group) => {
                (Keyspace::Groups, rows::key_u32(queue.0.get(), Some(group.0.get())))
            }
            Self::Kind(queue, kind) => (Keyspace::Groups, kinds::key(queue, kind)),
            Self::Partition(id) => (Keyspace::Partitions, rows::key_partition(id, &[])),
            Self::Addressed(id, offset) => (Keyspace::Cursors, addressed::key(id, offset)),
            Self::Passed(id, group) => (Keyspace::Cursors, passed::key(id, group)),
            Self::Ahead(id, group) => (Keyspace::Cursors, ahead::key(id, group)),
            Self::Spans(id, group) => (Keyspace::Cursors, span_rows::key(id, group)),
            Self::SpanBlock(id, group, block) => {
                (Keyspace::Cursors, span_rows::block_key(id, group, block))
            }
            Self::Superseded(id, offset) => {
                (Keyspace::Cursors, addressed::key_with(id, offset, ahead::SUPERSEDED_SUFFIX))
            }
            Self::Cancelled(id, offset) => {
                (Keyspace::Cursors, addressed::key_with(id, offset, crate::cancelled::KEY_SUFFIX))
            }
            Self::Copy(id, original) => (Keyspace::Cursors, copies::key(id, original)),
            Self::Compaction(id) => {
                (Keyspace::Cursors, addressed::key_with(id, Offset(0), compaction::KEY_SUFFIX))
            }
            Self::ReadByOffset(id) => {
                let suffix = crate::offset_reads::KEY_SUFFIX;
                (Keyspace::Cursors, addressed::key_with(id, Offset(0), suffix))
            }
            Self::Purged(id) => {
                (Keyspace::Cursors, addressed::key_with(id, Offset(0), crate::purged::KEY_SUFFIX))
            }
            Self::Gaps(id, block) => {
                (Keyspace::Cursors, addressed::key_with(id, block, gaps::KEY_SUFFIX))
            }
            Self::Uncommitted(id, first) => {
                (Keyspace::Cursors, addressed::key_with(id, first, transactions::RUN_SUFFIX))
            }
            Self::Batch(_) | Self::BatchChunk(..) | Self::BatchRun(_) => {
                (Keyspace::Cursors, crate::batches::stored_key(self))
            }
            Self::Matches(block) => (Keyspace::Cursors, crate::matches::key(block)),
            Self::Transaction(id) => (Keyspace::Cursors, transactions::key(id)),
            Self::Cursor(id, group) => {
                (Keyspace::Cursors, rows::key_partition(id, &rows::key_u32(group.0.get(), None)))
            }
            Self::Dead(id, letter) => (Keyspace::DeadLetters, rows::key_partition(id, &letter.0)),
            Self::Keyed(Keyed::Timers, ref name) => (Keyspace::Timers, rows::key_timer(name)),
            Self::Keyed(table, ref name) => (table.keyspace(), rows::key_kv(name)),
            Self::Ephemeral(ref name) => (Keyspace::Ephemeral, ephemeral::key(name)),
            Self::Flag(flag) => (Keyspace::Flags, flags::key(flag)),
        }
    }
}

/// Rows by identity: partitions, of which there are millions, as a bitmap.
#[derive(Default)]
pub(crate) struct RowSet {
    partitions: PartitionSet,
    others: BTreeSet<RowKey>,
}

impl RowSet {
    pub(crate) fn insert(&mut self, key: &RowKey) {
        match key {
            RowKey::Partition(id) => self.partitions.insert(*id),
            other => {
                self.others.insert(other.clone());
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &RowKey) -> bool {
        match key {
            RowKey::Partition(id) => self.partitions.remove(*id),
            other => self.others.remove(other),
        }
    }

    pub(crate) fn contains(&self, key: &RowKey) -> bool {
        match key {
            RowKey::Partition(id) => self.partitions.contains(*id),
            other => self.others.contains(other),
        }
    }

    /// The first row in stored order, taken out.
    pub(crate) fn pop(&mut self) -> Option<RowKey> {
        let partition = self.partitions.first().map(RowKey::Partition);
        match (self.others.first(), partition) {
            (Some(other), Some(partition)) if partition < *other => self.take(partition),
            (None, Some(partition)) => self.take(partition),
            _ => self.others.pop_first(),
        }
    }

    fn take(&mut self, key: RowKey) -> Option<RowKey> {
        self.remove(&key).then_some(key)
    }

    /// Partitions, and all others.
    pub(crate) fn counts(&self) -> (u64, usize) {
        (self.partitions.len(), self.others.len())
    }

    /// All but the partitions.
    pub(crate) fn others(&self) -> impl Iterator<Item = &RowKey> {
        self.others.iter()
    }

    pub(crate) fn len(&self) -> u64 {
        self.partitions.len() + self.others.len() as u64
    }
}

/// One stored change of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// Its table.
    pub keyspace: Keyspace,
    /// Its key.
    pub key: Vec<u8>,
    /// Its value; `None` removes the row.
    pub value: Option<Vec<u8>>,
}

/// A checkpoint under way.
pub(crate) struct Cut {
    pub(crate) pending: RowSet,
    pub(crate) saved: BTreeMap<RowKey, Option<Vec<u8>>>,
    /// Dead letters to unload when it is complete.
    pub(crate) letters: Vec<StoredLetter>,
    pub(crate) letter_bytes: u64,
}

/// A part of the state that has stored rows.
pub(crate) trait Rows {
    /// The stored value of one of its rows, or `None` if that row does not exist.
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>>;

    /// The hash of a row whose value is only in the store.
    fn unloaded_hash(&self, _key: &RowKey) -> Option<u64> {
        None
    }
}

/// Records which rows change, for the next checkpoint and for a digest that is under way.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) dirty: RowSet,
    /// It has its own lock, so that the checkpoint needs only shared access to the state.
    pub(crate) cut: Option<Mutex<Cut>>,
    pub(crate) tally: Option<Box<Tally>>,
}

impl Changes {
    /// Call it before a row of `owner` changes, because a cut or a digest may need the old value.
    pub(crate) fn touch(&mut self, key: &RowKey, owner: &dyn Rows) {
        if let Some(tally) = &mut self.tally {
            tally.count_before(key, owner);
        }
        if let Some(cut) = &mut self.cut {
            let cut = cut.get_mut().unwrap_or_else(PoisonError::into_inner);
            if cut.pending.remove(key) {
                cut.saved.insert(key.clone(), owner.encode(key));
            }
        }
        self.dirty.insert(key);
    }
}
