//! What applications ask about one job: where it is, and what its handler has stored.

use bytes::Bytes;
use queen_record::ids::{Micros, Offset, Tenant, Uuid};

use crate::Cancelled;

/// The progress or the checkpoint of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobValue {
    /// The handler's value.
    pub json: Bytes,
    /// When it was stored.
    pub at: Micros,
}

/// What a worker needs to know of a job that it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunningState {
    /// Whether somebody has cancelled it.
    pub is_cancelled: bool,
    /// Its last checkpoint, if that was asked for.
    pub checkpoint: Option<JobValue>,
}

/// What a timer, a message or a dead letter says about its job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobStamp {
    /// The ID of its message.
    pub message_id: Option<Uuid>,
    /// The header `kind`.
    pub kind: Option<String>,
    /// The subject of the token that pushed it.
    pub producer: Option<String>,
}

/// A job as an application names it.
#[derive(Clone, Debug)]
pub struct JobName {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Its transaction ID.
    pub id: String,
    /// Only the partitions of this key.
    pub key: Option<String>,
    /// Only this partition.
    pub partition: Option<String>,
    /// Leaves out the replays and the dead letters of other groups.
    pub group: Option<String>,
}

/// The result of a search by [`JobName`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution<T> {
    /// One partition has the ID.
    One(T),
    /// Nothing has it.
    Missing,
    /// These two partitions have it, and perhaps more.
    Ambiguous([String; 2]),
}

/// The pending timer of a job, or else its newest message or dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvedJob {
    /// Partition name.
    pub partition: String,
    /// `None` for a timer, and for a dead letter that was imported without it.
    pub offset: Option<Offset>,
    /// Its message ID and its kind.
    pub stamp: JobStamp,
    /// The keys of the pending timers with its ID.
    pub timer_keys: Vec<String>,
}

/// What the cancellation of a job by its ID has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CancelledJob {
    /// Partition name.
    pub partition: String,
    /// The number of timers that were removed.
    pub timers: usize,
    /// What became of its messages.
    pub messages: Cancelled,
}
