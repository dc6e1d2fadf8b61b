//! What a member reports about itself.
//!
//! A report travels as JSON, so the field names are a wire format. A reader ignores unknown fields
//! and defaults missing ones.

use serde::{Deserialize, Serialize};

use crate::SnapshotProgress;

/// One member's state at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// `None` if the volume has no size, or has not been measured.
    pub space: Option<DiskSpace>,
    /// The system clock, in microseconds since the Unix epoch.
    pub wall_us: i64,
    /// The moving average of the time to write and sync the log, or the age of a slower write
    /// that is in progress.
    pub sync_us: u64,
    /// The snapshot that the member is receiving, or has no room for.
    pub snapshot: Option<SnapshotProgress>,
    /// An estimate of the space that the member lacks to send a snapshot.
    pub copy_missing_bytes: u64,
    /// A truncated HMAC of its encryption key. `None` without a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_fingerprint: Option<String>,
}

/// The last measurement of a member's volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskSpace {
    /// The measurement includes the entries up to this one.
    pub index: u64,
    /// The usage that the disk limit applies to.
    pub used_percent: u32,
    /// The free space according to the file system.
    pub free_bytes: u64,
    /// The part of it that pushes may take while the volume is not full.
    pub push_bytes: u64,
    /// Whether the volume is over its limit, so that the member refuses its own clients' pushes.
    pub is_full: bool,
    /// Whether the usage is at or above the low mark.
    pub is_nearly_full: bool,
    /// The room around the disk limit.
    pub allowance: Allowance,
}

/// The room around the disk limit. Pushes stop at the limit, and consumers may go beyond it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Allowance {
    /// The bytes that are left below the limit.
    pub below_limit_bytes: u64,
    /// The bytes that the dead letters of one Raft group may add.
    pub letter_bytes: u64,
    /// The same for the commits of its jobs and the renewals of its locks.
    pub commit_bytes: u64,
}
