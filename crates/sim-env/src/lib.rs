//! What a simulated node runs on: its network, clocks, power supply and LMDB store.
//!
//! All waits use Tokio's time, and all chance comes from the caller, so a seed repeats a run.
#![forbid(unsafe_code)]

pub mod clock;
pub mod disk_speed;
pub mod lmdb;
pub mod net;
pub mod power;
pub mod trace;

/// The data directory on a simulated disk.
pub const DATA: &str = "/data";
/// When the first node starts, in microseconds.
pub const EPOCH: i64 = 1_700_000_000_000_000;

/// A directory for real files, in memory where the system has such a place. Their syncs prove nothing.
///
/// # Errors
/// When none can be made.
pub fn scratch() -> std::io::Result<tempfile::TempDir> {
    let in_memory = tempfile::Builder::new().prefix("queen-sim").tempdir_in("/dev/shm");
    in_memory.or_else(|_| tempfile::tempdir())
}
