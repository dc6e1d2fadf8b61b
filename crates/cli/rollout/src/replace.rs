//! Rebuilds one member on an empty volume.

use crate::decision::{Phase, Plan, Step};
use crate::observed::{Memory, Observed, Replacement};
use crate::scale;

const PHASE: Phase = Phase::Replacing;

/// The next step of a requested or unfinished replacement. Updates the replacement in `memory`.
pub(crate) fn plan(observed: &Observed, memory: &mut Memory) -> Option<Plan> {
    if let Some(replacement) = &observed.memory.replacement {
        if let Some(plan) = proceed(observed, replacement) {
            return Some(plan);
        }
        memory.replacement = None;
        // The next decision starts from the stored memory, and from the layout that follows from it.
        return Some(PHASE.wait("the replacement has ended"));
    }
    let pod = observed.replace_request.as_deref()?;
    let blocked = |reason: &str| {
        let advice = "remove the annotation queenmq.com/replace-pod";
        Some(Phase::Blocked.wait(format!("cannot replace {pod:?}: {reason}; {advice}")))
    };
    let replicas = observed.set.as_ref().map_or(0, |set| set.replicas);
    let Some(node) = observed.spec.node_of(pod).filter(|node| *node <= replicas) else {
        return blocked("the cluster has no such pod");
    };
    if observed.groups.iter().any(|group| group.voters().eq([node])) {
        return blocked("it is the only voter and holds the only copy of the data");
    }
    let Some(claim) = observed.claims.get(&node) else {
        return Some(PHASE.wait(format!("waiting for the claim of {pod}")));
    };
    memory.replacement = Some(Replacement { node, claim_uid: claim.uid.clone() });
    Some(PHASE.take(Step::BeginReplacement, format!("replacing {pod}")))
}

/// The next step, or `None` if the replacement is finished or canceled.
fn proceed(observed: &Observed, replacement: &Replacement) -> Option<Plan> {
    let node = replacement.node;
    let (pod, claim) = (observed.spec.pod_name(node), observed.spec.claim_name(node));
    let is_requested = observed.replace_request.as_ref() == Some(&pod);
    let Some(old) = observed.claims.get(&node).filter(|old| old.uid == replacement.claim_uid)
    else {
        let finish = || PHASE.take(Step::FinishReplacement, format!("replaced {pod}"));
        // A node that the spec no longer wants may be unable to start, and scaling down removes it anyway.
        let wanted = if node <= observed.spec.replicas { vec![node] } else { Vec::new() };
        return scale::enroll(observed, PHASE, &wanted).or_else(|| is_requested.then(finish));
    };
    if !is_requested && observed.votes_everywhere(node) {
        return None;
    }
    if observed.members().contains(&node) {
        return Some(scale::remove(observed, PHASE, node));
    }
    if !old.is_terminating {
        let step = Step::DeleteClaim { node, uid: old.uid.clone() };
        return Some(PHASE.take(step, format!("deleting claim {claim}")));
    }
    Some(match observed.pod(node) {
        Some(running) => {
            let step = Step::RestartPod { node, uid: running.uid.clone(), probe_through: None };
            PHASE.take(step, format!("deleting {pod} to release its claim"))
        }
        None if observed.pods.contains_key(&node) => {
            PHASE.wait(format!("waiting for {pod} to stop, which releases claim {claim}"))
        }
        None => PHASE.wait(format!("waiting for claim {claim} to be deleted")),
    })
}
