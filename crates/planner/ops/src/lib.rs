//! The operations that front ends send to the planner, and their results.
//!
//! `api` and `planner` both export these types, so that neither depends on the other.
#![forbid(unsafe_code)]

pub mod consume;
pub mod enqueue;
pub mod job;
pub mod kafka;
pub mod kv;
pub mod stream;
pub mod timer;
