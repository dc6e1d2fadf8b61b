//! `/api/v1/system/link`: the link to a standby or source cluster, promotion, demotion and fencing.
//!
//! The broker reaches the leader of each Raft group itself, so these requests are never forwarded over HTTP.

mod token;
mod view;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::StatusCode;
use hyper::header::{HeaderValue, RETRY_AFTER};
use queen_api::{Api, ClusterRole, LinkChange, LinkError, LinkStatus};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{routes, warning};
use queen_record::ids::Tenant;
use serde::Serialize;

use token::PromoteClusterRequest;
pub use view::LinkResponse;
use view::{LinkFailure, LinkView, Outcome};

use crate::members::ChangeTimeout;

const STATUS_TIMEOUT_MS: i64 = 5_000;
const CHANGE_TIMEOUT_MS: i64 = 30_000;
const TIMEOUT_MS_MAX: i64 = 120_000;

/// The broker refuses a demotion unless a standby reported this recently.
const READER_IDLE_MS_MAX: u64 = 10_000;

routes! {
    status().await {
        access: Admin, scope: Node, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
    promote(body).await, demote().await, fence().await, unfence().await, forget().await {
        access: Admin, scope: Node, effect: Destroys, retry: Never, locality: ThisNode, load: Light,
    }
}

/// Get the status of the standby link.
///
/// Returns this node's view. On a standby only the leader copies entries, so the other nodes report the follower state `idle` and
/// no lag. [Standby cluster](standby.md) describes the fields.
///
/// With several Raft groups, `groups` has the status of each, and `role` is `mixed` if their roles differ.
#[utoipa::path(
    get, path = "/api/v1/system/link", tag = "cluster", operation_id = "Link",
    params(
        ("leader" = Option<bool>, Query, description = "Return the leader's view, which has the lag"),
        ("timeoutMs" = Option<i64>, Query, description = "Time to wait for the leader in milliseconds, 1 to 120000. Default: 5000"),
    ),
    responses(
        (status = 200, body = LinkResponse, description = "The status"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the leader did not respond in time"),
    ),
)]
async fn status(call: &Call<'_>) -> Handled {
    let groups = groups(call)?;
    let limit = limit(call, STATUS_TIMEOUT_MS)?;
    let of_leader = call.query.boolean("leader")?.unwrap_or(false);
    let outcomes = groups.iter().map(|api| async move {
        let status = if of_leader {
            api.standby.leader_link_status(limit).await?
        } else {
            api.standby.link_status()
        };
        Ok(LinkView::of(status))
    });
    respond(join_all(outcomes).await)
}

/// Promote a standby cluster.
///
/// The cluster stops copying and accepts writes. Any node takes the request, and repeating it changes nothing.
///
/// - With the `token` of the source's demotion, the standby first waits for every entry of the source, so nothing is lost.
/// - **Without a token, writes that the standby has not copied are lost**. The source fences itself once either cluster
///   reaches the other.
/// - On a demoted cluster, a request without a token aborts the switchover.
///
/// ```json
/// {"token":"5f3a9c01.1204.3.1767225600000000.9be1"}
/// ```
#[utoipa::path(
    post, path = "/api/v1/system/link/promote", tag = "cluster", operation_id = "PromoteCluster",
    params(ChangeTimeout),
    request_body = Option<PromoteClusterRequest>,
    responses(
        (status = 200, body = LinkResponse, description = "The leader accepts writes, and this node has applied the promotion"),
        (status = 400, body = ErrorResponse, description = "`bad_token`, or an unknown field or parameter. Nothing was changed"),
        (status = 409, body = ErrorResponse, description = "`not_standby`; `fenced`; or `behind`: the token's entries did not arrive in time"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the promotion may still complete"),
    ),
)]
async fn promote(call: &Call<'_>, body: &[u8]) -> Handled {
    let groups = groups(call)?;
    let limit = limit(call, CHANGE_TIMEOUT_MS)?;
    let tokens = token::read(body, groups.len())?;
    let outcomes = groups.iter().zip(tokens).map(|(api, token)| async move {
        api.standby.promote_cluster(token, limit).await?;
        Ok(LinkView::of(api.standby.link_status()))
    });
    respond(join_all(outcomes).await)
}

/// Demote a cluster for a switchover.
///
/// The cluster refuses writes from now on. Promote its standby with the `token` of the response; this cluster then follows the
/// promoted one. Any node takes the request, and repeating it returns the same token. A fenced cluster is already demoted.
#[utoipa::path(
    post, path = "/api/v1/system/link/demote", tag = "cluster", operation_id = "DemoteCluster",
    params(ChangeTimeout),
    responses(
        (status = 200, body = LinkResponse, description = "The status, with `token`"),
        (status = 409, body = ErrorResponse, description = "`no_standby`: no standby reported in the last 10 seconds; `already_standby`; or `upgrading`"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the demotion may still complete"),
    ),
)]
async fn demote(call: &Call<'_>) -> Handled {
    let groups = groups(call)?;
    let limit = limit(call, CHANGE_TIMEOUT_MS)?;
    if groups.len() > 1 {
        // A group that would refuse must not leave the others demoted.
        let checks = join_all(groups.iter().map(|api| demotable(api, limit))).await;
        if checks.iter().any(Result::is_err) {
            return respond(checks);
        }
    }
    let outcomes = groups.iter().map(|api| async move {
        let token = api.standby.demote_cluster(limit).await?;
        // This node may not have applied the demotion yet.
        let mut status = api.standby.link_status();
        status.role = ClusterRole::Demoted;
        Ok(LinkView::of(status).with_token(Some(token.to_string())))
    });
    respond(join_all(outcomes).await)
}

/// Fence a cluster.
///
/// The cluster refuses writes from now on, whether or not a standby is reading. Use it on a former source that cannot reach its
/// promoted standby. Any node takes the request. It changes nothing on a standby, or on a cluster that is demoted or fenced.
#[utoipa::path(
    post, path = "/api/v1/system/link/fence", tag = "cluster", operation_id = "FenceCluster",
    params(ChangeTimeout),
    responses(
        (status = 200, body = LinkResponse, description = "The cluster accepts no writes"),
        (status = 409, body = ErrorResponse, description = "`not_standby`: the node is not part of a cluster; or `upgrading`"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the change may still complete"),
    ),
)]
async fn fence(call: &Call<'_>) -> Handled {
    respond(change(call, &LinkChange::Fence).await?)
}

/// Lift the fence of a cluster.
///
/// The cluster is promoted and accepts writes. **If the other cluster accepts writes too, it fences itself**, and the writes that only
/// it has are not copied. Any node takes the request, and repeating it changes nothing.
#[utoipa::path(
    post, path = "/api/v1/system/link/unfence", tag = "cluster", operation_id = "UnfenceCluster",
    params(ChangeTimeout),
    responses(
        (status = 200, body = LinkResponse, description = "The cluster accepts writes"),
        (status = 409, body = ErrorResponse, description = "`already_standby`, `not_standby` or `upgrading`"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the change may still complete"),
    ),
)]
async fn unfence(call: &Call<'_>) -> Handled {
    respond(change(call, &LinkChange::Unfence).await?)
}

/// Remove a standby from the list of its source.
///
/// The source no longer reports the standby or keeps its log for it, and erasures no longer wait
/// for it. A standby that still runs is listed again with its next report.
#[utoipa::path(
    post, path = "/api/v1/system/link/forget", tag = "cluster", operation_id = "ForgetStandby",
    params(("name" = String, Query, description = "The standby's name in `readers`, or in `waitingFor` of an erasure"), ChangeTimeout),
    responses(
        (status = 200, body = LinkResponse, description = "The status"),
        (status = 400, body = ErrorResponse, description = "`name` is missing"),
        (status = 409, body = ErrorResponse, description = "`unknown_standby`, `not_standby` or `upgrading`"),
        (status = 503, body = ErrorResponse, description = "`no_leader` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the change may still complete"),
    ),
)]
async fn forget(call: &Call<'_>) -> Handled {
    let name = call.query.filled("name")?;
    let name = name.ok_or_else(|| {
        ApiError::bad_request("name is required: see `readers` in the link's status")
    })?;
    let mut outcomes = change(call, &LinkChange::Forget(name.into_owned())).await?;
    // A standby without QUEEN_LINK_NAME has another name in each Raft group.
    if outcomes.iter().any(Result::is_ok) {
        for (outcome, api) in outcomes.iter_mut().zip(groups(call)?) {
            if outcome.as_ref().is_err_and(|error| error.code == "unknown_standby") {
                *outcome = Ok(LinkView::of(api.standby.link_status()));
            }
        }
    }
    respond(outcomes)
}

async fn change(call: &Call<'_>, change: &LinkChange) -> Result<Vec<Outcome>, ApiError> {
    let (groups, limit) = (groups(call)?, limit(call, CHANGE_TIMEOUT_MS)?);
    let outcomes = groups.iter().map(|api| async move {
        api.standby.change_link(change.clone(), limit).await?;
        Ok(LinkView::of(api.standby.link_status()))
    });
    Ok(join_all(outcomes).await)
}

/// `raft.link` of `/health`. That route is public, so the demotion token is left out.
pub fn health(call: &Call<'_>) -> Option<LinkResponse> {
    let statuses: Vec<_> =
        call.gate.all().ok()?.iter().map(|api| api.standby.link_status()).collect();
    statuses.iter().any(LinkStatus::is_linked).then(|| {
        let view = |status| Ok(LinkView::of(status).with_token(None));
        LinkResponse::of(statuses.into_iter().map(view).collect())
    })
}

async fn demotable(api: &Api, limit: Duration) -> Outcome {
    let status = api.standby.leader_link_status(limit).await?;
    let is_read = status
        .readers
        .iter()
        .any(|reader| reader.idle_ms <= READER_IDLE_MS_MAX && reader.missing.is_none());
    if !is_read && matches!(status.role, ClusterRole::Primary | ClusterRole::Promoted) {
        let text = "no standby has read this Raft group in the last 10 seconds: nothing was changed; if the standby was promoted, run `queen standby fence`";
        return Err(LinkError::new("no_standby", text));
    }
    Ok(LinkView::of(status))
}

fn groups<'a>(call: &'a Call<'_>) -> Result<&'a [Arc<Api>], ApiError> {
    if call.tenant != Tenant::DEFAULT {
        let text = "this route is for operators: send the request without x-queen-tenant";
        return Err(ApiError::not_ok(StatusCode::FORBIDDEN, "forbidden", text));
    }
    call.groups()
}

fn limit(call: &Call<'_>, default_ms: i64) -> Result<Duration, ApiError> {
    let millis = call.query.integer("timeoutMs")?.unwrap_or(default_ms);
    Ok(Duration::from_millis(warning::clamp("timeoutMs", millis, 1, TIMEOUT_MS_MAX).unsigned_abs()))
}

/// A response in which at least one group failed. The first failure is repeated at the top.
#[derive(Serialize)]
struct Failed {
    ok: bool,
    code: String,
    error: String,
    #[serde(flatten)]
    groups: Option<LinkResponse>,
}

fn respond(outcomes: Vec<Outcome>) -> Handled {
    let Some(first) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()).cloned() else {
        return wire::ok(&LinkResponse::of(outcomes));
    };
    let status = LinkFailure::status_of(&first);
    let groups = (outcomes.len() > 1).then(|| LinkResponse::of(outcomes));
    let body = Failed { ok: false, code: first.code, error: first.text, groups };
    let mut answer = wire::with_status(status, &body)?;
    if status == StatusCode::SERVICE_UNAVAILABLE {
        answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
    }
    Ok(answer)
}
