//! An unfinished batch of jobs, which is a field of the timer of its finishing job.

use queen_model::{Batch, BatchCounts, Sealer};
use serde::{Deserialize, Serialize};

/// What a message is to its unfinished batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BatchPart {
    /// The batch waits for it.
    Pending,
    /// The batch has counted it.
    Ended,
}

/// What a batch has besides its finishing job.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExportedBatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    opened_at: String,
    sealed: bool,
    is_cancelled: bool,
    pending: u32,
    completed: u32,
    failed: u32,
    cancelled: u32,
}

impl ExportedBatch {
    /// Of a stored batch.
    pub fn of(batch: &Batch) -> Self {
        let narrow = |count| u32::try_from(count).unwrap_or(u32::MAX);
        Self {
            key: batch.key.clone(),
            opened_at: crate::time(batch.opened),
            sealed: batch.sealed_by.is_some(),
            is_cancelled: batch.is_cancelled,
            pending: narrow(batch.counts.pending()),
            completed: narrow(batch.counts.completed),
            failed: narrow(batch.counts.failed),
            cancelled: narrow(batch.counts.cancelled),
        }
    }

    /// The batch, without what its finishing job has. `None` if a time or the counts are invalid.
    pub fn batch(&self) -> Option<Batch> {
        let [pending, completed, failed, cancelled] =
            [self.pending, self.completed, self.failed, self.cancelled].map(u64::from);
        let total =
            Some(pending + completed + failed + cancelled).filter(|it| *it <= Batch::PARTS_MAX)?;
        // A cancelled batch awaits nothing. It counts and cancels the parts that have come before it.
        let awaited = if self.is_cancelled { 0 } else { pending };
        Some(Batch {
            key: self.key.clone(),
            opened: queen_time::parse(&self.opened_at)?,
            sealed_by: (self.sealed || self.is_cancelled).then_some(Sealer::Unnamed),
            is_cancelled: self.is_cancelled,
            counts: BatchCounts { total: total - pending + awaited, completed, failed, cancelled },
            awaited,
            ..Batch::default()
        })
    }
}
