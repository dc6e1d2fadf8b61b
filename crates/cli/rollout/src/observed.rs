//! The input of a decision: the state of one cluster in Kubernetes and in Raft.

use std::collections::{BTreeMap, BTreeSet};

use crate::decision::Phase;
use crate::spec::Spec;

/// A node id: the pod's ordinal plus one.
pub type Node = u64;

/// Everything that a decision depends on.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The desired state.
    pub spec: Spec,
    /// Whether the pause annotation is set.
    pub is_paused: bool,
    /// The value of the `replace-pod` annotation.
    pub replace_request: Option<String>,
    /// Why nothing may change: a foreign object, an unusable Secret, or a failed apply.
    pub obstacle: Option<String>,
    /// The memory that the previous decision returned.
    pub memory: Memory,
    /// The phase that the previous decision returned.
    pub phase: Option<Phase>,
    /// The stateful set, if it exists.
    pub set: Option<Set>,
    /// The pods that exist.
    pub pods: BTreeMap<Node, Pod>,
    /// The volume claims that exist.
    pub claims: BTreeMap<Node, Claim>,
    /// The leader's view of each Raft group. Empty unless every group has a leader.
    pub groups: Vec<Group>,
    /// Whether the last probe succeeded.
    pub commits: bool,
}

/// The state that the operator keeps in the status of the object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// Whether the cluster has ever had a leader.
    pub is_formed: bool,
    /// The replacement in progress.
    pub replacement: Option<Replacement>,
}

/// A replacement in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The node to replace.
    pub node: Node,
    /// The UID of its old claim. The replacement deletes no other claim.
    pub claim_uid: String,
}

/// The stateful set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Set {
    /// Its UID.
    pub uid: String,
    /// The number of pods that it maintains.
    pub replicas: u64,
    /// The size in its claim template, which cannot be changed in place.
    pub size: String,
    /// Whether its template has `QUEEN_RAFT_JOIN`.
    pub joins: bool,
    /// Whether its controller has seen the latest template.
    pub is_settled: bool,
    /// Whether it is being deleted.
    pub is_terminating: bool,
}

/// A pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    /// Its UID.
    pub uid: String,
    /// Whether its container is running.
    pub is_running: bool,
    /// For how many seconds it has been ready, if it is ready.
    pub ready_seconds: Option<u64>,
    /// Whether it was created from another template than the spec's.
    pub is_outdated: bool,
    /// Whether it is being deleted.
    pub is_terminating: bool,
}

/// A volume claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Its UID.
    pub uid: String,
    /// The requested size in bytes.
    pub requested: u64,
    /// The size of its volume in bytes, if it is bound.
    pub capacity: Option<u64>,
    /// What a resize in progress needs.
    pub resize: Resize,
    /// Whether it is being deleted.
    pub is_terminating: bool,
}

/// The state of a claim's resize.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Resize {
    /// There is no resize, or it proceeds without the operator.
    #[default]
    Unattended,
    /// The file system grows when the pod restarts.
    NeedsRestart,
    /// The storage driver reported this error.
    Failed(String),
}

/// A Raft group as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The leader.
    pub leader: Node,
    /// The voters and learners.
    pub members: BTreeMap<Node, Member>,
    /// Whether a membership change is running or uncommitted.
    pub is_changing: bool,
    /// The new voters, if the group is in a joint configuration.
    pub joint_target: Option<BTreeSet<Node>>,
}

/// A member of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Whether it votes.
    pub is_voter: bool,
    /// Whether it responds to the leader, is within the lag allowed for a promotion, and has the
    /// entries that were committed when the observation began.
    pub is_current: bool,
    /// Whether it is behind and has stopped advancing; see [`Progress`](crate::Progress).
    pub is_stalled: bool,
}

impl Group {
    /// The voters, in ascending order.
    pub fn voters(&self) -> impl Iterator<Item = Node> + '_ {
        self.members.iter().filter(|(_, member)| member.is_voter).map(|(node, _)| *node)
    }

    pub(crate) fn has_voter(&self, node: Node) -> bool {
        self.members.get(&node).is_some_and(|member| member.is_voter)
    }
}

impl Observed {
    /// The nodes that are members of at least one group.
    pub(crate) fn members(&self) -> BTreeSet<Node> {
        self.groups.iter().flat_map(|group| group.members.keys().copied()).collect()
    }

    /// The nodes that vote in at least one group.
    pub(crate) fn voters(&self) -> BTreeSet<Node> {
        self.groups.iter().flat_map(Group::voters).collect()
    }

    pub(crate) fn votes_everywhere(&self, node: Node) -> bool {
        self.groups.iter().all(|group| group.has_voter(node))
    }

    /// The node's pod, unless it is missing or being deleted.
    pub(crate) fn pod(&self, node: Node) -> Option<&Pod> {
        self.pods.get(&node).filter(|pod| !pod.is_terminating)
    }

    pub(crate) fn is_formed(&self) -> bool {
        self.memory.is_formed
            || !self.groups.is_empty()
            || self.set.as_ref().is_some_and(|set| set.joins)
    }
}
