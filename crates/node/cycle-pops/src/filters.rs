//! Filtered groups: stores their filters, and evaluates small appends in the entry that stores them.
//!
//! Whatever is not evaluated here is left to [`Scans`]. Both record their results with the same
//! effect.

mod scans;

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::{CallError, FilterChange, FilterConflict, QUEUE_MODE, WantedFilter};
use queen_cycle_core::{Reply, Round};
use queen_model::{Effect, Evaluated, ExtensionEffect, Refusal};
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Route;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{EntryIndex, Offset, PartitionId, QueueId, Tenant};
use queen_state::{GroupFilter, Queue};

use super::pops::record_of;

pub use scans::Scans;

/// The bytes that the core thread evaluates in one plan, over all groups.
const PLAN_BYTES: u64 = 256 << 10;
/// What one result counts against that, beside its messages.
const RESULT_BYTES: u64 = 64;

/// The full name of a consumer group.
#[derive(Clone, Copy, Debug)]
pub struct GroupName<'a> {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: &'a str,
    /// Group name.
    pub group: &'a str,
}

/// What this node has done for filtered groups as a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterStats {
    /// Messages evaluated, counted once for each group.
    pub evaluated: u64,
    /// Those of them that matched.
    pub matched: u64,
    /// Groups for which a scan is under way now.
    pub scanning: usize,
}

pub(super) fn mismatch() -> Refusal {
    FilterConflict::Mismatch.refusal(
        "where differs from the filter of the group: omit it, or change the group's filter",
    )
}

/// Changes the filter of a group. The response says whether that has created the group.
pub fn set_filter(
    round: &mut Round<'_>,
    scans: &mut Scans,
    change: &FilterChange,
    reply: Reply<bool>,
) {
    let result = plan_filter(round, scans, change).map_err(CallError::from);
    round.respond(reply, result);
}

fn plan_filter(
    round: &mut Round<'_>,
    scans: &mut Scans,
    FilterChange { tenant, queue, group, wanted, .. }: &FilterChange,
) -> Result<bool, Refusal> {
    let name = GroupName { tenant: *tenant, queue, group };
    let Some(stored) = filter_of(round, name) else {
        let terms = GroupTerms { start: Start::End, since: round.now, conflation: false };
        return create_filtered(round, scans, name, wanted, terms).map(|()| true);
    };
    if *stored.current() != wanted.filter {
        let filter = stored.changed(Arc::clone(&wanted.filter), round.now);
        store_filter(round, scans, name, filter);
    }
    Ok(false)
}

/// Checks the `where` of a pop, and creates its group if that is new. Without `terms`, the caller
/// may not create it.
///
/// # Errors
/// The group has another filter or none, or it cannot be created.
pub fn require_filter(
    round: &mut Round<'_>,
    scans: &mut Scans,
    name: GroupName<'_>,
    wanted: &WantedFilter,
    terms: Option<GroupTerms>,
) -> Result<(), Refusal> {
    match (filter_of(round, name), terms) {
        (Some(stored), _) if stored.current().stands_for(&wanted.filter) => Ok(()),
        (Some(_), _) => Err(mismatch()),
        (None, Some(terms)) => create_filtered(round, scans, name, wanted, terms),
        (None, None) => Err(Refusal::BadRequest(
            "where creates a filtered group, which needs a grant for the whole queue".to_owned(),
        )),
    }
}

fn create_filtered(
    round: &mut Round<'_>,
    scans: &mut Scans,
    name: GroupName<'_>,
    wanted: &WantedFilter,
    terms: GroupTerms,
) -> Result<(), Refusal> {
    let state = round.state;
    let GroupName { tenant, queue, group } = name;
    check_names(queue, group)?;
    if group == QUEUE_MODE {
        return Err(Refusal::BadRequest("where requires a consumerGroup".to_owned()));
    }
    if round.overlay.queue(state, tenant, queue).is_none() {
        let text = "the queue does not exist: create it before a filtered group";
        return Err(FilterConflict::NoQueue.refusal(text));
    }
    if super::groups::exists(round, tenant, queue, group) {
        let text = "the group exists without a filter: use another name for the filtered group";
        return Err(FilterConflict::Mismatch.refusal(text));
    }
    let max = wanted.groups_max;
    if round.overlay.filter_count(state, (tenant, queue)) >= max {
        let text = format!("the queue already has {max} filtered groups: delete one");
        return Err(FilterConflict::TooManyGroups.refusal(&text));
    }
    let mut catalog = Catalog { state, overlay: round.overlay, plan: round.plan };
    catalog.register(&mut round.draft, (tenant, queue), group, terms)?;
    let filter = GroupFilter::new(Arc::clone(&wanted.filter), round.now);
    store_filter(round, scans, name, filter);
    Ok(())
}

/// Has the messages from these places on evaluated again with the current filter. Call it for the
/// seek of a group. It does nothing if the group's filter has never changed.
pub fn refilter(
    round: &mut Round<'_>,
    scans: &mut Scans,
    name: GroupName<'_>,
    places: impl Iterator<Item = (PartitionId, QueueId, Offset)>,
) {
    let Some(filter) = filter_of(round, name).filter(|it| it.has_changed()) else {
        return;
    };
    store_filter(round, scans, name, filter.for_all_times());
    for (id, route, from) in places {
        let effect = ExtensionEffect::MatchesDropped { id, group: name.group.into(), from };
        round.draft.add(effect.into(), Route::Partition(route, id), 32 + name.group.len());
    }
}

/// The filter of a group, as the plans in flight leave it.
fn filter_of(round: &Round<'_>, name: GroupName<'_>) -> Option<Arc<GroupFilter>> {
    round.overlay.filter(round.state, (name.tenant, name.queue), name.group)
}

fn store_filter(
    round: &mut Round<'_>,
    scans: &mut Scans,
    name: GroupName<'_>,
    filter: GroupFilter,
) {
    let (mut catalog, draft) = round.catalog();
    catalog.set_filter(draft, (name.tenant, name.queue), name.group, filter);
    scans.restart(name, round.plan);
}

/// Whether effects may be added for the partitions of an applied queue.
fn is_kept(round: &Round<'_>, queue: &Queue) -> bool {
    round
        .overlay
        .queue(round.state, queue.tenant, &queue.name)
        .is_some_and(|view| view.id == queue.id)
}

/// Evaluates what this plan appends, as far as its budget goes. The backlog of a group is then
/// exact once the push has its response.
pub fn evaluate_appended(round: &mut Round<'_>, scans: &mut Scans) {
    let state = round.state;
    if !state.catalog().has_filters() {
        return;
    }
    let (mut budget, mut results) = (PLAN_BYTES, Vec::new());
    let mut created = BTreeMap::new();
    for effect in round.draft.effects() {
        if let Effect::PartitionCreate(create) = effect {
            created.insert(create.id, create);
        }
        let Effect::Append(append) = effect else { continue };
        let place = match state.partition(append.id) {
            Some(row) => state.queue_by_number(row.queue).zip(Some(state.partition_name(row))),
            None => created.get(&append.id).and_then(|create| {
                Some((state.queue(create.tenant, &create.queue)?, create.partition.as_str()))
            }),
        };
        let Some((queue, name)) = place else { continue };
        let mut groups = state.catalog().filtered_groups(queue).peekable();
        if groups.peek().is_none() || !is_kept(round, queue) {
            continue;
        }
        let Some(record) = record_of(append, EntryIndex(round.plan)) else { continue };
        let offsets = record.base..Offset(record.base.0 + u64::from(record.count));
        for group in groups.take(usize::try_from(budget / RESULT_BYTES).unwrap_or(usize::MAX)) {
            budget = budget.saturating_sub(RESULT_BYTES);
            if !round.overlay.is_filter_changing((queue.tenant, &queue.name), &group.name)
                && let Some(filter) = group.filter()
                && let Some(matches) = round.reader.matches_in_append(
                    filter,
                    (append.id, &queue.name, name),
                    &record,
                    &mut budget,
                )
            {
                let number = group.number.0.get();
                results.push((
                    queue.route,
                    Evaluated::new(append.id, number, offsets.clone(), matches),
                ));
            }
        }
        if budget < RESULT_BYTES {
            break;
        }
    }
    for (route, result) in results {
        add_evaluated(round, scans, route, result);
    }
}

/// Adds the result of an evaluation to the draft, and counts it.
pub fn add_evaluated(round: &mut Round<'_>, scans: &mut Scans, route: QueueId, result: Evaluated) {
    scans.count(&result);
    let (id, bytes) = (result.id, result.bytes());
    round.draft.add(
        ExtensionEffect::Evaluated(result.into()).into(),
        Route::Partition(route, id),
        bytes,
    );
}
