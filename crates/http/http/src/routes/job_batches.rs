//! `/api/v1/jobs/batch`: opens, fills, seals, reads and cancels batches of jobs.

use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{
    BatchRole, NewMessage, PushAnswer, PushStatus, Pushes, Rollback, Transaction,
    TransactionAnswer, batch_id,
};
use queen_history::queues::QueueCount;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::job_fields::JobBatch;
use queen_http_core::wire::{self, ErrorResponse, Id};
use queen_http_core::{read, routes};
use queen_model::Batch;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::enqueue::{EnqueuedJob, Origin, place};
use super::jobs::{caller, filled};

routes! {
    add_to_batch(body).await {
        access: WriteOnly, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: StoresBatch,
    }
    read_batch(body) {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: Leader, load: Light,
    }
    cancel_batch(body).await {
        access: WriteOnly, scope: Granted, effect: Destroys, retry: Safe, locality: Leader, load: Light,
    }
}

/// Open, fill or seal a batch.
///
/// The body is the finishing job of a [batch](job-reference.md#batches), with the field `batch`. Its `transactionId` is the batch's ID.
/// The call opens the batch unless it exists, adds the parts that it does not have yet, and seals it if `seal` is true. It does all of
/// that or nothing.
///
/// - If the batch was sealed before, the `status` is `duplicate`, and nothing is added.
/// - A call that seals should have an `idempotencyKey`, so that its repetition reports `stored`.
/// - The first call decides the finishing job and the deadline. A later call is refused unless it has the same `partition`, or likewise none.
///
/// It needs `produce` on the partitions of the finishing job and of each part, and on that of the batch if it exists.
#[utoipa::path(
    post, path = "/api/v1/jobs/batch", tag = "jobs", operation_id = "AddToBatch",
    request_body = EnqueuedJob<'static>,
    responses(
        (status = 200, body = AddToBatchResponse<'static>, description = "The result"),
        (status = 429, body = ErrorResponse, description = "`backlog_full` or `quota_exceeded`. Nothing was stored"),
    )
)]
async fn add_to_batch(call: &Call<'_>, body: &[u8]) -> Handled {
    call.count(|stats| &stats.push_requests, 1);
    let job: EnqueuedJob<'_> = offload(body.len(), || read::body(body))?;
    if job.batch.is_none() {
        return Err(ApiError::bad_request("batch is required"));
    }
    let placed = place(call, &[&job], Origin::Batch).await?;
    let messages: Vec<_> = placed.iter().map(|job| job.message(call.sub)).collect();
    let (api, request) =
        (call.api()?, Transaction::new(call.tenant, Pushes::Items(&messages), call.request));
    let answers = match api.transaction(request, call.push_deadline()).await? {
        TransactionAnswer::Committed { pushes, .. } => pushes,
        TransactionAnswer::RolledBack(rollback) => return Err(refused(&rollback)),
        TransactionAnswer::KeyRefused(_) => unreachable!("the call changes no key"),
    };
    let mut statuses = answers.iter().map(|it| it.status.there());
    let (Some(first), Some(PushStatus::Timer(own))) = (messages.first(), statuses.next()) else {
        unreachable!("the first job finishes the batch, and so is a timer")
    };
    let added = statuses.filter(|it| matches!(it, PushStatus::Queued(_))).count();
    call.count(|stats| &stats.push_messages, added);
    call.options.stats.queues.pushed(
        call.tenant,
        messages.iter().map(|it| it.queue),
        QueueCount::PushRequests,
    );
    let batch = api.batch(call.tenant, job.batch_id()).filter(|it| it.message_id == own.id);
    wire::ok(&AddToBatchResponse {
        status: if own.is_duplicate { "duplicate" } else { "stored" },
        transaction_id: first.transaction_id.unwrap_or_default(),
        partition: batch.as_ref().map_or(first.partition, |it| &it.partition).to_owned(),
        message_id: Id(own.id),
        added,
        batch: batch.map(JobBatch::from),
    })
}

/// The batch that a call in a transaction has reached, if it can be in another partition than the
/// call's own. That is so if an earlier call has opened it with another priority, or below cluster version 16.
pub(super) fn reached_batch(
    call: &Call<'_>,
    job: &NewMessage<'_>,
    answer: &PushAnswer,
) -> Option<Batch> {
    let BatchRole::Finishes(new) = job.job?.batch.as_deref()? else { return None };
    if new.other_partitions.is_empty() {
        return None;
    }
    // The transaction has committed, so it gets its response even if the node is stopping now.
    let batch = call.api().ok()?.batch(call.tenant, new.id)?;
    (batch.message_id == answer.message_id).then_some(batch)
}

fn refused(rollback: &Rollback) -> ApiError {
    let status = if rollback.reason.is_cap() {
        StatusCode::TOO_MANY_REQUESTS
    } else {
        StatusCode::BAD_REQUEST
    };
    let text = rollback.error.trim_start_matches("transaction rolled back: ");
    ApiError::coded(status, rollback.code(), text.to_owned())
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AddToBatchResponse<'a> {
    /// `stored` or `duplicate`.
    status: &'static str,
    transaction_id: &'a str,
    partition: String,
    /// That of the finishing job.
    message_id: Id,
    /// The number of parts that this call has stored.
    added: usize,
    /// Null if the batch has been removed.
    #[schema(required)]
    batch: Option<JobBatch>,
}

#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[serde(expecting = "an object with \"queue\", \"kind\" and \"transactionId\"")]
pub(crate) struct BatchNameRequest {
    queue: String,
    kind: String,
    transaction_id: String,
    key: Option<String>,
}

fn find(call: &Call<'_>, body: &[u8]) -> Result<Batch, ApiError> {
    let BatchNameRequest { queue, kind, transaction_id, key } = read::body(body)?;
    let (queue, key) = (filled("queue", queue)?, key.map(|key| filled("key", key)).transpose()?);
    let id = batch_id(
        &queue,
        &filled("kind", kind)?,
        key.as_deref(),
        &filled("transactionId", transaction_id)?,
    );
    let text = "no batch has this queue, kind, key and ID, or it has finished long ago";
    call.api()?
        .batch_in(call.tenant, &queue, id)?
        .ok_or_else(|| ApiError::coded(StatusCode::NOT_FOUND, "batch_not_found", text))
}

/// Read a batch.
///
/// Returns the state and the counts of the batch whose finishing job has these names. It needs `read` or `produce` on that job's partition.
#[utoipa::path(
    post, path = "/api/v1/jobs/batch/read", tag = "jobs", operation_id = "ReadBatch",
    request_body = BatchNameRequest,
    responses(
        (status = 200, body = JobBatch, description = "The batch"),
        (status = 404, body = ErrorResponse, description = "`batch_not_found`"),
    )
)]
fn read_batch(call: &Call<'_>, body: &[u8]) -> Handled {
    wire::ok(&JobBatch::from(find(call, body)?))
}

/// Cancel a batch.
///
/// Seals the batch. The broker then cancels its pending parts in steps, and runs its finishing job with the reason `cancelled`.
///
/// It needs `manage` on the partition of the finishing job, or `produce` if the token's subject has opened the batch.
#[utoipa::path(
    post, path = "/api/v1/jobs/batch/cancel", tag = "jobs", operation_id = "CancelBatch",
    request_body = BatchNameRequest,
    responses(
        (status = 200, body = JobBatch, description = "The batch. Some parts may still be pending"),
        (status = 404, body = ErrorResponse, description = "`batch_not_found`"),
    )
)]
async fn cancel_batch(call: &Call<'_>, body: &[u8]) -> Handled {
    call.api()?.cancel_batch(&find(call, body)?, caller(call), call.deadline()).await?;
    read_batch(call, body)
}
