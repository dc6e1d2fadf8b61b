//! Nodes on simulated disks: every power cut of one's work, whole clusters, and the oracles that judge what is left.
//!
//! `node` is the product's own code on one thread; `workload` works it, `client` notes in `history` what the answers
//! promise; `oracle` judges a disk that a power cut left; `crash` walks over all of them; `grouped` writes several
//! entries before one sync; `faults` makes each call fail once; `damage` changes bytes of a directory at rest;
//! `cluster` runs several nodes over a simulated network, and
//! `single` one busy node through a series of power cuts, with its real `log_thread` and LMDB store.
#![forbid(unsafe_code)]

pub mod calls;
pub mod client;
pub mod cluster;
mod compaction;
pub mod crash;
pub mod damage;
#[cfg(test)]
mod doctor;
pub mod faults;
pub mod grouped;
pub mod history;
mod log_thread;
pub mod node;
pub mod oracle;
pub mod rng;
pub mod single;
pub mod sites;
pub mod variant;
pub mod workload;

use std::process::ExitCode;

/// The exit code of a program of this crate, whose run passed, failed, or could not be made.
#[expect(clippy::print_stdout, reason = "the programs talk to the person who called them")]
pub fn exit_code(program: &str, passed: Result<bool, String>) -> ExitCode {
    let passed = passed.inspect_err(|reason| println!("{program}: {reason}"));
    if passed == Ok(true) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
