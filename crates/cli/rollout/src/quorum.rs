//! The conditions under which a voter may be removed or restarted. Each must hold in every group.

use crate::observed::{Group, Node, Observed};

/// Whether a member is current in a group and its pod is ready. A terminating pod still responds, but does not count.
pub(crate) fn is_healthy(observed: &Observed, group: &Group, node: Node) -> bool {
    group.members.get(&node).is_some_and(|member| member.is_current && !member.is_stalled)
        && observed.pod(node).is_some_and(|pod| pod.ready_seconds.is_some())
}

/// The lowest voter, other than `except`, that is unhealthy in some group.
pub(crate) fn unhealthy_voter(observed: &Observed, except: Option<Node>) -> Option<Node> {
    let unhealthy = observed
        .groups
        .iter()
        .flat_map(|group| group.voters().filter(move |node| !is_healthy(observed, group, *node)));
    unhealthy.filter(|node| Some(*node) != except).min()
}

/// The voter that must recover before `node` can be removed.
///
/// A healthy voter is removed only if all others are healthy. An unhealthy one needs only a healthy majority, or a cluster of
/// five could never repair two failed members.
pub(crate) fn holds_removal(observed: &Observed, node: Node) -> Option<Node> {
    observed.groups.iter().filter(|group| group.has_voter(node)).find_map(|group| {
        let (healthy, unhealthy): (Vec<_>, Vec<_>) =
            group.voters().partition(|voter| is_healthy(observed, group, *voter));
        // A node that has left some groups is not ready, but still votes in the others.
        let votes = group.members.get(&node).is_some_and(|member| member.is_current)
            && observed.pod(node).is_some();
        let others = healthy.iter().filter(|voter| **voter != node).count();
        let size = healthy.len() + unhealthy.len();
        let has_majorities = (others + usize::from(votes)) * 2 > size && others * 2 >= size;
        if unhealthy.contains(&node) && has_majorities {
            return None;
        }
        unhealthy.iter().find(|voter| **voter != node).or(unhealthy.first()).copied()
    })
}

/// Why the voter `node` cannot be restarted now.
pub(crate) fn holds_restart(observed: &Observed, node: Node) -> Option<String> {
    let spec = &observed.spec;
    if let Some(other) = unhealthy_voter(observed, Some(node)) {
        return Some(format!("{} is not ready or not current", spec.pod_name(other)));
    }
    let is_recent = |other: &Node| {
        observed.pod(*other).and_then(|pod| pod.ready_seconds) < Some(spec.min_ready_seconds)
    };
    let other = observed.voters().into_iter().filter(|other| *other != node).find(is_recent)?;
    let (pod, seconds) = (spec.pod_name(other), spec.min_ready_seconds);
    Some(format!("{pod} has been ready for less than {seconds} s"))
}
