//! `POST /api/v1/transaction/batch`: transactions that share a request, and normally a sync.

use bytes::Bytes;
use futures_util::future::join_all;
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

use super::{Buffers, TransactionRequest, cursors, prepare};
use crate::routes::next::{self, NextPop, Rejected, StartedPop, has_succeeded};
use crate::routes::parts;
use crate::routes::schemas::TransactionResponse;
use crate::routes::step::{Part, Prepared, StartedWrite, Step};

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
    Ok(run(call, body, None).await?.0)
}

/// Commits the transactions. `next` is the pop that follows in the same request. It is returned
/// if it was submitted with some of them.
pub(in crate::routes) async fn run<'a>(
    call: &Call<'a>,
    body: &Bytes,
    next: Option<&NextPop<'a>>,
) -> Result<(Answer, Option<StartedPop<'a>>), ApiError> {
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
    let mut batch = Batch { call, bodies: &bodies, next, started: None };
    while let members = shared.next_turn()
        && !members.is_empty()
    {
        let ended = batch.commit_all(&members).await;
        for (member, outcome) in members.iter().zip(ended) {
            if has_succeeded(&outcome) {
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
    let is_rejected = !outcomes.iter().all(has_succeeded);
    let responses: Vec<_> =
        outcomes.into_iter().map(|it| it.unwrap_or_else(ApiError::into_answer)).collect();

    let json = parts::render(responses).await?;
    let mut response = error::ok_in(call.room_for_done(wide(json.as_slice().len())).await, json);
    if is_rejected {
        response.extensions_mut().insert(Rejected);
    }
    Ok((response, batch.started))
}

fn is_due(outcome: &Handled) -> bool {
    outcome.as_ref().is_err_and(|error| error.status() == 429)
}

/// The transactions of one request, and its pop.
struct Batch<'r, 'a> {
    call: &'r Call<'a>,
    bodies: &'r [Bytes],
    next: Option<&'r NextPop<'a>>,
    /// The pop, once it has been submitted.
    started: Option<StartedPop<'a>>,
}

impl Batch<'_, '_> {
    /// Returns the outcome of each member. A transaction can be refused for the response budget
    /// that others of its batch hold. It follows when those have ended, and so do those behind it.
    async fn commit_all(&mut self, members: &[RequestMember]) -> Vec<Handled> {
        let mut outcomes: Vec<Handled> =
            members.iter().map(|_| Err(ApiError::answers_overloaded())).collect();
        let mut left = outcomes.len();
        loop {
            let due = members.iter().zip(&mut outcomes).filter(|(_, outcome)| is_due(outcome));
            let (due, slots): (Vec<_>, Vec<_>) = due.unzip();
            for (slot, outcome) in slots.into_iter().zip(self.commit_some(&due).await) {
                *slot = outcome;
            }
            let before =
                std::mem::replace(&mut left, outcomes.iter().filter(|it| is_due(it)).count());
            if left == 0 || left == before {
                return outcomes;
            }
        }
    }

    /// Commits the members in one step, up to the first that finds no room for its response.
    /// Returns the outcomes of those and of that one.
    async fn commit_some(&mut self, members: &[&RequestMember]) -> Vec<Handled> {
        let call = self.call;
        let mut buffers: Vec<_> = members.iter().map(|_| Buffers::default()).collect();
        let mut step = Step::default();
        for (member, buffers) in members.iter().zip(&mut buffers) {
            let Some(body) = self.bodies.get(member.index()) else {
                unreachable!("a member is one of the bodies")
            };
            // A later one would wait for the room of those that are not submitted yet.
            let own = Call { waits_for_room: step.is_empty(), ..call.part(member.index()) };
            match prepare(&own, body, buffers, self.next.map(NextPop::group)).await {
                Ok(mut prepared) => {
                    if let Prepared::Ready(request, _) = &mut prepared {
                        request.member = Some((*member).clone());
                    }
                    step.add_transaction(prepared);
                }
                Err(error) => {
                    let is_overloaded = error.status() == 429;
                    step.add_refused(error);
                    if is_overloaded {
                        break;
                    }
                }
            }
        }
        if let Some(next) = self.next.filter(|_| self.started.is_none()) {
            step.then_pop(call, next.clone());
        }
        let parts = match step.submit(call).await {
            Ok(parts) => parts,
            Err(error) => return members.iter().map(|_| Err(error.clone())).collect(),
        };
        let mut writes = Vec::with_capacity(parts.len());
        for Part { write, pop } in parts {
            self.started = self.started.take().or(pop);
            writes.push(respond(call, write));
        }
        join_all(writes).await
    }
}

async fn respond(call: &Call<'_>, write: StartedWrite<'_>) -> Handled {
    let response = write.respond(call).await.map_err(ApiError::with_reason_as_code)?;
    if response.body().size_hint().lower() > FREE_BYTES {
        return Ok(response);
    }
    // The room that was reserved for the largest possible response goes to the other transactions.
    let (parts, body) = response.into_parts();
    let bytes = next::body_of(Answer::new(body)).await?;
    Ok(Answer::from_parts(parts, AnswerBody::from(Bytes::copy_from_slice(&bytes))))
}
