//! Chooses the partitions to compact, one pass at a time, and releases gaps for reclaim.
//!
//! A pass reads all messages of its partition. The next one therefore waits until as many new ones have arrived, or for a time
//! that grows with their number. A partition without new messages is read only when its tombstones expire.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use queen_ops::kafka::Segments;
use queen_planner::cleanup::{Compacted, CompactionStep};
use queen_planner::retention::{Cutoffs, RetentionTerms};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Partition, Queue, State};

use super::pass::Pass;
use super::segment::Tail;
use super::source::{CleanupError, Source};
use super::walk::{Walk, held_seconds};
use super::{KeyReader, Progress};

/// The rest after a pass, for each message that remains.
const REST_PER_MESSAGE_US: i64 = 1000;
/// The rest after a pass that failed or had to keep messages doubles up to this.
const BACKOFF_MAX_US: i64 = 600_000_000;
/// The pause after a step that was out of date.
const RETRY_US: i64 = 40_000;

/// The last pass over a partition.
#[derive(Clone, Copy)]
struct Rest {
    ended: Micros,
    /// How far it could have read.
    end: Offset,
    backoff_us: i64,
}

pub(super) struct Compactor {
    walk: Walk,
    terms: RetentionTerms,
    /// The keys of a pass, and the removals of a step.
    pub(super) limits: (usize, usize),
    /// With the end that it was given.
    pass: Option<(Pass, Offset)>,
    paused: Option<Micros>,
    rests: BTreeMap<PartitionId, Rest>,
    /// Where and when the first segment of a partition began, so that waiting for its end reads no log.
    segments: BTreeMap<PartitionId, (Offset, Micros)>,
    progress: Progress,
    /// The largest backlog of a partition in the last round, and so far in this one.
    backlogs: (u64, u64),
}

impl Compactor {
    pub(super) fn new(walk: Walk, terms: RetentionTerms, limits: (usize, usize)) -> Self {
        let (rests, segments, progress, backlogs) = Default::default();
        Self { walk, terms, limits, pass: None, paused: None, rests, segments, progress, backlogs }
    }

    pub(super) fn reset(&mut self) {
        self.walk.reset();
        (self.pass, self.paused, self.backlogs) = (None, None, (0, 0));
        self.rests.clear();
        self.segments.clear();
    }

    pub(super) fn take_progress(&mut self) -> Progress {
        let backlog = self.backlogs.0.max(self.backlogs.1);
        Progress { backlog, ..std::mem::take(&mut self.progress) }
    }

    pub(super) fn follow_clock(&mut self, now: Micros) {
        self.walk.follow_clock(now);
        self.paused = self.paused.map(|since| since.min(now));
    }

    pub(super) fn next_due(&self) -> Micros {
        match (&self.pass, self.paused) {
            (Some(_), Some(since)) => Micros(since.0 + RETRY_US),
            (Some(_), None) => Micros(i64::MIN),
            (None, _) => self.walk.next_due(),
        }
    }

    pub(super) fn step(
        &mut self,
        source: Source<'_>,
        keys: KeyReader<'_>,
        now: Micros,
    ) -> Result<Option<CompactionStep>, CleanupError> {
        if self.next_due() > now {
            return Ok(None);
        }
        self.paused = None;
        let Some((pass, _)) = &mut self.pass else {
            return match self.visit_next(source, now) {
                Err(CleanupError::Overtaken) => Ok(None),
                result => result,
            };
        };
        match pass.step(source, keys, self.limits, now) {
            Ok(ControlFlow::Continue(step)) => Ok(step),
            Ok(ControlFlow::Break(())) => {
                self.pass = None;
                Ok(None)
            }
            // The next step starts at the new log start.
            Err(CleanupError::Overtaken) => Ok(None),
            Err(error) => {
                self.progress.failed += 1;
                self.end_pass(true, now);
                Err(error)
            }
        }
    }

    pub(super) fn judged(&mut self, result: Option<Compacted>, now: Micros) {
        let Some((pass, _)) = &mut self.pass else { return };
        let Some(done) = result else {
            self.paused = Some(now);
            return;
        };
        self.progress.messages += done.messages;
        self.progress.bytes += done.bytes;
        if pass.advance(done) {
            if done.kept_tombstone || pass.blocked_at.is_some() {
                self.progress.blocked += 1;
            } else {
                self.progress.completed += 1;
            }
            self.end_pass(done.kept_tombstone, now);
        }
    }

    fn end_pass(&mut self, has_failed: bool, now: Micros) {
        let Some((pass, end)) = self.pass.take() else { return };
        let last = self.rests.remove(&pass.id).map_or(0, |rest| rest.backoff_us);
        let backoff_us = if has_failed || pass.blocked_at.is_some() {
            (2 * last).max(self.walk.interval_us).min(BACKOFF_MAX_US)
        } else if pass.end < end {
            // The map was full.
            return self.walk.visit_again(pass.id);
        } else {
            0
        };
        self.rests.insert(pass.id, Rest { ended: now, end, backoff_us });
    }

    /// Starts a pass over the next partition that needs one, or returns a step that only releases gaps.
    fn visit_next(
        &mut self,
        source: Source<'_>,
        now: Micros,
    ) -> Result<Option<CompactionStep>, CleanupError> {
        let state = source.state.read();
        if self.walk.is_between_rounds() {
            self.rests.retain(|id, rest| rest.ended <= now && state.partition(*id).is_some());
            self.segments.retain(|id, _| state.partition(*id).is_some());
            self.backlogs = (self.backlogs.1, 0);
        }
        let backlog = Cell::new(self.backlogs.1);
        let has_work = |queue: &Queue, id, row: &Partition| {
            let clean = state.removals().compaction(id).clean.max(row.log_start());
            let is_open = self.segments.get(&id).is_some_and(|(start, began)| {
                let tail = Segments::of(&state, queue).map(|it| Tail::new(it, &state, (id, row)));
                tail.is_some_and(|tail| *start == clean && !tail.has_closed(*began, now))
            });
            if !is_open {
                backlog.set(backlog.get().max(row.next_offset().0.saturating_sub(clean.0)));
            }
            !is_open && clean < state.stable_end(id, row)
                || expired(&state, queue, id, now).is_some()
                || state.removals().gap_count(id, unreleased(&state, id)) > 0
        };
        let due = self.walk.next(&state, (now, 1), |options| options.compaction, has_work);
        self.backlogs.1 = backlog.get();
        let Some((id, row)) = due.first().and_then(|id| Some((*id, state.partition(*id)?))) else {
            return Ok(None);
        };
        let queue = state.queue_by_number(row.queue).ok_or(CleanupError::Overtaken)?;
        let mut step = CompactionStep::default();
        (step.partition, step.now, step.from) = (id, now, row.log_start());
        step.options = queue.options.clone();
        (step.seen, step.marks) =
            (state.removals().compaction(id), state.removals().compaction(id));
        let lag_s = held_seconds(queue).max(queue.options.cleanup.compaction_lag_seconds.into());
        let mut dirty = step.seen.clean.max(step.from)..state.stable_end(id, row);
        let (expired, mut gaps) = (expired(&state, queue, id, now), unreleased(&state, id));
        let has_gaps = state.removals().gap_count(id, gaps.clone()) > 0;
        let tail = Segments::of(&state, queue).map(|it| Tail::new(it, &state, (id, row)));
        let recorded = state.recorded_time(now);
        let cutoff = state.timestamp_at(Cutoffs::of(&step.options, recorded, &self.terms).rows);
        let lag_start = state.timestamp_at(recorded.plus_seconds(-lag_s));
        drop(state);

        if let Some(tail) = tail.filter(|_| !dirty.is_empty()) {
            let (began, open_from) = tail.find(source, id, now)?;
            self.segments.insert(id, (tail.start, began));
            dirty.end = dirty.end.min(open_from);
        }
        if has_gaps {
            gaps.end = source.end_before(id, cutoff, gaps.end)?.max(gaps.start);
            if source.state.read().removals().gap_count(id, gaps.clone()) > 0 {
                step.marks.released = gaps.end;
            }
        }
        if lag_s > 0 && !dirty.is_empty() {
            dirty.end = source.end_before(id, lag_start, dirty.end)?;
        }
        dirty.end = dirty.end.max(dirty.start);
        let is_rested = self.is_rested(&source.state.read(), id, step.from..dirty.end, now);
        let begins = is_rested && (!dirty.is_empty() || expired.is_some());
        if begins {
            let end = dirty.end;
            let mut pass = Pass::new(id, (step.options.clone(), now), dirty, expired);
            pass.released = step.marks.released;
            self.pass = Some((pass, end));
        }
        Ok((!begins && step.marks != step.seen).then_some(step))
    }

    fn is_rested(&self, state: &State, id: PartitionId, all: Range<Offset>, now: Micros) -> bool {
        let Some(rest) = self.rests.get(&id) else { return true };
        let seen = all.start..rest.end.max(all.start);
        let old = seen.end.0 - seen.start.0 - state.removals().gap_count(id, seen.clone());
        let rest_us = old.cast_signed().saturating_mul(REST_PER_MESSAGE_US).max(rest.backoff_us);
        all.end.0.saturating_sub(seen.end.0) >= old.max(1) || now.0 - rest.ended.0 >= rest_us
    }
}

/// The tombstone mark, if its retention has passed.
fn expired(state: &State, queue: &Queue, id: PartitionId, now: Micros) -> Option<(Offset, Micros)> {
    let kept_s = held_seconds(queue).max(queue.options.cleanup.tombstone_retention_seconds.into());
    let cutoff = || state.timestamp_at(state.recorded_time(now).plus_seconds(-kept_s));
    state.removals().compaction(id).tombstones.filter(|(_, since)| *since <= cutoff())
}

/// The offsets whose gaps can be released next.
///
/// The last counted message stays in the logs. Every log therefore still ends where its partition does, and no record that
/// reclaim has split starts at the `counted` mark, where it would be taken for an append.
fn unreleased(state: &State, id: PartitionId) -> Range<Offset> {
    let marks = state.removals().compaction(id);
    marks.released..Offset(marks.counted.0.saturating_sub(1)).max(marks.released)
}
