//! Messages with their status for each group.

use queen_record::ids::Offset;
pub use queen_state::{DeliveryStatus, SkipReason};

use crate::{DescribedMessage, MessageGroup};

/// One message with its status for each group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageReport {
    /// The newest message with the requested transactionId.
    pub detail: DescribedMessage,
    /// The status over all groups.
    pub status: DeliveryStatus,
    /// One for each of `detail.groups`.
    pub groups: Vec<GroupReport>,
}

impl MessageReport {
    /// The arguments are the fields of the same names.
    pub fn new(detail: DescribedMessage, status: DeliveryStatus, groups: Vec<GroupReport>) -> Self {
        Self { detail, status, groups }
    }

    /// The most `failed` acks of any group that has not finished the message.
    pub fn live_failures(&self) -> u32 {
        let attempts = self.groups.iter().filter_map(|group| group.attempts.as_ref());
        attempts.map(|attempts| attempts.failures).max().unwrap_or(0)
    }
}

/// What has become of a message for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    /// The group and its cursor.
    pub group: MessageGroup,
    /// The offset that the status describes. It is that of an older message if the newest was replayed to another group.
    pub offset: Offset,
    /// The status.
    pub status: DeliveryStatus,
    /// Why the group skips the message, if it does.
    pub skip_reason: Option<SkipReason>,
    /// `None` once the message has ended for the group: the cursor then forgets them.
    pub attempts: Option<Attempts>,
    /// Why it is pending. Only [`crate::subjects::Lookup::find_job`] sets this.
    pub wait: Option<crate::JobWait>,
}

/// The deliveries of a message that a group has not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// What its handler has reported last. Only [`crate::subjects::Lookup::find_job`] sets this.
    pub progress: Option<crate::JobValue>,
    /// Its `failed` acks.
    pub failures: u32,
    /// All its deliveries. They are counted only for the first message of a batch.
    pub deliveries: Option<u32>,
    /// The deliveries that a key delay or a wait for room has ended.
    pub key_delays: u32,
    /// Its last error, if it is the message that blocks the partition.
    pub last_failure: Option<queen_model::Failure>,
    /// The consumer that is processing it.
    pub worker: Option<std::sync::Arc<str>>,
    /// When that consumer leased it.
    pub started: Option<queen_record::ids::Micros>,
}

impl GroupReport {
    /// A report without a skip reason.
    pub fn new(group: MessageGroup, offset: Offset, status: DeliveryStatus) -> Self {
        Self { group, offset, status, skip_reason: None, attempts: None, wait: None }
    }
}

/// Asks whether a message has ended for a group without being completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutcomeQuery {
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// The consumer group.
    pub group: String,
    /// The message's offset.
    pub offset: Offset,
    /// Its ID. After an erasure or a restore, another message can have the offset.
    pub message_id: Option<queen_record::ids::Uuid>,
}

impl OutcomeQuery {
    /// The arguments are the fields of the same names.
    pub fn new(queue: String, partition: String, group: String, offset: Offset) -> Self {
        Self { queue, partition, group, offset, message_id: None }
    }
}

/// Why a group will not complete a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Uncompleted {
    /// It has failed for good. The error is known while it has a dead letter.
    Failed(Option<String>),
    /// It was cancelled, and no consumer of the group holds it.
    Cancelled,
}
