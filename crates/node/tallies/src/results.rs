//! How the jobs of each group and each key have ended on this node. No decision depends on it.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::ops::AddAssign;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_api::{GroupResults, JOB_TIME_BOUNDS_US, JobReport, RecentAttempts, ResultCounts};
use queen_model::DeliveryLimits;
use queen_planner::consume::{Engine, JobResult};
use queen_record::ids::{Micros, PartitionId, Tenant};
use queen_state::{QueueNumber, State};

const SLOT_S: i64 = 10;
/// A window has a minute, and the slot that has begun.
const SLOTS: usize = 7;
/// Keys and the longest lease are remembered for one or two such periods.
const PERIOD_S: i64 = 3600;
/// The keys of a period, which take 4.5 MB.
const KEYS_MAX: usize = 200_000;
/// The failing keys that one group lists, and for how long after their last failure.
const FAILING_MAX: usize = 1000;
const FAILING_S: i64 = 300;
/// The groups whose workers report their jobs. The acks of further ones count beside the reports.
const REPORTING_MAX: usize = 10_000;

/// The sum of about the last minute.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window<T>([(i64, T); SLOTS]);

impl<T: AddAssign + Copy + Default> Window<T> {
    fn slot_of(now: Micros) -> i64 {
        now.0.max(0) / (SLOT_S * 1_000_000)
    }

    pub(crate) fn add(&mut self, value: T, now: Micros) {
        let number = Self::slot_of(now);
        let Some(slot) = self.0.get_mut(usize::try_from(number).unwrap_or(0) % SLOTS) else {
            unreachable!("a remainder is below its divisor")
        };
        if slot.0 != number {
            *slot = (number, T::default());
        }
        slot.1 += value;
    }

    /// With the seconds that it covers.
    pub(crate) fn sum(&self, now: Micros) -> (T, u64) {
        let first = Self::slot_of(now.plus_seconds(-60));
        let mut sum = T::default();
        for (_, value) in self.0.iter().filter(|(number, _)| *number >= first) {
            sum += *value;
        }
        (sum, (now.0 / 1_000_000 - first * SLOT_S).unsigned_abs())
    }
}

#[derive(Debug, Default)]
struct Group {
    total: ResultCounts,
    job_times: [u64; JOB_TIME_BOUNDS_US.len()],
    recent: Window<ResultCounts>,
    attempts: RecentAttempts,
    last_result: Micros,
    is_reported: bool,
    /// In the current period, and in the last one that had any.
    longest_us: [u64; 2],
    period: i64,
    /// The queue's separator, and when it was read.
    rule: (DeliveryLimits, Micros),
    last_failure: Option<Micros>,
    /// By the hash of the key: the partition that has failed last, and when.
    failing: BTreeMap<u64, (PartitionId, Micros)>,
}

/// The attempts of keys, by the hash of the queue, the group and the key.
#[derive(Debug, Default)]
struct Keys {
    young: HashMap<u64, RecentAttempts, FixedState>,
    old: HashMap<u64, RecentAttempts, FixedState>,
    period: i64,
}

impl Keys {
    fn get(&self, key: u64) -> Option<RecentAttempts> {
        self.young.get(&key).or_else(|| self.old.get(&key)).copied()
    }

    fn entry(&mut self, key: u64, period: i64) -> &mut RecentAttempts {
        if self.period != period || self.young.len() >= KEYS_MAX {
            (self.old, self.period) = (std::mem::take(&mut self.young), period);
        }
        self.young.entry(key).or_insert_with(|| self.old.get(&key).copied().unwrap_or_default())
    }
}

fn key_hash(queue: QueueNumber, group: &str, key: &str) -> u64 {
    FixedState::default().hash_one((queue, group, key))
}

/// How some jobs of one partition have ended.
#[derive(Clone, Copy)]
struct Outcome {
    /// `None` if it has been deleted.
    partition: Option<PartitionId>,
    counts: ResultCounts,
}

/// The time of each group's last report. The key is the hash of the tenant, the queue's name and
/// the group's, because a worker's first report precedes the pop that creates them.
#[derive(Debug, Default)]
struct Reporting(BTreeMap<u64, Micros>);

impl Reporting {
    fn is_valid(report: Micros, now: Micros) -> bool {
        now.0 - report.0 < JobReport::VALID_US
    }

    fn add(&mut self, names: (Tenant, &str, &str), now: Micros) {
        let key = FixedState::default().hash_one(names);
        if !self.0.contains_key(&key) {
            self.0.retain(|_, at| Self::is_valid(*at, now));
            if self.0.len() >= REPORTING_MAX {
                return;
            }
        }
        self.0.insert(key, now);
    }

    fn contains(&self, names: (Tenant, &str, &str), now: Micros) -> bool {
        let last = || self.0.get(&FixedState::default().hash_one(names));
        !self.0.is_empty() && last().is_some_and(|at| Self::is_valid(*at, now))
    }
}

/// The results of all groups.
#[derive(Debug, Default)]
pub(crate) struct Results {
    groups: BTreeMap<QueueNumber, BTreeMap<Arc<str>, Group>>,
    keys: Keys,
    reporting: Reporting,
}

impl Results {
    /// Adds those of a plan.
    pub(crate) fn add(&mut self, engine: &Engine, state: &State, now: Micros) {
        for results in
            engine.job_results().chunk_by(|a, b| (a.queue, a.group) == (b.queue, b.group))
        {
            let Some(&JobResult { queue, group, .. }) = results.first() else { continue };
            let (tenant, queue_name, name) = engine.names(group);
            let is_reported = self.reporting.contains((tenant, &queue_name, &name), now);
            let outcomes = results.iter().map(|result| {
                let &JobResult { partition, completed, failed, timed, lease_us, .. } = result;
                let time_us = lease_us.max(0).unsigned_abs();
                let counts = if is_reported {
                    // Such a worker rejects a message that it cannot run, and does not report it.
                    ResultCounts { failed, ..ResultCounts::default() }
                } else {
                    ResultCounts { completed, failed, timed, time_us }
                };
                Outcome { partition: Some(partition), counts }
            });
            self.add_outcomes(state, (queue, &name), outcomes, now).is_reported = is_reported;
        }
    }

    pub(crate) fn add_report(&mut self, state: &State, report: &JobReport, now: Micros) {
        self.reporting.add((report.tenant, &report.queue, &report.group), now);
        let queue = state.queue(report.tenant, &report.queue).filter(|_| !report.ended.is_empty());
        let Some((queue, group)) = queue.and_then(|it| Some((it, it.group(&report.group)?))) else {
            return;
        };
        let outcomes = report.ended.iter().map(|job| Outcome {
            partition: state.partition_named(queue, &job.partition),
            counts: ResultCounts {
                completed: (!job.has_failed).into(),
                failed: job.has_failed.into(),
                timed: 1,
                time_us: job.elapsed_us.unsigned_abs(),
            },
        });
        self.add_outcomes(state, (queue.number, &group.name), outcomes, now).is_reported = true;
    }

    fn add_outcomes(
        &mut self,
        state: &State,
        (queue, name): (QueueNumber, &Arc<str>),
        outcomes: impl Iterator<Item = Outcome> + Clone,
        now: Micros,
    ) -> &mut Group {
        let period = now.0 / (PERIOD_S * 1_000_000);
        let group = self.groups.entry(queue).or_default().entry(name.clone()).or_default();
        group.count(outcomes.clone().map(|it| it.counts), period, now);
        if group.rule.1.0.abs_diff(now.0) >= 1_000_000 {
            let rule = state.queue_by_number(queue).map(|queue| state.key_rule(queue));
            group.rule = (rule.unwrap_or_default(), now);
        }
        // Without a separator there can be millions of keys, so each starts with a failure.
        let has_all = group.rule.0.separator.is_some();
        if !has_all && group.last_failure.is_none_or(|at| at.plus_seconds(2 * PERIOD_S) < now) {
            return group;
        }
        for Outcome { partition, counts } in
            outcomes.filter(|it| it.counts.completed + it.counts.failed > 0)
        {
            let Some((id, row)) = partition.and_then(|id| Some((id, state.partition(id)?))) else {
                continue;
            };
            let key = group.rule.0.partition_key(state.partition_name(row), row.traits());
            let key = key_hash(queue, name, key.name);
            if has_all || counts.failed > 0 || self.keys.get(key).is_some() {
                group.add_attempt((key, id), self.keys.entry(key, period), counts, now);
            }
        }
        group
    }

    fn group(&self, queue: QueueNumber, group: &str) -> Option<&Group> {
        self.groups.get(&queue)?.get(group)
    }

    pub(crate) fn of_group(&self, queue: QueueNumber, group: &str, now: Micros) -> GroupResults {
        let Some(group) = self.group(queue, group) else { return GroupResults::default() };
        let (recent, recent_seconds) = group.recent.sum(now);
        GroupResults {
            total: group.total,
            job_times: group.job_times,
            recent,
            recent_seconds,
            longest_lease: Duration::from_micros(group.longest_us[0].max(group.longest_us[1])),
            last_result: Some(group.last_result),
            attempts: group.attempts,
            is_reported: group.is_reported,
        }
    }

    pub(crate) fn of_key(&self, queue: QueueNumber, group: &str, key: &str) -> RecentAttempts {
        self.keys.get(key_hash(queue, group, key)).unwrap_or_default()
    }

    pub(crate) fn failing(&self, queue: QueueNumber, group: &str, now: Micros) -> Vec<PartitionId> {
        let all = self.group(queue, group).into_iter().flat_map(|group| group.failing.values());
        all.filter(|(_, at)| is_recent(*at, now)).map(|(partition, _)| *partition).collect()
    }

    /// Keeps only the totals, because another node has seen what came next.
    pub(crate) fn forget_recent(&mut self) {
        self.keys = Keys::default();
        for group in self.groups.values_mut().flat_map(BTreeMap::values_mut) {
            (group.recent, group.attempts, group.failing) = Default::default();
        }
    }

    /// Forgets the groups that have been deleted.
    pub(crate) fn prune(&mut self, state: &State) {
        self.groups.retain(|number, groups| {
            let queue = state.queue_by_number(*number);
            groups.retain(|name, _| queue.is_some_and(|queue| queue.group(name).is_some()));
            !groups.is_empty()
        });
    }
}

fn is_recent(failure: Micros, now: Micros) -> bool {
    failure.plus_seconds(FAILING_S) > now
}

impl Group {
    fn count(&mut self, results: impl Iterator<Item = ResultCounts>, period: i64, now: Micros) {
        if std::mem::replace(&mut self.period, period) != period && self.longest_us[0] > 0 {
            self.longest_us = [0, self.longest_us[0]];
        }
        let mut sum = ResultCounts::default();
        for result in results {
            sum.completed += result.completed;
            sum.failed += result.failed;
            if result.completed + result.failed > 0 {
                self.attempts.add(result.failed > result.completed);
            }
            let lease_us = result.time_us;
            let Some(job_us) = lease_us.checked_div(result.timed) else { continue };
            sum.timed += result.timed;
            sum.time_us += lease_us;
            let mut buckets = JOB_TIME_BOUNDS_US.iter().zip(&mut self.job_times);
            if let Some((_, count)) = buckets.find(|(bound, _)| job_us <= **bound) {
                *count += result.timed;
            }
            if result.completed > 0 {
                self.longest_us[0] = self.longest_us[0].max(lease_us);
            }
        }
        self.total += sum;
        self.recent.add(sum, now);
        self.last_result = now;
        if sum.failed > 0 {
            self.last_failure = Some(now);
        }
    }

    /// A batch is one attempt, so that one error which fails all its jobs is not a streak.
    fn add_attempt(
        &mut self,
        (key, partition): (u64, PartitionId),
        attempts: &mut RecentAttempts,
        result: ResultCounts,
        now: Micros,
    ) {
        let was_failing = attempts.is_failing();
        if result.completed > 0 {
            attempts.add(false);
        }
        if result.failed > 0 {
            attempts.add(true);
        }
        if !attempts.is_failing() {
            if was_failing {
                self.failing.remove(&key);
            }
        } else if result.failed > 0 {
            // The hashes are in random order, so the oldest of a few is usually an old one.
            if self.failing.len() >= FAILING_MAX && !self.failing.contains_key(&key) {
                let next = self.failing.range(key..).chain(&self.failing).take(8);
                let Some((&oldest, _)) = next.min_by_key(|(_, (_, at))| *at) else { return };
                self.failing.remove(&oldest);
            }
            self.failing.insert(key, (partition, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_gives_the_rate_of_steady_traffic_at_any_time() {
        let mut window = Window::<u64>::default();
        for second in 1000..1300 {
            let now = Micros(second * 1_000_000);
            let (sum, seconds) = window.sum(now);
            assert!(second < 1070 || sum == 12 * seconds, "{sum} in {seconds} s at {second}");
            window.add(12, now);
        }
        assert_eq!(window.sum(Micros(1400 * 1_000_000)).0, 0);
    }

    #[test]
    fn keys_are_bounded_and_a_busy_one_keeps_its_attempts() {
        let mut keys = Keys::default();
        for key in 1..=3 * KEYS_MAX as u64 {
            keys.entry(key, 0).add(false);
            if key % 100_000 == 0 {
                keys.entry(0, 0).add(true);
            }
        }
        assert!(keys.young.len() + keys.old.len() <= 2 * KEYS_MAX);
        assert_eq!((keys.get(0).unwrap().failed(), keys.get(1)), (6, None));
    }
}
