//! Declares a consumer group. It logs what the group's first pop would.

use queen_api::{CallError, GroupDeclaration, QUEUE_MODE, Subscribe};
use queen_cycle_core::{Reply, Round};
use queen_model::Refusal;
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::limits::check_names;
use queen_record::ids::Tenant;

use super::filters::{GroupName, require_filter};
use super::pops::start_of;
use super::{Scans, consumption};

/// Creates a group unless it exists. The response is `None` if the queue does not exist.
pub fn declare(
    round: &mut Round<'_>,
    scans: &mut Scans,
    declaration: &GroupDeclaration,
    reply: Reply<Option<bool>>,
) {
    let result = plan(round, scans, declaration).map_err(CallError::from);
    round.respond(reply, result);
}

fn plan(
    round: &mut Round<'_>,
    scans: &mut Scans,
    GroupDeclaration { tenant, queue, group, start, conflation, filter, .. }: &GroupDeclaration,
) -> Result<Option<bool>, Refusal> {
    let state = round.state;
    check_names(queue, group)?;
    if group == QUEUE_MODE && (*conflation || *start != Subscribe::All) {
        let text = "consumers without a group always start at all, and have no conflation";
        return Err(Refusal::BadRequest(text.to_owned()));
    }
    if round.overlay.queue(state, *tenant, queue).is_none() {
        return Ok(None);
    }
    let is_new = !exists(round, *tenant, queue, group);
    let start = match start {
        Subscribe::At(date) => start_of(&Subscribe::At(state.timestamp_of_date(*date))),
        other => start_of(other),
    };
    let terms = GroupTerms { start, since: round.now, conflation: *conflation };
    if let Some(wanted) = filter {
        require_filter(
            round,
            scans,
            GroupName { tenant: *tenant, queue, group },
            wanted,
            Some(terms),
        )?;
    } else {
        // A group that has only popped by name gets its subscription now. Its consumers expect
        // every message, so it does not begin to conflate.
        let terms = GroupTerms { conflation: *conflation && is_new, ..terms };
        let mut catalog = Catalog { state, overlay: round.overlay, plan: round.plan };
        catalog.register(&mut round.draft, (*tenant, queue), group, terms)?;
    }
    if let Some(stored) = state.queue(*tenant, queue) {
        consumption::record_declaration(round, stored, group);
    }
    Ok(Some(is_new))
}

/// Whether a group has a subscription or a cursor, including changes in flight.
pub fn exists(round: &mut Round<'_>, tenant: Tenant, queue: &str, group: &str) -> bool {
    let state = round.state;
    let Some(view) = round.overlay.queue(state, tenant, queue) else { return false };
    let is_deleted = view.in_flight || round.overlay.is_group_deleted(tenant, queue, group);
    let applied = state.queue(tenant, queue).and_then(|row| row.group(group));
    let number = round.engine.group(tenant, queue, group);
    applied.is_some_and(|applied| applied.is_consumer() && !is_deleted)
        || round.overlay.subscription(state, tenant, queue, group).is_some()
        || round.engine.has_parts(number)
}
