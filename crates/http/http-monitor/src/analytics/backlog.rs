//! `GET /api/v1/analytics/backlog`.

use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::routes;
use queen_http_core::wire::{self, TimeSeconds};
use serde::Serialize;
use utoipa::ToSchema;

use crate::history;

routes! {
    series().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: ThisNode, load: HeavyRead,
    }
}

/// Get the backlog of the last hour.
///
/// `backlog` includes leased messages. Each node samples it for itself, so the series lacks the minutes in which the node was down.
#[utoipa::path(
    get, path = "/api/v1/analytics/backlog", tag = "analytics", operation_id = "BacklogHistory",
    params(("queue" = Option<String>, Query, description = "Filter by queue")),
    responses((status = 200, body = BacklogResponse, description = "One sample per minute, oldest first")),
)]
async fn series(call: &Call<'_>) -> Handled {
    let queue = call.query.filled("queue")?;
    let samples = history::backlog(call, queue.map(Into::into)).await?;
    let sample =
        |(minute, backlog)| BacklogSample { bucket: TimeSeconds(history::at(minute)), backlog };
    wire::ok(&BacklogResponse { series: samples.into_iter().map(sample).collect() })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct BacklogResponse {
    series: Vec<BacklogSample>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct BacklogSample {
    bucket: TimeSeconds,
    backlog: u64,
}
