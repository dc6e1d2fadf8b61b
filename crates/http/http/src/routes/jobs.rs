//! `/api/v1/jobs/…`: prepares queues for jobs, finds and cancels a job by its ID, and tells workers about theirs.

use std::borrow::Cow;

use hyper::StatusCode;
use queen_access::JobCaller;
use queen_api::{CancelledJob, JobName, JobPlace, Resolution, RunningState};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Lenient, List};
use queen_http_core::routes;
use queen_http_core::shared::{self, wide};
use queen_http_core::warning::quoted;
use queen_http_core::wire::{self, ErrorResponse, Id, Payload};
use queen_model::Whereabouts;
use queen_record::ids::Offset;
use queen_record::ids::Uuid;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const RUNNING_MAX: usize = 1000;
/// Each can have 64 KiB, and all are read before the response gets its room.
const CHECKPOINTS_MAX: usize = 16;
/// An entry of the response, without its checkpoint.
const ROW_BYTES: u64 = 40;

routes! {
    prepare(body).await {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Light,
    }
    resolve().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: HeavyRead,
    }
    cancel(body).await {
        access: WriteOnly, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: HeavyRead,
    }
    running(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: Light,
    }
}

/// Prepare a queue for jobs.
///
/// Does to a queue what its first [enqueue](#enqueue-jobs) would, and returns the separator of its customer keys. Call it before you
/// push unordered messages to a queue that you have not configured.
///
/// It needs `produce` on `partition`, which is one that the caller is about to push to.
#[utoipa::path(
    post, path = "/api/v1/jobs/prepare", tag = "jobs", operation_id = "PrepareJobs",
    request_body = PrepareJobsRequest,
    responses((status = 200, body = PrepareJobsResponse, description = "The queue exists")),
)]
async fn prepare(call: &Call<'_>, body: &[u8]) -> Handled {
    let PrepareJobsRequest { queue, partition } = read::body::<Lenient<_>>(body)?.0;
    let place = (&*filled("queue", queue)?, &*partition);
    let separator = call.api()?.prepare_jobs(call.tenant, place, call.deadline()).await?;
    wire::ok(&PrepareJobsResponse { separator })
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"queue\" and \"partition\"")]
pub(crate) struct PrepareJobsRequest {
    queue: String,
    partition: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PrepareJobsResponse {
    /// Null if the queue has no keys.
    #[schema(required)]
    separator: Option<String>,
}

/// Find a job by its ID.
///
/// Returns the job's pending timer, or else its newest message or dead letter. A recurring timer does not match. Without `key` or
/// `partition`, it searches the whole queue, so keep the `partition` for later calls.
///
/// It needs `read` on the job's partition, or `produce` if the token's subject has pushed the job.
#[utoipa::path(
    get, path = "/api/v1/jobs/resolve", tag = "jobs", operation_id = "ResolveJob",
    params(
        ("queue" = String, Query, description = "Queue name"),
        ("transactionId" = String, Query, description = "The job's ID"),
        ("kind" = Option<String>, Query, description = "Only the jobs of this kind"),
        ("key" = Option<String>, Query, description = "Only the partitions of this [customer key](keys.md#scopes)"),
        ("partition" = Option<String>, Query, description = "Only the partition with this name"),
        ("consumerGroup" = Option<String>, Query, description = "Leave out the replays that only other groups receive"),
    ),
    responses(
        (status = 200, body = ResolvedJobResponse<'static>, description = "The job"),
        (status = 404, body = ErrorResponse, description = "`job_not_found`: it was never pushed, or is no longer stored"),
        (status = 409, body = ErrorResponse, description = "`ambiguous_job`: several partitions have the ID"),
    ),
)]
async fn resolve(call: &Call<'_>) -> Handled {
    let owned = |name| call.query.text(name).map(|text| text.map(Cow::into_owned));
    let name = JobNameRequest {
        queue: owned("queue")?.unwrap_or_default(),
        transaction_id: owned("transactionId")?.unwrap_or_default(),
        kind: owned("kind")?,
        key: owned("key")?,
        partition: owned("partition")?,
        message_id: None,
    };
    let group = call.query.filled("consumerGroup")?.map(Cow::into_owned);
    let name = JobName { group, ..name.checked(call)? };
    let job = one(call.api()?.resolve_job(&name, caller(call)).await?)?;
    wire::ok(&ResolvedJobResponse {
        queue: &name.queue,
        partition: &job.partition,
        transaction_id: &name.id,
        message_id: job.stamp.message_id.map(Id),
        offset: job.offset.map(|offset| offset.0),
        scheduled: !job.timer_keys.is_empty(),
        kind: job.stamp.kind.as_deref(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResolvedJobResponse<'a> {
    queue: &'a str,
    partition: &'a str,
    transaction_id: &'a str,
    /// For a timer, the ID that its message will have.
    #[schema(required)]
    message_id: Option<Id>,
    #[schema(required)]
    offset: Option<u64>,
    /// Whether the job is still a timer.
    scheduled: bool,
    #[schema(required)]
    kind: Option<&'a str>,
}

/// Cancel a job by its ID.
///
/// Removes the job's pending timers, and [cancels its messages](removing.md#cancel-a-message). A recurring timer does not match.
/// The waiting jobs that a unique job has replaced are cancelled with it. Several jobs can have had one ID: to cancel only one, send the
/// `messageId` of its enqueue.
///
/// It needs `manage` on the job's partition, or `produce` if the token's subject has pushed the job.
#[utoipa::path(
    post, path = "/api/v1/jobs/cancel", tag = "jobs", operation_id = "CancelJob",
    request_body = JobNameRequest,
    responses(
        (status = 200, body = CancelledJobResponse, description = "The job is cancelled, unless `completedBy` has its group"),
        (status = 404, body = ErrorResponse, description = "`job_not_found`: no timer or stored message has the ID"),
        (status = 409, body = ErrorResponse, description = "`ambiguous_job`: several partitions have the ID. Nothing was changed"),
    ),
)]
async fn cancel(call: &Call<'_>, body: &[u8]) -> Handled {
    let job = (read::body::<JobNameRequest>(body)?.checked(call)?, caller(call));
    let done = call.api()?.cancel_job(job, call.request, call.deadline()).await?;
    let CancelledJob { partition, timers, messages, elsewhere } = one(done)?;
    wire::ok(&CancelledJobResponse {
        success: true,
        partition,
        timers,
        offsets: messages.offsets.iter().map(|offset| offset.0).collect(),
        elsewhere: (elsewhere > 0).then_some(elsewhere),
        completed_by: messages.completed_by,
        held_by: messages.held_by,
    })
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[serde(expecting = "an object with \"queue\" and \"transactionId\"")]
pub(crate) struct JobNameRequest {
    pub(super) queue: String,
    pub(super) transaction_id: String,
    /// Only the jobs of this kind.
    pub(super) kind: Option<String>,
    pub(super) key: Option<String>,
    pub(super) partition: Option<String>,
    /// Only the job for which an enqueue has returned this, and its replays.
    pub(super) message_id: Option<String>,
}

impl JobNameRequest {
    pub(super) fn checked(self, call: &Call<'_>) -> Result<JobName, ApiError> {
        if self.key.is_some() && self.partition.is_some() {
            return Err(ApiError::bad_request("give only one of key and partition"));
        }
        queen_http_core::item::check_named_id(&self.transaction_id)?;
        let invalid = || ApiError::bad_request("messageId must be a UUID");
        Ok(JobName {
            message_id: self
                .message_id
                .map(|id| Uuid::parse(&id).ok_or_else(invalid))
                .transpose()?,
            tenant: call.tenant,
            group: None,
            queue: filled("queue", self.queue)?,
            id: filled("transactionId", self.transaction_id)?,
            kind: self.kind.map(|kind| filled("kind", kind)).transpose()?,
            key: self.key.map(|key| filled("key", key)).transpose()?,
            partition: self.partition.map(|name| filled("partition", name)).transpose()?,
        })
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CancelledJobResponse {
    success: bool,
    partition: String,
    /// The number of timers that were removed.
    timers: usize,
    offsets: Vec<u64>,
    /// The number of messages with the ID that were cancelled in the customer's other lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    elsewhere: Option<usize>,
    /// The groups that had already completed its newest message.
    completed_by: Vec<String>,
    /// The groups that are running it.
    held_by: Vec<String>,
}

pub(super) fn filled(name: &str, text: String) -> Result<String, ApiError> {
    if text.is_empty() {
        return Err(ApiError::bad_request(format!("{name} must not be empty")));
    }
    Ok(text)
}

pub(super) fn caller<'a>(call: &Call<'a>) -> JobCaller<'a> {
    JobCaller { subject: call.sub, is_producer_only: call.is_producer_only }
}

pub(super) fn one<T>(found: Resolution<T>) -> Result<T, ApiError> {
    match found {
        Resolution::One(job) => Ok(job),
        Resolution::Missing => Err(ApiError::coded(
            StatusCode::NOT_FOUND,
            "job_not_found",
            "no delayed or stored job has this ID",
        )),
        Resolution::Ambiguous([first, second]) => {
            let places = match [&first, &second].map(|name| Whereabouts::of(name)) {
                [Whereabouts::Customer(first), Whereabouts::Customer(second)]
                    if first != second =>
                {
                    format!("customers {} and {}", quoted(first), quoted(second))
                }
                _ => format!("partitions {} and {}", quoted(&first), quoted(&second)),
            };
            let text =
                format!("the {places} both have a job with this ID: give its key or partition");
            Err(ApiError::coded(StatusCode::CONFLICT, "ambiguous_job", text))
        }
    }
}

/// Ask about running jobs.
///
/// Tells a worker which of up to 1,000 jobs have been cancelled, without renewing a lease. With `checkpoints`, it takes up to 16 jobs,
/// and also returns the last [checkpoint](job-kinds.md#progress-and-checkpoints) of each.
///
/// It needs `consume` for the group on each partition.
#[utoipa::path(
    post, path = "/api/v1/jobs/running", tag = "jobs", operation_id = "RunningJobs",
    request_body = RunningJobsRequest,
    responses((status = 200, body = RunningJobsResponse<'static>, description = "One entry for each job, in order")),
)]
async fn running(call: &Call<'_>, body: &[u8]) -> Handled {
    let RunningJobsRequest { entries, checkpoints } = read::body::<Lenient<_>>(body)?.0;
    let most = if checkpoints { CHECKPOINTS_MAX } else { RUNNING_MAX };
    if entries.is_too_long || entries.items.len() > most {
        return Err(ApiError::bad_request(format!("entries: the limit is {most} per request")));
    }
    let jobs = entries.items.into_iter().map(|Lenient(entry)| JobPlace {
        queue: entry.queue,
        partition: entry.partition,
        group: shared::group(entry.consumer_group.as_deref()),
        offset: Offset(entry.offset),
    });
    let api = call.api()?;
    let found = api.running_jobs(call.tenant, jobs.collect(), checkpoints, call.deadline()).await?;
    let size = |job: &RunningState| {
        ROW_BYTES + job.checkpoint.as_ref().map_or(0, |it| wide(it.json.len()))
    };
    let room = call.room(ROW_BYTES + found.iter().map(size).sum::<u64>()).await?;
    let entries = found.iter().map(|job| RunningJobRow {
        cancelled: job.is_cancelled,
        checkpoint: job.checkpoint.as_ref().map(|it| Payload(&it.json)),
    });
    wire::ok_in(room, &RunningJobsResponse { entries: entries.collect() })
}

#[derive(Deserialize, ToSchema)]
#[serde(expecting = "an object with \"entries\"")]
pub(crate) struct RunningJobsRequest {
    #[schema(value_type = Vec<RunningJobEntry>)]
    entries: List<Lenient<RunningJobEntry>, RUNNING_MAX>,
    #[serde(default)]
    checkpoints: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RunningJobEntry {
    queue: String,
    partition: String,
    consumer_group: Option<String>,
    offset: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RunningJobsResponse<'a> {
    entries: Vec<RunningJobRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RunningJobRow<'a> {
    cancelled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoint: Option<Payload<'a>>,
}
