//! Why the next message of a partition waits for a group.
//!
//! [`Reasons`] is the only place that decides it. The reason that is shown, the order of lists,
//! the mark of a key and the wait that alerts all follow from its result.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::{GroupReleases, LagReason, RecentAttempts, Throttle, kafka};
use queen_model::{DeliveryLimits, Failure, Failures};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset};
use queen_state::{Group, Next, QUEUE_MODE, QueueNumber, Stop, Terms};

use crate::Views;
use crate::demand::SharedLimits;
use crate::parts::{CursorPart, CursorParts};
use crate::reached::Reached;
use crate::walk::At;

/// How much a backlog needs a person, the most first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Held,
    /// Its key fills the queue's cap, so that the pushes of other keys are refused.
    FillsQueue,
    /// It keeps failing, its leases keep expiring, or a consumer has delayed its key.
    Failing,
    /// Its message has failed, or a lease has expired, but not often.
    Retrying,
    Waiting,
    /// See [`Wait::is_excused`].
    Excused,
}

/// The next message of a group in a partition.
#[derive(Clone, Copy)]
pub struct Head<'s> {
    /// `None` if no group reads the partition yet.
    pub group: Option<&'s Group>,
    /// Its offset in the partition.
    pub offset: Offset,
    /// When it was appended, if the log has been asked.
    pub appended: Option<Micros>,
}

impl<'s> Head<'s> {
    /// A head whose append time has not been read.
    pub fn new(group: &'s Group, offset: Offset) -> Self {
        Self { group: Some(group), offset, appended: None }
    }

    fn group_name(self) -> &'s str {
        self.group.map_or(QUEUE_MODE, |group| &group.name)
    }

    fn parts(self, at: At<'s>, now: Micros) -> CursorParts<'s> {
        let number = self.group.map(|group| group.number);
        CursorParts::new(at, self.group_name(), number, self.offset.0.cast_signed() - 1, now)
    }
}

/// Why a [`Head`] waits.
#[derive(Clone, Copy)]
pub struct Wait<'s> {
    /// `Ready` if a pop would get it, whether or not anybody polls.
    pub reason: LagReason,
    pub(crate) failure: Option<&'s Failure>,
    expired_leases: u32,
    /// Whether it is a backoff that a handler has asked for, without an error.
    is_requested: bool,
    /// When its handler began to ask for waits, if that has ended its last delivery.
    pub(crate) requested_since: Option<Micros>,
    /// Whether its unordered partition has stopped, because its jobs keep failing.
    is_stopped: bool,
    /// Whether `failure` is more than a request for a wait.
    has_error: bool,
    /// When an excused wait of its jobs last ended. Older jobs have waited only since then. Like
    /// `due_since`, it is the timestamp of a message that became deliverable at that time.
    pub(crate) freed_since: Option<Micros>,
    /// The same, or the end of its backoff after an error if that is later.
    pub(crate) due_since: Option<Micros>,
    /// The first job of its part that is not running.
    pub(crate) queued: Option<Offset>,
}

impl Wait<'_> {
    /// Whether a pause, a limit, a delay or its handler keeps it back. A leased message is never
    /// excused.
    pub(crate) fn is_excused(self) -> bool {
        matches!(self.reason, LagReason::Paused | LagReason::Limited(_) | LagReason::Delayed(_))
            || self.is_requested
    }

    /// Whether it has failed too often for an accident. This needs no memory of the leader.
    pub(crate) fn keeps_failing(self) -> bool {
        let is_frequent = |it: &Failure| it.attempt >= RecentAttempts::FAILING_STREAK;
        self.is_stopped || self.has_error && self.failure.is_some_and(is_frequent)
    }

    pub(crate) fn urgency(self) -> Urgency {
        match self.reason {
            LagReason::Held => Urgency::Held,
            // An operator has already dealt with its failures.
            LagReason::Paused => Urgency::Excused,
            LagReason::Limited(Throttle::KeyDelay(_)) => Urgency::Failing,
            _ if self.is_requested => Urgency::Excused,
            _ if self.keeps_failing() || self.expired_leases > 1 => Urgency::Failing,
            _ if self.has_error || self.expired_leases > 0 => Urgency::Retrying,
            LagReason::WaitingForRoom(_) => Urgency::Retrying,
            _ if self.is_excused() => Urgency::Excused,
            _ => Urgency::Waiting,
        }
    }
}

/// Explains waits at one time. It reads the limits of each group once.
#[derive(Default)]
pub struct Reasons {
    now: Micros,
    queues: BTreeMap<QueueNumber, QueueThrottles>,
}

#[derive(Default)]
struct QueueThrottles {
    limits: SharedLimits,
    /// By the number of the group, or 0 without one.
    groups: BTreeMap<u32, Throttles>,
}

impl Reasons {
    /// Explains the waits at `now`.
    pub fn new(now: Micros) -> Self {
        Self { now, queues: BTreeMap::new() }
    }

    /// Applies the delivery rule and then the limits, as a pop does. In an unordered partition it
    /// does so for the job that an unblock would choose.
    pub(crate) fn of<'s>(&mut self, views: &Views, at: At<'s>, head: Head<'s>) -> Wait<'s> {
        let parts = head.parts(at, self.now);
        self.of_part(views, at, head, &parts.shown(), parts.stop())
    }

    /// Visits the first job of each part, by offset.
    pub(crate) fn each<'s>(
        &mut self,
        views: &Views,
        (at, head): (At<'s>, Head<'s>),
        parts: &CursorParts<'s>,
        mut visit: impl FnMut(Offset, Wait<'s>),
    ) {
        if parts.is_ordered() {
            return visit(head.offset, self.of_part(views, at, head, parts.head(), None));
        }
        let stop = parts.stop();
        for part in parts.iter().filter(CursorPart::has_jobs) {
            visit(part.first(), self.of_part(views, at, head, &part, stop));
        }
    }

    /// Why the first job of a part waits. `stop` is that of its partition.
    pub fn of_part<'s>(
        &mut self,
        views: &Views,
        at: At<'s>,
        head: Head<'s>,
        part: &CursorPart<'s>,
        stop: Option<Stop>,
    ) -> Wait<'s> {
        let queue = at.queue;
        let number = head.group.map_or(0, |group| group.number.0.get());
        let QueueThrottles { limits, groups } = self.queues.entry(queue.number).or_default();
        let read = || Throttles::new(views, at, head.group_name(), limits, self.now);
        let throttles = groups.entry(number).or_insert_with(read);
        let progress = &part.progress;
        let mut terms = Terms::of(self.now, &queue.options);
        terms.appended = head.appended.map(|time| (head.offset, time..=time));
        let verdict = part.next(&terms);
        let first = verdict.first.max(head.offset);
        let failure = progress.failure(first);
        let reason = match verdict.next {
            Next::Leased(until) => LagReason::Leased(until),
            Next::Held => LagReason::Held,
            Next::Paused if !throttles.is_kafka || queue.pauses.covers("", Some(at.name())) => {
                LagReason::Paused
            }
            Next::OpenTransaction(deadline) => LagReason::OpenTransaction(deadline),
            Next::Backoff(until) => match throttles.of(at) {
                Some(delay @ Throttle::KeyDelay(end)) if end >= until => LagReason::Limited(delay),
                _ if failure.is_some_and(|it| it.waits_for_room) => {
                    LagReason::WaitingForRoom(until)
                }
                _ => LagReason::Backoff(until),
            },
            Next::Delayed(until) => LagReason::Delayed(until),
            _ if part.is_parked => LagReason::Stopped(Stop::Parked),
            _ => match (throttles.of(at), stop) {
                (Some(throttle), _) => LagReason::Limited(throttle),
                (_, Some(stop)) if part.obeys(stop, self.now) => LagReason::Stopped(stop),
                _ => LagReason::Ready,
            },
        };
        let request = failure.and(progress.failures).and_then(Failures::request);
        let is_request = request.is_some();
        let lease = part.live_lease(self.now);
        let retried = lease.map(|it| it.acquired).or(progress.retry.not_before);
        let retried = retried.filter(|at| *at <= self.now && failure.is_some());
        let freed = throttles.released(at, self.now).max(retried.filter(|_| is_request));
        let delay_us = terms.delay_us.max(terms.window_us);
        let timestamp = |time: Micros| at.state.timestamp_at(Micros(time.0 - delay_us));
        let behind = lease.map(|it| part.log.first(Offset(it.batch_end.0 + 1)));
        Wait {
            freed_since: freed.map(timestamp),
            due_since: freed.max(retried).map(timestamp),
            queued: Some(behind.unwrap_or(first)).filter(|it| *it < part.log.end()),
            reason,
            failure,
            expired_leases: progress.expired_leases(first, self.now),
            is_requested: is_request && matches!(reason, LagReason::Backoff(_)),
            requested_since: request.filter(|it| !it.waits_for_room).map(|it| it.at),
            is_stopped: stop == Some(Stop::Failing) && !part.log.waits_for_room(),
            has_error: !is_request && failure.is_some_and(|it| !it.waits_for_room),
        }
    }
}

/// The limits that one group has reached, and the keys that it has delayed.
#[derive(Default)]
struct Throttles {
    /// A Kafka fetch names no group, so neither a limit nor the pause of a group keeps it back.
    is_kafka: bool,
    /// For the separator. `None` if all keys are treated alike.
    limits: Option<Arc<DeliveryLimits>>,
    /// By the hash of the key.
    delays: BTreeMap<[u8; 16], Micros>,
    reached: Arc<Reached>,
    releases: GroupReleases,
}

impl Throttles {
    fn new(views: &Views, at: At<'_>, group: &str, limits: &mut SharedLimits, now: Micros) -> Self {
        let At { state, queue, .. } = at;
        let kafka_row = state.kv(queue.tenant, kafka::NAMESPACE, &kafka::group_key(group));
        if kafka_row.is_some_and(|row| row.expires().is_none_or(|at| at > now))
            && !views.polls.last(queue, group, None).is_polling
        {
            return Self { is_kafka: true, ..Self::default() };
        }
        let delays = state.key_delays(queue, group).filter(|(_, until)| *until > now);
        let delays: BTreeMap<_, _> = delays.map(|(key, until)| (key.0, until)).collect();
        let reached = views.reached.of(queue, group);
        let releases = views.results.get().map(|it| it.releases(queue.number, group));
        let releases = releases.unwrap_or_default();
        let has_keys = !(delays.is_empty() && reached.keys.is_empty() && releases.keys.is_empty());
        let limits = has_keys.then(|| limits.of(at, group));
        Self { is_kafka: false, limits, delays, reached, releases }
    }

    /// When a pause of the partition, or a delay of its key, last ended.
    fn released(&self, at: At<'_>, now: Micros) -> Option<Micros> {
        let GroupReleases { resumed, keys } = &self.releases;
        let resumed = resumed.iter().filter(|(it, _)| it.covers(at.name())).map(|(_, at)| at);
        let limits = self.limits.as_ref().filter(|_| !keys.is_empty());
        let delayed = limits.and_then(|it| keys.get(&tx_hash(at.key(it).name).0));
        resumed.chain(delayed).copied().filter(|end| *end <= now).max()
    }

    fn of(&self, at: At<'_>) -> Option<Throttle> {
        let Some(limits) = &self.limits else {
            return self.reached.total;
        };
        let key = tx_hash(at.key(limits).name);
        let delay = self.delays.get(&key.0).copied().map(Throttle::KeyDelay);
        delay.or_else(|| self.reached.keys.get(&key).copied()).or(self.reached.total)
    }
}
