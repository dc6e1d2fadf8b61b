//! Connections between Raft members, and between a cluster and its standby. This crate does not depend on openraft.
//!
//! [`transport`] opens a [`link`], [`proof`] shows that both ends know one of the [`tokens`], and a [`connection`] then carries
//! [`frame`]s. The `raft` crate defines the messages in the frames and the order of the handshake.
//!
//! A simulation replaces the network through [`link::Network`], and scheduling and randomness through [`tasks::Tasks`].
#![forbid(unsafe_code)]

pub mod address;
pub mod channel;
pub mod codec;
pub mod connection;
mod disk_id;
pub mod frame;
mod group;
pub mod latest;
pub mod link;
pub mod proof;
pub mod stats;
pub mod tasks;
pub mod throttle;
pub mod tokens;
pub mod transport;

pub use disk_id::DiskId;
pub use group::Group;
