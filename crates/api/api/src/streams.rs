//! Stream processors: their queries, what these keep, and the cycles that change it.

use bytes::Bytes;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use super::{BatchSettled, BatchStep, PushAnswer, Pushes, RequestId, Rollback, StateOp};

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

/// A request to commit a cycle. A cycle without a lease is called a flush.
#[derive(Clone, Debug)]
pub struct CycleCommit<'a> {
    /// The tenant.
    pub tenant: Tenant,
    /// The cycle.
    pub cycle: QueryCycle,
    /// Its output.
    pub pushes: Pushes<'a>,
    /// The call.
    pub request: RequestId,
    /// A flush is rolled back while this group has leased the partition.
    pub flush_group: Option<String>,
    /// [`crate::subjects::State::applied_time`] before the caller read the state. A flush is rolled back if
    /// a row that it deletes was written later.
    pub flush_read_at: Option<Micros>,
}

impl<'a> CycleCommit<'a> {
    /// A request without the conditions of a flush.
    pub fn new(tenant: Tenant, cycle: QueryCycle, pushes: Pushes<'a>, request: RequestId) -> Self {
        Self { tenant, cycle, pushes, request, flush_group: None, flush_read_at: None }
    }

    /// Sets the conditions of a flush.
    #[must_use]
    pub fn with_flush(self, group: Option<String>, read_at: Option<Micros>) -> Self {
        Self { flush_group: group, flush_read_at: read_at, ..self }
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
