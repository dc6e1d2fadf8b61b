//! Stream processors: their queries, what these keep, and the cycles that change it.

use bytes::Bytes;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use super::{BatchSettled, BatchStep, PushAnswer, Rollback, StateOp};

/// One step of a query over a leased batch: what it keeps, what it pushes and the batch's place change together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryCycle {
    /// The query.
    pub query: Uuid,
    /// The partition that it read.
    pub partition: PartitionId,
    /// The batch; `None` leaves it alone.
    pub settle: Option<BatchSettle>,
    /// In order.
    pub ops: Vec<StateOp>,
}

/// A cycle without a lease, from a caller that is known to have read the state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckedFlush {
    /// The cycle.
    pub cycle: QueryCycle,
    /// The group that must not have leased the partition. The default is that of the query.
    pub group: Option<String>,
    /// [`crate::Reads::applied_time`] before the caller's read.
    pub read_at: Micros,
}

impl CheckedFlush {
    /// A flush with these fields.
    pub fn new(cycle: QueryCycle, group: Option<String>, read_at: Micros) -> Self {
        Self { cycle, group, read_at }
    }
}

/// What becomes of a leased batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchSettle {
    /// Group that leased it.
    pub group: String,
    /// The lease; a text that is no UUID is nobody's.
    pub lease: Option<Uuid>,
    /// What becomes of it.
    pub step: BatchStep,
}

/// What a cycle did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CycleDone {
    /// The queue of its partition.
    pub queue: String,
    /// What became of its batch.
    pub settled: Option<BatchSettled>,
}

/// The end of a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CycleAnswer {
    /// All of it happened.
    Committed {
        /// What it did.
        done: CycleDone,
        /// One per pushed item, in order.
        pushes: Vec<PushAnswer>,
    },
    /// Nothing of it happened.
    RolledBack(Rollback),
    /// There is no such query.
    NoQuery,
    /// There is no such partition.
    NoPartition,
}

/// Which rows of a query's state are wanted; all conditions hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryStateQuery {
    /// Whose.
    pub tenant: Tenant,
    /// The query.
    pub query: Uuid,
    /// The partition.
    pub partition: PartitionId,
    /// Only these keys; none of them twice.
    pub keys: Option<Vec<String>>,
    /// Only keys that begin with this.
    pub prefix: String,
}

/// Something that a query keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryStateRow {
    /// Key.
    pub key: String,
    /// The value's JSON.
    pub value: Bytes,
    /// When it was written.
    pub updated: Micros,
}
