//! What the edges call: one trait, plain types, no wire format.
//!
//! Every call is asynchronous and may be dropped at any time: a pop whose future is dropped gives its claim
//! back. A write's answer means that its entry is durable and applied on this node.

mod backup;
mod consume;
mod dead_letters;
mod depth;
pub mod ephemeral;
mod fetch;
mod flags;
mod groups;
mod kv;
mod letters;
mod members;
mod messages;
mod monitoring;
mod overview;
mod queues;
mod reads;
mod rendered;
mod retries;
mod stream_state;
mod streams;
mod timers;
mod traces;
mod transaction;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use queen_model::{Flag, OptionsPatch, QueueOptions, Refusal, RetryPatch, RetryPolicy};
use queen_record::ids::{Micros, Offset, Tenant, Uuid};

pub use crate::admission::Admission;
pub use crate::cycle::RequestId;
pub use crate::memory::MemoryPressure;
pub use backup::Backup;
pub use consume::{
    AckAnswer, AckDone, AckItem, AckStatus, BATCH_DEFAULT, BATCH_MAX, Chosen, Claim, Extended,
    FramedClaim, FramedRecord, Message, PARTITIONS_DEFAULT, PopAnswer, PopRequest, PopTarget,
    Subscribe,
};
pub use dead_letters::{BulkReplay, BulkReplayed, DeadLetter, DeadLetterPage, DeadLetterQuery};
pub use depth::{Backlog, BusyPartition, BusyPartitions, QueueDepth};
pub use fetch::{
    Bounds, CHANGED_LIMIT_MAX, Changed, ChangedError, ChangedPage, ChangedPartition, ChangedQuery,
    FETCH_ENTRIES_MAX, FETCH_ENTRY_BYTES_MAX, FETCH_WAIT_MAX, FetchEntry, FetchError, FetchRequest,
    Fetched, OffsetFound, OffsetQuery,
};
pub use flags::Switches;
pub use groups::{
    GroupOnQueue, GroupPartition, GroupSummary, LaggingCursor, Position, SubscriptionView,
};
pub use kv::{KvNamespace, KvPage, KvQuery, KvRow};
pub use letters::{LetterRef, LetterSelect, Replay, ReplayEnd, ReplayTo, Seek, SeekTo};
pub use members::{ClusterStats, Member, Members, MembersChange, MembersError};
pub use messages::{
    ConsumeMode, DamagedMessages, MESSAGES_DEPTH_MAX, MessageDetail, MessageGroup, MessagePage,
    MessageQuery, MessageRow, MessageStatus, PartitionRef,
};
pub use monitoring::{LAGGING_DEFAULT, LagReport, Limited, QueueLag, QueueTotals};
pub use overview::{Label, LabelSummary, Overview, Spread};
pub use queen_planner::consume::{BatchSettled, BatchStep};
pub use queen_planner::kv::{
    Expiry, KvAction, KvLost, KvOp, KvOutcome, KvRead, KvRefused, KvResult, Number,
    READ_BYTES_MAX as KV_READ_BYTES_MAX,
};
pub use queen_planner::stream::{Registered, Registration, StateOp};
pub use queen_planner::timer::{TimerAction, TimerOp, TimerResult};
pub use queen_raft::{Compared, Digested, PeerStats, Refused, Skipped, Traffic};
pub use queen_state::QUEUE_MODE;
pub use queues::{
    Counts, PartitionSummary, QueueDetail, QueueLiveness, QueueSummary, QueueTally, Stored,
};
pub use reads::Reads;
pub use rendered::{MESSAGE_JSON_MAX, escaped_len};
pub use retries::{StuckPartition, StuckPartitions};
pub use stream_state::{
    OVERDUE_AFTER_MS, QuerySummary, QuietClaim, QuietClaimed, QuietStatus, StatePartition,
    StatePartitions, StatePartitionsQuery, WindowEnd,
};
pub use streams::{
    BatchSettle, CycleAnswer, CycleDone, QueryCycle, QueryStateQuery, QueryStateRow,
};
pub use timers::{TimerPage, TimerQuery, TimerRow};
pub use traces::{Trace, TraceName, TraceNames, TracePage, TraceQuery, TracesOf};
pub use transaction::{
    PositionSet, Rollback, RollbackReason, Transaction, TransactionAck, TransactionAnswer,
};

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Not done, and repeating it as it is will not help.
    #[error("{0}")]
    Refused(#[from] Refusal),
    /// The deadline passed first; a write may have committed.
    #[error("timeout: no answer within {0:?}; a write may have been committed")]
    Timeout(Duration),
    /// The write budget stayed full for the whole hold.
    #[error("overloaded: too many bytes of writes are waiting; retry after {retry_after_s} s")]
    Overloaded {
        /// Whole seconds, 1..=5.
        retry_after_s: u32,
    },
    /// The disk gate is closed: writes that grow storage are refused.
    #[error(
        "storage is full: the data directory's file system is above the high-water mark; free space or grow the volume"
    )]
    StorageFull,
    /// Something large does not fit on the disk; nothing was done.
    #[error("no room: {0}")]
    NoRoom(String),
    /// An operator has turned this off; nothing was done.
    #[error("switched off by an operator: {}", .0.name())]
    Disabled(Flag),
    /// Another backup is being taken.
    #[error("a backup is being taken already: wait for its end, or end the command that takes it")]
    BackupRunning,
    /// The cluster has no leader that this node knows of; nothing was done.
    #[error(
        "timeout: no leader: fewer than half of the voters can be reached, or an election is under way; ask again"
    )]
    NoLeader,
    /// The lead passed to another node while the call was under way: it may have been carried out.
    #[error(
        "timeout: the lead passed to another node before the answer; what was asked may have been committed: ask again"
    )]
    LeadLost,
    /// A call that may have been carried out some time ago is asked again, and nobody knows any more; nothing was done now.
    #[error(
        "timeout: nobody knows any more whether this was committed the first time, and it was not done again: look before you ask again"
    )]
    Forgotten,
    /// The same call arrived before and has not ended yet.
    #[error("timeout: this call is being carried out: ask again for its answer")]
    UnderWay,
    /// The node is stopping, or it stopped after a fault; nothing was done.
    #[error("timeout: this node is not serving: {0}")]
    NotServing(String),
    /// A fault or damaged data; logged where it was found.
    #[error("{0}")]
    Internal(String),
}

/// One message of a push, borrowed from the request.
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

/// Messages that the caller framed, for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FramedGroup {
    /// Queue name, not empty.
    pub queue: String,
    /// Partition name.
    pub partition: String,
    /// Frames without flags, one after the other, each checked: ids, texts, payloads that are JSON.
    pub frames: Bytes,
    /// The same as the caller compressed it: one zstd frame with its content size.
    pub packed: Bytes,
}

/// What a push brings.
#[derive(Clone, Copy, Debug)]
pub enum PushBatch<'a> {
    /// Messages that the broker frames.
    Items(&'a [PushItem<'a>]),
    /// Messages that the caller framed; the subject is stamped on each.
    Framed(&'a [FramedGroup], Option<&'a str>),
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

/// The verdict on one item, in input order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushAnswer {
    /// The new message's id, or the original's for a duplicate.
    pub message_id: Uuid,
    /// What happened.
    pub status: PushStatus,
}

/// What happened to one pushed item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushStatus {
    /// Stored at this offset.
    Queued(Offset),
    /// Not stored: the original stands at this offset.
    Duplicate(Offset),
    /// Refused, nothing stored.
    Refused(Refusal),
}

/// A queue after `configure`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configured {
    /// The queue's id; survives reconfiguration.
    pub queue_id: Uuid,
    /// Its options now.
    pub options: QueueOptions,
}

/// The result of a group delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDeleted {
    /// Cursors removed.
    pub partitions: u64,
    /// Whether a subscription was removed.
    pub metadata: bool,
    /// Queues on which anything was removed, sorted.
    pub queues: Vec<String>,
}

/// What `/health` says.
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the answer")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// `leader`, `follower`, `learner`, `candidate` while there is no leader or the node loads, `stopped` after a fault.
    pub role: &'static str,
    /// The current term; 1 for a node alone.
    pub term: u64,
    /// Whether the node serves.
    pub serving: bool,
    /// Last applied entry.
    pub applied: u64,
    /// Last committed entry.
    pub committed: u64,
    /// Whether the node is one of a cluster's, or waits to be.
    pub is_clustered: bool,
    /// Whether the node knows who leads.
    pub has_leader: bool,
    /// How old what the node shows is; zero unless it is more than 1,000 entries behind its leader.
    pub lag: Duration,
    /// How long ago a majority of the voters was heard of: by a leader itself, by others through their leader's last call.
    /// `None` for a node alone, and while nobody leads.
    pub quorum_ack: Option<Duration>,
    /// The catalogue of effects that entries may use.
    pub catalogue: u32,
    /// Whether the state machine is open and applying.
    pub storage_ready: bool,
    /// Why not, for a person.
    pub reason: Option<String>,
    /// Damage that a read met; the reason too, unless an operator accepted it.
    pub damage: Option<String>,
    /// The entry that stopped it, when one could not be applied.
    pub refused: Option<Refused>,
    /// Entries that an operator had left out of its logs.
    pub skipped: Vec<Skipped>,
}

/// Where calls are served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Here.
    Here,
    /// By the member at this `host:port`.
    At(String),
    /// Nowhere: there is no leader that this node knows of.
    Nowhere,
}

/// The broker, as the HTTP edge sees it: what changes something, beside the reads.
pub trait Api: Reads + ephemeral::EphemeralQueues + Switches {
    /// Where calls are served, waiting for a leader no longer than `limit`.
    fn place(&self, limit: Duration) -> impl Future<Output = Place> + Send;

    /// Waits until what is read from this node's state is no older than this call, whoever leads; whether that came to be
    /// within `limit`.
    fn may_read(&self, limit: Duration) -> impl Future<Output = bool> + Send;

    /// Takes room for a write of about this many bytes, before its body is read; kept until it is answered.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] when there was none for the whole hold.
    fn admit(&self, bytes: usize) -> impl Future<Output = Result<Admission, CallError>> + Send;

    /// A backup of everything that was answered before; dropped, its pieces end it. One at a time.
    ///
    /// # Errors
    /// [`CallError::BackupRunning`]; [`CallError::Internal`] when it cannot be staged, which harms nothing.
    fn backup(&self) -> impl Future<Output = Result<Backup, CallError>> + Send;

    /// Stores messages; one answer per item in input order.
    fn push(
        &self,
        tenant: Tenant,
        batch: PushBatch<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<PushAnswer>, CallError>> + Send;

    /// Does all of a transaction or nothing.
    fn transaction(
        &self,
        transaction: Transaction<'_>,
        deadline: Duration,
    ) -> impl Future<Output = Result<TransactionAnswer, CallError>> + Send;

    /// Takes messages.
    fn pop(&self, request: PopRequest)
    -> impl Future<Output = Result<PopAnswer, CallError>> + Send;

    /// Settles messages; one answer per item in input order.
    fn ack(
        &self,
        tenant: Tenant,
        group: String,
        items: Vec<AckItem>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<AckAnswer>, CallError>> + Send;

    /// Like [`Api::ack`], with the redelivery delay in milliseconds that each item asks for.
    fn ack_with_delays(
        &self,
        tenant: Tenant,
        group: String,
        (items, delays): (Vec<AckItem>, Vec<Option<u32>>),
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<AckAnswer>, CallError>> + Send {
        async move {
            retries::refuse_if(delays.iter().any(Option::is_some), "delayMs")?;
            self.ack(tenant, group, items, deadline).await
        }
    }

    /// Like [`Api::transaction`], with the redelivery delay that each acknowledgment asks for.
    fn transaction_with_delays(
        &self,
        transaction: Transaction<'_>,
        delays: Vec<Option<u32>>,
        deadline: Duration,
    ) -> impl Future<Output = Result<TransactionAnswer, CallError>> + Send {
        async move {
            retries::refuse_if(delays.iter().any(Option::is_some), "delayMs")?;
            self.transaction(transaction, deadline).await
        }
    }

    /// Like [`Api::configure`], with the retry options.
    fn configure_with_retry(
        &self,
        tenant: Tenant,
        queue: String,
        (patch, retry): (OptionsPatch, RetryPatch),
        replace: bool,
        deadline: Duration,
    ) -> impl Future<Output = Result<Configured, CallError>> + Send {
        async move {
            retries::refuse_if(retry != RetryPatch::default(), "backoff and maxDeliveries")?;
            self.configure(tenant, queue, patch, replace, deadline).await
        }
    }

    /// The retry policy in effect for a queue, from memory only.
    fn retry_policy(&self, _tenant: Tenant, _queue: &str) -> Option<RetryPolicy> {
        None
    }

    /// Up to `limit` stuck partitions of one tenant, or of all.
    fn stuck_partitions(&self, _tenant: Option<Tenant>, _limit: usize) -> StuckPartitions {
        StuckPartitions::default()
    }

    /// Carries out operations on keys, all in one step; a required condition that is lost refuses all of them.
    fn kv(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<KvOutcome, CallError>> + Send;

    /// Moves the expiry of every live partition lease of this id.
    fn extend(
        &self,
        tenant: Tenant,
        lease: String,
        seconds: i64,
        deadline: Duration,
    ) -> impl Future<Output = Result<Extended, CallError>> + Send;

    /// Makes a queue or changes its options.
    fn configure(
        &self,
        tenant: Tenant,
        queue: String,
        patch: OptionsPatch,
        replace: bool,
        deadline: Duration,
    ) -> impl Future<Output = Result<Configured, CallError>> + Send;

    /// Removes a queue with everything in it; whether it existed.
    fn delete_queue(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send;

    /// Removes a group's cursors, on one queue or all, and its subscription with `metadata`.
    fn delete_group(
        &self,
        tenant: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        deadline: Duration,
    ) -> impl Future<Output = Result<GroupDeleted, CallError>> + Send;

    /// Pushes a copy of a dead letter and removes it, in one step; `None` when it is not there.
    fn replay(
        &self,
        tenant: Tenant,
        letter: LetterRef,
        to: ReplayTo,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<Replay>, CallError>> + Send;

    /// Like [`Api::replay`], but only the group that failed the message receives the copy.
    fn replay_to_group(
        &self,
        _tenant: Tenant,
        _letter: LetterRef,
        _to: ReplayTo,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<Replay>, CallError>> + Send {
        async { Err(retries::unsupported("failedGroupOnly")) }
    }

    /// Replays the dead letters that match a filter, oldest first in each partition.
    fn replay_matching(
        &self,
        _request: BulkReplay,
        _deadline: Duration,
    ) -> impl Future<Output = Result<BulkReplayed, CallError>> + Send {
        async { Err(retries::unsupported("bulk replay")) }
    }

    /// Deletes the dead letters that [`Reads::dead_letters`] lists for one queue; those of all pages if the limit is `usize::MAX`.
    fn delete_listed_letters(
        &self,
        _filter: DeadLetterQuery,
        _deadline: Duration,
    ) -> impl Future<Output = Result<u64, CallError>> + Send {
        async { Err(retries::unsupported("deleting by filter")) }
    }

    /// Leases partitions that a query has read to the end; `None` if the query does not exist.
    fn claim_quiet(
        &self,
        _request: QuietClaim,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<QuietClaimed>, CallError>> + Send {
        async { Err(retries::unsupported("stream claims")) }
    }

    /// Removes dead letters; returns how many.
    fn delete_letters(
        &self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> impl Future<Output = Result<u64, CallError>> + Send;

    /// Sets where a group starts to a time, on every queue where it is registered; returns on how many.
    fn resubscribe(
        &self,
        tenant: Tenant,
        group: String,
        time: Micros,
        deadline: Duration,
    ) -> impl Future<Output = Result<u64, CallError>> + Send;

    /// Moves a group's cursors on a queue; returns how many, or `None` without such a queue or partition.
    fn seek(
        &self,
        seek: Seek,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<u64>, CallError>> + Send;

    /// Sets timers and takes them back; one result per operation, in order.
    fn timers(
        &self,
        tenant: Tenant,
        ops: Vec<TimerOp>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<TimerResult>, CallError>> + Send;

    /// Registers a query of a stream processor.
    fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> impl Future<Output = Result<Registered, CallError>> + Send;

    /// Does all of a query's cycle or nothing.
    fn cycle(
        &self,
        tenant: Tenant,
        cycle: QueryCycle,
        pushes: PushBatch<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send;

    /// Stores a trace.
    fn trace(
        &self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send;

    /// The node's state, from memory only.
    fn health(&self) -> Health;

    /// How close the node is to its memory limit.
    fn memory_pressure(&self) -> MemoryPressure {
        MemoryPressure::None
    }

    /// What the node knows of its cluster, from memory only; `None` for a node alone.
    fn members(&self) -> Option<Members>;

    /// Replication and network statistics, from memory only; `None` for a single node.
    fn cluster_stats(&self) -> Option<ClusterStats> {
        None
    }

    /// Compares the rows of all members after the next entry, on the node that leads. Members that have not answered within
    /// `limit` are left open.
    ///
    /// # Errors
    /// [`MembersError`], with the code `timeout` when this node itself has not counted its rows in time.
    fn compare_members(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Compared, MembersError>> + Send;

    /// Changes the membership, on the node that leads; goes on when the call is dropped.
    ///
    /// # Errors
    /// [`MembersError`]; with the code `timeout` the change may still be made.
    fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> impl Future<Output = Result<(), MembersError>> + Send;
}
