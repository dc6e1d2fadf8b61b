//! Searching stored messages by transaction ID or payload text.

use std::sync::Arc;

use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use super::StoredMessage;

/// One step of a search. A message must match all conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchQuery {
    /// The tenant.
    pub tenant: Tenant,
    /// Only this queue.
    pub queue: Option<String>,
    /// Only partitions with this name.
    pub partition: Option<String>,
    /// The exact transaction ID.
    pub transaction_id: Option<String>,
    /// Text that the payload contains, in any case.
    pub text: Option<String>,
    /// Only messages appended at or after this time.
    pub from: Option<Micros>,
    /// Only messages appended before this time.
    pub to: Option<Micros>,
    /// Maximum number of matches in this step.
    pub limit: usize,
    /// Where the previous step stopped.
    pub cursor: Option<SearchCursor>,
}

/// A position in the order of a search: queues by name, partitions by age, messages by offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchCursor {
    /// Queue name.
    pub queue: String,
    /// The next partition to read.
    pub partition: PartitionId,
    /// The next offset to read in it.
    pub offset: u64,
}

/// A message that matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchHit {
    /// Queue name.
    pub queue: Arc<str>,
    /// Partition name.
    pub partition: String,
    /// Partition UUID.
    pub partition_uuid: Uuid,
    /// The message.
    pub message: StoredMessage,
}

/// The result of one step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchHits {
    /// The matches.
    pub matches: Vec<SearchHit>,
    /// Messages that this step examined or excluded by time.
    pub scanned: u64,
    /// Retained messages in the selected partitions. Only the first step counts them.
    pub total: Option<u64>,
    /// Partitions whose remaining messages were skipped because the log is damaged.
    pub unreadable_partitions: u64,
    /// Where to continue; `None` when the search is complete.
    pub next: Option<SearchCursor>,
}
