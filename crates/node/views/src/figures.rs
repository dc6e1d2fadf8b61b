//! What one walk over a queue's partitions sums up: its counts and how far behind each group is.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

use queen_api::{CallError, Counts, Demand, LagReason};
use queen_record::ids::{Micros, Offset, PartitionId};
use queen_state::{Group, GroupNumber, Partition, QUEUE_MODE, Queue, Terms};

use super::backlog::{self, Backlogs};
use super::demand::{DemandSum, KeyNumbers, SharedLimits};
use super::oldest::Oldest;
use super::parts::CursorParts;
use super::reasons::{Head, Reasons};
use super::sampled::Extent;
use super::waits::{KeyRule, WaitSum, Waits};
use super::walk::{At, Target, Walked};
use crate::Views;

/// Index lookups for the demand of one group. They are not taken from those for the oldest messages, which alerts depend on.
const DEMAND_LOOKUPS_MAX: usize = 256;

/// Sums over one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueFigures {
    /// `pending` includes what is leased.
    pub(crate) counts: Counts,
    /// The oldest message that the slowest group has not consumed.
    pub(crate) oldest: Option<Micros>,
    /// When its partitions were written to.
    pub(crate) writes: Writes,
    /// The [`subscriptions_hash`] at the first partition.
    pub(crate) subscriptions: Option<u64>,
    /// Groups that read any partition, by number.
    pub(crate) groups: Vec<GroupFigures>,
    /// Whether time alone can change them, as by the end of a lease, a backoff or a delay.
    pub(crate) is_timed: bool,
    /// When this was summed up.
    pub(crate) taken: Micros,
}

/// When the partitions of a queue were written to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Writes {
    /// Partitions with a message of the last hour, day and week.
    pub(crate) within: [u64; 3],
    /// Partitions that were made in the last day.
    pub(crate) made: u64,
    /// The earliest of the partitions' last messages.
    pub(crate) oldest: Option<Micros>,
    /// The latest of all messages.
    pub(crate) newest: Option<Micros>,
}

/// Seconds of an hour, a day and a week.
const SPANS_S: [i64; 3] = [3600, 86_400, 604_800];

impl Writes {
    fn visit(&mut self, row: &Partition, now: Micros) {
        let [_, day, _] = SPANS_S;
        self.made += u64::from(row.created > now.plus_seconds(-day));
        if row.last_offset < 0 {
            return;
        }
        let last = row.last_created;
        for (count, span) in self.within.iter_mut().zip(SPANS_S) {
            *count += u64::from(last > now.plus_seconds(-span));
        }
        self.oldest = Some(self.oldest.map_or(last, |oldest| oldest.min(last)));
        self.newest = self.newest.max(Some(last));
    }
}

/// Sums over one group's cursors on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupFigures {
    pub(crate) number: GroupNumber,
    /// Partitions that it takes messages of.
    pub(crate) partitions: u64,
    pub(crate) with_lag: u64,
    pub(crate) lag: u64,
    pub(crate) consumed: u64,
    pub(crate) demand: Demand,
    /// The oldest message that it has not consumed.
    pub(crate) oldest: Option<Micros>,
    /// The oldest that no pause, limit or delay keeps back, or the time when that was freed.
    pub(crate) unexcused: Option<Micros>,
    pub(crate) waits: Waits,
}

#[derive(Default)]
struct GroupSum {
    partitions: u64,
    with_lag: u64,
    lag: u64,
    consumed: u64,
    /// From its first partition with a backlog on.
    demand: Option<DemandSum>,
    /// The same as `oldest` until a partition is excused.
    unexcused: Option<Oldest>,
    oldest: Oldest,
    waits: WaitSum,
}

/// A walk under way.
#[derive(Default)]
pub(crate) struct Gathering {
    now: Micros,
    reasons: Reasons,
    limits: SharedLimits,
    key_rule: KeyRule,
    keys: KeyNumbers,
    visited: u64,
    is_timed: bool,
    subscriptions: Option<u64>,
    counts: Counts,
    oldest: Oldest,
    writes: Writes,
    groups: BTreeMap<GroupNumber, GroupSum>,
}

/// Changes when a group is added or deleted, or its start is moved.
pub(super) fn subscriptions_hash(queue: &Queue) -> u64 {
    let mut hasher = DefaultHasher::new();
    for group in queue.groups() {
        (group.number, group.subscription.as_ref().map(|stored| stored.subscribe_at.0))
            .hash(&mut hasher);
    }
    hasher.finish()
}

/// Whether the backlog of a group without a cursor depends only on where it starts.
fn has_only_a_start(At { state, id, row, .. }: At<'_>, group: &Group) -> bool {
    group.filter().is_none()
        && !group.conflates_in(row)
        && &*group.name != QUEUE_MODE
        && state.progress().ahead(id, group.number).is_none()
        && state.progress().spans(id, group.number).is_none()
}

impl Gathering {
    pub(crate) fn new(now: Micros) -> Self {
        Self { now, reasons: Reasons::new(now), ..Self::default() }
    }

    /// Partitions added so far.
    pub(crate) fn visited(&self) -> u64 {
        self.visited
    }

    /// Adds one partition of a walk over all groups.
    pub(crate) fn visit(&mut self, views: &Views, backlogs: Backlogs<'_>) {
        let At { state, queue, id, row } = backlogs.at;
        let distinct = self.visit_groups(views, backlogs).into_iter();
        let (counts, first) =
            state.counts_among(distinct, (id, row), self.now, |group| backlogs.done(group));
        self.subscriptions.get_or_insert_with(|| subscriptions_hash(queue));
        self.visited += 1;
        self.writes.visit(row, self.now);
        self.counts.total += counts.total;
        self.counts.pending += counts.pending;
        self.counts.processing += counts.processing;
        let letters = queue.letters().count_in(id);
        self.counts.completed += counts.total.saturating_sub(counts.pending + letters);
        if counts.pending > 0 {
            self.oldest.add(id, first, row);
        }
    }

    /// Adds a partition to the sum of each group. Consecutive groups that see it alike share one
    /// result of the delivery rule. Returns the first group of each such run.
    pub(super) fn visit_groups<'s>(
        &mut self,
        views: &Views,
        backlogs: Backlogs<'s>,
    ) -> Vec<&'s Group> {
        let at @ At { state, queue, id, row } = backlogs.at;
        let terms = Terms::of(self.now, &queue.options);
        let treats_groups_alike = queue.pauses.is_empty()
            && !state.is_unordered(QUEUE_MODE, row)
            && state.progress().addressed_from(id, Offset(0)).next().is_none();
        let mut distinct = Vec::new();
        let mut shared = None;
        let mut shared_at = None;
        for group in backlogs.groups() {
            let Some(done) = backlogs.done(group) else { continue };
            let cursor = state.cursor(id, group.number);
            let is_alike = treats_groups_alike && cursor.is_none() && has_only_a_start(at, group);
            if !is_alike || shared_at != Some(done) {
                shared = None;
            }
            shared_at = is_alike.then_some(done);
            let (left, parts) = &*shared.get_or_insert_with(|| {
                distinct.push(group);
                let left = state.group_backlog(&group.name, (id, row), done, None);
                let parts = (left.pending > 0).then(|| {
                    let mut parts = CursorParts::of(at, group, left.first, self.now);
                    parts.decide(&terms);
                    parts
                });
                (left, parts)
            });
            let sum = self.groups.entry(group.number).or_default();
            sum.partitions += 1;
            sum.consumed += cursor.map_or(0, |cursor| cursor.consumed);
            sum.lag += left.pending;
            if let Some(parts) = parts {
                let head = Head::new(group, left.first);
                let mut is_unexcused = false;
                self.is_timed |= terms.delay_us > 0 || terms.window_us > 0;
                self.reasons.each(views, (at, head), parts, |offset, wait| {
                    self.is_timed |= !matches!(
                        wait.reason,
                        LagReason::Ready | LagReason::Held | LagReason::Paused
                    );
                    sum.waits.visit(at, offset, wait, &mut self.key_rule);
                    let is_plain = !wait.is_excused() && wait.freed_since.is_none();
                    if !(is_unexcused || is_plain && offset == left.first) {
                        sum.unexcused.get_or_insert_with(|| sum.oldest.clone());
                    }
                    if let Some(unexcused) = sum.unexcused.as_mut()
                        && !is_unexcused
                        && !wait.is_excused()
                    {
                        unexcused.add_since(id, offset, row, wait.freed_since);
                    }
                    // The later jobs of the partition are younger.
                    is_unexcused |= is_plain;
                });
                if !is_unexcused {
                    sum.unexcused.get_or_insert_with(|| sum.oldest.clone());
                }
                sum.with_lag += 1;
                sum.oldest.add(id, left.first, row);
                let new = || DemandSum::new(at, &group.name, &mut self.limits, DEMAND_LOOKUPS_MAX);
                let demand = sum.demand.get_or_insert_with(new);
                demand.visit(at, &mut self.keys, parts, left.pending, self.now);
            }
        }
        distinct
    }

    /// Scales sums up when only some of the partitions were visited.
    pub(crate) fn scale(&mut self, partitions: u64) {
        let visited = u128::from(self.visited.max(1));
        let scaled = |sum: &mut u64| {
            let all = u128::from(*sum) * u128::from(partitions) / visited;
            *sum = u64::try_from(all).unwrap_or(u64::MAX);
        };
        let Counts { total, pending, processing, completed, .. } = &mut self.counts;
        [total, pending, processing, completed].into_iter().for_each(scaled);
        self.writes.within.iter_mut().chain([&mut self.writes.made]).for_each(scaled);
        for sum in self.groups.values_mut() {
            let GroupSum { partitions, with_lag, lag, consumed, demand, .. } = sum;
            if let Some(demand) = demand {
                demand.scale(scaled);
            }
            [partitions, with_lag, lag, consumed].into_iter().for_each(scaled);
        }
    }

    /// Ends the walk; asks the logs for the oldest messages, at most `lookups` times in all.
    pub(crate) fn finish(
        self,
        views: &Views,
        target: &Target,
        lookups: &mut usize,
    ) -> Result<QueueFigures, CallError> {
        let letters =
            |state: &queen_state::State| target.queue(state).map_or(0, |it| it.letters().count());
        let mut counts = self.counts;
        counts.dead_letter = letters(&views.state.read());
        let route = target.route();
        let oldest = self.oldest.find(views, route, lookups)?;
        let mut groups = Vec::with_capacity(self.groups.len());
        for (number, sum) in self.groups {
            let GroupSum { partitions, with_lag, lag, consumed, demand, unexcused, oldest, waits } =
                sum;
            let oldest = oldest.find(views, route, lookups)?;
            let mut demand = demand.unwrap_or_default();
            demand.confirm(views, route, DEMAND_LOOKUPS_MAX.min(*lookups))?;
            let demand = demand.finish(&self.keys);
            let unexcused = match unexcused {
                Some(rest) => rest.find(views, route, &mut DEMAND_LOOKUPS_MAX.min(*lookups))?,
                None => oldest,
            };
            groups.push(GroupFigures {
                number,
                partitions,
                with_lag,
                lag,
                consumed,
                demand,
                oldest,
                unexcused,
                waits: waits.finish(views, route, DEMAND_LOOKUPS_MAX.min(*lookups))?,
            });
        }
        Ok(QueueFigures {
            counts,
            oldest,
            writes: self.writes,
            subscriptions: self.subscriptions,
            groups,
            is_timed: self.is_timed,
            taken: self.now,
        })
    }
}

/// Visits every partition of a queue.
pub(crate) fn exact(
    views: &Views,
    target: &Target,
    lookups: &mut usize,
) -> Result<QueueFigures, CallError> {
    let mut gathering = Gathering::new(views.clock.now());
    backlog::all(views, target, |backlogs| gathering.visit(views, backlogs))?;
    gathering.finish(views, target, lookups)
}

/// Visits `visits` partitions spread over the whole queue and scales what they sum up to.
pub(crate) fn estimate(
    views: &Views,
    target: &Target,
    visits: u64,
    lookups: &mut usize,
) -> Result<QueueFigures, CallError> {
    const VISITS_PER_HOLD: u64 = 256;
    let mut gathering = Gathering::new(views.clock.now());
    let mut partitions = 0;
    let mut first = 0;
    while first < visits {
        let state = views.state.read();
        let Some(queue) = target.queue(&state) else { break };
        partitions = queue.partition_count();
        let last = (first + Extent::of(queue).afford(VISITS_PER_HOLD)).min(visits);
        let at_turn = |turn| {
            let rank = u128::from(turn) * u128::from(partitions) / u128::from(visits);
            queue.partition_at(u64::try_from(rank).unwrap_or(u64::MAX))
        };
        let ids: Vec<PartitionId> = (first..last).filter_map(at_turn).collect();
        drop(state);
        backlog::some(views, target, &ids, |backlogs| gathering.visit(views, backlogs))?;
        first = last;
    }
    gathering.scale(partitions);
    gathering.finish(views, target, lookups)
}

/// Visits some more partitions; `None` once all were visited.
pub(crate) fn visit_some(
    views: &Views,
    target: &Target,
    from: PartitionId,
    gathering: &mut Gathering,
) -> Result<Option<PartitionId>, CallError> {
    let mut visit = |backlogs: Backlogs<'_>| {
        gathering.visit(views, backlogs);
        ControlFlow::Continue(())
    };
    Ok(match backlog::hold(views, target, from, usize::MAX, &mut visit)? {
        Walked::Paused(next) | Walked::Stopped(next) => Some(next),
        Walked::Ended => None,
    })
}

#[cfg(test)]
mod tests {
    use queen_record::ids::{Offset, Tenant};
    use queen_state::{Keyspace, State};

    use super::*;

    fn left(state: &State, committed: i64) -> (u64, Offset) {
        let id = PartitionId(1);
        let left = state.group_backlog("g", (id, state.partition(id).unwrap()), committed, None);
        (left.pending, left.first)
    }

    /// A checkpoint's rows of a queue with one partition of which retention removed the beginning, or nothing.
    fn state(last_offset: i64, log_start: Option<u8>) -> State {
        let signed = |value: i64| u8::try_from(value << 1 ^ value >> 63).unwrap();
        let mut queue = vec![1];
        queue.extend(Tenant::DEFAULT.0.0);
        queue.extend([1, b'q']);
        queue.extend([2; 16]);
        queue.extend([signed(7), 1, 0]);
        queen_model::encode_options(&queen_model::QueueOptions::default(), &mut queue);
        let mut row = vec![1, 1];
        row.extend([3; 16]);
        row.extend([1, b'p', signed(last_offset), signed(20), signed(50), signed(0)]);
        match log_start {
            None => row.push(0),
            Some(start) => row.extend([1, start, start, start, signed(30)]),
        }
        row.push(0);
        let mut state = State::new();
        state.load_row(Keyspace::Queues, &[0, 0, 0, 1], &queue).unwrap();
        state.load_row(Keyspace::Partitions, &[0, 0, 0, 0, 0, 0, 0, 1], &row).unwrap();
        state
    }

    #[test]
    fn a_cursor_below_the_retained_messages_has_all_of_them_left() {
        let state = state(9, Some(4));
        let row = state.partition(PartitionId(1)).unwrap();
        for (committed, expected) in [
            (-1, (6, 4)),
            (2, (6, 4)),
            (3, (6, 4)),
            (4, (5, 5)),
            (8, (1, 9)),
            (9, (0, 10)),
            (20, (0, 21)),
        ] {
            let (count, wanted) = left(&state, committed);
            assert_eq!((count, wanted.0), expected, "{committed}");
        }
        let times = [(3, None), (4, Some(30)), (5, None), (9, Some(50)), (10, None)];
        for (offset, expected) in times {
            assert_eq!(row.time_of(Offset(offset)), expected.map(Micros), "{offset}");
        }
    }

    #[test]
    fn the_first_message_has_the_time_of_its_partition() {
        let whole = state(9, None);
        let row = whole.partition(PartitionId(1)).unwrap();
        assert_eq!(left(&whole, -1), (10, Offset(0)));
        assert_eq!(row.time_of(Offset(0)), Some(Micros(20)));
        assert_eq!(row.time_of(Offset(1)), None);
        let empty = state(-1, None);
        assert_eq!(left(&empty, -1), (0, Offset(0)));
    }
}
