//! Dead letters as they are listed.

use bytes::Bytes;
use queen_record::headers::Headers;
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

/// Which dead letters to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterQuery {
    /// Whose.
    pub tenant: Tenant,
    /// Only of this queue.
    pub queue: Option<String>,
    /// Only of this group.
    pub group: Option<String>,
    /// Only of this partition name.
    pub partition: Option<String>,
    /// Only failed at or after.
    pub from: Option<Micros>,
    /// Only failed before.
    pub to: Option<Micros>,
    /// Only those whose error contains this text outside its stack.
    pub error: Option<String>,
    /// Only those whose error has this [`queen_model::error_signature`].
    pub signature: Option<String>,
    /// Only the parts of the batch with this ID.
    pub batch: Option<Uuid>,
    /// Only those whose message meets these conditions.
    pub filter: Option<crate::Filter>,
    /// Rows at most.
    pub limit: usize,
    /// Rows to skip, newest failure first.
    pub offset: usize,
}

impl DeadLetterQuery {
    /// Whether it selects by what a dead letter contains.
    pub fn reads_content(&self) -> bool {
        self.error.is_some()
            || self.signature.is_some()
            || self.filter.is_some()
            || self.batch.is_some()
    }
}

/// One dead letter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedLetter {
    /// Its own id.
    pub id: Uuid,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Partition number.
    pub partition_id: PartitionId,
    /// Group that gave up.
    pub group: String,
    /// Offset of the message; negative for a timer.
    pub offset: i64,
    /// The message's id.
    pub message_id: Option<Uuid>,
    /// The message's transactionId.
    pub transaction_id: String,
    /// The message's headers.
    pub headers: Headers,
    /// Snapshot of the payload.
    pub payload: Bytes,
    /// Reason.
    pub error: String,
    /// Retry counter at that time.
    pub retries: u32,
    /// When it was filed.
    pub failed: Micros,
    /// When the message was appended, as far as known.
    pub created: Option<Micros>,
}

/// A page of dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedLetters {
    /// Newest failure first.
    pub rows: Vec<ListedLetter>,
    /// Matching rows in all.
    pub total: usize,
}

/// A replay of the dead letters that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BulkReplay {
    /// The filter. It must name a queue; `limit` bounds the replay, and `offset` is not used.
    pub filter: DeadLetterQuery,
    /// Whether only the group that failed a message receives its copy.
    pub is_group_only: bool,
    /// Whether the copies start without the checkpoints of their jobs.
    pub is_fresh: bool,
    /// Whether to count only.
    pub is_dry_run: bool,
}

/// The result of a [`BulkReplay`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BulkReplayed {
    /// Dead letters that matched.
    pub matched: usize,
    /// Those that were replayed.
    pub replayed: usize,
    /// Those that are left.
    pub remaining: usize,
    /// All of them failed before this time. As the filter's `to`, it excludes copies that fail again.
    pub before: Micros,
    /// Why the replay stopped at a dead letter, if it did.
    pub refusal: Option<String>,
}
