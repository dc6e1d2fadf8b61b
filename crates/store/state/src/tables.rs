//! The state, which holds its parts and cuts their rows for a checkpoint.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use queen_model::{Features, Flags, KINDS_VERSION};
use queen_record::ids::{EntryIndex, Micros, PartitionId};

use crate::cut::{Changes, Cut, RowKey, Rows, StoredRow};
use crate::digest::row_hash;
use crate::ephemeral::EphemeralTable;
use crate::kv::{Keyed, KvTable};
use crate::letters::StoredLetter;
use crate::partitions::Partitions;
use crate::rows::{self, Scalars};
use crate::streams::Streams;
use crate::timers::TimerIds;
use crate::transactions::Transactions;
use crate::{Batches, Catalog, GroupProgress, Keyspace, Removals};

/// What a row takes beside its value; all of a partition's.
const ROW_BYTES: u64 = 100;
/// Larger dead letters make a step of a cut shorter, which bounds its memory.
const ROW_BYTES_TYPICAL: usize = 8192;
/// Changed rows that are looked at, at most, to tell how large all are.
const ROWS_LOOKED_AT: usize = 1000;

/// Key of the scalars in `meta`.
pub(crate) const SCALARS_KEY: &[u8] = b"scalars";
/// Key of the logs' durable point in `meta`; its bytes belong to the log layer.
pub(crate) const LOGS_KEY: &[u8] = b"logs";

/// Everything a node knows but the messages.
pub struct State {
    pub(crate) scalars: Scalars,
    /// The newest catalogue of effects that this build reads.
    pub(crate) reads: u32,
    pub(crate) catalog: Catalog,
    pub(crate) partitions: Partitions,
    pub(crate) progress: GroupProgress,
    pub(crate) removals: Removals,
    pub(crate) batches: Batches,
    pub(crate) transactions: Transactions,
    pub(crate) kv: KvTable,
    pub(crate) timers: KvTable,
    pub(crate) timer_ids: TimerIds,
    pub(crate) streams: Streams,
    pub(crate) ephemeral: EphemeralTable,
    pub(crate) flags: Flags,
    pub(crate) logs: Vec<u8>,
    pub(crate) unloads_letters: bool,
    /// Bytes of the dead letters that were added since the last complete cut began.
    pub(crate) loaded_letter_bytes: u64,
    pub(crate) changes: Changes,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// The state before the first entry.
    pub fn new() -> Self {
        Self {
            scalars: Scalars {
                applied: 0,
                term: 0,
                next_partition: 1,
                next_queue: 1,
                kv_version_next: 1,
                last_now: Micros(0),
                max_created: Micros(0),
                catalogue: rows::CATALOGUE_FIRST,
                link: None,
                fence: None,
            },
            reads: KINDS_VERSION,
            catalog: Catalog::default(),
            partitions: Partitions::default(),
            progress: GroupProgress::default(),
            removals: Removals::default(),
            batches: Batches::default(),
            transactions: Transactions::default(),
            kv: KvTable::default(),
            timers: KvTable::default(),
            timer_ids: TimerIds::default(),
            streams: Streams::default(),
            ephemeral: EphemeralTable::new(),
            flags: Flags::default(),
            logs: Vec::new(),
            unloads_letters: false,
            loaded_letter_bytes: 0,
            changes: Changes::default(),
        }
    }

    /// The same of a build that reads another catalogue of effects.
    pub fn reading(catalogue: u32) -> Self {
        Self { reads: catalogue, ..Self::new() }
    }

    /// The catalogue of effects that entries may use.
    pub fn catalogue(&self) -> u32 {
        self.scalars.catalogue
    }

    /// What the applied entries allow every member to read.
    pub fn features(&self) -> Features {
        Features::of(self.catalogue())
    }

    /// The newest catalogue of effects that this build reads.
    pub fn reads(&self) -> u32 {
        self.reads
    }

    /// The last applied entry.
    pub fn applied(&self) -> EntryIndex {
        EntryIndex(self.scalars.applied)
    }

    /// The term of the last applied entry.
    pub fn term(&self) -> u64 {
        self.scalars.term
    }

    /// The number that the next partition gets.
    pub fn next_partition(&self) -> PartitionId {
        PartitionId(self.scalars.next_partition)
    }

    /// The version that the next key gets.
    pub fn kv_version_next(&self) -> u64 {
        self.scalars.kv_version_next
    }

    /// The time that the next entry must be above.
    pub fn last_now(&self) -> Micros {
        self.scalars.last_now
    }

    /// The latest time that an entry or an append has: the next entry is above it.
    pub fn last_time(&self) -> Micros {
        self.scalars.last_now.max(self.scalars.max_created)
    }

    /// The highest time of any append.
    pub fn max_created(&self) -> Micros {
        self.scalars.max_created
    }

    /// The logs' durable point of the checkpoint this state was loaded from; empty when there was none.
    pub fn logs_point(&self) -> &[u8] {
        &self.logs
    }

    /// The queues and their groups.
    #[inline]
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// What the groups know beyond their cursors.
    #[inline]
    pub fn progress(&self) -> &GroupProgress {
        &self.progress
    }

    /// The retained offsets that have no message.
    #[inline]
    pub fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Unloads dead letters that are loaded or checkpointed from now on. The caller must be able to
    /// read them from the store.
    pub fn keep_letters_in_store(&mut self) {
        self.unloads_letters = true;
    }

    /// Bytes of dead letters that leave memory with the next checkpoints, at most.
    pub fn letter_bytes_to_unload(&self) -> u64 {
        if self.unloads_letters { self.loaded_letter_bytes } else { 0 }
    }

    /// Whether rows of what was deleted or reset are still to be removed.
    pub fn has_garbage(&self) -> bool {
        self.catalog.first_garbage().is_some() || self.streams.has_garbage()
    }

    /// Rows that changed since the last cut.
    pub fn dirty_rows(&self) -> u64 {
        self.changes.dirty.len()
    }

    /// Bytes that the next checkpoint writes, about: what changed since the last cut, as it is now. Of very many rows some
    /// from all over the tables stand for the others.
    pub fn dirty_bytes(&self) -> u64 {
        let of = |key| ROW_BYTES + self.encode(key).map_or(0, |value| value.len() as u64);
        let (partitions, others) = self.changes.dirty.counts();
        let step = others.div_ceil(ROWS_LOOKED_AT).max(1);
        let sum: u64 = self.changes.dirty.others().step_by(step).map(of).sum();
        partitions * ROW_BYTES + sum * step as u64
    }

    /// Starts a checkpoint as of the last applied entry; `logs` is the logs' durable point to record with it.
    ///
    /// Returns the rows of `meta`, which must be written in the same transaction.
    /// # Panics
    /// When the last cut was not finished: one checkpoint is in flight at a time.
    pub fn begin_cut(&mut self, logs: &[u8]) -> Vec<StoredRow> {
        assert!(self.changes.cut.is_none(), "a checkpoint is already under way");
        self.logs = logs.to_vec();
        let pending = std::mem::take(&mut self.changes.dirty);
        self.changes.cut = Some(Mutex::new(Cut {
            pending,
            saved: BTreeMap::new(),
            letters: Vec::new(),
            letter_bytes: self.loaded_letter_bytes,
        }));
        let meta = |key: &[u8], value: Vec<u8>| StoredRow {
            keyspace: Keyspace::Meta,
            key: key.to_vec(),
            value: Some(value),
        };
        vec![meta(LOGS_KEY, logs.to_vec()), meta(SCALARS_KEY, rows::scalars_row(&self.scalars))]
    }

    /// Takes up to `max` more rows of the cut, mostly in stored order; none when it is complete.
    ///
    /// It needs only shared access, so planning and reads continue meanwhile.
    pub fn take_cut_rows(&self, max: usize) -> Vec<StoredRow> {
        let Some(cut) = &self.changes.cut else { return Vec::new() };
        let mut cut = cut.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut found, mut bytes) = (Vec::with_capacity(max.min(256)), 0usize);
        while found.len() < max && bytes / ROW_BYTES_TYPICAL < max {
            let (key, value) = match cut.pending.pop() {
                Some(key) => {
                    let value = self.encode(&key);
                    (key, value)
                }
                None => match cut.saved.pop_first() {
                    Some(saved) => saved,
                    None => break,
                },
            };
            if let (RowKey::Dead(partition, id), Some(value), true) =
                (&key, &value, self.unloads_letters)
            {
                let row_hash = row_hash(&key.stored().1, value);
                cut.letters.push(StoredLetter { partition: *partition, id: *id, row_hash });
                bytes += value.len();
            }
            let (keyspace, key) = key.stored();
            found.push(StoredRow { keyspace, key, value });
        }
        found
    }

    /// Ends the checkpoint: its rows are in the store.
    pub fn finish_cut(&mut self) {
        let Some(cut) = self.changes.cut.take() else { return };
        let cut = cut.into_inner().unwrap_or_else(PoisonError::into_inner);
        let left = cut.pending.len() + cut.saved.len() as u64;
        assert!(left == 0, "a checkpoint ended with {left} rows unwritten");
        self.loaded_letter_bytes -= cut.letter_bytes;
        for letter in cut.letters {
            self.unload_letter(letter);
        }
    }

    pub(crate) fn unload_letter(&mut self, letter: StoredLetter) {
        let queue = self.partitions.get(letter.partition).map(|row| row.queue);
        if let Some(letters) = queue.and_then(|queue| self.catalog.letters_mut(queue)) {
            letters.unload(&self.changes, letter);
        }
    }

    /// The part that has a row, or `None` if that part has been removed.
    fn owner(&self, key: &RowKey) -> Option<&dyn Rows> {
        use RowKey as Key;
        Some(match key {
            Key::Queue(_) | Key::Group(..) | Key::Kind(..) => &self.catalog,
            Key::Partition(_) | Key::Cursor(..) | Key::ReadByOffset(_) => &self.partitions,
            Key::Passed(..)
            | Key::Ahead(..)
            | Key::Spans(..)
            | Key::SpanBlock(..)
            | Key::Addressed(..)
            | Key::Superseded(..)
            | Key::Copy(..)
            | Key::Matches(_) => &self.progress,
            Key::Cancelled(..) | Key::Gaps(..) | Key::Compaction(_) | Key::Purged(_) => {
                &self.removals
            }
            Key::Dead(id, _) => self.queue_by_number(self.partitions.get(*id)?.queue)?.letters(),
            Key::Uncommitted(..) | Key::Transaction(_) => &self.transactions,
            Key::Keyed(table, _) => self.keyed(*table),
            Key::Batch(_) | Key::BatchChunk(..) | Key::BatchRun(_) => &self.batches,
            Key::Ephemeral(_) => &self.ephemeral,
            Key::Flag(_) => &self.flags,
        })
    }

    /// A table whose rows are kept like keys.
    pub(crate) fn keyed(&self, table: Keyed) -> &KvTable {
        match table {
            Keyed::Kv => &self.kv,
            Keyed::Timers => &self.timers,
            Keyed::Queries => &self.streams.queries,
            Keyed::QueryState => &self.streams.rows,
        }
    }
}

impl Rows for State {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        self.owner(key)?.encode(key)
    }

    fn unloaded_hash(&self, key: &RowKey) -> Option<u64> {
        self.owner(key)?.unloaded_hash(key)
    }
}
