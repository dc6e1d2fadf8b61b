//! The stream routes that find and lease partitions with open windows, and the list of queries.

use queen_api::{OVERDUE_AFTER_MS, QuietClaim, QuietStatus, StatePartitionsQuery};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::read::{self, Integer, Lenient, List, Raw, Text};
use queen_http_core::routes;
use queen_http_core::shared::{count, partition_id};
use queen_http_core::warning::clamp;
use queen_http_core::wire::{
    self, Digits, ErrorResponse, Id, PartitionNumber, TimeMicros, TimeMillis,
};
use queen_record::ids::{Micros, PartitionId, Uuid};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::NO_QUERY;
use super::read::window_end;

const CLAIM_PARTITIONS_MAX: usize = 1000;

routes! {
    claim(body).await {
        access: ReadWrite, scope: Granted, effect: Changes, retry: Never, locality: Leader, load: Light,
        leases: true,
    }
    partitions(body).await, queries().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: Light,
    }
}

/// Claim idle partitions.
///
/// Leases source partitions that the query has read to the end, so that it can close their windows. A request claims 1 to 1,000
/// partitions for 1 to 600 seconds (default: 30). The default group is `streams.<query name>`.
///
/// A cycle with `"ack":{"leaseId":...,"status":"completed","count":0,"transactionId":""}` releases its partition without
/// moving the cursor. If the lease is lost, the whole cycle is rejected with the reason `bad_lease`.
#[utoipa::path(
    post, path = "/streams/v1/claim", tag = "streams", operation_id = "Claim",
    request_body = ClaimRequest<'static>,
    responses(
        (status = 200, body = ClaimResponse<'static>, description = "The status of each partition"),
        (status = 404, body = ErrorResponse, description = "The query does not exist"),
    ),
)]
async fn claim(call: &Call<'_>, body: &[u8]) -> Handled {
    let body = read::body::<Lenient<ClaimRequest<'_>>>(body)?.0;
    let ids = body.partitions.filter(|ids| !ids.is_too_long && !ids.items.is_empty());
    let ids = ids.and_then(|ids| {
        ids.items.iter().map(|raw| partition_id(raw.0)).collect::<Option<Vec<_>>>()
    });
    let ids = ids.ok_or_else(|| {
        ApiError::bad_request("partition_ids must be an array of 1 to 1000 partition ids")
    })?;
    // No partition has the highest number, so an unknown UUID is reported as missing.
    let ids = call.api()?.partition_numbers(call.tenant, &ids).into_iter();
    let ids: Vec<_> = ids.map(|id| id.unwrap_or(PartitionId(u64::MAX))).collect();
    let lease_seconds =
        clamp("lease_seconds", body.lease_seconds.map_or(30, |seconds| seconds.0), 1, 600);
    let group = body.group.map(|group| group.0.into_owned()).filter(|group| !group.is_empty());
    let request = QuietClaim {
        tenant: call.tenant,
        query: query_id(body.query)?,
        partitions: ids.clone(),
        group,
        lease_seconds,
    };
    let claimed = call.api()?.claim_quiet(request, call.deadline()).await?.ok_or_else(no_query)?;
    let expires = claimed.now.plus_seconds(lease_seconds);
    let lease = claimed.lease;
    let receipt = call.receipt(1, move |api| api.messages.give_back(lease));
    let response = wire::ok(&ClaimResponse {
        success: true,
        lease_id: Id(claimed.lease),
        lease_seconds,
        now_ms: claimed.now.0 / 1000,
        partitions: ids
            .iter()
            .zip(&claimed.partitions)
            .map(|(id, (name, status))| ClaimResult {
                partition_id: Digits(id.0),
                partition: name.as_deref(),
                status: match status {
                    QuietStatus::Claimed => ClaimStatus::Claimed,
                    QuietStatus::Busy => ClaimStatus::Busy,
                    QuietStatus::Backlog => ClaimStatus::Backlog,
                    QuietStatus::Missing => ClaimStatus::Missing,
                },
                lease_expires_at: (*status == QuietStatus::Claimed)
                    .then_some(expires)
                    .map(TimeMicros),
            })
            .collect(),
    })?;
    Ok(queen_http_core::receipt::attach(response, receipt))
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ClaimResponse<'a> {
    success: bool,
    lease_id: Id,
    lease_seconds: i64,
    now_ms: i64,
    partitions: Vec<ClaimResult<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ClaimResult<'a> {
    partition_id: Digits,
    #[schema(required)]
    partition: Option<&'a str>,
    status: ClaimStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease_expires_at: Option<TimeMicros>,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ClaimStatus {
    Claimed,
    Busy,
    Backlog,
    Missing,
}

/// List the partitions in which a query has state.
#[utoipa::path(
    post, path = "/streams/v1/state/partitions", tag = "streams", operation_id = "StatePartitions",
    request_body = StatePartitionsRequest<'static>,
    responses(
        (status = 200, body = StatePartitionsResponse<'static>, description = "Up to `limit` partitions (default: 1,000, maximum: 10,000), ordered by ID. Pass `next` as `after` until it is null"),
        (status = 404, body = ErrorResponse, description = "The query does not exist"),
    ),
)]
async fn partitions(call: &Call<'_>, body: &[u8]) -> Handled {
    let body = read::body::<Lenient<StatePartitionsRequest<'_>>>(body)?.0;
    let api = call.api()?;
    let after = body.after.filter(|raw| raw.0 != r#""""#).map_or(Some(PartitionId(0)), |raw| {
        api.partition_number(call.tenant, partition_id(raw.0)?)
    });
    let query = StatePartitionsQuery {
        tenant: call.tenant,
        after: after.ok_or_else(|| ApiError::bad_request("after must be a partition id"))?,
        query: query_id(body.query)?,
        untouched_for_ms: clamp(
            "untouched_for_ms",
            body.untouched_for_ms.map_or(0, |age| age.0),
            0,
            i64::MAX,
        ),
        limit: count(clamp("limit", body.limit.map_or(1000, |limit| limit.0), 1, 10_000)),
    };
    call.some_room().await?;
    let page = call.api()?.state_partitions(query).await?.ok_or_else(no_query)?;
    wire::ok(&StatePartitionsResponse {
        success: true,
        partitions: page
            .rows
            .iter()
            .map(|row| StatePartitionRow {
                partition_id: Digits(row.id.0),
                partition: &row.name,
                queue: &row.queue,
                updated_at: TimeMicros(row.updated),
            })
            .collect(),
        next: page.next.map(|id| Digits(id.0)),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StatePartitionsResponse<'a> {
    success: bool,
    partitions: Vec<StatePartitionRow<'a>>,
    #[schema(required)]
    next: Option<Digits>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct StatePartitionRow<'a> {
    partition_id: Digits,
    partition: &'a str,
    queue: &'a str,
    updated_at: TimeMicros,
}

/// List queries with their open and overdue windows.
#[utoipa::path(
    get, path = "/streams/v1/queries", tag = "streams", operation_id = "Queries",
    responses((status = 200, body = QueriesResponse<'static>, description = "The queries. Only a state value with a `windowEnd` can be overdue. `exact` is false above 200,000 rows")),
)]
async fn queries(call: &Call<'_>) -> Handled {
    let queries = call.api()?.stream_queries(call.tenant, window_end).await?;
    wire::ok(&QueriesResponse {
        queries: queries
            .iter()
            .map(|query| QueryRow {
                query_id: Id(query.id),
                name: &query.name,
                source_queue: &query.source,
                sink_queue: query.sink.as_deref(),
                config_hash: &query.config_hash,
                partitions_with_state: query.partitions,
                open_windows: query.open_windows,
                overdue_windows: query.overdue_windows,
                oldest_overdue_at: query
                    .oldest_overdue_ms
                    .map(|end| Micros(end.saturating_mul(1000)))
                    .map(TimeMillis),
                exact: query.is_exact,
            })
            .collect(),
        overdue_after_ms: OVERDUE_AFTER_MS,
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueriesResponse<'a> {
    queries: Vec<QueryRow<'a>>,
    overdue_after_ms: i64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueryRow<'a> {
    query_id: Id,
    name: &'a str,
    source_queue: &'a str,
    #[schema(required)]
    sink_queue: Option<&'a str>,
    config_hash: &'a str,
    partitions_with_state: u64,
    open_windows: u64,
    overdue_windows: u64,
    #[schema(required)]
    oldest_overdue_at: Option<TimeMillis>,
    exact: bool,
}

fn no_query() -> ApiError {
    ApiError::unsuccessful_missing(NO_QUERY)
}

fn query_id(text: Option<Text<'_>>) -> Result<Uuid, ApiError> {
    Uuid::parse(&text.ok_or_else(|| ApiError::bad_request("query_id is required"))?.0)
        .ok_or_else(no_query)
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"query_id\" and \"partition_ids\"")]
pub(crate) struct ClaimRequest<'a> {
    #[serde(rename = "query_id", borrow)]
    #[schema(value_type = String)]
    query: Option<Text<'a>>,
    #[serde(rename = "partition_ids", borrow)]
    #[schema(value_type = Vec<PartitionNumber>)]
    partitions: Option<List<Raw<'a>, CLAIM_PARTITIONS_MAX>>,
    #[serde(rename = "consumer_group", borrow)]
    group: Option<Text<'a>>,
    lease_seconds: Option<Integer>,
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an object with \"query_id\"")]
pub(crate) struct StatePartitionsRequest<'a> {
    #[serde(rename = "query_id", borrow)]
    #[schema(value_type = String)]
    query: Option<Text<'a>>,
    untouched_for_ms: Option<Integer>,
    #[serde(borrow)]
    #[schema(value_type = Option<PartitionNumber>)]
    after: Option<Raw<'a>>,
    limit: Option<Integer>,
}
