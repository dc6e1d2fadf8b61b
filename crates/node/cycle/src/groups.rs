//! Declares a consumer group. It logs what the group's first pop would.

use queen_api::{CallError, GroupDeclaration, QUEUE_MODE, Subscribe};
use queen_model::Refusal;
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::Tenant;
use queen_state::State;

use super::filters::require_filter;
use super::pops::start_of;
use super::{Context, Ready, Reply, consumption};

pub(super) fn declare(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    declaration: &GroupDeclaration,
    reply: Reply<Option<bool>>,
) {
    let result = plan(cx, state, draft, declaration).map_err(CallError::from);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
}

fn plan(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    GroupDeclaration { tenant, queue, group, start, conflation, filter, .. }: &GroupDeclaration,
) -> Result<Option<bool>, Refusal> {
    check_names(queue, group)?;
    if group == QUEUE_MODE && (*conflation || *start != Subscribe::All) {
        let text = "consumers without a group always start at all, and have no conflation";
        return Err(Refusal::BadRequest(text.to_owned()));
    }
    if cx.overlay.queue(state, *tenant, queue).is_none() {
        return Ok(None);
    }
    let is_new = !exists(cx, state, *tenant, queue, group);
    let start = match start {
        Subscribe::At(date) => start_of(&Subscribe::At(state.timestamp_of_date(*date))),
        other => start_of(other),
    };
    let terms = GroupTerms { start, since: draft.now(), conflation: *conflation };
    if let Some(wanted) = filter {
        require_filter(cx, state, draft, ((*tenant, queue), group), wanted, Some(terms))?;
    } else {
        // A group that has only popped by name gets its subscription now. Its consumers expect
        // every message, so it does not begin to conflate.
        let terms = GroupTerms { conflation: *conflation && is_new, ..terms };
        let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan: cx.plans.current() };
        catalog.register(draft, (*tenant, queue), group, terms)?;
    }
    if let Some(stored) = state.queue(*tenant, queue) {
        consumption::record_declaration(cx, state, draft, stored, group);
    }
    Ok(Some(is_new))
}

/// Whether a group has a subscription or a cursor, including changes in flight.
pub(super) fn exists(
    cx: &mut Context,
    state: &State,
    tenant: Tenant,
    queue: &str,
    group: &str,
) -> bool {
    let Some(view) = cx.overlay.queue(state, tenant, queue) else { return false };
    let is_deleted = view.in_flight || cx.overlay.is_group_deleted(tenant, queue, group);
    let applied = state.queue(tenant, queue).and_then(|row| row.group(group));
    let number = cx.engine.group(tenant, queue, group);
    applied.is_some_and(|applied| applied.is_consumer() && !is_deleted)
        || cx.overlay.subscription(state, tenant, queue, group).is_some()
        || cx.engine.has_parts(number)
}
