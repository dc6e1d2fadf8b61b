//! Changes of what stream processors keep.

use bytes::Bytes;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

/// A query, registered anew or again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuerySet {
    /// Its id.
    pub id: Uuid,
    /// Whose.
    pub tenant: Tenant,
    /// Its name.
    pub name: String,
    /// The queue that it reads.
    pub source: String,
    /// The queue that it writes, if it named one.
    pub sink: Option<String>,
    /// Stands for what it does.
    pub config_hash: String,
    /// When it was registered first.
    pub created: Micros,
    /// When it was registered last.
    pub updated: Micros,
    /// Whether all that it keeps is gone.
    pub reset: bool,
}

/// Something that a query keeps for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryStatePut {
    /// The query.
    pub query: Uuid,
    /// The partition.
    pub partition: PartitionId,
    /// Key.
    pub key: String,
    /// The value's JSON.
    pub value: Bytes,
    /// When it was written.
    pub updated: Micros,
}
