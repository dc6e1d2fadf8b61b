//! Filtered groups in the cycle: stores their filters, and evaluates small appends in the entry that stores them.
//!
//! Whatever is not evaluated here is left to a scan (`scans.rs`). Both record their results with the same effect.

mod scans;

use std::collections::BTreeMap;

use queen_api::{CallError, FilterChange, FilterConflict, QUEUE_MODE, WantedFilter};
use queen_lookup::{FilterRead, Reader};
use queen_model::{EXTENSION_VERSION, Effect, Evaluated, ExtensionEffect, Refusal};
use queen_planner::catalog::{Catalog, GroupTerms};
use queen_planner::consume::Start;
use queen_planner::draft::{Draft, Route};
use queen_planner::limits::check_names;
use queen_record::ids::{EntryIndex, Offset, QueueId, Tenant};
use queen_state::{GroupFilter, Queue, State};

use super::pops::record_of;
use super::{Cycle, Ready, Reply};
pub(super) use scans::Scans;

/// The bytes that the core thread evaluates in one plan, over all groups.
const PLAN_BYTES: u64 = 256 << 10;
/// What one result counts against that, beside its messages.
const RESULT_BYTES: u64 = 64;

/// What this node has done for filtered groups as a leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
        std::mem::take(&mut self.filter_reads)
    }

    /// The counts of filtered groups.
    pub fn filter_stats(&self) -> FilterStats {
        FilterStats { scanning: self.scans.len(), ..self.filter_stats }
    }

    pub(super) fn set_filter(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        change: &FilterChange,
        reply: Reply<bool>,
    ) {
        let result = self.plan_filter(state, draft, change).map_err(CallError::from);
        self.after_plan(draft, Ready::Done(Box::new(move || drop(reply.send(result)))));
    }

    fn plan_filter(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        FilterChange { tenant, queue, group, wanted, .. }: &FilterChange,
    ) -> Result<bool, Refusal> {
        let queue = (*tenant, queue.as_str());
        let Some(stored) = self.overlay.filter(state, queue, group) else {
            let terms = GroupTerms { start: Start::End, since: draft.now(), conflation: false };
            return self
                .create_filtered(state, draft, (queue, group), wanted, terms)
                .map(|()| true);
        };
        if *stored.current() != wanted.filter {
            let filter = stored.changed(wanted.filter.clone(), draft.now());
            self.store_filter(state, draft, (queue, group), filter);
        }
        Ok(false)
    }

    /// Checks the `where` of a pop, and creates its group if that is new. Without `terms`, the caller may not create it.
    pub(super) fn require_filter(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (queue, group): ((Tenant, &str), &str),
        wanted: &WantedFilter,
        terms: Option<GroupTerms>,
    ) -> Result<(), Refusal> {
        match (self.overlay.filter(state, queue, group), terms) {
            (Some(stored), _) if *stored.current() == wanted.filter => Ok(()),
            (Some(_), _) => Err(mismatch()),
            (None, Some(terms)) => {
                self.create_filtered(state, draft, (queue, group), wanted, terms)
            }
            (None, None) => Err(Refusal::BadRequest(
                "where creates a filtered group, which needs a grant for the whole queue"
                    .to_owned(),
            )),
        }
    }

    fn create_filtered(
        &mut self,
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
        if self.cluster_version(state) < EXTENSION_VERSION {
            return Err(Refusal::cluster_version("where"));
        }
        let Some(view) = self.overlay.queue(state, tenant, name) else {
            let text = "the queue does not exist: create it before a filtered group";
            return Err(FilterConflict::NoQueue.refusal(text));
        };
        let is_deleted = view.in_flight || self.overlay.is_group_deleted(tenant, name, group);
        let applied = state.queue(tenant, name).and_then(|row| row.group(group));
        let number = self.engine.group(tenant, name, group);
        if applied.is_some_and(|applied| applied.is_consumer() && !is_deleted)
            || self.overlay.subscription(state, tenant, name, group).is_some()
            || self.engine.has_parts(number)
        {
            let text = "the group exists without a filter: use another name, or delete the group";
            return Err(FilterConflict::Mismatch.refusal(text));
        }
        let max = wanted.groups_max;
        if self.overlay.filter_count(state, queue) >= max {
            let text = format!("the queue already has {max} filtered groups: delete one");
            return Err(FilterConflict::TooManyGroups.refusal(&text));
        }
        let mut catalog = Catalog { state, overlay: &mut self.overlay, plan: self.proposed + 1 };
        catalog.register(draft, queue, group, terms)?;
        let filter = GroupFilter::new(wanted.filter.clone(), draft.now());
        self.store_filter(state, draft, (queue, group), filter);
        Ok(())
    }

    fn store_filter(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (queue, group): ((Tenant, &str), &str),
        filter: GroupFilter,
    ) {
        let plan = self.proposed + 1;
        Catalog { state, overlay: &mut self.overlay, plan }.set_filter(draft, queue, group, filter);
        self.scans.restart(queue, group, plan);
    }

    /// Whether effects may be added for the partitions of an applied queue.
    fn is_kept(&self, state: &State, queue: &Queue) -> bool {
        self.overlay.queue(state, queue.tenant, &queue.name).is_some_and(|view| view.id == queue.id)
    }

    /// Evaluates what this plan appends, as far as its budget goes. The backlog of a group is then exact once the push is answered.
    pub(super) fn evaluate_appended(
        &mut self,
        state: &State,
        reader: &Reader,
        draft: &mut Draft<'_>,
    ) {
        if !state.has_filters() {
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
            let mut groups = state.filtered_groups(queue).peekable();
            if groups.peek().is_none() || !self.is_kept(state, queue) {
                continue;
            }
            let Some(record) = record_of(append, EntryIndex(self.proposed + 1)) else { continue };
            let offsets = record.base..Offset(record.base.0 + u64::from(record.count));
            for group in groups.take(usize::try_from(budget / RESULT_BYTES).unwrap_or(usize::MAX)) {
                budget = budget.saturating_sub(RESULT_BYTES);
                if !self.overlay.is_filter_changing((queue.tenant, &queue.name), &group.name)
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
            self.add_evaluated(draft, route, result);
        }
    }

    pub(super) fn add_evaluated(
        &mut self,
        draft: &mut Draft<'_>,
        route: QueueId,
        result: Evaluated,
    ) {
        self.filter_stats.evaluated += result.offsets.end.0 - result.offsets.start.0;
        self.filter_stats.matched += result.match_count();
        let (id, bytes) = (result.id, result.bytes());
        draft.add(
            ExtensionEffect::Evaluated(result.into()).into(),
            Route::Partition(route, id),
            bytes,
        );
    }
}
