//! Reads of the applied state: nothing here changes anything, and nothing waits for the core.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use queen_record::ids::{PartitionId, Tenant, Uuid};

use super::monitoring::{LagReport, Limited, QueueTotals};
use super::{
    BrowseRequest, BusyPartitions, CallError, Changed, ChangedQuery, DeadLetterRequest,
    FetchRequest, FetchedMessages, GroupOnQueue, GroupSummary, KvNamespace, KvPage, KvQuery, Label,
    LabelSummary, LagRequest, LaggingCursor, ListedLetters, OffsetFound, OffsetQuery, Overview,
    PartitionRef, Position, QueryStateQuery, QueryStateRow, QueueDepth, QueueDetail, QueueLiveness,
    QueueSummary, QueueTally, SearchRequest, Stored, TimerPage, TimerQuery, TimerRow, TraceNames,
    TracePage, TraceQuery,
};

/// What front ends read.
pub trait Reads: Send + Sync + 'static {
    /// A page of keys with their backlogs. Only the leader knows who is polling, and what it refused.
    fn keys(
        &self,
        query: super::KeyQuery,
    ) -> impl Future<Output = Result<super::KeyPage, CallError>> + Send;

    /// The first 100 keys of the selected partitions, by name. Without a separator, a key is a
    /// partition.
    fn keys_in(
        &self,
        selection: super::Selection,
    ) -> impl Future<Output = Result<Limited<Vec<String>>, CallError>> + Send;

    /// The most messages that a group would receive again if it went back to a time, or to the
    /// start. `None` if the queue does not exist.
    fn consumed_in(
        &self,
        selection: super::Selection,
        group: String,
        from: Option<queen_record::ids::Micros>,
    ) -> impl Future<Output = Result<Option<u64>, CallError>> + Send;

    /// One answer for each query, which is `None` if the group has completed the message or still can.
    fn outcomes(
        &self,
        tenant: Tenant,
        queries: Vec<super::OutcomeQuery>,
    ) -> impl Future<Output = Result<Vec<Option<super::Uncompleted>>, CallError>> + Send;

    /// When a backup was last recorded as verified, from memory only.
    fn last_backup(&self) -> Option<queen_record::ids::Micros>;

    /// The recorded backups of other histories, in all directories, from memory only.
    fn foreign_backups(&self) -> u64;

    /// The counters of the queues of all tenants that have any, from memory only.
    fn queue_counters(&self) -> Vec<super::QueueCounters>;

    /// Adds the records that a Kafka consumer has fetched to a queue's deliveries.
    fn count_fetched(&self, tenant: Tenant, queue: &str, records: u64);

    /// All queues, newest first; counts only with `counts`.
    fn queues(
        &self,
        tenant: Tenant,
        counts: bool,
    ) -> impl Future<Output = Result<Vec<QueueSummary>, CallError>> + Send;

    /// The partitions in which a query has state; `None` if the query does not exist.
    fn state_partitions(
        &self,
        query: super::StatePartitionsQuery,
    ) -> impl Future<Output = Result<Option<super::StatePartitions>, CallError>> + Send;

    /// A tenant's stream queries.
    fn stream_queries(
        &self,
        tenant: Tenant,
        window_end: super::WindowEnd,
    ) -> impl Future<Output = Result<Vec<super::QuerySummary>, CallError>> + Send;

    /// When each consumer group last polled. Only the leader knows.
    fn consumer_activity(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<super::ConsumerActivity, CallError>> + Send;

    /// The workers of consumer groups, with their running jobs. Only the leader knows.
    fn workers(
        &self,
        query: super::WorkQuery,
    ) -> impl Future<Output = Result<super::WorkerReport, CallError>> + Send;

    /// What the findings are made from. Only the leader knows.
    fn work(
        &self,
        query: super::WorkQuery,
    ) -> impl Future<Output = Result<super::WorkReport, CallError>> + Send;

    /// The results of each group's jobs while this node was the leader, by tenant, queue and group.
    fn group_results(&self) -> Vec<(Tenant, String, String, super::GroupResults)>;

    /// Whether this node refuses pushes because a disk is full.
    fn is_storage_full(&self) -> bool;

    /// Partitions with a backlog, each with the reason. Only the leader knows who is polling.
    fn explain_lag(
        &self,
        request: LagRequest,
    ) -> impl Future<Output = Result<Limited<Vec<super::PartitionLag>>, CallError>> + Send;

    /// One step of a message search; `None` if the query names a queue that does not exist.
    fn search_messages(
        &self,
        request: SearchRequest,
    ) -> impl Future<Output = Result<Option<super::SearchHits>, CallError>> + Send;

    /// The queue and name of a partition of this tenant, from memory only.
    fn partition_names(&self, tenant: Tenant, id: PartitionId) -> Option<(String, String)>;

    /// Whether the group has a subscription or a cursor on the queue, from memory only.
    fn is_consumer(&self, tenant: Tenant, queue: &str, group: &str) -> bool;

    /// The time of the last entry that this node has applied. Every later entry has a later time.
    fn applied_time(&self) -> Option<queen_record::ids::Micros>;

    /// When the group subscribed to the queue, from memory only.
    fn subscribed_at(
        &self,
        tenant: Tenant,
        queue: &str,
        group: &str,
    ) -> Option<queen_record::ids::Micros>;

    /// The bounds of those partitions with these numbers as names that retain nothing from before `time`, from memory only.
    fn numbered_bounds_since(
        &self,
        tenant: Tenant,
        queue: &str,
        numbers: &[i32],
        time: queen_record::ids::Micros,
    ) -> Vec<Option<super::Bounds>>;

    /// The truncations and the last change of role, from memory only.
    fn history(&self) -> super::History;

    /// Whether this cluster is a standby, which rejects writes.
    fn is_standby_cluster(&self) -> bool;

    /// A queue's options, from memory only.
    fn queue_options(&self, tenant: Tenant, queue: &str) -> Option<queen_model::QueueOptions>;

    /// A queue's identity and options, from memory only.
    fn queue_definition(&self, tenant: Tenant, queue: &str) -> Option<super::QueueDefinition>;

    /// The names of a tenant's queues with these IDs, from memory only. Those that do not exist are left out.
    fn queue_names(&self, tenant: Tenant, ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String>;

    /// The bounds of the partitions whose names are these numbers, from memory only.
    fn numbered_bounds(&self, tenant: Tenant, queue: &str, numbers: &[i32]) -> Vec<super::Bounds>;

    /// What readers find in partitions whose names are numbers, from memory only. Each item is a number and the reader's offset.
    fn numbered_readable(
        &self,
        tenant: Tenant,
        queue: &str,
        readers: &[(i32, u64)],
    ) -> Vec<super::Readable>;

    /// Whether a transaction of this tenant is open, from memory only.
    fn is_transaction_open(&self, tenant: Tenant, id: queen_model::OpenTransactionId) -> bool;

    /// Open transactions of a tenant, from memory only.
    fn open_transactions(
        &self,
        tenant: Tenant,
        query: super::OpenTransactionQuery<'_>,
    ) -> Vec<super::OpenTransactionView>;

    /// An unexpired row in [`kafka::NAMESPACE`](super::kafka::NAMESPACE), from memory only.
    fn kafka_row(&self, tenant: Tenant, key: &str) -> Option<super::KvRead>;

    /// The source queue of the stream query with this ID, from memory only.
    fn query_source_by_id(&self, tenant: Tenant, id: Uuid) -> Option<String>;

    /// The source queue of the stream query with this name, from memory only.
    fn query_source(&self, tenant: Tenant, name: &str) -> Option<String>;

    /// Where a dead letter came from; `None` if it does not exist.
    fn locate_letter(
        &self,
        tenant: Tenant,
        letter: super::LetterRef,
    ) -> impl Future<Output = Result<Option<super::LetterOrigin>, CallError>> + Send;

    /// How much is stored beside messages, from memory only.
    fn stored(&self, tenant: Tenant) -> Stored;

    /// How many dead letters each queue of all tenants has, without those that have none; from memory only.
    fn dead_letter_counts(&self) -> Vec<(Tenant, String, u64)>;

    /// What happened to each queue of all tenants on this node.
    fn queue_tallies(&self) -> impl Future<Output = Result<Vec<QueueTally>, CallError>> + Send;

    /// When the partitions of each queue were written to, those with the most partitions first.
    fn liveness(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<Vec<QueueLiveness>, CallError>> + Send;

    /// A page of dead letters.
    fn list_dead_letters(
        &self,
        request: DeadLetterRequest,
    ) -> impl Future<Output = Result<ListedLetters, CallError>> + Send;

    /// One message by its partition and transactionId, with its status for each group.
    fn message_report(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> impl Future<Output = Result<Option<super::MessageReport>, CallError>> + Send;

    /// One step of the lookup of a job. Only the leader knows who is polling.
    fn find_job(
        &self,
        query: super::JobQuery,
    ) -> impl Future<Output = Result<super::JobPage, CallError>> + Send;

    /// A page of messages, newest first.
    fn list_messages(
        &self,
        request: BrowseRequest,
    ) -> impl Future<Output = Result<Limited<super::MessageList>, CallError>> + Send;

    /// The numbers of a tenant's partitions with these UUIDs, from memory only. Those that do not exist are left out.
    fn partition_numbers(
        &self,
        tenant: Tenant,
        uuids: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, PartitionId>;

    /// The namespaces of keys.
    fn kv_namespaces(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<Vec<KvNamespace>, CallError>> + Send;

    /// A page of keys.
    fn kv_page(&self, query: KvQuery) -> impl Future<Output = Result<KvPage, CallError>> + Send;

    /// A timer with its payload.
    fn timer(
        &self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> impl Future<Output = Result<Option<TimerRow>, CallError>> + Send;

    /// A page of a queue's timers.
    fn list_timers(
        &self,
        query: TimerQuery,
    ) -> impl Future<Output = Result<TimerPage, CallError>> + Send;

    /// How many timers of a queue have keys that begin with `prefix`.
    fn timer_count(
        &self,
        tenant: Tenant,
        queue: String,
        prefix: String,
    ) -> impl Future<Output = Result<u64, CallError>> + Send;

    /// What a query keeps for a partition, in the order of the keys' bytes; `None` without such a query or partition.
    fn query_state(
        &self,
        query: QueryStateQuery,
    ) -> impl Future<Output = Result<Option<Vec<QueryStateRow>>, CallError>> + Send;

    /// The partition of a message that is traced, with the names of its queue and its own.
    fn traced(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
    ) -> impl Future<Output = Result<Option<(PartitionId, String, String)>, CallError>> + Send;

    /// A page of traces, newest first.
    fn traces(
        &self,
        query: TraceQuery,
    ) -> impl Future<Output = Result<TracePage, CallError>> + Send;

    /// A page of the names of traces: so many from so many on.
    fn trace_names(
        &self,
        tenant: Tenant,
        offset: usize,
        limit: usize,
    ) -> impl Future<Output = Result<TraceNames, CallError>> + Send;

    /// What is left on a queue, for one group or for the slowest of each partition.
    fn depth(
        &self,
        tenant: Tenant,
        queue: String,
        group: Option<String>,
        partitions_max: usize,
    ) -> impl Future<Output = Result<Option<QueueDepth>, CallError>> + Send;

    /// The partitions with the most pending messages, of one queue or of all.
    fn busy_partitions(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        limit: usize,
    ) -> impl Future<Output = Result<BusyPartitions, CallError>> + Send;

    /// Sums by label, sorted by it.
    fn labels(
        &self,
        tenant: Tenant,
        label: Label,
    ) -> impl Future<Output = Result<Vec<LabelSummary>, CallError>> + Send;

    /// Everything in one view.
    fn overview(&self, tenant: Tenant) -> impl Future<Output = Result<Overview, CallError>> + Send;

    /// Every group on every queue that it consumes, by group and queue.
    fn groups(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<Vec<GroupSummary>, CallError>> + Send;

    /// At most `limit` cursors whose oldest unconsumed message is older than this, oldest first. A truncated list starts with one
    /// for each group and queue.
    fn lagging(
        &self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> impl Future<Output = Result<Limited<Vec<LaggingCursor>>, CallError>> + Send;

    /// A group's cursors, queue by queue, at most `cursors_max`; empty when it has none.
    fn group(
        &self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> impl Future<Output = Result<Vec<Limited<GroupOnQueue>>, CallError>> + Send;

    /// One queue with its partitions and totals.
    fn queue(
        &self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> impl Future<Output = Result<Option<(QueueDetail, QueueTotals)>, CallError>> + Send;

    /// The backlogs of all tenants.
    fn lag_report(&self) -> impl Future<Output = Result<LagReport, CallError>> + Send;

    /// Where a group reads next: in these partitions, or wherever it has a cursor.
    fn positions(
        &self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> impl Future<Output = Result<Vec<Position>, CallError>> + Send;

    /// Messages by offset; may be dropped while it waits.
    fn fetch(
        &self,
        request: FetchRequest,
    ) -> impl Future<Output = Result<Vec<FetchedMessages>, CallError>> + Send;

    /// The first offset at or after a time, one answer per question.
    fn offsets(
        &self,
        tenant: Tenant,
        queries: Vec<OffsetQuery>,
    ) -> impl Future<Output = Result<Vec<OffsetFound>, CallError>> + Send;

    /// Partitions written lately, one page per question.
    fn changed(
        &self,
        tenant: Tenant,
        queries: Vec<ChangedQuery>,
    ) -> impl Future<Output = Result<Changed, CallError>> + Send;
}
