//! The link's status as JSON.

use hyper::StatusCode;
use queen_api::{ClusterRole, FollowerStatus, LinkError, LinkStatus, OtherCluster};
use serde::Serialize;
use utoipa::ToSchema;

use super::token::SEPARATOR;

/// The result of a request in one Raft group.
pub(super) type Outcome = Result<LinkView, LinkError>;

#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum LinkResponse {
    One(Box<LinkView>),
    Several(LinkGroups),
}

impl LinkResponse {
    pub(super) fn of(outcomes: Vec<Outcome>) -> Self {
        let outcomes = match <[Outcome; 1]>::try_from(outcomes) {
            Ok([Ok(view)]) => return Self::One(Box::new(view)),
            Ok(failed) => failed.into(),
            Err(several) => several,
        };
        // A group that was added to a promoted cluster is a primary.
        let common = |one, other| match (one, other) {
            _ if one == other => one,
            ("promoted", "primary") | ("primary", "promoted") => "promoted",
            _ => "mixed",
        };
        let role = outcomes.iter().flatten().map(|view| view.role).reduce(common);
        let tokens: Option<Vec<&str>> =
            outcomes.iter().map(|outcome| outcome.as_ref().ok()?.token.as_deref()).collect();
        let token = tokens.map(|tokens| tokens.join(SEPARATOR));
        let groups = outcomes.into_iter().enumerate().map(|(group, outcome)| {
            // A group's own token is of no use without the others.
            let view = outcome.as_ref().ok().cloned().map(|view| view.with_token(None));
            LinkGroup { group, view, failure: outcome.err().map(LinkFailure::of) }
        });
        Self::Several(LinkGroups { role, token, groups: groups.collect() })
    }
}

/// The status of a cluster with several Raft groups.
#[derive(Serialize, ToSchema)]
pub struct LinkGroups {
    /// The role of all groups, or `mixed`. Absent if every group failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<&'static str>,
    /// The token for the standby's promotion, once every group is demoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    groups: Vec<LinkGroup>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LinkGroup {
    group: usize,
    #[serde(flatten)]
    view: Option<LinkView>,
    #[serde(flatten)]
    failure: Option<LinkFailure>,
}

/// Why the request failed in one Raft group.
#[derive(Serialize, ToSchema)]
pub(crate) struct LinkFailure {
    status: u16,
    code: String,
    error: String,
}

impl LinkFailure {
    fn of(error: LinkError) -> Self {
        Self { status: Self::status_of(&error).as_u16(), code: error.code, error: error.text }
    }

    pub(super) fn status_of(error: &LinkError) -> StatusCode {
        match &*error.code {
            "bad_token" => StatusCode::BAD_REQUEST,
            "internal" => StatusCode::INTERNAL_SERVER_ERROR,
            "unsupported" => StatusCode::NOT_IMPLEMENTED,
            "no_leader" => StatusCode::SERVICE_UNAVAILABLE,
            "timeout" => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::CONFLICT,
        }
    }
}

#[derive(Clone, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LinkView {
    /// `primary`, `standby`, `demoted` or `promoted`.
    role: &'static str,
    /// Whether this is the leader's view.
    leader: bool,
    /// Set on a demoted cluster that another one has replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    fenced: Option<LinkFence>,
    /// On a cluster that accepts writes: `writable` if the other cluster does too, or `fenced`.
    #[serde(skip_serializing_if = "Option::is_none")]
    other_cluster: Option<&'static str>,
    /// True while a restarted leader holds writes, to learn whether the other cluster was promoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    asking: Option<bool>,
    /// `QUEEN_LINK_SOURCE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    configured_source: Option<Vec<String>>,
    /// In the leader's view of a cluster that accepts writes: why it could not follow `configuredSource` after a switchover.
    #[serde(skip_serializing_if = "Option::is_none")]
    failback_error: Option<String>,
    /// The standbys that read from this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    readers: Option<Vec<LinkReader>>,
    /// Whether the node keeps its log for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    holding: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// The name under which the source lists this cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The source's address when this cluster began to follow it.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
    /// When the cluster became a standby or was demoted, in microseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_us: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    promoted_at_us: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<LinkPosition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    follower: Option<LinkFollower>,
    /// On a demoted cluster, the token for the standby's promotion.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

impl LinkView {
    pub(super) fn of(status: LinkStatus) -> Self {
        let has_readers = !status.readers.is_empty();
        let readers = status.readers.into_iter().map(|reader| LinkReader {
            name: reader.name,
            after: reader.after,
            behind_entries: reader.behind,
            idle_ms: reader.idle_ms,
            broken: reader.missing.is_some(),
            missing_entries: reader.missing,
        });
        let view = Self {
            role: status.role.name(),
            leader: status.is_leader,
            fenced: status.fence.map(|fence| LinkFence {
                cause: if fence.is_manual { "operator" } else { "promotion" },
                uncopied_entries: fence.uncopied,
            }),
            other_cluster: status.other.map(OtherCluster::name),
            asking: status.is_asking.then_some(true),
            configured_source: Some(status.configured_source).filter(|list| !list.is_empty()),
            failback_error: status.failback_error,
            readers: has_readers.then(|| readers.collect()),
            holding: has_readers.then_some(status.is_holding),
            follower: status.follower.map(LinkFollower::of),
            ..Self::default()
        };
        let Some(link) = status.link else { return view };
        let is_promoted = status.role == ClusterRole::Promoted;
        Self {
            id: Some(link.id),
            name: Some(link.name),
            source: Some(link.source),
            since_us: (!is_promoted).then_some(link.since_us),
            promoted_at_us: is_promoted.then_some(link.since_us),
            position: Some(LinkPosition {
                index: link.index,
                term: link.term,
                now_us: link.now_us,
            }),
            token: link.token,
            ..view
        }
    }

    pub(super) fn with_token(self, token: Option<String>) -> Self {
        Self { token, ..self }
    }
}

#[derive(Clone, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinkReader {
    name: String,
    /// The last entry that the standby has committed.
    after: u64,
    /// Entries that this node has applied since.
    behind_entries: u64,
    /// Time since the standby last reported.
    idle_ms: u64,
    /// Whether it cannot continue from this node's log, and needs a new seed.
    broken: bool,
    /// If it is broken, the entries that it needs and that are purged. 0 means that it has another history.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_entries: Option<u64>,
}

#[derive(Clone, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinkFence {
    /// `promotion` of the other cluster, or `operator`.
    cause: &'static str,
    /// This cluster's entries that the promoted one lacks, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    uncopied_entries: Option<u64>,
}

/// The last source entry that was applied.
#[derive(Clone, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinkPosition {
    index: u64,
    term: u64,
    now_us: i64,
}

/// The progress of copying. The lag is as of the source's last response.
#[derive(Clone, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LinkFollower {
    /// `following`, `waiting`, `halted` or `idle`.
    state: &'static str,
    /// The source node that is being read.
    source: Option<String>,
    /// The last source entry that was received.
    scanned: u64,
    source_applied: u64,
    lag_entries: u64,
    lag_ms: u64,
    /// Time since the source last responded.
    last_answer_ms: Option<u64>,
    /// Entries that this node has copied since it started.
    entries: u64,
    /// Why the state is `waiting` or `halted`.
    error: Option<String>,
    digest: Option<LinkDigest>,
    /// Entries that this cluster needs and the source has purged.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing_entries: Option<u64>,
}

impl LinkFollower {
    fn of(follower: FollowerStatus) -> Self {
        Self {
            state: follower.state.name(),
            source: follower.source,
            scanned: follower.scanned,
            source_applied: follower.source_applied,
            lag_entries: follower.lag_entries,
            lag_ms: follower.lag_ms,
            last_answer_ms: follower.last_answer_ms,
            entries: follower.entries,
            error: follower.error,
            missing_entries: follower.missing,
            digest: follower.digest.map(|(index, equal)| LinkDigest { index, equal }),
        }
    }
}

/// The last comparison of both clusters' states.
#[derive(Clone, Serialize, ToSchema)]
pub(crate) struct LinkDigest {
    /// The source entry at which they were compared.
    index: u64,
    equal: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn view(role: ClusterRole, token: Option<&str>) -> LinkView {
        let status = LinkStatus { role, ..LinkStatus::default() };
        LinkView::of(status).with_token(token.map(str::to_owned))
    }

    #[test]
    fn one_group_has_no_list() {
        let response = LinkResponse::of(vec![Ok(view(ClusterRole::Primary, None))]);
        assert_eq!(json!(response), json!({"role": "primary", "leader": false}));
    }

    #[test]
    fn the_token_needs_every_group() {
        let demoted = |token| Ok(view(ClusterRole::Demoted, Some(token)));
        let all = json!(LinkResponse::of(vec![demoted("a"), demoted("b")]));
        assert_eq!((&all["role"], &all["token"]), (&json!("demoted"), &json!("a,b")));
        let primary = Ok(view(ClusterRole::Primary, None));
        let failed = Err(LinkError::new("no_leader", "text"));
        assert_eq!(
            json!(LinkResponse::of(vec![demoted("a"), primary, failed])),
            json!({"role": "mixed", "groups": [
                {"group": 0, "role": "demoted", "leader": false},
                {"group": 1, "role": "primary", "leader": false},
                {"group": 2, "status": 503, "code": "no_leader", "error": "text"},
            ]})
        );
    }
}
