//! Transfers the archive of a snapshot between Raft members, in full or as a delta.
//!
//! Both sides wrap their connection in a [`Session`]. The leader runs an [`Upload`], and the member
//! runs a [`Download`], which leaves a verified, durable copy in a staging directory. [`Transfers`]
//! records their progress.
//!
//! This crate does not depend on openraft. The `raft` crate exchanges the votes and the membership
//! around a transfer, and loads the copy. Its `cluster/snapshot.rs` has the protocol and the
//! invariants N1 to N3.
#![forbid(unsafe_code)]

mod delta;
mod download;
mod error;
mod pieces;
mod session;
mod staging;
mod transfers;
mod upload;

pub use download::Download;
pub use error::{DiskError, TransferError};
pub use session::Session;
pub use staging::{PENDING, SNAPSHOTS, remove_tree, remove_unstaged};
pub use transfers::{Attempt, ClusterView, Running, Transfers};
pub use upload::Upload;

/// The member accepts an extended request: u8 1 if it accepts a delta, else 0.
pub const ACCEPT: u8 = 32;
const KEEPALIVE: u8 = 33;
const OFFER: u8 = 34;
const RECORDS: u8 = 35;
/// The response to [`OFFER`] and [`RECORDS`].
const FOUND: u8 = 36;
const PATCH: u8 = 37;

#[cfg(test)]
mod tests;
