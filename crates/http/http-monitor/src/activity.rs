//! `GET /api/v1/resources/consumer-activity` and `/partition-lag`. The leader serves both, because only it sees pops.

use std::borrow::Cow;
use std::ops::Not;

use queen_access::Scoped;
use queen_api::{
    CursorName, CursorStatus, LagReason, LagRequest, Limited, OpenJobs, PartitionLag,
    PartitionLagQuery, Stop, Throttle,
};
use queen_http_core::blocker::Blocker;
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::scope::{Purpose, ScopeFields, ScopeParameters};
use queen_http_core::shared::PARTITION_DEFAULT;
use queen_http_core::wire::{ErrorResponse, TimeMicros};
use queen_http_core::{routes, truncation};
use queen_model::Failure;
use queen_record::ids::{Micros, Tenant};
use serde::Serialize;
use utoipa::ToSchema;

use crate::workers::Busy;

const LIMIT_DEFAULT: usize = 100;

routes! {
    groups().await, partition_lag().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
}

/// Show when each consumer group last polled.
///
/// `polling` is true while a pop is waiting, and for 30 seconds after one. The leader keeps these times in memory, so it knows
/// only of pops in the last `observedSeconds`. A consumer that is busy with a long job does not poll, but `workers` lists it. Kafka consumers never pop,
/// so `polling` is also true while a Kafka group has live members.
#[utoipa::path(
    get, path = "/api/v1/resources/consumer-activity", tag = "consumer groups", operation_id = "ConsumerActivity",
    responses((status = 200, body = ActivityResponse<'static>, description = "One row for each group and queue")),
)]
async fn groups(call: &Call<'_>) -> Handled {
    let api = call.api()?;
    let activity = api.consumer_activity(call.tenant).await?;
    let has_members = |group: &str| {
        api.kafka_group(call.tenant, group).is_some_and(|kafka| kafka.live_members > 0)
    };
    let rows = activity.groups.iter().map(|row| ActivityRow {
        consumer_group: &row.group,
        queue: &row.queue,
        polling: row.last_poll.is_polling || has_members(&row.group),
        last_polled_at: row.last_poll.at.map(TimeMicros),
        seconds_since_poll: row.last_poll.age_seconds,
    });
    let observed_seconds = activity.observed_seconds;
    call.respond(&ActivityResponse { groups: rows.collect(), observed_seconds }).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ActivityResponse<'a> {
    groups: Vec<ActivityRow<'a>>,
    observed_seconds: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ActivityRow<'a> {
    consumer_group: &'a str,
    queue: &'a str,
    polling: bool,
    #[schema(required)]
    last_polled_at: Option<TimeMicros>,
    #[schema(required)]
    seconds_since_poll: Option<u64>,
}

/// Explain why partitions have a backlog.
///
/// `reason` is the first of these that applies to the oldest pending message:
///
/// - `leased`: a consumer holds the partition until `until`.
/// - `held`: it has run out of retries, and waits to be unblocked.
/// - `paused`: an operator has paused the queue, the group, the customer key, a prefix or the partition.
/// - `open_transaction`: the message is in or behind an open Kafka transaction, which times out at `until`.
/// - `waiting_for_room`: its consumer postponed it to `until`, usually because a cap or quota refused its writes, or to avoid a deadlock.
/// - `backoff`: the message failed and is retried at `until`.
/// - `delayed`: `delayedProcessing` or `windowBuffer` holds it until `until`.
/// - `key_delayed`: a consumer has delayed its customer key until `until`.
/// - `max_in_flight`: its customer key or its group has as many leased partitions as its limits allow.
/// - `rate_limited`: its customer key or its group has used up its rate until `until`.
/// - `stopped`: its unordered partition holds new jobs back, and `unordered.stopped` says why. Or it is a [trial](unordered.md#outages) that has failed.
/// - `no_consumer`: no pop that could take it is waiting or ended in the last 30 seconds, and the group has no live Kafka members.
/// - `redelivered`: it can be delivered, and has already been delivered more than once.
/// - `ready`: it can be delivered, and consumers are polling or the group has live Kafka members.
///
/// `explanation` is the sentence that the command line and the dashboard show. `offset` is the message that `lastError` is about, or
/// else the group's next one; it is null before the group's first delivery from the partition.
///
/// Among [unordered jobs](unordered.md), the row describes the one that an unblock would choose, or
/// else the oldest.
#[utoipa::path(
    get, path = "/api/v1/resources/partition-lag", tag = "consumer groups", operation_id = "PartitionLag",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("consumerGroup" = Option<String>, Query, description = "Filter by consumer group"),
        ScopeParameters,
        ("failingOffsets" = Option<bool>, Query, description = "Add `failingOffsets` to each row. Default: false"),
        ("minLagSeconds" = Option<i64>, Query, description = "Minimum age of the oldest pending message. Default: 0"),
        ("limit" = Option<i64>, Query, description = "Maximum number of rows, 1 to 10,000. Default: 100"),
    ),
    responses(
        (status = 200, body = PartitionLagResponse<'static>, description = "Held partitions first, then failing ones, and those that a pause, a limit, a delay or their handler keeps back last. Otherwise the oldest backlog first. A truncated list starts with one row for each group and queue"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
    ),
)]
async fn partition_lag(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let query = PartitionLagQuery {
        tenant: call.tenant,
        queue: owned("queue")?,
        group: owned("consumerGroup")?,
        partition: None,
        lag_seconds_min: call.query.integer("minLagSeconds")?.unwrap_or(0).max(0),
        limit: truncation::limit(call, LIMIT_DEFAULT)?,
    };
    let lists_failing = call.query.boolean("failingOffsets")?.unwrap_or(false);
    let api = call.api()?;
    let names = (query.queue.as_deref(), query.group.as_deref());
    let scope = ScopeFields::of_query(call)?.resolve(call, names, Purpose::Watch)?;
    let Limited { value: rows, truncated } = api.explain_lag(LagRequest::new(query, scope)).await?;
    let busy = Busy::read(call, rows.iter().filter_map(unpolled).collect()).await;
    let mut partitions: Vec<_> =
        rows.iter().map(|lag| explained(api, call.tenant, lag, &busy)).collect();
    for row in partitions.iter_mut().filter(|_| lists_failing) {
        let name = CursorName::new(call.tenant, row.queue, row.partition, row.consumer_group);
        let failing = api.cursor_status(&name).unwrap_or_default().failing;
        row.failing_offsets = Some(failing.iter().map(|offset| offset.0).collect());
    }
    let is_blocked = |row: &&mut PartitionLagRow<'_>| row.is_blocked;
    for row in partitions.iter_mut().filter(is_blocked).take(NAMED_MAX) {
        row.transaction_id = transaction_id(call, row).await;
    }
    call.respond(&PartitionLagResponse { partitions, truncated }).await
}

/// The queue and the group of a backlog that no pop waits for.
pub(crate) fn unpolled(lag: &PartitionLag) -> Option<(&str, &str)> {
    (lag.reason == LagReason::NoConsumer).then_some((&*lag.queue, &*lag.group))
}

/// The row of one backlog, with what the cursor and Kafka's groups add to its reason.
pub(crate) fn explained<'a>(
    api: Scoped<'_>,
    tenant: Tenant,
    lag: &'a PartitionLag,
    busy: &Busy,
) -> PartitionLagRow<'a> {
    let name = CursorName::new(tenant, &lag.queue, &lag.partition, &lag.group);
    let status = api.cursor_status(&name).unwrap_or_default();
    let mut row =
        row(lag, &status, cause(api, &name, &status, (lag.reason, lag.last_poll.at), busy));
    if api.group_filter(tenant, &lag.queue, &lag.group).is_some() {
        row.explanation.push_str(" Only messages that match the group's filter are counted.");
    }
    let is_unspread_backlog = lag.lag > 1 && lag.partition == PARTITION_DEFAULT;
    if is_unspread_backlog && api.has_unordered_spread(tenant, &lag.queue) {
        row.explanation.push_str(
            " Jobs without a partition run one at a time: to run them in parallel, push them with \
             the libraries' option spread, or with queen push --spread.",
        );
    }
    row
}

/// Rows whose message is read from the log.
const NAMED_MAX: usize = 100;

/// `None` if the caller may not read the message, or if it cannot be read. The explanation of the lag must not fail with it.
async fn transaction_id(call: &Call<'_>, row: &PartitionLagRow<'_>) -> Option<String> {
    let (queue, partition, offset) = (row.queue.to_owned(), row.partition.to_owned(), row.offset?);
    let entries = vec![queen_api::FetchEntry { queue, partition, offset, bytes_max: 1 }];
    let request = queen_api::FetchRequest {
        tenant: call.tenant,
        entries,
        bytes_max: 1,
        wait: std::time::Duration::ZERO,
        bytes_min: 0,
        keeps_offsets: false,
    };
    let fetched = call.api().ok()?.fetch(request).await.ok()?.pop()?;
    let message = fetched.messages.first().filter(|message| message.offset.0 == offset)?;
    Some(String::from_utf8_lossy(&message.transaction_id).into_owned())
}

/// Why the next message of a partition waits, as responses show it.
pub(crate) struct Cause {
    pub(crate) reason: Reason,
    pub(crate) until: Option<Micros>,
    pub(crate) explanation: String,
    pub(crate) are_workers_busy: bool,
    has_kafka_members: bool,
}

pub(crate) fn cause(
    api: Scoped<'_>,
    name: &CursorName,
    status: &CursorStatus,
    (reason, last_poll): (LagReason, Option<Micros>),
    busy: &Busy,
) -> Cause {
    let busy = busy.of(&name.queue, &name.group).filter(|_| reason == LagReason::NoConsumer);
    let members = api.kafka_group(name.tenant, &name.group).map(|kafka| kafka.live_members);
    let is_hidden = members.is_some()
        && api.hidden_from_kafka(name.tenant, &name.queue, &name.partition).is_some();
    let has_kafka_members = members.is_some_and(|members| members > 0);
    let (reason, until, mut explanation) = match reason {
        LagReason::Leased(at) => {
            (Reason::Leased, Some(at), format!("Leased by a consumer until {}.", time(at)))
        }
        LagReason::Held => (
            Reason::Held,
            None,
            "Held until it is unblocked: the message has run out of retries.".to_owned(),
        ),
        LagReason::Paused => (Reason::Paused, None, pause(status)),
        LagReason::Backoff(at) => {
            let why = match status.failure {
                Some(_) if status.is_wait_requested => " Its handler has asked for this wait.",
                Some(_) => "",
                None => {
                    " No error is recorded: the wait may be for a consumer that lost its lease to an unblock."
                }
            };
            (Reason::Backoff, Some(at), format!("In retry backoff until {}.{why}", time(at)))
        }
        LagReason::WaitingForRoom(at) if status.failure.as_ref().is_some_and(is_celery_retry) => {
            (Reason::Backoff, Some(at), format!("Waiting for its Celery retry until {}.", time(at)))
        }
        LagReason::WaitingForRoom(at) => (
            Reason::WaitingForRoom,
            Some(at),
            format!("Postponed by its consumer until {}, without using a retry.", time(at)),
        ),
        LagReason::OpenTransaction(at) => (
            Reason::OpenTransaction,
            Some(at),
            format!("Waiting for an open Kafka transaction, which times out at {}.", time(at)),
        ),
        LagReason::Delayed(at) => (
            Reason::Delayed,
            Some(at),
            format!("Delayed by the queue's options until {}.", time(at)),
        ),
        LagReason::Limited(throttle) => limited(throttle),
        LagReason::Stopped(stop) => (Reason::Stopped, None, stopped(stop).1.to_owned()),
        _ if is_hidden => {
            let text = "Kafka clients cannot see this partition, because its name is not one of the topic's partition numbers.";
            (Reason::NoConsumer, None, text.to_owned())
        }
        _ if has_kafka_members => {
            let text = "The Kafka group has live members, but has not committed these messages.";
            (Reason::Ready, None, text.to_owned())
        }
        LagReason::NoConsumer if members.is_some() => {
            (Reason::NoConsumer, None, "The Kafka group has no live members.".to_owned())
        }
        LagReason::NoConsumer => {
            let since = last_poll.map_or("the leader started".to_owned(), time);
            let missing = || format!("No consumer has polled for it since {since}.");
            (Reason::NoConsumer, None, busy.cloned().unwrap_or_else(missing))
        }
        LagReason::Ready => (Reason::Ready, None, "Ready for the group's next pop.".to_owned()),
    };
    if status.failure.as_ref().is_some_and(|failure| failure.waits_for_disk) {
        explanation += " It is retried beyond its limits, because the disk had no room to give it up: see queen usage.";
    } else if status.is_allowance_used {
        explanation +=
            " The disk is full, so a job's commit gets 507 if it writes: see queen usage.";
    }
    Cause { reason, until, explanation, are_workers_busy: busy.is_some(), has_kafka_members }
}

/// A sentence to append, such as " Failed 3 times."; empty for a count of 0.
pub(crate) fn repeated(what: &str, count: u32) -> String {
    match count {
        0 => String::new(),
        1 => format!(" {what} once."),
        _ => format!(" {what} {count} times."),
    }
}

/// The same for the deliveries that a key delay or a wait has ended.
pub(crate) fn delays(count: u32, last: Option<&Failure>) -> String {
    let what = match last {
        Some(failure) if is_celery_retry(failure) => "Retried",
        Some(failure) if failure.waits_for_room => "Postponed",
        Some(failure) if failure.error.is_empty() => "Postponed",
        _ => "Its customer key was delayed",
    };
    repeated(what, count)
}

/// Celery counts its own retries, so its transport sends them as waits that use no delivery.
fn is_celery_retry(failure: &Failure) -> bool {
    failure.waits_for_room && failure.error.starts_with("Celery ")
}

fn row<'a>(lag: &'a PartitionLag, status: &CursorStatus, cause: Cause) -> PartitionLagRow<'a> {
    let Cause { mut reason, until, mut explanation, are_workers_busy, has_kafka_members } = cause;
    if lag.redeliveries > 0 && matches!(reason, Reason::Ready) && !has_kafka_members {
        reason = Reason::Redelivered;
    }
    explanation += &repeated("Redelivered", lag.redeliveries.saturating_sub(status.key_delays));
    explanation += &delays(status.key_delays, status.failure.as_ref());
    if let Some(jobs) = status.unordered {
        explanation += &open_jobs(jobs, reason);
    } else if status.blocks_spread {
        explanation +=
            " Other spread jobs wait behind it: the queue option unorderedSpread lets them run.";
    }
    PartitionLagRow {
        unordered: status.unordered.map(UnorderedJobs::of),
        queue: &lag.queue,
        consumer_group: &lag.group,
        partition: &lag.partition,
        lag: lag.lag,
        lag_seconds: lag.lag_seconds,
        reason,
        until: until.map(TimeMicros),
        workers_busy: are_workers_busy,
        wait_requested: status.is_wait_requested && matches!(reason, Reason::Backoff),
        redeliveries: lag.redeliveries,
        last_polled_at: lag.last_poll.at.map(TimeMicros),
        explanation,
        offset: status.offset.map(|offset| offset.0),
        transaction_id: None,
        failing_offsets: None,
        is_blocked: status.failure.is_some() || status.expired_leases > 0 || lag.redeliveries > 0,
        expired_leases: status.expired_leases,
        blocker: Blocker::of(status),
    }
}

/// The sentences to append about all jobs of an unordered partition.
fn open_jobs(jobs: OpenJobs, reason: Reason) -> String {
    let OpenJobs { running, retrying, held, waiting, stop, .. } = jobs;
    let counts =
        [(running, "running"), (retrying, "retrying"), (held, "held"), (waiting, "waiting")];
    let counts = counts.iter().filter(|it| it.0 > 0).map(|(count, what)| format!("{count} {what}"));
    let counts = counts.collect::<Vec<_>>().join(", ");
    if counts.is_empty() {
        return counts;
    }
    let mut text = format!(" Unordered jobs: {counts}.");
    if jobs.parked > 0 {
        text = format!(
            "{text} Failed trials that wait for a success, or for an unblock with retry: {}.",
            jobs.parked
        );
    }
    if let Some(stop) = stop.filter(|_| !matches!(reason, Reason::Stopped)) {
        text = format!("{text} {}", stopped(stop).1);
    }
    if jobs.makes_trials {
        text += " Meanwhile it tries new jobs one at a time.";
    }
    text
}

/// The code and the explanation.
fn stopped(stop: Stop) -> (&'static str, &'static str) {
    match stop {
        Stop::Failing => (
            "failing",
            "The partition holds new jobs back while its jobs keep failing or wait for room, or their leases expire. Successes end that. If only these jobs are at fault, dead-letter them: see --failing in queen unblock --help.",
        ),
        Stop::Parked => (
            "failing",
            "It has failed while the partition's other jobs kept failing. It is retried after a success in the partition, after an unblock with retry, or when it is among the 8 oldest.",
        ),
        Stop::Draining => (
            "draining",
            "The partition is ordered again, and starts no new job until its unordered jobs have ended.",
        ),
        Stop::PartitionFull => (
            "partition_full",
            "The partition is at its limit of running, retrying and held jobs: spread new jobs over more partitions.",
        ),
        Stop::GroupFull => (
            "group_full",
            "The group is at its limit of running, retrying and held jobs: new ones start when some end.",
        ),
    }
}

fn limited(throttle: Throttle) -> (Reason, Option<Micros>, String) {
    match throttle {
        Throttle::KeyDelay(at) => (
            Reason::KeyDelayed,
            Some(at),
            format!("A consumer has delayed its customer key until {}.", time(at)),
        ),
        Throttle::Rate(at) => (
            Reason::RateLimited,
            Some(at),
            format!("A rate limit allows the next delivery at {}.", time(at)),
        ),
        Throttle::MaxInFlight => {
            let text = "Its customer key or its group has reached maxInFlight.";
            (Reason::MaxInFlight, None, text.to_owned())
        }
    }
}

fn pause(status: &CursorStatus) -> String {
    let Some((scope, since)) = &status.pause else { return "Paused.".to_owned() };
    let subject = match (&scope.group, &scope.partition) {
        (_, Some(_)) if scope.prefix.is_some() => "Its customer key",
        (_, None) if scope.prefix.is_some() => "A prefix of its name",
        (None, None) => "The queue",
        (Some(_), None) => "The group",
        (None, Some(_)) => "The partition",
        (Some(_), Some(_)) => "This group's partition",
    };
    format!("{subject} has been paused since {}.", time(*since))
}

pub(crate) fn time(at: Micros) -> String {
    let mut text = Vec::new();
    queen_time::iso0(&mut text, at);
    String::from_utf8_lossy(&text).into_owned()
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PartitionLagResponse<'a> {
    partitions: Vec<PartitionLagRow<'a>>,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartitionLagRow<'a> {
    queue: &'a str,
    consumer_group: &'a str,
    partition: &'a str,
    lag: u64,
    lag_seconds: u64,
    #[schema(inline)]
    pub(crate) reason: Reason,
    #[schema(required)]
    pub(crate) until: Option<TimeMicros>,
    /// Present if `reason` is `no_consumer` because the workers are running other jobs.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) workers_busy: bool,
    /// Present if `reason` is `backoff` because the handler has asked for that, without an error.
    #[serde(skip_serializing_if = "Not::not")]
    wait_requested: bool,
    /// All deliveries after the first, including those after `keyDelays`.
    redeliveries: u32,
    #[schema(required)]
    last_polled_at: Option<TimeMicros>,
    pub(crate) explanation: String,
    #[schema(required)]
    offset: Option<u64>,
    /// That of the message at `offset`, in the first 100 rows whose message has failed or was redelivered. It needs `read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction_id: Option<String>,
    /// On request: the messages that have failed, are held, or whose leases have expired. An ordered partition has at most one.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_offsets: Option<Vec<u64>>,
    #[serde(skip)]
    is_blocked: bool,
    /// Leases that have expired since the group last completed a message of the partition.
    expired_leases: u32,
    /// Only for a partition with [unordered jobs](unordered.md).
    #[serde(skip_serializing_if = "Option::is_none")]
    unordered: Option<UnorderedJobs>,
    #[serde(flatten)]
    blocker: Blocker,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct UnorderedJobs {
    running: u64,
    retrying: u64,
    held: u64,
    waiting: u64,
    /// Why the waiting jobs do not start: `failing`, `draining`, `partition_full` or `group_full`.
    #[schema(required)]
    stopped: Option<&'static str>,
}

impl UnorderedJobs {
    fn of(OpenJobs { running, retrying, held, waiting, stop, .. }: OpenJobs) -> Self {
        Self { running, retrying, held, waiting, stopped: stop.map(|stop| stopped(stop).0) }
    }
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reason {
    Leased,
    Held,
    Paused,
    OpenTransaction,
    WaitingForRoom,
    Backoff,
    Delayed,
    KeyDelayed,
    MaxInFlight,
    RateLimited,
    Stopped,
    NoConsumer,
    Redelivered,
    Ready,
}
