//! Fills the tables from the rows of a checkpoint.

use std::num::NonZeroU32;

use queen_record::ids::PartitionId;

use crate::cursor::GroupNumber;
use crate::digest::row_hash;
use crate::partition::{Partition, QueueNumber};
use crate::queue::{Group, Queue};
use crate::rows::{self, RowError, split_partition};
use crate::tables::{LOGS_KEY, SCALARS_KEY, State};
use crate::transactions::{self, RUN_SUFFIX, TRANSACTION_SUFFIX};
use crate::{
    Keyspace, addressed, ahead, cancelled, compaction, copies, flags, gaps, letters, matches,
    passed,
};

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
            Keyspace::Queues => self.load_queue(key, value),
            Keyspace::Groups => self.load_group(key, value),
            Keyspace::Partitions => self.load_partition(key, value),
            Keyspace::Cursors if addressed::is_key(key) => {
                let (id, offset, group) = addressed::from_row(key, value)?;
                self.put_address(id, offset, group).map_err(RowError)
            }
            Keyspace::Cursors if passed::is_key(key) => {
                let (key, ranges) = passed::from_row(key, value)?;
                self.passed.insert(key, ranges.into());
                Ok(())
            }
            Keyspace::Cursors if crate::spans::is_key(key) => self.load_spans(key, value),
            Keyspace::Cursors if ahead::is_key(key) => {
                self.ahead.extend([ahead::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, ahead::SUPERSEDED_SUFFIX) => {
                self.superseded.insert(addressed::split_key(key)?);
                rows::TakeRow::versioned(value)?.end()
            }
            Keyspace::Cursors if addressed::has_suffix(key, cancelled::KEY_SUFFIX) => {
                self.cancelled.extend([cancelled::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if matches::is_key(key) => {
                self.matches.extend([matches::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if copies::is_key(key) => {
                self.copies.extend([copies::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, gaps::KEY_SUFFIX) => {
                self.gaps.extend([gaps::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, compaction::KEY_SUFFIX) => {
                self.compactions.extend([compaction::from_row(key, value)?]);
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, crate::offset_reads::KEY_SUFFIX) => {
                self.read_by_offset.insert(crate::purged::from_row(key, value)?);
                Ok(())
            }
            Keyspace::Cursors if addressed::has_suffix(key, crate::purged::KEY_SUFFIX) => {
                self.purged.insert(crate::purged::from_row(key, value)?);
                Ok(())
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
                self.timers.load(&rows::timer_from_row(key, value)?).map_err(RowError)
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

    fn load_queue(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let number = nonzero(rows::split_u32(key)?.0)?;
        let queue = rows::queue_from_row(number, value)?;
        if queue.deleted {
            self.garbage.insert((queue.number, None));
        } else {
            let names = self.names.entry(queue.tenant).or_default();
            names.insert(queue.name.clone(), queue.number);
        }
        self.put_queue(queue);
        Ok(())
    }

    pub(crate) fn put_queue(&mut self, queue: Queue) {
        let at = queue.number.0.get() as usize;
        if self.queues.len() <= at {
            self.queues.resize_with(at + 1, || None);
        }
        if let Some(slot) = self.queues.get_mut(at) {
            *slot = Some(Box::new(queue));
        }
    }

    fn load_group(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (queue, rest) = rows::split_u32(key)?;
        let (group, _) = rows::split_u32(rest)?;
        let (queue, group) = (QueueNumber(nonzero(queue)?), GroupNumber(nonzero(group)?));
        let row: Group = rows::group_from_row(group, value)?;
        let deleted = row.sweep_from.is_some();
        let owner = self.queue_mut(queue).ok_or_else(|| missing("queue", queue.0.get().into()))?;
        if !deleted {
            owner.group_names.insert(row.name.clone(), group);
        }
        let is_filtered = row.filter.is_some() && !owner.deleted;
        owner.groups.insert(group, row);
        // The sweep of a deleted queue takes its groups along.
        if deleted && !owner.deleted {
            self.garbage.insert((queue, Some(group)));
        }
        self.filtered.extend(is_filtered.then_some((queue, group)));
        Ok(())
    }

    fn load_partition(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (id, _) = split_partition(key)?;
        let (row, name) = rows::partition_from_row(value)?;
        if self.queue_by_number(row.queue).is_none() {
            return Err(missing("queue", row.queue.0.get().into()));
        }
        if let Some(cursor) = &row.cursor {
            self.index_cursor((row.queue, id), row.log_start(), cursor);
        }
        if let Some(queue) = self.add_partition(id, row, name) {
            queue.names.index_later(id, name);
        }
        Ok(())
    }

    /// The last row was loaded: whatever is asked of the state from now on is as fast as it will be.
    pub fn end_load(&mut self) {
        for queue in self.queues.iter_mut().flatten() {
            queue.names.index_waiting();
        }
    }

    /// Adds a partition to the tables under a name.
    pub(crate) fn put_partition(&mut self, id: PartitionId, row: Partition, name: &str) {
        if let Some(queue) = self.add_partition(id, row, name) {
            queue.names.index(id, name);
        }
    }

    /// The same but for the table that finds it by its name; returns its queue.
    fn add_partition(
        &mut self,
        id: PartitionId,
        mut row: Partition,
        name: &str,
    ) -> Option<&mut Queue> {
        let number = row.queue;
        let cursor = row.cursor.as_ref().map(|cursor| cursor.group);
        let queue = self.queues.get_mut(number.0.get() as usize)?.as_deref_mut()?;
        row.name = name.into();
        queue.retained_bytes += row.retained_bytes;
        queue.consuming_cursors += u64::from(row.cursor.as_ref().is_some_and(|it| it.consumed > 0));
        queue.members.insert(id.0);
        self.partitions.insert(id, row);
        if let Some(group) = cursor.and_then(|group| queue.groups.get_mut(&group)) {
            group.cursor_count += 1;
        }
        Some(queue)
    }

    fn load_cursor(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (id, _) = split_partition(key)?;
        let cursor = rows::cursor_from_row(value)?;
        let row = self.partitions.get(id).ok_or_else(|| missing("partition", id.0))?;
        let (queue, start) = (row.queue, row.log_start());
        if let Some(queue) = self.queue_mut(queue) {
            queue.consuming_cursors += u64::from(cursor.consumed > 0);
            if let Some(group) = queue.groups.get_mut(&cursor.group) {
                group.cursor_count += 1;
            }
        }
        self.index_cursor((queue, id), start, &cursor);
        self.partitions
            .get_mut(id)
            .ok_or_else(|| missing("partition", id.0))?
            .put_other_cursor(cursor);
        Ok(())
    }

    fn load_dead_letter(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (row, metadata) = letters::from_row(value)?;
        let (id, letter) = (row.letter.partition, row.letter.id);
        let queue = self.partitions.get(id).ok_or_else(|| missing("partition", id.0))?.queue;
        if let Some(queue) = self.queue_mut(queue) {
            queue.put_dead(row, metadata);
        }
        if self.unloads_letters {
            self.unload_letter((id, letter, row_hash(key, value)));
        }
        Ok(())
    }
}

fn nonzero(number: u32) -> Result<NonZeroU32, RowError> {
    NonZeroU32::new(number).ok_or_else(|| RowError("a number in a key is 0".to_owned()))
}

fn missing(what: &str, number: u64) -> RowError {
    RowError(format!("the row belongs to {what} {number}, which does not exist"))
}
