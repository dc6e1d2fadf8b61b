//! What the leader keeps in memory for Kafka clients: group membership and producer sequence numbers.
//!
//! Nothing here reads a clock or stores anything. Time and new IDs are arguments, and the caller stores a group's [`Snapshot`].
#![forbid(unsafe_code)]

mod group;
mod groups;
mod member;
mod sequences;
mod snapshot;

pub use group::{Group, Joined, JoinedMember, Reply};
pub use groups::{GroupLimits, Groups};
pub use member::{Client, Member};
pub use sequences::{Order, Sequences};
pub use snapshot::Snapshot;
