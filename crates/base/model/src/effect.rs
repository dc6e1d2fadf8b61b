//! Decided changes: what `apply` executes as written, on every node.
//!
//! Effect numbers are permanent. A version from `0x8000` on is this implementation's own; lower ones are the
//! documented layout. A kind or version that this build does not know stops a node: it is never skipped.

mod streams;

use bytes::Bytes;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, TxHash, Uuid};

use crate::{DeliveryEffect, EphemeralSet, Flag, LinkEffect, QueueOptions};
pub use streams::{QuerySet, QueryStatePut};

/// Where a new group starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionMode {
    /// Before the oldest retained message.
    All,
    /// At the stored instant, as "now" when it was registered.
    New,
    /// At the stored instant, as a time that the caller named.
    Timestamp,
}

/// A group's subscription on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupUpsert {
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Group name.
    pub group: String,
    /// Id of the registration.
    pub id: Uuid,
    /// Where it starts.
    pub mode: SubscriptionMode,
    /// The instant that `mode` refers to; 0 with `All`.
    pub subscribe_at: Micros,
    /// Whether it delivers only the newest message.
    pub conflation: bool,
    /// When it was registered.
    pub registered: Micros,
}

/// A new partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionCreate {
    /// Its number: the entry's base plus its ordinal.
    pub id: PartitionId,
    /// Its UUID.
    pub uuid: Uuid,
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// When it was made.
    pub created: Micros,
}

/// The message bytes of an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendPayload {
    /// Not here: the entry was read from its payload-free form.
    Elsewhere {
        /// `40 + 16 x count + frame bytes`, before compression: what the append counts as retained.
        retained: u32,
    },
    /// The frames, as they are stored.
    Stored {
        /// Frames, or one zstd frame over them.
        bytes: Bytes,
        /// Whether `bytes` is compressed.
        compressed: bool,
        /// Bytes of the frames before compression.
        raw_len: u32,
    },
}

/// The messages of one push for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The partition.
    pub id: PartitionId,
    /// A leftover of an older design: written, never read.
    pub bucket: u16,
    /// Offset of the first message.
    pub base: Offset,
    /// When they were appended.
    pub created: Micros,
    /// One per message, in order; gives the count.
    pub hashes: Vec<TxHash>,
    /// Their frames.
    pub payload: AppendPayload,
}

impl Append {
    /// Messages in the append.
    pub fn count(&self) -> u32 {
        crate::codec::length(self.hashes.len())
    }

    /// Bytes that the append counts as retained; the same on every node.
    pub fn retained(&self) -> u32 {
        match &self.payload {
            AppendPayload::Elsewhere { retained } => *retained,
            AppendPayload::Stored { raw_len, .. } => 40 + 16 * self.count() + raw_len,
        }
    }
}

/// A lease as a cursor row stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The lease id that its holder presents.
    pub worker: Uuid,
    /// Last offset of the batch.
    pub batch_end: Offset,
    /// When it ends.
    pub expires: Micros,
    /// When it was taken or last extended.
    pub acquired: Micros,
    /// Whether the batch is one message that stands for its whole span.
    pub conflated: bool,
}

/// The last lease that an ack settled to its batch end, so that a repeated ack is answered the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released {
    /// Its id.
    pub worker: Uuid,
    /// First offset of its batch.
    pub low: Offset,
    /// Last offset of its batch.
    pub high: Offset,
}

/// A whole cursor row: a group's place in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CursorSet {
    /// The partition.
    pub id: PartitionId,
    /// Group name.
    pub group: String,
    /// Last offset done, -1 for none.
    pub committed: i64,
    /// The lease, if one was given out and not settled. It may have expired.
    pub lease: Option<Lease>,
    /// `failed` acks charged to the batch at the cursor.
    pub retries: u32,
    /// Offset at which the last leased delivery started.
    pub attempt_offset: Option<Offset>,
    /// Leased deliveries that started there.
    pub attempts: u32,
    /// Messages consumed so far.
    pub consumed: u64,
    /// When the row was made.
    pub created: Micros,
    /// The caller's note, set by positions; empty means none.
    pub metadata: String,
    /// The last settled lease.
    pub released: Option<Released>,
}

/// What retention moved in one partition. No mark ever moves back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermark {
    /// The partition.
    pub id: PartitionId,
    /// Messages below are gone for readers.
    pub log_start: Offset,
    /// Below, the payloads may be reclaimed; never above `log_start`.
    pub txns_start: Offset,
    /// Below, the hashes are gone.
    pub rows_start: Offset,
    /// When the oldest retained message was appended; `None` when there is none, or when the layout did not say.
    pub oldest: Option<Micros>,
    /// Bytes that the removed appends counted as retained; 0 in layouts that did not say.
    pub freed: u64,
}

/// A dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DlqInsert {
    /// Its own id.
    pub id: Uuid,
    /// Whose.
    pub tenant: Tenant,
    /// Queue name.
    pub queue: String,
    /// The partition.
    pub partition: PartitionId,
    /// Group that gave up.
    pub group: String,
    /// Offset of the message; -1 for a timer.
    pub offset: i64,
    /// Id of the message.
    pub message_id: Option<Uuid>,
    /// Its transactionId.
    pub transaction_id: String,
    /// Snapshot of its payload as the log has it.
    pub payload: Bytes,
    /// Whether that is an encrypted envelope.
    pub encrypted: bool,
    /// Reason.
    pub error: String,
    /// Retry counter at that time.
    pub retries: u32,
    /// When it was filed.
    pub failed: Micros,
}

/// A key and its value, whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvPut {
    /// Whose.
    pub tenant: Tenant,
    /// Namespace.
    pub namespace: String,
    /// Key.
    pub key: String,
    /// The value: JSON without blanks.
    pub value: Bytes,
    /// Its version: the entry's base plus its ordinal.
    pub version: u64,
    /// From then on it counts as absent.
    pub expires: Option<Micros>,
    /// When the key came to be.
    pub created: Micros,
    /// When it was written.
    pub updated: Micros,
}

/// A message that is pushed later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerSet {
    /// Whose.
    pub tenant: Tenant,
    /// The queue that it is pushed to.
    pub queue: String,
    /// What it is known by in that queue.
    pub key: String,
    /// The partition that it is pushed to.
    pub partition: String,
    /// Not before.
    pub due: Micros,
    /// The payload: JSON, or its sealed envelope.
    pub payload: Bytes,
    /// Whether the payload is an envelope.
    pub encrypted: bool,
    /// Whether what was given was no JSON: the payload says so around it.
    pub is_raw: bool,
    /// The message's transactionId.
    pub transaction_id: String,
    /// The message's id.
    pub id: Uuid,
    /// Whoever set it, by its token.
    pub producer_sub: Option<String>,
    /// When the timer came to be.
    pub created: Micros,
    /// When it was set last.
    pub updated: Micros,
}

/// One decided change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Changes nothing.
    Noop,
    /// A queue is made or its options replaced.
    QueueUpsert {
        /// Whose.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// Queue id.
        id: Uuid,
        /// The result of [`QueueOptions::basic`].
        options: Box<QueueOptions>,
        /// When it was made.
        created: Micros,
    },
    /// A queue and all that is in it are gone; its rows are removed later, in chunks.
    QueueDelete {
        /// Whose.
        tenant: Tenant,
        /// Queue name.
        queue: String,
    },
    /// A group is registered or its subscription replaced.
    GroupUpsert(GroupUpsert),
    /// A group's cursors on one queue are gone, and its subscription; its dead letters stay.
    GroupDelete {
        /// Whose.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// Group name.
        group: String,
        /// Whether the subscription goes too.
        metadata: bool,
    },
    /// A partition is made.
    PartitionCreate(PartitionCreate),
    /// A partition is removed.
    PartitionDelete {
        /// The partition.
        id: PartitionId,
    },
    /// Messages are appended.
    Append(Append),
    /// A cursor row is replaced.
    CursorSet(CursorSet),
    /// A queue's extended options, retry state or the recipient of a message change.
    Delivery(DeliveryEffect),
    /// Every key in [`crate::LOCK_NAMESPACE`] expires later and keeps its version. Needs cluster version 7.
    LocksExtend {
        /// The size of the forward clock step that this compensates.
        by_us: i64,
    },
    /// The link to another cluster changes.
    Link(LinkEffect),
    /// A cursor row is removed.
    CursorDelete {
        /// The partition.
        id: PartitionId,
        /// Group name.
        group: String,
    },
    /// Retention moved a partition's marks.
    Watermark(Watermark),
    /// A dead letter is filed.
    DlqInsert(DlqInsert),
    /// A dead letter is removed.
    DlqDelete {
        /// Whose.
        tenant: Tenant,
        /// Queue name.
        queue: String,
        /// The letter's own id.
        id: Uuid,
    },
    /// A key is written.
    KvPut(KvPut),
    /// A key is removed.
    KvDelete {
        /// Whose.
        tenant: Tenant,
        /// Namespace.
        namespace: String,
        /// Key.
        key: String,
    },
    /// A timer is set, in the place of one that has its key.
    TimerSet(TimerSet),
    /// A timer is gone: its message is pushed in the same entry, or never.
    TimerDelete {
        /// Whose.
        tenant: Tenant,
        /// Its queue.
        queue: String,
        /// Its key.
        key: String,
    },
    /// A query of a stream processor is registered.
    QuerySet(QuerySet),
    /// A query keeps something for a partition.
    QueryStatePut(QueryStatePut),
    /// A query keeps something no longer; it may be gone already.
    QueryStateDelete {
        /// The query.
        query: Uuid,
        /// The partition.
        partition: PartitionId,
        /// Key.
        key: String,
    },
    /// From here on entries may hold what this catalogue of effects has: a build that reads less must stop.
    CatalogueSet {
        /// The catalogue.
        version: u32,
    },
    /// An ephemeral queue is declared, or its options replaced.
    EphemeralSet(EphemeralSet),
    /// An ephemeral queue is declared no more.
    EphemeralDelete {
        /// Whose.
        tenant: Tenant,
        /// Queue name.
        queue: String,
    },
    /// A switch is turned.
    FlagSet {
        /// Which.
        flag: Flag,
        /// Whether it is on from now on.
        is_on: bool,
    },
    /// Up to `limit` rows of deleted queues and groups, and of queries that were reset, are removed.
    DeleteChunk {
        /// Rows at most.
        limit: u32,
    },
}

impl Effect {
    /// What kind it is, for a person.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Noop => "noop",
            Self::QueueUpsert { .. } => "queue upsert",
            Self::QueueDelete { .. } => "queue delete",
            Self::GroupUpsert(_) => "group upsert",
            Self::GroupDelete { .. } => "group delete",
            Self::PartitionCreate(_) => "partition create",
            Self::PartitionDelete { .. } => "partition delete",
            Self::Append(_) => "append",
            Self::Watermark(_) => "watermark",
            Self::CursorSet(_) => "cursor set",
            Self::Delivery(effect) => effect.name(),
            Self::CursorDelete { .. } => "cursor delete",
            Self::Link(effect) => effect.name(),
            Self::LocksExtend { .. } => "locks extend",
            Self::DlqInsert(_) => "dead letter",
            Self::DlqDelete { .. } => "dead letter delete",
            Self::KvPut(_) => "key put",
            Self::KvDelete { .. } => "key delete",
            Self::TimerSet(_) => "timer set",
            Self::TimerDelete { .. } => "timer delete",
            Self::QuerySet(_) => "query set",
            Self::QueryStatePut(_) => "query state put",
            Self::QueryStateDelete { .. } => "query state delete",
            Self::CatalogueSet { .. } => "catalogue set",
            Self::EphemeralSet(_) => "ephemeral set",
            Self::EphemeralDelete { .. } => "ephemeral delete",
            Self::FlagSet { .. } => "flag set",
            Self::DeleteChunk { .. } => "delete chunk",
        }
    }
}
