//! `POST /api/v1/jobs/enqueue`.

mod job;
mod terms;

use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{JobStart, NewMessage, PushAnswer, PushStatus, Pushes, escaped_len};
use queen_history::queues::QueueCount;
use queen_http_core::call::Call;
use queen_http_core::error::{self, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::read::{self, List};
use queen_http_core::routes;
use queen_http_core::shared::ITEMS_MAX;
use queen_http_core::wire::Id;
use serde::Deserialize;
use utoipa::ToSchema;

use super::push::{cap_for_status, write_refusal};
pub(super) use job::{EnqueuedJob, Origin, Placed, place};

/// Bytes of a result with names of a usual length, and the most besides its names. The latter allows
/// for the longer name of a duplicate's line.
const RESULT_BYTES: usize = 180;
const RESULT_JSON_MAX: u64 = 600;

routes! {
    enqueue(body).await {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: StoresBatch,
    }
}

/// Enqueue jobs.
///
/// Stores [jobs of a kind](job-kinds.md), and returns a result for each. The broker names each job's partition and timer. A queue that is
/// new or has no messages first gets the [preset `jobs`](presets.md#jobs).
///
/// - A job is a `duplicate`, and is not stored, if another has its queue, kind, customer key, partition and ID. That one must still be
///   delayed, or have been stored within the queue's `dedupWindowSeconds`. The result then describes that job.
/// - A job that is sent again with its `idempotencyKey` gets its [first result](job-reference.md#repeated-requests), and stores nothing.
/// - The jobs of one partition keep their order. Each job succeeds or fails on its own, so check each `status`. An invalid field or a
///   missing grant refuses the whole request.
/// - If a [cap](removing.md#cap-a-backlog) refuses a job, the status is 429, and others may be stored. With the header
///   `queen-item-errors: true` the status is 200.
///
/// It needs `produce` on each job's partition. For unordered jobs, grant it on `KEY/spread-*`.
#[utoipa::path(
    post, path = "/api/v1/jobs/enqueue", tag = "jobs", operation_id = "Enqueue",
    request_body = EnqueueRequest<'static>,
    responses(
        (status = 200, body = EnqueueResponse, description = "The result of each job, in order"),
        (status = 429, body = EnqueueResponse, description = "`backlog_full` or `quota_exceeded`"),
    ),
)]
async fn enqueue(call: &Call<'_>, body: &[u8]) -> Handled {
    call.count(|stats| &stats.push_requests, 1);
    let EnqueueRequest { jobs } = offload(body.len(), || read::body(body))?;
    if jobs.is_too_long {
        return Err(ApiError::too_many("jobs", ITEMS_MAX));
    }
    let placed = place(call, &Vec::from_iter(&jobs.items), Origin::Enqueue).await?;
    let messages: Vec<_> = placed.iter().map(|job| job.message(call.sub)).collect();
    let room = call.mirror_room(messages.iter().map(result_json_max).sum()).await?;
    let mut answers = Vec::new();
    if !messages.is_empty() {
        answers =
            call.api()?.enqueue(call.tenant, &messages, call.request, call.push_deadline()).await?;
    }
    HiddenPartition::of(call, Pushes::Items(&messages), &[]).warn();
    call.count(|stats| &stats.push_messages, answers.len());
    let queues = messages.iter().map(|it| it.queue);
    call.options.stats.queues.pushed(call.tenant, queues, QueueCount::PushRequests);

    let (capped, bytes) = (cap_for_status(call, &answers), answers.len() * RESULT_BYTES);
    call.guard.turns.wait(bytes).await;
    let mut json = Json::with_capacity(16 + bytes);
    json.raw("{");
    if let Some(refusal) = capped {
        json.field("error").string(&refusal.to_string()).field("code").string(refusal.code());
    }
    json.field("jobs").raw("[");
    offload(bytes, || {
        for (message, answer) in messages.iter().zip(&answers) {
            write_result(json.next().raw("{"), message, answer, None);
            json.raw("}");
        }
    });
    json.raw("]}");
    let status = if capped.is_some() { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
    Ok(error::json_in(status, room, json))
}

/// The most bytes of a job's result.
pub(super) fn result_json_max(job: &NewMessage<'_>) -> u64 {
    let timer = job.job.and_then(|terms| terms.timer.as_ref());
    let key = timer.map(|timer| timer.second_key.as_ref().unwrap_or(&timer.key));
    let names = [job.partition, job.transaction_id.unwrap_or_default()]
        .into_iter()
        .chain(key.map(String::as_str));
    RESULT_JSON_MAX + names.map(escaped_len).sum::<u64>()
}

/// Writes the fields of an [`EnqueueResult`]. `of_batch` is the partition of the batch that the job
/// finishes, if that is known.
pub(super) fn write_result(
    json: &mut Json,
    job: &NewMessage<'_>,
    answer: &PushAnswer,
    of_batch: Option<&str>,
) {
    json.field("transactionId").string(job.transaction_id.unwrap_or_default());
    let partition = job.partition_of(&answer.status);
    json.raw(r#","partition":"#).string(of_batch.unwrap_or(&partition)).raw(r#","status":"#);
    match answer.status.there() {
        PushStatus::LeftOut => {
            json.string("duplicate");
            return;
        }
        PushStatus::Elsewhere(..) => unreachable!("a job is in one partition"),
        PushStatus::Queued(offset) => json.raw(r#""stored","offset":"#).u64(offset.0),
        PushStatus::Duplicate(offset) => json.raw(r#""duplicate","offset":"#).u64(offset.0),
        PushStatus::Timer(verdict) => {
            json.string(if verdict.is_duplicate { "duplicate" } else { "stored" });
            let timer = job.job.and_then(|terms| terms.timer.as_deref());
            if let Some(timer) = timer.filter(|it| matches!(it.start, JobStart::Recurring(_))) {
                let second_key = timer.second_key.as_ref().filter(|_| verdict.has_second_key);
                json.field("timerKey").string(second_key.unwrap_or(&timer.key));
            }
            json.field("deliverAt").iso3(verdict.due)
        }
        PushStatus::Refused(refusal) => {
            write_refusal(json, refusal);
            return;
        }
    };
    json.raw(r#","messageId":"#).uuid(&answer.message_id);
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object with \"jobs\"")]
pub(crate) struct EnqueueRequest<'a> {
    #[serde(borrow)]
    #[schema(value_type = Vec<EnqueuedJob<'static>>)]
    jobs: List<EnqueuedJob<'a>, ITEMS_MAX>,
}

#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct EnqueueResponse {
    /// With the status 429.
    error: Option<String>,
    code: Option<String>,
    jobs: Vec<EnqueueResult>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct EnqueueResult {
    /// The job's ID, or the name of a schedule.
    transaction_id: String,
    partition: String,
    /// `stored`, `duplicate` or `error`.
    status: String,
    /// The ID that the job's message has, or will have.
    message_id: Option<Id>,
    /// For a job that is a message.
    offset: Option<u64>,
    /// For a job that is a timer.
    deliver_at: Option<String>,
    /// For a schedule.
    timer_key: Option<String>,
    error: Option<String>,
    code: Option<String>,
    /// With `backlog_full`, how many of the partition's jobs would have fitted.
    room: Option<u64>,
}
