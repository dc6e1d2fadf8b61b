//! `POST /api/v1/transaction/batch`: transactions that share a request, and normally a sync.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hyper::body::Body;
use queen_api::RequestMember;
use queen_api::offload::offload;
use queen_http_core::answer::AnswerBody;
use queen_http_core::budget::FREE_BYTES;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::read::{self, List, Object};
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{fields, routes};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::{TransactionRequest, cursors};
use crate::routes::next::{self, Rejected};
use crate::routes::parts;
use crate::routes::schemas::TransactionResponse;

const TRANSACTIONS_MAX: usize = 256;

#[derive(Default, ToSchema)]
pub(crate) struct TransactionBatch<'a> {
    #[schema(value_type = Vec<TransactionRequest<'static>>, required, max_items = 256)]
    transactions: Option<List<&'a RawValue, TRANSACTIONS_MAX>>,
    #[schema(ignore, value_type = Option<String>)]
    key: Option<&'a RawValue>,
}

fields!(TransactionBatch<'de>, "an object with \"transactions\"", {
    "transactions" => transactions as Some,
    "idempotencyKey" => key as Some,
});

/// What the transaction would have received in a request of its own.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct TransactionOutcome<'a> {
    status: u16,
    body: OutcomeBody<'a>,
}

#[derive(ToSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum OutcomeBody<'a> {
    Decided(TransactionResponse<'a>),
    Refused(ErrorResponse),
}

routes! {
    transaction_batch(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Batch,
    }
}

/// Commit several transactions.
///
/// Takes up to 256 transactions. Each commits or fails on its own, and the response has an element for each, with the `status` and the
/// `body` that `/api/v1/transaction` would return.
///
/// - Transactions whose acks or `positions` are for the same partition and group run in offset order. One that would also complete the
///   message of a failed transaction is rolled back with `rejected_ack`, which spends no retry. A negative ack ends the lease for those
///   behind it.
/// - Transactions that have only `kv` and `timers` commit in the order of the request. Others can overtake each other.
/// - **Check `status`, and then `success`, in each element.** After a `status` of 503, that transaction may or may not have committed.
/// - If the whole request gets 503 or no response, any of its transactions may have committed, and they can be
///   [sent again](transactions.md#resending-a-transaction).
/// - **Send the failed transactions of one partition again together**, because the order holds only within a request.
#[utoipa::path(
    post, path = "/api/v1/transaction/batch", tag = "transactions", operation_id = "TransactionBatch",
    request_body = TransactionBatch<'static>,
    responses(
        (status = 200, body = Vec<TransactionOutcome<'static>>, description = "The outcome of each transaction, in the order of the request"),
        (status = 400, body = ErrorResponse, description = "`transactions` is missing or is not an array"),
    ),
)]
async fn transaction_batch(call: &Call<'_>, body: &Bytes) -> Handled {
    run(call, body, None).await
}

/// `pop_group` is the group of the pop that follows in the same request.
pub(crate) async fn run(call: &Call<'_>, body: &Bytes, pop_group: Option<&str>) -> Handled {
    let batch = offload(body.len(), || read::body::<Object<TransactionBatch<'_>>>(body))?.0;
    if batch.key.is_some() {
        return Err(ApiError::bad_request("give each transaction an idempotencyKey of its own"));
    }
    let list =
        batch.transactions.ok_or_else(|| ApiError::bad_request("transactions is required"))?;
    if list.is_too_long {
        return Err(ApiError::too_many("transactions", TRANSACTIONS_MAX));
    }
    let bodies = list.items.iter().map(|it| body.slice_ref(it.get().as_bytes()));
    let (bodies, api): (Vec<_>, _) = (bodies.collect(), call.api()?);
    let mut shared = offload(body.len(), || {
        cursors::of(&bodies, |named| api.partition_numbers(call.tenant, named))
    });
    let mut outcomes: Vec<Handled> =
        bodies.iter().map(|_| Err(ApiError::answers_overloaded())).collect();
    while let members = shared.next_turn()
        && !members.is_empty()
    {
        let ended = commit_all(call, (&bodies, &members), pop_group).await;
        for (member, outcome) in members.iter().zip(ended) {
            if outcome.as_ref().is_ok_and(has_committed) {
                shared.set_committed(member.index());
            }
            if let Some(slot) = outcomes.get_mut(member.index()) {
                *slot = outcome;
            }
        }
    }
    if let Some(error) = parts::shared_error(&outcomes) {
        return Err(error.clone());
    }
    let responses: Vec<_> =
        outcomes.into_iter().map(|it| it.unwrap_or_else(ApiError::into_answer)).collect();
    let is_rejected = !responses.iter().all(has_committed);
    let json = parts::render(responses).await?;
    let mut response = error::ok_in(call.room_for_done(wide(json.as_slice().len())).await, json);
    if is_rejected {
        response.extensions_mut().insert(Rejected);
    }
    Ok(response)
}

fn has_committed(response: &Answer) -> bool {
    response.status().is_success() && response.extensions().get::<Rejected>().is_none()
}

fn is_due(outcome: &Handled) -> bool {
    outcome.as_ref().is_err_and(|error| error.status() == 429)
}

/// Transactions can be refused for the response budget that others of their batch hold. They follow when those have ended,
/// and so do the transactions behind them.
async fn commit_all(
    call: &Call<'_>,
    (bodies, members): (&[Bytes], &[RequestMember]),
    pop_group: Option<&str>,
) -> Vec<Handled> {
    let mut outcomes: Vec<Handled> =
        members.iter().map(|_| Err(ApiError::answers_overloaded())).collect();
    let mut left = outcomes.len();
    loop {
        let is_refused = &AtomicBool::new(false);
        let mut commits = Vec::with_capacity(left);
        for (member, outcome) in members.iter().zip(&mut outcomes) {
            let Some(body) = bodies.get(member.index()).filter(|_| is_due(outcome)) else {
                continue;
            };
            commits.push(Box::pin(async move {
                if !is_refused.load(Ordering::Relaxed) {
                    let call = call.part(member.index());
                    *outcome = commit(&call, (body, member.clone()), pop_group).await;
                    is_refused.fetch_or(is_due(outcome), Ordering::Relaxed);
                }
            }));
        }
        parts::in_order(commits).await;
        let before = std::mem::replace(&mut left, outcomes.iter().filter(|it| is_due(it)).count());
        if left == 0 || left == before {
            return outcomes;
        }
    }
}

async fn commit(
    call: &Call<'_>,
    (body, member): (&Bytes, RequestMember),
    pop_group: Option<&str>,
) -> Handled {
    let response = super::run_as(call, body, pop_group, Some(member))
        .await
        .map_err(ApiError::with_reason_as_code)?;
    if response.body().size_hint().lower() > FREE_BYTES {
        return Ok(response);
    }
    // The room that was reserved for the largest possible response goes to the other transactions.
    let (parts, body) = response.into_parts();
    let bytes = next::body_of(Answer::new(body)).await?;
    Ok(Answer::from_parts(parts, AnswerBody::from(Bytes::copy_from_slice(&bytes))))
}
