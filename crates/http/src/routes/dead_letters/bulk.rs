//! `POST /api/v1/dlq/replay`: replays the dead letters that match the filters of the list.

use hyper::StatusCode;
use queen_api::{Api, BulkReplay, DeadLetterQuery};

use super::{empty_filter, page_query};
use crate::app::Call;
use crate::error::{self, Answer, ApiError};
use crate::json::Json;
use crate::routes::shared::{count, wide};
use crate::warning::{clamp, quoted, warn};

/// Dead letters that one request replays.
const REPLAY_MAX: usize = 10_000;

pub(crate) async fn replay<A: Api>(call: &Call<'_, A>) -> Result<Answer, ApiError> {
    if let Some(name) = empty_filter(call) {
        return Err(ApiError::bad_request(format!("{name} must not be empty")));
    }
    let limit = clamp("max", call.query.integer("max")?.map_or(REPLAY_MAX, count), 0, REPLAY_MAX);
    if limit == 0 {
        return Err(ApiError::bad_request("max must be at least 1"));
    }
    let is_dry_run = call.query.boolean("dryRun")?.unwrap_or(false);
    let request = BulkReplay {
        filter: DeadLetterQuery { limit, ..page_query(call)? },
        is_group_only: call.query.boolean("failedGroupOnly")?.unwrap_or(false),
        is_dry_run,
    };
    let done = call.api()?.replay_matching(request, call.deadline()).await?;
    if let Some(queue) = call.query.text("queue")?
        && call.api()?.retry_policy(call.tenant, &queue).is_none()
    {
        warn(format!("queue {} does not exist", quoted(&queue)));
    }
    let mut json = Json::new();
    json.raw("{").field("success").bool(done.refusal.is_none()).field("dryRun").bool(is_dry_run);
    json.field("matched").u64(wide(done.matched)).field("replayed").u64(wide(done.replayed));
    json.field("remaining").u64(wide(done.remaining)).field("to").iso6(done.before);
    let error =
        done.refusal.map(|reason| format!("stopped after {} replayed, at {reason}", done.replayed));
    json.field("error").option(error.as_deref(), Json::string).raw("}");
    Ok(error::json(if error.is_some() { StatusCode::CONFLICT } else { StatusCode::OK }, json))
}
