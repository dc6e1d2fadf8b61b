//! Rows that did not change since the last checkpoint, a few at a time: what a scrub compares with the stored ones.

use queen_model::{BatchNumber, OpenTransactionId};
use queen_record::ids::{Offset, PartitionId};

use crate::Keyspace;
use crate::addressed;
use crate::batches;
use crate::catalog::kinds;
use crate::catalog::rows::{group_from_row, group_row, queue_from_row, queue_row};
use crate::cursor::GroupNumber;
use crate::cut::{RowKey, Rows, StoredRow};
use crate::ephemeral::{self, EphemeralName};
use crate::flags;
use crate::kv::{Keyed, KvName};
use crate::rows::{self, RowError};
use crate::tables::State;
use crate::transactions::{self, RUN_SUFFIX, TRANSACTION_SUFFIX};
use crate::{Partition, Queue};
use crate::{ahead, compaction, copies, gaps, letters, matches, passed, span_rows};

/// A stored row as this build would store it: rows of an older version differ from it in their bytes only.
///
/// # Errors
/// As a load of the row.
pub fn stored_again(keyspace: Keyspace, key: &[u8], value: &[u8]) -> Result<Vec<u8>, RowError> {
    Ok(match keyspace {
        Keyspace::Meta => value.to_vec(),
        Keyspace::Queues => queue_row(&queue_from_row(rows::split_nonzero(key)?.0, value)?),
        Keyspace::Groups if kinds::is_key(key) => kinds::row(kinds::name_from_row(value)?),
        Keyspace::Groups => {
            let (group, _) = rows::split_nonzero(rows::split_u32(key)?.1)?;
            group_row(&group_from_row(GroupNumber(group), value)?)
        }
        Keyspace::Partitions => rows::partition_row(&rows::partition_from_row(value)?),
        Keyspace::Cursors if addressed::is_key(key) => {
            addressed::row(addressed::from_row(key, value)?.2)
        }
        Keyspace::Cursors if batches::is_key(key) => batches::Stored::read(key, value)?.row(),
        Keyspace::Cursors if passed::is_key(key) => passed::row(&passed::from_row(key, value)?.1),
        Keyspace::Cursors if span_rows::is_key(key) => span_rows::stored_again(key, value)?,
        Keyspace::Cursors if ahead::is_key(key) => ahead::row(&ahead::from_row(key, value)?.1),
        Keyspace::Cursors if addressed::has_suffix(key, ahead::SUPERSEDED_SUFFIX) => {
            rows::TakeRow::versioned(value)?.end()?;
            vec![rows::VERSION]
        }
        Keyspace::Cursors if addressed::has_suffix(key, crate::cancelled::KEY_SUFFIX) => {
            crate::cancelled::row(&crate::cancelled::from_row(key, value)?.1)
        }
        Keyspace::Cursors if matches::is_key(key) => {
            matches::row(&matches::from_row(key, value)?.1)
        }
        Keyspace::Cursors if copies::is_key(key) => copies::row(&copies::from_row(key, value)?.1),
        Keyspace::Cursors if addressed::has_suffix(key, gaps::KEY_SUFFIX) => {
            gaps::row(&gaps::from_row(key, value)?.1)
        }
        Keyspace::Cursors if addressed::has_suffix(key, compaction::KEY_SUFFIX) => {
            compaction::row(&compaction::from_row(key, value)?.1)
        }
        Keyspace::Cursors
            if addressed::has_suffix(key, crate::purged::KEY_SUFFIX)
                || addressed::has_suffix(key, crate::offset_reads::KEY_SUFFIX) =>
        {
            crate::purged::from_row(key, value).map(|_| crate::purged::row())?
        }
        Keyspace::Cursors if addressed::has_suffix(key, RUN_SUFFIX) => {
            transactions::run_row(transactions::run_from_row(key, value)?.1)
        }
        Keyspace::Cursors if addressed::has_suffix(key, TRANSACTION_SUFFIX) => {
            transactions::row(&transactions::from_row(key, value)?.1)
        }
        Keyspace::Cursors => rows::cursor_row(&rows::cursor_from_row(value)?),
        Keyspace::Kv | Keyspace::Timers | Keyspace::Queries | Keyspace::QueryState => {
            let mut alone = State::new();
            alone.load_row(keyspace, key, value)?;
            let name = alone.keyed_above(None).next();
            name.and_then(|(table, name)| alone.encode(&RowKey::Keyed(table, name)))
                .unwrap_or_default()
        }
        Keyspace::Ephemeral => ephemeral::row(&ephemeral::from_row(key, value)?.options),
        Keyspace::DeadLetters => {
            let (row, metadata) = letters::from_row(value)?;
            letters::row(&row, metadata.as_ref())
        }
        Keyspace::Flags => flags::from_row(key, value).map(|_| flags::off_row())?,
    })
}

/// How far a walk over all rows has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowPlace {
    /// Queues below this number are done, with their groups.
    queue: usize,
    /// Then partitions below this one, with their cursors and dead letters.
    partition: u64,
    /// Then what is kept like keys, table by table, up to this row.
    keyed: Option<(Keyed, KvName)>,
    /// Then declared ephemeral queues up to this one.
    ephemeral: Option<EphemeralName>,
    /// Then open transactions up to this one.
    transaction: Option<OpenTransactionId>,
    /// Then batches up to this one.
    batch: Option<BatchNumber>,
    /// And then the switches, all at once.
    flags: bool,
}

impl RowPlace {
    /// Whether the walk has passed the row.
    pub(crate) fn is_behind(&self, row: &RowKey) -> bool {
        match row {
            RowKey::Queue(queue) | RowKey::Group(queue, _) | RowKey::Kind(queue, _) => {
                (queue.0.get() as usize) < self.queue
            }
            RowKey::Partition(id)
            | RowKey::Cursor(id, _)
            | RowKey::Addressed(id, _)
            | RowKey::Passed(id, _)
            | RowKey::Ahead(id, _)
            | RowKey::Spans(id, _)
            | RowKey::SpanBlock(id, ..)
            | RowKey::Superseded(id, _)
            | RowKey::Cancelled(id, _)
            | RowKey::Copy(id, _)
            | RowKey::Gaps(id, _)
            | RowKey::Matches((id, ..))
            | RowKey::BatchRun((id, ..))
            | RowKey::Compaction(id)
            | RowKey::Purged(id)
            | RowKey::ReadByOffset(id)
            | RowKey::Uncommitted(id, _)
            | RowKey::Dead(id, _) => id.0 < self.partition,
            RowKey::Keyed(table, name) => {
                self.keyed.as_ref().is_some_and(|(at, last)| (table, name) <= (at, last))
            }
            RowKey::Ephemeral(name) => self.ephemeral.as_ref().is_some_and(|last| name <= last),
            RowKey::Transaction(id) => Some(*id) <= self.transaction,
            RowKey::Batch(number) | RowKey::BatchChunk(number, _) => Some(*number) <= self.batch,
            RowKey::Flag(_) => self.flags,
        }
    }
}

impl State {
    /// Rows as they are stored, from `place` on, which moves; `None` at the end, where it begins again. Rows that changed
    /// since the last cut are left out, and about `max` rows are looked at: those of one queue or partition are not parted.
    ///
    /// # Panics
    /// While a checkpoint is under way: what is stored is then neither the old row nor the new one for certain.
    pub fn unchanged_rows(&self, place: &mut RowPlace, max: usize) -> Option<Vec<StoredRow>> {
        assert!(self.changes.cut.is_none(), "rows are compared while a checkpoint is under way");
        let mut rows = Vec::new();
        let is_more = self.walk(place, max, &mut |key| {
            if !self.changes.dirty.contains(&key) && self.unloaded_hash(&key).is_none() {
                let value = self.encode(&key);
                let (keyspace, key) = key.stored();
                rows.push(StoredRow { keyspace, key, value });
            }
        });
        is_more.then_some(rows)
    }

    /// Shows about `max` rows from `place` on, which moves; those of one queue or partition are not parted. Whether there was
    /// any: at the end it begins again.
    pub(crate) fn walk(
        &self,
        place: &mut RowPlace,
        max: usize,
        show: &mut dyn FnMut(RowKey),
    ) -> bool {
        let mut shown = 0;
        let mut show = |key: RowKey| {
            show(key);
            shown += 1;
            shown
        };
        let mut any = false;
        for held in self.catalog.slots_from(place.queue) {
            place.queue += 1;
            let Some(queue) = held else { continue };
            any = true;
            let mut shown = show(RowKey::Queue(queue.number));
            for group in queue.group_numbers() {
                shown = show(RowKey::Group(queue.number, group));
            }
            for (_, kind) in queue.kinds().iter() {
                shown = show(RowKey::Kind(queue.number, kind));
            }
            if shown >= max {
                return true;
            }
        }
        for (id, row) in self.partitions_from(PartitionId(place.partition)) {
            place.partition = id.0 + 1;
            any = true;
            if self.rows_of(id, row, &mut show) >= max {
                return true;
            }
        }
        for (table, name) in self.keyed_above(place.keyed.clone()) {
            place.keyed = Some((table, name.clone()));
            any = true;
            if show(RowKey::Keyed(table, name)) >= max {
                return true;
            }
        }
        for name in self.ephemerals_above(place.ephemeral.as_ref()) {
            place.ephemeral = Some(name.clone());
            any = true;
            if show(RowKey::Ephemeral(name)) >= max {
                return true;
            }
        }
        for id in self.transactions.ids_above(place.transaction) {
            place.transaction = Some(id);
            any = true;
            if show(RowKey::Transaction(id)) >= max {
                return true;
            }
        }
        let last = place.batch;
        for (number, _) in
            self.batches.from(last.unwrap_or_default()).filter(|it| Some(it.0) > last)
        {
            place.batch = Some(number);
            any = true;
            let shown = show(RowKey::Batch(number));
            if self.batches.chunks(number).fold(shown, |_, key| show(key)) >= max {
                return true;
            }
        }
        if !std::mem::replace(&mut place.flags, true) {
            for flag in self.flags.off() {
                any = true;
                show(RowKey::Flag(flag));
            }
        }
        if !any {
            *place = RowPlace::default();
        }
        any
    }

    /// The names of what is kept like keys, table by table, above one.
    fn keyed_above(
        &self,
        last: Option<(Keyed, KvName)>,
    ) -> impl Iterator<Item = (Keyed, KvName)> + '_ {
        let reached = last.as_ref().map(|(table, _)| *table);
        let tables =
            Keyed::ALL.into_iter().filter(move |table| reached.is_none_or(|at| *table >= at));
        tables.flat_map(move |table| {
            let last = last.as_ref().filter(|(at, _)| *at == table).map(|(_, last)| last);
            self.keyed(table).names_above(last).map(move |name| (table, name))
        })
    }

    fn rows_of(
        &self,
        id: PartitionId,
        row: &Partition,
        show: &mut impl FnMut(RowKey) -> usize,
    ) -> usize {
        let queue = self.queue_by_number(row.queue);
        let groups = queue.into_iter().flat_map(Queue::group_numbers);
        let letters = queue.into_iter().flat_map(|it| it.letters().at(id, i64::MIN..=i64::MAX));
        let runs = self.uncommitted_in(id, Offset(0)..Offset(u64::MAX));
        let rows = (row.other_cursors.iter().map(|cursor| RowKey::Cursor(id, cursor.group)))
            .chain(self.is_read_by_offset(id).then_some(RowKey::ReadByOffset(id)))
            .chain(self.progress.rows_of(id, groups))
            .chain(self.removals.rows_of(id))
            .chain(self.batches.rows_of(id))
            .chain(runs.map(|(run, _)| RowKey::Uncommitted(id, run.start)))
            .chain(letters.map(|row| RowKey::Dead(id, row.letter.id)));
        let shown = show(RowKey::Partition(id));
        rows.fold(shown, |_, key| show(key))
    }
}
