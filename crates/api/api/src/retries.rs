//! Retry state as front ends see it.

use queen_record::ids::{Offset, Tenant};

/// A partition whose leases keep expiring without progress for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StuckPartition {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Group name.
    pub group: String,
    /// The first message that the group has not completed.
    pub offset: Offset,
    /// Leases that have expired since the cursor last moved.
    pub expired_leases: u32,
}

/// A list of stuck partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StuckPartitions {
    /// Every affected queue and group has a row before any has a second.
    pub rows: Vec<StuckPartition>,
    /// How many there are, including those beyond the limit.
    pub total: usize,
}
