//! `/api/v1/raft/*`: what the node that is asked knows of itself and of the others, leader or not.

use std::collections::BTreeMap;
use std::thread::available_parallelism;

use queen_api::{Member, MemberReport, Members};
use queen_http_core::call::Call;
use queen_http_core::error::{ApiError, Handled};
use queen_http_core::routes;
use queen_http_core::wire::{self, ErrorResponse, Null};
use queen_record::ids::Tenant;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;
use utoipa::ToSchema;

use crate::members::{is_live, known, list, millis, view_age};
use crate::reports::ReportRow;

/// The largest status response of a member.
const BLOCK_BYTES_MAX: usize = 64 << 10;
const STATUS: &str = "/api/v1/raft/status";
const LIVENESS: &str = "/api/v1/raft/liveness";

routes! {
    status(), members().await, liveness().await {
        access: ReadOnly, scope: Tenant, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
        groups: Groups::Named,
    }
}

/// Get this node's Raft status.
///
/// `state` is `leader`, `follower`, `candidate`, `learner` or `shutdown`. `reason` is present while the node's `/health` responds
/// 503, and gives the cause. Values that this version does not measure are `null`.
#[utoipa::path(
    get, path = "/api/v1/raft/status", tag = "cluster", operation_id = "RaftStatus",
    responses(
        (status = 200, body = RaftStatusResponse<'static>, description = "The node's status and the identity of its cluster"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
    ),
)]
fn status(call: &Call<'_>) -> Handled {
    let members = known(call)?;
    wire::ok(&RaftStatusResponse {
        member_status: block(call, &members),
        cluster_identity: head(&members),
        single_node: members.members.len() < 2,
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RaftStatusResponse<'a> {
    #[serde(flatten)]
    member_status: MemberStatus<'a>,
    #[serde(flatten)]
    cluster_identity: ClusterIdentity<'a>,
    single_node: bool,
}

/// Get the status of every member.
///
/// The node that receives the request queries all members in parallel, whether or not it is the leader. A member that does not
/// respond within 1.5 seconds has the `state` `unreachable`, with the cause in `error`. `matchIndex`, `heartbeatAgeMs` and
/// `lagEntries` come from the leader, and are `null` if there is none.
#[utoipa::path(
    get, path = "/api/v1/raft/members", tag = "cluster", operation_id = "RaftMembers",
    responses(
        (status = 200, body = RaftMembersResponse<'static>, description = "The members, ordered by ID"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
    ),
)]
async fn members(call: &Call<'_>) -> Handled {
    let members = known(call)?;
    let own = serde_json::to_value(block(call, &members)).and_then(serde_json::from_value);
    let mut blocks = BTreeMap::from([(members.node, own?)]);
    let mut asked = JoinSet::new();
    for member in members.members.iter().filter(|member| member.node != members.node) {
        let (peers, headers, member) = (call.peers.clone(), call.headers.clone(), member.clone());
        asked.spawn(async move {
            let told = peers.ask(&headers, &member.http, STATUS, BLOCK_BYTES_MAX).await;
            let told = told.and_then(|told| told_block(&told, &member));
            (member.node, told.unwrap_or_else(|error| unreachable(&member, &error)))
        });
    }
    while let Some(told) = asked.join_next().await {
        let (node, block) = told.map_err(|_| ApiError::panicked())?;
        blocks.insert(node, block);
    }
    add_progress(&mut blocks);
    let response = RaftMembersResponse {
        cluster_identity: head(&members),
        leader_id: members.leader,
        term: members.term,
        managed_by: call.managed_by,
        members: blocks.into_values().map(Value::Object).collect(),
    };
    call.respond(&response).await
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RaftMembersResponse<'a> {
    #[serde(flatten)]
    cluster_identity: ClusterIdentity<'a>,
    #[schema(required)]
    leader_id: Option<u64>,
    term: u64,
    /// The value of `QUEEN_MANAGED_BY`, if it is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_by: Option<&'a str>,
    /// The status reported by each member, plus `matchIndex`, `heartbeatAgeMs` and `lagEntries`. An unreachable member has `error`.
    members: Vec<Value>,
}

/// Get each member's last contact with the leader.
#[utoipa::path(
    get, path = "/api/v1/raft/liveness", tag = "cluster", operation_id = "RaftLiveness",
    params(("askLeader" = Option<bool>, Query, description = "Return the leader's view. `viewLeaderId` is null if the leader does not respond")),
    responses(
        (status = 200, body = RaftLivenessResponse<'static>, description = "The view held in memory. Values that this node does not know are null"),
        (status = 501, body = ErrorResponse, description = "`unsupported`: the node is not part of a cluster"),
    ),
)]
async fn liveness(call: &Call<'_>) -> Handled {
    let members = known(call)?;
    if call.query.boolean("askLeader")? == Some(true)
        && let Some(view) = leader_liveness(call, &members).await
    {
        return wire::ok(&view);
    }
    // Only the leader observes the others.
    wire::ok(&RaftLivenessResponse {
        engine: "raft",
        node_id: members.node,
        leader_id: members.leader,
        term: members.term,
        view_age_ms: view_age(&members),
        view_leader_id: members.leads.then_some(members.node),
        members: members
            .members
            .iter()
            .map(|member| MemberLiveness {
                node_id: member.node,
                role: role(member),
                state: state_of(&members, member),
                http: &member.http,
                raft: &member.raft,
                last_ack_ms: member.answered.map(millis),
                match_index: member.matched,
                local: member.node == members.node,
            })
            .collect(),
    })
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RaftLivenessResponse<'a> {
    engine: &'static str,
    node_id: u64,
    #[schema(required)]
    leader_id: Option<u64>,
    term: u64,
    #[schema(required)]
    view_age_ms: Option<u64>,
    #[schema(required)]
    view_leader_id: Option<u64>,
    members: Vec<MemberLiveness<'a>>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberLiveness<'a> {
    node_id: u64,
    role: MemberRole,
    #[schema(required)]
    state: Option<&'static str>,
    http: &'a str,
    raft: &'a str,
    #[schema(required)]
    last_ack_ms: Option<u64>,
    #[schema(required)]
    match_index: Option<u64>,
    local: bool,
}

/// The leader's liveness view, with this node marked as the local one. `None` if no other node responds as the leader.
async fn leader_liveness(call: &Call<'_>, members: &Members) -> Option<Value> {
    let leader = members.leader.filter(|leader| *leader != members.node)?;
    let address = &members.members.iter().find(|member| member.node == leader)?.http;
    let body = call.peers.ask(call.headers, address, LIVENESS, BLOCK_BYTES_MAX).await;
    let body = body
        .inspect_err(|error| {
            tracing::debug!("cannot get the liveness view from the leader: {error}");
        })
        .ok()?;
    let mut view: Value = serde_json::from_slice(&body).ok()?;
    if view.get("viewLeaderId")? != leader {
        return None;
    }
    *view.get_mut("nodeId")? = json!(members.node);
    for row in view.get_mut("members")?.as_array_mut()? {
        *row.get_mut("local")? = json!(row.get("nodeId")? == members.node);
    }
    Some(view)
}

fn role(member: &Member) -> MemberRole {
    if member.is_voter { MemberRole::Voter } else { MemberRole::Learner }
}

/// What a node does, in the words of these views.
fn state(members: &Members) -> &'static str {
    if members.role == "stopped" { "shutdown" } else { members.role }
}

/// The same of any member, as far as this node knows.
fn state_of(members: &Members, member: &Member) -> Option<&'static str> {
    if member.node == members.node {
        return Some(state(members));
    }
    if members.leads {
        return Some(match (is_live(members, member), member.is_voter) {
            (false, _) => "unreachable",
            (true, true) => "follower",
            (true, false) => "learner",
        });
    }
    (members.leader == Some(member.node)).then_some("leader")
}

/// The fields that every view begins with.
fn head(members: &Members) -> ClusterIdentity<'_> {
    ClusterIdentity {
        engine: "raft",
        cluster_id: &members.cluster_id,
        own_id: members.node,
        voters: list(members, true),
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterIdentity<'a> {
    engine: &'static str,
    cluster_id: &'a str,
    #[serde(rename = "self")]
    own_id: u64,
    voters: Vec<u64>,
}

/// This node's own fields, without the braces; `null` is what this version does not measure.
fn block<'a>(call: &Call<'_>, members: &'a Members) -> MemberStatus<'a> {
    let own = members.members.iter().find(|member| member.node == members.node);
    // Like the usage and the metrics, the reports are for operators.
    let node = call.node().ok().filter(|_| call.tenant == Tenant::DEFAULT);
    let reports = node.map(|api| api.monitoring.member_reports()).unwrap_or_default();
    MemberStatus {
        node_id: members.node,
        hostname: node.and(call.options.history.get()).map(|history| history.server.clone()),
        raft_addr: own.map(|own| &*own.raft),
        http_addr: own.map(|own| &*own.http),
        role: own.map_or(MemberRole::Learner, role),
        state: state(members),
        reason: call.gate.health().reason,
        local: true,
        reachable: true,
        leader_id: members.leader,
        term: members.term,
        last_log_index: members.last,
        committed_index: members.committed,
        applied_index: members.applied,
        durable_index: members.durable,
        inflight: Null,
        proposals: Null,
        log: LogSize { files: members.logs.0, bytes: members.logs.1 },
        store: StoreUsage {
            map_bytes: Null,
            used_bytes: Null,
            map_used_pct: Null,
            readers_in_use: Null,
            max_readers: Null,
        },
        version: call.options.version,
        uptime_seconds: call.options.stats.uptime().as_secs(),
        replication: members.leads.then(|| replication(members, &reports)),
        report: ReportRow::find(&reports, members.node),
        error: Null,
        host: HostUsage {
            cpu_pct: Null,
            cpu_window_seconds: Null,
            cpus: available_parallelism().ok().map(usize::from),
            rss_bytes: (call.options.resident_bytes)(),
            anon_bytes: Null,
            mem_limit_bytes: Null,
            disk: Null,
        },
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatus<'a> {
    node_id: u64,
    #[schema(required)]
    hostname: Option<String>,
    #[schema(required)]
    raft_addr: Option<&'a str>,
    #[schema(required)]
    http_addr: Option<&'a str>,
    role: MemberRole,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    local: bool,
    reachable: bool,
    #[schema(required)]
    leader_id: Option<u64>,
    term: u64,
    last_log_index: u64,
    committed_index: u64,
    applied_index: u64,
    durable_index: u64,
    inflight: Null,
    proposals: Null,
    log: LogSize,
    store: StoreUsage,
    version: &'static str,
    uptime_seconds: u64,
    #[schema(required)]
    replication: Option<Vec<Replication>>,
    error: Null,
    host: HostUsage,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<ReportRow>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LogSize {
    files: u64,
    bytes: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StoreUsage {
    map_bytes: Null,
    used_bytes: Null,
    map_used_pct: Null,
    readers_in_use: Null,
    max_readers: Null,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostUsage {
    cpu_pct: Null,
    cpu_window_seconds: Null,
    #[schema(required)]
    cpus: Option<usize>,
    rss_bytes: u64,
    anon_bytes: Null,
    mem_limit_bytes: Null,
    disk: Null,
}

/// How far the leader has brought the others.
fn replication(members: &Members, reports: &[MemberReport]) -> Vec<Replication> {
    let others = members.members.iter().filter(|member| member.node != members.node);
    others
        .map(|member| Replication {
            node_id: member.node,
            match_index: member.matched,
            heartbeat_age_ms: member.answered.map(millis),
            report: ReportRow::find(reports, member.node),
        })
        .collect()
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replication {
    node_id: u64,
    #[schema(required)]
    match_index: Option<u64>,
    #[schema(required)]
    heartbeat_age_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<ReportRow>,
}

/// What a member tells of itself.
fn told_block(told: &[u8], member: &Member) -> Result<Map<String, Value>, String> {
    let mut told: Map<String, Value> = serde_json::from_slice(told)
        .map_err(|error| format!("unexpected response from {}: {error}", member.http))?;
    if told.get("nodeId") != Some(&json!(member.node)) {
        return Err(format!("a different node is listening at {}", member.http));
    }
    for name in ["engine", "clusterId", "self", "voters", "singleNode"] {
        told.remove(name);
    }
    told.insert("local".to_owned(), json!(false));
    Ok(told)
}

fn unreachable(member: &Member, error: &str) -> Map<String, Value> {
    let mut block = Map::new();
    for (name, value) in [
        ("nodeId", json!(member.node)),
        ("role", json!(role(member))),
        ("state", json!("unreachable")),
        ("local", json!(false)),
        ("reachable", json!(false)),
        ("raftAddr", json!(member.raft)),
        ("httpAddr", json!(member.http)),
        ("hostname", Value::Null),
        ("error", json!(error)),
    ] {
        block.insert(name.to_owned(), value);
    }
    block
}

/// Adds to every block how far the leader among them has brought that member.
fn add_progress(blocks: &mut BTreeMap<u64, Map<String, Value>>) {
    let is_leader = |block: &&Map<String, Value>| block.get("state") == Some(&json!("leader"));
    let Some(leader) = blocks.values().filter(is_leader).max_by_key(|block| number(block, "term"))
    else {
        return;
    };
    let (node, last) = (number(leader, "nodeId"), number(leader, "lastLogIndex").unwrap_or(0));
    let rows = leader.get("replication").and_then(Value::as_array).cloned().unwrap_or_default();
    let mut progress: BTreeMap<u64, (Option<u64>, Value)> = rows
        .iter()
        .filter_map(Value::as_object)
        .filter_map(|row| {
            let age = row.get("heartbeatAgeMs").cloned().unwrap_or_default();
            Some((number(row, "nodeId")?, (number(row, "matchIndex"), age)))
        })
        .collect();
    progress.extend(node.map(|node| (node, (Some(last), json!(0)))));
    for (node, block) in blocks {
        let (matched, age) = progress.remove(node).unwrap_or_default();
        block.insert("matchIndex".to_owned(), json!(matched));
        block.insert("heartbeatAgeMs".to_owned(), age);
        let lag = matched.map(|matched| last.saturating_sub(matched));
        block.insert("lagEntries".to_owned(), json!(lag));
        let row = rows.iter().find(|row| row.get("nodeId") == Some(&json!(node)));
        if let Some(report) = row.and_then(|row| row.get("report")) {
            block.insert("report".to_owned(), report.clone());
        }
    }
}

fn number(block: &Map<String, Value>, name: &str) -> Option<u64> {
    block.get(name).and_then(Value::as_u64)
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum MemberRole {
    Voter,
    Learner,
}
