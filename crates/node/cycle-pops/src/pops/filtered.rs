//! The pops of filtered groups: their `where`, and their wait for the filter to catch up.

use std::sync::Arc;

use queen_api::{CallError, PartitionFilter, PopRequest, PopTarget, WantedFilter};
use queen_cycle_core::{Ready, Round};
use queen_model::Refusal;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::{Micros, PartitionId};
use queen_state::GroupFilter;

use super::{PendingPop, Pops, terms_of};
use crate::filters::{GroupName, mismatch};
use crate::{Scans, filters};

/// How long a pop that does not long-poll waits for the evaluation of messages that existed when it arrived.
const CATCH_UP_SECONDS: i64 = 10;
/// The groups whose scans one plan advances.
const SCANNED_GROUPS_MAX: usize = 16;

impl Pops {
    /// Answers a pop that has waited while its filtered group was deleted, so that it does not create the group again without
    /// the filter, or while its `where` was replaced. Returns whether it did.
    pub(super) fn answer_if_outdated(&mut self, round: &mut Round<'_>, token: u64) -> bool {
        let pop = self.pending.get(&token).filter(|pop| pop.filtered_since.is_some());
        let Some(PendingPop { request, groups, filtered_since, .. }) = pop else {
            return false;
        };
        let stored = filter_of(round, request);
        let stored = stored.filter(|stored| Some(stored.created()) == *filtered_since);
        if let Some(stored) = &stored
            && request
                .group_filter
                .as_ref()
                .is_none_or(|wanted| stored.current().stands_for(&wanted.filter))
        {
            return false;
        }
        let named = match &request.target {
            PopTarget::Partition { queue, partition } => round
                .state
                .queue(request.tenant, queue)
                .and_then(|it| round.state.partition_named(it, partition)),
            _ => None,
        };
        // Whatever woke it is for the next waiter. No partition has the number 0.
        for group in groups {
            self.waiters.wake_again(*group, named.unwrap_or(PartitionId(0)));
        }
        if stored.is_none() {
            self.answer_empty(round, token);
        } else if let Some(pop) = self.forget_pop(round, token) {
            round.plans.after_number(
                round.plans.proposed(),
                Ready::done(pop.reply, Err(mismatch().into())),
            );
        }
        true
    }

    /// Whether a pop that found nothing must try again after a pass of its group's scan, although it does not long-poll.
    pub(super) fn awaits_scan(&mut self, round: &mut Round<'_>, token: u64) -> bool {
        let Some(pop) = self.pending.get_mut(&token).filter(|pop| pop.place().is_some()) else {
            return false;
        };
        let Some(names) = pop.groups.first().map(|group| round.engine.names(*group)) else {
            return false;
        };
        if pop.request.wait {
            // A match wakes it, unless it could not claim at all.
            return round.overlay.is_filter_changing((names.0, &names.1), &names.2)
                && self.scans.await_pass(&names, token);
        }
        if pop.passes_left.is_none() {
            pop.deadline = pop.deadline.min(pop.since.plus_seconds(CATCH_UP_SECONDS));
        }
        *pop.passes_left.get_or_insert_with(|| self.scans.passes_ahead(&names)) > 0
            && self.scans.await_pass(&names, token)
    }

    /// Starts the next scans, and retries the pops that have waited for a pass.
    pub fn advance_scans(&mut self, round: &mut Round<'_>) {
        self.scans.retry_stalled(round.now);
        for _ in 0..SCANNED_GROUPS_MAX {
            let Some(waiting) = self.scans.advance_next(round) else { return };
            for token in waiting {
                self.pass_ended(round, token);
            }
        }
    }

    fn pass_ended(&mut self, round: &mut Round<'_>, token: u64) {
        let Some(pop) = self.pending.get_mut(&token) else { return };
        pop.passes_left = pop.passes_left.map(|left| left.saturating_sub(1));
        if pop.parked {
            self.retry_waiter(round, token);
        }
    }

    /// Fails a pop that found nothing, if a message that it could receive cannot be evaluated; returns whether it did.
    pub(super) fn fail_if_stalled(&mut self, round: &mut Round<'_>, token: u64) -> bool {
        let state = round.state;
        let Some(pop) = self.pending.get(&token) else { return false };
        let is_wanted = |id| match &pop.request.target {
            PopTarget::Partition { partition, .. } => {
                state.partition(id).is_some_and(|row| state.partition_name(row) == partition)
            }
            _ => state.partition(id).is_some(),
        };
        let error = pop.groups.iter().find_map(|group| {
            let names = round.engine.names(*group);
            let mut stalls = self.scans.stalls(&names);
            stalls.find(|(id, _)| is_wanted(*id)).map(|(_, error)| error.to_owned())
        });
        let Some((error, pop)) = error.and_then(|it| Some((it, self.forget_pop(round, token)?)))
        else {
            return false;
        };
        let response = Ready::done(pop.reply, Err(CallError::Internal(error)));
        round.plans.after_number(pop.registered.max(round.plans.applied()), response);
        true
    }
}

/// A pop with `where` subscribes its group to the whole queue, also if it names a partition.
pub(super) fn enter_filtered(
    round: &mut Round<'_>,
    scans: &mut Scans,
    request: &PopRequest,
    wanted: &WantedFilter,
    grants: Option<&dyn PartitionFilter>,
) -> Result<(), Refusal> {
    let queue = match &request.target {
        PopTarget::Queue(queue) => queue,
        PopTarget::Partition { queue, partition } => {
            check_names(queue, partition)?;
            queue
        }
        PopTarget::Labels { .. } => {
            return Err(Refusal::BadRequest("where requires a pop from one queue".to_owned()));
        }
    };
    super::declared::check(round, request, queue)?;
    let may_create = grants.is_none_or(|it| it.may_consume(queue, None, &request.group));
    let terms = may_create.then(|| terms_of(request, round.now));
    filters::require_filter(
        round,
        scans,
        GroupName { tenant: request.tenant, queue, group: &request.group },
        wanted,
        terms,
    )
}

/// When the group of a pop got its first filter, if it has one.
pub(super) fn filtered_since(round: &Round<'_>, request: &PopRequest) -> Option<Micros> {
    Some(filter_of(round, request)?.created())
}

fn filter_of(round: &Round<'_>, request: &PopRequest) -> Option<Arc<GroupFilter>> {
    let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &request.target else {
        return None;
    };
    round.overlay.filter(round.state, (request.tenant, queue), &request.group)
}
