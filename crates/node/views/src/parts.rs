//! The parts of a group's cursor: its spans, and then its head. An ordered partition has only the
//! head. `docs/internals/delivery.md` defines them.

use queen_api::OpenJobs;
use queen_model::{Failure, Lease};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{
    Cursor, Group, GroupLog, GroupNumber, Intake, NO_END, Parking, Progress, Spans, State, Stop,
    Terms, Verdict,
};

use crate::walk::At;

/// The live leases of a group in a partition, by offset.
pub(crate) fn leases(
    state: &State,
    id: PartitionId,
    group: GroupNumber,
    now: Micros,
) -> impl Iterator<Item = &Lease> {
    state.cursors_of(id, group).filter_map(move |cursor| cursor.live_lease(now))
}

/// No job after this position is in a span, or was settled in one. `done` is the cursor's.
pub(crate) fn last_claimed(at: At<'_>, group: &Group, done: i64) -> i64 {
    at.state
        .progress()
        .spans(at.id, group.number)
        .map_or(done, |it| it.frontier().0.cast_signed() - 1)
}

/// A range of a partition to which the delivery rule applies by itself.
#[derive(Clone, Copy)]
pub struct CursorPart<'s> {
    /// The messages of its range.
    pub log: GroupLog<'s>,
    /// The group's progress in its range.
    pub progress: Progress<'s>,
    /// The row with its lease and its failures.
    pub(crate) cursor: Option<&'s Cursor>,
    pub(crate) is_head: bool,
    /// Whether it is a failed trial that is not retried yet.
    pub(crate) is_parked: bool,
    /// See [`CursorParts::decide`].
    verdict: Option<Verdict>,
}

impl<'s> CursorPart<'s> {
    /// Applies the delivery rule.
    pub(crate) fn next(&self, terms: &Terms) -> Verdict {
        self.verdict.unwrap_or_else(|| self.log.next(&self.progress, terms))
    }

    /// The offset of its next job.
    pub fn first(&self) -> Offset {
        self.log.first(self.progress.wanted)
    }

    pub(crate) fn has_jobs(&self) -> bool {
        self.first() < self.log.end()
    }

    pub(crate) fn failure(&self) -> Option<&'s Failure> {
        self.progress.failure(self.first())
    }

    /// Its lease, unless that has expired.
    pub fn live_lease(&self, now: Micros) -> Option<&'s Lease> {
        self.cursor?.live_lease(now)
    }

    /// Its jobs that wait behind its lease, or behind its failed job.
    pub(crate) fn blocked_from(&self, now: Micros) -> Option<Offset> {
        let leased = self.live_lease(now).map(|lease| lease.batch_end);
        leased.or_else(|| Some(self.failure()?.offset)).map(|last| Offset(last.0 + 1))
    }

    /// Whether a stop of its partition keeps it back.
    pub(crate) fn obeys(&self, stop: Stop, now: Micros) -> bool {
        self.is_head || stop == Stop::Failing && !self.progress.is_retry(now)
    }
}

/// All parts of one cursor at one time.
pub struct CursorParts<'s> {
    log: GroupLog<'s>,
    /// Set only if it has any.
    spans: Option<&'s Spans>,
    /// A delivery from before `unorderedSpread` was set. The next pop makes it a span.
    unconverted: Option<CursorPart<'s>>,
    /// The jobs before its failed one, which then wait no longer.
    freed: Option<CursorPart<'s>>,
    head: CursorPart<'s>,
    /// Whether new claims become spans.
    pub(crate) is_unordered: bool,
    now: Micros,
}

impl<'s> CursorParts<'s> {
    /// Without a cursor, the group has passed everything up to the position `done`.
    pub(crate) fn new(
        at: At<'s>,
        group: &'s str,
        number: Option<GroupNumber>,
        done: i64,
        now: Micros,
    ) -> Self {
        let At { state, queue, id, row } = at;
        let log = state.group_log(group, (id, row));
        let cursor = number.and_then(|number| state.cursor(id, number));
        let spans = number.and_then(|number| state.progress().spans(id, number));
        let is_unordered =
            (queue.options.unordered_spread || row.is_line()) && state.is_unordered(group, row);
        let mut progress = log.progress(cursor, done);
        progress.wanted = spans.map_or(progress.wanted, Spans::frontier);
        let mut head = CursorPart {
            log: log.until(NO_END),
            progress,
            cursor,
            is_head: true,
            is_parked: false,
            verdict: None,
        };
        let mut unconverted = None;
        let mut freed = None;
        if is_unordered && let Some(cut) = head.blocked_from(now) {
            let failed = Offset(cut.0 - 1);
            if head.live_lease(now).is_none() && head.first() < failed {
                let mut front = CursorPart { log: log.until(failed), is_head: false, ..head };
                front.progress.failures = None;
                front.progress.retry.not_before = None;
                freed = Some(front);
                head.progress.wanted = failed;
            }
            unconverted = Some(CursorPart { log: log.until(cut), is_head: false, ..head });
            head.cursor = None;
            head.progress = log.progress(None, cut.0.cast_signed() - 1);
            head.progress.window_end = progress.window_end;
        }
        let spans = spans.filter(|spans| spans.count() > 0);
        Self { log, spans, unconverted, freed, head, is_unordered, now }
    }

    /// For a group whose first pending message is `first`.
    pub fn of(at: At<'s>, group: &'s Group, first: Offset, now: Micros) -> Self {
        Self::new(at, &group.name, Some(group.number), first.0.cast_signed() - 1, now)
    }

    /// Applies the delivery rule to the head once, for callers that all have these terms.
    pub(crate) fn decide(&mut self, terms: &Terms) {
        self.head.verdict = Some(self.head.next(terms));
    }

    /// Whether the partition has one lease at most.
    pub(crate) fn is_ordered(&self) -> bool {
        !self.is_unordered && self.spans.is_none()
    }

    pub(crate) fn head(&self) -> &CursorPart<'s> {
        &self.head
    }

    /// By offset.
    pub(crate) fn iter(&self) -> impl Iterator<Item = CursorPart<'s>> {
        let (mut parking, log, now) = (Parking::new(self.log.bounds()), self.log, self.now);
        let spans = self.spans.into_iter().flat_map(Spans::open).map(move |(end, span)| {
            let (log, progress) = log.span(end, span);
            let is_parked = parking.parks(&progress, log.first(progress.wanted), now);
            CursorPart {
                log,
                progress,
                cursor: Some(span),
                is_head: false,
                is_parked,
                verdict: None,
            }
        });
        spans.chain(self.freed).chain(self.unconverted).chain([self.head])
    }

    /// The part that has an open job.
    pub fn holding(&self, job: Offset) -> CursorPart<'s> {
        let has_job = |part: &CursorPart<'_>| (part.progress.wanted..part.log.end()).contains(&job);
        self.iter().find(has_job).unwrap_or(self.head)
    }

    /// The part that an unblock would choose: of those that have failed, the oldest that is held,
    /// that waits, or that runs. Without one, it is the oldest.
    pub fn shown(&self) -> CursorPart<'s> {
        if self.is_ordered() {
            return self.head;
        }
        let rank = |part: &CursorPart<'_>| match part.failure() {
            Some(failure) if failure.is_held => 0,
            None if part.progress.expired_leases(part.first(), self.now) == 0 => 3,
            _ if part.live_lease(self.now).is_none() => 1,
            _ => 2,
        };
        self.iter().filter(CursorPart::has_jobs).min_by_key(rank).unwrap_or(self.head)
    }

    pub(crate) fn intake(&self) -> Intake {
        self.log.intake(self.now)
    }

    /// Why the partition starts no new job.
    pub fn stop(&self) -> Option<Stop> {
        if self.spans.is_none() { None } else { self.intake().stop(self.is_unordered) }
    }

    pub(crate) fn open_jobs(&self) -> OpenJobs {
        let mut jobs = OpenJobs::default();
        for part in self.iter() {
            let first = part.first();
            let all = part.log.count(first..part.log.end());
            let (sum, count) = match part.live_lease(self.now) {
                Some(lease) => {
                    (&mut jobs.running, part.log.count(first..Offset(lease.batch_end.0 + 1)))
                }
                None if part.failure().is_some_and(|it| it.is_held) => (&mut jobs.held, 1),
                None if !part.is_head && part.progress.is_retry(self.now) => {
                    (&mut jobs.retrying, all)
                }
                None => (&mut jobs.waiting, all),
            };
            *sum += count.min(all);
            jobs.parked +=
                if part.is_parked && part.failure().is_none_or(|it| !it.is_held) { all } else { 0 };
            jobs.waiting += all.saturating_sub(count);
        }
        jobs.stop = self.stop().filter(|_| jobs.waiting > 0);
        jobs
    }
}
