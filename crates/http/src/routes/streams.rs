//! `/streams/v1`: what stream processors register, keep and commit.

pub(super) mod quiet;
mod read;

use std::borrow::Cow;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{
    Api, CycleAnswer, PushAnswer, PushBatch, PushItem, PushStatus, QueryStateQuery, QueryStateRow,
    Registered, RollbackReason, escaped_len,
};
use serde::Serialize;
use utoipa::ToSchema;

use self::read::{Asked, CycleRequest};
use crate::call::Call;
use crate::error::{Answer, ApiError};
use crate::routes::schemas::ErrorResponse;
use crate::routes::shared::wide;
use crate::routes::streams::read::{RegisterRequest, StateRequest};
use crate::wire::{self, Digits, Id, Payload, TimeMicros};

/// Bytes of an answer's element at most, names and values aside.
const ELEMENT_JSON_MAX: u64 = 320;
/// Bytes of a row of a query's state in an answer at most, its key and value aside.
const ROW_JSON_MAX: u64 = 80;

/// Registers a query of a stream processor.
///
/// `config_hash` stands for what the query does: a known `name` with another one is refused, and with `reset` it begins
/// anew and all that it keeps is removed. `query_id` stays the same.
#[utoipa::path(
    post, path = "/streams/v1/queries", tag = "streams",
    request_body = RegisterRequest<'static>,
    responses(
        (status = 200, body = RegisterResponse, description = "it is known from now on"),
        (status = 409, body = QueryConflict, description = "it is known, and did something else before"),
    ),
)]
pub(crate) async fn register<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let query = read::registration(body)?;
    let (name, hash) = (query.name.clone(), query.config_hash.clone());
    let done = call.api()?.register(call.tenant, query, call.deadline()).await?;
    match done {
        Registered::Differs(id) => {
            let error = "config_hash mismatch: the query is known and did something else before; reset it, which \
                removes all that it keeps, or give this one another name";
            wire::with_status(
                StatusCode::CONFLICT,
                &QueryConflict { success: false, query_id: Id(id), name, error },
            )
        }
        Registered::Fresh(id) | Registered::Known(id) | Registered::Reset(id) => {
            wire::ok(&RegisterResponse {
                success: true,
                query_id: Id(id),
                name,
                config_hash: hash,
                fresh: matches!(done, Registered::Fresh(_)),
                reset: matches!(done, Registered::Reset(_)),
            })
        }
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueryConflict {
    success: bool,
    query_id: Id,
    name: String,
    error: &'static str,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RegisterResponse {
    success: bool,
    query_id: Id,
    name: String,
    config_hash: String,
    fresh: bool,
    reset: bool,
}

/// Shows what a query keeps for a partition.
///
/// All conditions hold together. `ripe_at_or_before`, in milliseconds, leaves only values whose `windowEnd` is an integer
/// not above it. A query that keeps more than 32 MiB for a partition is to be asked for some of the keys.
#[utoipa::path(
    post, path = "/streams/v1/state/get", tag = "streams",
    request_body = StateRequest<'static>,
    responses(
        (status = 200, body = StateResponse<'static>, description = "in the order of the keys' bytes"),
        (status = 404, body = ErrorResponse, description = "no such query or partition"),
    ),
)]
pub(crate) async fn state<A: Api>(call: &Call<'_, A>, body: &[u8]) -> Result<Answer, ApiError> {
    let Asked { of, keys, prefix, ripe_until } = read::question(body)?;
    let missing = || ApiError::not_found("not found");
    let (query, partition) = of.ok_or_else(missing)?;
    let query = QueryStateQuery { tenant: call.tenant, query, partition, keys, prefix };
    let mut rows = call.api()?.query_state(query).await?.ok_or_else(missing)?;
    if let Some(until) = ripe_until {
        let bytes = rows.iter().map(|row| row.value.len()).sum::<usize>();
        offload(bytes, || rows.retain(|row| read::is_ripe(&row.value, until)));
    }
    let row_json =
        |row: &QueryStateRow| ROW_JSON_MAX + escaped_len(&row.key) + wide(row.value.len());
    let room = call.mirror_room(rows.iter().map(row_json).sum()).await?;
    let response = StateResponse {
        success: true,
        rows: rows
            .iter()
            .map(|row| StateRow {
                key: &row.key,
                value: Payload(&row.value),
                updated_at: TimeMicros(row.updated),
            })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StateResponse<'a> {
    success: bool,
    rows: Vec<StateRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StateRow<'a> {
    key: &'a str,
    value: Payload<'a>,
    updated_at: TimeMicros,
}

/// Commits what a query keeps, pushes and has consumed, all or nothing.
///
/// `ack` is about the batch that `leaseId` holds, not about single messages: with `release_lease` all of it is done;
/// without, the first `count` messages are, and the rest comes back when the lease ends. Any `status` but `completed`,
/// `success`, `acked`, `ok` gives the batch back. A lease that is over refuses the whole cycle. Without `ack` no lease is
/// needed, and everything that is deleted must be there: so what is flushed from a window is pushed once.
#[utoipa::path(
    post, path = "/streams/v1/cycle", tag = "streams",
    request_body = CycleRequest<'static>,
    responses(
        (status = 200, body = CycleResponse<'static>, description = "the end of the cycle; look at success"),
        (status = 404, body = ErrorResponse, description = "no such query or partition"),
    ),
)]
pub(crate) async fn cycle<A: Api>(call: &Call<'_, A>, body: &Bytes) -> Result<Answer, ApiError> {
    let given = offload(body.len(), || CycleRequest::read(body))?;
    let mut items = given.outputs()?;
    for item in &mut items {
        item.producer_sub = call.sub;
    }
    let (ops, count) = (given.ops()?, given.op_count());
    let (query, partition) = match given.place()? {
        (Some(query), Some(partition)) => (query, partition),
        (None, _) => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        (_, None) => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
    };
    let cycle = given.cycle((query, partition), ops)?;
    let output = |item: &PushItem<'_>| {
        ELEMENT_JSON_MAX + escaped_len(item.queue) + item.transaction_id.map_or(0, escaped_len)
    };
    let room = call.mirror_room(items.iter().map(output).sum()).await?;
    let (pushes, request) = (PushBatch::Items(&items), call.request);
    let answer = call.api()?.cycle(call.tenant, cycle, pushes, request, call.deadline()).await?;
    let response = match answer {
        CycleAnswer::NoQuery => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        CycleAnswer::NoPartition => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
        CycleAnswer::RolledBack(rollback) => {
            let lost_claim = rollback.reason == RollbackReason::RejectedAck && given.ends_claim();
            CycleResponse::RolledBack(CycleRolledBack {
                success: false,
                error: rollback.error,
                reason: if lost_claim { "bad_lease" } else { rollback.reason.code() },
            })
        }
        CycleAnswer::Committed { done, pushes } => {
            call.count(|stats| &stats.push_messages, pushes.len());
            CycleResponse::Committed(CycleCommitted {
                success: true,
                query_id: Id(query),
                partition_id: Digits(partition.0),
                queue_name: done.queue,
                state_ops_applied: count,
                push_results: items
                    .iter()
                    .zip(&pushes)
                    .map(|(item, push)| pushed(item, push))
                    .collect(),
                ack_result: done.settled.map(|settled| CycleAckResult {
                    success: true,
                    count: settled.count,
                    lease_released: settled.released,
                    dlq: false,
                }),
            })
        }
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CycleRolledBack {
    success: bool,
    error: String,
    reason: &'static str,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CycleCommitted<'a> {
    success: bool,
    query_id: Id,
    partition_id: Digits,
    #[serde(rename = "queueName")]
    queue_name: String,
    state_ops_applied: usize,
    push_results: Vec<CyclePush<'a>>,
    #[schema(required)]
    ack_result: Option<CycleAckResult>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CycleAckResult {
    success: bool,
    count: u64,
    lease_released: bool,
    dlq: bool,
}

const NO_QUERY: &str = "there is no such query: register it first";
const NO_PARTITION: &str = "there is no such partition";

fn pushed<'a>(item: &PushItem<'a>, push: &PushAnswer) -> CyclePush<'a> {
    CyclePush {
        queue_name: item.queue,
        message_id: Id(push.message_id),
        transaction_id: item
            .transaction_id
            .map_or_else(|| push.message_id.to_string().into(), Cow::Borrowed),
        status: match &push.status {
            PushStatus::Queued(_) => CyclePushStatus::Created,
            PushStatus::Duplicate(_) => CyclePushStatus::Duplicate,
            PushStatus::Refused(_) => CyclePushStatus::Refused,
        },
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CyclePush<'a> {
    queue_name: &'a str,
    message_id: Id,
    transaction_id: Cow<'a, str>,
    status: CyclePushStatus,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum CyclePushStatus {
    Created,
    Duplicate,
    Refused,
}

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum CycleResponse<'a> {
    Committed(CycleCommitted<'a>),
    RolledBack(CycleRolledBack),
}
