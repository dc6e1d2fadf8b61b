//! What the broker says about a batch.

use serde::Deserialize;

/// The parts of a batch by their first ending. A replay changes no count.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
pub struct BatchCounts {
    /// The sum of the other counts.
    pub total: u64,
    /// The parts that have not ended.
    pub pending: u64,
    /// The parts whose handler has succeeded.
    pub completed: u64,
    /// The parts that have failed for good, or expired.
    pub failed: u64,
    /// The parts that were cancelled or removed.
    pub cancelled: u64,
}

/// Why a batch's finishing job runs.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BatchReason {
    /// The batch is sealed, and every part has ended.
    Done,
    /// Its deadline has passed. The pending parts still run.
    Deadline,
    /// It was cancelled.
    Cancelled,
    /// A reason that this release of the library does not know.
    #[serde(other)]
    Unknown,
}

/// What [`Job::batch`](crate::Job::batch) tells a finishing job.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct FinishedBatch {
    /// Why the batch has finished.
    pub reason: BatchReason,
    /// The counts at that time.
    #[serde(flatten)]
    pub counts: BatchCounts,
}

/// How far a batch has come.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum BatchState {
    /// A producer can add parts.
    Open,
    /// It waits for its parts. Only a running part can add more.
    Sealed,
    /// Its finishing job is enqueued.
    Finished,
    /// A state that this release of the library does not know.
    #[serde(other)]
    Unknown,
}

/// What [`BatchHandle::status`](crate::BatchHandle::status) returns. Times are in RFC 3339.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BatchStatus {
    /// The broker's ID of the batch, for [`DeadLetters::batch`](crate::DeadLetters::batch).
    pub id: String,
    /// How far it has come.
    pub state: BatchState,
    /// Set when it has finished, and from a cancel on.
    pub reason: Option<BatchReason>,
    /// The counts of its parts.
    #[serde(flatten)]
    pub counts: BatchCounts,
    /// When it was opened.
    pub opened_at: String,
    /// When its finishing job runs at the latest.
    pub deadline: String,
    /// The queues of its parts.
    pub queues: Vec<String>,
}
