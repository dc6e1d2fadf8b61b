//! The list of keys. The figures come from a count, and each row's reason from the current state.

mod cache;
mod count;
mod workers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use cache::KeyCache;
use count::{KeyCount, KeySum, Worst};
use queen_api::{CallError, KeyOrder, KeyPage, KeyQuery, KeyRow, LaggingCursor, RecentAttempts};
use queen_model::{DeliveryLimits, PartitionKey, PartitionName, Partitions};
use queen_planner::consume::WorkerUsage;
use queen_record::ids::Micros;
use queen_state::{Group, QUEUE_MODE, Queue, State};
use workers::Workers;

use crate::oldest::seconds_since;
use crate::reasons::{Reasons, Urgency};
use crate::sampled::Extent;
use crate::walk::{self, Target};
use crate::work::Subject;
use crate::{Views, partition_lag};

/// A key needs attention for this long after a push to it was refused.
const REFUSING_S: u64 = 60;

/// When the leader last refused the pushes of a tenant for lack of room.
#[derive(Clone, Debug, Default)]
pub struct RefusedPushes {
    /// By queue and partition.
    pub partitions: Vec<(Arc<str>, String, Micros)>,
    /// By queue, where the cause was the cap of the whole queue.
    pub queues: Vec<(Arc<str>, Micros)>,
}

/// A queue that has keys.
struct KeyedQueue {
    target: Target,
    limits: DeliveryLimits,
    count: Arc<KeyCount>,
    /// The keys that have limits, refused pushes or failed attempts, each with its last refusal.
    /// They are listed even without a partition.
    named: BTreeMap<String, Option<Micros>>,
    /// The key that is most to blame, while the queue's own cap refuses pushes.
    filled_by: Option<String>,
    /// The keys whose recent attempts have mostly failed.
    failing: BTreeSet<String>,
    workers: Workers,
}

/// One key that matches the query.
struct Entry<'a> {
    queue: &'a KeyedQueue,
    key: &'a str,
    sum: &'a KeySum,
    /// `None` if nothing is pending or wrong.
    urgency: Option<Urgency>,
    /// Its share of the workers, if the list is sorted by that.
    share: Option<f64>,
}

/// A page of keys.
pub fn key_page(
    views: &Arc<Views>,
    query: &KeyQuery,
    refused: &RefusedPushes,
    usage: &[WorkerUsage],
) -> Result<KeyPage, CallError> {
    let mut by_queue = BTreeMap::<_, Vec<_>>::new();
    for part in usage {
        by_queue.entry(&*part.group.1).or_default().push(part);
    }
    let mut queues = Vec::new();
    for target in walk::selected(views, query.tenant, query.queue.as_deref()).unwrap_or_default() {
        let usage = by_queue.remove(&*target.name).unwrap_or_default();
        queues.extend(KeyedQueue::count(views, target, query, refused, &usage)?);
    }
    let now = views.clock.now();
    let search = query.search.as_deref().map(str::to_lowercase);
    let matches = |key: &str| search.as_ref().is_none_or(|text| key.to_lowercase().contains(text));
    let empty = KeySum::default();
    let mut entries = Vec::new();
    for queue in &queues {
        let counted = queue.count.keys.iter().map(|(key, sum)| (&**key, sum));
        let others = queue.named.keys().filter(|key| !queue.count.keys.contains_key(key.as_str()));
        let all = counted.chain(others.map(|key| (key.as_str(), &empty)));
        let found = all.filter(|(key, _)| matches(key)).map(|it| Entry::new(views, queue, it, now));
        entries.extend(found.filter(|it| queue.limits.separator.is_some() || it.needs_attention()));
    }
    if query.order == KeyOrder::Share {
        for entry in &mut entries {
            entry.share = entry.queue.share_of(entry.key, query);
        }
    }
    let mut page = KeyPage::default();
    let mixed = queues.iter().filter(|queue| queue.mixes_keyless_jobs());
    page.keyless_spread_queues = mixed.map(|queue| queue.target.name.clone()).collect();
    page.total = entries.len();
    page.is_incomplete = queues.iter().any(|queue| queue.count.is_incomplete);
    let started = queues.iter().map(|queue| queue.count.started).min();
    page.age_seconds = started.map_or(0, |started| seconds_since(started, now));
    let end = query.offset.saturating_add(query.limit);
    if end < entries.len() {
        entries.select_nth_unstable_by_key(end, |entry| entry.rank(query.order));
        entries.truncate(end);
    }
    entries.sort_unstable_by_key(|entry| entry.rank(query.order));
    let mut reasons = Reasons::new(now);
    let mut group_limits = BTreeMap::new();
    for entry in entries.iter().skip(query.offset) {
        page.rows.push(entry.row(views, query, &mut reasons, &mut group_limits)?);
    }
    Ok(page)
}

impl KeyedQueue {
    /// `None` if the queue has no separator, unless the query asks for its partitions.
    fn count(
        views: &Arc<Views>,
        target: Target,
        query: &KeyQuery,
        refused: &RefusedPushes,
        usage: &[&WorkerUsage],
    ) -> Result<Option<Self>, CallError> {
        let found = {
            let state = views.state.read();
            let queue = target.queue(&state);
            let limits = |queue| state.own_limits(queue, "").unwrap_or_default();
            queue.map(|queue| (limits(queue), Extent::of(queue).is_large()))
        };
        let Some((limits, is_large)) = found else { return Ok(None) };
        let Some(separator) = limits.separator.as_deref().or(query.has_partitions.then_some(""))
        else {
            return Ok(None);
        };
        let is_whole =
            query.partitions == Partitions::All && query.group.is_none() && query.filter.is_none();
        let count_of =
            |query: &KeyQuery| count::count(views, &target, &limits, query).map(Arc::new);
        let count_all = || {
            if is_large {
                cache::recent(views, &target, &limits)
            } else {
                count_of(&KeyQuery::default())
            }
        };
        let count = if is_whole { count_all()? } else { count_of(query)? };
        let mut filled_by = None;
        // A cap of 0 closes a queue on purpose. A narrow token must not learn of other keys.
        let cap = limits.total.max_backlog.filter(|_| limits.separator.is_some());
        if let (Some(cap @ 1..), None) = (cap, &query.filter) {
            let all = if is_whole { count.clone() } else { count_all()? };
            let now = views.clock.now();
            let has_refused =
                refused.queues.iter().any(|(name, at)| *name == target.name && is_recent(*at, now));
            // A batch can be refused below the cap. Below half of it, its own size is the cause.
            if all.backlog() >= if has_refused { cap.div_ceil(2) } else { cap } {
                filled_by = all.largest_key().map(str::to_owned);
            }
        }
        let group = query.group.as_deref().unwrap_or(QUEUE_MODE);
        let shows = |partition: &str| {
            query.partitions.covers(partition)
                && query
                    .filter
                    .as_ref()
                    .is_none_or(|filter| filter.may_consume(&target.name, Some(partition), group))
        };
        let limited = limits.keys.keys().filter(|key| shows(&format!("{key}{separator}")));
        let mut named: BTreeMap<_, _> = limited.map(|key| (key.clone(), None)).collect();
        for (_, name, time) in
            refused.partitions.iter().filter(|it| it.0 == target.name && shows(&it.1))
        {
            let last = named.entry(key_by_name(&limits, name).to_owned()).or_default();
            *last = Some(*time).max(*last);
        }
        let failing = failing_keys(views, &target, &limits, query);
        for key in &failing {
            named.entry(key.clone()).or_default();
        }
        let workers = Workers::of(usage, separator, query);
        Ok(Some(Self { target, limits, count, named, filled_by, failing, workers }))
    }

    /// The recent attempts of a key in the groups that `shows` accepts: those of the worst group.
    fn attempts(&self, views: &Views, key: &str, shows: impl Fn(&Group) -> bool) -> RecentAttempts {
        let state = views.state.read();
        let (Some(results), Some(queue)) = (views.results.get(), self.target.queue(&state)) else {
            return RecentAttempts::default();
        };
        let all = queue.groups().filter(|it| shows(it));
        let all = all.map(|group| results.of_key(queue.number, &group.name, key));
        all.max_by_key(|it| (1000 * it.failed() / it.count().max(1), it.count()))
            .unwrap_or_default()
    }

    /// A share would tell a narrow token how busy the other keys are.
    fn share_of(&self, key: &str, query: &KeyQuery) -> Option<f64> {
        self.workers.share(key).filter(|_| query.filter.is_none())
    }

    /// Whether `spread` jobs without a key are in use beside real keys.
    fn mixes_keyless_jobs(&self) -> bool {
        let is_keyless = |key: &str| PartitionName::new(key).is_keyless_spread();
        let mut keyless = self.count.keys.iter().filter(|(key, _)| is_keyless(key));
        self.limits.separator.is_some()
            && keyless.any(|(key, sum)| sum.backlog > 0 || self.workers.has_served(key))
            && self.count.keys.iter().any(|(key, sum)| !is_keyless(key) && !sum.is_keyless)
    }

    fn refused_at(&self, key: &str) -> Option<Micros> {
        *self.named.get(key)?
    }

    fn is_refusing(&self, key: &str, now: Micros) -> bool {
        self.refused_at(key).is_some_and(|at| is_recent(at, now))
    }
}

fn failing_keys(
    views: &Views,
    target: &Target,
    rule: &DeliveryLimits,
    query: &KeyQuery,
) -> BTreeSet<String> {
    let (state, now) = (views.state.read(), views.clock.now());
    let Some(queue) = target.queue(&state) else { return BTreeSet::new() };
    let mut keys = BTreeSet::new();
    for group in queue.groups() {
        let found = Subject { views, state: &state, queue, group, rule, now }.failing_keys();
        let shown = found.into_iter().filter(|it| {
            query.partitions.covers(&it.partition)
                && shows_group(query, &queue.name, &it.partition, &group.name)
        });
        keys.extend(shown.map(|it| it.key));
    }
    keys
}

fn shows_group(query: &KeyQuery, queue: &str, partition: &str, group: &str) -> bool {
    query.group.as_deref().is_none_or(|wanted| wanted == group)
        && query.filter.as_ref().is_none_or(|it| it.may_consume(queue, Some(partition), group))
}

/// The key of a partition that may not exist, so that only its name can show a keyless line.
pub(crate) fn key_by_name<'a>(limits: &DeliveryLimits, partition: &'a str) -> &'a str {
    let is_keyless_line = PartitionName::new(partition).prefix_of_line() == Some("");
    if is_keyless_line { partition } else { limits.key_of(partition) }
}

pub(crate) fn is_recent(refusal: Micros, now: Micros) -> bool {
    seconds_since(refusal, now) < REFUSING_S
}

impl<'a> Entry<'a> {
    fn new(
        views: &Views,
        queue: &'a KeyedQueue,
        (key, sum): (&'a str, &'a KeySum),
        now: Micros,
    ) -> Self {
        let mostly_succeeds = || {
            let attempts = queue
                .attempts(views, key, |it| sum.worst.is_some_and(|worst| worst.group == it.number));
            2 * attempts.failed() < attempts.count()
        };
        // A cap of 0 closes a key on purpose.
        let is_full = |cap: u64| (1..=sum.backlog).contains(&cap);
        let limits =
            queue.limits.of_partition(PartitionKey { name: key, is_keyless: sum.is_keyless });
        let lacks_room =
            queue.is_refusing(key, now) || limits.limit.max_backlog.is_some_and(is_full);
        let urgencies = [
            match sum.urgency() {
                Some(Urgency::Retrying) if mostly_succeeds() => Some(Urgency::Waiting),
                urgency => urgency,
            },
            queue.failing.contains(key).then_some(Urgency::Failing),
            (queue.filled_by.as_deref() == Some(key)).then_some(Urgency::FillsQueue),
            lacks_room.then_some(Urgency::Failing),
        ];
        Self { queue, key, sum, urgency: urgencies.into_iter().flatten().min(), share: None }
    }

    fn needs_attention(&self) -> bool {
        self.urgency.is_some_and(|urgency| urgency < Urgency::Waiting)
    }

    /// The least comes first.
    fn rank(&self, order: KeyOrder) -> impl Ord + use<'a> {
        let is_healthy = !self.needs_attention() && self.sum.dead_letters == 0;
        let urgency = Some((is_healthy, self.urgency.is_none(), self.urgency));
        let oldest = self.sum.oldest.unwrap_or(Micros(i64::MAX));
        (
            urgency.filter(|_| order == KeyOrder::Attention),
            matches!(order, KeyOrder::Attention | KeyOrder::Wait).then_some(oldest),
            (order == KeyOrder::Backlog).then_some(Reverse(self.sum.backlog)),
            Reverse(self.share.map(f64::to_bits)),
            self.key,
            &*self.queue.target.name,
        )
    }

    /// `group_limits` keeps the decoded limits of each queue and group for the next rows.
    fn row(
        &self,
        views: &Views,
        query: &KeyQuery,
        reasons: &mut Reasons,
        group_limits: &mut BTreeMap<(Arc<str>, String), Option<DeliveryLimits>>,
    ) -> Result<KeyRow, CallError> {
        let Self { queue: keyed @ KeyedQueue { target, limits, .. }, key, sum, .. } = *self;
        let now = views.clock.now();
        let mut row = KeyRow {
            queue: target.name.clone(),
            key: key.to_owned(),
            separator: limits.separator.clone().unwrap_or_default(),
            partitions: sum.partitions,
            held: sum.held,
            dead_letters: sum.dead_letters,
            has_other_groups: sum.has_other_groups,
            backlog: sum.backlog,
            in_flight: sum.in_flight,
            wait_seconds: sum.oldest.map_or(0, |oldest| seconds_since(oldest, now)),
            needs_attention: self.needs_attention(),
            limits: limits.of_partition(PartitionKey { name: key, is_keyless: sum.is_keyless }),
            failure: sum.failure.as_deref().map(|it| views.shown_failure(it)),
            refused_at: keyed.refused_at(key),
            queue_filled_by: keyed
                .filled_by
                .clone()
                .filter(|it| it == key || keyed.is_refusing(key, now)),
            ..KeyRow::default()
        };
        row.worker_share = keyed.share_of(key, query);
        let prefix = format!("{key}{}", row.separator);
        // The leases of workers that report their jobs do not last as long as those jobs.
        let is_reported = |group: &str| {
            views
                .results
                .get()
                .is_some_and(|it| it.of_group(target.number(), group, now).is_reported)
        };
        row.job_time = keyed.workers.job_time(key, |group| {
            !is_reported(group)
                && query
                    .filter
                    .as_ref()
                    .is_none_or(|it| it.may_consume(&target.name, Some(&prefix), group))
        });
        row.attempts =
            keyed.attempts(views, key, |it| shows_group(query, &target.name, &prefix, &it.name));
        let cursor = {
            let state = views.state.read();
            let Some(queue) = target.queue(&state) else { return Ok(row) };
            let cursor = sum.worst.and_then(|worst| cursor_of(&state, queue, worst, now));
            let group = cursor.as_ref().map(|it| &*it.group).or(query.group.as_deref());
            let pause = queue.pauses.covering(group.unwrap_or_default(), Some(&prefix));
            row.is_paused =
                pause.is_some_and(|(it, _)| it.partition.is_none() || it.prefix.is_some());
            if let Some(group) = group
                && let Some(own) = group_limits
                    .entry((target.name.clone(), group.to_owned()))
                    .or_insert_with(|| state.own_limits(queue, group))
            {
                let cap = row.limits.limit.max_backlog;
                let worst = sum.worst.and_then(|worst| state.partition(worst.id));
                let own_key =
                    worst.map(|it| own.partition_key(state.partition_name(it), it.traits()));
                let listed = PartitionKey { name: key, is_keyless: sum.is_keyless };
                row.limits = own.of_partition(own_key.unwrap_or(listed));
                row.limits.limit.max_backlog = cap;
            }
            cursor
        };
        if let Some(cursor) = cursor {
            row.lag = partition_lag::explain(views, reasons, query.tenant, cursor)?;
        }
        Ok(row)
    }
}

/// `None` if the partition or the group was deleted since the count.
fn cursor_of(state: &State, queue: &Queue, worst: Worst, now: Micros) -> Option<LaggingCursor> {
    let partition = state.partition(worst.id)?;
    Some(LaggingCursor {
        group: queue.group_by_number(worst.group)?.name.clone(),
        queue: queue.name.clone(),
        partition: state.partition_name(partition).to_owned(),
        partition_uuid: partition.uuid,
        lease: None,
        lag: worst.lag,
        oldest: worst.oldest,
        lag_seconds: seconds_since(worst.oldest, now),
    })
}
