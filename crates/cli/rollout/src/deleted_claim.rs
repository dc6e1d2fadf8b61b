//! Protects a pod whose claim was deleted while it runs. Kubernetes erases the volume as soon as the pod is gone.

use crate::decision::{Phase, Plan};
use crate::observed::{Node, Observed};

/// Holds every restart and removal while a pod has such a claim, unless that pod is leaving anyway.
pub(crate) fn hold(observed: &Observed) -> Option<Plan> {
    let spec = &observed.spec;
    let is_needed = |node: &&Node| observed.groups.is_empty() || **node <= spec.replicas;
    let node = *observed.pods.keys().filter(is_needed).find(|node| is_at_risk(observed, **node))?;
    Some(of(observed, node))
}

/// Whether a node's volume exists only as long as its pod, and the operator did not ask for that.
pub(crate) fn is_at_risk(observed: &Observed, node: Node) -> bool {
    let replaced = observed.memory.replacement.as_ref().map(|replacement| &replacement.claim_uid);
    let claim = observed.claims.get(&node).filter(|claim| Some(&claim.uid) != replaced);
    observed.pod(node).is_some() && claim.is_some_and(|claim| claim.is_terminating)
}

pub(crate) fn of(observed: &Observed, node: Node) -> Plan {
    let (pod, claim) = (observed.spec.pod_name(node), observed.spec.claim_name(node));
    let is_alone = observed.set.as_ref().is_some_and(|set| set.replicas == 1);
    let first = if is_alone {
        "it holds the only copy, so take a backup and set spec.replicas to 3; then "
    } else {
        ""
    };
    Phase::Degraded.wait(format!(
        "claim {claim} is being deleted, and its data is lost when {pod} is deleted, so no pod is restarted: {first}set the \
         annotation queenmq.com/replace-pod={pod}"
    ))
}
