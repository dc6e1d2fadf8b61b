//! The timeline of a job.

use bytes::Bytes;
pub use queen_model::JobEventKind;
use queen_record::ids::{Micros, Offset};

/// One entry of a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobEvent {
    /// What happened.
    pub kind: JobEventKind,
    /// When. A gap has the time of the event after it.
    pub at: Micros,
    /// The consumer group; `None` for a trace.
    pub group: Option<String>,
    /// The offset of the message.
    pub offset: Option<Offset>,
    /// The delivery, from 1. For a gap, the first that is missing.
    pub attempt: Option<u32>,
    /// The consumer that held the lease.
    pub worker: Option<String>,
    /// The error, cut to 1 KiB.
    pub error: Option<String>,
    /// When the next attempt was due, if it was delayed.
    pub retry_at: Option<Micros>,
    /// The number of attempts in a gap.
    pub missing: Option<u32>,
    /// The [`crate::Trace::body`] of a trace.
    pub trace: Option<Bytes>,
    /// For a failure, the message's `failed` acks including this one.
    pub failures: Option<u32>,
    /// For a replay, the offset of the copy, if that is in the same partition.
    pub copy: Option<Offset>,
    /// What had ended the message before this delivery did: `cancellation` or `removal`.
    pub after: Option<String>,
}

impl JobEvent {
    /// An entry without details.
    pub fn new(kind: JobEventKind, at: Micros) -> Self {
        let (group, offset, attempt, worker, error, retry_at, missing, trace) = Default::default();
        Self {
            kind,
            at,
            group,
            offset,
            attempt,
            worker,
            error,
            retry_at,
            missing,
            trace,
            failures: None,
            copy: None,
            after: None,
        }
    }
}
