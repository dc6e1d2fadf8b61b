//! Builds the status of a cluster.

use k8s_openapi::jiff::Timestamp;
use queen_rollout::{Decision, Node, Phase};

use crate::broker::MemberView;
use crate::crd::{Condition, MemberStatus, QueenCluster, Replace, Status};
use crate::observe::Snapshot;

/// The current time in RFC 3339, in whole seconds.
pub(crate) fn now() -> String {
    format!("{:.0}", Timestamp::now())
}

pub(crate) fn status(
    cluster: &QueenCluster,
    snapshot: &Snapshot,
    decision: &Decision,
    last_probe_time: Option<String>,
) -> Status {
    let first = snapshot.views.first();
    let members = first.iter().flat_map(|view| &view.members);
    let members: Vec<_> = members.map(|member| member_status(snapshot, member)).collect();
    let ids = |votes: bool| -> Vec<Node> {
        members.iter().filter(|it| it.voter == votes).map(|it| it.node_id).collect()
    };
    let mut versions = snapshot.versions.values();
    let version = versions.next().filter(|first| versions.all(|other| other == *first));
    let generation = cluster.metadata.generation.unwrap_or_default();
    let is_ready = if decision.phase == Phase::Ready { "True" } else { "False" };
    let previous = cluster.status.as_ref().and_then(|status| status.conditions.first());
    let unchanged = previous.filter(|previous| previous.status == is_ready);
    let ready = Condition {
        kind: "Ready".into(),
        status: is_ready.into(),
        reason: decision.phase.to_string(),
        message: decision.message.clone(),
        observed_generation: generation,
        last_transition_time: unchanged.map_or_else(now, |it| it.last_transition_time.clone()),
    };
    Status {
        observed_generation: generation,
        phase: decision.phase.to_string(),
        message: decision.message.clone(),
        version: version.cloned().unwrap_or_default(),
        leader: first.and_then(|view| view.leader),
        term: first.map(|view| view.term),
        voters: ids(true),
        learners: ids(false),
        members,
        commits: snapshot.observed.commits,
        last_probe_time,
        formed: decision.memory.is_formed,
        replace: decision.memory.replacement.as_ref().map(|replacement| Replace {
            pod: snapshot.observed.spec.pod_name(replacement.node),
            claim_uid: replacement.claim_uid.clone(),
        }),
        restart: cluster.restart().cloned(),
        conditions: vec![ready],
    }
}

fn member_status(snapshot: &Snapshot, member: &MemberView) -> MemberStatus {
    let node = member.node_id;
    let everywhere = || {
        snapshot.views.iter().flat_map(|view| &view.members).filter(|other| other.node_id == node)
    };
    MemberStatus {
        node_id: node,
        pod: snapshot.observed.spec.pod_name(node),
        voter: member.voter,
        live: everywhere().all(|member| member.live),
        lag: everywhere().filter_map(|member| member.lag).max(),
        ready: snapshot.observed.pods.get(&node).is_some_and(|pod| pod.ready_seconds.is_some()),
        version: snapshot.versions.get(&node).cloned().unwrap_or_default(),
    }
}

/// Whether two statuses differ in more than lag. Writing every change of lag would trigger reconciliations without end.
pub(crate) fn differs(old: &Status, new: &Status) -> bool {
    let without_lag = |status: &Status| {
        let mut status = status.clone();
        for member in &mut status.members {
            member.lag = None;
        }
        status
    };
    without_lag(old) != without_lag(new)
}
