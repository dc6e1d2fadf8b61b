//! What happened to queues, step by step: traffic, lag, who waited, what was removed.

use std::collections::{BTreeMap, BTreeSet};

use queen_history::queues::{QueueCount, QueueRow};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::truncation::{self, Gaps};
use queen_http_core::wire::{Decimal, ErrorResponse, Null, TimeSeconds};
use queen_http_core::{parameters, routes};
use serde::Serialize;
use utoipa::ToSchema;

use crate::analytics::workload::{GroupBy, Labels};
use crate::history::{self, Period, QueueStep, QueuesTold, Range, RangeParameters};

/// The steps of all nodes as one, without the queues that are not asked for.
pub(super) async fn steps(
    call: &Call<'_>,
    range: Range,
) -> Result<(Vec<QueueStep>, Gaps), ApiError> {
    let (told, gaps) = told(call, range).await?;
    Ok((merged(&told), gaps))
}

fn merged(told: &[QueuesTold]) -> Vec<QueueStep> {
    let mut all: BTreeMap<u32, BTreeMap<String, QueueRow>> = BTreeMap::new();
    for (minute, rows) in told.iter().flat_map(|node| &node.steps) {
        let step = all.entry(*minute).or_default();
        for (queue, row) in rows {
            step.entry(queue.clone()).or_default().add_node(row);
        }
    }
    all.into_iter().collect()
}

async fn told(call: &Call<'_>, range: Range) -> Result<(Vec<QueuesTold>, Gaps), ApiError> {
    let queue = call.query.filled("queue")?;
    let (mut told, gaps) = history::gather_queues(call, range).await?;
    if let Some(queue) = queue {
        let steps = told.iter_mut().flat_map(|told| &mut told.steps);
        steps.for_each(|(_, rows)| rows.retain(|name, _| *name == queue));
    }
    Ok((told, gaps))
}

/// Mean and longest time from push to delivery, ms; `null` where nothing was delivered.
pub(super) fn lag(row: &QueueRow) -> DeliveryLag {
    let mean = row.count(QueueCount::PopLagMs).checked_div(row.count(QueueCount::PopMessages));
    DeliveryLag { avg_lag_ms: mean, max_lag_ms: mean.map(|_| row.lag_most_ms) }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeliveryLag {
    #[schema(required)]
    avg_lag_ms: Option<u64>,
    #[schema(required)]
    max_lag_ms: Option<u64>,
}

/// Pops that waited, on average.
pub(super) fn parked(row: &QueueRow) -> u64 {
    row.count(QueueCount::Parked) / row.count(QueueCount::Samples).max(1)
}

parameters!(pub(crate) GroupingParameters {
    "queue": String = "Filter by queue",
    "groupBy": String = "Group by `namespace`, `task` or `queue`",
    "namespace": String = "Filter by namespace. An empty value selects queues without a namespace",
    "task": String = "Filter by task. An empty value selects queues without a task",
});

routes! {
    operations().await, lags().await, parked_by_node().await, retention().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get operation counts by queue.
#[utoipa::path(
    get, path = "/api/v1/analytics/queue-ops", tag = "analytics", operation_id = "QueueOperations",
    params(RangeParameters, ("queue" = Option<String>, Query, description = "Filter by queue")),
    responses((status = 200, body = QueueOperationsResponse<'static>, description = "One row per queue and interval, oldest first")),
)]
async fn operations(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let (told, gaps) = told(call, range).await?;
    let steps = merged(&told);
    let (mut series, mut queues) = (Vec::new(), BTreeSet::new());
    for (minute, rows) in &steps {
        for (queue, row) in rows {
            queues.insert(queue.as_str());
            let rate = |count| range.queue_rate(&told, (*minute, queue), count);
            series.push(QueueSample {
                bucket: TimeSeconds(history::at(*minute)),
                queue_name: queue,
                operation_counts: counts(row),
                partition_count: Null,
                delivery_lag: lag(row),
                push_per_second: rate(QueueCount::PushMessages),
                pop_per_second: rate(QueueCount::PopMessages),
                ack_per_second: rate(QueueCount::Consumed),
                empty_per_second: rate(QueueCount::PopEmpty),
                parked_count: parked(row),
            });
        }
    }
    let response =
        QueueOperationsResponse { period: range.show(steps.len()), gaps, series, queues };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueSample<'a> {
    bucket: TimeSeconds,
    queue_name: &'a str,
    #[serde(flatten)]
    operation_counts: OperationCounts,
    partition_count: Null,
    #[serde(flatten)]
    delivery_lag: DeliveryLag,
    push_per_second: Decimal,
    pop_per_second: Decimal,
    ack_per_second: Decimal,
    empty_per_second: Decimal,
    parked_count: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct QueueOperationsResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    series: Vec<QueueSample<'a>>,
    queues: BTreeSet<&'a str>,
}

/// The counts that a queue's steps and the sums of many have in common.
pub(super) fn counts(row: &QueueRow) -> OperationCounts {
    OperationCounts {
        push_requests: row.count(QueueCount::PushRequests),
        push_messages: row.count(QueueCount::PushMessages),
        pop_messages: row.count(QueueCount::PopMessages),
        pop_empty: row.count(QueueCount::PopEmpty),
        ack_requests: row.count(QueueCount::AckRequests),
        ack_success: row.count(QueueCount::Consumed),
        ack_failed: row.count(QueueCount::AckFailed),
        transactions: row.count(QueueCount::Transactions),
        conflated: row.count(QueueCount::Conflated),
        partitions_created: row.count(QueueCount::PartitionsMade),
        partitions_deleted: row.count(QueueCount::PartitionsGone),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OperationCounts {
    push_requests: u64,
    push_messages: u64,
    pop_messages: u64,
    pop_empty: u64,
    ack_requests: u64,
    ack_success: u64,
    ack_failed: u64,
    transactions: u64,
    conflated: u64,
    partitions_created: u64,
    partitions_deleted: u64,
}

/// Get delivery lag by queue.
///
/// Delivery lag is the time between the push of a message and its delivery.
#[utoipa::path(
    get, path = "/api/v1/analytics/queue-lag", tag = "analytics", operation_id = "QueueLags",
    params(RangeParameters, ("queue" = Option<String>, Query, description = "Filter by queue")),
    responses((status = 200, body = Vec<QueueLagSample<'static>>, description = "One row per queue and interval with deliveries, newest first. A truncated list has the header `Queen-Truncated: true`")),
)]
async fn lags(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let (steps, gaps) = steps(call, range).await?;
    let mut series = Vec::new();
    for (minute, rows) in steps.iter().rev() {
        for delivery in rows.iter().filter_map(|(queue, row)| delivery(queue, row)) {
            series.push(QueueLagSample {
                delivery,
                bucket_minutes: range.width,
                bucket_time: TimeSeconds(history::at(*minute)),
            });
        }
    }
    Ok(truncation::with_header(
        call.respond(&series).await?,
        gaps.truncated || !gaps.nodes.is_empty(),
    ))
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueLagSample<'a> {
    #[serde(flatten)]
    delivery: QueueDelivery<'a>,
    bucket_minutes: u32,
    bucket_time: TimeSeconds,
}

/// Count waiting pops by node.
#[utoipa::path(
    get, path = "/api/v1/analytics/queue-parked-replicas", tag = "analytics", operation_id = "QueueParked",
    params(RangeParameters, ("queue" = Option<String>, Query, description = "Filter by queue")),
    responses((status = 200, body = ParkedResponse<'static>, description = "The intervals in which at least one pop was waiting")),
)]
async fn parked_by_node(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let (told, gaps) = told(call, range).await?;
    let mut series = Vec::new();
    for QueuesTold { server, steps, .. } in &told {
        for (minute, rows) in steps {
            for (queue, row) in rows.iter().filter(|(_, row)| row.count(QueueCount::Parked) > 0) {
                series.push(ParkedSample {
                    bucket: TimeSeconds(history::at(*minute)),
                    queue_name: queue,
                    hostname: server,
                    worker_id: 0,
                    parked_count: parked(row),
                });
            }
        }
    }
    let response = ParkedResponse {
        period: range.show(told.iter().map(|told| told.steps.len()).max().unwrap_or(0)),
        gaps,
        series,
        replicas: told
            .iter()
            .map(|told| Replica { hostname: &told.server, worker_id: 0 })
            .collect(),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ParkedSample<'a> {
    bucket: TimeSeconds,
    queue_name: &'a str,
    hostname: &'a str,
    worker_id: u64,
    parked_count: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ParkedResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    series: Vec<ParkedSample<'a>>,
    replicas: Vec<Replica<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replica<'a> {
    hostname: &'a str,
    worker_id: u64,
}

/// Count removed messages by cause.
#[utoipa::path(
    get, path = "/api/v1/analytics/retention", tag = "analytics", operation_id = "Removals",
    params(RangeParameters, GroupingParameters),
    responses(
        (status = 200, body = RetentionResponse<'static>, description = "The counts. `rows` is present only with `groupBy`"),
        (status = 400, body = ErrorResponse, description = "A parameter is missing or invalid"),
    ),
)]
async fn retention(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let group_by = GroupBy::asked(call)?;
    let labels = Labels::of(call, false).await?;
    let (mut steps, gaps) = steps(call, range).await?;
    for (_, rows) in &mut steps {
        rows.retain(|queue, _| labels.keeps(queue));
    }
    let mut series = Vec::new();
    let (mut all, mut by_queue) = (QueueRow::default(), BTreeMap::<&str, QueueRow>::new());
    for (minute, rows) in &steps {
        let mut step = QueueRow::default();
        for (queue, row) in rows.iter().filter(|(_, row)| row.count(QueueCount::Removals) > 0) {
            step.add(row);
            by_queue.entry(queue).or_default().add(row);
        }
        series.push(RetentionSample {
            bucket: TimeSeconds(history::at(*minute)),
            removal_counts: removed(&step),
        });
        all.add(&step);
    }
    let rows = group_by.map(|group_by| {
        let mut groups: BTreeMap<&str, (u64, QueueRow)> = BTreeMap::new();
        for (queue, row) in &by_queue {
            let (queues, sum) = groups.entry(labels.key(group_by, queue)).or_default();
            *queues += 1;
            sum.add(row);
        }
        groups
            .into_iter()
            .map(|(key, (queues, sum))| RetentionGroup { key, queues, totals: removed(&sum) })
            .collect()
    });
    let response = RetentionResponse {
        period: range.show(steps.len()),
        gaps,
        series,
        totals: removed(&all),
        rows,
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RetentionGroup<'a> {
    key: &'a str,
    queues: u64,
    totals: RemovalCounts,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RetentionResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    series: Vec<RetentionSample>,
    totals: RemovalCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    rows: Option<Vec<RetentionGroup<'a>>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RetentionSample {
    bucket: TimeSeconds,
    #[serde(flatten)]
    removal_counts: RemovalCounts,
}

fn removed(row: &QueueRow) -> RemovalCounts {
    let counts = [QueueCount::Expired, QueueCount::Completed, QueueCount::Evicted];
    let [aged, completed, evicted] = counts.map(|count| row.count(count));
    RemovalCounts {
        retention_msgs: aged,
        completed_retention_msgs: completed,
        eviction_msgs: evicted,
        total_msgs: aged + completed + evicted,
        event_count: row.count(QueueCount::Removals),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RemovalCounts {
    retention_msgs: u64,
    completed_retention_msgs: u64,
    eviction_msgs: u64,
    total_msgs: u64,
    event_count: u64,
}

/// `None` if the queue delivered nothing.
pub(super) fn delivery<'a>(queue: &'a str, row: &QueueRow) -> Option<QueueDelivery<'a>> {
    let pop_count = row.count(QueueCount::PopMessages);
    (pop_count > 0).then(|| QueueDelivery { queue_name: queue, pop_count, delivery_lag: lag(row) })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueDelivery<'a> {
    queue_name: &'a str,
    pop_count: u64,
    #[serde(flatten)]
    delivery_lag: DeliveryLag,
}
