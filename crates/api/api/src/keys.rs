//! The list of keys, and the counters of queues.

use std::sync::Arc;
use std::time::Duration;

use queen_model::{Failure, KeyLimits, Partitions};
use queen_ops::consume::Flow;
use queen_record::ids::{Micros, Tenant};

use crate::{PartitionFilter, PartitionLag};

/// The order of a list of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyOrder {
    /// What needs a person first, and what a limit or a pause holds last. Otherwise as
    /// [`KeyOrder::Wait`].
    #[default]
    Attention,
    /// The largest backlog first.
    Backlog,
    /// The longest wait first.
    Wait,
    /// By key and queue.
    Name,
    /// The largest share of the workers first.
    Share,
}

/// Selects a page of keys. Only queues whose limits have a separator have keys.
#[derive(Clone, Debug, Default)]
pub struct KeyQuery {
    /// The tenant.
    pub tenant: Tenant,
    /// Only this queue.
    pub queue: Option<String>,
    /// Only this group's backlogs.
    pub group: Option<String>,
    /// Only these partitions count.
    pub partitions: Partitions,
    /// Only the partitions and groups that this allows count.
    pub filter: Option<Arc<dyn PartitionFilter>>,
    /// Only keys that contain this text, in any case.
    pub search: Option<String>,
    /// Whether a queue without a separator lists its partitions that need attention, as keys.
    pub has_partitions: bool,
    /// The order.
    pub order: KeyOrder,
    /// Rows to skip.
    pub offset: usize,
    /// Maximum number of rows.
    pub limit: usize,
}

/// One key of one queue.
#[derive(Clone, Debug, Default)]
pub struct KeyRow {
    /// Queue name.
    pub queue: Arc<str>,
    /// The key.
    pub key: String,
    /// The queue's separator. Empty if it has none, and the key is a partition.
    pub separator: String,
    /// Its partitions.
    pub partitions: u64,
    /// Those that are held for any group.
    pub held: u64,
    /// The dead letters in its partitions.
    pub dead_letters: u64,
    /// The sum of each partition's largest backlog.
    pub backlog: u64,
    /// The leased part of that.
    pub in_flight: u64,
    /// The age of its oldest pending message, at least.
    pub wait_seconds: u64,
    /// Whether it is held, failing, delayed by a consumer, refusing pushes, or filling its queue.
    /// A few failures among many successes are not a reason.
    pub needs_attention: bool,
    /// Whether one pause covers all of it, for the group of `lag`.
    pub is_paused: bool,
    /// What applies to it for that group, with the queue's cap.
    pub limits: KeyLimits,
    /// Its most urgent backlog. `None` if no group has one.
    pub lag: Option<PartitionLag>,
    /// Whether other groups have a backlog too.
    pub has_other_groups: bool,
    /// The latest failure of a pending message.
    pub failure: Option<Failure>,
    /// When a cap or quota last refused a push to it, if the leader remembers that.
    pub refused_at: Option<Micros>,
    /// The key that fills the queue's cap, if it is this one or this one had a push refused.
    pub queue_filled_by: Option<String>,
    /// Its recent part of the queue's leases, from 0 to 1.
    pub worker_share: Option<f64>,
    /// How long one of its messages is usually leased.
    pub job_time: Option<Duration>,
    /// Those of the group in which the largest share has failed.
    pub attempts: crate::RecentAttempts,
}

/// A page of keys.
#[derive(Clone, Debug, Default)]
pub struct KeyPage {
    /// The rows.
    pub rows: Vec<KeyRow>,
    /// The keys that match.
    pub total: usize,
    /// The age of the oldest count that was used.
    pub age_seconds: u64,
    /// Whether a queue has more keys than are counted.
    pub is_incomplete: bool,
    /// The queues in which `spread` jobs without a key compete with real keys.
    pub keyless_spread_queues: Vec<Arc<str>>,
}

/// What this node has done for one queue as the leader, since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueCounters {
    /// The tenant.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: Arc<str>,
    /// Stored messages.
    pub pushed: u64,
    /// Deliveries and their results.
    pub flow: Flow,
    /// Refused messages, by the code of the refusal.
    pub refused: Vec<(&'static str, u64)>,
}
