//! Refuses the requests that need one position, while a group has spans in their partition.

use queen_api::PopTarget;
use queen_model::Refusal;
use queen_planner::consume::EngineGroup;
use queen_record::ids::PartitionId;
use queen_state::State;

use crate::Context;

/// `what` names the request.
pub(super) fn check_ordered(
    cx: &Context,
    state: &State,
    key: (PartitionId, EngineGroup),
    what: &str,
) -> Result<(), Refusal> {
    if !cx.engine.has_spans(state, key) {
        return Ok(());
    }
    let name = cx.engine.partition_name(state, key.0).unwrap_or_default();
    Err(Refusal::BadRequest(format!(
        "{what} needs an ordered partition, but the group has open unordered jobs in {name:?}: \
         acknowledge them first, or use a queue without unorderedSpread"
    )))
}

/// For a pop that asks for conflation, and cannot make that its group's policy.
pub(super) fn check_own_conflation(
    cx: &Context,
    state: &State,
    group: EngineGroup,
    target: &PopTarget,
) -> Result<(), Refusal> {
    let (tenant, queue, name) = cx.engine.names(group);
    if let PopTarget::Partition { partition, .. } = target
        && cx.overlay.registration(state, tenant, &queue, &name).is_none()
        && let Some(id) =
            state.queue(tenant, &queue).and_then(|it| state.partition_named(it, partition))
    {
        return check_ordered(cx, state, (id, group), "conflation");
    }
    Ok(())
}
