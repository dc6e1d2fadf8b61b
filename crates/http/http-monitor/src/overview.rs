//! `GET /api/v1/resources/namespaces`, `/tasks` and `/overview`.

use queen_api::{Label, Spread};
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::routes;
use queen_http_core::shared::{self, TotalCounts};
use queen_http_core::wire::{self, TimeMillis};
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    overview().await, namespaces().await, tasks().await {
        access: ReadOnly, scope: Granted, effect: Reads, retry: Safe, locality: AnyNode, load: HeavyRead,
    }
}

/// Get totals for all queues.
#[utoipa::path(
    get, path = "/api/v1/resources/overview", tag = "monitoring", operation_id = "Overview",
    responses((status = 200, body = OverviewResponse, description = "The totals")),
)]
async fn overview(call: &Call<'_>) -> Handled {
    let view = call.api()?.overview(call.tenant).await?;
    let counts = &view.counts;
    let unread = call.api()?.unread_by_queue(call.tenant).await?.values().sum();
    wire::ok(&OverviewResponse {
        queues: view.queues,
        partitions: view.partitions,
        namespaces: view.namespaces,
        tasks: view.tasks,
        messages: OverviewCounts { counts: shared::counts_total(counts), unread },
        lag: OverviewLag { time: spread(view.lag_seconds), offset: spread(view.lag_messages) },
        timestamp: TimeMillis(view.now),
        stats_age: view.age_seconds,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverviewResponse {
    queues: u64,
    partitions: u64,
    namespaces: u64,
    tasks: u64,
    messages: OverviewCounts,
    lag: OverviewLag,
    timestamp: TimeMillis,
    stats_age: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct OverviewCounts {
    #[serde(flatten)]
    counts: TotalCounts,
    /// The messages in the partitions that the [filters](filters.md) of all groups exclude by name.
    unread: u64,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct OverviewLag {
    time: LagSpread,
    offset: LagSpread,
}

/// Median and minimum are 0 by contract.
fn spread(spread: Spread) -> LagSpread {
    LagSpread { avg: spread.mean, median: 0, min: 0, max: spread.max }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LagSpread {
    avg: u64,
    median: u64,
    min: u64,
    max: u64,
}

/// Get totals by namespace.
#[utoipa::path(
    get, path = "/api/v1/resources/namespaces", tag = "queues", operation_id = "Namespaces",
    responses((status = 200, body = NamespacesResponse<'static>, description = "The totals")),
)]
async fn namespaces(call: &Call<'_>) -> Handled {
    let rows = call.api()?.labels(call.tenant, Label::Namespace).await?;
    let room = call.room(shared::wide(64 + rows.len() * 128)).await?;
    let response = NamespacesResponse {
        namespaces: rows
            .iter()
            .map(|row| NamespaceRow { namespace: &row.label, label_totals: label_totals(row) })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct NamespacesResponse<'a> {
    namespaces: Vec<NamespaceRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct NamespaceRow<'a> {
    namespace: &'a str,
    #[serde(flatten)]
    label_totals: LabelTotals,
}

/// Get totals by task.
#[utoipa::path(
    get, path = "/api/v1/resources/tasks", tag = "queues", operation_id = "Tasks",
    responses((status = 200, body = TasksResponse<'static>, description = "The totals")),
)]
async fn tasks(call: &Call<'_>) -> Handled {
    let rows = call.api()?.labels(call.tenant, Label::Task).await?;
    let room = call.room(shared::wide(64 + rows.len() * 128)).await?;
    let response = TasksResponse {
        tasks: rows
            .iter()
            .map(|row| TaskRow { task: &row.label, label_totals: label_totals(row) })
            .collect(),
    };
    wire::ok_in(room, &response)
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TasksResponse<'a> {
    tasks: Vec<TaskRow<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct TaskRow<'a> {
    task: &'a str,
    #[serde(flatten)]
    label_totals: LabelTotals,
}

fn label_totals(row: &queen_api::LabelSummary) -> LabelTotals {
    LabelTotals {
        queues: row.queues,
        partitions: row.partitions,
        messages: LabelCounts {
            total: row.counts.total,
            pending: row.counts.pending.saturating_sub(row.counts.processing),
        },
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LabelTotals {
    queues: u64,
    partitions: u64,
    messages: LabelCounts,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LabelCounts {
    total: u64,
    pending: u64,
}
