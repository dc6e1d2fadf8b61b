//! The state of a job for each consumer group, with the sentences that every client shows.

use std::ops::Not;

use queen_access::Scoped;
use queen_api::{
    Attempts, CursorName, DeliveryStatus, GroupReport, JobDeadLetter, JobMatch, JobWait, LagReason,
    SkipReason,
};
use queen_http_core::shared::{MessageStatus, shown_status};
use queen_http_core::wire::{Id, Payload, TimeMicros};
use queen_model::Failure;
use queen_record::ids::{Micros, Tenant};
use serde::Serialize;
use utoipa::ToSchema;

use crate::activity::{Cause, Reason, cause, delays, repeated, time};
use crate::workers::Busy;

/// For a job that was ended by someone other than its handler.
const MAY_HAVE_RUN: &str = " A handler that was already running may have taken effect.";
/// A seek back erases a group's outcomes, and the cursor does not show that there was one.
const MAY_HAVE_ENDED: &str = " So may one that ran before a seek back.";
/// The error of a dead letter that an unblock has made of a message without a failure.
const BY_OPERATOR: &str = "dead-lettered by an operator";

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobGroupRow<'a> {
    name: &'a str,
    status: MessageStatus,
    #[schema(required)]
    skip_reason: Option<&'static str>,
    #[schema(inline)]
    state: State,
    explanation: String,
    /// The group's unfinished messages before this one in the partition. For an unordered job,
    /// only those that start before it.
    #[schema(required)]
    ahead: Option<u64>,
    /// The job that this one waits for.
    #[schema(required)]
    blocked_by: Option<BlockingJob<'a>>,
    /// Why the first of them waits, or else this one: a `reason` of the partition lag.
    #[schema(required, value_type = Option<String>)]
    reason: Option<Reason>,
    /// The end of that wait, or of the lease.
    #[schema(required)]
    until: Option<TimeMicros>,
    #[schema(required)]
    worker: Option<&'a str>,
    /// When `worker` leased it.
    #[schema(required)]
    started_at: Option<TimeMicros>,
    /// Present if `reason` is `no_consumer` because the workers are running other jobs.
    #[serde(skip_serializing_if = "Not::not")]
    workers_busy: bool,
    /// The `failed` acks so far. Null once the job has ended.
    #[schema(required)]
    failures: Option<u32>,
    /// The queue's `retryLimit`: the number of `failures` that are retried.
    retry_limit: u32,
    /// All deliveries so far. They are counted only for the first message of a batch.
    #[schema(required)]
    deliveries: Option<u32>,
    /// The deliveries that a key delay or a wait for room has ended.
    #[schema(required)]
    key_delays: Option<u32>,
    #[schema(required)]
    last_error: Option<JobError<'a>>,
    #[schema(required)]
    dead_letter_id: Option<Id>,
    /// That of the dead letter.
    #[schema(required)]
    retry_count: Option<u32>,
    /// What its handler has reported last. Null once the job has ended.
    #[schema(required)]
    progress: Option<JobProgress<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct JobProgress<'a> {
    value: Payload<'a>,
    at: TimeMicros,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct JobError<'a> {
    /// At most 1,024 bytes.
    error: &'a str,
    /// The delivery, not counting `keyDelays`. Null for a dead letter.
    #[schema(required)]
    attempt: Option<u32>,
    at: TimeMicros,
}

impl<'a> JobError<'a> {
    fn of(failure: &'a Failure) -> Self {
        Self { error: &failure.error, attempt: Some(failure.attempt), at: TimeMicros(failure.at) }
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BlockingJob<'a> {
    transaction_id: &'a str,
    partition: &'a str,
    offset: u64,
    #[schema(required)]
    last_error: Option<JobError<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum State {
    Scheduled,
    Waiting,
    Running,
    Retrying,
    Held,
    Ended,
}

/// The queue and the groups in which no pop waits for the job.
pub(super) fn unpolled(job: &JobMatch) -> impl Iterator<Item = (&str, &str)> {
    let is_unpolled = |wait: &JobWait| wait.reason == LagReason::NoConsumer;
    let groups = job.groups.iter().filter(move |it| it.wait.as_ref().is_some_and(is_unpolled));
    groups.map(|report| (&*job.queue, &*report.group.name))
}

/// One row for each dead letter, and one for each group with another status.
pub(super) fn rows<'a>(
    api: Scoped<'_>,
    tenant: Tenant,
    job: &'a JobMatch,
    busy: &Busy,
) -> Vec<JobGroupRow<'a>> {
    let has_letter = |report: &GroupReport| {
        report.status == DeliveryStatus::DeadLetter
            && job.dead_letters.iter().any(|letter| letter.group == report.group.name)
    };
    let mut rows = Vec::new();
    for report in job.groups.iter().filter(|report| !has_letter(report)) {
        let mut row = JobGroupRow::ended(&report.group.name, report.status, report.skip_reason);
        if let Some(attempts) = &report.attempts {
            if let Some(wait) = &report.wait {
                let mut name = CursorName::new(tenant, &job.queue, &job.partition, row.name);
                name.job = Some(report.offset);
                let status = api.cursor_status(&name).unwrap_or_default();
                let cause = cause(api, &name, &status, (wait.reason, wait.last_poll.at), busy);
                row.set_waiting(&job.partition, wait, cause, attempts);
            } else {
                row.set_running(attempts, report.group.lease_expires);
            }
            row.add_attempts(attempts);
            row.add_errors();
        }
        rows.push(row);
    }
    rows.extend(job.dead_letters.iter().rev().map(JobGroupRow::of_dead_letter));
    for row in &mut rows {
        row.retry_limit = job.retry_limit;
    }
    rows.sort_by_key(|row| row.name);
    rows
}

impl<'a> JobGroupRow<'a> {
    fn ended(name: &'a str, status: DeliveryStatus, skip: Option<SkipReason>) -> Self {
        let caveats: &[&str] = match (status, skip) {
            (DeliveryStatus::Cancelled, _) | (_, Some(SkipReason::Seek)) => {
                &[MAY_HAVE_RUN, MAY_HAVE_ENDED]
            }
            (DeliveryStatus::Dropped, _) => &[MAY_HAVE_RUN],
            _ => &[],
        };
        Self {
            name,
            status: shown_status(status),
            skip_reason: skip.map(SkipReason::code),
            state: State::Ended,
            explanation: ending(status, skip).to_owned() + &caveats.concat(),
            ahead: None,
            blocked_by: None,
            reason: None,
            until: None,
            worker: None,
            started_at: None,
            workers_busy: false,
            failures: None,
            retry_limit: 0,
            deliveries: None,
            key_delays: None,
            last_error: None,
            dead_letter_id: None,
            retry_count: None,
            progress: None,
        }
    }

    fn of_dead_letter(letter: &'a JobDeadLetter) -> Self {
        let JobDeadLetter { id, group, error, retries, at, .. } = letter;
        let failed = repeated("Before that, it had failed", *retries);
        let caveat = if error == BY_OPERATOR { MAY_HAVE_RUN } else { "" };
        Self {
            explanation: format!(
                "A dead letter since {}.{failed}{caveat}{}",
                time(*at),
                last_error(error)
            ),
            last_error: Some(JobError { error, attempt: None, at: TimeMicros(*at) }),
            dead_letter_id: Some(Id(*id)),
            retry_count: Some(*retries),
            ..Self::ended(group, DeliveryStatus::DeadLetter, None)
        }
    }

    fn set_running(&mut self, attempts: &'a Attempts, expires: Option<Micros>) {
        let worker = attempts.worker.as_deref();
        let since = attempts.started.map(|at| format!(" It started at {}.", time(at)));
        let on = worker.map(|worker| format!(" on {worker}")).unwrap_or_default();
        let lease = expires.map(|at| format!(", with a lease until {}", time(at)));
        self.state = State::Running;
        self.explanation =
            format!("Running{on}{}.{}", lease.unwrap_or_default(), since.unwrap_or_default());
        self.started_at = attempts.started.map(TimeMicros);
        self.worker = worker;
        self.until = expires.map(TimeMicros);
    }

    fn set_waiting(
        &mut self,
        partition: &'a str,
        wait: &'a JobWait,
        cause: Cause,
        attempts: &Attempts,
    ) {
        let ahead = wait.ahead;
        let Cause { reason, until, explanation, are_workers_busy, .. } = cause;
        self.workers_busy = are_workers_busy;
        self.state = match &attempts.last_failure {
            Some(failure) if failure.is_held => State::Held,
            Some(_) => State::Retrying,
            None if attempts.failures > 0 || attempts.deliveries.is_some() => State::Retrying,
            None if ahead == 0 && matches!(reason, Reason::Delayed) => State::Scheduled,
            None => State::Waiting,
        };
        self.blocked_by = wait.blocked_by.as_ref().map(|blocker| BlockingJob {
            transaction_id: &blocker.transaction_id,
            partition,
            offset: blocker.offset.0,
            last_error: blocker.last_failure.as_ref().map(JobError::of),
        });
        let behind = match ahead {
            0 => String::new(),
            1 => "Waiting behind 1 message. ".to_owned(),
            _ => format!("Waiting behind {ahead} messages. "),
        };
        self.explanation = match &self.blocked_by {
            Some(it) => format!("{behind}It waits for {:?}: {explanation}", it.transaction_id),
            None if ahead == 0 || attempts.last_failure.is_some() => explanation,
            None => format!("{behind}The first: {explanation}"),
        };
        self.ahead = Some(ahead);
        self.reason = Some(reason);
        self.until = until.map(TimeMicros);
    }

    fn add_attempts(&mut self, attempts: &'a Attempts) {
        let failure = attempts.last_failure.as_ref();
        self.explanation += &repeated("This job has failed", attempts.failures);
        self.explanation += &delays(attempts.key_delays, failure);
        let implied = attempts.failures.saturating_add(matches!(self.state, State::Running).into());
        if let Some(deliveries) = attempts.deliveries.filter(|it| *it > implied) {
            self.explanation += &repeated("In all, it was delivered", deliveries);
        }
        self.failures = Some(attempts.failures);
        self.deliveries = attempts.deliveries;
        self.key_delays = Some(attempts.key_delays);
        self.last_error = failure.map(JobError::of);
        self.progress = attempts
            .progress
            .as_ref()
            .map(|it| JobProgress { value: Payload(&it.json), at: TimeMicros(it.at) });
    }

    /// They come last, because an error need not end like a sentence.
    fn add_errors(&mut self) {
        self.explanation += &last_error(self.last_error.as_ref().map_or("", |it| it.error));
        if let Some(BlockingJob { transaction_id, last_error: Some(last), .. }) = &self.blocked_by
            && !last.error.is_empty()
        {
            let sentence = format!(" Last error of {transaction_id:?}: {}", last.error);
            self.explanation += &sentence;
        }
    }
}

fn last_error(error: &str) -> String {
    if error.is_empty() { String::new() } else { format!(" Last error: {error}") }
}

fn ending(status: DeliveryStatus, skip: Option<SkipReason>) -> &'static str {
    match (status, skip) {
        (DeliveryStatus::Completed, _) => "Completed.",
        (DeliveryStatus::DeadLetter, _) => "A dead letter.",
        (DeliveryStatus::Replayed, _) => "Failed, and its dead letter was replayed.",
        (DeliveryStatus::Purged, _) => "Failed, and its dead letter was deleted.",
        (DeliveryStatus::Dropped, _) => "Dropped without a dead letter.",
        (DeliveryStatus::Cancelled, _) => "Cancelled.",
        (_, Some(SkipReason::BeforeStart)) => "Skipped: the group started after it.",
        (_, Some(SkipReason::Seek)) => "Skipped: the group was moved past it.",
        (_, Some(SkipReason::Conflated)) => "Skipped: a newer message took its place.",
        (_, Some(SkipReason::Filtered)) => "Skipped: it does not match the group's filter.",
        (DeliveryStatus::Skipped, _) => "Skipped.",
        _ => "The group is past it, and how it ended is not stored.",
    }
}
