//! Whether an unordered partition may start a new job, or retry one that it has only tried.
//!
//! Pops ask it with the planned spans, and reads with the stored ones.

use queen_model::{Breaker, Failure, Trial};
use queen_record::ids::{Micros, Offset};

use crate::{Group, Progress, Queue};

/// The spans of one cursor, and of all cursors of a group. A cursor may always have one.
const SPANS_MAX: usize = 256;
const GROUP_SPANS_MAX: usize = 100_000;
/// Spans that a success has overtaken do not count for the first bound, up to this many in all. Each
/// pop visits all spans of its partition, so this is a bound on time too.
const SPANS_WITH_OVERTAKEN_MAX: usize = 1024;
/// One ack may exceed those bounds up to these, to keep the jobs that it completes apart from those
/// that it rejects.
const SPANS_HARD_MAX: usize = 4096;
const GROUP_SPANS_HARD_MAX: usize = 2 * GROUP_SPANS_MAX;
/// Trials and overtaken spans leave the other half to the partitions whose jobs succeed.
const SHARED_GROUP_SPANS_MAX: usize = GROUP_SPANS_MAX / 2;
/// The jobs that a partition risks while none succeeds.
const FAILING_MAX: usize = 8;
/// Failures are often faster than successes. They are no sign of an outage while more than so many
/// other jobs are running for each.
const RUNNING_PER_FAILURE: usize = 2;

/// Why a partition starts no new job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Its jobs keep failing, or wait for room. One success ends that.
    Failing,
    /// It is ordered again, and its spans go first.
    Draining,
    /// It has as many spans as one partition may.
    PartitionFull,
    /// Its group has as many as one group may.
    GroupFull,
    /// Of one job only: it has failed as a trial, and waits for the older jobs that have failed.
    Parked,
}

/// A count of the spans of one cursor.
#[derive(Clone, Copy, Debug)]
pub struct Intake {
    breaker: Breaker,
    spans: usize,
    group_spans: usize,
    /// The spans from before the last success.
    overtaken: usize,
    /// Since the last success: the spans that have failed, and the others that are leased.
    failing: usize,
    running: usize,
    has_running_trial: bool,
}

/// Finds the trials that are not retried yet, so that an outage uses up the retries of only the
/// oldest jobs. It must be shown the spans of one cursor in ascending order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Parking {
    failed: usize,
}

impl Parking {
    /// Whether the next span is such a trial.
    pub fn parks(&mut self, span: &Progress<'_>, log_start: Offset, now: Micros) -> bool {
        let has_failed = span.has_failed(log_start, now);
        self.failed += usize::from(has_failed);
        has_failed
            && self.failed > FAILING_MAX
            && span.retry.trial == Some(Trial::Spent)
            && span.retry.final_delivery.is_none()
            && span.lease.is_none_or(|lease| lease.expires < now)
    }
}

impl Progress<'_> {
    /// Whether a retained job of a span has failed, is held, waits for room, or was in a lease that
    /// expired. A delay that its handler has asked for is a failure only if it comes with an error.
    pub fn is_failing(&self, log_start: Offset, now: Micros) -> bool {
        let first = self.wanted.max(log_start);
        let counts = self.failures.map_or(&[][..], |failures| failures.counts.ranges());
        let has_failed = |it: &Failure| {
            it.is_held || it.waits_for_room || !(it.error.is_empty() || it.lacks_handler)
        };
        // The crash of one worker expires many leases, so their first rerun counts as running.
        let excused_expiries = u32::from(self.lease.is_some_and(|lease| lease.expires >= now));
        counts.iter().any(|range| range.count > 0 && range.last >= first)
            || self.failure(first).is_some_and(has_failed)
            || self.expired_leases(first, now) > excused_expiries
    }

    /// Whether a span waits for a worker that knows its job's kind. It then counts as overtaken, so
    /// that the jobs of other kinds can start.
    pub fn awaits_handler(&self, log_start: Offset) -> bool {
        self.lease.is_none() && self.failure(log_start).is_some_and(|it| it.lacks_handler)
    }

    /// The same as [`Progress::is_failing`], but also while it runs again after its first expiry.
    fn has_failed(&self, log_start: Offset, now: Micros) -> bool {
        self.is_failing(log_start, now) || self.expired_leases(self.wanted.max(log_start), now) > 0
    }

    /// Whether a span's next delivery is a retry, and not the start of a job.
    pub fn is_retry(&self, now: Micros) -> bool {
        self.failures.is_some()
            || self.retry.final_delivery.is_some()
            || self.expired_leases(self.wanted, now) > 0
    }
}

impl Intake {
    /// For a cursor with so many spans. Each that [`Intake::counts`] must then be added.
    pub fn new(breaker: Breaker, spans: usize, group: Option<&Group>) -> Self {
        let group_spans = group.map_or(0, Group::span_count);
        Self {
            breaker,
            spans,
            group_spans,
            overtaken: spans,
            failing: 0,
            running: 0,
            has_running_trial: false,
        }
    }

    /// Whether the span with this end matters for the breaker. If so, all later ones do.
    pub fn counts(&self, end: Offset) -> bool {
        end > self.breaker.counted_from
    }

    /// Adds a span.
    pub fn add(&mut self, is_failing: bool, is_leased: bool) {
        self.overtaken = self.overtaken.saturating_sub(1);
        self.failing += usize::from(is_failing);
        self.running += usize::from(is_leased && !is_failing);
    }

    /// The spans that the cursor may have. Jobs that wait for their retries would otherwise fill a
    /// partition whose other jobs succeed.
    fn spans_max(&self) -> usize {
        let excused = if self.group_spans < SHARED_GROUP_SPANS_MAX { self.overtaken } else { 0 };
        (SPANS_MAX + excused).min(SPANS_WITH_OVERTAKEN_MAX)
    }

    /// One of the running spans is a trial.
    pub fn add_running_trial(&mut self) {
        self.has_running_trial = true;
    }

    /// Whether an unordered partition tries new jobs while it is stopped as [`Stop::Failing`].
    pub fn makes_trials(&self, queue: &Queue) -> bool {
        // A failed trial must not be given up. It may have been delivered once in a batch.
        let survives =
            queue.options.retry_limit > 0 && !matches!(queue.options.max_deliveries, 1 | 2);
        survives && self.spans < self.spans_max() && self.group_spans < SHARED_GROUP_SPANS_MAX
    }

    /// Whether none of its own spans has to end before the next trial.
    pub fn has_room_for_trial(&self) -> bool {
        !self.has_running_trial && self.spans < self.spans_max()
    }

    /// How many spans the cursor may add.
    pub fn room(&self) -> usize {
        let in_group = GROUP_SPANS_MAX.saturating_sub(self.group_spans);
        self.spans_max().saturating_sub(self.spans).min(in_group).max(usize::from(self.spans == 0))
    }

    /// How many spans an ack may add so that no job that it completes runs again.
    pub fn room_for_completions(&self) -> usize {
        let in_group = GROUP_SPANS_HARD_MAX.saturating_sub(self.group_spans);
        SPANS_HARD_MAX.saturating_sub(self.spans).min(in_group)
    }

    fn has_failing(&self, count: usize) -> bool {
        self.failing >= count && self.failing * RUNNING_PER_FAILURE >= self.running
    }

    /// Whether giving a job up now trips the breaker. Otherwise every idle worker would take a job
    /// in its place.
    pub fn trips(&self) -> bool {
        self.has_failing(FAILING_MAX)
    }

    /// Whether running jobs count as if they had failed. Each claim is then of one job.
    pub fn is_probing(&self) -> bool {
        self.breaker.is_tripped || self.has_failing(FAILING_MAX - 1)
    }

    /// How many more jobs the breaker lets start.
    pub fn starts_left(&self) -> usize {
        if self.is_probing() {
            FAILING_MAX.saturating_sub(self.failing + self.running)
        } else {
            usize::MAX
        }
    }

    /// What keeps the jobs from the frontier on waiting. [`Stop::Failing`] also applies to a span
    /// that is no retry.
    pub fn stop(&self, is_unordered: bool) -> Option<Stop> {
        match self.spans {
            0 => None,
            _ if self.starts_left() == 0 => Some(Stop::Failing),
            _ if !is_unordered => Some(Stop::Draining),
            spans if spans >= self.spans_max() => Some(Stop::PartitionFull),
            _ => (self.room() == 0).then_some(Stop::GroupFull),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn intake(spans: usize, failing: usize, running: usize) -> Intake {
        Intake { failing, running, overtaken: 0, ..Intake::new(Breaker::default(), spans, None) }
    }

    #[test]
    fn a_few_quick_failures_among_long_jobs_are_no_outage() {
        for (failing, running, stops) in
            [(6, 9, false), (7, 0, false), (7, 1, true), (8, 16, true), (20, 180, false)]
        {
            let stop = intake(failing + running, failing, running).stop(true);
            assert_eq!(stop, stops.then_some(Stop::Failing), "{failing} beside {running}");
        }
    }

    #[test]
    fn overtaken_spans_count_only_beyond_1024_or_in_a_half_full_group() {
        let room = |spans, overtaken, group_spans| {
            Intake { group_spans, overtaken, ..intake(spans, 0, 0) }.room()
        };
        assert_eq!([room(300, 300, 0), room(300, 50, 0), room(1000, 1000, 0)], [256, 6, 24]);
        assert_eq!(room(300, 300, 50_000), 0);
    }

    #[test]
    fn a_partition_of_a_full_group_may_have_one_span() {
        let stop = |spans, group_spans| Intake { group_spans, ..intake(spans, 0, 0) }.stop(true);
        assert_eq!([stop(0, 100_000), stop(255, 99_999)], [None, None]);
        assert_eq!(stop(1, 100_000), Some(Stop::GroupFull));
        assert_eq!(stop(256, 256), Some(Stop::PartitionFull));
    }
}
