//! Queues and partitions as listings show them.

use std::sync::Arc;

use queen_model::{OptionChanges, QueueOptions};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

/// Message counts of a partition, a queue or the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Retained messages.
    pub total: u64,
    /// Not consumed by the slowest group; includes what is leased.
    pub pending: u64,
    /// Under a live lease.
    pub processing: u64,
    /// `total - pending - dead_letter`, not below 0.
    pub completed: u64,
    /// Dead letters.
    pub dead_letter: u64,
}

/// What a tenant has stored beside messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// Keys, expired ones included until they are removed.
    pub keys: u64,
    /// Bytes of them and their values.
    pub key_bytes: u64,
    /// Timers.
    pub timers: u64,
    /// Bytes of their keys and messages.
    pub timer_bytes: u64,
}

/// One row of the queue list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSummary {
    /// Queue id.
    pub id: Uuid,
    /// Queue name.
    pub name: String,
    /// Partitions it has.
    pub partitions: u64,
    /// Its options.
    pub options: QueueOptions,
    /// When it was made.
    pub created: Micros,
    /// Counts over its partitions; `None` in the lanes form.
    pub counts: Option<Counts>,
    /// Bytes of the retained appends.
    pub retained_bytes: i64,
    /// Record files of the queue's own logs; 0 when queues share their logs.
    pub log_files: u64,
}

/// One partition in a queue's detail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionSummary {
    /// The partition's UUID.
    pub uuid: Uuid,
    /// The partition's number.
    pub id: PartitionId,
    /// Its name.
    pub name: String,
    /// When it was made.
    pub created: Micros,
    /// Its counts.
    pub counts: Counts,
    /// Messages consumed by all groups.
    pub total_consumed: u64,
    /// When its newest message was appended.
    pub newest: Option<Micros>,
    /// When its oldest retained message was appended.
    pub oldest: Option<Micros>,
    /// Bytes of the retained appends.
    pub retained_bytes: i64,
}

/// A queue with its partitions, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueDetail {
    /// The row of the list, with counts.
    pub summary: QueueSummary,
    /// At most `partitions_max` of the request.
    pub partitions: Vec<PartitionSummary>,
    /// Whether there are more.
    pub truncated: bool,
}

/// What happened to a queue on this node since it started. Counts begin anew when a queue is deleted and made again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueTally {
    /// Whose.
    pub tenant: Tenant,
    /// Its name.
    pub queue: Arc<str>,
    /// Messages that were stored.
    pub appended: u64,
    /// Messages that its groups have consumed.
    pub consumed: u64,
    /// Partitions that came to be.
    pub partitions_made: u64,
    /// Partitions that went.
    pub partitions_gone: u64,
    /// Ack requests that this node decided, by partition; the following, too, count only while it leads.
    pub ack_requests: u64,
    /// Acknowledgments that it refused.
    pub ack_failed: u64,
    /// Messages that it removed for their age.
    pub expired: u64,
    /// Messages that it removed since every group was done with them.
    pub completed: u64,
    /// Messages that it removed since they had waited for too long.
    pub evicted: u64,
    /// How often it removed messages.
    pub removals: u64,
    /// Messages that it left out for newer ones when it delivered those.
    pub conflated: u64,
    /// The part of `appended` that it planned.
    pub planned_pushes: u64,
    /// Messages that it completed, or made dead letters.
    pub planned_completions: u64,
    /// The part of `partitions_made` that it planned.
    pub planned_partitions: u64,
}

/// When the partitions of a queue were written to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueLiveness {
    /// Its name.
    pub queue: String,
    /// Its namespace; empty without one.
    pub namespace: String,
    /// Its task; empty without one.
    pub task: String,
    /// Its partitions.
    pub partitions: u64,
    /// Of these, those with a message of the last hour.
    pub live_hour: u64,
    /// The same of the last day.
    pub live_day: u64,
    /// The same of the last week.
    pub live_week: u64,
    /// Those that were made in the last day.
    pub made_day: u64,
    /// When the partition was written to that has been quiet for the longest.
    pub oldest_write: Option<Micros>,
    /// When any was written to last.
    pub newest_write: Option<Micros>,
    /// Messages that the slowest group has not consumed.
    pub pending: u64,
    /// When this was summed up.
    pub taken: Micros,
}

/// A queue after `configure`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configured {
    /// The queue's id; survives reconfiguration.
    pub queue_id: Uuid,
    /// Its options now.
    pub options: QueueOptions,
}

/// A request to create a queue or change its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueChange {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// The options that the request names.
    pub changes: OptionChanges,
    /// Whether the other options go back to their defaults.
    pub replace: bool,
    /// Whether it applies only to a queue that is missing, or that only a pop has used.
    pub only_if_unused: bool,
    /// With `only_if_unused`, whether a queue in use gets a separator if it has none.
    pub needs_separator: bool,
}

impl QueueChange {
    /// A change that keeps the other options.
    pub fn new(tenant: Tenant, queue: String, changes: OptionChanges) -> Self {
        Self {
            tenant,
            queue,
            changes,
            replace: false,
            only_if_unused: false,
            needs_separator: false,
        }
    }

    /// What a queue needs before it takes a job, which has a customer key or none.
    pub fn for_jobs(tenant: Tenant, queue: String, has_key: bool) -> Self {
        let change = Self::new(tenant, queue, OptionChanges::jobs());
        Self { only_if_unused: true, needs_separator: has_key, ..change }
    }
}

/// The identity and the options of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueDefinition {
    /// A queue that is deleted and created again has another one.
    pub id: Uuid,
    /// When it was created.
    pub created: Micros,
    /// Its options.
    pub options: QueueOptions,
}
