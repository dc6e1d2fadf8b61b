//! Adds and removes members.

use crate::decision::{Phase, Plan, Step};
use crate::deleted_claim;
use crate::observed::{Group, Node, Observed};
use crate::quorum::{holds_removal, is_healthy};

/// The next step that makes all of the spec's nodes voters, or `None` if they are.
pub(crate) fn grow(observed: &Observed) -> Option<Plan> {
    let wanted: Vec<Node> = (1..=observed.spec.replicas).collect();
    enroll(observed, Phase::Scaling, &wanted)
}

/// The next step that makes `nodes` voters of every group, or `None` if they are.
pub(crate) fn enroll(observed: &Observed, phase: Phase, nodes: &[Node]) -> Option<Plan> {
    let name = |node: Node| observed.spec.pod_name(node);
    let missing: Vec<Node> =
        nodes.iter().copied().filter(|node| !observed.votes_everywhere(*node)).collect();
    if missing.is_empty() {
        return None;
    }
    let voters = observed.voters();
    for &node in &missing {
        let Some(pod) = observed.pod(node) else {
            return Some(phase.wait(format!("waiting for {} to be created", name(node))));
        };
        if deleted_claim::is_at_risk(observed, node) {
            return Some(deleted_claim::of(observed, node));
        }
        // This lets a corrected image reach a pod that cannot start.
        if pod.is_outdated && !voters.contains(&node) {
            let step = Step::RestartPod { node, uid: pod.uid.clone(), probe_through: None };
            return Some(phase.take(step, format!("restarting {} to update it", name(node))));
        }
        if !pod.is_running || observed.claims.get(&node).is_none_or(|claim| claim.is_terminating) {
            return Some(phase.wait(format!("waiting for {} to start", name(node))));
        }
        if !observed.groups.iter().all(|group| group.members.contains_key(&node)) {
            let message = format!("adding {} as a learner", name(node));
            return Some(phase.take(Step::AddLearner(node), message));
        }
    }
    let is_behind =
        |node: &&Node| !observed.groups.iter().all(|group| is_healthy(observed, group, **node));
    if let Some(node) = missing.iter().find(is_behind) {
        return Some(phase.wait(format!("waiting for {} to catch up", name(*node))));
    }
    let names: Vec<String> = missing.iter().map(|node| name(*node)).collect();
    Some(phase.take(Step::Promote(missing), format!("promoting {}", names.join(", "))))
}

/// Removes a member, or waits until that is safe.
pub(crate) fn remove(observed: &Observed, phase: Phase, node: Node) -> Plan {
    let pod = observed.spec.pod_name(node);
    if let Some(other) = holds_removal(observed, node) {
        let other = observed.spec.pod_name(other);
        return phase.wait(format!("cannot remove {pod} yet: {other} is not ready or not current"));
    }
    let can_lead = |other: &Node| {
        let is_fit = |group: &Group| group.has_voter(*other) && is_healthy(observed, group, *other);
        *other != node && observed.groups.iter().all(is_fit)
    };
    let leads = observed.groups.iter().any(|group| group.leader == node);
    let successor = observed.voters().into_iter().find(can_lead).filter(|_| leads);
    if leads && successor.is_none() {
        return phase.wait(format!("cannot remove {pod} yet: no other voter can lead"));
    }
    phase.take(Step::RemoveMember { node, successor }, format!("removing {pod} from the members"))
}

/// The next step that removes a node beyond the spec's, or `None` if nothing is left over.
pub(crate) fn shrink(observed: &Observed) -> Option<Plan> {
    let (spec, phase) = (&observed.spec, Phase::Scaling);
    let surplus = observed.members().into_iter().filter(|node| *node > spec.replicas);
    // The highest goes first, unless another is unhealthy and would hold its removal.
    if let Some(node) = surplus.max_by_key(|node| (holds_removal(observed, *node).is_none(), *node))
    {
        return Some(remove(observed, phase, node));
    }
    if let Some(node) = observed.pods.keys().find(|node| **node > spec.replicas) {
        return Some(phase.wait(format!("waiting for {} to stop", spec.pod_name(*node))));
    }
    let mut leftover = observed.claims.iter().filter(|(node, _)| **node > spec.replicas);
    let (&node, claim) = leftover.rfind(|(_, claim)| !claim.is_terminating)?;
    let step = Step::DeleteClaim { node, uid: claim.uid.clone() };
    Some(phase.take(step, format!("deleting claim {}", spec.claim_name(node))))
}
