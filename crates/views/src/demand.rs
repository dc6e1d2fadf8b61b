//! Delivery limits as they are stored, and the number of partitions that a group's workers could hold at once.
//!
//! The count uses only replicated state. A rate counts with its burst, not with the tokens that are left, so the count does not
//! drop to zero between two tokens.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_api::{CallError, Demand, GroupDemand, LimitScope, Limited, StoredLimits};
use queen_model::{DeliveryLimits, Limit};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant};
use queen_state::{Cursor, Group, GroupBacklog, Next, Queue, State, Terms};

use super::focus::Focus;
use super::oldest::{ask, seconds_since};
use super::walk::{At, Target};
use super::{backlog, sampled};
use crate::Views;

/// Scopes and named keys after which a listing ends.
const LISTED_MAX: usize = 20_000;
/// Messages whose time is looked up for the demand of one group. Further ones count as old enough.
const LOOKUPS_MAX: usize = 16_384;

/// The limits that apply to a group, or the queue's own; `None` if the queue does not exist.
pub fn limits(state: &State, scope: &LimitScope) -> Option<DeliveryLimits> {
    let queue = state.queue(scope.tenant, &scope.queue)?;
    let own = || state.own_limits(queue, "");
    Some(
        scope
            .group
            .as_deref()
            .map_or_else(own, |group| state.limits(queue, group))
            .unwrap_or_default(),
    )
}

/// The limits that have been set for a tenant or for one queue.
pub fn stored_limits(
    state: &State,
    tenant: Tenant,
    queue: Option<&str>,
) -> Limited<Vec<StoredLimits>> {
    let (mut rows, mut left) = (Vec::new(), LISTED_MAX);
    for row in state.queues(tenant).filter(|row| queue.is_none_or(|name| *name == *row.name)) {
        for (group, limits) in state.all_limits(row) {
            if left == 0 {
                return Limited { value: rows, truncated: true };
            }
            left = left.saturating_sub(limits.keys.len() + 1);
            let group = (!group.is_empty()).then(|| group.to_owned());
            rows.push(StoredLimits::new(
                LimitScope::new(tenant, row.name.to_string(), group),
                limits,
            ));
        }
    }
    Limited::whole(rows)
}

/// Leased partitions, and others with a deliverable message.
#[derive(Clone, Copy, Default)]
struct Count {
    leased: u64,
    waiting: u64,
}

impl Count {
    /// How many of the waiting partitions a limit allows beside the leased ones.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "at least 1")]
    fn allowed(self, limit: &Limit) -> u64 {
        let free = limit.max_in_flight.map(|max| u64::from(max).saturating_sub(self.leased));
        let burst = limit.capacity().map(|capacity| capacity as u64);
        [free, burst].into_iter().flatten().fold(self.waiting, u64::min)
    }
}

/// Sums the demand of one group over the partitions of a queue.
#[derive(Default)]
pub(super) struct DemandSum {
    limits: DeliveryLimits,
    has_delays: bool,
    all: Count,
    /// Waiting partitions of delayed keys.
    delayed: u64,
    /// Keys that can have several partitions and have a limit.
    keys: BTreeMap<String, Count>,
    unsure: Vec<Unsure>,
}

/// A waiting partition whose next message may be too young. Only the log knows its time.
struct Unsure {
    message: (PartitionId, Offset),
    /// It is deliverable if it is from this time or earlier.
    appended_by: Micros,
    /// Its key, if that is counted.
    key: Option<String>,
    is_delayed: bool,
}

impl DemandSum {
    pub(super) fn new(state: &State, queue: &Queue, group: &str) -> Self {
        let has_delays = state.key_delays(queue, group).next().is_some();
        Self {
            limits: state.limits(queue, group).unwrap_or_default(),
            has_delays,
            ..Self::default()
        }
    }

    /// Adds a partition in which the group has the backlog `left`.
    pub(super) fn visit(
        &mut self,
        at: At<'_>,
        (group, cursor): (&str, Option<&Cursor>),
        (done, left): (i64, GroupBacklog),
        now: Micros,
    ) {
        let log = at.state.group_log(group, (at.id, at.row));
        let (progress, terms) = (log.progress(cursor, done), Terms::of(now, &at.queue.options));
        let verdict = log.next(&progress, &terms);
        let (is_leased, wait_us) = match verdict.next {
            Next::Leased(_) => (true, 0),
            Next::Deliver { is_due: false, .. } => (false, terms.delay_us),
            Next::NeedsTime => (false, terms.delay_us.max(terms.window_us)),
            // A pop would give up the exhausted message, or wait a moment for the filter.
            Next::Deliver { .. } | Next::Exhausted | Next::Undecided if left.pending > 0 => {
                (false, 0)
            }
            _ => return,
        };
        let key = self.limits.key_of(at.name());
        let is_delayed = !is_leased
            && self.has_delays
            && at.state.key_delay(at.queue, group, tx_hash(key)) > Some(now);
        let is_keyed =
            self.limits.separator.is_some() && self.limits.of_key(key).limit != Limit::default();
        if wait_us > 0 && self.unsure.len() < LOOKUPS_MAX {
            let message = (at.id, verdict.first);
            let appended_by = at.state.timestamp_at(Micros(now.0 - wait_us));
            self.unsure.push(Unsure {
                message,
                appended_by,
                key: is_keyed.then(|| key.into()),
                is_delayed,
            });
        }
        if is_delayed {
            self.delayed += 1;
            return;
        }
        let add = |count: &mut Count| {
            *(if is_leased { &mut count.leased } else { &mut count.waiting }) += 1;
        };
        add(&mut self.all);
        if is_keyed {
            match self.keys.get_mut(key) {
                Some(count) => add(count),
                None => add(self.keys.entry(key.into()).or_default()),
            }
        }
    }

    /// Takes out the partitions whose next message is too young. Asks the log at most `lookups` times.
    pub(super) fn confirm(
        &mut self,
        views: &Views,
        route: QueueId,
        lookups: usize,
    ) -> Result<(), CallError> {
        let unsure = std::mem::take(&mut self.unsure);
        for Unsure { message: (id, offset), appended_by, key, is_delayed } in
            unsure.into_iter().take(lookups)
        {
            if ask(views, route, id, offset)? <= Some(appended_by) {
                continue;
            }
            if is_delayed {
                self.delayed -= 1;
                continue;
            }
            self.all.waiting -= 1;
            if let Some(count) = key.and_then(|key| self.keys.get_mut(&key)) {
                count.waiting -= 1;
            }
        }
        Ok(())
    }

    /// Scales the counts of a sample up.
    pub(super) fn scale(&mut self, scaled: impl Fn(&mut u64)) {
        scaled(&mut self.delayed);
        for count in self.keys.values_mut().chain([&mut self.all]) {
            scaled(&mut count.leased);
            scaled(&mut count.waiting);
        }
    }

    pub(super) fn finish(&self) -> Demand {
        let kept_back = |(key, count): (&String, &Count)| {
            count.waiting - count.allowed(&self.limits.of_key(key).limit)
        };
        let waiting = self.all.waiting.saturating_sub(self.keys.iter().map(kept_back).sum());
        let mut demand = Demand::default();
        demand.leased = self.all.leased;
        demand.ready = Count { waiting, ..self.all }.allowed(&self.limits.total);
        demand.limited = self.all.waiting - demand.ready + self.delayed;
        demand
    }
}

/// The demand of one group, from all partitions; `None` if the queue does not exist. A group that has not popped yet is counted
/// as if it started at the oldest message, and is marked with [`Demand::is_new_group`].
pub fn demand(
    views: &Views,
    tenant: Tenant,
    queue: &str,
    name: &str,
) -> Result<Option<Demand>, CallError> {
    let Some(target) = Target::find(views, tenant, queue) else { return Ok(None) };
    let (now, mut sum) = (views.clock.now(), None);
    backlog::all(views, &target.clone().focused(Focus::One(name.into())), |backlogs| {
        let at @ At { state, queue, id, row } = backlogs.at;
        let group = queue.group(name).filter(|group| Group::is_consumer(group));
        let Some(done) = group.map_or(Some(-1), |group| backlogs.done(group)) else { return };
        let cursor = group.and_then(|group| state.cursor(id, group.number));
        let left = state.group_backlog(name, (id, row), done, None);
        sum.get_or_insert_with(|| DemandSum::new(state, queue, name)).visit(
            at,
            (name, cursor),
            (done, left),
            now,
        );
    })?;
    let mut sum = sum.unwrap_or_default();
    sum.confirm(views, target.route(), LOOKUPS_MAX)?;
    let (mut demand, state) = (sum.finish(), views.state.read());
    demand.is_new_group =
        target.queue(&state).and_then(|it| it.group(name)).is_none_or(|it| !it.is_consumer());
    demand.is_recommended =
        target.queue(&state).is_some_and(|it| it.retry.preset == queen_model::Preset::Recommended);
    Ok(Some(demand))
}

/// The demand of every group of all tenants, for the metrics. That of a very large queue is from its last background scan.
pub fn demands(views: &Arc<Views>) -> Result<Vec<GroupDemand>, CallError> {
    let mut rows = Vec::new();
    for queue in sampled::of_queues(views, super::lag_report::reported_queues)? {
        let now = views.clock.now();
        let state = views.state.read();
        let Some(row) = queue.target.queue(&state) else { continue };
        let terms = Terms::of(now, &row.options);
        let due = Micros(now.0 - terms.delay_us.max(terms.window_us));
        let overdue =
            |oldest: Option<Micros>| oldest.map_or(0, |it| seconds_since(state.real_time(it), due));
        for group in row.groups().filter(|group| group.is_consumer()) {
            let all = &queue.figures.groups;
            let at = all.binary_search_by_key(&group.number, |figures| figures.number).ok();
            let figures = at.and_then(|at| all.get(at));
            let counts = figures.map(|it| it.demand).unwrap_or_default();
            let mut demand =
                GroupDemand::new(row.tenant, row.name.clone(), group.name.clone(), counts);
            demand.is_polling = views.polls.last(row, &group.name, None).is_polling;
            demand.unexplained_seconds =
                figures.filter(|it| it.lag > 0).map(|it| overdue(it.unexcused));
            rows.push(demand);
        }
    }
    Ok(rows)
}
