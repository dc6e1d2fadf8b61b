//! Stores the recent metrics of a node and its queues in redb.
//!
//! - H1: the history is optional. A damaged file starts empty, a failed write loses one row, and neither stops
//!   the node.
//! - H2: it is bounded. Minutes are kept for 7 hours, quarter hours for 26 hours, and hours for the configured days.
#![forbid(unsafe_code)]

mod disk;
mod legacy;
mod node;
pub mod queues;
mod row;
mod steps;
mod store;
mod verified_file;

pub use disk::DiskUsage;
pub use node::History;
pub use row::{Count, Gauge, Level, Row};
