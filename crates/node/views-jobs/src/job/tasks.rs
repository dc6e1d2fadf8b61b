//! Finds the messages of a Celery task by the task's ID.
//!
//! A retry publishes the same task again, so the transport's IDs are `TASK_ID:UNIQUE`. Their hashes
//! do not reveal the task, and the records themselves are read.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use queen_api::{CallError, JobQuery};
use queen_lookup::frames_of;
use queen_model::celery_task_of;
use queen_record::frame::FrameReader;
use queen_record::ids::{Micros, Offset, Uuid};
use queen_state::{LetterEntry, Queue};
use queen_views::walk::{At, Target};
use queen_views::{load_ids, record_at};

use super::{Partition, STEP, Step};

/// The transport's consumer group, and Celery's default queue.
const CELERY: &str = "celery";
/// A step reads at most 32,768 records, or 32 MiB.
const RECORD_COST: u64 = STEP / 32_768;
const BYTES_PER_COST: u64 = (32 << 20) / STEP;
/// Dead letters that are in memory at once, with their payloads.
const LETTERS_PER_READ: usize = 16;

/// By position: the full ID, and the message's time if it is still stored.
type Publications = BTreeMap<i64, (String, Option<Micros>)>;

/// Whether a lookup must read the records of a queue.
pub(super) fn may_name_task(query: &JobQuery, queue: &Queue) -> bool {
    (&*queue.name == CELERY || queue.group(CELERY).is_some())
        && celery_task_of(&query.transaction_id).is_none()
}

impl Step<'_> {
    fn is_of_task(&self, id: &str) -> bool {
        celery_task_of(id) == Some(&self.query.transaction_id)
    }

    /// Reads from the end of a range until the step is full. Returns the first offset examined.
    pub(super) fn scan_tasks(
        &mut self,
        partition: &Partition,
        Range { start, mut end }: Range<u64>,
    ) -> Result<(u64, Publications), CallError> {
        let mut found = Publications::new();
        let Some(retained) = self.with(partition.id, |at| at.row.log_start().0) else {
            return Ok((start, found));
        };
        while end > start.max(retained) {
            if self.is_full() {
                return Ok((end, found));
            }
            self.work += RECORD_COST;
            let record = record_at(self.views, partition.log, partition.id, Offset(end - 1))?;
            let Some(record) = record.filter(|record| record.base.0 < end) else {
                end -= 1;
                continue;
            };
            let damaged = || {
                let place = format!("offset {} of partition {}", record.base, partition.id);
                self.views.damaged_read(format!("the record at {place} is damaged"))
            };
            let frames = frames_of(&record).ok_or_else(damaged)?;
            for (offset, frame) in (record.base.0..end).zip(FrameReader::new(&frames)) {
                let id = frame.ok().ok_or_else(damaged)?.transaction_id;
                if offset >= start && self.is_of_task(id) {
                    found.insert(offset.cast_signed(), (id.to_owned(), Some(record.created)));
                    self.work += super::MATCH_COST;
                }
            }
            self.work += frames.len() as u64 / BYTES_PER_COST;
            end = record.base.0;
        }
        let first = if start > partition.hashed.start { start.cast_signed() } else { i64::MIN };
        self.scan_task_letters(partition, first..end.cast_signed(), &mut found)?;
        Ok((start, found))
    }

    /// Dead letters outlive their messages.
    fn scan_task_letters(
        &mut self,
        partition: &Partition,
        positions: Range<i64>,
        found: &mut Publications,
    ) -> Result<(), CallError> {
        let id = partition.id;
        let mut from = Bound::Included((id, positions.start, Micros(i64::MIN), Uuid([0; 16])));
        loop {
            let next = |at: At<'_>| -> Vec<LetterEntry> {
                let entries = at.queue.letters().entries_from(from).take_while(|it| {
                    it.header().partition == id && it.header().offset < positions.end
                });
                entries.take(LETTERS_PER_READ).cloned().collect()
            };
            let mut entries = self.with(id, next).unwrap_or_default();
            let Some(last) = entries.last().map(LetterEntry::header) else { return Ok(()) };
            from = Bound::Excluded((id, last.offset, last.failed, last.id));
            let names = &partition.blank;
            entries.retain(|it| self.selects_group(&names.queue, &names.partition, it.group()));
            self.work += RECORD_COST * entries.len() as u64;
            let ids = load_ids(self.views, &entries)?.into_iter();
            found.extend(ids.filter(|it| self.is_of_task(&it.1)).map(|(at, id)| (at, (id, None))));
        }
    }

    /// Adds a match for each publication from `first` on, as a lookup of its full ID would.
    pub(super) fn add_tasks(
        &mut self,
        target: &Target,
        partition: &Partition,
        publications: &Publications,
        first: i64,
    ) -> Result<(), CallError> {
        let mut previous = None;
        for (&position, (id, created)) in publications.range(first..).rev() {
            let mut query = self.query.clone();
            query.transaction_id.clone_from(id);
            let exact = Step::new(self.views, &query);
            let described = exact.describe(target, partition, position, *created)?;
            let Some(mut found) = described else { continue };
            if previous.replace(id) != Some(id) {
                found.timeline = exact.events(partition)?;
            }
            found.transaction_id = Some(query.transaction_id);
            self.add(found);
        }
        Ok(())
    }
}
