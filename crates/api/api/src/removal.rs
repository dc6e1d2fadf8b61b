//! Cancelling, purging and erasing messages, and the quotas of tenants.

use std::sync::Arc;

use queen_model::{Erasure, Partitions, Quota, Removed};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};

use crate::Extended;

/// Some partitions of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Which partitions.
    pub partitions: Partitions,
}

impl Selection {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: String, partitions: Partitions) -> Self {
        Self { tenant, queue, partitions }
    }
}

/// Cancels every retained message of a partition that has a transactionId.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CancelRequest {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// The transactionId.
    pub transaction_id: String,
    /// Only the jobs of this kind.
    pub kind: Option<String>,
    /// Only the messages with these message IDs.
    pub message_ids: Option<Vec<Uuid>>,
}

impl CancelRequest {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: String, partition: String, transaction_id: String) -> Self {
        Self { tenant, queue, partition, transaction_id, kind: None, message_ids: None }
    }
}

/// The result of a [`CancelRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cancelled {
    /// The messages, ascending.
    pub offsets: Vec<Offset>,
    /// The groups that had completed the newest of them.
    pub completed_by: Vec<String>,
    /// The groups that have one of them under a live lease.
    pub held_by: Vec<String>,
}

/// The result of a lease extension, with the messages that the holder should stop working on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// The extension.
    pub extended: Extended,
    /// The cancelled messages that are not acknowledged, each with the ID and the name of its partition.
    pub cancelled: Vec<(PartitionId, Arc<str>, Offset)>,
    /// The ID and the name of each partition that was extended. A line is listed once for each job
    /// that is leased separately, with the offset of that job.
    pub held: Vec<(PartitionId, Arc<str>, Option<Offset>)>,
}

impl From<Extended> for Renewed {
    fn from(extended: Extended) -> Self {
        Self { extended, cancelled: Vec::new(), held: Vec::new() }
    }
}

/// Removes the messages that were pushed before the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeRequest {
    /// From where.
    pub selection: Selection,
    /// Whether it only counts them.
    pub is_dry_run: bool,
    /// A later request with the same key and selection spares what was pushed after this one.
    pub idempotency_key: Option<String>,
    /// Whether an erasure must leave the limits of its keys.
    pub keeps_limits: bool,
    /// Whether a purge also cancels the one-time timers.
    pub cancels_timers: bool,
}

impl PurgeRequest {
    /// One without an idempotency key.
    pub fn new(selection: Selection, is_dry_run: bool) -> Self {
        Self {
            selection,
            is_dry_run,
            idempotency_key: None,
            keeps_limits: false,
            cancels_timers: false,
        }
    }
}

/// The result of a [`PurgeRequest`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// Includes what earlier requests with the idempotency key have reported.
    pub counts: Removed,
    /// Whether there was such a request.
    pub is_repeated: bool,
    /// The timers of the selection that stay.
    pub timers_left: u64,
}

/// An erasure and its progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureStatus {
    /// `None` for a dry run.
    pub id: Option<Uuid>,
    /// The request.
    pub erasure: Erasure,
    /// Each node or standby that may still have its bytes, with the reason. Empty once it is done.
    pub waiting_for: Vec<(String, String)>,
}

impl ErasureStatus {
    /// The arguments are the fields of the same names.
    pub fn new(id: Option<Uuid>, erasure: Erasure, waiting_for: Vec<(String, String)>) -> Self {
        Self { id, erasure, waiting_for }
    }
}

/// A queue that does not exist, but has timers or results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentQueue {
    /// Queue name.
    pub name: String,
    /// The separator that it had, if that is still known.
    pub separator: Option<&'static str>,
}

/// A tenant's quota, and what counts against it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaUse {
    /// Without limits if none is set.
    pub quota: Quota,
    /// See [`Quota::max_bytes`].
    pub bytes: u64,
    /// The partitions.
    pub partitions: u64,
}
