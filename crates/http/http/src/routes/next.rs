//! The routes that end in `/pop/:queue`: acks or transactions that also pop the next batch.
//!
//! The write and the pop are submitted in one [`Step`], so they share one entry and one sync unless
//! either reads the disk.
#![expect(unused_qualifications, reason = "in the code that utoipa generates for `params`")]

use std::pin::pin;

use bytes::Bytes;

use http_body_util::BodyExt;
use queen_api::{Pending, PopAnswer, PopRequest, PopTarget, QUEUE_MODE};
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

use crate::routes::pop::Consumer;
use crate::routes::pop_keys::KeyWatch;
use crate::routes::schemas::{AckRequest, AckResponse, Popped, TransactionResponse};
use crate::routes::step::{Part, Step};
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
    let next = NextPop::read(call, queue, &Consumer::of(call)?)?;
    let mut step = Step::default();
    step.add_acks(ack::prepare(call, body, Some(next.group())).await?);
    submit_with_pop(call, step, next).await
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
    let next = NextPop::read(call, queue, &Consumer::of(call)?)?;
    let commit = async {
        let mut buffers = transaction::Buffers::default();
        let mut step = Step::default();
        step.add_transaction(
            transaction::prepare(call, body, &mut buffers, Some(next.group())).await?,
        );
        submit_with_pop(call, step, next).await
    };
    commit.await.map_err(ApiError::with_reason_as_code)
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
    let next = NextPop::read(call, queue, &Consumer::of(call)?)?;
    let (written, started) = batch::run(call, body, Some(&next)).await?;
    let has_key = next.has_key();
    respond(call, written, Some(started.unwrap_or(StartedPop(PopState::Unsent(next)))), has_key)
        .await
}

/// The pop that follows a write. It has been checked, so that an invalid one refuses the write too.
#[derive(Clone)]
pub(super) struct NextPop<'a> {
    request: PopRequest,
    key: Option<&'a [u8]>,
}

impl<'a> NextPop<'a> {
    /// Reads the pop from the query of `call`.
    pub(super) fn read(
        call: &Call<'_>,
        queue: String,
        consumer: &Consumer<'a>,
    ) -> Result<Self, ApiError> {
        let partition =
            call.query.filled("partition").map_err(|error| ApiError::bad_pop(error.0))?;
        let target = match partition {
            Some(partition) => PopTarget::Partition { queue, partition: partition.into_owned() },
            None => PopTarget::Queue(queue),
        };
        let mut request = pop::request(call, target).map_err(|error| ApiError::bad_pop(error.0))?;
        request.follows_write = true;
        pop::complete(call, &mut request, consumer)?;
        if request.commit_on_delivery {
            // A pop that completes its messages could not be taken back after a failed write.
            return Err(ApiError::bad_pop(
                "commitOnDelivery and autoAck cannot be used on this route",
            ));
        }
        consumer.key.map(|key| pop_keys::name_of(&request, key)).transpose()?;
        if request.wait {
            warn("this route never waits: after an empty batch, use a long-polling pop");
        }
        // The route does not declare these parameters, so a request that has them gets a warning.
        (request.wait, request.frames, request.timeout) = (false, false, call.deadline());
        Ok(Self { request, key: consumer.key })
    }

    pub(super) fn group(&self) -> &str {
        &self.request.group
    }

    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// Makes it one of `pops` that share the size of one response.
    pub(super) fn share_response(&mut self, pops: u64) {
        self.request.response_shares = pops;
    }

    /// Also returns the request, if that can be submitted with the write.
    pub(super) fn start(mut self, call: &Call<'a>) -> (StartedPop<'a>, Option<PopRequest>) {
        // The write must not wait for room for the pop's response.
        if !call.has_some_room() {
            return (StartedPop(PopState::Unsent(self)), None);
        }
        let watch = check_consumer(call, &self.request)
            .and_then(|()| KeyWatch::begin(call, &mut self.request, self.key));
        let response = match watch {
            Ok(Some(watch)) => {
                let asked = pop::Asked::begin(call, &self.request);
                let state = PopState::Open { asked, watch, outcome: None };
                return (StartedPop(state), Some(self.request));
            }
            Ok(None) => Ok(pop::ended(&call.query)),
            Err(error) => Err(error),
        };
        (StartedPop(PopState::Done(response)), None)
    }
}

/// A pop whose write has been submitted. Dropping it gives back whatever the pop has leased.
pub(super) struct StartedPop<'a>(PopState<'a>);

enum PopState<'a> {
    /// It has its response, and leases nothing.
    Done(Handled),
    /// It runs by itself when the write has succeeded.
    Unsent(NextPop<'a>),
    /// It goes with the write. The outcome is `None` until the step is submitted.
    Open {
        asked: pop::Asked,
        watch: KeyWatch<'a>,
        outcome: Option<Pending<'a, PopAnswer, queen_access::Error>>,
    },
}

impl<'a> StartedPop<'a> {
    /// Takes the outcome from the broker. Returns `None` if the broker has left the pop out.
    pub(super) fn submitted(
        mut self,
        pending: Option<Pending<'a, PopAnswer, queen_access::Error>>,
    ) -> Option<Self> {
        if let PopState::Open { outcome, .. } = &mut self.0 {
            *outcome = Some(pending?);
        }
        Some(self)
    }

    async fn respond(self, call: &Call<'_>) -> Handled {
        match self.0 {
            PopState::Done(response) => response,
            PopState::Unsent(NextPop { request, key }) => {
                check_consumer(call, &request)?;
                // Boxed, because this is rare.
                Box::pin(pop_keys::deliver(call, request, key)).await
            }
            PopState::Open { asked, watch, outcome: Some(outcome) } => {
                let response = pin!(async { pop::respond(call, asked, outcome.await).await });
                watch.unless_released(call, response).await
            }
            PopState::Open { outcome: None, .. } => unreachable!("a submitted pop has an outcome"),
        }
    }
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

/// Whether a write was accepted as a whole.
pub(super) fn has_succeeded(response: &Handled) -> bool {
    response
        .as_ref()
        .is_ok_and(|it| it.status().is_success() && it.extensions().get::<Rejected>().is_none())
}

/// Submits a step of one write, with its pop.
async fn submit_with_pop<'w, 'p: 'w>(
    call: &Call<'p>,
    mut step: Step<'w, 'p>,
    next: NextPop<'p>,
) -> Handled {
    let has_key = next.has_key();
    step.then_pop(call, next);
    let Some(Part { write, pop }) = step.submit(call).await?.pop() else {
        unreachable!("the step has a write")
    };
    respond(call, write.respond(call).await?, pop, has_key).await
}

/// The response to a write and its pop. After a rejected write the pop is dropped, which gives its
/// lease back. `has_key` says whether the pop has a key.
pub(super) async fn respond(
    call: &Call<'_>,
    written: Answer,
    pop: Option<StartedPop<'_>>,
    has_key: bool,
) -> Handled {
    let is_rejected = written.extensions().get::<Rejected>().is_some();
    let result = body_of(written).await?;
    let popped = match pop.filter(|_| !is_rejected) {
        Some(pop) => Some(pop.respond(call).await),
        // The write may be a proxy's repetition of one that has succeeded, and popped.
        None => has_key.then(|| Err(pop_keys::outcome_unknown())),
    };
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
fn render(result: &[u8], next: &[u8], next_error: Option<&[u8]>) -> Answer {
    let mut json = Json::with_capacity(result.len() + next.len() + 32);
    json.raw("{").field("result").verbatim(result);
    json.field("next").verbatim(if next.is_empty() { b"null" } else { next });
    if let Some(error) = next_error {
        json.field("nextError").verbatim(error);
    }
    json.raw("}");
    error::ok(json)
}

/// Refuses a pop that would create the queue or subscribe the group: here, a new name is a mistake.
fn check_consumer(call: &Call<'_>, request: &PopRequest) -> Result<(), ApiError> {
    if call.api()?.is_consumer(request)? {
        return Ok(());
    }
    Err(ApiError::not_found(
        "this consumer group does not consume this queue: check both names, or start with a plain pop",
    ))
}

pub(super) async fn body_of(response: Answer) -> Result<Bytes, ApiError> {
    let collected = response.into_body().collect().await;
    Ok(collected.map_err(|error| queen_api::CallError::Internal(error.to_string()))?.to_bytes())
}
