//! `/streams/v1`: what stream processors register, keep and commit.

mod last_read;
pub(super) mod quiet;
mod read;

use std::borrow::Cow;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::offload::offload;
use queen_api::{
    AckStatus, CycleAnswer, CycleCommit, NewMessage, PartitionRef, PushAnswer, PushStatus, Pushes,
    QueryStateQuery, QueryStateRow, RefusalKind, Registered, escaped_len,
};
use queen_http_core::ack_status;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::kafka::HiddenPartition;
use queen_http_core::routes;
use queen_http_core::shared::wide;
use queen_http_core::wire::{self, Digits, ErrorResponse, Id, Payload, TimeMicros};
use serde::Serialize;
use utoipa::ToSchema;

use self::last_read::LastRead;
use self::read::{Asked, CycleRequest};
use crate::streams::read::{RegisterRequest, StateRequest};

/// Bytes of an answer's element at most, names and values aside.
const ELEMENT_JSON_MAX: u64 = 320;
/// Bytes of a row of a query's state in an answer at most, its key and value aside.
const ROW_JSON_MAX: u64 = 80;

routes! {
    register(body).await {
        access: ReadWrite, scope: Granted, effect: Configures, retry: Safe, locality: Leader, load: Light,
    }
    state(body).await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
    cycle(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Safe, locality: Leader, load: Batch,
    }
}

/// Register a query.
///
/// `config_hash` identifies the query's definition. Registering an existing `name` with a different hash is rejected, unless `reset`
/// is true. A reset deletes all of the query's state and keeps its `query_id`.
#[utoipa::path(
    post, path = "/streams/v1/queries", tag = "streams", operation_id = "Register",
    request_body = RegisterRequest<'static>,
    responses(
        (status = 200, body = RegisterResponse, description = "The query is registered"),
        (status = 409, body = QueryConflict, description = "The query is already registered with a different `config_hash`"),
    ),
)]
async fn register(call: &Call<'_>, body: &[u8]) -> Handled {
    let query = read::registration(body)?;
    let (name, hash) = (query.name.clone(), query.config_hash.clone());
    let done = call.api()?.register(call.tenant, query, call.deadline()).await?;
    match done {
        Registered::Differs(id) => {
            let error = "config_hash mismatch: this query is registered with a different configuration; set reset to true, which \
                deletes its state, or use another name";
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

/// Get the state of a query in a partition.
///
/// A row must match all filters. `ripe_at_or_before` selects values whose `windowEnd` is an integer at or below the given time in
/// milliseconds. If the partition has more than 32 MiB of state, request a subset of its keys.
///
/// A response with rows sets a cookie, by which a later cycle without `ack` is [recognized as
/// stale](transactions.md#stream-cycles).
#[utoipa::path(
    post, path = "/streams/v1/state/get", tag = "streams", operation_id = "QueryState",
    request_body = StateRequest<'static>,
    responses(
        (status = 200, body = StateResponse<'static>, description = "The state rows, in byte order of their keys"),
        (status = 404, body = ErrorResponse, description = "The query or partition does not exist"),
    ),
)]
async fn state(call: &Call<'_>, body: &[u8]) -> Handled {
    let Asked { of, keys, prefix, ripe_until } = read::question(body)?;
    let missing = || ApiError::not_found("not found");
    let (query, partition) = of.ok_or_else(missing)?;
    let partition = call.api()?.partition_number(call.tenant, partition).ok_or_else(missing)?;
    let last_read = LastRead::of(call.headers, query, partition);
    // Before the read, so that every write that it misses is later.
    let read_at = call.api()?.applied_time();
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
    let mut answer = wire::ok_in(room, &response)?;
    match read_at.filter(|_| !rows.is_empty()) {
        Some(read_at) => last_read.set(answer.headers_mut(), read_at),
        None => last_read.clear(answer.headers_mut()),
    }
    Ok(answer)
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

/// Commit a processing cycle.
///
/// Atomically updates the query's state, pushes its output and acknowledges its input.
///
/// - `ack` applies to the batch leased by `leaseId`, not to individual messages. With `release_lease`, the whole batch is completed.
///   Without it, the first `count` messages are completed, and the rest are redelivered when the lease expires.
/// - Any `status` other than `completed`, `success`, `acked` or `ok` returns the batch to the queue.
/// - If the lease has expired, the whole cycle is rejected.
/// - A cycle without `ack` needs no lease. It is rejected while its group has leased the partition, or if a key that it deletes does
///   not exist. With the cookie of a state read, it is also rejected if such a key was written
///   after that read.
/// - An item of `push_items` with `link`, which has `offset`, `transactionId` and optionally `partitionId`,
///   [copies that message](transactions.md#links). Its own `payload` is ignored.
#[utoipa::path(
    post, path = "/streams/v1/cycle", tag = "streams", operation_id = "Cycle",
    request_body = CycleRequest<'static>,
    responses(
        (status = 200, body = CycleResponse<'static>, description = "The result. Check `success`: a rejected cycle also returns 200"),
        (status = 404, body = ErrorResponse, description = "The query or partition does not exist"),
    ),
)]
async fn cycle(call: &Call<'_>, body: &Bytes) -> Handled {
    let given = offload(body.len(), || CycleRequest::read(body))?;
    let mut items = given.outputs()?;
    queen_http_core::headers::check_items(call.header_limits, &items)?;
    for item in &mut items {
        item.producer_sub = call.sub;
    }
    let (ops, count) = (given.ops()?, given.op_count());
    let ((query, partition), api) = (given.place()?, call.api()?);
    let partition = partition.and_then(|partition| api.partition_number(call.tenant, partition));
    let (query, partition) = match (query, partition) {
        (Some(query), Some(partition)) => (query, partition),
        (None, _) => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        (_, None) => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
    };
    let own = Some(PartitionRef::Number(partition));
    let links = given.links().map(|(at, source)| Ok((at, source.resolve(call, own)?)));
    let links: Vec<_> = links.collect::<Result<_, ApiError>>()?;
    queen_http_core::link::attach(&mut items, &links);
    let cycle = given.cycle((query, partition), ops)?;
    let unknown = given
        .unknown_status()
        .map(|word| (word, AckStatus::Failed, PartitionRef::Number(partition)));
    ack_status::check_words(api, call.tenant, unknown.as_slice()).map_err(ApiError::bad_request)?;
    let output = |item: &NewMessage<'_>| {
        ELEMENT_JSON_MAX + escaped_len(item.queue) + item.transaction_id.map_or(0, escaped_len)
    };
    let room = call.mirror_room(items.iter().map(output).sum()).await?;
    let pushes = Pushes::Items(&items);
    let last_read = LastRead::of(call.headers, query, partition);
    let mut request = CycleCommit::new(call.tenant, cycle, pushes, call.request);
    if request.cycle.settle.is_none() {
        request = request.with_flush(given.group().map(str::to_owned), last_read.time());
    }
    let answer = api.commit_cycle(request, call.deadline()).await?;
    let response = match answer {
        CycleAnswer::NoQuery => return Err(ApiError::unsuccessful_missing(NO_QUERY)),
        CycleAnswer::NoPartition => return Err(ApiError::unsuccessful_missing(NO_PARTITION)),
        CycleAnswer::RolledBack(rollback) => {
            let lost_claim = rollback.reason == RefusalKind::RejectedAck && given.ends_claim();
            CycleResponse::RolledBack(CycleRolledBack {
                success: false,
                error: rollback.prefixed(),
                reason: if lost_claim { "bad_lease" } else { rollback.code() },
            })
        }
        CycleAnswer::Committed { done, pushes } => {
            HiddenPartition::of(call, Pushes::Items(&items), &[]).warn();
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
    let mut answer = wire::ok_in(room, &response)?;
    // A rejected flush keeps the cookie, so that it is rejected again if it is repeated.
    if matches!(response, CycleResponse::Committed(_)) {
        last_read.clear(answer.headers_mut());
    }
    Ok(answer)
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

const NO_QUERY: &str = "query not found: register it first";
const NO_PARTITION: &str = "partition not found";

fn pushed<'a>(item: &NewMessage<'a>, push: &PushAnswer) -> CyclePush<'a> {
    CyclePush {
        queue_name: item.queue,
        message_id: Id(push.message_id),
        transaction_id: item
            .transaction_id
            .map_or_else(|| push.message_id.to_string().into(), Cow::Borrowed),
        status: match &push.status {
            PushStatus::Queued(_) | PushStatus::Timer(_) | PushStatus::Elsewhere(..) => {
                CyclePushStatus::Created
            }
            PushStatus::Duplicate(_) | PushStatus::LeftOut => CyclePushStatus::Duplicate,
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
