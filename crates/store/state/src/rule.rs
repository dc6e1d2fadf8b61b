//! The delivery rule: what a group receives next from a partition, or why it waits and until when.
//!
//! Pops, the waking of long polls, lag, demand and unblock all ask [`GroupLog::next`]. `docs/internals/delivery.md` has its table.

use std::ops::RangeInclusive;

use queen_model::{Failure, Failures, Lease, QueueOptions, RetryState};
use queen_record::ids::{Micros, Offset};

use crate::cursor::Cursor;
use crate::group_log::GroupLog;
use crate::{Bounds, Intake, NO_END, Parking, SpanCounts, SpanFacts, Spans};

/// Where a group stands in a partition: as stored, or as planned.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress<'a> {
    /// The offset after its cursor.
    pub wanted: Offset,
    /// The time at which it starts, if only the log can tell the offset.
    pub since: Option<Micros>,
    /// Its lease, which may have expired.
    pub lease: Option<&'a Lease>,
    /// What it records about deliveries that did not complete.
    pub retry: RetryState,
    /// The failures of its messages.
    pub failures: Option<&'a Failures>,
    /// The first message of its last delivery, and how often that was delivered.
    pub attempts: (Option<Offset>, u32),
    /// The messages below this offset have waited for `windowBuffer`.
    pub window_end: Offset,
}

/// What the rule depends on besides the applied state.
#[derive(Clone, Debug)]
pub struct Terms {
    /// The time.
    pub now: Micros,
    /// `delayedProcessing`, in microseconds.
    pub delay_us: i64,
    /// `windowBuffer`, in microseconds.
    pub window_us: i64,
    /// What the log has said about the time at which a message was appended.
    pub appended: Option<(Offset, RangeInclusive<Micros>)>,
    /// The number of messages that the current plan appends.
    pub appending: u64,
    /// Compaction is removing messages below this offset.
    pub removing: Offset,
}

impl Terms {
    /// The terms of a queue with these delays.
    pub fn new(now: Micros, delay_us: i64, window_us: i64) -> Self {
        Self { now, delay_us, window_us, appended: None, appending: 0, removing: Offset(0) }
    }

    /// The terms of a queue with these options.
    pub fn of(now: Micros, options: &QueueOptions) -> Self {
        let micros = |seconds: i32| i64::from(seconds.max(0)) * 1_000_000;
        Self::new(now, micros(options.delayed_processing), micros(options.window_buffer))
    }
}

/// The outcome of the rule. The variants are in the order in which they are tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A consumer has the partition until this time.
    Leased(Micros),
    /// The group has no message left.
    Nothing,
    /// The log must tell which offset is the first from this time on.
    NeedsStart(Micros),
    /// A message has run out of retries, and waits for an operator.
    Held,
    /// A pause covers the group and the partition.
    Paused,
    /// The next message is in or behind an open transaction, which times out at this time.
    OpenTransaction(Micros),
    /// The next message is being evaluated by the group's filter, or compacted. The entry that does so wakes the group.
    Undecided,
    /// A message has reached `maxDeliveries`, and is to be given up.
    Exhausted,
    /// A failed message is retried at this time.
    Backoff(Micros),
    /// `delayedProcessing` or `windowBuffer` lasts until this time, or longer if the message's own time is unknown.
    Delayed(Micros),
    /// The log must tell whether the next message has waited for `windowBuffer`.
    NeedsTime,
    /// The messages below `end` may be delivered, as far as they have waited for `delayedProcessing` and the limits allow.
    Deliver {
        /// The first uncommitted message, or the end of the partition.
        end: Offset,
        /// Whether the first one is known to have waited.
        is_due: bool,
    },
}

/// What a group receives next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The first offset that it has no reason to skip.
    pub first: Offset,
    /// Whether that is delivered now.
    pub next: Next,
}

impl<'a> Progress<'a> {
    /// The last failure, unless retention has removed its message, which ends its hold and its wait.
    pub fn failure(&self, log_start: Offset) -> Option<&'a Failure> {
        self.failures?.last.as_ref().filter(|failure| failure.offset >= log_start)
    }

    /// The end of the wait for a retry, unless the failed message is below `first`.
    pub fn not_before(&self, first: Offset) -> Option<Micros> {
        // Cluster version 7 stores no failures. A wait without either message is for a consumer that lost its lease.
        let failed = self.failures.and_then(|it| it.last.as_ref()).map(|last| last.offset);
        self.retry.not_before.filter(|_| failed.or(self.attempts.0).is_none_or(|it| it >= first))
    }

    /// The last message of any delivery that has not been completed.
    pub fn delivered_until(&self) -> Option<Offset> {
        self.retry.redeliver_until.max(self.lease.map(|lease| lease.batch_end))
    }

    /// How many leases on the messages from `first` on have expired since the group last settled one.
    pub fn expired_leases(&self, first: Offset, now: Micros) -> u32 {
        // The row keeps an expired lease until the next delivery.
        let has_expired = self.lease.is_some_and(|it| it.expires < now && it.batch_end >= first);
        let earlier = self.delivered_until().filter(|last| *last >= first);
        earlier.map_or(0, |_| self.retry.expired_leases).saturating_add(has_expired.into())
    }
}

impl<'s> GroupLog<'s> {
    /// The stored progress of the group. Without a cursor, it has passed everything up to the position `done`.
    pub fn progress(&self, cursor: Option<&'s Cursor>, done: i64) -> Progress<'s> {
        let wanted = Offset(u64::try_from(done.saturating_add(1)).unwrap_or(0));
        let Some(cursor) = cursor else { return Progress { wanted, ..Progress::default() } };
        Progress {
            wanted: cursor.wanted(),
            since: None,
            lease: cursor.lease(),
            retry: cursor.retry_state(),
            failures: cursor.failures().map(|failures| &**failures),
            attempts: cursor.busy.as_ref().map_or((None, 0), |it| (it.attempt_offset, it.attempts)),
            window_end: self
                .state
                .progress()
                .ahead(self.id, cursor.group)
                .map_or(Offset(0), |it| it.window_end),
        }
    }

    /// What the rule applies to: each stored span, and then the head. An ordered partition has only
    /// the head. The arguments are those of [`GroupLog::progress`].
    pub fn parts(
        self,
        cursor: Option<&'s Cursor>,
        done: i64,
    ) -> impl Iterator<Item = (Self, Progress<'s>)> {
        let spans = self.spans.into_iter().flat_map(Spans::open);
        let spans = spans.map(move |(end, span)| self.span(end, span));
        let mut head = self.progress(cursor, done);
        head.wanted = self.spans.map_or(head.wanted, Spans::frontier);
        spans.chain([(self.until(NO_END), head)])
    }

    /// The same for one stored span.
    pub fn span(self, end: Offset, span: &'s Cursor) -> (Self, Progress<'s>) {
        (self.until(end), Progress { window_end: end, ..self.progress(Some(span), -1) })
    }

    /// The bounds of the partition's spans.
    pub fn bounds(&self) -> Bounds {
        Bounds::of(self.row.traits())
    }

    /// The count of the stored spans.
    pub fn intake(&self, now: Micros) -> Intake {
        let group = self.state.queue_by_number(self.row.queue).and_then(|it| it.group(self.group));
        let breaker = self.spans.map(Spans::breaker).unwrap_or_default();
        let (bounds, mut counts, mut open) = (self.bounds(), SpanCounts::default(), 0);
        let mut parking = Parking::new(bounds);
        for (end, span) in self.spans.into_iter().flat_map(Spans::open) {
            let is_taken = span.live_lease(now).is_some();
            // The next pop ends a span whose jobs have been removed.
            if !is_taken && self.until(end).first(span.wanted()) >= end {
                continue;
            }
            let progress = self.progress(Some(span), -1);
            let facts = SpanFacts {
                is_taken,
                is_failing: progress.is_failing(self.start, now),
                is_trial: progress.retry.trial.is_some(),
                is_late: parking.is_late(&progress, self.start, now),
                awaits_handler: progress.awaits_handler(self.start),
            };
            open += 1;
            if end > breaker.counted_from {
                counts += facts.counts(bounds);
            }
        }
        Intake::new(bounds, breaker, (open, counts), group)
    }

    /// Whether some spans have a last failure, and each of those is a wait for room.
    pub fn waits_for_room(&self) -> bool {
        let spans = self.spans.into_iter().flat_map(Spans::open);
        let mut failures = spans.filter_map(|(_, span)| span.last_failure(self.start));
        failures.next().is_some_and(|it| it.waits_for_room) && failures.all(|it| it.waits_for_room)
    }

    /// Applies the rule. It reads nothing but its arguments.
    #[inline]
    pub fn next(&self, progress: &Progress<'_>, terms: &Terms) -> Verdict {
        let first = self.first(progress.wanted);
        Verdict { first, next: self.decide(first, progress, terms) }
    }

    fn decide(&self, first: Offset, progress: &Progress<'_>, terms: &Terms) -> Next {
        let Self { state, id, row, .. } = *self;
        let end = Offset(row.next_offset().0 + terms.appending).min(self.end);
        if let Some(lease) = progress.lease.filter(|lease| lease.expires >= terms.now) {
            return Next::Leased(lease.expires);
        }
        let Some(queue) = state.queue_by_number(row.queue).filter(|_| first < end) else {
            return Next::Nothing;
        };
        if let Some(time) = progress.since {
            return Next::NeedsStart(time);
        }
        if progress.failure(self.start).is_some_and(|failure| failure.is_held) {
            return Next::Held;
        }
        if !queue.pauses.is_empty()
            && queue.pauses.covers(self.group, Some(state.partition_name(row)))
        {
            return Next::Paused;
        }
        let uncommitted = state.uncommitted_in(id, row.log_start()..end).next();
        if let Some((_, transaction)) = uncommitted.as_ref().filter(|(run, _)| run.start <= first) {
            let open = state.open_transaction(*transaction);
            return Next::OpenTransaction(open.map_or(terms.now, |open| open.deadline));
        }
        if first < terms.removing || self.selection.is_some_and(|it| it.result(first).is_none()) {
            return Next::Undecided;
        }
        let is_last =
            queue.options.delivery_limit(self.group).is_some_and(|max| max <= progress.attempts.1);
        if is_last && progress.retry.final_delivery >= Some(first) {
            return Next::Exhausted;
        }
        if let Some(until) = progress.not_before(first).filter(|until| *until > terms.now) {
            return Next::Backoff(until);
        }
        let end = uncommitted.map_or(end, |(run, _)| run.start);
        let window_us = if first < progress.window_end { 0 } else { terms.window_us };
        let wait_us = window_us.max(terms.delay_us);
        if wait_us == 0 {
            return Next::Deliver { end, is_due: true };
        }
        let (earliest, latest) = self.appended(first, terms);
        let [earliest, latest] = [earliest, latest].map(|time| state.real_time(time));
        if earliest.0 + wait_us > terms.now.0 {
            Next::Delayed(Micros(earliest.0 + wait_us))
        } else if window_us > 0 && latest.0 + window_us > terms.now.0 {
            Next::NeedsTime
        } else {
            Next::Deliver { end, is_due: latest.0 + wait_us <= terms.now.0 }
        }
    }

    /// The earliest and the latest time at which a message may have been appended.
    fn appended(&self, offset: Offset, terms: &Terms) -> (Micros, Micros) {
        let row = self.row;
        let exact = if offset < row.next_offset() { row.time_of(offset) } else { Some(terms.now) };
        match (exact, terms.appended.as_ref().filter(|(of, _)| *of == offset)) {
            (Some(time), _) => (time, time),
            (None, Some((_, times))) => (*times.start(), *times.end()),
            (None, None) => (row.oldest_time(), row.last_created),
        }
    }

    /// The message that keeps the group from going on, if it has one left: the one that failed last, or else the next.
    /// For a conflating group it is the newest that was delivered.
    pub fn blocker(&self, progress: &Progress<'_>, conflates: bool) -> Option<Offset> {
        let first = Some(self.first(progress.wanted)).filter(|it| *it < self.end())?;
        let failure = progress.failure(first);
        let is_held = failure.is_some_and(|failure| failure.is_held);
        let delivered = progress
            .delivered_until()
            .filter(|last| conflates && !is_held && self.skip(*last).is_none());
        Some(failure.map(|failure| failure.offset).max(delivered).map_or(first, |it| it.max(first)))
    }
}
