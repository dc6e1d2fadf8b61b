//! One node on a simulated disk. `queen-sim` re-exports these modules, and injects the faults.
//!
//! `node` runs the product's code on one thread, and `workload` drives it. `client` records each
//! response in `history`, against which `oracle` checks a disk after a power cut. `damage` corrupts
//! a directory at rest, and `age` runs a node on real files through months of traffic.
#![forbid(unsafe_code)]

pub mod age;
pub mod calls;
pub mod client;
pub mod compaction;
pub mod damage;
#[cfg(test)]
mod doctor;
pub mod history;
pub mod jobs;
mod log_thread;
pub mod node;
pub mod oracle;
pub mod rng;
pub mod workload;
