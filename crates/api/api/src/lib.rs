//! What the front ends call: one trait for each [subject](subjects), with plain types.
//!
//! Every call is asynchronous and may be dropped at any time: a pop whose future is dropped gives its claim
//! back. A write's answer means that its entry is durable and applied on this node.
#![forbid(unsafe_code)]

mod activity;
pub mod admission;
mod backup;
mod consume;
mod control;
mod dead_letters;
mod delivery_limits;
mod depth;
pub mod ephemeral;
mod error;
mod fetch;
mod filter;
mod group_filters;
mod groups;
mod health;
mod job_lookup;
mod jobs;
mod keys;
mod kv;
mod letters;
mod members;
mod message_status;
mod messages;
mod monitoring;
pub mod offload;
mod open_transactions;
mod operations;
mod overview;
pub mod panic;
mod push;
mod queues;
mod removal;
mod rendered;
mod request_id;
pub mod request_memory;
mod retries;
mod search;
mod shared_request;
mod stream_state;
mod streams;
pub mod subjects;
mod timeline;
mod timers;

mod traces;
mod transaction;
mod transfer;
pub mod usage;
mod within;
mod work;

pub use activity::{
    ConsumerActivity, GroupActivity, LagReason, LastPoll, PartitionLag, PartitionLagQuery,
};
pub use admission::Admission;
pub use async_trait::async_trait;
pub use backup::{Backup, ForeignBackups};
pub use consume::{
    Ack, AckAnswer, AckDone, AckStatus, Acks, BATCH_DEFAULT, BATCH_MAX, Chosen, ClaimedMessages,
    Extended, FramedClaim, FramedRecord, LeaseExtension, PARTITIONS_DEFAULT, PopAnswer, PopRequest,
    PopTarget, SecondRun, StoredMessage, Subscribe,
};
pub use control::{
    CursorName, CursorStatus, HeldGroup, LeaseRelease, OpenJobs, Pause, PauseChange, PauseChanged,
    Retried, Stop, StopQuery, Unblock, Unblocked,
};
pub use dead_letters::{BulkReplay, BulkReplayed, DeadLetterQuery, ListedLetter, ListedLetters};
pub use delivery_limits::{
    Demand, GroupDemand, LimitScope, LimitsChanged, LimitsPatched, ReturnedKeys, StoredLimits,
};
pub use depth::{Backlog, BusyPartition, BusyPartitions, QueueDepth};
pub use error::{CallError, Unserved};
pub use fetch::{
    Bounds, CHANGED_LIMIT_MAX, Changed, ChangedError, ChangedPage, ChangedPartition, ChangedQuery,
    FETCH_ENTRIES_MAX, FETCH_ENTRY_BYTES_MAX, FETCH_WAIT_MAX, FetchEntry, FetchError, FetchRequest,
    FetchedMessages, OffsetFound, OffsetQuery,
};
pub use filter::{LetterOrigin, PartitionFilter};
pub use group_filters::{FilterChange, WantedFilter};
pub use groups::{
    GroupDeclaration, GroupDeleted, GroupOnQueue, GroupPartition, GroupSummary, LaggingCursor,
    Position, SubscriptionView,
};
pub use health::{Health, MemoryPressure, Place};
pub use job_lookup::{
    DuplicateOf, JobBlocker, JobCursor, JobDeadLetter, JobMatch, JobPage, JobQuery, JobTimer,
    JobWait, ReadFilter,
};
pub use jobs::{
    BatchStall, CancelledJob, JobName, JobQueue, JobRead, JobStamp, JobState, JobStatus, JobValue,
    Resolution, ResolvedJob, RunningState,
};
pub use keys::{KeyOrder, KeyPage, KeyQuery, KeyRow, QueueCounters};
pub use kv::{KvNamespace, KvPage, KvQuery, KvRow};
pub use letters::{
    LetterRef, LetterSelect, Repair, Replay, ReplayEnd, ReplayRequest, ReplayTo, Seek, SeekTo,
    replays_to_failed_group,
};
pub use members::{ClusterStats, Member, Members, MembersChange, MembersError};
pub use message_status::{
    Attempts, DeliveryStatus, GroupReport, MessageReport, OutcomeQuery, SkipReason, Uncompleted,
};
pub use messages::{
    ConsumeMode, DamagedMessages, DescribedMessage, MESSAGES_DEPTH_MAX, MessageEntry, MessageGroup,
    MessageList, MessageQuery, PartitionRef,
};
pub use monitoring::{LAGGING_DEFAULT, LagReport, Limited, QueueLag, QueueTotals};
pub use open_transactions::{
    History, OpenTransactionQuery, OpenTransactionView, Readable, TransactionStep,
};
pub use operations::{Operation, Pending, Submitted, Write, Written};
pub use overview::{Label, LabelSummary, Overview, Spread};
pub use push::{
    BatchAction, BatchAnswer, FramedGroup, Link, NewMessage, PARTITION_DEFAULT, PushAnswer,
    PushStatus, Pushes,
};
pub use queen_cluster_types::{
    ClusterRole, Compared, DemotionToken, Digested, FenceStatus, FollowerState, FollowerStatus,
    LinkChange, LinkDetail, LinkError, LinkStatus, MemberReport, OtherCluster, PeerStats,
    ReaderStatus, Refused, Skipped, SnapshotReport, Traffic, WriteHold,
};
pub use queen_filter::{Filter, InvalidFilter, Limits as FilterLimits};
pub use queen_model::{FilterConflict, INTERNAL_TENANT, RefusalKind};
pub use queen_ops::consume::Throttle;
pub use queen_ops::consume::{BatchSettled, BatchStep, NotUnblocked, UnblockAction};
pub use queen_ops::enqueue::{
    BatchRole, Home, JobCall, JobStart, JobTerms, NewBatch, NewJob, NewPart, PartIdentity,
    PlacedJob, TimerVerdict, batch_id, former_beside,
};
pub use queen_ops::job::{JobNote, JobPlace, NoteKind, RESULTS_NAMESPACE};
pub use queen_ops::kafka;
pub use queen_ops::kv::{
    Expiry, KvAction, KvLost, KvOp, KvOutcome, KvRead, KvRefused, KvResult, Number,
    READ_BYTES_MAX as KV_READ_BYTES_MAX,
};
pub use queen_ops::stream::{Registered, Registration, StateOp};
pub use queen_ops::timer::{TimerAction, TimerChange, TimerOp, TimerResult};
pub use queen_state::QUEUE_MODE;
pub use queues::{
    Configured, Counts, PartitionSummary, QueueChange, QueueDefinition, QueueDetail, QueueLiveness,
    QueueSummary, QueueTally, Stored,
};
pub use removal::{
    AbsentQueue, CancelRequest, Cancelled, ErasureStatus, PurgeRequest, Purged, QuotaUse, Renewed,
    Selection,
};
pub use rendered::{MESSAGE_JSON_MAX, escaped_len, headers_json_len};
pub use request_id::RequestId;
pub use retries::{StuckPartition, StuckPartitions};
pub use search::{SearchCursor, SearchHit, SearchHits, SearchQuery};
pub use shared_request::{RequestMember, SharedRequest};
pub use stream_state::{
    OVERDUE_AFTER_MS, QuerySummary, QuietClaim, QuietClaimed, QuietStatus, StatePartition,
    StatePartitions, StatePartitionsQuery, WindowEnd,
};
pub use streams::{
    BatchSettle, CycleAnswer, CycleCommit, CycleDone, QueryCycle, QueryStateQuery, QueryStateRow,
};
pub use subjects::Api;
pub use timeline::{JobEvent, JobEventKind};
pub use timers::{TimerPage, TimerQuery, TimerRow};
pub use traces::{Trace, TraceName, TraceNames, TracePage, TraceQuery, TracesOf};
pub use transaction::{
    GroupAck, IdempotencyKey, PositionSet, Rollback, Transaction, TransactionAnswer,
};
pub use transfer::{ExportPage, ExportRequest, ImportBatch, ImportReport, ImportStart, Imported};
pub use within::{BrowseRequest, BulkReplayRequest, DeadLetterRequest, LagRequest, SearchRequest};
pub use work::{EndedJob, JobReport, StartedJob};
pub use work::{
    GroupReleases, GroupResults, GroupWork, JOB_TIME_BOUNDS_US, LeasedPartitions, PostponedJob,
    QueueWork, ResultCounts, ResultLog, TroubledKey, WholeQueue, WorkReport,
};
pub use work::{GroupWorkers, RecentAttempts, RunningJob, WorkQuery, Worker, WorkerReport};

/// The traits of all subjects, for code that calls a broker by its own type.
pub mod prelude {
    pub use crate::subjects::{
        Backups as _, Browse as _, Cluster as _, DeadLetters as _, Delivery as _,
        EphemeralQueues as _, Groups as _, Lookup as _, Messages as _, Monitoring as _,
        Queues as _, Standby as _, State as _, Switches as _, Tenants as _, Topics as _,
    };
}

/// The most connections that are open beyond the connection limit.
pub const OVERFLOW_CONNECTIONS_MAX: u32 = 48;
