//! The members' reports, as the membership and status routes show them.

use queen_api::MemberReport;
use serde::Serialize;
use utoipa::ToSchema;

use crate::members::millis;

/// A live member's disk, clock and snapshot. A value that it has not reported is absent.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ReportRow {
    /// The time since the member made the report.
    age_ms: u64,
    /// The disk usage that the member's limit applies to.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_used_pct: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disk_free_bytes: Option<u64>,
    /// Whether the member refuses pushes for lack of space.
    disk_full: bool,
    /// The space that the member lacks to send a snapshot.
    copy_missing_bytes: u64,
    /// The member's system clock minus the majority's time.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock_offset_ms: Option<i64>,
    /// The moving average of the time to write and sync the log, in microseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    sync_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<SnapshotRow>,
}

/// A snapshot that a member needs.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotRow {
    /// `waiting`, `transferring`, `loading` or `catchingUp`.
    phase: &'static str,
    done_bytes: u64,
    total_bytes: u64,
    /// The space that the member lacks for it.
    missing_bytes: u64,
    /// The state in words.
    description: String,
}

impl ReportRow {
    pub(crate) fn find(reports: &[MemberReport], node: u64) -> Option<Self> {
        let report = reports.iter().find(|report| report.node == node)?;
        Some(Self {
            age_ms: millis(report.age),
            disk_used_pct: report.used_percent,
            disk_free_bytes: report.free_bytes,
            disk_full: report.is_full,
            copy_missing_bytes: report.copy_missing_bytes,
            clock_offset_ms: report.clock_offset_ms,
            sync_us: report.sync_us,
            snapshot: report.snapshot.as_ref().map(|snapshot| SnapshotRow {
                phase: snapshot.phase,
                done_bytes: snapshot.done_bytes,
                total_bytes: snapshot.total_bytes,
                missing_bytes: snapshot.missing_bytes,
                description: snapshot.description.clone(),
            }),
        })
    }
}
