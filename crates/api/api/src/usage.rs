//! What a node's disk and memory hold, and why.

use std::time::Duration;

use queen_record::ids::Tenant;

/// The usage of one Raft group on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// `None` if the volume reports no size.
    pub volume: Option<Volume>,
    /// The size of the store's file.
    pub store_bytes: u64,
    /// The bytes of all log files.
    pub log_bytes: u64,
    /// The bytes of all keys and their values. They are in the store and in memory.
    pub key_bytes: u64,
    /// The same of timers.
    pub timer_bytes: u64,
    /// A shorter deduplication window frees nothing.
    pub window_min_s: i64,
    /// Every queue.
    pub queues: Vec<QueueUsage>,
}

/// The volume of the data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// Bytes in use.
    pub used_bytes: u64,
    /// The usage at which pushes are refused.
    pub limit_bytes: u64,
    /// Bytes in use and available.
    pub size_bytes: u64,
    /// Whether pushes are refused.
    pub is_full: bool,
    /// The growth during `observed`; negative if the usage fell.
    pub grown_bytes: i64,
    /// Up to a day, and at most the node's uptime.
    pub observed: Duration,
}

/// The usage of one queue. The parts are estimates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueUsage {
    /// Its tenant.
    pub tenant: Tenant,
    /// Its name.
    pub queue: String,
    /// Whether its expiry by age is suspended after a restore.
    pub is_expiry_suspended: bool,
    /// Whether it has a `retentionSeconds` that would take effect if retention were enabled.
    pub has_dormant_limit: bool,
    /// The age of its oldest message, from a sample of its partitions.
    pub oldest_seconds: u64,
    /// The groups that the leader knows to have neither polled nor held a lease for over a day.
    pub abandoned_groups: Vec<String>,
    /// What holds its data.
    pub parts: Vec<UsagePart>,
}

/// Disk and memory that one cause holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsagePart {
    /// The cause.
    pub held_by: HeldBy,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Bytes in memory.
    pub memory_bytes: u64,
}

impl UsagePart {
    /// The arguments are the fields of the same names.
    pub fn new(held_by: HeldBy, disk_bytes: u64, memory_bytes: u64) -> Self {
        Self { held_by, disk_bytes, memory_bytes }
    }
}

/// Why data is kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldBy {
    /// Consumed messages that no option removes.
    NoRetention,
    /// Messages that no group reads, in a queue without expiry by age.
    NoGroup,
    /// Messages that are younger than so many seconds.
    Retention(i32),
    /// Consumed messages that are younger than so many seconds.
    CompletedRetention(i32),
    /// Messages within this size limit of a partition.
    SizeLimit(i64),
    /// Messages that `retentionSinkHold` keeps.
    SinkHold,
    /// Messages that wait for `queen resume-expiry`.
    SuspendedExpiry,
    /// The backlog of the slowest group, and a group's cursors.
    Group(String),
    /// The backlog behind a pause with this group and partition.
    Pause(Option<String>, Option<String>),
    /// Hashes and IDs, for a window of so many seconds.
    Deduplication(i32),
    /// Dead letters.
    DeadLetters,
    /// The rows of partitions.
    Partitions,
    /// Log files that an offline member has not received.
    Member(u64),
    /// Log files that a standby has not received.
    Standby(String),
    /// Expired messages, also leased ones, and Raft entries. The node frees them by itself.
    Reclaim,
    /// The backlog behind a pause of a key or a prefix.
    PrefixPause(queen_model::PauseScope),
    /// Consumed messages that are younger than a default retention of so many seconds.
    DefaultRetention(i32),
    /// Messages for a Kafka group that has members, and has not committed yet.
    KafkaGroup(String),
    /// The events of job timelines.
    JobEvents,
    /// The traces of applications.
    Traces,
    /// Settled jobs of unordered partitions, behind an older job that this group has not settled.
    OpenJob(String),
    /// The keys of a group with delivery limits, on the leader.
    Scheduler(String),
}
