//! Completed retention behind the open jobs of a line.
//!
//! One job that is held or retried for days keeps the log start of its line from moving. The
//! finished jobs behind it therefore become gaps, by steps of compaction.
//!
//! - F1: a job goes only if the rule for a prefix would release it: it is old enough, and every
//!   group has finished it, both as applied and as planned.
//! - F2: no offset of a span goes, so a lease keeps its bytes, and a span has no gap but a cancel.
//! - F3: a cancelled job goes only after the deduplication window, because its row says that a job
//!   with its ID is no duplicate.

use std::ops::Range;

use queen_model::{Compaction, QueueOptions};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::Overlay;
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Queue, State};

use super::{Cutoffs, RetentionContext, RetentionTerms, UnreadHold};
use crate::cleanup::{Compacted, CompactionStep};
use crate::consume::Engine;

/// The spans of one group that one step looks at.
const SPANS_MAX: usize = 2048;

/// The ages on which a step that removes finished jobs relies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedJobs {
    /// Its jobs were appended before this timestamp.
    pub before: Micros,
    /// Below this offset, they are also older than the deduplication window.
    pub forgotten_below: Offset,
}

/// What the groups of a line have yet to do in a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The part of the range that is described, and that lies below the head of every group.
    pub offsets: Range<Offset>,
    /// Whether `offsets` ends early only because a group has too many spans.
    pub has_more: bool,
    /// The earliest time at which a group without a cursor starts.
    pub since: Option<Micros>,
    /// The spans of all groups, in any order.
    spans: Vec<Range<Offset>>,
}

impl Unfinished {
    /// As the applied state has it. `None` if no group reads the line.
    pub fn applied(
        state: &State,
        line: (&Queue, PartitionId),
        offsets: Range<Offset>,
    ) -> Option<Self> {
        Engine::default().holders(state).unfinished(&Overlay::default(), line, offsets)
    }

    pub(crate) fn new(offsets: Range<Offset>) -> Self {
        Self { offsets, has_more: false, since: None, spans: Vec::new() }
    }

    /// Adds the ascending spans of one group.
    pub(crate) fn add_spans(&mut self, mut spans: impl Iterator<Item = Range<Offset>>) {
        self.spans.extend(spans.by_ref().take(SPANS_MAX));
        if let Some(next) = spans.next().filter(|next| next.start < self.offsets.end) {
            (self.offsets.end, self.has_more) = (next.start, true);
        }
    }

    pub(crate) fn add_since(&mut self, time: Micros) {
        self.since = Some(self.since.map_or(time, |earliest| earliest.min(time)));
    }

    /// A group has yet to do everything from this offset on.
    pub(crate) fn end_at(&mut self, head: Offset) {
        if head <= self.offsets.end {
            (self.offsets.end, self.has_more) = (head, false);
        }
    }

    /// The runs of [`Unfinished::offsets`] that every group has finished, ascending.
    pub fn finished(&self) -> Vec<Range<Offset>> {
        let Range { start: mut from, end } = self.offsets;
        let mut spans = self.spans.clone();
        spans.sort_unstable_by_key(|span| span.start);
        let mut runs = Vec::new();
        for span in spans.into_iter().chain(std::iter::once(end..end)) {
            runs.extend(Some(from..span.start.min(end)).filter(|run| !run.is_empty()));
            from = from.max(span.end);
        }
        runs
    }
}

impl Cutoffs {
    /// Those of a line, as timestamps. `completed` is `None` while it waits for a reader.
    pub fn of_line(
        state: &State,
        line: (&Queue, PartitionId),
        options: &QueueOptions,
        now: Micros,
        terms: &RetentionTerms,
    ) -> Self {
        let cutoffs = Self::of(options, now, terms).to_timestamps(state);
        let is_read = || UnreadHold::of(state, line, options, now).is_none();
        Self { completed: cutoffs.completed.filter(|_| is_read()), ..cutoffs }
    }
}

impl RetentionContext<'_> {
    /// Adds the effect of a step, without the jobs that a group wants again. `None` if the step is
    /// out of date.
    pub(crate) fn remove_finished(
        &mut self,
        draft: &mut Draft<'_>,
        step: &CompactionStep,
        ages: FinishedJobs,
    ) -> Option<Compacted> {
        let (id, now, state) = (step.partition, draft.now(), self.state);
        let (queue, row, options) = self.live(id).ok()?;
        let cutoffs = Cutoffs::of_line(state, (queue, id), &options, now, self.terms);
        if !row.is_line()
            || !step.is_current(state, row, &options, now)
            || cutoffs.completed? < ages.before
        {
            return None;
        }
        let first = step.removals.first().map_or(step.from, |it| it.offset);
        let end = step.removals.last().map_or(first, |it| Offset(it.offset.0 + 1));
        let open = self.engine.holders(state).unfinished(self.overlay, (queue, id), first..end)?;
        if open.since.is_some_and(|since| since < ages.before) {
            return None;
        }
        let mut finished = open.finished().into_iter().peekable();
        let mut effect =
            Compaction { id, marks: step.marks, freed: step.uncounted, removed: Vec::new() };
        let mut done = Compacted::default();
        for removal in &step.removals {
            let offset = removal.offset;
            while finished.next_if(|run| run.end <= offset).is_some() {}
            let is_finished = finished.peek().is_some_and(|run| run.start <= offset);
            let is_remembered = offset >= ages.forgotten_below && state.is_cancelled(id, offset);
            if is_finished && !is_remembered && !state.is_removed(id, offset) {
                removal.add_to(&mut effect, &mut done);
            }
        }
        self.add_compaction(draft, queue, step.seen, effect);
        Some(done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(range: Range<u64>) -> Range<Offset> {
        Offset(range.start)..Offset(range.end)
    }

    #[test]
    fn a_job_is_finished_below_every_head_and_outside_every_span() {
        let mut open = Unfinished::new(offsets(2..100));
        open.add_spans([0..3, 10..12, 40..41].map(offsets).into_iter());
        open.add_spans([5..6, 9..15, 60..70].map(offsets).into_iter());
        open.end_at(Offset(80));
        open.end_at(Offset(50));
        assert_eq!(open.finished(), [3..5, 6..9, 15..40, 41..50].map(offsets));
        open.end_at(Offset(0));
        assert_eq!(open.finished(), []);
    }

    #[test]
    fn nothing_is_finished_behind_the_spans_that_were_not_looked_at() {
        let mut open = Unfinished::new(offsets(0..100_000));
        open.add_spans((0..10_000).map(|at| offsets(2 * at..2 * at + 1)));
        open.end_at(Offset(20_000));
        assert_eq!((open.finished().pop(), open.has_more), (Some(offsets(4095..4096)), true));
    }
}
