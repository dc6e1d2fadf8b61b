//! Requests with which an operator explains and changes deliveries, and their results.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_model::{Failure, PauseScope};
use queen_ops::consume::{NotUnblocked, UnblockAction};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
pub use queen_state::Stop;

use crate::PartitionFilter;

/// A consumer group's place in one partition, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorName {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Group name.
    pub group: String,
    /// In an unordered partition, the job that [`crate::subjects::Delivery::cursor_status`] describes. Default:
    /// the one that an unblock would choose.
    pub job: Option<Offset>,
}

impl CursorName {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: &str, partition: &str, group: &str) -> Self {
        let (queue, partition, group) = (queue.into(), partition.into(), group.into());
        Self { tenant, queue, partition, group, job: None }
    }
}

/// What is known about the next message of a group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CursorStatus {
    /// The message that failed last, or else the first that the group has not completed. `None` if it has no cursor yet.
    pub offset: Option<Offset>,
    /// The last failure of that message.
    pub failure: Option<Failure>,
    /// When it is delivered again, if it waits for a retry.
    pub retry_at: Option<Micros>,
    /// Whether its handler has asked for that wait, without an error.
    pub is_wait_requested: bool,
    /// The consumer that has the live lease, if that is known.
    pub holder: Option<Arc<str>>,
    /// The last message of the live lease, and its expiry.
    pub lease: Option<(Offset, Micros)>,
    /// Leases that have expired since the cursor last moved.
    pub expired_leases: u32,
    /// The `failed` acks of the message at `offset`.
    pub failures: u32,
    /// The deliveries of the next message that a key delay or a wait for room has ended.
    pub key_delays: u32,
    /// The widest pause that covers it, and its time.
    pub pause: Option<(PauseScope, Micros)>,
    /// Whether the disk has no room even for the writes of a job's commit.
    pub is_allowance_used: bool,
    /// Set if the partition is unordered for the group, or has open jobs from when it was.
    pub unordered: Option<OpenJobs>,
    /// Whether other jobs wait behind this one that `unorderedSpread` would let run.
    pub blocks_spread: bool,
    /// The messages that have failed, are held, or whose leases have expired. An ordered partition
    /// has at most one.
    pub failing: Vec<Offset>,
}

/// The jobs of an unordered partition that a group has not settled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenJobs {
    /// Those under a live lease.
    pub running: u64,
    /// Those that wait for a retry.
    pub retrying: u64,
    /// Those that wait for an operator.
    pub held: u64,
    /// Those that wait to start.
    pub waiting: u64,
    /// Why those cannot start, if the other jobs are the cause.
    pub stop: Option<Stop>,
    /// Whether the partition tries new jobs although its jobs keep failing.
    pub makes_trials: bool,
    /// Those among `retrying` that are failed trials, and wait for a success.
    pub parked: u64,
}

/// A request to end what blocks a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unblock {
    /// Where.
    pub cursor: CursorName,
    /// What to do with the blocking message.
    pub action: UnblockAction,
    /// If set, the request is refused unless this message is the blocking one.
    pub offset: Option<Offset>,
    /// If set, it is refused if that message has failed after this time.
    pub failed_by: Option<Micros>,
}

impl Unblock {
    /// The arguments are the fields of the same names.
    pub fn new(cursor: CursorName, action: UnblockAction, offset: Option<Offset>) -> Self {
        Self { cursor, action, offset, failed_by: None }
    }
}

/// The message that an [`Unblock`] applied to, or why it did nothing.
pub type Unblocked = Result<Offset, NotUnblocked>;

/// What [`crate::subjects::Delivery::retry_in`] has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retried {
    /// Partitions that were held or waited for a retry.
    pub partitions: u64,
    /// Keys that were delayed.
    pub keys: u64,
}

/// A request to pause or resume deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseChange {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// A resume ends only the pause of exactly this scope.
    pub scope: PauseScope,
    /// False resumes.
    pub is_paused: bool,
}

impl PauseChange {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: String, scope: PauseScope, is_paused: bool) -> Self {
        Self { tenant, queue, scope, is_paused }
    }
}

/// What a [`PauseChange`] found before it took effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PauseChanged {
    /// Whether exactly this scope was paused.
    pub was_paused: bool,
    /// Whether the request names a group that the queue does not have.
    pub is_group_unknown: bool,
    /// Whether it names a partition that the queue does not have.
    pub is_partition_unknown: bool,
}

/// One pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: Arc<str>,
    /// What is paused.
    pub scope: PauseScope,
    /// Since when.
    pub since: Micros,
}

impl Pause {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, queue: Arc<str>, scope: PauseScope, since: Micros) -> Self {
        Self { tenant, queue, scope, since }
    }
}

/// The partitions of one queue that are held for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldGroup {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: Arc<str>,
    /// Group name.
    pub group: Arc<str>,
    /// How many partitions are held.
    pub count: usize,
    /// The names of the first of them, each with the failure that holds it.
    pub partitions: Vec<(String, Failure)>,
}

impl HeldGroup {
    /// A group without listed partitions.
    pub fn new(tenant: Tenant, queue: Arc<str>, group: Arc<str>, count: usize) -> Self {
        Self { tenant, queue, group, count, partitions: Vec::new() }
    }
}

/// Selects pauses or held partitions. The default selects those of all tenants, and lists none.
#[derive(Clone, Debug, Default)]
pub struct StopQuery {
    /// Only this tenant.
    pub tenant: Option<Tenant>,
    /// Only this queue.
    pub queue: Option<String>,
    /// Only what affects this group.
    pub group: Option<String>,
    /// Only what affects partitions with this name.
    pub partition: Option<String>,
    /// For pauses, also what affects partitions that start with this.
    pub prefix: Option<String>,
    /// The most pauses or partitions to list.
    pub limit: usize,
}

/// A request to end a lease without counting its delivery.
#[derive(Clone, Debug)]
pub struct LeaseRelease {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The lease.
    pub lease: Uuid,
    /// Only partitions that this filter allows are released.
    pub filter: Option<Arc<dyn PartitionFilter>>,
    /// If set, the lease keeps all but these partitions and `jobs`.
    pub partitions: Option<BTreeSet<PartitionId>>,
    /// Single jobs of lines, which a pop has taken separately.
    pub jobs: BTreeSet<(PartitionId, Offset)>,
    /// For each partition in which a handler was interrupted, the last message that had started. Of
    /// separate jobs, it has each one that had started.
    pub started: BTreeSet<(PartitionId, Offset)>,
}

impl LeaseRelease {
    /// Releases every partition of the lease.
    pub fn new(tenant: Tenant, lease: Uuid) -> Self {
        Self {
            tenant,
            lease,
            filter: None,
            partitions: None,
            jobs: BTreeSet::new(),
            started: BTreeSet::new(),
        }
    }
}
