//! Counts of the requests and messages that a node has served. The HTTP routes write them, and the metrics and the history read them.
#![forbid(unsafe_code)]

mod activity;

mod fetches;
mod stats;

pub use activity::{Activity, Served, Waiting};

pub use fetches::Fetches;
pub use stats::{HttpStats, add};
