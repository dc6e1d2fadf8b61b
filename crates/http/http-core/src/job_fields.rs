//! What responses say about batches of jobs, and the fields that a pop makes of the broker's own headers.

use std::collections::BTreeSet;

use queen_model::{Batch, BatchCounts, BatchEnd, BatchResult};
use queen_record::headers::HeaderBlock;
use queen_record::job::{FailureCause, JobField};
use serde::Serialize;
use utoipa::ToSchema;

use crate::json::Json;
use crate::wire::{Id, TimeMicros};

/// A batch of jobs.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobBatch {
    /// Names the batch in `partOf`, and in the filter `batch` of dead letters.
    id: Id,
    queue: String,
    kind: String,
    transaction_id: String,
    #[schema(required)]
    key: Option<String>,
    partition: String,
    /// That of its finishing job.
    message_id: Id,
    /// `open`, `sealed` or `finished`.
    state: &'static str,
    /// `done`, `deadline` or `cancelled`. It is null until the batch is finished or cancelled.
    #[schema(required)]
    reason: Option<&'static str>,
    total: u64,
    pending: u64,
    completed: u64,
    failed: u64,
    cancelled: u64,
    opened_at: TimeMicros,
    deadline: TimeMicros,
    /// The queues of its parts.
    queues: BTreeSet<String>,
}

impl From<Batch> for JobBatch {
    fn from(batch: Batch) -> Self {
        let BatchCounts { total, completed, failed, cancelled } = batch.counts;
        let reason = batch
            .finished
            .map(|it| it.reason)
            .or(batch.is_cancelled.then_some(BatchEnd::Cancelled));
        Self {
            id: Id(batch.id),
            queue: batch.queue,
            kind: batch.kind,
            transaction_id: batch.name,
            key: batch.key,
            partition: batch.partition,
            message_id: Id(batch.message_id),
            state: match (batch.finished, batch.sealed_by) {
                (Some(_), _) => "finished",
                (None, Some(_)) => "sealed",
                (None, None) => "open",
            },
            reason: reason.map(BatchEnd::name),
            total,
            pending: batch.counts.pending(),
            completed,
            failed,
            cancelled,
            opened_at: TimeMicros(batch.opened),
            deadline: TimeMicros(batch.deadline),
            queues: batch.groups.into_iter().map(|(queue, _)| queue).collect(),
        }
    }
}

/// How the batch of a finishing job has ended.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only its schema is used")]
pub struct PoppedBatch {
    /// `done`, `deadline` or `cancelled`.
    reason: String,
    total: u64,
    pending: u64,
    completed: u64,
    failed: u64,
    cancelled: u64,
}

/// The dead letter that has led to a failure job.
#[derive(ToSchema)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
pub struct PoppedFailure {
    kind: String,
    error: String,
    expired: bool,
    dead_letter_id: Id,
}

/// Appends the fields of a popped job that come from the broker's own headers.
pub(crate) fn write(json: &mut Json, headers: HeaderBlock<'_>) {
    for field in headers.job().fields() {
        match field {
            JobField::PartOf(batch) => {
                json.field("partOf").string(batch);
            }
            JobField::Enqueued(time) => {
                json.field("enqueuedAt").iso3(time);
            }
            JobField::Result(BatchResult { reason, counts }) => {
                json.field("batch").raw("{").field("reason").string(reason.name());
                json.field("total").u64(counts.total).field("pending").u64(counts.pending());
                json.field("completed").u64(counts.completed).field("failed").u64(counts.failed);
                json.field("cancelled").u64(counts.cancelled).raw("}");
            }
            JobField::Failure(FailureCause { letter, kind, error, is_expired }) => {
                json.field("failure").raw("{").field("kind").string(kind);
                json.field("error").string(error).field("expired").bool(is_expired);
                json.field("deadLetterId").uuid(&letter).raw("}");
            }
        }
    }
}
