//! Refuses the requests that need one position, while a group has spans in their partition.

use queen_api::PopTarget;
use queen_cycle_core::Round;
use queen_model::Refusal;
use queen_planner::consume::EngineGroup;
use queen_record::ids::PartitionId;

/// Checks that a cursor is a single position. `what` names the request in the error.
///
/// # Errors
/// The group has open unordered jobs in the partition.
pub fn check_ordered(
    round: &Round<'_>,
    key: (PartitionId, EngineGroup),
    what: &str,
) -> Result<(), Refusal> {
    if !round.engine.has_spans(round.state, key) {
        return Ok(());
    }
    let name = round.engine.partition_name(round.state, key.0).unwrap_or_default();
    Err(Refusal::BadRequest(format!(
        "{what} needs an ordered partition, but the group has open unordered jobs in {name:?}: \
         acknowledge them first, or use a queue without unorderedSpread"
    )))
}

/// For a pop that asks for conflation, and cannot make that its group's policy.
pub(super) fn check_own_conflation(
    round: &Round<'_>,
    group: EngineGroup,
    target: &PopTarget,
) -> Result<(), Refusal> {
    let state = round.state;
    let (tenant, queue, name) = round.engine.names(group);
    if let PopTarget::Partition { partition, .. } = target
        && round.overlay.registration(state, tenant, &queue, &name).is_none()
        && let Some(id) =
            state.queue(tenant, &queue).and_then(|it| state.partition_named(it, partition))
    {
        return check_ordered(round, (id, group), "conflation");
    }
    Ok(())
}
