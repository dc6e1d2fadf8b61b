//! Messages with everything around them: one by its id, or a page of the newest.

use std::ops::Range;
use std::sync::Arc;

use queen_model::QueueOptions;
use queen_record::ids::{EntryIndex, Micros, PartitionId, Tenant, TxHash, Uuid};

use crate::DeliveryStatus;

use super::StoredMessage;

/// How a partition is named in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionRef {
    /// By number.
    Number(PartitionId),
    /// By UUID.
    Uuid(Uuid),
}

/// A group's view of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageGroup {
    /// Group name.
    pub name: String,
    /// Last offset done, -1 for none.
    pub committed: i64,
    /// Whether the message is at or below the cursor.
    pub consumed: bool,
    /// Expiry of the group's live lease on the partition.
    pub lease_expires: Option<Micros>,
}

/// One message with everything around it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMessage {
    /// The message.
    pub message: StoredMessage,
    /// Whether its payload is stored encrypted.
    pub encrypted: bool,
    /// Partition UUID.
    pub partition_uuid: Uuid,
    /// Partition name.
    pub partition: String,
    /// Queue name.
    pub queue: String,
    /// The queue's options.
    pub options: QueueOptions,
    /// Reason, when it is a dead letter.
    pub error: Option<String>,
    /// Retry counter, when it is a dead letter.
    pub retries: u32,
    /// One per cursor row of the partition.
    pub groups: Vec<MessageGroup>,
}

impl Default for DescribedMessage {
    fn default() -> Self {
        let (message, encrypted, partition_uuid, partition, queue) = Default::default();
        let (error, retries, groups) = Default::default();
        let options = QueueOptions::default();
        Self {
            message,
            encrypted,
            partition_uuid,
            partition,
            queue,
            options,
            error,
            retries,
            groups,
        }
    }
}

/// `offset + limit` of a page of messages at most: deeper pages would have to order everything before them.
pub const MESSAGES_DEPTH_MAX: usize = 10_000;

/// Which messages to list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageQuery {
    /// Whose.
    pub tenant: Tenant,
    /// Only of this queue.
    pub queue: Option<String>,
    /// Only of partitions of this name.
    pub partition: Option<String>,
    /// Only of queues with this label.
    pub namespace: Option<String>,
    /// Only of queues with this label.
    pub task: Option<String>,
    /// Only those that do this.
    pub status: Option<DeliveryStatus>,
    /// Only appended at or after; one hour ago when absent.
    pub from: Option<Micros>,
    /// Only appended before; the next full minute when absent.
    pub to: Option<Micros>,
    /// Rows at most.
    pub limit: usize,
    /// Rows to skip, newest first.
    pub offset: usize,
}

/// One listed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageEntry {
    /// The message.
    pub message: StoredMessage,
    /// Whether its payload is stored encrypted.
    pub encrypted: bool,
    /// Hash of its transactionId.
    pub hash: TxHash,
    /// The entry that wrote it.
    pub entry: EntryIndex,
    /// Its place among the messages of its record.
    pub frame: u64,
    /// Queue name.
    pub queue: Arc<str>,
    /// The queue's labels: namespace and task.
    pub labels: (String, String),
    /// The queue's priority.
    pub priority: i32,
    /// Partition name.
    pub partition: String,
    /// Partition UUID.
    pub partition_uuid: Uuid,
    /// What it is doing.
    pub status: DeliveryStatus,
    /// What it is doing in queue mode; `None` when nobody consumes its partition so.
    pub queue_status: Option<DeliveryStatus>,
    /// Named groups with a cursor on its partition that consumed it.
    pub consumed_by: usize,
    /// Named groups with a cursor on its partition.
    pub groups: usize,
    /// When the last live lease on its partition ends, while it is processing.
    pub lease_expires: Option<Micros>,
}

/// How the listed queues are consumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumeMode {
    /// Whether queue mode has a cursor.
    pub queue_mode: bool,
    /// Named groups.
    pub groups: usize,
}

/// Messages of one partition that cannot be read, because what is stored of them is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedMessages {
    /// Queue name.
    pub queue: Arc<str>,
    /// Partition name.
    pub partition: String,
    /// Partition UUID.
    pub partition_uuid: Uuid,
    /// Their offsets.
    pub offsets: Range<u64>,
    /// How many of them would stand on the page.
    pub left_out: usize,
    /// What is wrong, and where.
    pub reason: String,
}

/// A page of messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageList {
    /// Newest first; fewer than asked for when their payloads are large.
    pub rows: Vec<MessageEntry>,
    /// What would stand among them and cannot be read.
    pub damaged: Vec<DamagedMessages>,
    /// How their queues are consumed.
    pub mode: ConsumeMode,
}
