//! Reads what handlers have stored about their jobs: progress, checkpoints and results.

use bytes::Bytes;
use queen_api::{CallError, JobPlace, JobValue, RunningState};
use queen_ops::job::{NoteKind, StoredResult};
use queen_record::ids::Tenant;
use queen_state::internal::{JobNoteTable, NoteKey};
use queen_views::{Views, opened, place};

/// The state of each job that a worker runs, in order.
///
/// # Errors
/// A checkpoint cannot be decrypted.
pub fn running_jobs(
    views: &Views,
    tenant: Tenant,
    jobs: &[JobPlace],
    with_checkpoints: bool,
) -> Result<Vec<RunningState>, CallError> {
    let of_job = |job: &JobPlace| {
        let is_cancelled = {
            let state = views.read_state();
            let queue = state.queue(tenant, &job.queue);
            let id = queue.and_then(|queue| state.partition_named(queue, &job.partition));
            let offsets = job.offset..queen_record::ids::Offset(job.offset.0.saturating_add(1));
            id.is_some_and(|id| state.removals().cancellations_in(id, offsets).next().is_some())
        };
        let checkpoint = with_checkpoints.then(|| note(views, tenant, job, NoteKind::Checkpoint));
        Ok(RunningState { is_cancelled, checkpoint: checkpoint.transpose()?.flatten() })
    };
    jobs.iter().map(of_job).collect()
}

/// The progress or the checkpoint of a job that has not ended.
pub(crate) fn note(
    views: &Views,
    tenant: Tenant,
    job: &JobPlace,
    kind: NoteKind,
) -> Result<Option<JobValue>, CallError> {
    let stored = || {
        let state = views.read_state();
        let queue = state.queue(tenant, &job.queue)?;
        let partition = state.partition_named(queue, &job.partition)?;
        let group = queue.group(&job.group)?.number;
        let key = NoteKey { partition, group, offset: job.offset, kind };
        let row = state.row::<JobNoteTable>(key).filter(|_| state.is_note_needed(key))?;
        let note = row.value()?;
        Some((Bytes::copy_from_slice(note.data), note.is_encrypted, row.updated()))
    };
    let Some((data, is_encrypted, at)) = stored() else { return Ok(None) };
    let place = || place(&job.queue, &job.partition, job.offset.0.cast_signed());
    Ok(Some(JobValue { json: opened(views, (&data, is_encrypted), place)?, at }))
}

/// Replaces the stored form of each result by its JSON. Other values stay as they are.
///
/// # Errors
/// A result cannot be decrypted.
pub fn open_results<'v>(
    views: &Views,
    values: impl IntoIterator<Item = &'v mut Bytes>,
) -> Result<(), CallError> {
    for value in values {
        if let Some(StoredResult { data, is_encrypted, .. }) = StoredResult::read(value) {
            let place = || "the result of a job".to_owned();
            *value = opened(views, (&value.slice_ref(data), is_encrypted), place)?;
        }
    }
    Ok(())
}
