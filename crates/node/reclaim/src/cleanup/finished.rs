//! Finds the finished jobs that completed retention removes behind the open jobs of a line.
//! `planner/src/retention/finished.rs` has the rules.
//!
//! Only a line with spans can have such jobs, so a round visits no other partition. It reads a line
//! only where the state shows a job to remove.

use std::ops::{ControlFlow, Range};

use queen_planner::cleanup::{CompactionStep, Removal};
use queen_planner::retention::{Cutoffs, FinishedJobs, RetentionTerms, Unfinished};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::State;

use super::source::{CleanupError, Source};

/// Partitions that are examined under one hold of the state's lock.
const ROWS_PER_HOLD: usize = 256;

/// A walk, in rounds, over the lines that have spans.
pub(super) struct FinishedWalk {
    interval_us: i64,
    terms: RetentionTerms,
    round_began: Micros,
    /// Where the round goes on; `None` between two rounds.
    next: Option<PartitionId>,
    /// The line before that, if it needs another step, and the offset at which that starts.
    rest: Option<(PartitionId, Offset)>,
}

/// A line whose oldest message has reached the age of completed retention.
struct Due {
    /// Without removals, and with the marks that the line has.
    step: CompactionStep,
    /// Finished jobs from before this timestamp go.
    completed: Micros,
    /// The start of the deduplication window.
    hashes: Micros,
    stable_end: Offset,
}

impl FinishedWalk {
    pub(super) fn new(interval_us: i64, terms: RetentionTerms) -> Self {
        Self { interval_us, terms, round_began: Micros(i64::MIN), next: None, rest: None }
    }

    pub(super) fn reset(&mut self) {
        *self = Self::new(self.interval_us, self.terms);
    }

    /// The walk would otherwise pause for as long as the clock has stepped back.
    pub(super) fn follow_clock(&mut self, now: Micros) {
        self.round_began = self.round_began.min(now);
    }

    pub(super) fn next_due(&self) -> Micros {
        let pause_us = if self.next.is_none() { self.interval_us } else { 0 };
        Micros(self.round_began.0.saturating_add(pause_us))
    }

    /// The last step was out of date. The next round tries its line again.
    pub(super) fn leave_line(&mut self) {
        self.rest = None;
    }

    /// Examines the next few lines, and reads at most one of them, once.
    pub(super) fn step(
        &mut self,
        source: Source<'_>,
        removals_max: usize,
        now: Micros,
    ) -> Result<Option<CompactionStep>, CleanupError> {
        if self.next_due() > now {
            return Ok(None);
        }
        if self.next.is_none() {
            (self.next, self.round_began) = (Some(PartitionId(0)), now);
        }
        let found = self.next_line(&source.state.read(), now);
        let Some((due, from)) = found else { return Ok(None) };
        match self.prepare(source, due, from, removals_max) {
            Err(CleanupError::Overtaken) => Ok(None),
            result => result,
        }
    }

    fn next_line(&mut self, state: &State, now: Micros) -> Option<(Due, Offset)> {
        if let Some((id, from)) = self.rest.take() {
            return Some((self.due(state, id, now)?, from));
        }
        for _ in 0..ROWS_PER_HOLD {
            let id = state.progress().next_with_spans(self.next?);
            self.next = id.map(|id| PartitionId(id.0 + 1));
            if let Some(due) = self.due(state, id?, now) {
                return Some((due, Offset(0)));
            }
        }
        None
    }

    fn due(&self, state: &State, id: PartitionId, now: Micros) -> Option<Due> {
        let row = state.partition(id).filter(|row| row.is_line())?;
        let queue = state.queue_by_number(row.queue)?;
        let now = state.recorded_time(now);
        let cutoffs = Cutoffs::of_line(state, (queue, id), &queue.options, now, &self.terms);
        let completed = cutoffs.completed.filter(|time| !row.is_all_since(*time))?;
        let marks = state.removals().compaction(id);
        let step = CompactionStep {
            partition: id,
            options: queue.options.clone(),
            now,
            seen: marks,
            from: row.log_start(),
            marks,
            ..CompactionStep::default()
        };
        Some(Due { step, completed, hashes: cutoffs.rows, stable_end: state.stable_end(id, row) })
    }

    /// The step for a line from an offset on. `None` if it would change nothing.
    fn prepare(
        &mut self,
        source: Source<'_>,
        Due { mut step, completed, hashes, stable_end }: Due,
        from: Offset,
        removals_max: usize,
    ) -> Result<Option<CompactionStep>, CleanupError> {
        let (id, log_start) = (step.partition, step.from);
        let from = from.max(log_start);
        let end = source.end_before(id, completed, stable_end)?;
        let Some(mut open) = unfinished(&source.state.read(), id, from..end.max(from)) else {
            return Ok(None);
        };
        let before = open.since.map_or(completed, |since| since.min(completed));
        if before < completed {
            open.offsets.end = source.end_before(id, before, open.offsets.end)?;
        }
        let ages = FinishedJobs { before, forgotten_below: source.end_before(id, hashes, end)? };
        let finished = open.finished();
        // The log start passes the jobs before the first open one, without a read of their payloads.
        if !open.has_more && finished.iter().all(|run| run.start == log_start) {
            return Ok(None);
        }
        let (runs, remembered) = removable(&source.state.read(), id, finished, ages);
        let mut next = open.offsets.end;
        if let Some((first, last)) = runs.first().zip(runs.last()) {
            // The `counted` mark must pass the messages before the first run too.
            step.from = first.start.min(step.seen.counted.max(log_start));
            let read_end = source.scan(id, step.from..last.end, &mut |message| {
                if step.removals.len() == removals_max {
                    return Ok(ControlFlow::Break(()));
                }
                let offset = message.offset;
                step.uncounted += message.overhead + if message.is_gap { message.bytes } else { 0 };
                let run = runs.get(runs.partition_point(|run| run.end <= offset));
                if run.is_some_and(|run| run.start <= offset)
                    && !message.is_gap
                    && remembered.binary_search(&offset).is_err()
                {
                    step.removals.push(Removal::new(offset, message.bytes, None));
                }
                Ok(ControlFlow::Continue(()))
            })?;
            step.marks.counted = step.seen.counted.max(read_end);
            if read_end < last.end {
                (next, open.has_more) = (read_end.max(from), true);
            }
        }
        self.rest = open.has_more.then_some((id, next));
        // The last counted message stays in the logs, as in compaction.
        let released = ages.forgotten_below.min(Offset(step.marks.counted.0.saturating_sub(1)));
        let unreleased = step.seen.released..released.max(step.seen.released);
        if step.removals.first().is_some_and(|it| it.offset < released)
            || source.state.read().dead_gaps_in(id, unreleased.clone()).next().is_some()
        {
            step.marks.released = unreleased.end;
        }
        step.finished = Some(ages);
        Ok((step.marks != step.seen || !step.removals.is_empty()).then_some(step))
    }
}

fn unfinished(state: &State, id: PartitionId, offsets: Range<Offset>) -> Option<Unfinished> {
    let queue = state.queue_by_number(state.partition(id)?.queue)?;
    Unfinished::applied(state, (queue, id), offsets)
}

/// The finished runs that still have a job to remove, and the cancelled jobs in them that must stay.
fn removable(
    state: &State,
    id: PartitionId,
    finished: Vec<Range<Offset>>,
    ages: FinishedJobs,
) -> (Vec<Range<Offset>>, Vec<Offset>) {
    let removals = state.removals();
    let (mut runs, mut remembered) = (Vec::new(), Vec::new());
    for run in finished {
        let window_start = ages.forgotten_below.clamp(run.start, run.end);
        let has_jobs = removals.gap_count(id, run.clone()) < run.end.0 - run.start.0;
        if has_jobs || removals.cancellations_in(id, run.start..window_start).next().is_some() {
            remembered.extend(removals.cancellations_in(id, window_start..run.end));
            runs.push(run);
        }
    }
    (runs, remembered)
}
