//! `GET /api/v1/resources/workers`, `POST /api/v1/workers/report`, and the sentence for a job that
//! waits for busy workers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use queen_api::{EndedJob, GroupWorkers, JobReport, RunningJob, StartedJob, WorkQuery, Worker};
use queen_findings::words::busy_keys;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::wire::{ErrorResponse, TimeMicros};
use queen_http_core::{holder, read, routes, shared, truncation};
use queen_record::ids::Offset;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::activity::time;

const LIMIT_DEFAULT: usize = 100;
const REPORT_BYTES_MAX: usize = 1 << 20;
/// The core thread waits while they are counted.
const ENDED_MAX: usize = 1000;
/// About three years.
const SECONDS_MAX: f64 = 1e8;

routes! {
    workers().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
    report(body) {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Light,
        names_worker: true,
    }
}

/// List the workers of each consumer group.
///
/// A [worker](status.md#workers) is named by its `x-queen-consumer` header, or else by its token's subject and its IP address.
/// The leader keeps their polls in memory. A token with grants sees the groups that it may read or consume on a whole queue.
/// Of other groups it sees only its own partitions' jobs, and the workers that run them.
#[utoipa::path(
    get, path = "/api/v1/resources/workers", tag = "consumer groups", operation_id = "Workers",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("consumerGroup" = Option<String>, Query, description = "Filter by consumer group"),
        ("limit" = Option<i64>, Query, description = "Maximum number of workers of each group, 1 to 10,000. Default: 100"),
    ),
    responses(
        (status = 200, body = WorkersResponse<'static>, description = "One row for each group and queue"),
        (status = 400, body = ErrorResponse, description = "Invalid parameter"),
    ),
)]
async fn workers(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.filled(name).map(|text| text.map(Cow::into_owned));
    let limit = truncation::limit(call, LIMIT_DEFAULT)?;
    let query = WorkQuery {
        tenant: Some(call.tenant),
        queue: owned("queue")?,
        group: owned("consumerGroup")?,
        ..WorkQuery::default()
    };
    let api = call.api()?;
    let report = api.workers(query).await?;
    // Kafka clients do not poll, so they are not listed.
    let has_members = |group: &GroupWorkers| {
        api.kafka_group(call.tenant, &group.group).is_some_and(|it| it.live_members > 0)
    };
    let groups = report.groups.iter().map(|group| WorkerGroup {
        queue: &group.queue,
        consumer_group: &group.group,
        live_workers: live_count(group, report.is_known && !has_members(group)),
        running_jobs: group.workers.iter().map(|worker| worker.running).sum(),
        truncated: group.workers.len() > limit,
        workers: group.workers.iter().take(limit).map(WorkerRow::of).collect(),
    });
    call.respond(&WorkersResponse { known: report.is_known, groups: groups.collect() }).await
}

/// Report a worker's jobs.
///
/// For a worker whose leases and acks do not show its jobs, because it prefetches them, acknowledges them before their start, or
/// completes those that fail. The leader keeps the report in memory for 30 seconds, and changes no message or lease. Send it with
/// the `x-queen-consumer` header of the worker's pops. See [Reported jobs](status.md#reported-jobs).
///
/// It needs `consume` for the group on the whole queue. The body can have 1 MiB.
#[utoipa::path(
    post, path = "/api/v1/workers/report", tag = "consumer groups", operation_id = "ReportJobs",
    request_body = ReportRequest,
    responses(
        (status = 204, description = "The report is recorded"),
        (status = 400, body = ErrorResponse, description = "Invalid request"),
    ),
)]
fn report(call: &Call<'_>, body: &[u8]) -> Handled {
    if body.len() > REPORT_BYTES_MAX {
        return Err(ApiError::bad_request(format!(
            "the report has {} bytes: send at most {REPORT_BYTES_MAX}",
            body.len()
        )));
    }
    let ReportRequest { queue, consumer_group, running, ended } = read::body(body)?;
    if ended.len() > ENDED_MAX {
        return Err(ApiError::bad_request(format!(
            "ended has {} jobs: send at most {ENDED_MAX} in one report",
            ended.len()
        )));
    }
    let running = running.into_iter().map(|job| {
        Ok(StartedJob {
            partition: job.partition,
            offset: Offset(job.offset),
            elapsed_us: micros(job.seconds)?,
            is_acknowledged: job.acknowledged,
        })
    });
    let ended = ended.into_iter().map(|job| {
        let elapsed_us = micros(job.seconds)?;
        Ok(EndedJob { partition: job.partition, elapsed_us, has_failed: job.failed })
    });
    let unnamed = || ApiError::bad_request("the worker has no name: send x-queen-consumer");
    call.api()?.report_jobs(JobReport {
        tenant: call.tenant,
        queue,
        group: shared::group(consumer_group.as_deref()),
        holder: holder::describe(call, holder::name(call)).ok_or_else(unnamed)?,
        holder_name_bytes: holder::name_bytes(holder::name(call)),
        running: running.collect::<Result<_, ApiError>>()?,
        ended: ended.collect::<Result<_, ApiError>>()?,
    })?;
    Ok(error::no_content())
}

#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
fn micros(seconds: f64) -> Result<i64, ApiError> {
    if (0.0..=SECONDS_MAX).contains(&seconds) {
        return Ok((seconds * 1e6).round() as i64);
    }
    Err(ApiError::bad_request(format!("invalid seconds {seconds:?}: use 0 to {SECONDS_MAX}")))
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", expecting = "an object with \"queue\" and \"running\"")]
pub(crate) struct ReportRequest {
    queue: String,
    /// Default: queue mode.
    consumer_group: Option<String>,
    /// All jobs of this queue that the worker is running. They replace those of its previous report.
    running: Vec<ReportedRun>,
    /// At most 1,000 jobs that have ended since then. A repeated request counts them again.
    #[serde(default)]
    ended: Vec<ReportedEnd>,
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"partition\", \"offset\" and \"seconds\"")]
pub(crate) struct ReportedRun {
    partition: String,
    offset: u64,
    /// The time since its start.
    seconds: f64,
    /// Whether its message was acknowledged before its start.
    #[serde(default)]
    acknowledged: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"partition\" and \"seconds\"")]
pub(crate) struct ReportedEnd {
    partition: String,
    /// The time from its start to its end.
    seconds: f64,
    #[serde(default)]
    failed: bool,
}

/// `None` if the caller does not see all of them, or a new leader has not seen any yet.
pub(crate) fn live_count(group: &GroupWorkers, is_known: bool) -> Option<usize> {
    Some(group.live()).filter(|live| group.is_whole && (is_known || *live > 0))
}

#[derive(Serialize, ToSchema)]
pub(crate) struct WorkersResponse<'a> {
    /// False for 30 seconds after a start or a leader change, while idle workers may be missing.
    known: bool,
    groups: Vec<WorkerGroup<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerGroup<'a> {
    queue: &'a str,
    consumer_group: &'a str,
    /// Null if a new leader has not seen any yet, if the group has only Kafka members, or if the token sees only a part of the queue.
    #[schema(required)]
    live_workers: Option<usize>,
    /// A batch of one partition counts as one.
    running_jobs: u64,
    /// Whether the group has more workers than `limit`.
    truncated: bool,
    /// The busy ones first, then the polling ones, and otherwise by name.
    workers: Vec<WorkerRow<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerRow<'a> {
    name: &'a str,
    #[schema(inline)]
    state: WorkerState,
    /// Its latest poll, report, lease or renewal.
    last_contact_at: TimeMicros,
    running_jobs: u64,
    /// The 100 oldest.
    jobs: Vec<WorkerJob<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum WorkerState {
    Busy,
    Polling,
    Gone,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerJob<'a> {
    partition: &'a str,
    /// Null if the queue has no separator.
    #[schema(required)]
    key: Option<&'a str>,
    /// Of the batch's first message that has not been acknowledged.
    offset: u64,
    messages: u64,
    started_at: TimeMicros,
}

impl<'a> WorkerRow<'a> {
    fn of(worker: &'a Worker) -> Self {
        let job = |job: &'a RunningJob| WorkerJob {
            partition: &job.partition,
            key: job.key.as_deref(),
            offset: job.offset.0,
            messages: job.messages,
            started_at: TimeMicros(job.started),
        };
        Self {
            name: &worker.name,
            state: match (worker.running, worker.is_live) {
                (1.., _) => WorkerState::Busy,
                (0, true) => WorkerState::Polling,
                (0, false) => WorkerState::Gone,
            },
            last_contact_at: TimeMicros(worker.last_contact),
            running_jobs: worker.running,
            jobs: worker.jobs.iter().map(job).collect(),
        }
    }
}

/// A sentence for each queue and group whose workers are busy and do not poll.
#[derive(Default)]
pub(crate) struct Busy(BTreeMap<(String, String), String>);

impl Busy {
    /// `groups` are the queues and groups of the jobs that no pop waits for. An explanation must
    /// not fail with this read, so an error leaves the sentences out.
    pub(crate) async fn read(call: &Call<'_>, mut groups: Vec<(&str, &str)>) -> Self {
        groups.sort_unstable();
        groups.dedup();
        let (Some(first), Ok(api)) = (groups.first(), call.api()) else { return Self::default() };
        let query = WorkQuery {
            tenant: Some(call.tenant),
            queue: groups.iter().all(|it| it.0 == first.0).then(|| first.0.to_owned()),
            group: groups.iter().all(|it| it.1 == first.1).then(|| first.1.to_owned()),
            ..WorkQuery::default()
        };
        let report = api.workers(query).await;
        let report =
            report.inspect_err(|error| tracing::debug!("cannot list the workers: {error}"));
        let busy = report.iter().flat_map(|report| &report.groups).filter(|group| {
            group.is_busy()
                && !group.workers.iter().any(|worker| worker.has_open_poll)
                && groups.binary_search(&(&*group.queue, &*group.group)).is_ok()
        });
        Self(busy.map(|it| ((it.queue.to_string(), it.group.to_string()), sentence(it))).collect())
    }

    pub(crate) fn of(&self, queue: &str, group: &str) -> Option<&String> {
        self.0.get(&(queue.to_owned(), group.to_owned()))
    }
}

fn sentence(group: &GroupWorkers) -> String {
    let since = group.jobs().map(|(_, job)| job.started).min();
    let Some((keys, since)) = busy_keys(group).zip(since).filter(|_| group.is_whole) else {
        return "The workers are busy with other jobs.".to_owned();
    };
    let (subject, oldest) = match group.workers.iter().filter(|it| it.running > 0).count() {
        1 => ("The only worker is".to_owned(), "its"),
        count => (format!("All {count} workers are"), "the"),
    };
    format!("{subject} busy with {keys}, and {oldest} oldest job started at {}.", time(since))
}
