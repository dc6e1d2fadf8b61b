//! Requests and responses of pops, acknowledgments and lease extensions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use queen_record::headers::Headers;
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};

use crate::{PartitionFilter, RequestId};

/// Which partitions a pop may take from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PopTarget {
    /// Any partition of the queue.
    Queue(String),
    /// One partition.
    Partition {
        /// Queue name.
        queue: String,
        /// Partition name.
        partition: String,
    },
    /// Any partition of every queue with these labels; at least one is given.
    Labels {
        /// Only queues of this namespace.
        namespace: Option<String>,
        /// Only queues of this task.
        task: Option<String>,
    },
}

/// Where a group that does not exist yet starts, as the pop says it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subscribe {
    /// Before the oldest retained message.
    All,
    /// At the registering pop's own time.
    New,
    /// Before the first message at or after this time.
    At(Micros),
}

/// One pop.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the API has them, each on its own")]
pub struct PopRequest {
    /// Whose names these are.
    pub tenant: Tenant,
    /// Where to take from.
    pub target: PopTarget,
    /// Group name; `QUEUE_MODE` when the request names none.
    pub group: String,
    /// Messages at most, 1..=[`BATCH_MAX`]; `None` takes the default, or what the autopilot chooses.
    pub batch: Option<u32>,
    /// Partitions at most, 1..=64; `None` as with the batch. Ignored when pinned.
    pub partitions: Option<u32>,
    /// Whether the broker chooses what is left out; wildcard pops only.
    pub autopilot: bool,
    /// Whether to wait for a message, up to the deadline.
    pub wait: bool,
    /// Deadline of the call from now.
    pub timeout: Duration,
    /// Seconds of the lease; `None` takes the queue's.
    pub lease_seconds: Option<i32>,
    /// Commit at delivery: no lease, nothing to ack.
    pub commit_on_delivery: bool,
    /// Used when this pop registers the group.
    pub subscribe: Subscribe,
    /// Whether the group delivers only the newest message of a partition; used when this pop registers it. The stored
    /// policy of a registered group wins.
    pub conflation: Option<bool>,
    /// Whether the caller takes stored records; the broker may answer with messages all the same.
    pub frames: bool,
    /// A pop by labels skips the queues that this filter does not allow as a whole. A pop by partition does not subscribe its
    /// group to such a queue.
    pub filter: Option<Arc<dyn PartitionFilter>>,
    /// Whether [`PopRequest::subscribe`] is only the node's default, which a queue's preset overrides.
    pub is_default_start: bool,
    /// Whether it is refused if it would create a group whose name looks like a misspelling.
    pub checks_group: bool,
    /// Describes the consumer to operators while it holds the lease.
    pub holder: Option<Arc<str>>,
    /// The length of the name at the start of `holder`; 0 if the consumer has given none.
    pub holder_name_bytes: usize,
    /// `where`: the filter that the group must have. It is stored if the group is new.
    pub group_filter: Option<crate::WantedFilter>,
    /// The most messages of one partition. Otherwise the first ordered partition can fill the whole
    /// batch, and an unordered one leases one job.
    pub per_partition: Option<u32>,
    /// Whether it was submitted right after a write, whose response waits for it. It sees that write, and waits for nothing else.
    pub follows_write: bool,
    /// Whether it may take jobs of an unordered partition that other leases hold.
    pub shares_partitions: bool,
    /// Whether it may take several jobs of a line. Each counts as one of its partitions, and an ack
    /// settles only the job that it names. It does not apply with `commit_on_delivery`.
    pub separates_jobs: bool,
    /// The ID for its lease, so that the caller can release it without having seen the response.
    /// The pop fails with [`crate::CallError::Forgotten`] if the ID has been used, or if it may
    /// have a lease that the response lacks. The caller should then release it.
    pub lease: Option<Uuid>,
    /// Whether it and the acks that it follows may wait a few milliseconds for another request's
    /// entry. The caller has a long poll open, which takes any job that appears meanwhile.
    pub may_wait: bool,
    /// Whether its worker can lease jobs before it has slots for them.
    pub takes_spares: bool,
    /// The number of pops that share the bytes of one response, at least 1.
    pub response_shares: u64,
}

impl PopRequest {
    /// A pop with the default sizes and lease that does not wait. A new group starts at the oldest
    /// message.
    pub fn new(tenant: Tenant, target: PopTarget, group: String, timeout: Duration) -> Self {
        Self {
            tenant,
            target,
            group,
            batch: None,
            partitions: None,
            autopilot: false,
            wait: false,
            timeout,
            lease_seconds: None,
            commit_on_delivery: false,
            subscribe: Subscribe::All,
            conflation: None,
            frames: false,
            filter: None,
            is_default_start: false,
            checks_group: false,
            holder: None,
            holder_name_bytes: 0,
            group_filter: None,
            per_partition: None,
            follows_write: false,
            shares_partitions: false,
            separates_jobs: false,
            lease: None,
            may_wait: false,
            takes_spares: false,
            response_shares: 1,
        }
    }
}

/// Messages of a pop at most.
pub const BATCH_MAX: u32 = 10_000;
/// Messages of a pop that names no batch.
pub const BATCH_DEFAULT: u32 = 200;
/// Partitions of a pop that names no number.
pub const PARTITIONS_DEFAULT: u32 = 1;

/// One delivered message; its texts and its payload are slices of one buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredMessage {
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
    /// The headers.
    pub headers: Headers,
    /// The JSON value's bytes as they were pushed.
    pub data: Bytes,
    /// When it was appended.
    pub created: Micros,
}

/// The messages that one pop took from one partition, contiguous and in offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimedMessages {
    /// The partition's number.
    pub partition_id: PartitionId,
    /// The partition's name.
    pub partition: Arc<str>,
    /// The delivery attempt of the first message, from 1.
    pub attempt: u32,
    /// At least one.
    pub messages: Vec<StoredMessage>,
}

/// The stored records that hold what one pop took from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FramedClaim {
    /// The partition's number.
    pub partition_id: PartitionId,
    /// The partition's name.
    pub partition: Arc<str>,
    /// As in [`ClaimedMessages`].
    pub attempt: u32,
    /// Offset of the first message taken.
    pub first: Offset,
    /// Offset of the last.
    pub last: Offset,
    /// In offset order; they may hold more than was taken.
    pub records: Vec<FramedRecord>,
}

/// One stored record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FramedRecord {
    /// Offset of its first message.
    pub base: Offset,
    /// When it was appended.
    pub created: Micros,
    /// Messages in it.
    pub count: u32,
    /// Whether `payload` is one zstd frame.
    pub compressed: bool,
    /// The messages' frames.
    pub payload: Bytes,
}

/// What a pop took; no claim means nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the response")]
pub struct PopAnswer {
    /// `None` with commit at delivery, or when nothing was taken.
    pub lease: Option<Uuid>,
    /// One per partition.
    pub claims: Vec<ClaimedMessages>,
    /// The same as stored records, instead of `claims`, when the request takes them.
    pub records: Vec<FramedClaim>,
    /// Whether the group's policy is to deliver only the newest message.
    pub conflates: bool,
    /// What the autopilot chose, when it was asked to.
    pub chosen: Option<Chosen>,
    /// Whether the pop names a queue on which its group has a filter.
    pub is_filtered: bool,
    /// Whether it took nothing while messages awaited evaluation for that filter.
    pub is_scanning: bool,
    /// Whether its message may have crashed earlier consumers, and should be processed alone.
    pub is_suspect: bool,
    /// Whether the worker has asked to lease jobs before it has slots for them, and may.
    pub allows_spares: bool,
    /// The time after which no job of the lease may start, because one of them has expired by then.
    pub start_within_us: Option<i64>,
    /// The queues on which the pop has created a group that repeats the work of another.
    pub second_runs: Vec<SecondRun>,
    /// The claimed partitions whose jobs are leased and settled independently of each other.
    pub unordered: Vec<PartitionId>,
}

/// A new group starts on messages that other groups have completed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecondRun {
    /// Queue name.
    pub queue: String,
    /// One partition with such messages.
    pub partition: String,
    /// The groups that have completed them there, as far as the caller may see them.
    pub completed_by: Vec<String>,
}

/// The sizes of a pop as the broker chose them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chosen {
    /// Messages at most.
    pub batch: u32,
    /// Partitions at most.
    pub partitions: u32,
}

/// A verdict of a consumer about one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckStatus {
    /// Done.
    Completed,
    /// Redeliver, charging the retry budget.
    Failed,
    /// Redeliver without charge.
    Retry,
    /// Dead-letter now.
    DeadLetter,
}

/// The acknowledgment of one message, as the request gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are the fields of a request")]
pub struct Ack {
    /// Of the popped message.
    pub transaction_id: String,
    /// `None`: what the request sent is not a partition id.
    pub partition_id: Option<PartitionId>,
    /// The partition, if the request names it by UUID. `queen_access::Scoped` sets `partition_id` from it.
    pub partition_uuid: Option<Uuid>,
    /// The text as sent; `None` is an unfenced ack. A text that is no UUID fences and matches no lease.
    pub lease: Option<String>,
    /// The verdict.
    pub status: AckStatus,
    /// Why it failed. Operators see it while the message blocks its partition, and in its dead letter.
    pub error: Option<String>,
    /// The redelivery delay that replaces the queue's policy.
    pub delay_ms: Option<u32>,
    /// Whether that delay applies to every partition of the same key.
    pub delays_key: bool,
    /// Whether a `retry` with a delay is for lack of room under a cap or quota. The delivery then
    /// does not count towards `maxDeliveries`.
    pub waits_for_room: bool,
    /// Whether a `retry` with a delay is because the worker has no handler for the job's kind,
    /// which `error` then names. The delivery uses no attempt.
    pub lacks_handler: bool,
    /// Whether the delay is a minimum beside the queue's backoff.
    pub backs_off: bool,
    /// How long the job waited in its worker before it began. Job time and shared time omit it.
    pub waited_us: u32,
    /// The start of the request's status word, if it is not a documented one and [`Ack::status`] was inferred from it.
    pub unknown_status: Option<String>,
}

impl Ack {
    /// An acknowledgment without an error text or a delay.
    pub fn new(
        transaction_id: String,
        partition_id: Option<PartitionId>,
        lease: Option<String>,
        status: AckStatus,
    ) -> Self {
        Self {
            transaction_id,
            partition_id,
            partition_uuid: None,
            lease,
            status,
            error: None,
            delay_ms: None,
            delays_key: false,
            waits_for_room: false,
            lacks_handler: false,
            backs_off: false,
            waited_us: 0,
            unknown_status: None,
        }
    }

    /// Names the partition in either of its forms.
    #[must_use]
    pub fn with_partition(self, partition: Option<crate::PartitionRef>) -> Self {
        let (partition_id, partition_uuid) = match partition {
            Some(crate::PartitionRef::Number(id)) => (Some(id), None),
            Some(crate::PartitionRef::Uuid(uuid)) => (None, Some(uuid)),
            None => (None, None),
        };
        Self { partition_id, partition_uuid, ..self }
    }

    /// Sets [`Ack::error`].
    #[must_use]
    pub fn with_error(self, error: Option<String>) -> Self {
        Self { error, ..self }
    }

    /// Sets [`Ack::delay_ms`].
    #[must_use]
    pub fn with_delay_ms(self, delay_ms: Option<u32>) -> Self {
        Self { delay_ms, ..self }
    }
}

/// The acknowledgments of one request.
#[derive(Clone, Debug)]
pub struct Acks {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The group that popped the messages.
    pub group: String,
    /// The acknowledgments.
    pub items: Vec<Ack>,
    /// The request's identity, if it may be sent again.
    pub request: Option<RequestId>,
}

impl Acks {
    /// Acknowledgments that are sent once.
    pub fn new(tenant: Tenant, group: String, items: Vec<Ack>) -> Self {
        Self { tenant, group, items, request: None }
    }
}

/// The result of one acknowledgment, in input order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckAnswer {
    /// `Err` is the text of a failed item; it names the lease or the id.
    pub result: Result<AckDone, String>,
}

/// What a successful acknowledgment did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AckDone {
    /// The partition's lease ended with this call.
    pub lease_released: bool,
    /// This message was dead-lettered by this call.
    pub dead_lettered: bool,
    /// A `completed` at or below the cursor: nothing changed.
    pub noop: bool,
}

/// A request to move the expiry of a lease.
#[derive(Clone, Debug)]
pub struct LeaseExtension {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The lease id as sent. A text that is no UUID matches no lease.
    pub lease: String,
    /// The new expiry, in seconds from now.
    pub seconds: i64,
    /// Only partitions that this filter allows are extended.
    pub filter: Option<Arc<dyn PartitionFilter>>,
}

impl LeaseExtension {
    /// Extends every partition of the lease.
    pub fn new(tenant: Tenant, lease: String, seconds: i64) -> Self {
        Self { tenant, lease, seconds, filter: None }
    }
}

/// The result of a lease extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extended {
    /// Partition leases extended; 0 means none is live under this id.
    pub renewed: u32,
    /// The earliest new expiry.
    pub expires: Option<Micros>,
}
