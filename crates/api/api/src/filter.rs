//! Limits a request to some partitions, when only the broker knows which ones it would touch.

use std::fmt::Debug;

use queen_record::ids::Uuid;

/// Decides what a caller may consume. It runs on the core thread, so it must be quick and must not block.
pub trait PartitionFilter: Debug + Send + Sync {
    /// Whether `group` may consume this partition, or with `None` every partition of the queue.
    fn may_consume(&self, queue: &str, partition: Option<&str>, group: &str) -> bool;
}

/// Where a dead letter came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterOrigin {
    /// The dead letter's ID.
    pub id: Uuid,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// The group that failed the message.
    pub group: String,
}
