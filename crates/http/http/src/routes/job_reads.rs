//! `POST /api/v1/jobs/read`.

use std::time::Duration;

use queen_access::{SeenJob, WantedJob};
use queen_api::{JobName, JobRead, JobState, JobStatus, Resolution};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, List};
use queen_http_core::routes;
use queen_http_core::wire::{Id, Payload};
use queen_record::ids::Offset;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::jobs::{JobNameRequest, caller, filled, one};

const JOBS_MAX: usize = 200;
const WAIT_MS_MAX: u64 = 30_000;

routes! {
    read_jobs(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Bulk,
    }
}

/// Read jobs.
///
/// Returns the [state](job-reference.md#states), the progress and the result of up to 200 jobs, each for one consumer group. With `waitMs`
/// (up to 30000), the request waits until one of them has ended.
///
/// - Send the `partition`, `messageId` and `offset` that the enqueue has returned. Without `partition`, the broker searches the
///   customer's partitions, or the whole queue. Without `messageId`, it reads the newest job that has the ID.
/// - A job that was replayed is read as its copy.
/// - Each job has a `status` of its own: 200, 404 with `job_not_found`, 409 with `ambiguous_job`, 400 or 403.
///
/// A state needs `read` on the job's partition. With `result`, it needs `read` on the group's keys in the KV namespace `queen-results`, and
/// `read` or `produce` on the partition.
#[utoipa::path(
    post, path = "/api/v1/jobs/read", tag = "jobs", operation_id = "ReadJobs",
    request_body = ReadJobsRequest,
    responses((status = 200, body = ReadJobsResponse<'static>, description = "One entry for each job, in order")),
)]
async fn read_jobs(call: &Call<'_>, body: &[u8]) -> Handled {
    let ReadJobsRequest { jobs, wait_ms } = read::body(body)?;
    if jobs.is_too_long {
        return Err(ApiError::bad_request(format!("jobs: the limit is {JOBS_MAX} per request")));
    }
    let mut located = Vec::with_capacity(jobs.items.len());
    for job in jobs.items {
        match locate(call, job).await {
            Err(error) if !matches!(error.status(), 400 | 403 | 404 | 409) => return Err(error),
            result => located.push(result),
        }
    }
    let may_wait = call.may_wait && located.iter().all(Result::is_ok);
    let wait = Duration::from_millis(if may_wait { wait_ms.min(WAIT_MS_MAX) } else { 0 });
    let reads = located.iter().flatten().cloned().collect();
    let mut found = call.api()?.read_jobs(call.tenant, reads, wait).await?.into_iter();
    let seen = |read: Result<JobRead, ApiError>| {
        let wants_result = read?.wants_result;
        Ok((
            one(found.next().flatten().map_or(Resolution::Missing, Resolution::One))?,
            wants_result,
        ))
    };
    let seen: Vec<Result<_, ApiError>> = located.into_iter().map(seen).collect();
    let entries = seen.iter().map(|job| match job {
        Ok((job, wants_result)) => JobEntry::of(job, *wants_result),
        Err(error) => JobEntry {
            status: error.status(),
            code: error.code(),
            error: Some(error.text()),
            ..JobEntry::default()
        },
    });
    call.respond(&ReadJobsResponse { jobs: entries.collect() }).await
}

async fn locate(call: &Call<'_>, job: WantedJobRequest) -> Result<JobRead, ApiError> {
    let WantedJobRequest { queue, transaction_id, kind, key, partition, message_id, .. } = job;
    let name =
        JobNameRequest { queue, transaction_id, kind, key, partition, message_id }.checked(call)?;
    let name = JobName { group: Some(filled("consumerGroup", job.consumer_group)?), ..name };
    let message_id = name.message_id;
    // Only a search is a heavy read.
    let _slot = if name.partition.is_none() { call.guard.heavy_read().await? } else { None };
    let wanted =
        WantedJob { name, message_id, offset: job.offset.map(Offset), wants_result: job.result };
    one(call.api()?.locate_job(wanted, caller(call)).await?)
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "an object with \"jobs\"")]
pub(crate) struct ReadJobsRequest {
    #[schema(value_type = Vec<WantedJobRequest>)]
    jobs: List<WantedJobRequest, JOBS_MAX>,
    #[serde(default)]
    wait_ms: u64,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[serde(expecting = "an object with \"queue\", \"transactionId\" and \"consumerGroup\"")]
pub(crate) struct WantedJobRequest {
    queue: String,
    transaction_id: String,
    consumer_group: String,
    /// Only the jobs of this kind.
    kind: Option<String>,
    /// Only the partitions of this customer key.
    key: Option<String>,
    /// The whole name of its partition.
    partition: Option<String>,
    message_id: Option<String>,
    /// The offset of that message.
    offset: Option<u64>,
    /// Whether to return its result.
    #[serde(default)]
    result: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ReadJobsResponse<'a> {
    jobs: Vec<JobEntry<'a>>,
}

#[derive(Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JobEntry<'a> {
    status: u16,
    /// Without `read`, it is omitted until the job has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    /// Whether the job has ended and this entry says how. It is false for an ended job whose values did not fit the
    /// response: ask for that job again.
    ended: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_id: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Payload<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Payload<'a>>,
    /// Why an ended job has no result: `failed`, `cancelled`, `replaced`, `expired` or `removed`. If `status` is not 200, the code of that error.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl<'a> JobEntry<'a> {
    fn of(SeenJob { status: job, shows_state }: &'a SeenJob, wants_result: bool) -> Self {
        let ended = job.state.has_ended() && !job.is_cut;
        let reason = ended.then(|| lack_of_result(job, wants_result)).flatten();
        Self {
            status: 200,
            state: (*shows_state || job.state.has_ended()).then(|| state_name(job.state)),
            ended,
            partition: Some(&job.partition),
            kind: job.stamp.kind.as_deref(),
            message_id: job.stamp.message_id.map(Id),
            offset: job.offset.map(|offset| offset.0),
            progress: job.progress.as_deref().map(Payload),
            result: job.result.as_deref().map(Payload),
            code: reason.map(|(code, _)| code),
            error: reason.map(|(_, text)| text),
        }
    }
}

fn state_name(state: JobState) -> &'static str {
    match state {
        JobState::Scheduled => "scheduled",
        JobState::Waiting => "waiting",
        JobState::Running => "running",
        JobState::Retrying => "retrying",
        JobState::Held => "held",
        JobState::Completed => "completed",
        JobState::Failed => "failed",
        JobState::Cancelled => "cancelled",
        JobState::Replaced => "replaced",
        JobState::Unread | JobState::Gone => "unknown",
    }
}

/// The code and the text that say why an ended job has no result.
fn lack_of_result(job: &JobStatus, wants_result: bool) -> Option<(&'static str, &str)> {
    match job.state {
        JobState::Failed => Some((
            "failed",
            job.error.as_deref().filter(|it| !it.is_empty()).unwrap_or("the job has failed"),
        )),
        JobState::Cancelled => Some(("cancelled", "the job was cancelled")),
        JobState::Replaced => Some(("replaced", "a newer job has replaced this one")),
        JobState::Gone => {
            Some(("removed", "the job has been removed or skipped, and no result of it is stored"))
        }
        _ if wants_result && job.result.is_none() => Some((
            "expired",
            "the job was completed, but its result has expired, or its worker stores none",
        )),
        _ => None,
    }
}
