//! `GET /api/v1/resources/queues/:queue/depth` and `GET /api/v1/resources/partitions`: what is left to do.

use std::borrow::Cow;
use std::ops::Not;

use queen_api::Backlog;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::group_filter::ShownFilter;
use queen_http_core::shared::{self, count};
use queen_http_core::wire::{self, ErrorResponse, Id};
use queen_http_core::{routes, truncation};
use serde::Serialize;
use utoipa::ToSchema;

const BUSY_DEFAULT: usize = 610;
const BUSY_MAX: usize = 5000;

routes! {
    depth(queue).await, busy().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get the backlog of a queue.
///
/// With `group`, returns that group's [backlog](backlog.md). It includes partitions that the group has never read, unless the group
/// only pops partitions by name. Without `group`, returns the largest backlog of any named group in each partition, and `processing`
/// counts that group's leases. The queue-mode backlog is used where no named group consumes.
#[utoipa::path(
    get, path = "/api/v1/resources/queues/{queue}/depth", tag = "queues", operation_id = "Depth",
    params(
        ("group" = Option<String>, Query, description = "Consumer group. Default: the slowest group in each partition"),
        ("limit" = Option<i64>, Query, description = "Maximum number of partitions to list, 1 to 10,000. Default: as many as fit in 16 MiB. Totals always cover all partitions"),
    ),
    responses(
        (status = 200, body = DepthResponse<'static>, description = "The backlog"),
        (status = 404, body = ErrorResponse, description = "The queue does not exist"),
    ),
)]
async fn depth(call: &Call<'_>, queue: String) -> Handled {
    let group = call.query.filled("group")?.map(Cow::into_owned);
    let most = truncation::limit(call, call.options.partitions_max)?;
    let found = call.api()?.depth(call.tenant, queue.clone(), group.clone(), most).await?;
    let Some(depth) = found else { return Err(ApiError::not_found("Queue not found")) };
    let bytes = 512 + depth.partitions.len() * 96;
    let room = call.room(shared::wide(bytes)).await?;

    // A group that takes only the newest message of a partition has one message per partition to do.
    let (pending, ready) = if depth.conflation {
        (depth.partitions_pending, depth.partitions_ready)
    } else {
        (depth.total.pending, depth.total.ready())
    };
    let api = call.api()?;
    let filter = group.as_ref().and_then(|group| api.group_filter(call.tenant, &queue, group));
    let response = DepthResponse {
        queue: &queue,
        group: group.as_deref(),
        backlog_counts: backlog(depth.total),
        partitions_pending: depth.partitions_pending,
        partitions_ready: depth.partitions_ready,
        conflation: depth.conflation,
        filter: ShownFilter::of(filter.as_deref()),
        unread: api.unread_if_readable(call.tenant, queue.clone()).await?.unwrap_or(0),
        effective_pending: pending,
        effective_ready: ready,
        partitions: depth
            .partitions
            .iter()
            .map(|(name, left)| PartitionDepth { partition: name, backlog_counts: backlog(*left) })
            .collect(),
        partitions_truncated: depth.truncated,
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DepthResponse<'a> {
    queue: &'a str,
    #[schema(required)]
    group: Option<&'a str>,
    #[serde(flatten)]
    backlog_counts: BacklogCounts,
    partitions_pending: u64,
    partitions_ready: u64,
    conflation: bool,
    #[serde(flatten)]
    filter: ShownFilter,
    /// The messages in the partitions that the [filters](filters.md) of all groups exclude by name. It needs `read` on the queue.
    unread: u64,
    effective_pending: u64,
    effective_ready: u64,
    partitions: Vec<PartitionDepth<'a>>,
    #[serde(skip_serializing_if = "Not::not")]
    partitions_truncated: bool,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct PartitionDepth<'a> {
    partition: &'a str,
    #[serde(flatten)]
    backlog_counts: BacklogCounts,
}

fn backlog(backlog: Backlog) -> BacklogCounts {
    BacklogCounts {
        pending: backlog.pending,
        processing: backlog.processing,
        ready: backlog.ready(),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct BacklogCounts {
    pending: u64,
    processing: u64,
    ready: u64,
}

/// List the partitions with the most pending messages.
#[utoipa::path(
    get, path = "/api/v1/resources/partitions", tag = "queues", operation_id = "BusyPartitions",
    params(
        ("queue" = Option<String>, Query, description = "Filter by queue"),
        ("limit" = Option<i64>, Query, description = "Maximum number of partitions"),
    ),
    responses((status = 200, body = BusyResponse<'static>, description = "Partitions, ordered by pending messages, highest first")),
)]
async fn busy(call: &Call<'_>) -> Handled {
    let queue = call.query.filled("queue")?.map(Cow::into_owned);
    let limit = call.query.integer("limit")?.map_or(BUSY_DEFAULT, count);
    let limit = queen_http_core::warning::clamp("limit", limit, 1, BUSY_MAX);
    let busy = call.api()?.busy_partitions(call.tenant, queue, limit).await?;
    let bytes = 64 + busy.rows.len() * 192;
    let room = call.room(shared::wide(bytes)).await?;
    let response = BusyResponse {
        partitions: busy
            .rows
            .iter()
            .map(|row| BusyRow {
                queue: &row.queue,
                partition: &row.partition,
                id: Id(row.uuid),
                pending: row.backlog.ready(),
                processing: row.backlog.processing,
                lag_seconds: row.lag_seconds,
            })
            .collect(),
        walked: busy.walked,
        partitions_truncated: busy.rows.len() == limit && busy.walked > shared::wide(limit),
        truncated: busy.truncated,
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BusyResponse<'a> {
    partitions: Vec<BusyRow<'a>>,
    walked: u64,
    #[serde(skip_serializing_if = "Not::not")]
    partitions_truncated: bool,
    truncated: bool,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BusyRow<'a> {
    queue: &'a str,
    partition: &'a str,
    id: Id,
    pending: u64,
    processing: u64,
    #[schema(required)]
    lag_seconds: Option<u64>,
}
