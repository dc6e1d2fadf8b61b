//! Who works on the queues, how their jobs end, and what keeps the other jobs waiting.
//!
//! Only the leader knows this. All of it but the leases and the backlogs is lost in a leader change.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use queen_model::{Failure, Partitions, RefusalKind};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::{QueueNumber, State};

use crate::{Demand, LastPoll, PartitionFilter};

/// Selects queues and groups. The default selects those of all tenants.
#[derive(Clone, Debug, Default)]
pub struct WorkQuery {
    /// Only this tenant.
    pub tenant: Option<Tenant>,
    /// Only this queue.
    pub queue: Option<String>,
    /// Only this group.
    pub group: Option<String>,
    /// Only the partitions and groups that this allows.
    pub filter: Option<Arc<dyn PartitionFilter>>,
}

/// The workers of the selected groups.
#[derive(Clone, Debug, Default)]
pub struct WorkerReport {
    /// The time of the report.
    pub now: Micros,
    /// False until a new leader has waited for the workers' next polls.
    pub is_known: bool,
    /// By tenant, queue and group.
    pub groups: Vec<GroupWorkers>,
}

/// The workers of one group on one queue.
#[derive(Clone, Debug, Default)]
pub struct GroupWorkers {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: Arc<str>,
    /// Group name.
    pub group: Arc<str>,
    /// Whether the query's filter allows every partition. Otherwise only the workers that run an
    /// allowed job are listed.
    pub is_whole: bool,
    /// Whether any worker holds a lease, listed or not.
    pub has_leases: bool,
    /// The busy ones first, then the other live ones, and otherwise by name.
    pub workers: Vec<Worker>,
}

impl GroupWorkers {
    /// The number of live workers.
    pub fn live(&self) -> usize {
        self.workers.iter().filter(|worker| worker.is_live).count()
    }

    /// Whether a worker holds a lease, or a listed one runs a job without a lease.
    pub fn is_busy(&self) -> bool {
        self.has_leases || self.workers.iter().any(|worker| worker.running > 0)
    }

    /// The messages of the listed jobs that are still a part of the backlog.
    pub fn unacknowledged(&self) -> u64 {
        self.jobs().filter(|(_, job)| !job.is_acknowledged).map(|(_, job)| job.messages).sum()
    }

    /// The listed jobs of all workers.
    pub fn jobs(&self) -> impl Iterator<Item = (&Worker, &RunningJob)> {
        self.workers.iter().flat_map(|worker| worker.jobs.iter().map(move |job| (worker, job)))
    }
}

/// A consumer that has recently polled or reported, or that holds a lease.
#[derive(Clone, Debug, Default)]
pub struct Worker {
    /// The name that it gives itself, or else its subject and IP address.
    pub name: String,
    /// Its latest poll, report, lease or renewal.
    pub last_contact: Micros,
    /// Whether one of its pops is waiting.
    pub has_open_poll: bool,
    /// Whether it holds a lease, or has polled or reported in the last 30 seconds.
    pub is_live: bool,
    /// Whether it reports its jobs. Its leases then do not count as running.
    pub is_reporting: bool,
    /// The batches that it holds, or the jobs that it reports.
    pub running: u64,
    /// The oldest of them, oldest first.
    pub jobs: Vec<RunningJob>,
}

/// A leased batch of one partition, or a job that its worker reports.
#[derive(Clone, Debug, Default)]
pub struct RunningJob {
    /// Partition name.
    pub partition: String,
    /// The partition's key, if the queue has a separator.
    pub key: Option<String>,
    /// Its first message that has not been acknowledged.
    pub offset: Offset,
    /// The number of such messages.
    pub messages: u64,
    /// When it was leased, or started if it is reported.
    pub started: Micros,
    /// Whether it was acknowledged before its start. It is then not delivered again.
    pub is_acknowledged: bool,
}

/// What a worker says about its jobs in one queue, because its leases and acks do not show it.
#[derive(Clone, Debug)]
pub struct JobReport {
    /// The tenant that owns the queue.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// Describes the worker, as in its pops.
    pub holder: Arc<str>,
    /// The length of the name at the start of `holder`.
    pub holder_name_bytes: usize,
    /// All jobs that are running.
    pub running: Vec<StartedJob>,
    /// The jobs that have ended since its previous report.
    pub ended: Vec<EndedJob>,
}

impl JobReport {
    /// A report counts for this long.
    pub const VALID_US: i64 = 30_000_000;
}

/// A running job in a [`JobReport`].
#[derive(Clone, Debug)]
pub struct StartedJob {
    /// Partition name.
    pub partition: String,
    /// The offset of its message.
    pub offset: Offset,
    /// The time since its start.
    pub elapsed_us: i64,
    /// Whether it was acknowledged before its start.
    pub is_acknowledged: bool,
}

/// A finished job in a [`JobReport`].
#[derive(Clone, Debug)]
pub struct EndedJob {
    /// Partition name.
    pub partition: String,
    /// The time from its start to its end.
    pub elapsed_us: i64,
    /// Whether it has ended with an error.
    pub has_failed: bool,
}

/// The state of the work in the selected queues.
#[derive(Clone, Debug, Default)]
pub struct WorkReport {
    /// When the report was made.
    pub now: Micros,
    /// See [`WorkerReport::is_known`].
    pub are_workers_known: bool,
    /// The time since this node became the leader.
    pub observed_seconds: u64,
    /// The age of the oldest backlog figures.
    pub age_seconds: u64,
    /// The selected queues.
    pub queues: Vec<QueueWork>,
}

/// The state of the work in one queue.
#[derive(Clone, Debug, Default)]
pub struct QueueWork {
    /// The tenant that owns the queue.
    pub tenant: Tenant,
    /// Queue name.
    pub name: Arc<str>,
    /// The text that ends the key in a partition name, if the queue has keys.
    pub separator: Option<String>,
    /// The figures of the whole queue, unless the caller may not read all of it.
    pub whole: Option<WholeQueue>,
    /// The partitions to which a cap or quota has refused a push in the last minute.
    pub refused: Vec<String>,
    /// Those of them in which due timers wait for room.
    pub held_timers: Vec<String>,
    /// Its consumer groups.
    pub groups: Vec<GroupWork>,
}

/// The figures of all partitions of a queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct WholeQueue {
    /// The number of pending messages.
    pub pending: u64,
    /// The age of the oldest pending message, if the queue has no consumer group.
    pub unread_seconds: Option<u64>,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// The recent rate of pushed messages.
    pub pushed_per_second: f64,
    /// Whether its own cap has refused a push in the last minute.
    pub is_full: bool,
}

/// The state of the work of one consumer group on a queue.
#[derive(Clone, Debug, Default)]
pub struct GroupWork {
    /// With the group's name. The figures below `troubled` are zero unless it is whole.
    pub workers: GroupWorkers,
    /// The keys that are failing or delayed.
    pub troubled: Vec<TroubledKey>,
    /// Pending messages, including leased ones.
    pub lag: u64,
    /// The work that further workers could take.
    pub demand: Demand,
    /// When the group last polled.
    pub last_poll: LastPoll,
    /// The longest wait of a message that is not running, and whose wait is not excused.
    pub wait_seconds: u64,
    /// The longest time for which a pop could have got a message.
    pub ready_seconds: u64,
    /// Whether the oldest job that waits for a retry after a failure is as old as `wait_seconds`.
    pub waits_for_retry: bool,
    /// How its jobs have ended.
    pub results: GroupResults,
    /// The keys that were failing when they were paused or held.
    pub stopped_keys: usize,
    /// The job that has been postponed for longest.
    pub postponed: Option<PostponedJob>,
    /// The job that has lacked a handler for longest, with the error that names its kind.
    pub unhandled: Option<(PostponedJob, String)>,
}

/// A job whose handler asks for waits, without reporting an error.
#[derive(Clone, Debug)]
pub struct PostponedJob {
    /// The name of its partition.
    pub partition: String,
    /// Its place there.
    pub offset: Offset,
    /// When the first of those waits began.
    pub since: Micros,
}

/// A key that keeps failing, or that a consumer has delayed. Without a separator, it is a partition.
#[derive(Clone, Debug, Default)]
pub struct TroubledKey {
    /// The name of the key.
    pub key: String,
    /// The partition that shows it.
    pub partition: String,
    /// False if it is only delayed.
    pub is_failing: bool,
    /// The end of the key's delay, if it has one.
    pub delayed_until: Option<Micros>,
    /// Which of its latest attempts have failed.
    pub attempts: RecentAttempts,
    /// The last failure of that partition's pending jobs.
    pub failure: Option<Failure>,
    /// The error of a recent dead letter of that partition. It is empty if only the disk has it.
    pub letter_error: Option<String>,
}

/// How the jobs of a group have ended on this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupResults {
    /// Since the node started.
    pub total: ResultCounts,
    /// The number of jobs for each of [`JOB_TIME_BOUNDS_US`] that exceed only the earlier bounds.
    pub job_times: [u64; JOB_TIME_BOUNDS_US.len()],
    /// In the last `recent_seconds`.
    pub recent: ResultCounts,
    /// The length of the period that `recent` covers.
    pub recent_seconds: u64,
    /// The longest lease that has completed a job in the last hour or two of work.
    pub longest_lease: Duration,
    /// The latest ack or commit.
    pub last_result: Option<Micros>,
    /// Of all its keys together.
    pub attempts: RecentAttempts,
    /// Whether the latest results are from the workers' reports, instead of their acks.
    pub is_reported: bool,
}

/// The upper bounds of the histogram of job times.
pub const JOB_TIME_BOUNDS_US: [u64; 9] = [
    10_000,
    100_000,
    300_000,
    1_000_000,
    3_000_000,
    10_000_000,
    60_000_000,
    600_000_000,
    3_600_000_000,
];

/// The numbers of jobs that have ended, by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResultCounts {
    /// Completed jobs.
    pub completed: u64,
    /// Acks with `failed` or `dlq`, and with `retry` and an error.
    pub failed: u64,
    /// The jobs of the leases that acks have ended, and the time of those leases.
    pub timed: u64,
    /// The total time of the leases of the `timed` jobs.
    pub time_us: u64,
}

impl std::ops::AddAssign for ResultCounts {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.completed += other.completed;
        self.failed += other.failed;
        self.timed += other.timed;
        self.time_us = self.time_us.saturating_add(other.time_us);
    }
}

/// Whether each of a key's last 32 attempts has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentAttempts {
    /// The lowest bit is the latest attempt.
    failures: u32,
    count: u8,
}

impl RecentAttempts {
    /// So many failures in a row are no accident: where 2% of all attempts fail at random, one key
    /// in six million shows them.
    pub const FAILING_STREAK: u32 = 4;

    /// Adds the latest attempt.
    #[inline]
    pub fn add(&mut self, has_failed: bool) {
        self.failures = self.failures << 1 | u32::from(has_failed);
        self.count = self.count.saturating_add(1).min(32);
    }

    /// The number of known attempts.
    pub fn count(self) -> u32 {
        self.count.into()
    }

    /// The number of those that have failed.
    pub fn failed(self) -> u32 {
        self.failures.count_ones()
    }

    /// Whether the last 4 attempts have failed, or 8 of the last 16 and one of the last 4.
    #[inline]
    pub fn is_failing(self) -> bool {
        let has_recovered = self.failures.trailing_zeros() >= Self::FAILING_STREAK;
        self.failures.trailing_ones() >= Self::FAILING_STREAK
            || !has_recovered && (self.failures & 0xffff).count_ones() >= 8
    }
}

/// The leased partitions of each tenant, queue and group.
pub type LeasedPartitions = BTreeMap<(Tenant, Arc<str>, Arc<str>), Vec<PartitionId>>;

/// When the jobs of one group were last freed.
#[derive(Clone, Debug, Default)]
pub struct GroupReleases {
    /// The pauses that have ended, each with its end.
    pub resumed: Vec<(Partitions, Micros)>,
    /// The end of each key's latest delay, by the hash of the key.
    pub keys: BTreeMap<[u8; 16], Micros>,
}

/// What the leader remembers of pushes and acks.
pub trait ResultLog: Debug + Send + Sync {
    /// Counts the ended jobs. While the report is valid, the group's acks count only as failures.
    fn add_report(&self, state: &State, report: &JobReport, now: Micros);

    /// The results of a group's jobs.
    fn of_group(&self, queue: QueueNumber, group: &str, now: Micros) -> GroupResults;

    /// The latest attempts of one key.
    fn of_key(&self, queue: QueueNumber, group: &str, key: &str) -> RecentAttempts;

    /// A partition of each key that is failing, and has failed in the last minutes.
    fn failing(&self, queue: QueueNumber, group: &str, now: Micros) -> Vec<PartitionId>;

    /// The messages that were recently stored, and the seconds that this covers.
    fn pushed(&self, queue: QueueNumber, now: Micros) -> (u64, u64);

    /// The latest pauses and key delays of a group.
    fn releases(&self, queue: QueueNumber, group: &str) -> GroupReleases;

    /// The partitions whose due timers wait for room, each with the cap that has none.
    fn held_timers(&self, tenant: Tenant, queue: &str, now: Micros) -> Vec<(String, RefusalKind)>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_fails_after_a_streak_or_with_half_of_its_attempts_and_recovers_quickly() {
        let is_failing = |results: &str| {
            let mut attempts = RecentAttempts::default();
            results.chars().for_each(|result| attempts.add(result == 'x'));
            attempts.is_failing()
        };
        for results in ["xxxx", "....................xxxx", "x.x.x.x.x.x.x.x.", "xxxxxxxxxx..."] {
            assert!(is_failing(results), "{results}");
        }
        for results in ["", "xxx", "xxxx.", "x..x..x..x..x..x", "xxxxxxxxxxxxxxxx...."] {
            assert!(!is_failing(results), "{results}");
        }
    }
}
