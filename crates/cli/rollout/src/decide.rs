//! Chooses among the possible changes, by priority.

use crate::decision::{Decision, Layout, Phase, Plan, Step};
use crate::observed::{Memory, Observed, Pod};
use crate::quorum::unhealthy_voter;
use crate::spec::{MAX_NODES, validate};
use crate::{deleted_claim, replace, resize, restart, scale};

/// The volume size in bytes, or the reason why nothing may change.
fn admit(observed: &Observed) -> Result<u64, String> {
    if observed.is_paused {
        return Err("paused by the annotation queenmq.com/pause".to_owned());
    }
    let size = validate(observed)?;
    if let Some(obstacle) = &observed.obstacle {
        return Err(obstacle.clone());
    }
    match observed.members().into_iter().find(|node| *node > MAX_NODES) {
        Some(node) => Err(format!("member {node} has no pod: remove it with queen cluster remove")),
        None => Ok(size),
    }
}

/// The stateful set to apply, or `None` if no object may be changed now. It never drops the pod of a member.
pub fn layout(observed: &Observed) -> Option<Layout> {
    admit(observed).ok()?;
    let (spec, set) = (&observed.spec, observed.set.as_ref());
    if set.is_some_and(|set| set.is_terminating) {
        return None;
    }
    let current = set.map_or(spec.replicas, |set| set.replicas.min(MAX_NODES));
    let is_changing = observed.groups.iter().any(|group| group.is_changing);
    let replicas = match observed.members().last() {
        // Without a settled membership, any node that has a claim may be a voter.
        None => highest_claim(observed).max(current),
        Some(highest) if is_changing => highest_claim(observed).max(current).max(*highest),
        Some(highest) if observed.memory.replacement.is_some() => current.max(*highest),
        Some(highest) => spec.replicas.max(*highest),
    };
    let size = set.map_or(&spec.size, |set| &set.size).clone();
    Some(Layout { replicas: replicas.max(1), joins: observed.is_formed(), size })
}

/// The highest node that may have data. A claim that was never bound has none.
fn highest_claim(observed: &Observed) -> u64 {
    let mut claims = observed.claims.iter();
    claims
        .rfind(|(_, claim)| claim.capacity.is_some() && !claim.is_terminating)
        .map_or(0, |(node, _)| *node)
}

/// The status and the next step. `observed.set` must be the result of applying the [`layout`].
pub fn decide(observed: &Observed) -> Decision {
    let mut memory = Memory { is_formed: observed.is_formed(), ..observed.memory.clone() };
    let Plan { phase, message, step } = match admit(observed) {
        Ok(size) => plan(observed, size, &mut memory),
        Err(reason) => Phase::Blocked.wait(reason),
    };
    // Until its controller has seen the template, the set would recreate a deleted pod from the old one.
    let is_settled = observed.set.as_ref().is_some_and(|set| set.is_settled);
    let step = step.filter(|step| is_settled || !matches!(step, Step::RestartPod { .. }));
    Decision { phase, message, step, memory }
}

fn plan(observed: &Observed, size: u64, memory: &mut Memory) -> Plan {
    if observed.groups.is_empty() {
        return deleted_claim::hold(observed).unwrap_or_else(|| without_leader(observed, size));
    }
    let Some(set) = observed.set.as_ref().filter(|set| !set.is_terminating) else {
        return Phase::Resizing.wait("waiting for the StatefulSet to be recreated");
    };
    let phase = if memory.replacement.is_some() { Phase::Replacing } else { Phase::Scaling };
    if let Some(voters) = observed.groups.iter().find_map(|group| group.joint_target.as_ref()) {
        let step = Step::FinishChange(voters.iter().copied().collect());
        return phase.take(step, "completing an interrupted membership change");
    }
    if observed.groups.iter().any(|group| group.is_changing) {
        return phase.wait("waiting for a membership change to commit");
    }
    replace::plan(observed, memory)
        .or_else(|| scale::grow(observed))
        .or_else(|| deleted_claim::hold(observed))
        .or_else(|| scale::shrink(observed))
        .or_else(|| resize::plan(observed, set, size))
        .or_else(|| restart::next(observed, Phase::Upgrading, |_, pod| pod.is_outdated))
        .unwrap_or_else(|| at_rest(observed))
}

fn without_leader(observed: &Observed, size: u64) -> Plan {
    if observed.is_formed() {
        // Full volumes or too little memory may be why there is no leader.
        let is_due = |node, pod: &Pod| pod.is_outdated || resize::needs_restart(observed, node);
        let plan = resize::grow(observed, size).filter(|plan| plan.step.is_some());
        return match plan.or_else(|| restart::rescue(observed, Phase::Degraded, is_due)) {
            Some(plan) => Plan { phase: Phase::Degraded, ..plan },
            None => Phase::Degraded.wait("no leader responds, so no step is taken"),
        };
    }
    // This lets a corrected spec reach a new cluster that cannot start.
    let mut pods = observed.pods.iter().filter(|(_, pod)| pod.is_outdated && !pod.is_terminating);
    let is_any_ready = observed.pods.values().any(|pod| pod.ready_seconds.is_some());
    match pods.next().filter(|_| !is_any_ready) {
        Some((&node, pod)) => {
            let step = Step::RestartPod { node, uid: pod.uid.clone(), probe_through: None };
            let message = format!("restarting {} to update it", observed.spec.pod_name(node));
            Phase::Forming.take(step, message)
        }
        None => Phase::Forming.wait(forming(observed)),
    }
}

fn forming(observed: &Observed) -> String {
    let (spec, replicas) = (&observed.spec, observed.set.as_ref().map_or(0, |set| set.replicas));
    let waiting = "waiting for the nodes to start and elect a leader";
    if replicas <= spec.replicas {
        return waiting.to_owned();
    }
    format!(
        "{waiting}; there are {replicas} pods, because claims up to {} may hold data. If they do not, delete the QueenCluster \
         and its claims, and create it again",
        spec.claim_name(replicas)
    )
}

fn at_rest(observed: &Observed) -> Plan {
    if let Some(node) = unhealthy_voter(observed, None) {
        let pod = observed.spec.pod_name(node);
        // A rolling restart lasts until its last pod has returned.
        let rolling = observed.phase.filter(|it| matches!(it, Phase::Upgrading | Phase::Resizing));
        rolling.unwrap_or(Phase::Degraded).wait(format!("{pod} is not ready or not current"))
    } else if observed.commits {
        Phase::Ready.wait("all voters are ready and current")
    } else {
        Phase::Degraded.wait("the probe did not commit")
    }
}
