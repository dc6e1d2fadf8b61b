//! Nodes on simulated disks: every power cut of one's work, whole clusters, and the oracles that judge what is left.
//!
//! `crash` enumerates the power cuts of a workload, `grouped` writes several entries before one
//! sync, and `faults` makes each disk call fail once. `cluster` runs several nodes over a simulated
//! network, and `single` one busy node, with its log thread and LMDB store, through power cuts.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod crash;
pub mod faults;
pub mod grouped;
pub mod single;
pub mod sites;
pub mod variant;

use std::process::ExitCode;

use queen_sim_node::{calls, client, compaction, history, node, oracle, rng, workload};

/// The exit code of a program of this crate, whose run passed, failed, or could not be made.
#[expect(clippy::print_stdout, reason = "the programs talk to the person who called them")]
pub fn exit_code(program: &str, passed: Result<bool, String>) -> ExitCode {
    let passed = passed.inspect_err(|reason| println!("{program}: {reason}"));
    if passed == Ok(true) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
