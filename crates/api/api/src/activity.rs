//! When consumer groups last polled, and why a partition's backlog is not being consumed.

use std::sync::Arc;

use queen_record::ids::{Micros, Tenant};

/// The most recent pop of a consumer group, as seen by the current leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastPoll {
    /// When the pop ended, or the current time while it waits. `None` if the leader has seen none.
    pub at: Option<Micros>,
    /// Seconds since `at`.
    pub age_seconds: Option<u64>,
    /// Whether a pop is waiting or ended recently.
    pub is_polling: bool,
}

/// One consumer group on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupActivity {
    /// Group name.
    pub group: Arc<str>,
    /// Queue name.
    pub queue: Arc<str>,
    /// Its last pop from any partition of the queue.
    pub last_poll: LastPoll,
}

/// The activity of all consumer groups of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerActivity {
    /// Sorted by group and queue.
    pub groups: Vec<GroupActivity>,
    /// Seconds since this node started or became the leader. Earlier pops are unknown.
    pub observed_seconds: u64,
}

/// Selects partitions with a backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionLagQuery {
    /// The tenant.
    pub tenant: Tenant,
    /// Only this queue.
    pub queue: Option<String>,
    /// Only this consumer group.
    pub group: Option<String>,
    /// Only partitions with this name.
    pub partition: Option<String>,
    /// Only backlogs whose oldest message is at least this old.
    pub lag_seconds_min: i64,
    /// Maximum number of rows.
    pub limit: usize,
}

/// What the next message of a partition is waiting for. If several reasons apply, the first is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LagReason {
    /// A consumer holds the lease until this time.
    Leased(Micros),
    /// The message has run out of retries, and waits for an operator.
    Held,
    /// An operator has paused deliveries.
    Paused,
    /// The message is in or behind an open transaction, which times out at this time.
    OpenTransaction(Micros),
    /// A failed message is retried at this time.
    Backoff(Micros),
    /// `delayedProcessing` or `windowBuffer` holds the message until this time.
    Delayed(Micros),
    /// A delivery limit keeps it back.
    Limited(crate::Throttle),
    /// No consumer is polling for this partition.
    NoConsumer,
    /// The message can be delivered, and consumers are polling.
    Ready,
    /// A cap or quota refused the writes of the message's job, which is retried at this time.
    WaitingForRoom(Micros),
    /// The job's unordered partition starts no new job.
    Stopped(crate::Stop),
}

/// The backlog of one consumer group in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// Group name.
    pub group: Arc<str>,
    /// Queue name.
    pub queue: Arc<str>,
    /// Partition name.
    pub partition: String,
    /// Number of pending messages.
    pub lag: u64,
    /// Age of the oldest pending message.
    pub lag_seconds: u64,
    /// What that message is waiting for.
    pub reason: LagReason,
    /// Deliveries of that message after the first.
    pub redeliveries: u32,
    /// The last pop that could have taken from this partition.
    pub last_poll: LastPoll,
}
