//! Restarts voters one at a time.

use std::cmp::Reverse;

use crate::decision::{Phase, Plan, Step};
use crate::observed::{Node, Observed, Pod};
use crate::quorum::{holds_restart, unhealthy_voter};

/// Restarts the first of the pods that `is_due` selects: unready pods, then followers from the highest, then the leader.
pub(crate) fn next(
    observed: &Observed,
    phase: Phase,
    is_due: impl Fn(Node, &Pod) -> bool,
) -> Option<Plan> {
    let leader = observed.groups.first().map(|group| group.leader);
    let unhealthy = unhealthy_voter(observed, None);
    let due = observed.pods.iter().filter(|(node, pod)| is_due(**node, pod));
    let (&node, pod) = due.min_by_key(|(node, pod)| {
        let is_ready = pod.ready_seconds.is_some() && unhealthy != Some(**node);
        (!pod.is_terminating, is_ready, leader == Some(**node), Reverse(**node))
    })?;
    let name = observed.spec.pod_name(node);
    if pod.is_terminating {
        return Some(phase.wait(format!("waiting for {name} to stop")));
    }
    if let Some(reason) = holds_restart(observed, node) {
        let wait = || phase.wait(format!("cannot restart {name} yet: {reason}"));
        return Some(rescue(observed, phase, is_due).unwrap_or_else(wait));
    }
    let probe_through = observed.voters().into_iter().find(|other| *other != node);
    let step = Step::RestartPod { node, uid: pod.uid.clone(), probe_through };
    Some(phase.take(step, format!("restarting {name}")))
}

/// Restarts a due pod that serves nothing, whatever the state of the other voters: its container is not running, or the cluster has
/// neither a leader nor a ready pod. All pods that are not due must be running, so a bad template stops at one pod.
pub(crate) fn rescue(
    observed: &Observed,
    phase: Phase,
    is_due: impl Fn(Node, &Pod) -> bool,
) -> Option<Plan> {
    let is_settled =
        |node| observed.pod(node).is_some_and(|pod| pod.is_running || is_due(node, pod));
    if !(1..=observed.set.as_ref()?.replicas).all(is_settled) {
        return None;
    }
    let is_down =
        observed.groups.is_empty() && observed.pods.values().all(|pod| pod.ready_seconds.is_none());
    let idle = observed.pods.iter().filter(|(node, pod)| {
        is_due(**node, pod) && !pod.is_terminating && (is_down || !pod.is_running)
    });
    let (&node, pod) = idle.min_by_key(|(_, pod)| pod.is_running)?;
    let step = Step::RestartPod { node, uid: pod.uid.clone(), probe_through: None };
    Some(
        phase.take(
            step,
            format!("restarting {}, which is not serving", observed.spec.pod_name(node)),
        ),
    )
}
