//! Consumer groups and their cursors.

use std::time::Duration;

use async_trait::async_trait;
use queen_record::ids::{Micros, Tenant};

use crate::{
    CallError, GroupDeleted, GroupOnQueue, GroupSummary, LagReport, LaggingCursor, Limited,
    Position, Seek,
};

/// Consumer groups and their cursors.
#[async_trait]
pub trait Groups: Send + Sync {
    /// Every group on every queue that it consumes, by group and queue.
    async fn groups(&self, tenant: Tenant) -> Result<Vec<GroupSummary>, CallError>;

    /// A group's cursors, queue by queue, at most `cursors_max`; empty when it has none.
    async fn group(
        &self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> Result<Vec<Limited<GroupOnQueue>>, CallError>;

    /// At most `limit` cursors whose oldest unconsumed message is older than this, oldest first. A truncated list starts with one
    /// for each group and queue.
    async fn lagging(
        &self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> Result<Limited<Vec<LaggingCursor>>, CallError>;

    /// The backlogs of all tenants.
    async fn lag_report(&self) -> Result<LagReport, CallError>;

    /// Where a group reads next: in these partitions, or wherever it has a cursor.
    async fn positions(
        &self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> Result<Vec<Position>, CallError>;

    /// Whether the group has a subscription or a cursor on the queue, from memory only.
    fn is_consumer(&self, tenant: Tenant, queue: &str, group: &str) -> bool;

    /// Removes a group's cursors, on one queue or all, and its subscription with `metadata`.
    async fn delete_group(
        &self,
        tenant: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        deadline: Duration,
    ) -> Result<GroupDeleted, CallError>;

    /// Sets where a group starts to a time, on every queue where it is registered; returns on how many.
    async fn resubscribe(
        &self,
        tenant: Tenant,
        group: String,
        time: Micros,
        deadline: Duration,
    ) -> Result<u64, CallError>;

    /// Moves a group's cursors on a queue; returns how many, or `None` without such a queue or partition.
    async fn seek(&self, seek: Seek, deadline: Duration) -> Result<Option<u64>, CallError>;
}
