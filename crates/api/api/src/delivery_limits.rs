//! Requests about delivery limits, and about the number of workers that a group can use.

use std::sync::Arc;

use queen_model::DeliveryLimits;
use queen_record::ids::Tenant;

/// The limits of a queue, or of one of its groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitScope {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// `None` is each group that has no limits of its own.
    pub group: Option<String>,
}

impl LimitScope {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: String, group: Option<String>) -> Self {
        Self { tenant, queue, group }
    }
}

/// Limits that have been set.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredLimits {
    /// Where they were set.
    pub scope: LimitScope,
    /// The limits.
    pub limits: DeliveryLimits,
}

impl StoredLimits {
    /// The arguments are the fields of the same names.
    pub fn new(scope: LimitScope, limits: DeliveryLimits) -> Self {
        Self { scope, limits }
    }
}

/// What a change of limits found before it took effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimitsChanged {
    /// Whether exactly this scope had limits.
    pub had_limits: bool,
    /// Whether the queue did not exist. Setting limits creates it.
    pub is_queue_unknown: bool,
    /// Whether the request names a group that the queue does not have.
    pub is_group_unknown: bool,
}

/// The named keys that the result of a patch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReturnedKeys {
    /// All, which takes milliseconds if there are thousands.
    All,
    /// At least those that the patch names.
    Changed,
}

/// The result of a patch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LimitsPatched {
    /// What it found. A patch that only removes creates no queue.
    pub found: LimitsChanged,
    /// The limits after it.
    pub limits: DeliveryLimits,
}

/// The partitions that the workers of a group could hold at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Partitions under a live lease.
    pub leased: u64,
    /// Jobs that workers report as running, and have already acknowledged. Only the leader knows.
    pub acknowledged: u64,
    /// Other partitions that could be leased now, if every token bucket were full.
    pub ready: u64,
    /// Partitions with a deliverable message that limits keep back.
    pub limited: u64,
    /// Whether the group has not popped yet. The counts then apply only if it will start at the oldest message.
    pub is_new_group: bool,
    /// Whether the queue has the recommended preset, with which a group does so by default.
    pub is_recommended: bool,
}

impl Demand {
    /// The most workers that would all have work.
    pub fn deliverable(&self) -> u64 {
        self.leased + self.acknowledged + self.ready
    }
}

/// The demand of one group on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDemand {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: Arc<str>,
    /// Group name.
    pub group: Arc<str>,
    /// The counts.
    pub demand: Demand,
    /// Whether a pop is waiting or ended recently.
    pub is_polling: bool,
    /// The age of the oldest pending message that no pause, limit, delay or requested retry
    /// explains. `None` without a backlog.
    pub unexplained_seconds: Option<u64>,
}

impl GroupDemand {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: Arc<str>, group: Arc<str>, demand: Demand) -> Self {
        Self { tenant, queue, group, demand, is_polling: false, unexplained_seconds: None }
    }
}
