//! Whether an unordered partition may start a new job, or retry one that it has only tried.
//!
//! Pops ask it with the planned spans, and reads with the stored ones.

use std::ops::{AddAssign, SubAssign};

use queen_model::{Breaker, Failure, PartitionTraits, Trial};
use queen_record::ids::{Micros, Offset};

use crate::{Group, Progress, Queue};

/// The spans of one cursor, and of all cursors of a group. A cursor may always have one. The bounds
/// of a cursor are multiplied by [`PartitionTraits::width`].
const SPANS_MAX: usize = 256;
const GROUP_SPANS_MAX: usize = 100_000;
/// Spans that a success has overtaken do not count for the first bound, up to this many in all.
const SPANS_WITH_OVERTAKEN_MAX: usize = 1024;
/// One ack may exceed those bounds up to these, to keep the jobs that it completes apart from those
/// that it rejects.
const SPANS_HARD_MAX: usize = 4096;
const GROUP_SPANS_HARD_MAX: usize = 2 * GROUP_SPANS_MAX;
/// Trials and overtaken spans leave the other half to the partitions whose jobs succeed.
const SHARED_GROUP_SPANS_MAX: usize = GROUP_SPANS_MAX / 2;
/// So many failures without a success are a sign of an outage. A spread partition risks no more.
const OUTAGE_FAILURES: usize = 8;
/// The jobs that a line risks while none succeeds.
const LINE_FAILING_MAX: usize = 512;
/// The trials that a stopped line runs at once. A spread partition runs one.
const LINE_TRIALS_MAX: usize = 4;
/// Failures are often faster than successes. They are no sign of an outage while more than so many
/// other jobs are running for each.
const RUNNING_PER_FAILURE: usize = 2;

/// The bounds on the spans of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    width: u32,
}

impl Default for Bounds {
    fn default() -> Self {
        Self { width: 1 }
    }
}

impl Bounds {
    /// The failures for which one success makes room, and the parked trials that it lets run.
    pub const ROOM_PER_SUCCESS: usize = OUTAGE_FAILURES;

    /// Those of a partition with these traits.
    #[inline]
    pub fn of(traits: PartitionTraits) -> Self {
        Self { width: traits.width() }
    }

    /// Whether they are those of a line.
    #[inline]
    pub fn is_line(self) -> bool {
        self.width > 1
    }

    /// The failing jobs at which the partition stops. Any span that has failed behind so many
    /// others is *late*.
    pub fn failing_max(self) -> usize {
        if self.is_line() { LINE_FAILING_MAX } else { OUTAGE_FAILURES }
    }

    /// The trials that it runs at once.
    pub fn trials_max(self) -> usize {
        if self.is_line() { LINE_TRIALS_MAX } else { 1 }
    }

    fn scaled(self, bound: usize) -> usize {
        bound * self.width as usize
    }
}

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

/// What the breaker needs to know about one span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct SpanFacts {
    /// Whether it is leased, or is being read for a pop.
    pub is_taken: bool,
    /// See [`Progress::is_failing`].
    pub is_failing: bool,
    /// Whether it was started while its partition was stopped.
    pub is_trial: bool,
    /// See [`Bounds::failing_max`].
    pub is_late: bool,
    /// See [`Progress::awaits_handler`].
    pub awaits_handler: bool,
}

impl SpanFacts {
    /// Whether it counts as a failure. The late trials of a line do not: they use up no retries,
    /// and thousands of them would keep the line stopped long after its outage.
    pub fn is_at_risk(self, bounds: Bounds) -> bool {
        self.is_failing && !(bounds.is_line() && self.is_late && self.is_trial)
    }

    /// What it adds to the counts, unless a success has overtaken it.
    pub fn counts(self, bounds: Bounds) -> SpanCounts {
        if self.awaits_handler && !self.is_taken {
            return SpanCounts::default();
        }
        let is_running = self.is_taken && !self.is_failing;
        SpanCounts {
            all: 1,
            failing: self.is_at_risk(bounds).into(),
            running: is_running.into(),
            trials: (is_running && self.is_trial).into(),
        }
    }
}

/// The spans of a cursor that no success has overtaken. They end above [`Breaker::counted_from`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanCounts {
    all: usize,
    failing: usize,
    /// Those that are taken and have not failed, and the trials among them.
    running: usize,
    trials: usize,
}

impl AddAssign for SpanCounts {
    fn add_assign(&mut self, other: Self) {
        self.all += other.all;
        self.failing += other.failing;
        self.running += other.running;
        self.trials += other.trials;
    }
}

impl SubAssign for SpanCounts {
    fn sub_assign(&mut self, other: Self) {
        self.all -= other.all;
        self.failing -= other.failing;
        self.running -= other.running;
        self.trials -= other.trials;
    }
}

/// A count of the spans of one cursor.
#[derive(Clone, Copy, Debug)]
pub struct Intake {
    bounds: Bounds,
    is_tripped: bool,
    spans: usize,
    counts: SpanCounts,
    group_spans: usize,
}

/// Finds the trials that are not retried yet, so that an outage uses up the retries of only the
/// oldest jobs. It must be shown the spans of one cursor in ascending order.
#[derive(Clone, Copy, Debug)]
pub struct Parking {
    bounds: Bounds,
    failed: usize,
}

impl Parking {
    /// For a cursor with these bounds.
    pub fn new(bounds: Bounds) -> Self {
        Self { bounds, failed: 0 }
    }

    /// Whether the next span is [late](Bounds::failing_max).
    pub(crate) fn is_late(&mut self, span: &Progress<'_>, log_start: Offset, now: Micros) -> bool {
        let has_failed = span.has_failed(log_start, now);
        self.failed += usize::from(has_failed);
        has_failed && self.failed > self.bounds.failing_max()
    }

    /// Whether the next span is such a trial.
    pub fn parks(&mut self, span: &Progress<'_>, log_start: Offset, now: Micros) -> bool {
        self.is_late(span, log_start, now) && span.is_spent_trial(now)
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
    pub fn has_failed(&self, log_start: Offset, now: Micros) -> bool {
        self.is_failing(log_start, now) || self.expired_leases(self.wanted.max(log_start), now) > 0
    }

    /// Whether it is a trial that has had its delivery. That is parked if it has failed late.
    pub fn is_spent_trial(&self, now: Micros) -> bool {
        self.retry.trial == Some(Trial::Spent)
            && self.retry.final_delivery.is_none()
            && self.lease.is_none_or(|lease| lease.expires < now)
    }

    /// Whether a span's next delivery is a retry, and not the start of a job.
    pub fn is_retry(&self, now: Micros) -> bool {
        self.failures.is_some()
            || self.retry.final_delivery.is_some()
            || self.expired_leases(self.wanted, now) > 0
    }
}

impl Intake {
    /// For a cursor with so many spans in all.
    pub fn new(
        bounds: Bounds,
        breaker: Breaker,
        (spans, counts): (usize, SpanCounts),
        group: Option<&Group>,
    ) -> Self {
        let group_spans = group.map_or(0, Group::span_count);
        Self { bounds, is_tripped: breaker.is_tripped, spans, counts, group_spans }
    }

    /// The spans that the cursor may have. Jobs that wait for their retries would otherwise fill a
    /// partition whose other jobs succeed.
    fn spans_max(&self) -> usize {
        let (bounds, overtaken) = (self.bounds, self.spans - self.counts.all);
        let excused = if bounds.is_line() {
            // One line can fill the shared half alone, and must then still run its other jobs.
            let of_others = self.group_spans.saturating_sub(self.spans);
            overtaken.min(SHARED_GROUP_SPANS_MAX.saturating_sub(of_others))
        } else if self.group_spans < SHARED_GROUP_SPANS_MAX {
            overtaken
        } else {
            0
        };
        (bounds.scaled(SPANS_MAX) + excused).min(bounds.scaled(SPANS_WITH_OVERTAKEN_MAX))
    }

    /// Whether an unordered partition tries new jobs while it is stopped as [`Stop::Failing`].
    pub fn makes_trials(&self, queue: &Queue) -> bool {
        // A failed trial must not be given up. It may have been delivered once in a batch.
        let survives =
            queue.options.retry_limit > 0 && !matches!(queue.options.max_deliveries, 1 | 2);
        survives && self.spans < self.spans_max() && self.group_spans < SHARED_GROUP_SPANS_MAX
    }

    /// How many trials can start before one of its own spans has to end.
    pub fn room_for_trials(&self) -> usize {
        let spans = self.spans_max().saturating_sub(self.spans);
        self.bounds.trials_max().saturating_sub(self.counts.trials).min(spans)
    }

    /// How many spans the cursor may add.
    pub fn room(&self) -> usize {
        let in_group = GROUP_SPANS_MAX.saturating_sub(self.group_spans);
        let guaranteed = self.bounds.scaled(1).saturating_sub(self.spans);
        self.spans_max().saturating_sub(self.spans).min(in_group).max(guaranteed)
    }

    /// How many spans an ack may add so that no job that it completes runs again.
    pub fn room_for_completions(&self) -> usize {
        let in_group = GROUP_SPANS_HARD_MAX.saturating_sub(self.group_spans);
        self.bounds.scaled(SPANS_HARD_MAX).saturating_sub(self.spans).min(in_group)
    }

    fn has_failing(&self, count: usize) -> bool {
        let SpanCounts { failing, running, .. } = self.counts;
        failing >= count && failing * RUNNING_PER_FAILURE >= running || failing >= LINE_FAILING_MAX
    }

    /// Whether giving a job up now trips the breaker. Otherwise every idle worker would take a job
    /// in its place.
    pub fn trips(&self) -> bool {
        self.has_failing(OUTAGE_FAILURES)
    }

    /// Whether running jobs count as if they had failed. Each claim is then of one job.
    pub fn is_probing(&self) -> bool {
        self.is_tripped || self.has_failing(OUTAGE_FAILURES - 1)
    }

    /// How many more jobs the breaker lets start.
    pub fn starts_left(&self) -> usize {
        if self.is_probing() {
            self.bounds.failing_max().saturating_sub(self.counts.failing + self.counts.running)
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
    use queen_model::Line;

    use super::*;

    fn intake(spans: usize, failing: usize, running: usize) -> Intake {
        let counts = SpanCounts { all: spans, failing, running, trials: 0 };
        Intake::new(Bounds::default(), Breaker::default(), (spans, counts), None)
    }

    fn line(spans: usize, failing: usize, running: usize) -> Intake {
        let traits = PartitionTraits { line: Some(Line::OfCustomer), ..PartitionTraits::default() };
        Intake { bounds: Bounds::of(traits), group_spans: spans, ..intake(spans, failing, running) }
    }

    #[test]
    fn a_line_stops_when_512_jobs_are_failing_or_could_join_those_that_are() {
        for (failing, running, starts) in [
            (6, 9, usize::MAX),
            (20, 180, usize::MAX),
            (7, 1, 504),
            (504, 0, 8),
            (200, 312, 0),
            (512, 5000, 0),
        ] {
            let left = line(failing + running, failing, running).starts_left();
            assert_eq!(left, starts, "{failing} beside {running}");
        }
    }

    #[test]
    fn a_line_has_at_least_the_room_of_64_partitions() {
        assert_eq!(line(16_000, 0, 0).room(), 384);
        let overtaken = Intake { counts: SpanCounts::default(), ..line(50_000, 0, 0) };
        assert_eq!(overtaken.room(), 15_536);
        let in_full_group = |spans| Intake { group_spans: 100_000, ..line(spans, 0, 0) }.stop(true);
        assert_eq!([in_full_group(63), in_full_group(64)], [None, Some(Stop::GroupFull)]);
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
        let room = |spans: usize, overtaken: usize, group_spans| {
            Intake { spans, group_spans, ..intake(spans - overtaken, 0, 0) }.room()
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
