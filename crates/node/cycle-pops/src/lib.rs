//! Plans deliveries: pops, the consumer groups that they create, and the filters of those groups.
//!
//! [`Pops`] is the entry point. It claims partitions from the engine, reads their messages, and
//! grants leases. The modules are for commands that create groups or move cursors without a pop.
#![forbid(unsafe_code)]

pub mod consumption;
pub mod filters;
pub mod groups;
mod pops;
mod retries;
pub mod unordered;

pub use filters::{FilterStats, Scans};
pub use pops::{Pops, start_of};
pub use retries::Retries;
