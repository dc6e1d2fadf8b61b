//! What an export says about the unfinished batches of jobs.

use queen_record::headers::HeaderBlock;
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_state::State;
use queen_transfer::{BatchPart, ExportedBatch};

/// `None` unless the message is a part of an unfinished batch.
pub(super) fn standing(
    state: &State,
    (id, offset): (PartitionId, Offset),
    headers: HeaderBlock<'_>,
) -> Option<BatchPart> {
    let job = headers.job();
    let part_of = job.part_of()?;
    let batch = state
        .batches()
        .find(super::queue_of(state, id)?.tenant, part_of)
        .filter(|it| it.finished.is_none())?;
    let lane = (id, job.group()?);
    let is_pending =
        state.batches().has_part_in(batch.number(), lane, offset..Offset(offset.0 + 1));
    Some(if is_pending { BatchPart::Pending } else { BatchPart::Ended })
}

/// The batch with this ID. `None` if it has been removed.
pub(super) fn exported(state: &State, tenant: Tenant, id: Uuid) -> Option<ExportedBatch> {
    state.batches().find(tenant, id).map(ExportedBatch::of)
}
