//! Filtered groups in the cycle: stores their filters, and evaluates small appends in the entry that stores them.
//!
//! Whatever is not evaluated here is left to a scan (`scans.rs`). Both record their results with the same effect.

mod scans;

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::{CallError, FilterChange, FilterConflict, QUEUE_MODE, WantedFilter};
use queen_lookup::{FilterRead, Reader};
use queen_model::{Effect, Evaluated, ExtensionEffect, Refusal};
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::{Draft, Route};
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{EntryIndex, Offset, PartitionId, QueueId, Tenant};
use queen_state::{GroupFilter, Queue, State};

use super::pops::record_of;
use super::{Context, Cycle, Ready, Reply};
pub(super) use scans::{Scans, advance_scans, scanned};

/// The bytes that the core thread evaluates in one plan, over all groups.
const PLAN_BYTES: u64 = 256 << 10;
/// What one result counts against that, beside its messages.
const RESULT_BYTES: u64 = 64;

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

impl Cycle {
    /// The reads that the last plans need. Each result must come back as [`super::Command::FilterAnswer`].
    pub fn take_filter_reads(&mut self) -> Vec<FilterRead> {
        self.cx.lookups.take_filter_reads()
    }

    /// The counts of filtered groups.
    pub fn filter_stats(&self) -> FilterStats {
        self.cx.scans.stats()
    }
}

pub(super) fn set_filter(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    change: &FilterChange,
    reply: Reply<bool>,
) {
    let result = plan_filter(cx, state, draft, change).map_err(CallError::from);
    cx.plans.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
}

fn plan_filter(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    FilterChange { tenant, queue, group, wanted, .. }: &FilterChange,
) -> Result<bool, Refusal> {
    let queue = (*tenant, queue.as_str());
    let Some(stored) = cx.overlay.filter(state, queue, group) else {
        let terms = GroupTerms { start: Start::End, since: draft.now(), conflation: false };
        return create_filtered(cx, state, draft, (queue, group), wanted, terms).map(|()| true);
    };
    if *stored.current() != wanted.filter {
        let filter = stored.changed(Arc::clone(&wanted.filter), draft.now());
        store_filter(cx, state, draft, (queue, group), filter);
    }
    Ok(false)
}

/// Checks the `where` of a pop, and creates its group if that is new. Without `terms`, the caller may not create it.
pub(super) fn require_filter(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (queue, group): ((Tenant, &str), &str),
    wanted: &WantedFilter,
    terms: Option<GroupTerms>,
) -> Result<(), Refusal> {
    match (cx.overlay.filter(state, queue, group), terms) {
        (Some(stored), _) if stored.current().stands_for(&wanted.filter) => Ok(()),
        (Some(_), _) => Err(mismatch()),
        (None, Some(terms)) => create_filtered(cx, state, draft, (queue, group), wanted, terms),
        (None, None) => Err(Refusal::BadRequest(
            "where creates a filtered group, which needs a grant for the whole queue".to_owned(),
        )),
    }
}

fn create_filtered(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (queue @ (tenant, name), group): ((Tenant, &str), &str),
    wanted: &WantedFilter,
    terms: GroupTerms,
) -> Result<(), Refusal> {
    check_names(name, group)?;
    if group == QUEUE_MODE {
        return Err(Refusal::BadRequest("where requires a consumerGroup".to_owned()));
    }
    if cx.overlay.queue(state, tenant, name).is_none() {
        let text = "the queue does not exist: create it before a filtered group";
        return Err(FilterConflict::NoQueue.refusal(text));
    }
    if super::groups::exists(cx, state, tenant, name, group) {
        let text = "the group exists without a filter: use another name for the filtered group";
        return Err(FilterConflict::Mismatch.refusal(text));
    }
    let max = wanted.groups_max;
    if cx.overlay.filter_count(state, queue) >= max {
        let text = format!("the queue already has {max} filtered groups: delete one");
        return Err(FilterConflict::TooManyGroups.refusal(&text));
    }
    let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan: cx.plans.current() };
    catalog.register(draft, queue, group, terms)?;
    let filter = GroupFilter::new(Arc::clone(&wanted.filter), draft.now());
    store_filter(cx, state, draft, (queue, group), filter);
    Ok(())
}

/// A seek of a group whose filter has changed: the messages from these places on are evaluated again, with the current filter.
pub(super) fn refilter(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (queue, group): ((Tenant, &str), &str),
    places: impl Iterator<Item = (PartitionId, QueueId, Offset)>,
) {
    let Some(filter) = cx.overlay.filter(state, queue, group).filter(|it| it.has_changed()) else {
        return;
    };
    store_filter(cx, state, draft, (queue, group), filter.for_all_times());
    for (id, route, from) in places {
        let effect = ExtensionEffect::MatchesDropped { id, group: group.into(), from };
        draft.add(effect.into(), Route::Partition(route, id), 32 + group.len());
    }
}

fn store_filter(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (queue, group): ((Tenant, &str), &str),
    filter: GroupFilter,
) {
    let plan = cx.plans.current();
    Catalog { state, overlay: &mut cx.overlay, plan }.set_filter(draft, queue, group, filter);
    cx.scans.restart(queue, group, plan);
}

/// Whether effects may be added for the partitions of an applied queue.
fn is_kept(cx: &Context, state: &State, queue: &Queue) -> bool {
    cx.overlay.queue(state, queue.tenant, &queue.name).is_some_and(|view| view.id == queue.id)
}

/// Evaluates what this plan appends, as far as its budget goes. The backlog of a group is then exact once the push is answered.
pub(super) fn evaluate_appended(
    cx: &mut Context,
    state: &State,
    reader: &Reader,
    draft: &mut Draft<'_>,
) {
    if !state.catalog().has_filters() {
        return;
    }
    let (mut budget, mut results) = (PLAN_BYTES, Vec::new());
    let mut created = BTreeMap::new();
    for effect in draft.effects() {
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
        if groups.peek().is_none() || !is_kept(cx, state, queue) {
            continue;
        }
        let Some(record) = record_of(append, EntryIndex(cx.plans.current())) else { continue };
        let offsets = record.base..Offset(record.base.0 + u64::from(record.count));
        for group in groups.take(usize::try_from(budget / RESULT_BYTES).unwrap_or(usize::MAX)) {
            budget = budget.saturating_sub(RESULT_BYTES);
            if !cx.overlay.is_filter_changing((queue.tenant, &queue.name), &group.name)
                && let Some(filter) = group.filter()
                && let Some(matches) = reader.matches_in_append(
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
        add_evaluated(cx, draft, route, result);
    }
}

pub(super) fn add_evaluated(
    cx: &mut Context,
    draft: &mut Draft<'_>,
    route: QueueId,
    result: Evaluated,
) {
    cx.scans.count(&result);
    let (id, bytes) = (result.id, result.bytes());
    draft.add(ExtensionEffect::Evaluated(result.into()).into(), Route::Partition(route, id), bytes);
}
