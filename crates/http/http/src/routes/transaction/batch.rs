//! `POST /api/v1/transaction/batch`: transactions that share a request, and normally a sync.

use bytes::Bytes;
use futures_util::future::join_all;
use hyper::body::Body;
use queen_api::offload::offload;
use queen_api::{RequestId, RequestMember};
use queen_http_core::answer::AnswerBody;
use queen_http_core::budget::FREE_BYTES;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Answer, ApiError, Handled};
use queen_http_core::json::Json;
use queen_http_core::read::{self, List, Object};
use queen_http_core::shared::wide;
use queen_http_core::wire::ErrorResponse;
use queen_http_core::{fields, routes};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::{TransactionRequest, cursors};
use crate::routes::next::{self, Rejected};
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
///   behind it. Other transactions have no order.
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
    if let Some(error) = shared_error(&outcomes) {
        return Err(error.clone());
    }
    let (mut json, mut is_rejected) = (Json::new(), false);
    json.raw("[");
    for outcome in outcomes {
        let response = outcome.unwrap_or_else(ApiError::into_answer);
        let status = response.status();
        is_rejected |= !has_committed(&response);
        json.next().raw("{").field("status").u64(status.as_u16().into());
        json.field("body").verbatim(&next::body_of(response).await?).raw("}");
    }
    json.raw("]");
    let mut response = error::ok_in(call.room_for_done(wide(json.as_slice().len())).await, json);
    if is_rejected {
        response.extensions_mut().insert(Rejected);
    }
    Ok(response)
}

fn has_committed(response: &Answer) -> bool {
    response.status().is_success() && response.extensions().get::<Rejected>().is_none()
}

/// Transactions can be refused for the response budget that others of their batch hold. They follow when those have ended.
async fn commit_all(
    call: &Call<'_>,
    (bodies, members): (&[Bytes], &[RequestMember]),
    pop_group: Option<&str>,
) -> Vec<Handled> {
    let mut outcomes: Vec<Handled> =
        members.iter().map(|_| Err(ApiError::answers_overloaded())).collect();
    let is_due = |outcome: &Handled| outcome.as_ref().is_err_and(|error| error.status() == 429);
    let mut left = outcomes.len();
    loop {
        let due = members.iter().zip(&mut outcomes).filter(|(_, outcome)| is_due(outcome));
        let commits = due.map(|(member, outcome)| async move {
            let Some(body) = bodies.get(member.index()) else { return };
            let call = call.with_request(numbered(call.request, member.index()));
            *outcome = commit(&call, (body, member.clone()), pop_group).await;
        });
        join_all(commits.collect::<Vec<_>>()).await;
        let before = std::mem::replace(&mut left, outcomes.iter().filter(|it| is_due(it)).count());
        if left == 0 || left == before {
            return outcomes;
        }
    }
}

/// A leader remembers outcomes by request ID. Each transaction needs its own, and the same one when the request is repeated.
fn numbered(mut request: RequestId, index: usize) -> RequestId {
    // The end of the ID is random.
    for (byte, change) in request.id.0.iter_mut().rev().zip(index.to_le_bytes()) {
        *byte ^= change;
    }
    request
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

/// The error that stands for the whole request, so that it is held or repeated like a single transaction.
fn shared_error(outcomes: &[Handled]) -> Option<&ApiError> {
    let mut errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let first = outcomes.first()?.as_ref().err().filter(|error| !error.is_callers());
    let kind = |error: &ApiError| (error.status(), error.is_standby());
    let is_shared = |first: &&ApiError| {
        outcomes.iter().all(|it| it.as_ref().err().map(kind) == Some(kind(first)))
    };
    errors.find(|error| error.is_unknown()).or(first.filter(is_shared))
}
