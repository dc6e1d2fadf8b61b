//! `/metrics` (for people), `/metrics/prometheus`, `/status`, and the refresh that has nothing to do.

mod cluster;
mod counters;
mod help;
mod lag;
mod link;
mod queues;
mod stuck;
mod work;

use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use queen_api::Api;
use queen_history::queues::QueueCount;
use queen_http_core::call::Call;
use queen_http_core::error::{self, Handled};
use queen_http_core::{routes, wire};
use serde::Serialize;
use utoipa::ToSchema;

use crate::health::{self, NodeState};
use queues::Series;

routes! {
    json(), prometheus().await {
        access: ReadOnly, scope: Operator, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
    status() {
        access: ReadOnly, scope: Nothing, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
    refresh() {
        access: Admin, scope: Node, effect: Configures, retry: Never, locality: Leader, load: Light,
    }
}

/// Get basic counters as JSON.
#[utoipa::path(
    get, path = "/metrics", tag = "monitoring", operation_id = "Metrics",
    responses((status = 200, body = MetricsResponse, description = "The counters")),
)]
fn json(call: &Call<'_>) -> Handled {
    let stats = &call.options.stats;
    wire::ok(&MetricsResponse {
        uptime: stats.uptime().as_secs(),
        requests: MetricTotal { total: stats.requests(), rate: 0 },
        messages: MetricTotal { total: stats.messages(), rate: 0 },
        memory: ProcessMemory {
            rss: (call.options.resident_bytes)(),
            heap_total: 0,
            heap_used: 0,
            external: 0,
            array_buffers: 0,
        },
        cpu: ProcessCpu { user: 0, system: 0 },
        engine: "raft",
        raft: health::node(&call.gate.health()),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MetricsResponse {
    uptime: u64,
    requests: MetricTotal,
    messages: MetricTotal,
    memory: ProcessMemory,
    cpu: ProcessCpu,
    engine: &'static str,
    raft: NodeState,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MetricTotal {
    total: u64,
    rate: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ProcessMemory {
    rss: u64,
    heap_total: u64,
    heap_used: u64,
    external: u64,
    array_buffers: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ProcessCpu {
    user: u64,
    system: u64,
}

/// Get Prometheus metrics.
///
/// [Metrics](metrics.md) describes each series.
#[utoipa::path(
    get, path = "/metrics/prometheus", tag = "monitoring", operation_id = "Prometheus",
    responses((status = 200, content_type = "text/plain", description = "Metrics in the Prometheus text format")),
)]
async fn prometheus(call: &Call<'_>) -> Handled {
    let mut text = (call.options.prometheus)();
    let mut series = Series::default();
    let served = call.options.stats.queues.last();
    let delivered = served.iter().filter(|(.., row)| row.count(QueueCount::PopMessages) > 0);
    let lags = delivered.flat_map(|(tenant, queue, row)| {
        let mean = row.count(QueueCount::PopLagMs) / row.count(QueueCount::PopMessages);
        [("avg", mean), ("max", row.lag_most_ms)].map(|(stat, value)| {
            let labels = vec![("queue", queue.clone()), ("stat", stat.to_owned())];
            (*tenant, labels, value)
        })
    });
    series.gauge("queen_queue_pop_lag_milliseconds", lags.collect());
    let conflated = served.iter().filter(|(.., row)| row.count(QueueCount::Conflated) > 0);
    series.gauge(
        "queen_queue_conflated_per_minute",
        conflated
            .map(|(tenant, queue, row)| {
                let labels = vec![("queue", queue.clone())];
                (*tenant, labels, row.count(QueueCount::Conflated))
            })
            .collect(),
    );
    let fetched = call.options.stats.fetches.recent().into_iter();
    series.gauge(
        "queen_queue_fetch_age_seconds",
        fetched
            .map(|(tenant, queue, age)| (tenant, vec![("queue", queue)], age.as_secs()))
            .collect(),
    );
    let health = call.gate.health();
    series.single("queen_serving", u8::from(health.serving));
    let now = std::time::SystemTime::now();
    series.single(
        "queen_auth_expiring_tokens",
        call.options.auth.as_ref().map_or(0, |auth| auth.expiring_tokens(now).len()),
    );
    let uptime = call.options.stats.uptime();
    let is_public = call.options.auth.as_ref().is_some_and(|it| it.skips("/metrics/prometheus"));
    let groups = call.groups().unwrap_or_default();
    if groups.is_empty() {
        cluster::add_health(&mut series, &health, uptime);
    }
    for (group, api) in groups.iter().enumerate() {
        if let Some(placement) = call.gate.placement() {
            series.set_group(Some(group));
            series.single(
                "queen_raft_placement_pending",
                u8::from(!call.gate.state(group).is_some_and(|state| state.is_settled(placement))),
            );
        }
        add_group(&mut series, api, uptime, !is_public).await;
    }
    series.set_group(None);
    if let Some(last) = groups.iter().map(|api| api.backups.last_backup()).max() {
        series.single(
            "queen_backup_last_success_timestamp_seconds",
            last.map_or(0, |time| time.0 / 1_000_000),
        );
        series.single(
            "queen_backup_foreign",
            groups.iter().map(|api| api.backups.foreign_backups()).sum::<u64>(),
        );
    }
    text.push_str(&series.into_text());
    let text = help::with_descriptions(&text);
    Ok(error::answer(StatusCode::OK, "text/plain; version=0.0.4", Bytes::from(text)))
}

/// Adds the series of one Raft group.
async fn add_group(series: &mut Series, api: &Api, uptime: Duration, names_partitions: bool) {
    let health = api.cluster.health();
    cluster::add_health(series, &health, uptime);
    cluster::add_peers(series, api);
    link::add(series, api);
    counters::add(series, api);
    work::add_results(series, api);
    // The leader speaks for all: else everything would be counted once for each node.
    if health.role == "leader" {
        stuck::add(series, api, names_partitions);
        let letters = api.dead_letters.dead_letter_counts().into_iter();
        series.gauge(
            "queen_dlq_depth_by_queue",
            letters.map(|(tenant, queue, count)| (tenant, vec![("queue", queue)], count)).collect(),
        );
        lag::add(series, api).await;
        work::add_state(series, api).await;
    }
}

/// Check liveness.
#[utoipa::path(
    get, path = "/status", tag = "monitoring", operation_id = "Status",
    responses((status = 200, body = ProcessStatus, description = "The process is running")),
)]
fn status(_: &Call<'_>) -> Handled {
    wire::ok(&ProcessStatus { status: "ok", engine: "raft" })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ProcessStatus {
    status: &'static str,
    engine: &'static str,
}

/// Refresh statistics.
///
/// Does nothing, because statistics are always current.
#[utoipa::path(
    post, path = "/api/v1/stats/refresh", tag = "monitoring", operation_id = "RefreshStats",
    request_body = Option<serde_json::Value>,
    responses((status = 200, body = RefreshResponse, description = "Success")),
)]
fn refresh(_: &Call<'_>) -> Handled {
    wire::ok(&RefreshResponse { success: true, refreshed: false, engine: "raft" })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct RefreshResponse {
    success: bool,
    refreshed: bool,
    engine: &'static str,
}
