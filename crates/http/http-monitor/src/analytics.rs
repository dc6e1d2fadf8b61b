//! `GET /api/v1/analytics/…`: what nodes were like and did, and what happened to queues.

pub(crate) mod backlog;
pub(crate) mod findings;
pub(crate) mod queues;
pub(crate) mod workload;

use std::borrow::Cow;
use std::collections::BTreeMap;

use queen_history::queues::QueueRow;
use queen_history::{Count, Gauge, Level, Row};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::truncation::Gaps;
use queen_http_core::wire::{Decimal, ErrorResponse, Null, TimeSeconds};
use queen_http_core::{parameters, routes};
use serde::Serialize;
use utoipa::ToSchema;

use crate::analytics::queues::QueueDelivery;
use crate::history::{self, Period, Range, RangeParameters, Told};
use crate::status::{LoopLag, Worker, loop_lag, merged, sum, workers};

/// What rows of nodes are asked for.
async fn told(call: &Call<'_>, range: Range) -> Result<(Vec<Told>, Gaps), ApiError> {
    let server: Option<Cow<'_, str>> = call.query.filled("hostname")?;
    // A node has one worker, which is number 0.
    let has_worker = call.query.integer("workerId")?.is_none_or(|worker| worker == 0);
    let (mut told, gaps) = history::gather(call, range).await?;
    told.retain(|told| has_worker && server.as_ref().is_none_or(|server| *server == told.server));
    Ok((told, gaps))
}

parameters!(NodeParameters {
    "hostname": String = "Filter by node host name",
    "workerId": i64 = "Filter by worker. Each node has one worker, with ID 0",
});

routes! {
    system().await, worker().await {
        access: ReadOnly, scope: Operator, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get CPU, memory and log history.
///
/// Each node stores one row of metrics per minute in `local.db`. The node that receives the request collects the rows of the other nodes,
/// with a timeout of 1.5 seconds. The interval is 1, 5, 15, 60 or 360 minutes for a time range of up to an hour, 6 hours, a day, a week,
/// or longer, respectively. Values that this version does not measure are `null`.
#[utoipa::path(
    get, path = "/api/v1/analytics/system-metrics", tag = "analytics", operation_id = "SystemMetrics",
    params(RangeParameters, NodeParameters),
    responses(
        (status = 200, body = SystemMetricsResponse<'static>, description = "A time series for each node"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
    ),
)]
async fn system(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    let (told, gaps) = told(call, range).await?;
    let points = told.iter().map(|told| told.rows.len()).sum();
    let sample = |(minute, row): &(u32, Row)| SystemSample {
        timestamp: TimeSeconds(history::at(*minute)),
        sample_count: row.samples(),
        cpu_pct: crate::status::cpu_percent(
            row,
            row.count(Count::CpuUserUs) + row.count(Count::CpuSystemUs),
        ),
        metrics: metrics(row),
    };
    let response = SystemMetricsResponse {
        period: range.show(points),
        gaps,
        replica_count: told.len(),
        replicas: told
            .iter()
            .map(|node| SystemSeries {
                hostname: &node.server,
                port: node.port,
                worker_id: 0,
                time_series: node.rows.iter().map(sample).collect(),
            })
            .collect(),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SystemSample {
    timestamp: TimeSeconds,
    sample_count: u64,
    cpu_pct: Decimal,
    metrics: SystemLevels,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SystemMetricsResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    replica_count: usize,
    replicas: Vec<SystemSeries<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SystemSeries<'a> {
    hostname: &'a str,
    port: u16,
    worker_id: u64,
    time_series: Vec<SystemSample>,
}

fn metrics(row: &Row) -> SystemLevels {
    let gauge = |gauge| leaf(row.gauge(gauge), row.samples());
    // What a sample took on average: it is a sum, of which no parts are kept.
    let mean = |total: u64, samples: u64| {
        let mean = total / samples;
        leaf(Level { least: mean, most: mean, last: mean, total }, samples)
    };
    SystemLevels {
        cpu: CpuLevels {
            user_us: mean(row.count(Count::CpuUserUs), row.samples()),
            system_us: mean(row.count(Count::CpuSystemUs), row.samples()),
        },
        memory: MemoryLevels {
            rss_bytes: gauge(Gauge::ResidentBytes),
            virtual_bytes: gauge(Gauge::VirtualBytes),
        },
        disk: row.disk().map(|disk| DiskLevels {
            used_bytes: leaf(disk.used, disk.samples),
            total_bytes: mean(disk.total_bytes, 1),
        }),
        registries: ParkedLevels { response: gauge(Gauge::Parked) },
        raft: RaftLevels {
            inflight: gauge(Gauge::InFlight),
            applied_lag: gauge(Gauge::ApplyLag),
            log_bytes: gauge(Gauge::LogBytes),
            log_files: gauge(Gauge::LogFiles),
        },
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct SystemLevels {
    cpu: CpuLevels,
    memory: MemoryLevels,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<DiskLevels>,
    registries: ParkedLevels,
    raft: RaftLevels,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct CpuLevels {
    user_us: LevelSummary,
    system_us: LevelSummary,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MemoryLevels {
    rss_bytes: LevelSummary,
    virtual_bytes: LevelSummary,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DiskLevels {
    used_bytes: LevelSummary,
    total_bytes: LevelSummary,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ParkedLevels {
    response: LevelSummary,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RaftLevels {
    inflight: LevelSummary,
    applied_lag: LevelSummary,
    log_bytes: LevelSummary,
    log_files: LevelSummary,
}

fn leaf(level: Level, samples: u64) -> LevelSummary {
    LevelSummary {
        avg: Decimal::ratio(level.total, samples),
        min: level.least,
        max: level.most,
        last: level.last,
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LevelSummary {
    avg: Decimal,
    min: u64,
    max: u64,
    last: u64,
}

/// Get request and message history, summed over all nodes.
///
/// Each node stores one row of metrics per minute in `local.db`. The node that receives the request collects the rows of the other nodes,
/// with a timeout of 1.5 seconds. The interval is 1, 5, 15, 60 or 360 minutes for a time range of up to an hour, 6 hours, a day, a week,
/// or longer, respectively. Values that this version does not measure are `null`.
#[utoipa::path(
    get, path = "/api/v1/analytics/worker-metrics", tag = "analytics", operation_id = "WorkerMetrics",
    params(RangeParameters, NodeParameters),
    responses(
        (status = 200, body = WorkerMetricsResponse<'static>, description = "The time series, newest first"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
    ),
)]
async fn worker(call: &Call<'_>) -> Handled {
    let range = Range::of(call)?;
    // Both ask the other nodes.
    let (told, steps) = tokio::join!(told(call, range), queues::steps(call, range));
    let ((told, of_nodes), (steps, mut gaps)) = (told?, steps?);
    gaps.nodes.extend(of_nodes.nodes);
    let rows = merged(&told);

    let mut by_queue = BTreeMap::<&str, QueueRow>::new();
    for (queue, row) in steps.iter().flat_map(|(_, rows)| rows) {
        by_queue.entry(queue).or_default().add(row);
    }
    let counts = call.api()?.overview(call.tenant).await?.counts;
    let response = WorkerMetricsResponse {
        period: range.show(rows.len()),
        gaps,
        time_series: rows.iter().map(|(minute, row)| step(&range, &told, *minute, row)).collect(),
        workers: workers(range, &told),
        queues: by_queue.iter().filter_map(|(queue, row)| queues::delivery(queue, row)).collect(),
        summary: WorkerTotals {
            total_push_messages: sum(&rows, Count::PushMessages),
            total_pop_messages: sum(&rows, Count::PopMessages),
            total_ack_messages: sum(&rows, Count::AckMessages),
            total_push_requests: sum(&rows, Count::PushRequests),
            total_pop_requests: sum(&rows, Count::PopRequests),
            total_ack_requests: sum(&rows, Count::AckRequests),
            total_ack_failed: sum(&rows, Count::AckFailed),
            total_dlq: sum(&rows, Count::DeadLettered),
            total_db_errors: 0,
            pending_messages: counts.pending.saturating_sub(counts.processing),
        },
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerMetricsResponse<'a> {
    #[serde(flatten)]
    period: Period,
    #[serde(flatten)]
    gaps: Gaps,
    time_series: Vec<WorkerSample>,
    workers: Vec<Worker<'a>>,
    queues: Vec<QueueDelivery<'a>>,
    summary: WorkerTotals,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerTotals {
    total_push_messages: u64,
    total_pop_messages: u64,
    total_ack_messages: u64,
    total_push_requests: u64,
    total_pop_requests: u64,
    total_ack_requests: u64,
    total_ack_failed: u64,
    total_dlq: u64,
    total_db_errors: u64,
    pending_messages: u64,
}

fn step(range: &Range, told: &[Told], minute: u32, row: &Row) -> WorkerSample {
    let (rate, delivered) =
        (|count| range.node_rate(told, minute, count), row.count(Count::PopMessages));
    WorkerSample {
        timestamp: TimeSeconds(history::at(minute)),
        push_messages: row.count(Count::PushMessages),
        push_requests: row.count(Count::PushRequests),
        push_per_second: rate(Count::PushMessages),
        pop_messages: row.count(Count::PopMessages),
        pop_requests: row.count(Count::PopRequests),
        pop_per_second: rate(Count::PopMessages),
        ack_messages: row.count(Count::AckMessages),
        ack_requests: row.count(Count::AckRequests),
        ack_per_second: rate(Count::AckMessages),
        jobs_done: row.count(Count::PushRequests)
            + row.count(Count::PopRequests)
            + row.count(Count::AckRequests),
        loop_lag: loop_lag(row),
        avg_lag_ms: row.count(Count::PopLagMs) / delivered.max(1),
        max_lag_ms: row.gauge(Gauge::PopLagMs).most,
        lag_count: delivered,
        db_errors: 0,
        ack_success: row.count(Count::AckMessages).saturating_sub(row.count(Count::AckFailed)),
        ack_failed: row.count(Count::AckFailed),
        dlq_count: row.count(Count::DeadLettered),
        free_slots: Null,
        db_connections: Null,
        job_queue_size: Null,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkerSample {
    timestamp: TimeSeconds,
    push_messages: u64,
    push_requests: u64,
    push_per_second: Decimal,
    pop_messages: u64,
    pop_requests: u64,
    pop_per_second: Decimal,
    ack_messages: u64,
    ack_requests: u64,
    ack_per_second: Decimal,
    jobs_done: u64,
    #[serde(flatten)]
    loop_lag: LoopLag,
    avg_lag_ms: u64,
    max_lag_ms: u64,
    lag_count: u64,
    db_errors: u64,
    ack_success: u64,
    ack_failed: u64,
    dlq_count: u64,
    free_slots: Null,
    db_connections: Null,
    job_queue_size: Null,
}
