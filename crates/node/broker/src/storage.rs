//! Settings for verifying sealed files, and for bounding the raft log and the dead letters.

use queen_raft::LogRetention;

use crate::space::SpaceLimits;
use crate::verify;

/// Storage settings of [`crate::Node::start`]. Start from the default and set fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageOptions {
    /// Bytes of sealed files to verify before the node serves; `u64::MAX` for all.
    pub verify_bytes: u64,
    /// Rate at which the remaining sealed files are verified, unless the scrub is off.
    pub verify_bytes_per_second: u64,
    /// Bytes of sealed files that may be kept for raft entries that all members have.
    pub log_keep_bytes: u64,
    /// Disk usage at which the hold for absent members ends; `None` is the disk gate's low mark.
    pub member_hold_percent: Option<u32>,
    /// Dead letters that a queue keeps; 0 is unlimited.
    pub dlq_max_rows: u64,
    /// Payload bytes of the dead letters that a queue keeps; 0 is unlimited.
    pub dlq_max_bytes: u64,
    /// Seconds for which a dead letter is kept; 0 is unlimited.
    pub dlq_max_age_s: u64,
    /// The memory limit of the process. Caches are sized to fit it.
    pub memory_limit_bytes: Option<u64>,
    /// Whether to reserve the ballast file. One Raft group does so for the whole volume.
    pub has_ballast: bool,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self {
            verify_bytes: verify::BUDGET_BYTES,
            verify_bytes_per_second: 64 << 20,
            log_keep_bytes: 16 << 20,
            member_hold_percent: None,
            dlq_max_rows: 0,
            dlq_max_bytes: 0,
            dlq_max_age_s: 0,
            memory_limit_bytes: None,
            has_ballast: true,
        }
    }
}

impl StorageOptions {
    /// The raft log's limits on a node whose disk gate has these marks.
    pub fn log_retention(&self, space: SpaceLimits) -> LogRetention {
        let mut limits = LogRetention::UNLIMITED;
        limits.keep_bytes = self.log_keep_bytes;
        // The gate opens only below the low mark, so the tail must be released down to there.
        limits.keep_percent = space.low_percent;
        limits.hold_percent = self.member_hold_percent.unwrap_or(space.low_percent);
        limits.full_percent = space.high_percent;
        limits
    }
}
