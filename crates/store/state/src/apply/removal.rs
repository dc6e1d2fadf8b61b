//! Applies the effects that remove messages, dead letters, partitions, groups and queues.
//!
//! The counts change in the same step, so no reader sees a removal without them.

use std::ops::Range;
use std::sync::Arc;

use queen_model::{Compaction, Feature, Watermark};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};

use crate::copies::STAND_INS;
use crate::partitions::NO_PARTITION;
use crate::{GroupNumber, LetterEntry, NO_END, Partition, QueueNumber, State};

impl State {
    pub(super) fn move_marks(&mut self, moved: &Watermark) -> Result<(), String> {
        let (id, start, changes) = (moved.id, moved.log_start, &mut self.changes);
        let freed = self.partitions.move_marks(changes, moved)?;
        self.progress.drop_addresses(changes, id, Offset(0)..start);
        if let Some(freed) = freed {
            self.catalog.count_messages(self.partitions.require(id)?.queue, 0, -freed);
            self.removals.drop_gaps_below(changes, id, start);
            self.removals.drop_purged(changes, id);
            self.progress.drop_below(changes, id, start);
            self.prune_copies(id, Offset(0)..start);
        }
        let row = self.partitions.require(id)?;
        let first_kept = self.cancellations_start(row);
        self.removals.drop_cancelled(&mut self.changes, id, Offset(0)..first_kept);
        self.progress.release_removed(id, row);
        Ok(())
    }

    /// No cancellation is kept below this offset.
    fn cancellations_start(&self, row: &Partition) -> Offset {
        let features = self.features();
        if features.has(Feature::Jobs) {
            // A cancelled job is no duplicate, for as long as deduplication knows its ID.
            row.hashes_start()
        } else if features.has(Feature::LeasedCancels) {
            row.txns_start()
        } else {
            row.log_start()
        }
    }

    pub(super) fn cancel(
        &mut self,
        id: PartitionId,
        offset: Offset,
        settled_by: &[Arc<str>],
    ) -> Result<(), String> {
        let row = self.partitions.with_offset(id, offset)?;
        // Retention may have removed it while the entry was in flight.
        let has_left_line =
            row.is_line() && offset >= row.log_start() && self.is_removed(id, offset);
        if offset < self.cancellations_start(row) || has_left_line {
            return Ok(());
        }
        // A group's first cursor may follow in the same entry.
        let number =
            |name: &Arc<str>| self.catalog.group_number(&mut self.changes, row.queue, name);
        let groups = settled_by.iter().map(number).collect::<Result<_, _>>()?;
        self.removals.cancel(&mut self.changes, id, offset, groups);
        self.add_gap(id, offset..Offset(offset.0 + 1));
        Ok(())
    }

    /// Makes a gap of the retained offsets of a range.
    pub(crate) fn add_gap(&mut self, id: PartitionId, offsets: Range<Offset>) {
        let Some(row) = self.partitions.get(id) else { return };
        let offsets = offsets.start.max(row.log_start())..offsets.end.min(row.next_offset());
        if !offsets.is_empty() {
            self.progress.remove_matches(&mut self.changes, id, &offsets);
            self.removals.add_gap(&mut self.changes, id, offsets);
        }
    }

    pub(super) fn compact(&mut self, effect: &Compaction) -> Result<(), String> {
        let (id, counted) = (effect.id, effect.marks.counted);
        let row = self.partitions.change(&mut self.changes, id)?;
        let next = row.next_offset();
        if counted > next || effect.removed.iter().any(|run| run.end > counted) {
            return Err(format!("compaction passes offset {}", counted.min(next)));
        }
        let is_line = row.is_line();
        self.catalog.count_messages(row.queue, 0, -row.free(effect.freed));
        for run in effect.removed.iter().filter(|run| !run.is_empty()) {
            self.add_gap(id, run.clone());
            // One open job can keep the log start of a line from passing these rows for days.
            if is_line {
                self.progress.drop_addresses(&mut self.changes, id, run.clone());
                self.removals.drop_cancelled(&mut self.changes, id, run.clone());
                self.prune_copies(id, run.clone());
            }
        }
        self.removals.set_compaction(&mut self.changes, id, effect.marks);
        Ok(())
    }

    fn take_letter(&mut self, queue: QueueNumber, id: Uuid) -> Result<Box<LetterEntry>, String> {
        let entry = self.catalog.letters_mut(queue).and_then(|it| it.remove(&mut self.changes, id));
        entry.ok_or_else(|| format!("dead letter {id} does not exist"))
    }

    pub(super) fn remove_dead_letter(
        &mut self,
        tenant: Tenant,
        queue: &str,
        id: Uuid,
    ) -> Result<(), String> {
        let entry = self.take_letter(self.catalog.live_queue(tenant, queue)?, id)?;
        let partition = entry.header().partition;
        match u64::try_from(entry.header().offset) {
            Ok(offset) => self.prune_copies(partition, Offset(offset)..Offset(offset + 1)),
            Err(_) if self.needs_copy(partition, STAND_INS.start) => {}
            Err(_) => self.prune_copies(partition, STAND_INS),
        }
        Ok(())
    }

    /// Forgets the shared copies of these originals that are no longer needed.
    fn prune_copies(&mut self, id: PartitionId, originals: Range<Offset>) {
        let all = self.progress.shared_copies_from(id, originals.start).map(|(at, _)| at);
        let own = all.take_while(|original| originals.contains(original));
        for original in own.filter(|it| !self.needs_copy(id, *it)).collect::<Vec<_>>() {
            self.progress.drop_copy(&mut self.changes, id, original);
        }
    }

    fn needs_copy(&self, id: PartitionId, original: Offset) -> bool {
        let Some(row) = self.partitions.get(id) else { return false };
        let Some(queue) = self.queue_by_number(row.queue) else { return false };
        if STAND_INS.contains(&original) {
            return queue.letters().at(id, i64::MIN..=-1).next().is_some();
        }
        let position = original.0.cast_signed();
        let is_behind =
            |group| self.done_by(queue, group, (id, row)).is_some_and(|done| done < position);
        queue.letters().at(id, position..=position).next().is_some()
            || (original >= row.log_start()
                && !(row.is_line() && self.is_removed(id, original))
                && self.progress.has_room_for_copies()
                && queue.groups().any(is_behind))
    }

    pub(super) fn remove_partition(&mut self, id: PartitionId) -> Result<(), String> {
        let number = self.partitions.require(id)?.queue;
        let queue = self.queue_by_number(number).ok_or("the queue does not exist")?;
        let groups: Vec<_> = queue.group_numbers().collect();
        // The rows of dead letters cannot be loaded without their partition.
        let letters: Vec<_> =
            queue.letters().at(id, i64::MIN..=i64::MAX).map(|row| row.letter.id).collect();
        groups.into_iter().try_for_each(|group| self.drop_cursor(id, group))?;
        letters.into_iter().try_for_each(|letter| self.take_letter(number, letter).map(drop))?;
        self.drop_query_state(id);
        self.drop_uncommitted(id);
        self.progress.drop_addresses(&mut self.changes, id, Offset(0)..NO_END);
        self.progress.drop_below(&mut self.changes, id, NO_END);
        self.removals.drop_partition(&mut self.changes, id);
        let row = self.partitions.remove(&mut self.changes, id).ok_or(NO_PARTITION)?;
        self.catalog.remove_partition(&mut self.changes, id, &row);
        self.prune_copies(id, Offset(0)..NO_END);
        Ok(())
    }

    /// Removes up to `left` rows of what was deleted, oldest queue first.
    pub(super) fn sweep(&mut self, mut left: u32) -> Result<(), String> {
        while left > 0
            && let Some((queue, group)) = self.catalog.first_garbage()
        {
            left -= 1;
            match group {
                None => self.sweep_queue(queue)?,
                Some(group) => self.sweep_group(queue, group)?,
            }
        }
        self.sweep_queries(&mut left);
        Ok(())
    }

    /// One step of the removal of a deleted queue.
    fn sweep_queue(&mut self, number: QueueNumber) -> Result<(), String> {
        let queue = self.queue_by_number(number).ok_or("the queue does not exist")?;
        let letter = queue.letters().all().next().map(|row| row.letter.id);
        let (partition, group) = (queue.partitions().next(), queue.group_numbers().next());
        match (letter, partition, group) {
            (Some(letter), ..) => drop(self.take_letter(number, letter)?),
            // The state of queries may be larger than everything else that a partition has.
            (_, Some(id), _) if self.drop_one_query_state(id) => {}
            (_, Some(id), _) => self.remove_partition(id)?,
            (.., Some(group)) => self.catalog.drop_group(&mut self.changes, number, group),
            _ => self.catalog.drop_queue(&mut self.changes, number),
        }
        Ok(())
    }

    /// One step of the removal of a deleted group.
    fn sweep_group(&mut self, number: QueueNumber, group: GroupNumber) -> Result<(), String> {
        let queue = self.queue_by_number(number).ok_or("the queue does not exist")?;
        let from = queue.group_by_number(group).and_then(crate::Group::sweep_from);
        let Some(id) = from.and_then(|from| queue.partitions_from(from).next()) else {
            self.catalog.drop_group(&mut self.changes, number, group);
            return Ok(());
        };
        self.drop_cursor(id, group)?;
        self.progress.drop_matches_of(&mut self.changes, id, group);
        self.catalog.advance_sweep(&mut self.changes, number, group, id)
    }
}
