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
        return Some(phase.wait(format!("cannot restart {name} yet: {reason}")));
    }
    let probe_through = observed.voters().into_iter().find(|other| *other != node);
    let step = Step::RestartPod { node, uid: pod.uid.clone(), probe_through };
    Some(phase.take(step, format!("restarting {name}")))
}
