//! Results for monitoring: lists that may be cut, and the lag report.

use std::sync::Arc;

use queen_record::ids::Tenant;

use super::GroupSummary;

/// Rows of the lagging list when the caller gives no limit.
pub const LAGGING_DEFAULT: usize = 1000;

/// A result that a limit may have cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limited<T> {
    /// The part within the limit.
    pub value: T,
    /// Whether rows may be missing.
    pub truncated: bool,
}

impl<T> Limited<T> {
    /// A result that was not cut.
    pub fn whole(value: T) -> Self {
        Self { value, truncated: false }
    }
}

/// Totals over all partitions of a queue, listed or not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Messages consumed, summed over the groups.
    pub consumed: u64,
    /// Age of the queue's totals.
    pub age_seconds: u64,
}

/// The backlog of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueLag {
    /// Its tenant.
    pub tenant: Tenant,
    /// Its name.
    pub queue: Arc<str>,
    /// Pending messages, including leased ones.
    pub pending: u64,
    /// Age of the oldest of them.
    pub lag_seconds: u64,
}

/// The backlogs of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LagReport {
    /// Every queue, with or without a group.
    pub queues: Vec<QueueLag>,
    /// Every group on every queue.
    pub groups: Vec<(Tenant, GroupSummary)>,
    /// Whether there are more cursors than the configured limit for lag metrics.
    pub exceeds_cursor_limit: bool,
    /// Age of the oldest figure.
    pub age_seconds: u64,
}
