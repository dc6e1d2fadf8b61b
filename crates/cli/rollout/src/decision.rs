//! The output of a decision: the objects to apply, the status, and at most one step.

use std::fmt;

use crate::observed::{Memory, Node};

/// The parts of the stateful set that depend on the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The number of pods, and of entries in the peer list.
    pub replicas: u64,
    /// Whether an empty node waits to be added instead of creating a cluster.
    pub joins: bool,
    /// The size in the claim template.
    pub size: String,
}

/// The state of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The cluster has not had a leader yet.
    Forming,
    /// The cluster matches its spec and commits writes.
    Ready,
    /// Members are being added or removed.
    Scaling,
    /// Pods are being restarted with a new template.
    Upgrading,
    /// A member is being rebuilt on an empty volume.
    Replacing,
    /// Volumes are growing.
    Resizing,
    /// A voter is unhealthy, or the cluster cannot commit.
    Degraded,
    /// The operator needs an action from the administrator.
    Blocked,
}

impl Phase {
    /// Every phase.
    pub const ALL: [Self; 8] = [
        Self::Forming,
        Self::Ready,
        Self::Scaling,
        Self::Upgrading,
        Self::Replacing,
        Self::Resizing,
        Self::Degraded,
        Self::Blocked,
    ];
}

impl fmt::Display for Phase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// One change to the cluster. Repeating a step has no further effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Store the decision's memory, which names the claim to replace.
    BeginReplacement,
    /// Remove the `replace-pod` annotation.
    FinishReplacement,
    /// Add a node to every group as a learner.
    AddLearner(Node),
    /// Promote these learners in one change.
    Promote(Vec<Node>),
    /// Complete an interrupted membership change, which leads to these voters.
    FinishChange(Vec<Node>),
    /// Remove a node from every group.
    RemoveMember {
        /// The node to remove.
        node: Node,
        /// The voter that takes over first, if the node is a leader.
        successor: Option<Node>,
    },
    /// Delete a pod, which the stateful set then creates again.
    RestartPod {
        /// The pod's node.
        node: Node,
        /// The pod's UID, as a precondition.
        uid: String,
        /// The node through which a probe must succeed first.
        probe_through: Option<Node>,
    },
    /// Delete the claim of a node that is not a member.
    DeleteClaim {
        /// The claim's node.
        node: Node,
        /// The claim's UID, as a precondition.
        uid: String,
    },
    /// Request the spec's size for a claim.
    GrowClaim {
        /// The claim's node.
        node: Node,
        /// The claim's UID, as a precondition.
        uid: String,
    },
    /// Delete the stateful set and keep its pods, so that it can be created with another claim template.
    RecreateSet {
        /// The set's UID, as a precondition.
        uid: String,
    },
}

impl Step {
    /// The reason of the step's event, and its label in metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::BeginReplacement => "BeginReplacement",
            Self::FinishReplacement => "FinishReplacement",
            Self::AddLearner(_) => "AddLearner",
            Self::Promote(_) => "Promote",
            Self::FinishChange(_) => "FinishChange",
            Self::RemoveMember { .. } => "RemoveMember",
            Self::RestartPod { .. } => "RestartPod",
            Self::DeleteClaim { .. } => "DeleteClaim",
            Self::GrowClaim { .. } => "GrowClaim",
            Self::RecreateSet { .. } => "RecreateStatefulSet",
        }
    }
}

/// The result of [`decide`](crate::decide).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The phase for the status.
    pub phase: Phase,
    /// What the step does, or what the operator is waiting for.
    pub message: String,
    /// The step to take now.
    pub step: Option<Step>,
    /// The memory to store in the status.
    pub memory: Memory,
}

/// A decision without its memory.
pub(crate) struct Plan {
    pub(crate) phase: Phase,
    pub(crate) message: String,
    pub(crate) step: Option<Step>,
}

impl Phase {
    pub(crate) fn wait(self, message: impl Into<String>) -> Plan {
        Plan { phase: self, message: message.into(), step: None }
    }

    pub(crate) fn take(self, step: Step, message: impl Into<String>) -> Plan {
        Plan { phase: self, message: message.into(), step: Some(step) }
    }
}
