//! Fills the tables from the rows of a checkpoint.

use queen_record::ids::PartitionId;

use crate::catalog::kinds;
use crate::cursor::GroupNumber;
use crate::digest::row_hash;
use crate::letters::StoredLetter;
use crate::partitions::offset_reads;
use crate::progress::CursorAt;
use crate::rows::{self, RowError, missing, split_partition};
use crate::tables::{LOGS_KEY, SCALARS_KEY, State};
use crate::transactions::{self, RUN_SUFFIX, TRANSACTION_SUFFIX};
use crate::{Keyspace, addressed, batches, flags, letters, passed, span_rows};

impl State {
    /// Takes one row of the checkpoint. Rows come table by table in the order of [`Keyspace::ALL`].
    ///
    /// # Errors
    /// When the row is newer than this build or refers to something that is not there.
    pub fn load_row(
        &mut self,
        keyspace: Keyspace,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), RowError> {
        match keyspace {
            Keyspace::Meta => self.load_meta(key, value),
            Keyspace::Queues => self.catalog.load_queue(key, value),
            Keyspace::Groups if kinds::is_key(key) => self.catalog.load_kind(key, value),
            Keyspace::Groups => self.catalog.load_group(key, value),
            Keyspace::Partitions => self.load_partition(key, value),
            Keyspace::Cursors if addressed::is_key(key) => {
                let (id, offset, group) = addressed::from_row(key, value)?;
                let name = self.addressee_name(id, offset, group).map_err(RowError)?;
                self.progress.address(None, id, offset, name);
                Ok(())
            }
            Keyspace::Cursors if batches::is_key(key) => {
                batches::Stored::read(key, value).map(|row| self.batches.load(row))
            }
            Keyspace::Cursors if span_rows::is_key(key) => self.load_spans(key, value),
            Keyspace::Cursors
                if self.progress.load(key, value)? || self.removals.load(key, value)? =>
            {
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, offset_reads::KEY_SUFFIX) => {
                self.partitions.load_offset_read(key, value)
            }
            Keyspace::Cursors if addressed::has_suffix(key, RUN_SUFFIX) => {
                transactions::run_from_row(key, value)
                    .map(|(key, run)| self.transactions.insert_run(key, run))
            }
            Keyspace::Cursors if addressed::has_suffix(key, TRANSACTION_SUFFIX) => {
                transactions::from_row(key, value)
                    .map(|(id, open)| self.transactions.insert(id, open))
            }
            Keyspace::Cursors => self.load_cursor(key, value),
            Keyspace::DeadLetters => self.load_dead_letter(key, value),
            Keyspace::Kv => self.kv.load(&rows::kv_from_row(key, value)?).map_err(RowError),
            Keyspace::Timers => {
                self.load_timer(&rows::timer_from_row(key, value)?).map_err(RowError)
            }
            Keyspace::Queries => {
                self.streams.load_query(&rows::kv_from_row(key, value)?).map_err(RowError)
            }
            Keyspace::QueryState => {
                self.streams.rows.load(&rows::kv_from_row(key, value)?).map_err(RowError)
            }
            Keyspace::Ephemeral => self.load_ephemeral(key, value),
            Keyspace::Flags => {
                self.flags.set(flags::from_row(key, value)?, false);
                Ok(())
            }
        }
    }

    fn load_meta(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        match key {
            SCALARS_KEY => {
                self.scalars = rows::scalars_from_row(value)?;
                if self.scalars.catalogue > self.reads {
                    return Err(RowError(format!(
                        "this build reads effect catalogue version {}, and the directory was written under {}: start the version \
                         that wrote it or a newer one, never an older one",
                        self.reads, self.scalars.catalogue
                    )));
                }
            }
            LOGS_KEY => self.logs = value.to_vec(),
            other => {
                let name = String::from_utf8_lossy(other).into_owned();
                return Err(RowError(format!("meta row {name} is not known to this build")));
            }
        }
        Ok(())
    }

    fn load_partition(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (id, row) = (split_partition(key)?.0, rows::partition_from_row(value)?);
        self.catalog.load_partition(id, &row)?;
        let group = row.cursor.as_ref().map(|cursor| cursor.group);
        self.partitions.load(id, row);
        group.map_or(Ok(()), |group| self.index_cursor(id, group))
    }

    /// The last row was loaded: whatever is asked of the state from now on is as fast as it will be.
    pub fn end_load(&mut self) {
        self.catalog.end_load();
    }

    fn load_cursor(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (id, cursor) = (split_partition(key)?.0, rows::cursor_from_row(value)?);
        let group = cursor.group;
        self.partitions.load_cursor(id, cursor);
        self.index_cursor(id, group)
    }

    fn index_cursor(&mut self, id: PartitionId, group: GroupNumber) -> Result<(), RowError> {
        let row = self.partitions.get(id).ok_or_else(|| missing("partition", id.0))?;
        let at = CursorAt { id, row, group };
        at.cursor().into_iter().for_each(|cursor| self.catalog.load_cursor(row.queue, cursor));
        self.progress.index_retries(at);
        self.progress.index_failures(at);
        Ok(())
    }

    fn load_spans(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (id, group) = passed::split_key(key)?;
        let row = self.partitions.get(id).ok_or_else(|| missing("partition", id.0))?;
        let count = self.progress.load_spans(CursorAt { id, row, group }, key, value)?;
        self.catalog.count_spans(row.queue, group, count);
        Ok(())
    }

    fn load_dead_letter(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (row, metadata) = letters::from_row(value)?;
        let (partition, id) = (row.letter.partition, row.letter.id);
        let owner =
            self.partitions.get(partition).ok_or_else(|| missing("partition", partition.0))?;
        self.catalog.insert_letter(owner.queue, row, metadata);
        if self.unloads_letters {
            self.unload_letter(StoredLetter { partition, id, row_hash: row_hash(key, value) });
        }
        Ok(())
    }
}
