//! `apply`: executes an entry's effects as written, on every node.
//!
//! No clock, no setting, no choice. A failure here means that the planner let something through or that nodes
//! differ: the caller must stop the node with the index, never skip.

mod cursors;
mod removal;

use std::num::NonZeroU32;

use queen_model::{
    Append, DeliveryEffect, DlqInsert, Effect, Entry, ExtensionEffect, LinkEffect, LogPosition,
    PartitionCreate,
};
use queen_record::ids::EntryIndex;

use crate::cut::RowKey;
use crate::timers::options_for;
use crate::{DeadLetterRow, Partition, QueueNumber, State};

/// Why an entry cannot be applied. The node must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("entry {index}, effect {effect}: {detail}")]
pub struct ApplyError {
    /// The entry.
    pub index: EntryIndex,
    /// Which of its effects, from 0.
    pub effect: usize,
    /// What does not fit.
    pub detail: String,
}

impl State {
    /// Applies the next entry; one at or below the last applied changes nothing.
    ///
    /// # Errors
    /// When the entry is not the next one or an effect does not fit the tables: a bug or a foreign log. The
    /// tables may then hold part of the entry and must not be used or stored again.
    pub fn apply(&mut self, index: EntryIndex, term: u64, entry: &Entry) -> Result<(), ApplyError> {
        if index <= self.applied() {
            return Ok(());
        }
        self.check_bases(index, entry).map_err(|detail| ApplyError { index, effect: 0, detail })?;
        let mut effects = entry.effects.iter().enumerate().peekable();
        while let Some((at, effect)) = effects.next() {
            if self.batches.has_parts() {
                self.count_ended_by(effect);
            }
            let applied = if let Effect::TimerSet(timer) = effect {
                // Applied by itself, the effect with the timer's options would store the row again.
                let next = effects.next_if(|(_, next)| options_for(timer, next).is_some());
                self.set_timer(timer, next.and_then(|(_, next)| options_for(timer, next)))
            } else {
                self.apply_effect(effect)
            };
            applied.map_err(|detail| ApplyError { index, effect: at, detail })?;
        }
        if self.batches.has_parts() {
            self.count_passed_in(entry);
        }
        let at = LogPosition { index: index.0, term, now: entry.now };
        let effect = entry.effects.len().saturating_sub(1);
        self.apply_link(entry, at).map_err(|detail| ApplyError { index, effect, detail })?;
        self.scalars.applied = index.0;
        self.scalars.term = term;
        self.scalars.last_now = entry.now;
        Ok(())
    }

    /// Takes note of an entry that changes nothing but the place in the order, as a cluster's own entries do.
    ///
    /// # Errors
    /// When the entry is not the next one.
    pub fn pass(&mut self, index: EntryIndex, term: u64) -> Result<(), ApplyError> {
        if index <= self.applied() {
            return Ok(());
        }
        if index != self.applied().next() {
            let detail = format!("applied is {}", self.applied());
            return Err(ApplyError { index, effect: 0, detail });
        }
        self.scalars.applied = index.0;
        self.scalars.term = term;
        Ok(())
    }

    fn check_bases(&self, index: EntryIndex, entry: &Entry) -> Result<(), String> {
        if index != self.applied().next() {
            return Err(format!("applied is {}", self.applied()));
        }
        let keeps_time = entry.now == self.last_now() && crate::begins_following(entry);
        if entry.now <= self.last_now() && !keeps_time {
            return Err(format!("its time {} is not above {}", entry.now, self.last_now()));
        }
        if entry.pid_base != self.next_partition() {
            return Err(format!("its partitions start at {}", entry.pid_base));
        }
        if entry.kv_version_base != self.kv_version_next() {
            return Err(format!("its key versions start at {}", entry.kv_version_base));
        }
        Ok(())
    }

    fn apply_effect(&mut self, effect: &Effect) -> Result<(), String> {
        let changes = &mut self.changes;
        match effect {
            Effect::Link(LinkEffect::SkipKeyVersions { count }) => {
                let next = self.kv_version_next().checked_add(*count);
                self.scalars.kv_version_next = next.ok_or("the key versions are exhausted")?;
                Ok(())
            }
            // `apply_link` applies the other link effects, because they need the entry's position.
            Effect::Noop | Effect::Link(_) => Ok(()),
            Effect::QueueUpsert { tenant, queue, id, options, created } => {
                if self.catalog.queue(*tenant, queue).is_none() {
                    let number = NonZeroU32::MIN.saturating_add(self.scalars.next_queue - 1);
                    self.scalars.next_queue += 1;
                    self.catalog.create_queue(changes, QueueNumber(number), *tenant, queue);
                }
                self.catalog.define_queue(changes, *tenant, queue, *id, options, *created)
            }
            Effect::QueueDelete { tenant, queue } => {
                self.catalog.delete_queue(changes, *tenant, queue)?;
                self.drop_staged(*tenant, queue)
            }
            Effect::GroupUpsert(group) => self.catalog.upsert_group(changes, group).map(drop),
            Effect::GroupDelete { tenant, queue, group, metadata } => {
                let queue = self.catalog.live_queue(*tenant, queue)?;
                self.catalog.delete_group(changes, queue, group, *metadata)
            }
            Effect::PartitionCreate(create) => self.create_partition(create),
            Effect::PartitionDelete { id } => self.remove_partition(*id),
            Effect::Append(append) => self.append(append),
            Effect::CursorSet(set) => self.set_cursor(set),
            Effect::Delivery(effect) => self.apply_delivery(effect),
            Effect::CursorDelete { id, group } => self.delete_cursor(*id, group),
            Effect::Watermark(marks) => self.move_marks(marks),
            Effect::DlqInsert(letter) => self.file_dead_letter(letter),
            Effect::DlqDelete { tenant, queue, id } => self.remove_dead_letter(*tenant, queue, *id),
            Effect::KvPut(put) => {
                if put.version != self.kv_version_next() {
                    return Err(format!("a key gets version {} out of order", put.version));
                }
                self.scalars.kv_version_next += 1;
                self.put_kv(put)
            }
            Effect::KvDelete { tenant, namespace, key } => self.delete_kv(*tenant, namespace, key),
            Effect::LocksExtend { by_us } => self.extend_locks(*by_us),
            Effect::TimerSet(timer) => self.set_timer(timer, None),
            Effect::TimerDelete { tenant, queue, key } => self.delete_timer(*tenant, queue, key),
            Effect::QuerySet(query) => self.set_query(query),
            Effect::QueryStatePut(put) => self.put_query_state(put),
            Effect::QueryStateDelete { query, partition, key } => {
                self.delete_query_state(*query, *partition, key)
            }
            Effect::CatalogueSet { version } => {
                if *version > self.reads {
                    return Err(format!(
                        "the cluster now writes effect catalogue version {version}, but this build reads {}: \
                         start the version that the other nodes run, never an older one",
                        self.reads
                    ));
                }
                self.scalars.catalogue = self.scalars.catalogue.max(*version);
                Ok(())
            }
            Effect::EphemeralSet(set) => {
                self.set_ephemeral(set);
                Ok(())
            }
            Effect::EphemeralDelete { tenant, queue } => self.delete_ephemeral(*tenant, queue),
            Effect::FlagSet { flag, is_on } => {
                self.set_flag(*flag, *is_on);
                Ok(())
            }
            Effect::DeleteChunk { limit } => self.sweep(*limit),
        }
    }

    fn apply_delivery(&mut self, effect: &DeliveryEffect) -> Result<(), String> {
        match effect {
            DeliveryEffect::QueueRetry { tenant, queue, options } => {
                self.catalog.set_extended_options(&mut self.changes, *tenant, queue, options)
            }
            DeliveryEffect::CursorRetry { id, group, state } => {
                self.set_retries(*id, group, *state)
            }
            DeliveryEffect::Address { id, offset, group } => self.address(*id, *offset, group),
            DeliveryEffect::Extension(effect) => self.apply_extension(effect),
        }
    }

    fn apply_extension(&mut self, effect: &ExtensionEffect) -> Result<(), String> {
        use ExtensionEffect as Extension;
        let changes = &mut self.changes;
        match effect {
            Extension::CursorFailures { id, group, failures } => {
                self.set_failures(*id, group, failures)?;
            }
            Extension::LeaseHolder { id, group, holder } => {
                self.change_busy(*id, group)?.holder = Some(holder.clone());
            }
            Extension::Pause { tenant, queue, scope, since } => {
                self.catalog.set_pause(changes, *tenant, queue, scope, *since)?;
            }
            Extension::CursorPassed { id, group, range } => self.add_passed(*id, group, range),
            Extension::LetterMetadata { id, letter, metadata } => {
                let queue = self.partitions.get(*id).map(|row| row.queue);
                let letters = queue.and_then(|queue| self.catalog.letters_mut(queue));
                let bytes = letters.and_then(|it| it.set_metadata(changes, *letter, metadata));
                let bytes = bytes.ok_or_else(|| format!("dead letter {letter} is not new"))?;
                self.loaded_letter_bytes += bytes as u64;
            }
            Extension::SharedCopy { id, original, copy } => {
                self.partitions.with_offset(*id, copy.offset)?;
                self.progress.add_copy(changes, *id, *original, *copy);
            }
            Extension::Transaction(id, effect) => self.apply_transaction(*id, effect)?,
            Extension::Compaction(step) => self.compact(step)?,
            Extension::FilterSet(set) => self.catalog.set_filter(changes, set)?,
            Extension::Evaluated(result) => self.apply_evaluated(result),
            Extension::Timer { tenant, queue, key, effect } => {
                self.change_timer((*tenant, queue, key), effect)?;
            }
            Extension::CursorAhead { id, group, ahead } => self.set_ahead(*id, group, ahead)?,
            Extension::Superseded { id, offset } => {
                self.partitions.with_offset(*id, *offset)?;
                self.progress.supersede(changes, *id, *offset);
            }
            Extension::MatchesDropped { id, group, from } => self.drop_matches(*id, group, *from),
            Extension::Cancelled { id, offset, settled_by } => {
                self.cancel(*id, *offset, settled_by)?;
            }
            Extension::CursorSpans { id, group, changes } => {
                self.change_spans(*id, group, changes)?;
            }
            Extension::Purged { id } => {
                self.partitions.require(*id)?;
                self.removals.mark_purged(changes, *id);
            }
            Extension::ReadByOffset { id } => self.partitions.mark_read_by_offset(changes, *id)?,
            Extension::Traits { id, traits } => {
                let row = self.partitions.change(changes, *id)?;
                self.catalog.count_level(row, -1);
                row.add_traits(*traits);
                self.catalog.count_level(row, 1);
            }
            Extension::Kind { id, name } => {
                let row = self.partitions.change(changes, *id)?;
                if row.kind().is_none()
                    && let Some(kind) = self.catalog.join_kind(changes, row.queue, name)
                {
                    row.set_kind(kind);
                }
            }
            Extension::Batch(effect) => self.apply_batch(effect)?,
            Extension::ClockDoubt { now, step_us, lead_us } => {
                self.apply_doubt(*now, *step_us, *lead_us)?;
            }
        }
        Ok(())
    }

    fn create_partition(&mut self, create: &PartitionCreate) -> Result<(), String> {
        let queue = self.catalog.live_queue(create.tenant, &create.queue)?;
        if create.id != self.next_partition() {
            return Err(format!("partition {} is created out of order", create.id));
        }
        self.scalars.next_partition += 1;
        let row = Partition::new(queue, create);
        self.catalog.add_partition(create.id, &row);
        self.partitions.create(&mut self.changes, create.id, row);
        Ok(())
    }

    fn append(&mut self, append: &Append) -> Result<(), String> {
        let queue = self.partitions.append(&mut self.changes, append)?;
        self.catalog.count_messages(queue, append.count(), append.retained().into());
        self.scalars.max_created = self.scalars.max_created.max(append.created);
        Ok(())
    }

    fn file_dead_letter(&mut self, letter: &DlqInsert) -> Result<(), String> {
        let queue = self.partitions.require(letter.partition)?.queue;
        let group = self.catalog.group_number(&mut self.changes, queue, &letter.group)?;
        if let Some(owner) = self.catalog.by_number(queue) {
            self.changes.touch(&RowKey::Dead(letter.partition, letter.id), owner.letters());
        }
        self.loaded_letter_bytes +=
            (letter.payload.len() + letter.error.len() + letter.transaction_id.len()) as u64;
        self.catalog.insert_letter(queue, DeadLetterRow { group, letter: letter.clone() }, None);
        Ok(())
    }
}
