//! The decisions of the Kubernetes operator, as pure functions of the observed state.
//!
//! One reconciliation fills an [`Observed`], applies the objects that [`layout`] asks for, and takes the one step that
//! [`decide`] returns. Only [`Memory`] must survive between reconciliations, so the operator can stop at any point.
//!
//! Pods, claims and members are all identified by their node id, which is the pod's ordinal plus one.
#![forbid(unsafe_code)]

mod decide;
mod decision;
mod deleted_claim;
mod floor;
mod observed;
mod progress;
mod quantity;
mod quorum;
mod replace;
mod resize;
mod restart;
mod scale;
mod spec;

pub use decide::{decide, layout};
pub use decision::{Decision, Layout, Phase, Step};
pub use floor::{FLOOR_RELEASE, is_below_floor, runs_beside_old_nodes};
pub use observed::{Claim, Group, Member, Memory, Node, Observed, Pod, Replacement, Resize, Set};
pub use progress::Progress;
pub use quantity::bytes_of;
pub use spec::{MAX_NODES, Spec};

#[cfg(test)]
mod tests;
