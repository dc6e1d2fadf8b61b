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

const SCRATCH: &str = "queen-sim";
const SCRATCH_RANDOM_LEN: usize = 6;

/// A directory for real files, in memory where the system has such a place. Their syncs prove nothing.
///
/// # Errors
/// When none can be made.
pub fn scratch() -> std::io::Result<tempfile::TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(SCRATCH).rand_bytes(SCRATCH_RANDOM_LEN);
    builder.tempdir_in("/dev/shm").or_else(|_| builder.tempdir())
}

/// A text without the random part of the names of [`scratch`] directories.
pub fn without_scratch(text: &str) -> String {
    let mut parts = text.split(SCRATCH);
    let first = parts.next();
    let rest = parts.map(|part| part.get(SCRATCH_RANDOM_LEN..).unwrap_or(part));
    first.into_iter().chain(rest).collect::<Vec<_>>().join(SCRATCH)
}
