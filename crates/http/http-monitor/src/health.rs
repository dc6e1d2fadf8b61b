//! `GET /health`: from memory only; the body is there whatever the status.

use hyper::StatusCode;
use queen_api::Health;
use queen_groups::Placement;
use queen_http_admin::link::{self, LinkResponse};
use queen_http_admin::members::millis;
use queen_http_core::call::Call;
use queen_http_core::error::Handled;
use queen_http_core::{routes, wire};
use queen_model::KINDS_VERSION;
use serde::Serialize;
use utoipa::ToSchema;

routes! {
    health() {
        access: Public, scope: Nothing, effect: Reads, retry: Safe, locality: ThisNode, load: Light,
    }
}

/// Check readiness.
///
/// | field | description |
/// | --- | --- |
/// | `leader` | Whether the node knows a leader. `role` shows whether it is the leader itself. |
/// | `applied`, `commit` | Indexes of the last applied and committed log entries. |
/// | `lag` | Age of the node's state in milliseconds, once it is more than 1,000 entries behind. Above 2,000 ms the node is not ready. Both thresholds are configurable. |
/// | `quorumAckMs` | Time since the last contact with a majority of voters. Absent on a single node. |
/// | `damage` | The most recent corruption found by a log read. It is also the `reason` of a 503, unless `QUEEN_DAMAGE_ACCEPTED` names the file. |
/// | `expirySuspended` | The number of queues whose expiry is [suspended after a restore](retention.md#after-a-restore), if any. |
///
/// A leader whose entries have stopped committing returns 503, even while a majority responds to its heartbeats. So does a node
/// whose disk is blocked, and a follower that cannot connect to the leader.
#[utoipa::path(
    get, path = "/health", tag = "monitoring", operation_id = "Health",
    responses(
        (status = 200, body = HealthResponse<'static>, description = "The node is ready to serve requests"),
        (status = 503, body = HealthResponse<'static>, description = "The node is not ready. `reason` gives the cause"),
    ),
)]
fn health(call: &Call<'_>) -> Handled {
    let health = call.gate.health();
    let placement = call.gate.placement();
    let apis = call.gate.all().ok().filter(|_| placement.is_some()).unwrap_or_default();
    let each: Vec<Health> = apis.iter().map(|api| api.cluster.health()).collect();
    let suspended = call
        .gate
        .all()
        .unwrap_or_default()
        .iter()
        .map(|api| api.tenants.suspended_expiry().len())
        .sum();
    let status = if health.serving { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let response = HealthResponse {
        status: if health.serving { HealthStatus::Healthy } else { HealthStatus::Settling },
        engine: "raft",
        version: call.options.version,
        reason: health.reason.as_deref(),
        damage: health.damage.as_deref(),
        expiry_suspended: (suspended > 0).then_some(suspended),
        raft: RaftHealth {
            node_state: node(&health),
            cluster_version: health.catalogue,
            kinds: KINDS_VERSION,
            apply: if each.is_empty() {
                Applies::One(apply(&health))
            } else {
                let of_group = |(group, health)| GroupApply { group, apply: apply(health) };
                Applies::Groups(each.iter().enumerate().map(of_group).collect())
            },
            link: link::health(call),
            placement: placement.map(Placement::digest),
            groups: placement.map(|placement| groups(call, placement, &each)),
        },
    };
    wire::with_status(status, &response)
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HealthResponse<'a> {
    status: HealthStatus,
    engine: &'static str,
    version: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_suspended: Option<usize>,
    raft: RaftHealth<'a>,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum HealthStatus {
    Healthy,
    Settling,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RaftHealth<'a> {
    #[serde(flatten)]
    node_state: NodeState,
    cluster_version: u32,
    kinds: u32,
    apply: Applies<'a>,
    /// The state of the standby link, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<LinkResponse>,
    /// With several Raft groups, a digest of this node's group count and pins.
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<String>,
    /// With several Raft groups, the state of each.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<Vec<GroupHealth<'a>>>,
}

/// One object, or with several Raft groups a list.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Applies<'a> {
    One(ApplyState<'a>),
    Groups(Vec<GroupApply<'a>>),
}

#[derive(Serialize, ToSchema)]
pub(crate) struct GroupApply<'a> {
    group: usize,
    apply: ApplyState<'a>,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupHealth<'a> {
    group: usize,
    ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    #[serde(flatten)]
    node_state: NodeState,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_id: Option<u64>,
    /// Whether the group enforces exactly this node's pins.
    placed: bool,
}

fn groups<'a>(call: &Call<'_>, placement: &Placement, each: &'a [Health]) -> Vec<GroupHealth<'a>> {
    let row = |(group, health): (usize, &'a Health)| GroupHealth {
        group,
        ready: health.serving,
        reason: health.reason.as_deref(),
        node_state: node(health),
        leader_id: call.gate.group(group).ok().and_then(|api| api.cluster.members()?.leader),
        placed: call.gate.state(group).is_some_and(|state| state.is_settled(placement)),
    };
    each.iter().enumerate().map(row).collect()
}

/// The entry that stopped the node, and those that were left out.
fn apply(health: &Health) -> ApplyState<'_> {
    ApplyState {
        failure: health.refused.as_ref().map(|refused| ApplyFailure {
            class: "deterministic",
            command: &refused.command,
            digest: &refused.digest,
            effect: &refused.effect,
            error: &refused.error,
            index: refused.index.0,
            term: refused.term,
        }),
        skipped: health
            .skipped
            .iter()
            .map(|skipped| SkippedEntry {
                index: skipped.index,
                term: skipped.term,
                digest: &skipped.digest,
                at_ms: skipped.at_ms,
            })
            .collect(),
    }
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ApplyState<'a> {
    #[schema(required)]
    failure: Option<ApplyFailure<'a>>,
    skipped: Vec<SkippedEntry<'a>>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct ApplyFailure<'a> {
    class: &'static str,
    command: &'a str,
    digest: &'a str,
    effect: &'a str,
    error: &'a str,
    index: u64,
    term: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SkippedEntry<'a> {
    index: u64,
    term: u64,
    digest: &'a str,
    at_ms: i64,
}

/// The fields that `/metrics` shows too.
pub(crate) fn node(health: &Health) -> NodeState {
    NodeState {
        role: health.role,
        leader: health.has_leader,
        term: health.term,
        applied: health.applied,
        commit: health.committed,
        lag: millis(health.lag),
        quorum_ack_ms: health.is_clustered.then(|| health.quorum_ack.map(millis)),
        storage_ready: health.storage_ready,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeState {
    role: &'static str,
    leader: bool,
    term: u64,
    applied: u64,
    commit: u64,
    lag: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    quorum_ack_ms: Option<Option<u64>>,
    storage_ready: bool,
}
