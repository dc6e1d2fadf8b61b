//! Finds the groups from which a pop takes, and registers them.

use queen_api::{PartitionFilter, PopRequest, PopTarget, QUEUE_MODE};
use queen_cycle_core::Round;
use queen_model::Refusal;
use queen_planner::consume::EngineGroup;
use queen_planner_ingest::catalog::Catalog;
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::limits::check_names;
use smallvec::SmallVec;

use super::{declared, is_recommended, terms_of};
use crate::{consumption, unordered};

/// Checks a pop's names and registers its group where it does that; returns the group on each queue.
pub(super) fn enter(
    round: &mut Round<'_>,
    request: &PopRequest,
    filter: Option<&dyn PartitionFilter>,
) -> Result<SmallVec<[EngineGroup; 1]>, Refusal> {
    let state = round.state;
    let tenant = request.tenant;
    let mut queues: SmallVec<[String; 1]> = match &request.target {
        PopTarget::Queue(queue) => [queue.clone()].into(),
        PopTarget::Partition { queue, partition } => {
            check_names(queue, partition)?;
            [queue.clone()].into()
        }
        PopTarget::Labels { namespace, task } => {
            let mut queues = labelled(round, tenant, namespace.as_deref(), task.as_deref());
            if let Some(filter) = filter {
                queues.retain(|queue| filter.may_consume(queue, None, &request.group));
            }
            queues
        }
    };
    declared::retain(round, request, &mut queues)?;
    // A pinned pop does not register a named group, unless the policy must be kept.
    let is_pinned = matches!(request.target, PopTarget::Partition { .. });
    let registers = !is_pinned || request.conflation == Some(true) || request.group == QUEUE_MODE;
    let mut groups = SmallVec::new();
    for queue in &queues {
        check_names(queue, &request.group)?;
        let missing = round.overlay.queue(state, tenant, queue).is_none();
        // A subscription applies to every partition.
        let is_confined =
            is_pinned && filter.is_some_and(|it| !it.may_consume(queue, None, &request.group));
        if registers && !(is_pinned && missing) && !is_confined {
            let mut terms = terms_of(request, round.now);
            let by_labels = matches!(request.target, PopTarget::Labels { .. });
            if by_labels && request.is_default_start && is_recommended(round, tenant, queue) {
                terms.start = Start::All;
            }
            let plan = round.plan;
            let mut catalog = Catalog { state, overlay: round.overlay, plan };
            catalog.register(&mut round.draft, (tenant, queue), &request.group, terms)?;
        }
        if let Some(stored) = state.queue(tenant, queue) {
            consumption::record_poll(round, stored, &request.group);
        }
        let group = round.engine.group(tenant, queue, &request.group);
        if is_confined && request.conflation == Some(true) {
            unordered::check_own_conflation(round, group, &request.target)?;
        }
        groups.push(group);
    }
    Ok(groups)
}

/// The names of the applied queues with these labels.
fn labelled(
    round: &Round<'_>,
    tenant: queen_record::ids::Tenant,
    namespace: Option<&str>,
    task: Option<&str>,
) -> SmallVec<[String; 1]> {
    let matches = |queue: &&queen_state::Queue| {
        namespace.is_none_or(|label| queue.options.namespace == label)
            && task.is_none_or(|label| queue.options.task == label)
    };
    let live = |queue: &&queen_state::Queue| {
        round.overlay.queue(round.state, tenant, &queue.name).is_some_and(|view| !view.in_flight)
    };
    let queues = round.state.catalog().queues(tenant).filter(matches).filter(live);
    queues.map(|queue| queue.name.to_string()).collect()
}
