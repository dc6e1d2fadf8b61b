//! Grows the volumes.

use crate::decision::{Phase, Plan, Step};
use crate::observed::{Node, Observed, Resize, Set};
use crate::quantity::bytes_of;
use crate::restart;

const PHASE: Phase = Phase::Resizing;
const WITHDRAW: &str = "to withdraw the resize, lower spec.storage.size";

/// The next step towards claims that request `size` bytes. It needs no leader.
pub(crate) fn grow(observed: &Observed, size: u64) -> Option<Plan> {
    let spec = &observed.spec;
    for (&node, claim) in observed.claims.iter().filter(|(_, claim)| !claim.is_terminating) {
        let name = spec.claim_name(node);
        // Kubernetes cannot lower a request to the capacity, so a withdrawn one is left as it is.
        if claim.requested >= size && claim.capacity.is_none_or(|bytes| bytes >= size) {
            continue;
        }
        if claim.requested != size {
            if claim.capacity.is_none() {
                return Some(PHASE.wait(format!("waiting for claim {name} to be bound")));
            }
            let step = Step::GrowClaim { node, uid: claim.uid.clone() };
            return Some(PHASE.take(step, format!("growing claim {name} to {}", spec.size)));
        }
        if let Resize::Failed(reason) = &claim.resize {
            return Some(
                Phase::Blocked.wait(format!("cannot resize claim {name}: {reason}; {WITHDRAW}")),
            );
        }
    }
    None
}

/// Whether a node's file system grows when its pod restarts.
pub(crate) fn needs_restart(observed: &Observed, node: Node) -> bool {
    observed.claims.get(&node).is_some_and(|claim| claim.resize == Resize::NeedsRestart)
}

/// The next step towards volumes of `size` bytes, or `None` if the claims and their template have that size.
pub(crate) fn plan(observed: &Observed, set: &Set, size: u64) -> Option<Plan> {
    if let Some(plan) = grow(observed, size) {
        return Some(plan);
    }
    let spec = &observed.spec;
    let claims = || observed.claims.iter().filter(|(_, claim)| !claim.is_terminating);
    let needs_restart = |node| needs_restart(observed, node);
    let is_any_due = observed.pods.keys().any(|node| needs_restart(*node));
    let small = claims().find(|(_, claim)| claim.capacity.is_some_and(|bytes| bytes < size));
    if is_any_due || small.is_some() {
        // A pod that failed with an earlier template would otherwise hold the resize forever.
        let restart = restart::next(observed, PHASE, |node, pod| {
            needs_restart(node) || pod.is_outdated && pod.ready_seconds.is_none()
        });
        let wait =
            |node| PHASE.wait(format!("waiting for {} to grow; {WITHDRAW}", spec.claim_name(node)));
        return restart.or_else(|| small.map(|(node, _)| wait(*node)));
    }
    (bytes_of(&set.size) != Some(size)).then(|| {
        let step = Step::RecreateSet { uid: set.uid.clone() };
        PHASE.take(step, format!("recreating the StatefulSet with claims of {}", spec.size))
    })
}
