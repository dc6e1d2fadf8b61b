//! `/api/v1/system/raft/membership`: who belongs to the cluster, and changes of it.
//!
//! Both are the leader's business. A call is handed on to it like any other; only the question who the members are is
//! answered by the node that was asked when no leader can be, since that is when people ask.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::StatusCode;
use queen_api::{Member, MemberReport, Members, MembersChange, MembersError};
use queen_groups::raft_address;
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::query::Query;
use queen_http_core::read::{self, List, Object, Text};
use queen_http_core::wire::{self, ErrorResponse};
use queen_http_core::{fields, parameters, routes};
use serde::Serialize;
use utoipa::{IntoResponses, ToSchema};

use crate::reports::ReportRow;

/// Members of one call at most.
const IDS_MAX: usize = 64;
/// Bytes of a host's name at most.
const HOST_BYTES_MAX: usize = 255;
const CHANGE_DEFAULT: i64 = 30_000;
const CHANGE_MAX: i64 = 120_000;

parameters!(pub(crate) ChangeTimeout {
    "timeoutMs": i64 = "Timeout in milliseconds, 1 to 120000. Default: 30000",
});

/// How a change of the membership can fail.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "it only describes the responses")]
enum ChangeFailure {
    #[response(status = 400, description = "`bad_request`: invalid request")]
    Invalid(ErrorResponse),
    #[response(
        status = 403,
        description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"
    )]
    Forbidden(ErrorResponse),
    #[response(
        status = 409,
        description = "The change conflicts with the current membership. `code` gives the reason"
    )]
    Conflict(ErrorResponse),
    #[response(status = 501, description = "`unsupported`: the node is not part of a cluster")]
    Unsupported(ErrorResponse),
    #[response(status = 503, description = "`no_leader`, `leader_unreachable` or `retry`")]
    Unavailable(ErrorResponse),
    #[response(status = 504, description = "`timeout`: the change may still take effect")]
    Timeout(ErrorResponse),
}

routes! {
    view().await {
        access: Admin, scope: Operator, effect: Reads, retry: Safe, locality: LeaderIfAny, load: Light,
        errors: ErrorFormat::Membership, groups: Groups::All(FanOut::MemberList),
    }
    add(body).await, promote(body).await {
        access: Admin, scope: Operator, effect: Configures, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Membership, groups: Groups::All(FanOut::MemberChange), timeout: Some(limit),
    }
    set(body).await, remove(id).await {
        access: Admin, scope: Operator, effect: Destroys, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Membership, groups: Groups::All(FanOut::MemberChange), timeout: Some(limit),
    }
    transfer(body).await {
        access: Admin, scope: Operator, effect: Configures, retry: Safe, locality: Leader, load: Light,
        errors: ErrorFormat::Membership, groups: Groups::All(FanOut::LeaderTransfer), timeout: Some(limit),
    }
    compare().await {
        access: Admin, scope: Operator, effect: Configures, retry: Never, locality: Leader, load: Light,
        errors: ErrorFormat::Membership, groups: Groups::All(FanOut::MemberChange), timeout: Some(limit),
    }
}

/// Get the cluster membership.
///
/// Returns the leader's view. A follower forwards the request to the leader. If it cannot, it returns its own view: `source` is
/// `follower`, no member is `live`, and `viewAgeMs` is the time since its last contact with a leader. This indicates a lost quorum.
///
/// | field | description |
/// | --- | --- |
/// | `matched` | The last log entry that the leader knows the member has. |
/// | `lag` | The number of entries by which the member is behind. |
/// | `live` | Whether the member responded to the leader within `liveWithinMs`. |
/// | `report` | A live member's [disk, clock and snapshot](cluster.md#member-reports). |
/// | `joint` | During a change of voters, the voter sets that must all agree. Otherwise null. |
///
/// With several [Raft groups](raft-groups.md), `groups` adds each group's `status` and `body`, here and in the response to a change.
#[utoipa::path(
    get, path = "/api/v1/system/raft/membership", tag = "cluster", operation_id = "Membership",
    params(("tenant" = Option<String>, Query, description = "A tenant's UUID or name. With several Raft groups, the response adds `tenant` with its `id` and `group`")),
    responses(
        (status = 200, body = MembershipResponse<'static>, description = "The leader's view, or this node's own view"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
    ),
)]
async fn view(call: &Call<'_>) -> Handled {
    let members = known(call)?;
    let response = MembershipResponse {
        engine: "raft",
        membership: membership(&members, &call.node()?.monitoring.member_reports()),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MembershipResponse<'a> {
    engine: &'static str,
    membership: Membership<'a>,
}

/// The view, on a node that is a member of a cluster.
///
/// # Errors
/// 501 on a node alone, 503 while the node loads.
pub(super) fn known(call: &Call<'_>) -> Result<Members, ApiError> {
    call.node()?.cluster.members().ok_or_else(|| {
        let text = "this node is not part of a cluster: cluster mode requires QUEEN_RAFT_REPLICATOR=openraft";
        ApiError::not_ok(StatusCode::NOT_IMPLEMENTED, "unsupported", text)
    })
}

/// Add a learner.
///
/// A learner replicates the log but does not vote. The leader applies one membership change at a time. A change that is already in
/// effect returns 200. [Membership](cluster-membership.md) lists the error codes.
///
/// ```sh
/// curl localhost:6632/api/v1/system/raft/membership/learners -d '{"id": 3, "raft": "10.0.0.13:7400", "http": "10.0.0.13:6632"}'
/// ```
#[utoipa::path(
    post, path = "/api/v1/system/raft/membership/learners", tag = "cluster", operation_id = "AddLearner",
    params(ChangeTimeout),
    request_body = MembershipRequest<'static>,
    responses((status = 200, body = MembershipChanged<'static>, description = "The change was applied, or was already in effect"), ChangeFailure),
)]
async fn add(call: &Call<'_>, body: &[u8]) -> Handled {
    let body: MembershipRequest<'_> = read(body)?;
    let node = body.id.ok_or_else(|| bad("\"id\" is required: the ID of the node to add"))?;
    let raft = address("raft", body.raft)?;
    // Checked for the last group, so that the change cannot fail halfway for this reason.
    let last = call.groups()?.len().saturating_sub(1);
    let raft = raft_address(&raft, last).and(raft_address(&raft, call.group)).ok_or_else(|| {
        bad(format!("the port in \"raft\" is too high: group {last} needs that port plus {last}"))
    })?;
    let http = address("http", body.http)?;
    change(call, MembersChange::AddLearner { node: number(node)?, raft, http }).await
}

/// Promote learners to voters.
///
/// The request fails with `learner_behind` if a learner is more than `promoteMaxLag` entries behind, has no data or does not
/// respond. `force` skips only this check.
///
/// ```sh
/// curl localhost:6632/api/v1/system/raft/membership/promote -d '{"ids": [3]}'
/// ```
#[utoipa::path(
    post, path = "/api/v1/system/raft/membership/promote", tag = "cluster", operation_id = "Promote",
    params(ChangeTimeout, ("force" = Option<bool>, Query, description = "Same as `force` in the body")),
    request_body = MembershipRequest<'static>,
    responses((status = 200, body = MembershipChanged<'static>, description = "The change was applied, or was already in effect"), ChangeFailure),
)]
async fn promote(call: &Call<'_>, body: &[u8]) -> Handled {
    let body: MembershipRequest<'_> = read(body)?;
    let mut nodes = numbers("ids", body.ids)?;
    if let Some(id) = body.id {
        nodes.insert(number(id)?);
    }
    if nodes.is_empty() {
        return Err(bad("nothing to promote: list the learners in \"ids\""));
    }
    let force = force(call, body.force)?;
    change(call, MembersChange::Promote { nodes, force }).await
}

/// Set the voters.
///
/// Current voters that are not listed are removed from the cluster.
#[utoipa::path(
    put, path = "/api/v1/system/raft/membership/voters", tag = "cluster", operation_id = "SetVoters",
    params(ChangeTimeout, ("force" = Option<bool>, Query, description = "Same as `force` in the body")),
    request_body = MembershipRequest<'static>,
    responses((status = 200, body = MembershipChanged<'static>, description = "The change was applied, or was already in effect"), ChangeFailure),
)]
async fn set(call: &Call<'_>, body: &[u8]) -> Handled {
    let body: MembershipRequest<'_> = read(body)?;
    if body.voters.is_none() {
        return Err(bad("\"voters\" is required: the IDs of all nodes that should vote"));
    }
    let nodes = numbers("voters", body.voters)?;
    let force = force(call, body.force)?;
    change(call, MembersChange::SetVoters { nodes, force }).await
}

/// Remove a voter or learner.
#[utoipa::path(
    delete, path = "/api/v1/system/raft/membership/members/{id}", tag = "cluster", operation_id = "RemoveMember",
    params(ChangeTimeout),
    responses((status = 200, body = MembershipChanged<'static>, description = "The change was applied, or was already in effect"), ChangeFailure),
)]
async fn remove(call: &Call<'_>, id: &str) -> Handled {
    let node = id.parse().map_err(|_| {
        bad(format!(
            "invalid member ID {}: use a positive integer",
            queen_http_core::warning::quoted(id)
        ))
    })?;
    change(call, MembersChange::Remove { node: number(node)? }).await
}

/// Transfer leadership to a voter.
///
/// Responds once that node is the leader. Writes pause briefly, and the messages of ephemeral queues are lost, as in any leader change.
///
/// ```json
/// {"id":2}
/// ```
#[utoipa::path(
    post, path = "/api/v1/system/raft/transfer-leader", tag = "cluster", operation_id = "TransferLeader",
    params(ChangeTimeout),
    request_body = MembershipRequest<'static>,
    responses(
        (status = 200, body = MembershipChanged<'static>, description = "The node is the leader"),
        (status = 400, body = ErrorResponse, description = "`bad_request`"),
        (status = 409, body = ErrorResponse, description = "`not_a_voter`, `voter_behind`, `in_flight` or `leader_changed`"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: this node is not a cluster member"),
        (status = 503, body = ErrorResponse, description = "`no_leader`, `leader_unreachable` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the transfer may still complete"),
    ),
)]
async fn transfer(call: &Call<'_>, body: &[u8]) -> Handled {
    let to = read(body)?.id.ok_or_else(|| bad("\"id\" is required: the ID of the next leader"))?;
    call.node()?
        .cluster
        .transfer_leadership(number(to)?, limit(&call.query)?)
        .await
        .map_err(refused)?;
    let members = known(call)?;
    if let Some(state) = call.gate.state(call.group).filter(|_| members.node == to) {
        state.keep_leadership();
    }
    wire::ok(&MembershipChanged {
        ok: true,
        membership: membership(&members, &call.node()?.monitoring.member_reports()),
    })
}

async fn change(call: &Call<'_>, change: MembersChange) -> Handled {
    let limit = limit(&call.query)?;
    call.node()?.cluster.change_members(change, limit).await.map_err(refused)?;
    let members = known(call)?;
    wire::ok(&MembershipChanged {
        ok: true,
        membership: membership(&members, &call.node()?.monitoring.member_reports()),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct MembershipChanged<'a> {
    ok: bool,
    membership: Membership<'a>,
}

/// Compare the state of all members.
///
/// Every member computes a digest of its state at the same log entry, while it continues to serve. `ok` is true if all members
/// responded with the same digest. `digest` is null for a member that did not respond within `timeoutMs`.
///
/// A member whose state differs from the majority stops itself. Members that run different versions are not compared.
#[utoipa::path(
    post, path = "/api/v1/system/raft/digest", tag = "cluster", operation_id = "CompareMembers",
    params(ChangeTimeout),
    responses(
        (status = 200, body = DigestResponse, description = "Each member's digest at the log entry `index`"),
        (status = 403, body = ErrorResponse, description = "`forbidden`: the request specifies a tenant, or the token lacks the required role"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
        (status = 503, body = ErrorResponse, description = "`no_leader`, `leader_unreachable` or `retry`"),
        (status = 504, body = ErrorResponse, description = "`timeout`: the leader did not compute its digest in time"),
    ),
)]
async fn compare(call: &Call<'_>) -> Handled {
    let limit = limit(&call.query)?;
    let compared = call.node()?.cluster.compare_members(limit).await.map_err(refused)?;
    wire::ok(&DigestResponse {
        ok: compared.is_complete() && compared.agree(),
        index: compared.index.0,
        members: compared
            .members
            .iter()
            .map(|(node, found)| MemberDigest {
                node_id: *node,
                digest: found.as_ref().map(queen_api::Digested::text),
            })
            .collect(),
    })
}

#[derive(Serialize, ToSchema)]
pub(crate) struct DigestResponse {
    ok: bool,
    index: u64,
    members: Vec<MemberDigest>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberDigest {
    node_id: u64,
    #[schema(required)]
    digest: Option<String>,
}

/// How long a change may take.
fn limit(query: &Query<'_>) -> Result<Duration, ApiError> {
    let millis = queen_http_core::warning::clamp(
        "timeoutMs",
        query.integer("timeoutMs")?.unwrap_or(CHANGE_DEFAULT),
        1,
        CHANGE_MAX,
    );
    Ok(Duration::from_millis(millis.unsigned_abs()))
}

fn refused(error: MembersError) -> ApiError {
    let MembersError { code, text } = error;
    let status = match code {
        "bad_request" => StatusCode::BAD_REQUEST,
        "unsupported" => StatusCode::NOT_IMPLEMENTED,
        "no_leader" => StatusCode::SERVICE_UNAVAILABLE,
        "timeout" => StatusCode::GATEWAY_TIMEOUT,
        "internal" => StatusCode::INTERNAL_SERVER_ERROR,
        _ => StatusCode::CONFLICT,
    };
    ApiError::not_ok(status, code, text)
}

fn bad(text: impl Into<String>) -> ApiError {
    ApiError::not_ok(StatusCode::BAD_REQUEST, "bad_request", text)
}

fn read(body: &[u8]) -> Result<MembershipRequest<'_>, ApiError> {
    if read::is_empty(body) {
        return Ok(MembershipRequest::default());
    }
    Ok(read::body::<Object<_>>(body)?.0)
}

fn force(call: &Call<'_>, given: Option<bool>) -> Result<bool, ApiError> {
    Ok(call.query.boolean("force")?.or(given).unwrap_or(false))
}

fn number(id: u64) -> Result<u64, ApiError> {
    if id == 0 { Err(bad("invalid member ID 0: IDs start at 1")) } else { Ok(id) }
}

fn numbers(name: &str, ids: Option<List<u64, IDS_MAX>>) -> Result<BTreeSet<u64>, ApiError> {
    let Some(ids) = ids else { return Ok(BTreeSet::new()) };
    if ids.is_too_long {
        return Err(bad(format!("too many IDs in {name}: the limit is {IDS_MAX}")));
    }
    ids.items.into_iter().map(number).collect()
}

/// `host:port`, as it may stand in `QUEEN_RAFT_PEERS`.
fn address(name: &str, given: Option<Text<'_>>) -> Result<String, ApiError> {
    let given = given.map(|text| text.0.into_owned()).unwrap_or_default();
    let is_address = given.rsplit_once(':').is_some_and(|(host, port)| {
        let is_bare = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
        let is_part = |byte: u8| byte.is_ascii_graphic() && !b"/=,@?#\"\\".contains(&byte);
        let is_host = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_part);
        let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
        is_bare && is_host && is_port && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if is_address { Ok(given) } else { Err(bad(format!("\"{name}\" must be host:port"))) }
}

/// To add a learner, set `id` (or `nodeId`), `raft` and `http`. To promote, set `ids` or `id`. To set the voters, set `voters`.
#[derive(Debug, Default, ToSchema)]
pub(crate) struct MembershipRequest<'a> {
    id: Option<u64>,
    raft: Option<Text<'a>>,
    http: Option<Text<'a>>,
    #[schema(value_type = Option<Vec<u64>>)]
    ids: Option<List<u64, IDS_MAX>>,
    #[schema(value_type = Option<Vec<u64>>)]
    voters: Option<List<u64, IDS_MAX>>,
    force: Option<bool>,
}

fields!(MembershipRequest<'de>, "an object", {
    "id" | "nodeId" => id,
    "raft" => raft,
    "http" => http,
    "ids" => ids,
    "voters" => voters,
    "force" => force,
});

/// The membership as the leader knows it, or as a node without one remembers it.
fn membership<'a>(members: &'a Members, reports: &[MemberReport]) -> Membership<'a> {
    let joint = members.voters.len() > 1;
    Membership {
        node_id: members.node,
        source: if members.leads { ViewSource::Leader } else { ViewSource::Follower },
        view_age_ms: view_age(members),
        leader: members.leader,
        term: members.term,
        voters: list(members, true),
        learners: list(members, false),
        joint: joint.then(|| members.voters.clone()),
        membership_index: members.membership,
        membership_committed: members.is_committed,
        change_in_flight: members.is_changing || joint || !members.is_committed,
        last_log_index: members.last,
        committed_index: members.committed,
        live_within_ms: millis(members.live_within),
        promote_max_lag: members.promote_lag_max,
        members: members
            .members
            .iter()
            .map(|member| MemberRow {
                node_id: member.node,
                voter: member.is_voter,
                raft: &member.raft,
                http: &member.http,
                matched: member.matched,
                lag: member.matched.map(|matched| members.last.saturating_sub(matched)),
                last_ack_ms: member.answered.map(millis),
                live: is_live(members, member),
                report: ReportRow::find(reports, member.node),
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Membership<'a> {
    node_id: u64,
    source: ViewSource,
    #[schema(required)]
    view_age_ms: Option<u64>,
    #[schema(required)]
    leader: Option<u64>,
    term: u64,
    voters: Vec<u64>,
    learners: Vec<u64>,
    #[schema(required)]
    joint: Option<Vec<Vec<u64>>>,
    #[schema(required)]
    membership_index: Option<u64>,
    membership_committed: bool,
    change_in_flight: bool,
    last_log_index: u64,
    committed_index: u64,
    live_within_ms: u64,
    promote_max_lag: u64,
    members: Vec<MemberRow<'a>>,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ViewSource {
    Leader,
    Follower,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberRow<'a> {
    node_id: u64,
    voter: bool,
    raft: &'a str,
    http: &'a str,
    #[schema(required)]
    matched: Option<u64>,
    #[schema(required)]
    lag: Option<u64>,
    #[schema(required)]
    last_ack_ms: Option<u64>,
    live: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<ReportRow>,
}

/// Whether a member answered the leader lately.
pub fn is_live(members: &Members, member: &Member) -> bool {
    members.leads && member.answered.is_some_and(|age| age <= members.live_within)
}

/// How old what the node knows is, in milliseconds; none before a leader called.
pub(super) fn view_age(members: &Members) -> Option<u64> {
    if members.leads { Some(0) } else { members.heard.map(millis) }
}

pub fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn list(members: &Members, is_voter: bool) -> Vec<u64> {
    members
        .members
        .iter()
        .filter(|member| member.is_voter == is_voter)
        .map(|member| member.node)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_and_a_port() {
        let check = |text: &str, expected: bool| {
            let given = Text(text.into());
            assert_eq!(address("raft", Some(given)).is_ok(), expected, "{text}");
        };
        for good in ["h:1", "10.0.0.13:7400", "queen-2.queen:65535", "[::1]:7400"] {
            check(good, true);
        }
        for bad in ["", "h", "h:", ":7400", "h:0", "h:65536", "h:+1", "::1:7400", "a b:1", "a/b:1"]
        {
            check(bad, false);
        }
        for bad in ["1=h:1", "h:1/g:2", "h,g:1", "u@h:1", "h\n:1", "é:1", "h:1 "] {
            check(bad, false);
        }
        check(&format!("{}:1", "h".repeat(256)), false);
        assert!(address("raft", None).is_err());
    }
}
