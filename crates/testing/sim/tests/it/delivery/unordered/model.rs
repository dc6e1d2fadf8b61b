//! The naive model: a record for each job and group, and a list of leases. It has no spans.

use std::collections::BTreeSet;

use queen_record::ids::Uuid;

use super::client::color_of;
use super::script::{Limits, Options};
pub(super) use crate::delivery::model::{Key, SECOND};

pub(super) const GROUPS: [&str; 2] = ["plain", "filtered"];
pub(super) const FILTERED: usize = 1;
pub(super) const PARTITIONS: [&str; 6] =
    ["a/spread-0", "a/spread-1", "spread-0", "a/ordered", "a/spread-normal-k", "spread-normal-k"];
const ORDERED: usize = 3;
const KEYLESS_LINE: usize = 5;
/// Of a spread partition. No script has enough jobs to stop a line.
const FAILING_MAX: usize = 8;

pub(super) fn is_line(partition: usize) -> bool {
    partition > ORDERED
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Fate {
    #[default]
    Open,
    Completed,
    Dead,
    Dropped,
    /// By a seek.
    Skipped,
    /// By a position, or in a storm.
    Passed,
}

/// One job for one group.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Job {
    pub(super) fate: Fate,
    pub(super) failures: u32,
    /// The leases that it was in, and its failures without one.
    pub(super) deliveries: u32,
    /// Of the last counted delivery that started with it.
    pub(super) attempt: u32,
    pub(super) not_before: i64,
    pub(super) is_held: bool,
    pub(super) has_expired: bool,
    /// Whether it was leased or rejected.
    pub(super) is_started: bool,
    /// Whether it was leased as a new job while the breaker may have been open.
    pub(super) may_be_trial: bool,
    /// Whether an unblock or a release has allowed it another delivery since its last.
    pub(super) is_released: bool,
}

/// What a lease has of one partition, or one of its separate jobs.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    pub(super) id: Uuid,
    /// Tells the separate jobs of one lease apart.
    pub(super) serial: usize,
    pub(super) is_separate: bool,
    pub(super) key: Key,
    /// Those that are not acknowledged, even if they have been removed.
    pub(super) jobs: Vec<usize>,
    pub(super) acquired: i64,
    pub(super) expires: i64,
    /// Whether it is its job's last under `maxDeliveries`.
    pub(super) is_final: bool,
}

#[derive(Default)]
pub(super) struct Partition {
    /// The time of each job's push.
    pub(super) pushed: Vec<i64>,
    pub(super) start: usize,
    pub(super) cancelled: BTreeSet<usize>,
    /// The finished jobs that retention has removed behind an open one.
    pub(super) removed: BTreeSet<usize>,
    /// The offset and the group of each dead letter.
    pub(super) letters: Vec<(usize, &'static str)>,
    pub(super) readers: [Reader; GROUPS.len()],
}

#[derive(Default)]
pub(super) struct Reader {
    pub(super) jobs: Vec<Job>,
    /// The node's frontier while it has spans, or else 0. The node chooses when to convert a
    /// cursor, and so which jobs stay unordered after the option is switched off.
    pub(super) frontier: usize,
    pub(super) may_be_tripped: bool,
    /// When the pause after the jobs that may have been trials is over.
    pub(super) next_trial: i64,
    /// When the last lease that an unblock has ended would have expired.
    pub(super) may_wait_until: i64,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) now: i64,
    pub(super) options: Options,
    pub(super) is_unordered: bool,
    pub(super) partitions: [Partition; PARTITIONS.len()],
    /// When each group was last given a job, once it has subscribed.
    pub(super) served: [Option<i64>; GROUPS.len()],
    /// When the last key delay of each group ends.
    pub(super) key_delay_ends: [i64; GROUPS.len()],
    pub(super) leases: Vec<Lease>,
    /// Every lease, as it was granted.
    pub(super) granted: Vec<Lease>,
    pub(super) pauses: BTreeSet<Option<usize>>,
    pub(super) limits: Limits,
}

impl Model {
    /// The subscribed groups, each with every partition that exists.
    pub(super) fn keys(&self) -> Vec<Key> {
        let all = (0..GROUPS.len()).flat_map(|it| (0..PARTITIONS.len()).map(move |at| (it, at)));
        all.filter(|key| self.reads(*key)).collect()
    }

    pub(super) fn reads(&self, key: Key) -> bool {
        self.served[key.0].is_some() && !self.partitions[key.1].pushed.is_empty()
    }

    pub(super) fn reader(&self, key: Key) -> &Reader {
        &self.partitions[key.1].readers[key.0]
    }

    pub(super) fn reader_mut(&mut self, key: Key) -> &mut Reader {
        &mut self.partitions[key.1].readers[key.0]
    }

    /// Whether a job is stored, and meant for the group.
    pub(super) fn receives(&self, key: Key, offset: usize) -> bool {
        let partition = &self.partitions[key.1];
        offset >= partition.start
            && !partition.cancelled.contains(&offset)
            && !partition.removed.contains(&offset)
            && (key.0 != FILTERED || color_of(offset) == 0)
    }

    pub(super) fn is_open(&self, key: Key, offset: usize) -> bool {
        self.reader(key).jobs[offset].fate == Fate::Open && self.receives(key, offset)
    }

    pub(super) fn open(&self, key: Key) -> Vec<usize> {
        (0..self.reader(key).jobs.len()).filter(|offset| self.is_open(key, *offset)).collect()
    }

    pub(super) fn leases_of(&self, key: Key) -> impl Iterator<Item = &Lease> {
        self.leases.iter().filter(move |lease| lease.key == key)
    }

    pub(super) fn lease_on(&self, key: Key, offset: usize) -> Option<&Lease> {
        self.leases_of(key).find(|lease| lease.jobs.contains(&offset))
    }

    pub(super) fn waits(&self, key: Key, offset: usize) -> bool {
        let job = &self.reader(key).jobs[offset];
        job.is_held || job.not_before > self.now
    }

    /// The jobs below this offset are independent of each other.
    pub(super) fn unordered_end(&self, key: Key) -> usize {
        match key.1 {
            ORDERED => 0,
            _ if self.is_unordered || is_line(key.1) => usize::MAX,
            _ => self.reader(key).frontier,
        }
    }

    /// The jobs that a pop may get.
    pub(super) fn allowed(&self, key: Key, shares: bool) -> Vec<usize> {
        let is_leased = self.leases_of(key).next().is_some();
        let is_paused = self.pauses.contains(&None) || self.pauses.contains(&Some(key.1));
        if is_paused || is_leased && !shares && !is_line(key.1) || self.is_at_limit(key) {
            return Vec::new();
        }
        let mut jobs = self.open(key);
        let end = self.unordered_end(key);
        if jobs.first().is_some_and(|first| *first < end) {
            jobs.retain(|it| {
                *it < end && !self.waits(key, *it) && self.lease_on(key, *it).is_none()
            });
        } else if is_leased || jobs.iter().any(|it| self.waits(key, *it)) {
            jobs.clear();
        }
        jobs.retain(|it| self.is_older(key, *it, self.options.delay_s));
        jobs
    }

    /// Those of them for which a pop must not stay empty. Windows, rates, key delays and the
    /// breaker are not exact: a job is excused for as long as one of them can apply.
    pub(super) fn due(&self, key: Key, shares: bool) -> Vec<usize> {
        self.due_if(key, shares, self.is_trial_due(key))
    }

    pub(super) fn due_if(&self, key: Key, shares: bool, is_trial_due: bool) -> Vec<usize> {
        let reader = self.reader(key);
        let may_lack_tokens =
            self.limits.has_rate && self.served[key.0] > Some(self.now - SECOND / 4);
        if may_lack_tokens || reader.may_wait_until.max(self.key_delay_ends[key.0]) > self.now {
            return Vec::new();
        }
        let mut jobs = self.allowed(key, shares);
        jobs.retain(|it| self.is_older(key, *it, self.options.window_s));
        jobs.retain(|it| !self.may_be_parked(key, *it));
        if !jobs.is_empty() && self.may_stop(key) && !is_trial_due {
            jobs.retain(|it| reader.jobs[*it].failures > 0);
        }
        jobs
    }

    /// Whether a stopped partition must try a new job.
    pub(super) fn is_trial_due(&self, key: Key) -> bool {
        let reader = self.reader(key);
        let mut running = self.leases_of(key).flat_map(|lease| &lease.jobs);
        self.unordered_end(key) == usize::MAX
            && self.options.retry_limit > 0
            && !matches!(self.options.max_deliveries, 1 | 2)
            && reader.next_trial <= self.now
            && !running.any(|it| reader.jobs[*it].may_be_trial)
    }

    pub(super) fn pause_trials(&mut self, key: Key, took: i64) {
        let until = self.now + SECOND.max(20 * took);
        self.reader_mut(key).next_trial = self.reader(key).next_trial.max(until);
    }

    pub(super) fn may_be_parked(&self, key: Key, offset: usize) -> bool {
        let job = &self.reader(key).jobs[offset];
        job.may_be_trial
            && !job.is_released
            && (job.failures > 0 || job.has_expired)
            && self.failing_below(key, offset) >= FAILING_MAX
    }

    fn is_older(&self, key: Key, offset: usize, seconds: u32) -> bool {
        self.partitions[key.1].pushed[offset] + i64::from(seconds) * SECOND <= self.now
    }

    fn is_at_limit(&self, (group, partition): Key) -> bool {
        let key_of = |partition: usize| PARTITIONS[partition].split('/').next();
        let all = || self.leases.iter().filter(|lease| lease.key.0 == group);
        let of_key = all().filter(|lease| key_of(lease.key.1) == key_of(partition));
        self.limits.leases.is_some_and(|max| all().count() >= max as usize)
            || partition != KEYLESS_LINE
                && self.limits.key_leases.is_some_and(|max| of_key.count() >= max as usize)
    }

    fn failing(&self, key: Key) -> usize {
        self.failing_below(key, usize::MAX)
    }

    fn failing_below(&self, key: Key, end: usize) -> usize {
        let is_failing = |(offset, job): &(usize, &Job)| {
            (job.failures > 0 || job.has_expired || job.is_held)
                && (self.is_open(key, *offset) || self.lease_on(key, *offset).is_some())
        };
        self.reader(key).jobs.iter().enumerate().take(end).filter(is_failing).count()
    }

    /// Whether the breaker may keep new jobs waiting.
    pub(super) fn may_stop(&self, key: Key) -> bool {
        let failing = self.failing(key);
        !is_line(key.1)
            && (failing >= FAILING_MAX - 1 || self.reader(key).may_be_tripped)
            && failing + self.leases_of(key).count() >= FAILING_MAX
    }

    fn close(&mut self, key: Key, offset: usize, fate: Fate) {
        self.reader_mut(key).may_be_tripped |= self.failing(key) >= FAILING_MAX;
        self.reader_mut(key).jobs[offset].fate = fate;
    }

    pub(super) fn give_up(&mut self, key: Key, offset: usize) {
        self.close(key, offset, Fate::Dead);
        self.partitions[key.1].letters.push((offset, GROUPS[key.0]));
    }

    pub(super) fn exhaust(&mut self, key: Key, offset: usize) {
        if self.options.holds {
            self.reader_mut(key).jobs[offset].is_held = true;
        } else if self.options.drops {
            self.close(key, offset, Fate::Dropped);
        } else {
            self.give_up(key, offset);
        }
    }

    /// Ends leases whose delivery counts.
    pub(super) fn end_leases(&mut self, is_selected: impl Fn(&Lease) -> bool) {
        let ended: Vec<_> = self.leases.extract_if(.., |lease| is_selected(lease)).collect();
        for lease in &ended {
            if lease.jobs.iter().any(|it| self.reader(lease.key).jobs[*it].may_be_trial) {
                self.pause_trials(lease.key, self.now - lease.acquired);
            }
            for offset in &lease.jobs {
                self.reader_mut(lease.key).jobs[*offset].has_expired |= lease.expires < self.now;
            }
        }
        for lease in ended.iter().filter(|lease| lease.is_final) {
            if let Some(offset) = lease.jobs.first().filter(|it| self.is_open(lease.key, **it)) {
                self.exhaust(lease.key, *offset);
            }
        }
    }

    /// A seek past an open job leaves the later ones that have ended.
    pub(super) fn seek(&mut self, key: Key, first: usize) {
        let Reader { jobs, frontier, .. } = self.reader(key);
        let is_forward = first < *frontier && self.open(key).first().is_some_and(|it| *it < first);
        let (fates, frontier): (Vec<_>, _) = (jobs.iter().map(|it| it.fate).collect(), *frontier);
        self.move_to(key, first, Fate::Skipped);
        if is_forward {
            let reader = self.reader_mut(key);
            reader.frontier = frontier;
            for (job, fate) in reader.jobs.iter_mut().zip(fates).skip(first) {
                job.fate = fate;
            }
        }
    }

    /// Passes the jobs before `first`, and opens all others anew.
    pub(super) fn move_to(&mut self, key: Key, first: usize, fate: Fate) {
        self.leases.retain(|lease| lease.key != key);
        let mut jobs = std::mem::take(&mut self.reader_mut(key).jobs);
        for job in jobs.iter_mut().filter(|job| job.fate == Fate::Open) {
            job.fate = fate;
        }
        jobs[first..].fill(Job::default());
        let next_trial = self.reader(key).next_trial;
        *self.reader_mut(key) = Reader { jobs, next_trial, ..Reader::default() };
    }
}
