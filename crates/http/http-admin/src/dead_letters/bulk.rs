//! `POST /api/v1/dlq/replay`: replays the dead letters that match the filters of the list.

use hyper::StatusCode;
use queen_api::{BulkReplay, BulkReplayRequest, DeadLetterQuery, Selection};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::scope::{CoveredKeys, Purpose, ScopeParameters};
use queen_http_core::shared::count;
use queen_http_core::warning::{clamp, quoted, warn};
use queen_http_core::wire::{self, ErrorResponse, TimeMicros};
use serde::Serialize;
use utoipa::ToSchema;

use super::{FilterParameters, empty_filter, page_query, scope_of};

/// Dead letters that one request replays.
const REPLAY_MAX: usize = 10_000;

routes! {
    replay().await {
        access: ReadWrite, scope: Granted, effect: Destroys, retry: Never, locality: Leader, load: Light,
    }
}

/// Replay dead letters in bulk.
///
/// Replays the dead letters that match the filters, oldest first within each partition. A message that failed in several groups
/// gets one copy for each group, and `replayed` counts its dead letters.
#[utoipa::path(
    post, path = "/api/v1/dlq/replay", tag = "dead letters", operation_id = "ReplayLetters",
    params(
        ("queue" = Option<String>, Query, description = "Queue name. Required"),
        ScopeParameters,
        FilterParameters,
        ("max" = Option<i64>, Query, description = "Maximum number of dead letters to replay. Default and maximum: 10000"),
        ("failedGroupOnly" = Option<bool>, Query, description = "Deliver each copy only to the group in which it failed. Default: true with the `recommended` preset or `compaction`, otherwise false"),
        ("fresh" = Option<bool>, Query, description = "Start each job without its [checkpoint](job-kinds.md#progress-and-checkpoints)"),
        ("dryRun" = Option<bool>, Query, description = "Count the matches without replaying them"),
    ),
    responses(
        (status = 200, body = BulkReplayResponse, description = "The counts. While `remaining` is above 0, repeat the request with the returned `to`"),
        (status = 404, body = ErrorResponse, description = "`key` is given, and the queue does not exist"),
        (status = 409, body = BulkReplayResponse, description = "The replay stopped at a dead letter that cannot be replayed"),
    ),
)]
async fn replay(call: &Call<'_>) -> Handled {
    if let Some(name) = empty_filter(call) {
        return Err(ApiError::bad_request(format!("{name} must not be empty")));
    }
    let limit = clamp("max", call.query.integer("max")?.map_or(REPLAY_MAX, count), 0, REPLAY_MAX);
    if limit == 0 {
        return Err(ApiError::bad_request("max must be at least 1"));
    }
    let is_dry_run = call.query.boolean("dryRun")?.unwrap_or(false);
    let (api, filter) = (call.api()?, DeadLetterQuery { limit, ..page_query(call)? });
    let is_group_only = call.query.boolean("failedGroupOnly")?.unwrap_or_else(|| {
        filter.queue.as_ref().is_some_and(|queue| api.replays_to_failed_group(call.tenant, queue))
    });
    let scope = scope_of(call, &filter, Purpose::Change)?;
    let dry_run = filter.queue.clone().filter(|_| is_dry_run && scope.fields().1.is_some());
    let dry_run = dry_run.map(|queue| Selection::new(call.tenant, queue, scope.clone()));
    let is_fresh = call.query.boolean("fresh")?.unwrap_or(false);
    let request =
        BulkReplayRequest::new(BulkReplay { filter, is_group_only, is_fresh, is_dry_run }, scope);
    let done = call.api()?.replay_dead_letters(request, call.deadline()).await?;
    if let Some(queue) = call.query.text("queue")?
        && call.api()?.retry_policy(call.tenant, &queue).is_none()
    {
        warn(format!("queue {} does not exist", quoted(&queue)));
    }
    let error = done
        .refusal
        .map(|reason| format!("replay stopped after {} dead letters, at {reason}", done.replayed));
    let status = if error.is_some() { StatusCode::CONFLICT } else { StatusCode::OK };
    let response = BulkReplayResponse {
        success: error.is_none(),
        dry_run: is_dry_run,
        failed_group_only: is_group_only,
        matched: done.matched,
        replayed: done.replayed,
        remaining: done.remaining,
        to: TimeMicros(done.before),
        error,
        keys: CoveredKeys::of(call, dry_run).await?,
    };
    wire::with_status(status, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BulkReplayResponse {
    success: bool,
    dry_run: bool,
    failed_group_only: bool,
    matched: usize,
    replayed: usize,
    remaining: usize,
    to: TimeMicros,
    #[schema(required)]
    error: Option<String>,
    /// Only with `key` or `partitionPrefix`.
    #[serde(flatten)]
    keys: CoveredKeys,
}
