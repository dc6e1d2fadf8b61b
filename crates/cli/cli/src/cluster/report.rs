//! A member's disk, clock and snapshot, as the leader sees them.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct MemberReport {
    disk_used_pct: Option<u32>,
    disk_free_bytes: Option<u64>,
    pub(super) disk_full: bool,
    pub(super) copy_missing_bytes: u64,
    clock_offset_ms: Option<i64>,
    sync_us: Option<u64>,
    pub(super) snapshot: Option<Snapshot>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Snapshot {
    pub(super) phase: String,
    done_bytes: u64,
    total_bytes: u64,
    pub(super) missing_bytes: u64,
    pub(super) description: String,
}

impl MemberReport {
    /// Adds the member's report in another Raft group. The groups share the disk and the clock.
    pub(super) fn include(&mut self, other: &Self) {
        self.copy_missing_bytes = self.copy_missing_bytes.max(other.copy_missing_bytes);
        self.sync_us = self.sync_us.max(other.sync_us);
        self.snapshot = self.snapshot.take().or_else(|| other.snapshot.clone());
    }

    pub(super) fn disk(&self) -> Option<String> {
        Some(format!("{}%{}", self.disk_used_pct?, if self.disk_full { " (full)" } else { "" }))
    }

    pub(super) fn free(&self) -> Option<String> {
        self.disk_free_bytes.map(crate::usage::size)
    }

    pub(super) fn clock(&self) -> Option<String> {
        let offset_ms = self.clock_offset_ms?;
        let tenths = offset_ms.unsigned_abs() / 100;
        let sign = if offset_ms < 0 && tenths > 0 { '-' } else { '+' };
        Some(format!("{sign}{}.{} s", tenths / 10, tenths % 10))
    }

    /// Whether the clock is off by as much as the alert `QueenClockDisagrees` requires.
    pub(super) fn has_wrong_clock(&self) -> bool {
        self.clock_offset_ms.is_some_and(|offset_ms| offset_ms.unsigned_abs() >= 5000)
    }

    pub(super) fn sync(&self) -> Option<String> {
        let tenths = self.sync_us?.div_ceil(100);
        Some(format!("{}.{} ms", tenths / 10, tenths % 10))
    }
}
