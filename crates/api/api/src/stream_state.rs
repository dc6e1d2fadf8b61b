//! How a stream processor finds and leases partitions whose windows stay open because no message arrives.

pub use queen_ops::consume::QuietStatus;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

/// A request to lease partitions that a query has read to the end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuietClaim {
    /// The tenant.
    pub tenant: Tenant,
    /// The query.
    pub query: Uuid,
    /// Partitions of its source queue.
    pub partitions: Vec<PartitionId>,
    /// The group; `streams.<query name>` by default.
    pub group: Option<String>,
    /// The duration of the lease.
    pub lease_seconds: i64,
}

/// The result of a [`QuietClaim`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuietClaimed {
    /// The lease of all claimed partitions.
    pub lease: Uuid,
    /// When it was granted.
    pub now: Micros,
    /// The name and status of each partition, in request order.
    pub partitions: Vec<(Option<String>, QuietStatus)>,
}

/// A request for the partitions in which a query has state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatePartitionsQuery {
    /// The tenant.
    pub tenant: Tenant,
    /// The query.
    pub query: Uuid,
    /// Only partitions whose newest row is at least this old.
    pub untouched_for_ms: i64,
    /// Only partitions above this one.
    pub after: PartitionId,
    /// Partitions at most.
    pub limit: usize,
}

/// A partition in which a query has state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatePartition {
    /// Its id.
    pub id: PartitionId,
    /// Its name.
    pub name: String,
    /// Its queue.
    pub queue: String,
    /// When its newest row was written.
    pub updated: Micros,
}

/// A page of partitions, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatePartitions {
    /// The partitions.
    pub rows: Vec<StatePartition>,
    /// The `after` of the next page.
    pub next: Option<PartitionId>,
}

/// How long after its end a window is overdue.
pub const OVERDUE_AFTER_MS: i64 = 300_000;

/// Reads the end of a window, in Unix milliseconds, from a state value. The format is the client's.
pub type WindowEnd = fn(&[u8]) -> Option<i64>;

/// A query with counts of its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuerySummary {
    /// Its id.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// The queue that it reads.
    pub source: String,
    /// The queue that it writes.
    pub sink: Option<String>,
    /// The hash of its operators.
    pub config_hash: String,
    /// Partitions with state.
    pub partitions: u64,
    /// Open windows.
    pub open_windows: u64,
    /// Those that are overdue.
    pub overdue_windows: u64,
    /// The end of the oldest overdue window, in Unix milliseconds.
    pub oldest_overdue_ms: Option<i64>,
    /// Whether all rows were counted.
    pub is_exact: bool,
}
