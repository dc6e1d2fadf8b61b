//! A member's disk, clock and snapshot, as operators see them.

use std::time::Duration;

/// What a live member has last reported about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReport {
    /// The member's ID.
    pub node: u64,
    /// The time since the report was made.
    pub age: Duration,
    /// The usage that the disk limit applies to; `None` if the volume has no size.
    pub used_percent: Option<u32>,
    /// The free space on the volume.
    pub free_bytes: Option<u64>,
    /// Whether the member refuses pushes for lack of space.
    pub is_full: bool,
    /// The member's system clock minus the majority's time.
    pub clock_offset_ms: Option<i64>,
    /// How long the member has recently taken to write and sync its log.
    pub sync_us: Option<u64>,
    /// The space that the member lacks to send a snapshot.
    pub copy_missing_bytes: u64,
    /// The snapshot that the member needs.
    pub snapshot: Option<SnapshotReport>,
}

/// The state of a snapshot transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotReport {
    /// `waiting`, `transferring`, `loading` or `catchingUp`.
    pub phase: &'static str,
    /// The state in words that complete "the member is".
    pub description: String,
    /// The bytes that the member has so far.
    pub done_bytes: u64,
    /// The size of the snapshot.
    pub total_bytes: u64,
    /// The space that the member lacks for it.
    pub missing_bytes: u64,
}
