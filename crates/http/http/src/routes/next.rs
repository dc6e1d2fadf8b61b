//! The routes that end in `/pop/:queue`: acks or transactions that also pop the next batch.
//!
//! The write and the pop reach the core thread together, so they share one entry and one sync unless either reads the disk.
#![expect(unused_qualifications, reason = "in the code that utoipa generates for `params`")]

use std::pin::pin;

use bytes::Bytes;
use futures_util::future::maybe_done;
use http_body_util::BodyExt;
use queen_api::{PopRequest, PopTarget, QUEUE_MODE, together};
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::receipt;
use queen_http_core::receipt::Receipt;
use queen_http_core::routes;
use queen_http_core::warning::{quoted, warn};
use queen_http_core::wire::ErrorResponse;
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use crate::routes::schemas::{AckRequest, AckResponse, Popped, TransactionResponse};
use crate::routes::transaction::batch::{self, TransactionBatch, TransactionOutcome};
use crate::routes::transaction::{self, TransactionRequest};
use crate::routes::{ack, pop, pop_keys};

/// Marks the response to a rejected ack, or to a transaction that was rolled back.
#[derive(Clone, Copy)]
pub(super) struct Rejected;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "it only describes the parameters")]
struct NextParameters {
    /// Consumer group. It must be the group of the acks. Default: queue mode
    consumer_group: Option<String>,
    /// Pop only from this partition
    partition: Option<String>,
    /// Maximum number of messages, 1 to 10000. Default: 200
    batch: Option<i64>,
    /// Maximum number of partitions, 1 to 64. Default: 1
    partitions: Option<i64>,
    /// Maximum number of messages of each partition, 1 to 10000. Default: `batch`, or 1 in an
    /// unordered partition
    per_partition: Option<i64>,
    /// Lease duration in seconds. Default: the queue's `leaseTime`
    lease_seconds: Option<i64>,
    /// As for a pop. It applies only to a group that has no subscription and pops partitions by name
    subscription_mode: Option<String>,
    /// As `subscriptionMode`
    subscription_from: Option<String>,
    /// Deliver only the newest message of each partition
    conflation: Option<bool>,
    /// Let the broker choose `batch` and `partitions` if they are omitted
    autopilot: Option<bool>,
    /// The [filter](filters.md) that the group must have
    #[serde(rename = "where")]
    filter: Option<String>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
pub(super) struct AckedAndPopped {
    result: AckResponse,
    #[schema(required)]
    next: Option<Popped>,
    next_error: Option<ErrorResponse>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
struct CommittedAndPopped<'a> {
    result: TransactionResponse<'a>,
    #[schema(required)]
    next: Option<Popped>,
    next_error: Option<ErrorResponse>,
}

#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
struct BatchCommittedAndPopped<'a> {
    result: Vec<TransactionOutcome<'a>>,
    #[schema(required)]
    next: Option<Popped>,
    next_error: Option<ErrorResponse>,
}

routes! {
    ack_and_pop(queue, body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Bulk,
        leases: true,
    }
    transaction_and_pop(queue, body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Batch,
        leases: true,
    }
    transaction_batch_and_pop(queue, body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Batch,
        leases: true,
    }
}

/// Acknowledge messages and pop the next batch.
///
/// Does the work of an ack and a pop in one request and one disk sync. The body is that of an ack, and the query is that of a pop.
/// The pop takes a second sync if it must read the disk, or if the pops of one round exceed about 1 MiB, or 200 KiB on a node with
/// an encryption key.
///
/// - `result` is the response of the ack. **Check `success` in each of its items.** After a rejected ack, `next` is `null`.
/// - `next` is the response of the pop, or `null` where a pop would respond 204. This route never waits: after an empty batch, use a long-polling pop.
/// - If only the pop fails, the status is still 200, `next` is `null`, and `nextError` has the reason.
/// - The group must have popped from the queue before. This route creates no queue and no subscription.
/// - With the header `Queen-Ack-May-Wait: true`, the request can [wait up to 5 ms](worker-reference.md#spare-leases) to share another request's sync.
/// - If the acks and the query name different consumer groups, the request is rejected with 400 and nothing is applied.
#[utoipa::path(
    post, path = "/api/v1/ack/pop/{queue}", tag = "messages", operation_id = "AckAndPop",
    params(NextParameters),
    request_body = AckRequest<'static>,
    responses(
        (status = 200, body = AckedAndPopped, description = "The results of the acks, and the next batch"),
        (status = 400, body = ErrorResponse, description = "Invalid ack or parameter"),
    ),
)]
async fn ack_and_pop(call: &Call<'_>, queue: String, body: &[u8]) -> Handled {
    ack_then_pop(call, body, request(call, queue)?).await
}

pub(super) async fn ack_then_pop(call: &Call<'_>, body: &[u8], request: PopRequest) -> Handled {
    let group = request.group.clone();
    then_pop(call, ack::run(call, body, Some(&group)), request).await
}

/// Commit a transaction and pop the next batch.
///
/// Does the work of a transaction and a pop in one request and one round of disk syncs. The body is that of a transaction, and the
/// query is that of a pop. The pop is not part of the transaction.
///
/// - `result` is the response of the transaction. **Check its `success`.** After a rollback, `next` is `null`.
/// - `next` is the response of the pop, or `null` where a pop would respond 204. This route never waits: after an empty batch, use a long-polling pop.
/// - If only the pop fails, the status is still 200, `next` is `null`, and `nextError` has the reason.
/// - The group must have popped from the queue before. This route creates no queue and no subscription.
/// - If an ack and the query name different consumer groups, the request is rejected with 400 and nothing is applied.
#[utoipa::path(
    post, path = "/api/v1/transaction/pop/{queue}", tag = "transactions", operation_id = "TransactionAndPop",
    params(NextParameters),
    request_body(content((TransactionRequest<'static> = "application/json"), ("application/x-queen-push"))),
    responses(
        (status = 200, body = CommittedAndPopped<'static>, description = "The result of the transaction, and the next batch"),
        (status = 400, body = ErrorResponse, description = "Invalid operation or parameter"),
        (status = 403, body = ErrorResponse, description = "`kv_disabled` or `timers_disabled`: the feature is disabled"),
        (status = 409, body = ErrorResponse, description = "`idempotency_key_reused`: the idempotency key was used with a different body"),
    ),
)]
async fn transaction_and_pop(call: &Call<'_>, queue: String, body: &Bytes) -> Handled {
    let request = request(call, queue)?;
    let group = request.group.clone();
    then_pop(call, transaction::run(call, body, Some(&group)), request)
        .await
        .map_err(ApiError::with_reason_as_code)
}

/// Commit several transactions and pop the next batch.
///
/// The body is that of `/api/v1/transaction/batch`, and the query is that of a pop. The rules are those of a single transaction with a pop, except:
///
/// - `result` has the outcome of each transaction. `next` is `null` unless all of them have committed.
/// - A transaction whose ack names another consumer group than the query gets the `status` 400. The others are not affected.
#[utoipa::path(
    post, path = "/api/v1/transaction/batch/pop/{queue}", tag = "transactions", operation_id = "TransactionBatchAndPop",
    params(NextParameters),
    request_body = TransactionBatch<'static>,
    responses(
        (status = 200, body = BatchCommittedAndPopped<'static>, description = "The outcome of each transaction, and the next batch"),
        (status = 400, body = ErrorResponse, description = "Invalid body or parameter"),
    ),
)]
async fn transaction_batch_and_pop(call: &Call<'_>, queue: String, body: &Bytes) -> Handled {
    let request = request(call, queue)?;
    let group = request.group.clone();
    then_pop(call, batch::run(call, body, Some(&group)), request).await
}

pub(super) fn request(call: &Call<'_>, queue: String) -> Result<PopRequest, ApiError> {
    let partition = call.query.filled("partition").map_err(|error| ApiError::bad_pop(error.0))?;
    let target = match partition {
        Some(partition) => PopTarget::Partition { queue, partition: partition.into_owned() },
        None => PopTarget::Queue(queue),
    };
    let request = pop::request(call, target).map_err(|error| ApiError::bad_pop(error.0))?;
    // An invalid parameter must refuse the write too.
    pop::filter(call, &request)?;
    pop::per_partition(&call.query)?;
    pop::abilities(call)?;
    if request.commit_on_delivery {
        // A pop that completes its messages could not be taken back after a failed write.
        return Err(ApiError::bad_pop("commitOnDelivery and autoAck cannot be used on this route"));
    }
    pop_keys::of(call, &request)?;
    if request.wait {
        warn("this route never waits: after an empty batch, use a long-polling pop");
    }
    // The route does not declare these parameters, so a request that has them gets a warning.
    let timeout = call.deadline();
    Ok(PopRequest { wait: false, frames: false, timeout, ..request })
}

/// Refuses acks of another group than the pop's. A group that is named on one side only would start a second consumer of the queue.
pub(super) fn check_group<'a>(
    pop_group: Option<&str>,
    mut ack_groups: impl Iterator<Item = &'a str>,
) -> Result<(), ApiError> {
    let Some(pop_group) = pop_group else { return Ok(()) };
    let Some(ack_group) = ack_groups.find(|group| *group != pop_group) else { return Ok(()) };
    let shown = |group: &str| {
        if group == QUEUE_MODE { "none".to_owned() } else { quoted(group) }
    };
    Err(ApiError::bad_request(format!(
        "consumerGroup is {} in the body and {} in the query: use the same group in both",
        shown(ack_group),
        shown(pop_group)
    )))
}

async fn then_pop(
    call: &Call<'_>,
    write: impl Future<Output = Handled>,
    request: PopRequest,
) -> Handled {
    let mut pop = pin!(maybe_done(pop_as_consumer(call, request)));
    let (mut write, mut is_pop_started) = (pin!(write), false);
    // The pop is polled once, which submits it behind the write. If it is dropped unfinished, its lease is returned.
    let written = std::future::poll_fn(|context| {
        if is_pop_started {
            return write.as_mut().poll(context);
        }
        together::submit(|| {
            let (poll, is_submitted) = together::watch(|| write.as_mut().poll(context));
            is_pop_started = poll.is_pending() && is_submitted;
            if is_pop_started {
                let _is_done = pop.as_mut().poll(context);
            }
            poll
        })
    });
    let written = written.await?;
    let is_rejected = written.extensions().get::<Rejected>().is_some();
    let result = body_of(written).await?;
    let mut popped = None;
    if !is_rejected {
        pop.as_mut().await;
        popped = pop.take_output();
    } else if call.headers.contains_key(&pop_keys::POP_KEY) {
        // The write may be a proxy's repetition of one that has succeeded, and popped.
        popped = Some(Err(pop_keys::outcome_unknown()));
    }
    let mut receipt = None;
    let (next, error) = match popped {
        Some(Ok(mut popped)) => {
            receipt = popped.extensions_mut().remove::<Receipt>();
            (body_of(popped).await?, None)
        }
        Some(Err(error)) => (Bytes::new(), Some(body_of(error.into_answer()).await?)),
        None => (Bytes::new(), None),
    };
    Ok(receipt::attach(render(&result, &next, error.as_deref()), receipt))
}

/// `next` is empty without messages.
pub(super) fn render(result: &[u8], next: &[u8], next_error: Option<&[u8]>) -> Answer {
    let mut json = Json::with_capacity(result.len() + next.len() + 32);
    json.raw("{").field("result").verbatim(result);
    json.field("next").verbatim(if next.is_empty() { b"null" } else { next });
    if let Some(error) = next_error {
        json.field("nextError").verbatim(error);
    }
    json.raw("}");
    error::ok(json)
}

/// Pops, unless that would create the queue or subscribe the group: here, a new name is a mistake.
async fn pop_as_consumer(call: &Call<'_>, request: PopRequest) -> Handled {
    if call.api()?.is_consumer(&request)? {
        return pop_keys::deliver(call, request, true).await;
    }
    Err(ApiError::not_found(
        "this consumer group does not consume this queue: check both names, or start with a plain pop",
    ))
}

pub(super) async fn body_of(response: Answer) -> Result<Bytes, ApiError> {
    let collected = response.into_body().collect().await;
    Ok(collected.map_err(|error| queen_api::CallError::Internal(error.to_string()))?.to_bytes())
}
