//! The tables and how they are read and cut for a checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use queen_model::{Ahead, Features, Flags, KINDS_VERSION, PassedRange, SharedCopy};
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId, Tenant};

use crate::cursor::{Cursor, GroupNumber};
use crate::cut::{Cut, RowKey, RowSet, StoredRow};
use crate::digest::{Tally, row_hash};
use crate::ephemeral::{self, EphemeralTable};
use crate::kv::{Keyed, KvTable};
use crate::partition::{Partition, QueueNumber};
use crate::partition_table::PartitionTable;
use crate::queue::Queue;
use crate::rows::{self, Scalars};
use crate::streams::Streams;
use crate::transactions::Transactions;
use crate::{
    Keyspace, addressed, ahead, cancelled, compaction, copies, flags, gaps, letters, matches,
    passed,
};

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
    pub(crate) queues: Vec<Option<Box<Queue>>>,
    pub(crate) names: BTreeMap<Tenant, BTreeMap<Arc<str>, QueueNumber>>,
    pub(crate) partitions: PartitionTable,
    /// Cursors whose retry state is stuck.
    pub(crate) stuck: BTreeSet<(PartitionId, GroupNumber)>,
    pub(crate) failing: crate::failures::FailureIndex,
    /// The group of each message that only one group receives.
    pub(crate) addressed: BTreeMap<(PartitionId, Offset), Arc<str>>,
    /// The messages that each cursor has passed without completing them.
    pub(crate) passed: BTreeMap<(PartitionId, GroupNumber), Box<[PassedRange]>>,
    /// What cursors know about the messages ahead of them. None is empty.
    pub(crate) ahead: BTreeMap<(PartitionId, GroupNumber), Arc<Ahead>>,
    pub(crate) spans: BTreeMap<(PartitionId, GroupNumber), crate::Spans>,
    /// The replayed copies that conflating groups skip.
    pub(crate) superseded: BTreeSet<(PartitionId, Offset)>,
    /// The cancelled messages, each with the groups that had settled it.
    pub(crate) cancelled: BTreeMap<(PartitionId, Offset), Box<[GroupNumber]>>,
    /// The copies that all groups received, by the offset of the original.
    pub(crate) copies: BTreeMap<(PartitionId, Offset), SharedCopy>,
    /// The retained offsets that have no message, by the first offset of each bitmap.
    pub(crate) gaps: BTreeMap<(PartitionId, Offset), roaring::RoaringBitmap>,
    pub(crate) compactions: BTreeMap<PartitionId, queen_model::CompactionMarks>,
    /// The partitions that were purged up to their log start.
    pub(crate) purged: BTreeSet<PartitionId>,
    /// The partitions that a client has read by offset.
    pub(crate) read_by_offset: BTreeSet<PartitionId>,
    /// The live groups that have a filter, and what they receive.
    pub(crate) filtered: BTreeSet<(QueueNumber, GroupNumber)>,
    pub(crate) matches: BTreeMap<matches::BlockKey, matches::Block>,
    pub(crate) transactions: Transactions,
    /// Deleted queues (no group) and deleted groups whose rows are still to be removed.
    pub(crate) garbage: BTreeSet<(QueueNumber, Option<GroupNumber>)>,
    pub(crate) kv: KvTable,
    pub(crate) timers: KvTable,
    pub(crate) streams: Streams,
    pub(crate) ephemeral: EphemeralTable,
    pub(crate) flags: Flags,
    pub(crate) logs: Vec<u8>,
    pub(crate) unloads_letters: bool,
    /// Bytes of the dead letters that were added since the last complete cut began.
    pub(crate) loaded_letter_bytes: u64,
    dirty: RowSet,
    /// Behind a lock of its own, so that the checkpoint needs only shared access to the state.
    cut: Option<Mutex<Cut>>,
    pub(crate) tally: Option<Box<Tally>>,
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
            queues: Vec::new(),
            names: BTreeMap::new(),
            partitions: PartitionTable::default(),
            stuck: BTreeSet::new(),
            failing: crate::failures::FailureIndex::default(),
            addressed: BTreeMap::new(),
            passed: BTreeMap::new(),
            ahead: BTreeMap::new(),
            spans: BTreeMap::new(),
            superseded: BTreeSet::new(),
            cancelled: BTreeMap::new(),
            copies: BTreeMap::new(),
            gaps: BTreeMap::new(),
            compactions: BTreeMap::new(),
            purged: BTreeSet::new(),
            read_by_offset: BTreeSet::new(),
            filtered: BTreeSet::new(),
            matches: BTreeMap::new(),
            transactions: Transactions::default(),
            garbage: BTreeSet::new(),
            kv: KvTable::default(),
            timers: KvTable::default(),
            streams: Streams::default(),
            ephemeral: EphemeralTable::new(),
            flags: Flags::default(),
            logs: Vec::new(),
            unloads_letters: false,
            loaded_letter_bytes: 0,
            dirty: RowSet::default(),
            cut: None,
            tally: None,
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

    /// The live queue of this name.
    pub fn queue(&self, tenant: Tenant, name: &str) -> Option<&Queue> {
        self.queue_by_number(*self.names.get(&tenant)?.get(name)?)
    }

    /// The queue of this number, deleted ones included while they are swept.
    pub fn queue_by_number(&self, number: QueueNumber) -> Option<&Queue> {
        self.queues.get(number.0.get() as usize)?.as_deref()
    }

    /// A tenant's live queues by name.
    pub fn queues(&self, tenant: Tenant) -> impl Iterator<Item = &Queue> + '_ {
        let names = self.names.get(&tenant);
        names.into_iter().flat_map(|names| names.values()).filter_map(|n| self.queue_by_number(*n))
    }

    /// Every tenant's live queues.
    pub fn all_queues(&self) -> impl Iterator<Item = &Queue> + '_ {
        self.names
            .values()
            .flat_map(|names| names.values())
            .filter_map(|number| self.queue_by_number(*number))
    }

    /// The live partition of this name in `queue`.
    pub fn partition_named(&self, queue: &Queue, name: &str) -> Option<PartitionId> {
        queue.names.find(name, &self.partitions)
    }

    /// Loads what [`State::partition_named`] reads for these names into the CPU's caches, and returns the partition that each
    /// probably names. A lookup is a chain of cache misses. Here each step is taken for all names, so that the misses overlap.
    pub fn warm_partitions<'a>(
        &self,
        queue: &Queue,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<Option<PartitionId>> {
        let ids = queue.names.guess(names);
        let rows = || ids.iter().flatten().filter_map(|id| self.partitions.get(*id));
        std::hint::black_box(rows().fold(0, |seen, row| seen | row.last_offset));
        std::hint::black_box(
            rows().fold(0, |seen, row| seen | row.name.bytes().next().unwrap_or(0)),
        );
        ids
    }

    /// The partition of this number, unless it or its queue is deleted.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        let row = self.partitions.get(id)?;
        self.queue_by_number(row.queue).filter(|queue| !queue.deleted).map(|_| row)
    }

    /// The offset below which a partition's records may be reclaimed; `None` when all of them may, because the partition
    /// or its queue is deleted. One look into a table.
    ///
    /// The caller must ask only about records of applied entries: a partition that is not made yet is not there either.
    /// The answer never goes back: numbers are not reused and marks only rise.
    pub fn reclaimable(&self, id: PartitionId) -> Option<Offset> {
        self.partition(id).map(Partition::hashes_start)
    }

    /// A partition's name.
    pub fn partition_name<'a>(&'a self, partition: &'a Partition) -> &'a str {
        &partition.name
    }

    /// Partitions in the tables, those of deleted queues included.
    pub fn partition_count(&self) -> u64 {
        self.partitions.len()
    }

    /// Every partition in the tables, by number, from `from` on.
    pub fn partitions_from(
        &self,
        from: PartitionId,
    ) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.partitions.iter_from(from)
    }

    /// Every partition in the tables, by number.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.partitions.iter_from(PartitionId(0))
    }

    /// A group's cursor in one partition.
    pub fn cursor(&self, id: PartitionId, group: GroupNumber) -> Option<&Cursor> {
        let row = self.partitions.get(id)?;
        row.cursor.as_ref().filter(|first| first.group == group).or_else(|| row.other_cursor(group))
    }

    /// A cursor that is stored as a row of its own.
    pub(crate) fn other_cursor(&self, id: PartitionId, group: GroupNumber) -> Option<&Cursor> {
        self.partitions.get(id)?.other_cursor(group)
    }

    /// The cursors that hold a lease, by partition and group.
    pub fn leased_cursors(&self) -> Vec<(PartitionId, GroupNumber)> {
        let leased = self.all_cursors().filter(|(_, cursor)| cursor.lease().is_some());
        let mut leased: Vec<_> = leased.map(|(id, cursor)| (id, cursor.group)).collect();
        leased.sort_unstable();
        leased.dedup();
        leased
    }

    /// Whether rows of what was deleted or reset are still to be removed.
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty() || self.streams.has_garbage()
    }

    /// Rows that changed since the last cut.
    pub fn dirty_rows(&self) -> u64 {
        self.dirty.len()
    }

    /// Bytes that the next checkpoint writes, about: what changed since the last cut, as it is now. Of very many rows some
    /// from all over the tables stand for the others.
    pub fn dirty_bytes(&self) -> u64 {
        let of = |key| ROW_BYTES + self.encode(key).map_or(0, |value| value.len() as u64);
        let (partitions, others) = self.dirty.counts();
        let step = others.div_ceil(ROWS_LOOKED_AT).max(1);
        let sum: u64 = self.dirty.others().step_by(step).map(of).sum();
        partitions * ROW_BYTES + sum * step as u64
    }

    // --- dirty rows and the cut ---

    /// Marks a row as changing. Must be called before the change: a cut or a digest under way still needs the old value.
    pub(crate) fn touch(&mut self, key: &RowKey) {
        // An entry may name a partition that was never created. It is refused, and must not size a table first.
        if matches!(key, RowKey::Partition(id) if *id > self.next_partition()) {
            return;
        }
        self.count_before(key);
        if self.cut_mut().is_some_and(|cut| cut.pending.remove(key)) {
            let value = self.encode(key);
            if let Some(cut) = self.cut_mut() {
                cut.saved.insert(key.clone(), value);
            }
        }
        self.dirty.insert(key);
    }

    fn cut_mut(&mut self) -> Option<&mut Cut> {
        self.cut.as_mut().map(|cut| cut.get_mut().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn is_dirty(&self, key: &RowKey) -> bool {
        self.dirty.contains(key)
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.cut.is_some()
    }

    /// Starts a checkpoint as of the last applied entry; `logs` is the logs' durable point to record with it.
    ///
    /// Returns the rows of `meta`, which must be written in the same transaction.
    /// # Panics
    /// When the last cut was not finished: one checkpoint is in flight at a time.
    pub fn begin_cut(&mut self, logs: &[u8]) -> Vec<StoredRow> {
        assert!(self.cut.is_none(), "a checkpoint is already under way");
        self.logs = logs.to_vec();
        let pending = std::mem::take(&mut self.dirty);
        self.cut = Some(Mutex::new(Cut {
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
        let Some(cut) = &self.cut else { return Vec::new() };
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
                cut.letters.push((*partition, *id, row_hash(&key.stored().1, value)));
                bytes += value.len();
            }
            let (keyspace, key) = key.stored();
            found.push(StoredRow { keyspace, key, value });
        }
        found
    }

    /// Ends the checkpoint: its rows are in the store.
    pub fn finish_cut(&mut self) {
        let Some(cut) = self.cut.take() else { return };
        let cut = cut.into_inner().unwrap_or_else(PoisonError::into_inner);
        let left = cut.pending.len() + cut.saved.len() as u64;
        assert!(left == 0, "a checkpoint ended with {left} rows unwritten");
        self.loaded_letter_bytes -= cut.letter_bytes;
        for letter in cut.letters {
            self.unload_letter(letter);
        }
    }

    /// A row's stored value now; `None` when it is gone.
    pub(crate) fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Queue(number) => self.queue_by_number(number).map(rows::queue_row),
            RowKey::Group(queue, group) => {
                self.queue_by_number(queue)?.groups.get(&group).map(rows::group_row)
            }
            RowKey::Partition(id) => {
                let row = self.partitions.get(id)?;
                Some(rows::partition_row(row, self.partition_name(row)))
            }
            RowKey::Addressed(id, offset) => {
                self.addressed.get(&(id, offset)).map(|group| addressed::row(group))
            }
            RowKey::Passed(id, group) => {
                self.passed.get(&(id, group)).map(|ranges| passed::row(ranges))
            }
            RowKey::Spans(id, group) => self.spans(id, group).map(crate::spans::row),
            RowKey::Ahead(id, group) => self.ahead.get(&(id, group)).map(|it| ahead::row(it)),
            RowKey::Superseded(id, offset) => {
                self.superseded.contains(&(id, offset)).then(|| vec![rows::VERSION])
            }
            RowKey::Cancelled(id, at) => self.cancelled.get(&(id, at)).map(|it| cancelled::row(it)),
            RowKey::Copy(id, original) => self.copies.get(&(id, original)).map(copies::row),
            RowKey::Compaction(id) => self.compactions.get(&id).map(compaction::row),
            RowKey::ReadByOffset(id) => self.is_read_by_offset(id).then(crate::purged::row),
            RowKey::Purged(id) => self.is_start_purged(id).then(crate::purged::row),
            RowKey::Gaps(id, block) => self.gaps.get(&(id, block)).map(gaps::row),
            RowKey::Matches(block) => self.matches.get(&block).map(matches::row),
            RowKey::Uncommitted(id, first) => self.transactions.run_row(id, first),
            RowKey::Transaction(id) => self.transactions.row(id),
            RowKey::Cursor(id, group) => self.other_cursor(id, group).map(rows::cursor_row),
            RowKey::Dead(id, letter) => {
                let entry = self.letter_entry(id, letter)?;
                assert!(
                    entry.stored_hash.is_none(),
                    "dead letter {letter} is encoded without its payload"
                );
                Some(letters::row(&entry.row, entry.metadata()))
            }
            RowKey::Keyed(table, ref name) => self.keyed(table).view(name).map(rows::kv_row),
            RowKey::Ephemeral(ref name) => self.ephemeral.get(name).map(ephemeral::row),
            RowKey::Flag(flag) => flags::row(self.flags, flag),
        }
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

    pub(crate) fn queue_mut(&mut self, number: QueueNumber) -> Option<&mut Queue> {
        self.queues.get_mut(number.0.get() as usize)?.as_deref_mut()
    }
}
