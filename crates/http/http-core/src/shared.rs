//! What several routes show in the same way.
#![expect(clippy::struct_field_names, reason = "the API fixes the fields of its types")]

use std::borrow::Cow;

use queen_api::{
    ConsumeMode, Counts, DeliveryStatus, FETCH_ENTRIES_MAX, PartitionRef, QUEUE_MODE,
    StoredMessage, escaped_len,
};
use queen_record::ids::{PartitionId, Uuid};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::ApiError;
use crate::read::{Lenient, List, Name, Text};
use crate::wire::Null;

pub use queen_api::PARTITION_DEFAULT;

/// Messages, acknowledgments or operations of one call at most.
pub const ITEMS_MAX: usize = 131_072;

/// What an entry about a queue that does not exist answers.
pub const UNKNOWN_QUEUE: &str = "UNKNOWN_TOPIC_OR_PARTITION";

/// The entries of a read by offset.
pub type Entries<T> = List<Lenient<T>, FETCH_ENTRIES_MAX>;

/// The entries of a body that must have some, though there may be none among them.
pub fn entries<T>(entries: Option<Entries<T>>) -> Result<Vec<T>, ApiError> {
    let list = entries.ok_or_else(|| ApiError::bad_request("entries is required"))?;
    if list.is_too_long {
        return Err(ApiError::bare_bad_request("too many entries"));
    }
    Ok(list.items.into_iter().map(|entry| entry.0).collect())
}

// A partition named in a body.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(expecting = "an entry with \"queue\"")]
pub struct Place<'a> {
    #[serde(borrow)]
    #[schema(value_type = String)]
    pub queue: Option<Text<'a>>,
    #[serde(borrow)]
    pub partition: Option<Name<'a>>,
}

impl Place<'_> {
    /// Queue and partition; a partition that is not named is the default one.
    pub fn names(self) -> Result<(String, String), ApiError> {
        let filled = |name: &str| !name.is_empty();
        let queue = self.queue.map(|queue| queue.0).filter(|queue| filled(queue));
        let queue =
            queue.ok_or_else(|| ApiError::bad_request("queue is required in every entry"))?;
        let partition = self.partition.map(|partition| partition.0);
        let partition = partition.filter(|partition| filled(partition));
        let partition = partition.map_or_else(|| PARTITION_DEFAULT.to_owned(), Cow::into_owned);
        Ok((queue.into_owned(), partition))
    }
}

/// Counts as lists show them: `pending` without what is leased.
pub fn counts_net(counts: &Counts) -> QueueCounts {
    QueueCounts {
        total: counts.total,
        pending: counts.pending.saturating_sub(counts.processing),
        processing: counts.processing,
        completed: counts.completed,
        dead_letter: counts.dead_letter,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueCounts {
    total: u64,
    pending: u64,
    processing: u64,
    completed: u64,
    dead_letter: u64,
}

/// Counts as a queue's detail shows them: `pending` with what is leased.
pub fn counts_gross(counts: &Counts) -> PartitionCounts {
    PartitionCounts {
        total: counts.total,
        pending: counts.pending,
        processing: counts.processing,
        completed: counts.completed,
        failed: Null,
        dead_letter: counts.dead_letter,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionCounts {
    total: u64,
    pending: u64,
    processing: u64,
    completed: u64,
    failed: Null,
    dead_letter: u64,
}

/// How queues are consumed: by queue mode, by named groups, by both or by nobody.
pub fn mode(mode: ConsumeMode) -> Mode {
    Mode {
        has_queue_mode: mode.queue_mode,
        bus_groups_count: mode.groups,
        kind: match (mode.queue_mode, mode.groups) {
            (false, 0) => ModeKind::None,
            (true, 0) => ModeKind::Queue,
            (false, _) => ModeKind::Bus,
            (true, _) => ModeKind::Hybrid,
        },
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mode {
    has_queue_mode: bool,
    bus_groups_count: usize,
    #[serde(rename = "type")]
    kind: ModeKind,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub enum ModeKind {
    None,
    Queue,
    Bus,
    Hybrid,
}

/// A message's status by its name.
pub fn shown_status(status: DeliveryStatus) -> MessageStatus {
    let known = STATUSES.iter().find(|(_, known, _)| *known == status);
    known.map_or(MessageStatus::Unknown, |(.., state)| *state)
}

/// The status with this name.
pub fn status_named(name: &str) -> Result<DeliveryStatus, ApiError> {
    let known = STATUSES.iter().find(|(known, ..)| *known == name);
    known.map(|(_, status, _)| *status).ok_or_else(|| {
        let names = STATUSES.map(|(name, ..)| name).join(", ");
        ApiError::bad_request(format!("status must be one of {names}"))
    })
}

const STATUSES: [(&str, DeliveryStatus, MessageStatus); 10] = [
    ("pending", DeliveryStatus::Pending, MessageStatus::Pending),
    ("processing", DeliveryStatus::Processing, MessageStatus::Processing),
    ("completed", DeliveryStatus::Completed, MessageStatus::Completed),
    ("dead_letter", DeliveryStatus::DeadLetter, MessageStatus::DeadLetter),
    ("replayed", DeliveryStatus::Replayed, MessageStatus::Replayed),
    ("purged", DeliveryStatus::Purged, MessageStatus::Purged),
    ("dropped", DeliveryStatus::Dropped, MessageStatus::Dropped),
    ("skipped", DeliveryStatus::Skipped, MessageStatus::Skipped),
    ("unknown", DeliveryStatus::Unknown, MessageStatus::Unknown),
    ("cancelled", DeliveryStatus::Cancelled, MessageStatus::Cancelled),
];

/// A number of rows asked for; below 0 it is 0, beyond the machine's width the largest.
pub fn count(value: i64) -> usize {
    usize::try_from(value.max(0)).unwrap_or(usize::MAX)
}

/// The nearest integer, if it is in range.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
pub fn rounded(value: f64) -> Option<u32> {
    (0.0..=f64::from(u32::MAX)).contains(&value).then(|| value.round() as u32)
}

/// The group that a request means; none or an empty name is queue mode.
pub fn group(name: Option<&str>) -> String {
    name.filter(|name| !name.is_empty()).unwrap_or(QUEUE_MODE).to_owned()
}

/// Bytes of a message's payload and texts in a JSON answer at most.
pub fn message_json_len(message: &StoredMessage) -> u64 {
    let producer = message.producer_sub.as_ref().map_or(0, escaped_len);
    wide(message.data.len())
        + escaped_len(&message.transaction_id)
        + producer
        + queen_api::headers_json_len(message.headers.block())
}

/// A number of rows or bytes as JSON has it.
pub fn wide(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

/// Like [`counts_net`], for the routes that sum several queues.
pub fn counts_total(counts: &Counts) -> TotalCounts {
    TotalCounts {
        total: counts.total,
        pending: counts.pending.saturating_sub(counts.processing),
        processing: counts.processing,
        completed: counts.completed,
        failed: 0,
        dead_letter: counts.dead_letter,
    }
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TotalCounts {
    total: u64,
    pending: u64,
    processing: u64,
    completed: u64,
    failed: u64,
    dead_letter: u64,
}

#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MessageState)]
pub enum MessageStatus {
    Pending,
    Processing,
    Completed,
    DeadLetter,
    Replayed,
    Purged,
    Dropped,
    Skipped,
    Unknown,
    Cancelled,
}

pub fn pagination(limit: usize, offset: usize) -> Pagination {
    Pagination { limit, offset }
}

#[derive(Serialize, ToSchema)]
pub struct Pagination {
    limit: usize,
    offset: usize,
}

/// The partition in a JSON value: a number, a string of digits, or a UUID.
pub fn partition_id(raw: &str) -> Option<PartitionRef> {
    let text = if raw.contains('\\') {
        serde_json::from_str(raw).ok()?
    } else {
        Text(raw.trim_matches('"').into())
    };
    partition_ref(&text.0)
}

pub fn partition_ref(text: &str) -> Option<PartitionRef> {
    if let Some(uuid) = Uuid::parse(text) {
        return Some(PartitionRef::Uuid(uuid));
    }
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok().map(|id| PartitionRef::Number(PartitionId(id))) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_a_number_or_a_uuid() {
        assert_eq!(partition_ref("4"), Some(PartitionRef::Number(PartitionId(4))));
        let text = "01a16d65-4e4f-7001-bf27-b56a9334d445";
        assert_eq!(partition_ref(text), Uuid::parse(text).map(PartitionRef::Uuid));
        for text in ["", "-4", "+4", "four", "99999999999999999999"] {
            assert_eq!(partition_ref(text), None, "{text}");
        }
    }
}
