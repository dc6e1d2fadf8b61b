//! `GET /api/v1/resources/workers`, and the sentence for a job that waits for busy workers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use queen_api::{GroupWorkers, RunningJob, WorkQuery, Worker};
use queen_findings::words::busy_keys;
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::wire::{ErrorResponse, TimeMicros};
use queen_http_core::{routes, truncation};
use serde::Serialize;
use utoipa::ToSchema;

use crate::activity::time;

const LIMIT_DEFAULT: usize = 100;

routes! {
    workers().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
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
    let report = call.api()?.workers(query).await?;
    let groups = report.groups.iter().map(|group| WorkerGroup {
        queue: &group.queue,
        consumer_group: &group.group,
        live_workers: live_count(group, report.is_known),
        running_jobs: group.workers.iter().map(|worker| worker.leases).sum(),
        truncated: group.workers.len() > limit,
        workers: group.workers.iter().take(limit).map(WorkerRow::of).collect(),
    });
    call.respond(&WorkersResponse { known: report.is_known, groups: groups.collect() }).await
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
    /// Null if a new leader has not seen any yet, or if the token sees only a part of the queue.
    #[schema(required)]
    live_workers: Option<usize>,
    /// A batch of one partition counts as one.
    running_jobs: u64,
    /// Whether the group has more workers than `limit`.
    truncated: bool,
    /// The live ones first, and otherwise by name.
    workers: Vec<WorkerRow<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerRow<'a> {
    name: &'a str,
    #[schema(inline)]
    state: WorkerState,
    /// Its latest poll, lease or renewal.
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
            state: match (worker.leases, worker.is_live) {
                (1.., _) => WorkerState::Busy,
                (0, true) => WorkerState::Polling,
                (0, false) => WorkerState::Gone,
            },
            last_contact_at: TimeMicros(worker.last_contact),
            running_jobs: worker.leases,
            jobs: worker.jobs.iter().map(job).collect(),
        }
    }
}

/// A sentence for each queue and group whose workers hold leases and do not poll.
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
            group.has_leases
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
    let (subject, oldest) = match group.workers.iter().filter(|it| it.leases > 0).count() {
        1 => ("The only worker is".to_owned(), "its"),
        count => (format!("All {count} workers are"), "the"),
    };
    format!("{subject} busy with {keys}, and {oldest} oldest job started at {}.", time(since))
}
