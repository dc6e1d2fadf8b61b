//! Judges steps of compaction, and requests to raise a log start to an exact offset.
//!
//! Both are prepared from the logs on another thread. Each names what it assumed, and is dropped if that has changed.
//!
//! - M1: no message is removed while it is leased, is being read for a pop, or is the subject of a failure or a hold.
//! - M2: the clean mark does not pass a message that supersedes one that was kept, so a later pass removes that one.
//! - M3: a tombstone's retention starts when the clean mark has passed it.

use std::ops::Range;

use queen_model::{Compaction, CompactionMarks, Effect, ExtensionEffect, QueueOptions, Watermark};
use queen_planner_ingest::draft::{Draft, Route};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, Queue, State};

use crate::retention::{FinishedJobs, RetentionContext};

/// A message that compaction wants to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    /// The message.
    pub offset: Offset,
    /// What it counts as retained.
    pub bytes: u64,
    /// The newer message with its key; `None` for an expired tombstone or a finished job.
    pub superseded_by: Option<Offset>,
}

impl Removal {
    /// The arguments are the fields of the same names.
    pub fn new(offset: Offset, bytes: u64, superseded_by: Option<Offset>) -> Self {
        Self { offset, bytes, superseded_by }
    }

    /// Its offset must be above those that the effect has.
    pub(crate) fn add_to(self, effect: &mut Compaction, done: &mut Compacted) {
        effect.freed += self.bytes;
        done.messages += 1;
        done.bytes += self.bytes;
        match effect.removed.last_mut() {
            Some(run) if run.end == self.offset => run.end.0 += 1,
            _ => effect.removed.push(self.offset..Offset(self.offset.0 + 1)),
        }
    }
}

/// A proposed step of compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionStep {
    /// The partition.
    pub partition: PartitionId,
    /// The options that it follows.
    pub options: QueueOptions,
    /// The time from which it computed ages.
    pub now: Micros,
    /// The marks that it starts from.
    pub seen: CompactionMarks,
    /// The first offset that it has read.
    pub from: Offset,
    /// The marks that it asks for. Its `tombstones` are those of `seen`, or `None` once they have expired.
    pub marks: CompactionMarks,
    /// Ascending.
    pub removals: Vec<Removal>,
    /// The bytes of gaps and of the overhead of appends that the `counted` mark passes.
    pub uncounted: u64,
    /// Whether it ends a pass that leaves tombstones.
    pub leaves_tombstones: bool,
    /// Whether it removes messages for an erasure, so that the queue need not be compacted.
    pub is_erasure: bool,
    /// Set if it removes the finished jobs of a line, for completed retention.
    pub finished: Option<FinishedJobs>,
}

impl CompactionStep {
    /// Whether all that it has assumed still holds.
    pub(crate) fn is_current(
        &self,
        state: &State,
        row: &Partition,
        options: &QueueOptions,
        now: Micros,
    ) -> bool {
        *options == self.options
            && self.now <= now
            && self.seen == state.removals().compaction(self.partition)
            && row.log_start() <= self.from
            && self.marks.counted <= state.stable_end(self.partition, row)
    }
}

/// The result of a [`CompactionStep`] that took effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// The first message that supersedes one that had to be kept.
    pub blocked_at: Option<Offset>,
    /// Whether an expired tombstone had to be kept.
    pub kept_tombstone: bool,
    /// The messages that it removed.
    pub messages: u64,
    /// What they counted as retained.
    pub bytes: u64,
}

/// A proposal to remove the first messages of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trim {
    /// The partition.
    pub partition: PartitionId,
    /// From the log start to the new one.
    pub offsets: Range<Offset>,
    /// What they count as retained.
    pub freed: u64,
    /// When the first remaining message was appended.
    pub oldest: Option<Micros>,
    /// The result of [`Trim::basis`] before `freed` was measured.
    pub basis: (Offset, u64),
    /// For `retentionBytes`, the options that it follows; `None` for a client's request.
    pub options: Option<QueueOptions>,
    /// Whether Kafka consumers continue behind it, as after a purge. Its offsets may then be empty.
    pub marks_purge: bool,
}

impl Trim {
    /// Changes whenever compaction changes what these offsets count as retained.
    pub fn basis(state: &State, id: PartitionId, offsets: &Range<Offset>) -> (Offset, u64) {
        let counted = state.removals().compaction(id).counted.min(offsets.end);
        let below = offsets.start..counted.max(offsets.start);
        let mut gaps = state.removals().gap_count(id, below.clone());
        if state.partition(id).is_some_and(Partition::is_line) {
            // The cancelled jobs of a line count as retained.
            gaps -= state.cancelled_in(id, below).count() as u64;
        }
        (counted, gaps)
    }
}

/// The `retentionBytes` of one partition; 0 without a limit. A line has those of all the partitions
/// that it stands for.
pub fn size_limit(options: &QueueOptions, row: &Partition) -> i64 {
    options.cleanup.retention_bytes.saturating_mul(row.traits().width().into())
}

impl RetentionContext<'_> {
    /// Adds the effect of a step, without the messages that are in use. `None` if the step is out of date.
    pub fn compact(&mut self, draft: &mut Draft<'_>, step: &CompactionStep) -> Option<Compacted> {
        if let Some(ages) = step.finished {
            return self.remove_finished(draft, step, ages);
        }
        let (id, now) = (step.partition, draft.now());
        let (queue, row, options) = self.live(id).ok()?;
        let applies = options.cleanup.compaction || step.is_erasure;
        if !applies || !step.is_current(self.state, row, &options, now) {
            return None;
        }
        let mut used = self.engine.holders(self.state).in_use(queue, id, now);
        used.sort_unstable_by_key(|range| range.start);
        let mut used = used.into_iter().peekable();
        let (mut effect, mut done) = (Compaction::default(), Compacted::default());
        (effect.id, effect.marks, effect.freed) = (id, step.marks, step.uncounted);
        for removal @ &Removal { offset, superseded_by, .. } in &step.removals {
            while used.next_if(|range| range.end <= offset).is_some() {}
            if used.peek().is_some_and(|range| range.start <= offset) {
                done.blocked_at = done.blocked_at.into_iter().chain(superseded_by).min();
                done.kept_tombstone |= superseded_by.is_none();
            } else if !self.state.removals().is_gap(id, offset) {
                removal.add_to(&mut effect, &mut done);
            }
        }
        let marks = &mut effect.marks;
        marks.clean =
            done.blocked_at.map_or(marks.clean, |at| at.min(marks.clean)).max(step.seen.clean);
        if step.leaves_tombstones || done.kept_tombstone {
            marks.tombstones.get_or_insert((marks.clean, now));
        }
        self.add_compaction(draft, queue, step.seen, effect);
        Some(done)
    }

    /// Adds an effect, unless it changes nothing in a partition that has the marks `seen`.
    pub(crate) fn add_compaction(
        &mut self,
        draft: &mut Draft<'_>,
        queue: &Queue,
        seen: CompactionMarks,
        effect: Compaction,
    ) {
        if effect.marks != seen || !effect.removed.is_empty() {
            let (id, bytes) = (effect.id, 80 + 12 * effect.removed.len());
            let effect = ExtensionEffect::Compaction(Box::new(effect));
            draft.add(effect.into(), Route::Partition(queue.route, id), bytes);
            self.overlay.note_retention(self.plan, id);
        }
    }

    /// Adds the watermark of a trim. `None` if the trim is out of date.
    pub fn trim(&mut self, draft: &mut Draft<'_>, trim: &Trim) -> Option<()> {
        let (id, log_start) = (trim.partition, trim.offsets.end);
        let (queue, row, options) = self.live(id).ok()?;
        let rest = row.retained_bytes.saturating_sub_unsigned(trim.freed);
        let is_due = |seen: &QueueOptions| {
            *seen == options && (1..=rest).contains(&size_limit(&options, row))
        };
        let tip = self.overlay.tip(self.state, id)?.last_offset;
        let is_current = trim.offsets.start == row.log_start()
            && log_start <= row.next_offset()
            // Otherwise a message would become the oldest one whose time the trim does not have.
            && (trim.oldest.is_some() || log_start.0.cast_signed() > tip)
            && trim.basis == Trim::basis(self.state, id, &trim.offsets)
            && trim.options.as_ref().is_none_or(is_due);
        if !is_current {
            return None;
        }
        let (txns_start, rows_start) =
            self.reclaimable((queue, id, row), (log_start, None), draft.now());
        let (oldest, freed) = (trim.oldest, trim.freed);
        let mark = Watermark { id, log_start, txns_start, rows_start, oldest, freed };
        draft.add(Effect::Watermark(mark), Route::Partition(queue.route, id), 70);
        if trim.marks_purge {
            draft.add(ExtensionEffect::Purged { id }.into(), Route::Partition(queue.route, id), 16);
        }
        self.overlay.note_retention(self.plan, id);
        Some(())
    }
}
