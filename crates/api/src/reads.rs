//! Reads of the applied state: nothing here changes anything, and nothing waits for the core.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use queen_record::ids::{PartitionId, Tenant, Uuid};

use super::monitoring::{LagReport, Limited, QueueTotals};
use super::{
    BrowseRequest, BusyPartitions, CallError, Changed, ChangedQuery, DeadLetterQuery,
    DeadLetterRequest, FetchRequest, FetchedMessages, GroupOnQueue, GroupSummary, KvNamespace,
    KvPage, KvQuery, Label, LabelSummary, LagRequest, LaggingCursor, ListedLetters, MessageQuery,
    OffsetFound, OffsetQuery, Overview, PartitionRef, Position, QueryStateQuery, QueryStateRow,
    QueueDepth, QueueDetail, QueueLiveness, QueueSummary, QueueTally, SearchRequest, Stored,
    TimerDetail, TimerListing, TimerQuery, TraceNames, TracePage, TraceQuery,
};
#[expect(deprecated, reason = "the defaults serve implementations of earlier releases")]
use crate::compat::fallback;

/// What front ends read. Defaults have the same purpose as those of [`Api`](crate::Api).
#[expect(deprecated, reason = "the defaults serve implementations of earlier releases")]
pub trait Reads: Send + Sync + 'static {
    crate::compat::superseded_reads!();

    /// A page of keys with their backlogs. Only the leader knows who is polling, and what it refused.
    fn keys(
        &self,
        _query: super::KeyQuery,
    ) -> impl Future<Output = Result<super::KeyPage, CallError>> + Send {
        async { Err(fallback::unsupported("listing keys")) }
    }

    /// The first 100 keys of the selected partitions, by name. Without a separator, a key is a
    /// partition.
    fn keys_in(
        &self,
        _selection: super::Selection,
    ) -> impl Future<Output = Result<Limited<Vec<String>>, CallError>> + Send {
        async { Ok(Limited { value: Vec::new(), truncated: true }) }
    }

    /// The most messages that a group would receive again if it went back to a time, or to the
    /// start. `None` if the queue does not exist.
    fn consumed_in(
        &self,
        _selection: super::Selection,
        _group: String,
        _from: Option<queen_record::ids::Micros>,
    ) -> impl Future<Output = Result<Option<u64>, CallError>> + Send {
        async { Err(fallback::unsupported("counting consumed messages")) }
    }

    /// One answer for each query, which is `None` if the group has completed the message or still can.
    fn outcomes(
        &self,
        _tenant: Tenant,
        _queries: Vec<super::OutcomeQuery>,
    ) -> impl Future<Output = Result<Vec<Option<super::Uncompleted>>, CallError>> + Send {
        async { Err(fallback::unsupported("reading outcomes")) }
    }

    /// When a backup was last recorded as verified, from memory only.
    fn last_backup(&self) -> Option<queen_record::ids::Micros> {
        None
    }

    /// The recorded backups of other histories, in all directories, from memory only.
    fn foreign_backups(&self) -> u64 {
        0
    }

    /// The counters of the queues of all tenants that have any, from memory only.
    fn queue_counters(&self) -> Vec<super::QueueCounters> {
        Vec::new()
    }

    /// Adds the records that a Kafka consumer has fetched to a queue's deliveries.
    fn count_fetched(&self, _tenant: Tenant, _queue: &str, _records: u64) {}

    /// All queues, newest first; counts only with `counts`.
    fn queues(
        &self,
        tenant: Tenant,
        counts: bool,
    ) -> impl Future<Output = Result<Vec<QueueSummary>, CallError>> + Send;

    /// The partitions in which a query has state; `None` if the query does not exist.
    fn state_partitions(
        &self,
        _query: super::StatePartitionsQuery,
    ) -> impl Future<Output = Result<Option<super::StatePartitions>, CallError>> + Send {
        async { Err(fallback::unsupported("listing stream state")) }
    }

    /// A tenant's stream queries.
    fn stream_queries(
        &self,
        _tenant: Tenant,
        _window_end: super::WindowEnd,
    ) -> impl Future<Output = Result<Vec<super::QuerySummary>, CallError>> + Send {
        async { Err(fallback::unsupported("listing stream queries")) }
    }

    /// When each consumer group last polled. Only the leader knows.
    fn consumer_activity(
        &self,
        _tenant: Tenant,
    ) -> impl Future<Output = Result<super::ConsumerActivity, CallError>> + Send {
        async { Err(fallback::unsupported("listing consumer activity")) }
    }

    /// The workers of consumer groups, with their running jobs. Only the leader knows.
    fn workers(
        &self,
        _query: super::WorkQuery,
    ) -> impl Future<Output = Result<super::WorkerReport, CallError>> + Send {
        async { Err(fallback::unsupported("listing workers")) }
    }

    /// What the findings are made from. Only the leader knows.
    #[doc(hidden)]
    fn work(
        &self,
        _query: super::WorkQuery,
    ) -> impl Future<Output = Result<super::WorkReport, CallError>> + Send {
        async { Err(fallback::unsupported("reporting the state of the work")) }
    }

    /// The results of each group's jobs while this node was the leader, by tenant, queue and group.
    #[doc(hidden)]
    fn group_results(&self) -> Vec<(Tenant, String, String, super::GroupResults)> {
        Vec::new()
    }

    /// Whether this node refuses pushes because a disk is full.
    #[doc(hidden)]
    fn is_storage_full(&self) -> bool {
        false
    }

    /// Partitions with a backlog, each with the reason. Only the leader knows who is polling.
    fn explain_lag(
        &self,
        LagRequest { query, scope }: LagRequest,
    ) -> impl Future<Output = Result<Limited<Vec<super::PartitionLag>>, CallError>> + Send {
        self.partition_lag_in(query, scope)
    }

    /// One step of a message search; `None` if the query names a queue that does not exist.
    fn find_messages(
        &self,
        SearchRequest { query, scope }: SearchRequest,
    ) -> impl Future<Output = Result<Option<super::SearchHits>, CallError>> + Send {
        self.search_messages_in(query, scope)
    }

    /// The queue and name of a partition of this tenant, from memory only.
    fn partition_names(&self, _tenant: Tenant, _id: PartitionId) -> Option<(String, String)> {
        None
    }

    /// Whether the group has a subscription or a cursor on the queue, from memory only.
    fn is_consumer(&self, _tenant: Tenant, _queue: &str, _group: &str) -> bool {
        true
    }

    /// The time of the last entry that this node has applied. Every later entry has a later time.
    fn applied_time(&self) -> Option<queen_record::ids::Micros> {
        None
    }

    /// When the group subscribed to the queue, from memory only.
    fn subscribed_at(
        &self,
        _tenant: Tenant,
        _queue: &str,
        _group: &str,
    ) -> Option<queen_record::ids::Micros> {
        None
    }

    /// The bounds of those partitions with these numbers as names that retain nothing from before `time`, from memory only.
    fn numbered_bounds_since(
        &self,
        _tenant: Tenant,
        _queue: &str,
        numbers: &[i32],
        _time: queen_record::ids::Micros,
    ) -> Vec<Option<super::Bounds>> {
        vec![None; numbers.len()]
    }

    /// The truncations and the last change of role, from memory only.
    fn history(&self) -> super::History {
        super::History::default()
    }

    /// Whether a request that was just refused for the cluster version needs no upgrade: a new
    /// cluster has yet to set its version, or has set it since.
    fn is_version_refusal_temporary(&self) -> bool {
        false
    }

    /// Whether this cluster is a standby, which rejects writes.
    fn is_standby_cluster(&self) -> bool {
        false
    }

    /// A queue's options, from memory only.
    fn queue_options(&self, _tenant: Tenant, _queue: &str) -> Option<queen_model::QueueOptions> {
        None
    }

    /// A queue's identity and options, from memory only.
    fn queue_definition(&self, _tenant: Tenant, _queue: &str) -> Option<super::QueueDefinition> {
        None
    }

    /// The names of a tenant's queues with these IDs, from memory only. Those that do not exist are left out.
    fn queue_names(&self, _tenant: Tenant, _ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String> {
        BTreeMap::new()
    }

    /// The bounds of the partitions whose names are these numbers, from memory only.
    fn numbered_bounds(
        &self,
        _tenant: Tenant,
        _queue: &str,
        numbers: &[i32],
    ) -> Vec<super::Bounds> {
        vec![super::Bounds::default(); numbers.len()]
    }

    /// What readers find in partitions whose names are numbers, from memory only. Each item is a number and the reader's offset.
    fn numbered_readable(
        &self,
        tenant: Tenant,
        queue: &str,
        readers: &[(i32, u64)],
    ) -> Vec<super::Readable> {
        let numbers: Vec<_> = readers.iter().map(|(number, _)| *number).collect();
        let all = self.numbered_bounds(tenant, queue, &numbers).into_iter().zip(readers);
        all.map(|(bounds, (_, next))| super::Readable::new(bounds, bounds.high_watermark, *next))
            .collect()
    }

    /// Whether a transaction of this tenant is open, from memory only.
    fn is_transaction_open(&self, _tenant: Tenant, _id: queen_model::OpenTransactionId) -> bool {
        false
    }

    /// Open transactions of a tenant, from memory only.
    fn open_transactions(
        &self,
        _tenant: Tenant,
        _query: super::OpenTransactionQuery<'_>,
    ) -> Vec<super::OpenTransactionView> {
        Vec::new()
    }

    /// An unexpired row in [`kafka::NAMESPACE`](super::kafka::NAMESPACE), from memory only.
    fn kafka_row(&self, _tenant: Tenant, _key: &str) -> Option<super::KvRead> {
        None
    }

    /// Why a push to this queue would be stored in plain text although encryption was asked for, from memory only.
    fn encryption_gap(
        &self,
        _tenant: Tenant,
        _queue: &str,
    ) -> Option<crate::encryption::EncryptionGap> {
        None
    }

    /// The source queue of the stream query with this ID, from memory only.
    fn query_source_by_id(&self, _tenant: Tenant, _id: Uuid) -> Option<String> {
        None
    }

    /// The source queue of the stream query with this name, from memory only.
    fn query_source(&self, _tenant: Tenant, _name: &str) -> Option<String> {
        None
    }

    /// Where a dead letter came from; `None` if it does not exist.
    fn locate_letter(
        &self,
        _tenant: Tenant,
        _letter: super::LetterRef,
    ) -> impl Future<Output = Result<Option<super::LetterOrigin>, CallError>> + Send {
        async { Err(fallback::unsupported("grants")) }
    }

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
    fn browse_dead_letters(
        &self,
        DeadLetterRequest { query, scope, delete_only: _ }: DeadLetterRequest,
    ) -> impl Future<Output = Result<ListedLetters, CallError>> + Send {
        self.list_dead_letters_in(query, scope)
    }

    /// One message by its partition and transactionId, with its status for each group.
    fn message_report(
        &self,
        tenant: Tenant,
        partition: PartitionRef,
        transaction_id: String,
    ) -> impl Future<Output = Result<Option<super::MessageReport>, CallError>> + Send {
        async move {
            let detail = self.message(tenant, partition, transaction_id).await?;
            Ok(detail.map(|detail| super::DescribedMessage::from(detail).into()))
        }
    }

    /// One step of the lookup of a job. Only the leader knows who is polling.
    fn find_job(
        &self,
        _query: super::JobQuery,
    ) -> impl Future<Output = Result<super::JobPage, CallError>> + Send {
        async { Err(fallback::unsupported("looking up a job")) }
    }

    /// A page of messages, newest first.
    fn browse_messages(
        &self,
        BrowseRequest { query, status, scope }: BrowseRequest,
    ) -> impl Future<Output = Result<Limited<super::MessageList>, CallError>> + Send {
        self.list_messages_in(query, status, scope)
    }

    /// The numbers of a tenant's partitions with these UUIDs, from memory only. Those that do not exist are left out.
    fn partition_numbers(
        &self,
        _tenant: Tenant,
        _uuids: &BTreeSet<Uuid>,
    ) -> BTreeMap<Uuid, PartitionId> {
        BTreeMap::new()
    }

    /// The namespaces of keys.
    fn kv_namespaces(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<Vec<KvNamespace>, CallError>> + Send;

    /// A page of keys.
    fn kv_page(&self, query: KvQuery) -> impl Future<Output = Result<KvPage, CallError>> + Send;

    /// A timer with its payload.
    fn describe_timer(
        &self,
        tenant: Tenant,
        queue: String,
        key: String,
    ) -> impl Future<Output = Result<Option<TimerDetail>, CallError>> + Send {
        async move { Ok(self.timer(tenant, queue, key).await?.map(Into::into)) }
    }

    /// A page of a queue's timers.
    fn list_timers(
        &self,
        query: TimerQuery,
    ) -> impl Future<Output = Result<TimerListing, CallError>> + Send {
        async move { Ok(self.timer_page(query).await?.into()) }
    }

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
    fn lagging_limited(
        &self,
        tenant: Tenant,
        seconds_min: i64,
        limit: usize,
    ) -> impl Future<Output = Result<Limited<Vec<LaggingCursor>>, CallError>> + Send {
        fallback::lagging_limited(self, tenant, seconds_min, limit)
    }

    /// A group's cursors, queue by queue, at most `cursors_max`; empty when it has none.
    fn group_limited(
        &self,
        tenant: Tenant,
        group: String,
        cursors_max: usize,
    ) -> impl Future<Output = Result<Vec<Limited<GroupOnQueue>>, CallError>> + Send {
        fallback::group_limited(self, tenant, group, cursors_max)
    }

    /// One queue with its partitions and totals.
    fn queue_with_totals(
        &self,
        tenant: Tenant,
        queue: String,
        partitions_max: usize,
    ) -> impl Future<Output = Result<Option<(QueueDetail, QueueTotals)>, CallError>> + Send {
        fallback::queue_with_totals(self, tenant, queue, partitions_max)
    }

    /// The backlogs of all tenants.
    fn lag_report(&self) -> impl Future<Output = Result<LagReport, CallError>> + Send {
        fallback::lag_report(self)
    }

    /// Where a group reads next: in these partitions, or wherever it has a cursor.
    fn positions(
        &self,
        tenant: Tenant,
        group: String,
        partitions: Option<Vec<(String, String)>>,
    ) -> impl Future<Output = Result<Vec<Position>, CallError>> + Send;

    /// Messages by offset; may be dropped while it waits.
    fn fetch_messages(
        &self,
        request: FetchRequest,
    ) -> impl Future<Output = Result<Vec<FetchedMessages>, CallError>> + Send {
        async move { self.fetch(request).await.map(crate::compat::each) }
    }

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
