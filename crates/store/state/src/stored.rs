//! Rows that did not change since the last checkpoint, a few at a time: what a scrub compares with the stored ones.

use std::num::NonZeroU32;

use queen_model::OpenTransactionId;
use queen_record::ids::{Offset, PartitionId};

use crate::Keyspace;
use crate::addressed;
use crate::cursor::GroupNumber;
use crate::cut::{RowKey, StoredRow};
use crate::ephemeral::{self, EphemeralName};
use crate::flags;
use crate::kv::{Keyed, KvName};
use crate::partition::QueueNumber;
use crate::rows::{self, RowError};
use crate::tables::State;
use crate::transactions::{self, RUN_SUFFIX, TRANSACTION_SUFFIX};
use crate::{ahead, compaction, copies, gaps, letters, matches, passed, spans};

/// A stored row as this build would store it: rows of an older version differ from it in their bytes only.
///
/// # Errors
/// As a load of the row.
pub fn stored_again(keyspace: Keyspace, key: &[u8], value: &[u8]) -> Result<Vec<u8>, RowError> {
    let number = |number| {
        NonZeroU32::new(number).ok_or_else(|| RowError("a number in the key is 0".to_owned()))
    };
    Ok(match keyspace {
        Keyspace::Meta => value.to_vec(),
        Keyspace::Queues => {
            let queue = number(rows::split_u32(key)?.0)?;
            rows::queue_row(&rows::queue_from_row(queue, value)?)
        }
        Keyspace::Groups => {
            let (_, rest) = rows::split_u32(key)?;
            let group = GroupNumber(number(rows::split_u32(rest)?.0)?);
            rows::group_row(&rows::group_from_row(group, value)?)
        }
        Keyspace::Partitions => {
            let (partition, name) = rows::partition_from_row(value)?;
            rows::partition_row(&partition, name)
        }
        Keyspace::Cursors if addressed::is_key(key) => {
            addressed::row(addressed::from_row(key, value)?.2)
        }
        Keyspace::Cursors if passed::is_key(key) => passed::row(&passed::from_row(key, value)?.1),
        Keyspace::Cursors if spans::is_key(key) => spans::row(&spans::from_row(value)?),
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
    /// And then the switches, all at once.
    flags: bool,
}

impl RowPlace {
    /// Whether the walk has passed the row.
    pub(crate) fn is_behind(&self, row: &RowKey) -> bool {
        match row {
            RowKey::Queue(queue) | RowKey::Group(queue, _) => (queue.0.get() as usize) < self.queue,
            RowKey::Partition(id)
            | RowKey::Cursor(id, _)
            | RowKey::Addressed(id, _)
            | RowKey::Passed(id, _)
            | RowKey::Ahead(id, _)
            | RowKey::Spans(id, _)
            | RowKey::Superseded(id, _)
            | RowKey::Cancelled(id, _)
            | RowKey::Copy(id, _)
            | RowKey::Gaps(id, _)
            | RowKey::Matches((id, ..))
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
        assert!(!self.is_cut(), "rows are compared while a checkpoint is under way");
        let mut rows = Vec::new();
        let is_more = self.walk(place, max, &mut |key| {
            if !self.is_dirty(&key) && self.unloaded_hash(&key).is_none() {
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
        for held in self.queues.iter().skip(place.queue) {
            place.queue += 1;
            let Some(queue) = held.as_deref() else { continue };
            any = true;
            let mut shown = show(RowKey::Queue(queue.number));
            for group in queue.groups.keys() {
                shown = show(RowKey::Group(queue.number, *group));
            }
            if shown >= max {
                return true;
            }
        }
        for (id, row) in self.partitions.iter_from(PartitionId(place.partition)) {
            place.partition = id.0 + 1;
            any = true;
            if self.rows_of(id, row.queue, &mut show) >= max {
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
        queue: QueueNumber,
        show: &mut impl FnMut(RowKey) -> usize,
    ) -> usize {
        let mut shown = show(RowKey::Partition(id));
        for (offset, _) in self.addressed_from(id, Offset(0)) {
            shown = show(RowKey::Addressed(id, offset));
        }
        for (original, _) in self.shared_copies_from(id, Offset(0)) {
            shown = show(RowKey::Copy(id, original));
        }
        for offset in self.superseded_below(id, Offset(u64::MAX)) {
            shown = show(RowKey::Superseded(id, offset));
        }
        for offset in self.cancellations_in(id, Offset(0)..Offset(u64::MAX)) {
            shown = show(RowKey::Cancelled(id, offset));
        }
        if self.compactions.contains_key(&id) {
            shown = show(RowKey::Compaction(id));
        }
        if self.is_read_by_offset(id) {
            shown = show(RowKey::ReadByOffset(id));
        }
        if self.is_start_purged(id) {
            shown = show(RowKey::Purged(id));
        }
        let runs = self.uncommitted_in(id, Offset(0)..Offset(u64::MAX));
        for row in self.gap_rows(id).chain(runs.map(|(run, _)| RowKey::Uncommitted(id, run.start)))
        {
            shown = show(row);
        }
        for block in self.match_blocks(id, &(Offset(0)..Offset(u64::MAX))) {
            shown = show(RowKey::Matches(block));
        }
        let Some(queue) = self.queue_by_number(queue) else { return shown };
        for group in queue.groups.keys() {
            if self.other_cursor(id, *group).is_some() {
                shown = show(RowKey::Cursor(id, *group));
            }
            if self.passed.contains_key(&(id, *group)) {
                shown = show(RowKey::Passed(id, *group));
            }
            if self.ahead.contains_key(&(id, *group)) {
                shown = show(RowKey::Ahead(id, *group));
            }
            if self.spans(id, *group).is_some() {
                shown = show(RowKey::Spans(id, *group));
            }
        }
        for letter in queue.dead_letters_at(id, i64::MIN..=i64::MAX) {
            shown = show(RowKey::Dead(id, letter.letter.id));
        }
        shown
    }
}
