//! The partitions in which a group's oldest pending message is older than a limit.
//!
//! A truncated list starts with one row for each lagging pair of group and queue, so that a large queue cannot hide another.
//! Apart from that, rows are sorted oldest first, and an explained list by urgency before that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use queen_api::{CallError, LaggingCursor, Limited, PartitionLagQuery};
use queen_model::Partitions;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::GroupNumber;

use super::backlog::{self, Backlogs};
use super::oldest::{ask, seconds_since};
use super::reasons::{Head, Reasons, Urgency};
use super::walk::{self, At, Target};
use crate::Views;

/// Index lookups that all pairs share. No pair keeps more candidates.
const LOOKUPS_MAX: usize = 16_384;

/// Candidates and lookups that each pair gets, whatever the others use.
const PER_PAIR_MIN: usize = 16;

/// Candidates that the groups of one queue share.
const CANDIDATES_MAX: usize = 1 << 18;

/// The order in which candidates are kept and looked up.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// It lags: its oldest pending message is from this time or earlier.
    Lagging(Micros),
    /// Only the log can tell. A long backlog is the most likely to be old.
    Backlog(Reverse<u64>),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    urgency: Urgency,
    evidence: Evidence,
    id: PartitionId,
    lag: u64,
    /// The oldest pending offset, if the state does not have its time.
    look_up: Option<Offset>,
}

/// A row without its names, in the order of selection.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    is_repeat: bool,
    urgency: Urgency,
    oldest: Micros,
    queue: usize,
    group: GroupNumber,
    id: PartitionId,
    lag: u64,
}

type Candidates = BTreeMap<GroupNumber, BinaryHeap<Candidate>>;

struct Search<'a> {
    views: &'a Views,
    /// Without them, all rows are equally urgent.
    reasons: Option<Reasons>,
    group: Option<&'a str>,
    now: Micros,
    before: Micros,
    lookups: usize,
    truncated: bool,
}

/// At most `limit` rows. The result is also marked as truncated if a partition that may lag was not checked.
pub fn lagging(
    views: &Views,
    tenant: Tenant,
    seconds_min: i64,
    limit: usize,
) -> Result<Limited<Vec<LaggingCursor>>, CallError> {
    let lag_seconds_min = seconds_min;
    let query =
        PartitionLagQuery { tenant, lag_seconds_min, limit, ..PartitionLagQuery::default() };
    select(views, &query, None)
}

/// Like [`lagging`], with filters. With a scope, the most urgent rows come first.
pub(crate) fn select(
    views: &Views,
    query: &PartitionLagQuery,
    scope: Option<&Partitions>,
) -> Result<Limited<Vec<LaggingCursor>>, CallError> {
    let (now, limit, group) = (views.clock.now(), query.limit, query.group.as_deref());
    let before = now.plus_seconds(query.lag_seconds_min.saturating_neg());
    let mut search =
        Search { views, reasons: None, group, now, before, lookups: LOOKUPS_MAX, truncated: false };
    let targets = walk::selected(views, query.tenant, query.queue.as_deref()).unwrap_or_default();
    let mut found = BinaryHeap::new();
    for (queue, target) in targets.iter().enumerate() {
        let groups = target.queue(&views.state.read()).map_or(0, |queue| queue.groups().count());
        let Some(share) = CANDIDATES_MAX.checked_div(groups) else { continue };
        let per_pair = share.clamp(PER_PAIR_MIN, LOOKUPS_MAX);
        let mut candidates = Candidates::new();
        search.reasons = scope.map(|_| Reasons::new(now));
        let visit = |backlogs: Backlogs<'_>| search.visit(backlogs, per_pair, &mut candidates);
        let selected = (query.partition.as_deref(), scope.unwrap_or(&Partitions::All));
        backlog::selected(views, target, selected, visit)?;
        for (group, candidates) in candidates {
            let confirmed = search.confirm(target, candidates)?;
            for (rank, (oldest, Candidate { urgency, id, lag, .. })) in
                confirmed.into_iter().enumerate()
            {
                let row = Found { is_repeat: rank > 0, urgency, oldest, queue, group, id, lag };
                search.keep_least(&mut found, row, limit);
            }
        }
    }
    let with_names = |found: Found| {
        Some((
            (found.is_repeat, found.urgency),
            row(views, targets.get(found.queue)?, &found, now)?,
        ))
    };
    let mut rows: Vec<_> = found.into_iter().filter_map(with_names).collect();
    rows.sort_by_cached_key(|((is_repeat, urgency), row)| {
        (
            *is_repeat && search.truncated,
            *urgency,
            row.oldest,
            row.group.clone(),
            row.queue.clone(),
            row.partition.clone(),
        )
    });
    let value = rows.into_iter().map(|(_, row)| row).collect();
    Ok(Limited { value, truncated: search.truncated })
}

impl Search<'_> {
    fn visit(&mut self, backlogs: Backlogs<'_>, per_pair: usize, candidates: &mut Candidates) {
        let At { queue, id, row, .. } = backlogs.at;
        if row.is_all_since(self.before) {
            return;
        }
        let wanted = self.group;
        for group in queue.groups().filter(|group| wanted.is_none_or(|name| *group.name == *name)) {
            let left = backlogs.of_group(group, self.now).filter(|left| left.pending > 0);
            let Some(left) = left else { continue };
            let known = row.time_of(left.first);
            let evidence = match known.unwrap_or(row.last_created) {
                at_most if at_most < self.before => Evidence::Lagging(at_most),
                _ if known.is_some() => continue,
                _ => Evidence::Backlog(Reverse(left.pending)),
            };
            let look_up = known.is_none().then_some(left.first);
            let urgency = self.reasons.as_mut().map_or(Urgency::Waiting, |reasons| {
                reasons.of(self.views, backlogs.at, Head::new(group, left.first)).urgency()
            });
            let candidate = Candidate { urgency, evidence, id, lag: left.pending, look_up };
            self.keep_least(candidates.entry(group.number).or_default(), candidate, per_pair);
        }
    }

    /// The candidates of one pair that lag, in the order of the list.
    fn confirm(
        &mut self,
        target: &Target,
        candidates: BinaryHeap<Candidate>,
    ) -> Result<Vec<(Micros, Candidate)>, CallError> {
        self.lookups = self.lookups.max(PER_PAIR_MIN);
        let mut confirmed = Vec::new();
        for candidate in candidates.into_sorted_vec() {
            let mut oldest = match candidate.evidence {
                Evidence::Lagging(at_most) => Some(at_most),
                Evidence::Backlog(_) => None,
            };
            if let Some(offset) = candidate.look_up.filter(|_| self.lookups > 0) {
                self.lookups -= 1;
                oldest = ask(self.views, target.route(), candidate.id, offset)?;
            } else {
                self.truncated |= oldest.is_none();
            }
            confirmed
                .extend(oldest.filter(|time| *time < self.before).map(|time| (time, candidate)));
        }
        confirmed.sort_by_key(|(oldest, it)| (it.urgency, *oldest));
        Ok(confirmed)
    }

    fn keep_least<T: Ord>(&mut self, heap: &mut BinaryHeap<T>, item: T, max: usize) {
        if heap.len() < max {
            return heap.push(item);
        }
        self.truncated = true;
        if let Some(mut greatest) = heap.peek_mut().filter(|greatest| item < **greatest) {
            *greatest = item;
        }
    }
}

/// `None` if it was deleted since the walk.
fn row(views: &Views, target: &Target, found: &Found, now: Micros) -> Option<LaggingCursor> {
    let state = views.state.read();
    let partition = state.partition(found.id)?;
    let lease = crate::parts::leases(&state, found.id, found.group, now).next();
    Some(LaggingCursor {
        group: target.queue(&state)?.group_by_number(found.group)?.name.clone(),
        queue: target.name.clone(),
        partition: state.partition_name(partition).to_owned(),
        partition_uuid: partition.uuid,
        lease: lease.map(|lease| lease.worker),
        lag: found.lag,
        oldest: found.oldest,
        lag_seconds: seconds_since(found.oldest, now),
    })
}
