//! The released types that hold a message without its headers, and their conversions.

use std::sync::Arc;

use bytes::Bytes;
use queen_model::QueueOptions;
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId, TxHash, Uuid};

use crate::{
    Bounds, Chosen, ClaimedMessages, ConsumeMode, Consumed, DamagedMessages, DescribedMessage,
    FetchError, FetchedMessages, FramedClaim, FramedGroup, ListedLetter, ListedLetters,
    MessageEntries, MessageEntry, MessageGroup, MessageStatus, NewMessage, Pushes, SearchCursor,
    SearchHit, SearchHits, StoredMessage,
};

/// One message of a push, borrowed from the request.
#[deprecated(note = "use `NewMessage`")]
#[derive(Clone, Copy, Debug)]
pub struct PushItem<'a> {
    /// Queue name, not empty.
    pub queue: &'a str,
    /// Partition name, already defaulted to `Default`.
    pub partition: &'a str,
    /// The caller's key; `None` takes the message id's text.
    pub transaction_id: Option<&'a str>,
    /// The JSON value's bytes, stored as they are.
    pub payload: &'a [u8],
    /// The validated token's subject.
    pub producer_sub: Option<&'a str>,
    /// Stored with the message; only transactions carry one.
    pub trace_id: Option<Uuid>,
}

/// What a push brings.
#[deprecated(note = "use `Pushes`")]
#[derive(Clone, Copy, Debug)]
pub enum PushBatch<'a> {
    /// Messages that the broker frames.
    Items(&'a [PushItem<'a>]),
    /// Messages that the caller framed; the subject is stamped on each.
    Framed(&'a [FramedGroup], Option<&'a str>),
}

/// One delivered message; every field is a slice of one buffer.
#[deprecated(note = "use `StoredMessage`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Place in the partition.
    pub offset: Offset,
    /// Message id.
    pub id: Uuid,
    /// UTF-8.
    pub transaction_id: Bytes,
    /// Only messages of a transaction carry one.
    pub trace_id: Option<Uuid>,
    /// UTF-8; the subject of the producer's token.
    pub producer_sub: Option<Bytes>,
    /// The JSON value's bytes as they were pushed.
    pub data: Bytes,
    /// When it was appended.
    pub created: Micros,
}

/// The messages that one pop took from one partition, contiguous and in offset order.
#[deprecated(note = "use `ClaimedMessages`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition's number.
    pub partition_id: PartitionId,
    /// The partition's name.
    pub partition: Arc<str>,
    /// The delivery attempt of the first message, from 1.
    pub attempt: u32,
    /// At least one.
    pub messages: Vec<Message>,
}

/// What a pop took; no claim means nothing.
#[deprecated(note = "use `Consumed`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PopAnswer {
    /// `None` with commit at delivery, or when nothing was taken.
    pub lease: Option<Uuid>,
    /// One per partition.
    pub claims: Vec<Claim>,
    /// The same as stored records, instead of `claims`, when the request takes them.
    pub records: Vec<FramedClaim>,
    /// Whether the group's policy is to deliver only the newest message.
    pub conflates: bool,
    /// What the autopilot chose, when it was asked to.
    pub chosen: Option<Chosen>,
}

/// What was read of one entry.
#[deprecated(note = "use `FetchedMessages`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Consecutive, from the asked offset on.
    pub messages: Vec<Message>,
    /// Bounds.
    pub bounds: Bounds,
    /// Why there are none.
    pub error: Option<FetchError>,
}

/// One message with everything around it.
#[deprecated(note = "use `DescribedMessage`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDetail {
    /// The message.
    pub message: Message,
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
    /// What it is doing.
    pub status: MessageStatus,
    /// Reason, when it is a dead letter.
    pub error: Option<String>,
    /// Retry counter, when it is a dead letter.
    pub retries: u32,
    /// One per cursor row of the partition.
    pub groups: Vec<MessageGroup>,
}

/// One listed message.
#[deprecated(note = "use `MessageEntry`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageRow {
    /// The message.
    pub message: Message,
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
    pub status: MessageStatus,
    /// What it is doing in queue mode; `None` when nobody consumes its partition so.
    pub queue_status: Option<MessageStatus>,
    /// Named groups with a cursor on its partition that consumed it.
    pub consumed_by: usize,
    /// Named groups with a cursor on its partition.
    pub groups: usize,
    /// When the last live lease on its partition ends, while it is processing.
    pub lease_expires: Option<Micros>,
}

/// A page of messages.
#[deprecated(note = "use `MessageEntries`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessagePage {
    /// Newest first; fewer than asked for when their payloads are large.
    pub rows: Vec<MessageRow>,
    /// What would stand among them and cannot be read.
    pub damaged: Vec<DamagedMessages>,
    /// How their queues are consumed.
    pub mode: ConsumeMode,
}

/// A message that matches.
#[deprecated(note = "use `SearchHit`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchMatch {
    /// Queue name.
    pub queue: Arc<str>,
    /// Partition name.
    pub partition: String,
    /// Partition UUID.
    pub partition_uuid: Uuid,
    /// The message.
    pub message: Message,
}

/// The result of one step.
#[deprecated(note = "use `SearchHits`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchPage {
    /// The matches.
    pub matches: Vec<SearchMatch>,
    /// Messages that this step examined or excluded by time.
    pub scanned: u64,
    /// Retained messages in the selected partitions. Only the first step counts them.
    pub total: Option<u64>,
    /// Partitions whose remaining messages were skipped because the log is damaged.
    pub unreadable_partitions: u64,
    /// Where to continue; `None` when the search is complete.
    pub next: Option<SearchCursor>,
}

/// One dead letter.
#[deprecated(note = "use `ListedLetter`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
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
#[deprecated(note = "use `ListedLetters`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterPage {
    /// Newest failure first.
    pub rows: Vec<DeadLetter>,
    /// Matching rows in all.
    pub total: usize,
}

impl PushBatch<'_> {
    /// Bytes of its messages, with something for each.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Items(items) => items.iter().map(|item| item.payload.len() + 128).sum(),
            Self::Framed(groups, _) => groups.iter().map(|group| group.frames.len()).sum(),
        }
    }

    /// Whether there is nothing to store.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Items(items) => items.is_empty(),
            Self::Framed(groups, _) => groups.is_empty(),
        }
    }
}

/// Converts each element.
pub fn each<T, U: From<T>>(list: Vec<T>) -> Vec<U> {
    list.into_iter().map(Into::into).collect()
}

/// Converts in both directions. The lists name the fields that are the same, that are converted, and whose elements are.
macro_rules! converts {
    ($old:ident, $new:ident: $($lists:tt)*) => {
        converts! { @one $old, $new, [..Self::default()] $($lists)* }
        converts! { @one $new, $old, [] $($lists)* }
    };
    (@one $from:ident, $to:ident, [$($rest:tt)*] [$($same:ident)*] [$($one:ident)*] [$($list:ident)*]) => {
        impl From<$from> for $to {
            fn from(from: $from) -> Self {
                Self { $($same: from.$same,)* $($one: from.$one.into(),)* $($list: each(from.$list),)* $($rest)* }
            }
        }
    };
}

converts! { Message, StoredMessage: [offset id transaction_id trace_id producer_sub data created] [] [] }
converts! { Claim, ClaimedMessages: [partition_id partition attempt] [] [messages] }
converts! { PopAnswer, Consumed: [lease records conflates chosen] [] [claims] }
converts! { Fetched, FetchedMessages: [bounds error] [] [messages] }
converts! { MessageDetail, DescribedMessage: [encrypted partition_uuid partition queue options status error retries groups] [message] [] }
converts! { MessageRow, MessageEntry: [encrypted hash entry frame queue labels priority partition partition_uuid status queue_status consumed_by groups lease_expires] [message] [] }
converts! { MessagePage, MessageEntries: [damaged mode] [] [rows] }
converts! { SearchMatch, SearchHit: [queue partition partition_uuid] [message] [] }
converts! { SearchPage, SearchHits: [scanned total unreadable_partitions next] [] [matches] }
converts! { DeadLetter, ListedLetter: [id queue partition partition_id group offset message_id transaction_id payload error retries failed created] [] [] }
converts! { DeadLetterPage, ListedLetters: [total] [] [rows] }

impl<'a> From<PushItem<'a>> for NewMessage<'a> {
    fn from(item: PushItem<'a>) -> Self {
        let PushItem { queue, partition, transaction_id, payload, producer_sub, trace_id } = item;
        Self {
            queue,
            partition,
            transaction_id,
            payload,
            producer_sub,
            trace_id,
            ..Self::default()
        }
    }
}

/// Converts a batch. Its items are kept in `items`.
pub fn pushes<'a, 'b>(batch: PushBatch<'a>, items: &'b mut Vec<NewMessage<'a>>) -> Pushes<'b> {
    match batch {
        PushBatch::Items(old) => {
            *items = old.iter().copied().map(Into::into).collect();
            Pushes::Items(items)
        }
        PushBatch::Framed(groups, subject) => Pushes::Framed(groups, subject),
    }
}

/// The reverse of [`pushes`]. It drops the headers of items.
pub(super) fn batch<'a, 'b>(pushes: Pushes<'a>, items: &'b mut Vec<PushItem<'a>>) -> PushBatch<'b> {
    match pushes {
        Pushes::Items(new) => {
            let item = |&NewMessage {
                            queue,
                            partition,
                            transaction_id,
                            payload,
                            producer_sub,
                            trace_id,
                            ..
                        }| {
                PushItem { queue, partition, transaction_id, payload, producer_sub, trace_id }
            };
            *items = new.iter().map(item).collect();
            PushBatch::Items(items)
        }
        Pushes::Framed(groups, subject) => PushBatch::Framed(groups, subject),
    }
}
