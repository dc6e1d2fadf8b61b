//! Delivery limits as they are stored, and the number of leases that a group's workers could hold at once.
//!
//! The count uses only replicated state, apart from the acknowledged jobs that workers report. A rate counts with its burst, not with the tokens that are left, so the count does not
//! drop to zero between two tokens.

mod keys;

use std::ops::Range;
use std::sync::Arc;

use queen_api::{CallError, Demand, GroupDemand, LimitScope, Limited, StoredLimits};
use queen_model::{DeliveryLimits, Limit};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant};
use queen_state::{Group, Next, State, Stop, Terms};

use self::keys::KeyCounts;
pub(crate) use self::keys::KeyNumbers;
use super::focus::Focus;
use super::oldest::{ask, seconds_since};
use super::parts::{CursorPart, CursorParts};
use super::walk::{At, Target};
use super::{backlog, sampled};
use crate::Views;
use crate::polls::acknowledged_jobs;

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
    for row in
        state.catalog().queues(tenant).filter(|row| queue.is_none_or(|name| *name == *row.name))
    {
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

/// Decodes the limits of one queue once, for all of its groups that have none of their own.
#[derive(Default)]
pub(crate) struct SharedLimits(Option<Arc<DeliveryLimits>>);

impl SharedLimits {
    pub(crate) fn of(
        &mut self,
        At { state, queue, .. }: At<'_>,
        group: &str,
    ) -> Arc<DeliveryLimits> {
        if let Some(own) = state.own_limits(queue, group) {
            return Arc::new(own);
        }
        self.0.get_or_insert_with(|| state.limits(queue, group).unwrap_or_default().into()).clone()
    }
}

/// Live leases, and further ones that deliverable messages could have.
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
    group: String,
    limits: Arc<DeliveryLimits>,
    has_delays: bool,
    all: Count,
    /// Waiting partitions of delayed keys.
    delayed: u64,
    /// Keys that can have several leases and have a limit.
    keys: KeyCounts,
    unsure: Vec<Unsure>,
    /// No more than this will be looked up, so no more are kept.
    unsure_max: usize,
}

/// A waiting partition whose next message may be too young. Only the log knows its time.
struct Unsure {
    message: (PartitionId, Offset),
    /// It is deliverable if it is from this time or earlier.
    appended_by: Micros,
    /// The leases that were counted. Only unordered jobs can have several.
    leases: u64,
    /// The same time for the jobs after the first, unless all are old enough.
    others_by: Option<Micros>,
    /// The number of its key, if that is counted.
    key: Option<usize>,
    is_delayed: bool,
}

impl Unsure {
    /// How many of its leases are possible now.
    fn due(&self, views: &Views, route: QueueId, group: &str) -> Result<u64, CallError> {
        let (id, first) = self.message;
        if ask(views, route, id, first)? > Some(self.appended_by) {
            return Ok(0);
        }
        let Some(time) = self.others_by else { return Ok(self.leases) };
        let _fatal = queen_api::panic::fatal();
        let qlog = views.reader.qlog();
        let young = qlog.first_at_or_after(qlog.log_of(route, Some(id)), id, Micros(time.0 + 1));
        let young = young.map_err(|error| views.damaged_read(error))?;
        let state = views.state.read();
        let Some(((young, _), row)) = young.zip(state.partition(id)) else {
            return Ok(self.leases);
        };
        Ok(state.log_without_spans(group, (id, row)).count(first..young).min(self.leases))
    }
}

impl DemandSum {
    pub(super) fn new(
        at: At<'_>,
        group: &str,
        limits: &mut SharedLimits,
        unsure_max: usize,
    ) -> Self {
        let has_delays = at.state.key_delays(at.queue, group).next().is_some();
        Self {
            limits: limits.of(at, group),
            unsure_max,
            has_delays,
            group: group.to_owned(),
            ..Self::default()
        }
    }

    /// Adds a partition in which the group has so many pending messages.
    pub(super) fn visit(
        &mut self,
        at: At<'_>,
        numbers: &mut KeyNumbers,
        parts: &CursorParts<'_>,
        pending: u64,
        now: Micros,
    ) {
        let terms = Terms::of(now, &at.queue.options);
        if parts.is_ordered() {
            return self.add_part(at, numbers, parts.head(), &terms, |_| pending.min(1));
        }
        let intake = parts.intake();
        let stop = intake.stop(parts.is_unordered);
        let mut room = intake.room() as u64;
        let mut starts = intake.starts_left() as u64;
        for part in parts.iter() {
            self.add_part(at, numbers, &part, &terms, |offsets| {
                if part.is_parked || stop.is_some_and(|stop| part.obeys(stop, now)) {
                    return 0;
                }
                // Each job could have a lease. All but the last of a span need a new span.
                let own = u64::from(!part.is_head);
                let most = if part.is_head && !parts.is_unordered { 1 } else { own + room };
                let mut leases = part.log.count(offsets).min(most);
                if part.obeys(Stop::Failing, now) {
                    leases = leases.min(starts);
                    starts -= leases;
                }
                room = room.saturating_sub(leases.saturating_sub(own));
                leases
            });
        }
        // A stopped partition starts trials. Its demand counts during the pause between two trials too.
        let may_try = stop == Some(Stop::Failing)
            && parts.is_unordered
            && intake.makes_trials(at.queue)
            && (at.row.is_line() || !parts.iter().any(|part| part.live_lease(now).is_some()));
        if !may_try {
            return;
        }
        let mut trials = intake.room_for_trials() as u64;
        let is_new = |part: &CursorPart<'_>| {
            part.obeys(Stop::Failing, now) && part.has_jobs() && part.live_lease(now).is_none()
        };
        for part in parts.iter().filter(is_new).take(intake.room_for_trials()) {
            self.add_part(at, numbers, &part, &terms, |offsets| {
                let leases = part.log.count(offsets).min(trials);
                trials -= leases;
                leases
            });
        }
    }

    /// `leases_in` tells how many leases the deliverable offsets of the part can have.
    fn add_part(
        &mut self,
        at: At<'_>,
        numbers: &mut KeyNumbers,
        part: &CursorPart<'_>,
        terms: &Terms,
        leases_in: impl FnOnce(Range<Offset>) -> u64,
    ) {
        let now = terms.now;
        let verdict = part.next(terms);
        let rest = verdict.first..part.log.end();
        let (leases, wait_us) = match verdict.next {
            Next::Leased(_) => (1, 0),
            Next::Deliver { end, is_due } => {
                (leases_in(verdict.first..end), if is_due { 0 } else { terms.delay_us })
            }
            Next::NeedsTime => (leases_in(rest), terms.delay_us.max(terms.window_us)),
            // A pop would give up the exhausted message, or wait a moment for the filter.
            Next::Exhausted | Next::Undecided => (leases_in(rest), 0),
            _ => return,
        };
        if leases == 0 {
            return;
        }
        let is_leased = matches!(verdict.next, Next::Leased(_));
        let hash = || tx_hash(at.key(&self.limits).name);
        let is_delayed = !is_leased
            && self.has_delays
            && at.state.key_delay(at.queue, &self.group, hash()) > Some(now);
        let key = numbers.of(at, &self.limits);
        let ago = |micros: i64| at.state.timestamp_at(Micros(now.0 - micros));
        let others_by = (leases > 1 && terms.delay_us > 0).then(|| ago(terms.delay_us));
        let others_by = others_by.filter(|time| *time < at.row.last_created);
        if (wait_us > 0 || others_by.is_some()) && self.unsure.len() < self.unsure_max {
            self.unsure.push(Unsure {
                message: (at.id, verdict.first),
                appended_by: ago(wait_us),
                leases,
                others_by,
                key,
                is_delayed,
            });
        }
        if is_delayed {
            self.delayed += leases;
            return;
        }
        let add = |count: &mut Count| {
            *(if is_leased { &mut count.leased } else { &mut count.waiting }) += leases;
        };
        add(&mut self.all);
        if let Some(key) = key {
            self.keys.update(key, add);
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
        for part in unsure.into_iter().take(lookups) {
            let too_young = part.leases - part.due(views, route, &self.group)?;
            if part.is_delayed {
                self.delayed -= too_young;
                continue;
            }
            self.all.waiting -= too_young;
            if let Some(key) = part.key {
                self.keys.update(key, |count| count.waiting -= too_young);
            }
        }
        Ok(())
    }

    /// Scales the counts of a sample up.
    pub(super) fn scale(&mut self, scaled: impl Fn(&mut u64)) {
        scaled(&mut self.delayed);
        let scale = |count: &mut Count| {
            scaled(&mut count.leased);
            scaled(&mut count.waiting);
        };
        scale(&mut self.all);
        for (key, _) in self.keys.iter().collect::<Vec<_>>() {
            self.keys.update(key, scale);
        }
    }

    pub(super) fn finish(&self, numbers: &KeyNumbers) -> Demand {
        let kept_back = |(key, count): (usize, Count)| match count {
            // Every limit allows one lease.
            Count { leased: 0, waiting: 1 } => 0,
            _ => count.waiting - count.allowed(&numbers.limit(key, &self.limits)),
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
    let mut numbers = KeyNumbers::default();
    backlog::all(views, &target.clone().focused(Focus::One(name.into())), |backlogs| {
        let at @ At { state, queue, id, row } = backlogs.at;
        let group = queue.group(name).filter(|group| Group::is_consumer(group));
        let Some(done) = group.map_or(Some(-1), |group| backlogs.done(group)) else { return };
        let parts = CursorParts::new(at, name, group.map(|group| group.number), done, now);
        let left = state.group_backlog(name, (id, row), done, None);
        let new = || DemandSum::new(at, name, &mut SharedLimits::default(), LOOKUPS_MAX);
        sum.get_or_insert_with(new).visit(at, &mut numbers, &parts, left.pending, now);
    })?;
    let mut sum = sum.unwrap_or_default();
    sum.confirm(views, target.route(), LOOKUPS_MAX)?;
    let mut demand = sum.finish(&numbers);
    let group = (tenant, target.name.clone(), name.into());
    demand.acknowledged = acknowledged_jobs(&views.polls.reports(), &group);
    let state = views.state.read();
    demand.is_new_group =
        target.queue(&state).and_then(|it| it.group(name)).is_none_or(|it| !it.is_consumer());
    demand.is_recommended = target
        .queue(&state)
        .is_some_and(|it| it.options.preset == queen_model::Preset::Recommended);
    Ok(Some(demand))
}

/// The demand of every group of all tenants, for the metrics. That of a very large queue is from its last background scan.
pub fn demands(views: &Arc<Views>) -> Result<Vec<GroupDemand>, CallError> {
    let mut rows = Vec::new();
    let reports = views.polls.reports();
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
            let mut counts = figures.map(|it| it.demand).unwrap_or_default();
            counts.acknowledged =
                acknowledged_jobs(&reports, &(row.tenant, row.name.clone(), group.name.clone()));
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
