//! What an export says about the unfinished batches of jobs.

use queen_model::Batch;
use queen_record::headers::{HeaderBlock, own};
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};
use queen_state::State;
use queen_transfer::{BatchPart, ExportedBatch};

fn named<'s>(state: &'s State, tenant: Tenant, id: &str) -> Option<&'s Batch> {
    state.batches().find(tenant, Uuid::parse(id)?)
}

/// `None` unless the message is a part of an unfinished batch.
pub(super) fn standing(
    state: &State,
    (id, offset): (PartitionId, Offset),
    headers: HeaderBlock<'_>,
) -> Option<BatchPart> {
    let name = headers.get(own::PART_OF)?;
    let batch = named(state, super::queue_of(state, id)?.tenant, name)
        .filter(|it| it.finished.is_none())?;
    let lane = (id, headers.get(own::GROUP)?);
    let is_pending =
        state.batches().has_part_in(batch.number(), lane, offset..Offset(offset.0 + 1));
    Some(if is_pending { BatchPart::Pending } else { BatchPart::Ended })
}

/// The batch with this ID. `None` if it has been removed.
pub(super) fn exported(state: &State, tenant: Tenant, id: &str) -> Option<ExportedBatch> {
    named(state, tenant, id).map(ExportedBatch::of)
}
