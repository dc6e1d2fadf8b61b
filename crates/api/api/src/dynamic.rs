//! [`DynApi`]: any [`Api`] behind one type.
//!
//! Code that is generic over the API is compiled in the crate that names the broker, at that crate's optimization level. Code that
//! uses this type is compiled once, in its own crate. An asynchronous call through it costs one allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use queen_model::{
    DeliveryLimits, EphemeralOptions, Flag, Flags, OpenTransactionId, QueueOptions, RetryPolicy,
};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use crate::ephemeral::{
    Delivered, Depth, EphemeralError, EphemeralList, EphemeralPop, EphemeralPush, EphemeralQueues,
    GivenOptions, Outcome, Pop, Removed, Settle,
};
#[allow(clippy::wildcard_imports, reason = "the methods name most types of the crate")]
use crate::*;

/// An [`Api`] that forwards every call to a trait object.
pub struct DynApi(Box<dyn Object>);

impl DynApi {
    /// Hides the type of `api`.
    pub fn new<A: Api>(api: Arc<A>) -> Self {
        Self(Box::new(api))
    }
}

impl std::fmt::Debug for DynApi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DynApi")
    }
}

trait Object: BoxedApi + BoxedReads + BoxedEphemeralQueues + BoxedSwitches {}

impl<T: Api> Object for Arc<T> {}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Declares `$boxed`, the form of `$name` that can be a trait object, and implements `$name` for [`DynApi`] with it.
macro_rules! forward {
    (
        impl $name:ident through $boxed:ident;
        sync { $(fn $plain:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)* }
        async { $(fn $call:ident $(<$life:lifetime>)? ($($input:ident: $type:ty),*) -> $output:ty;)* }
    ) => {
        #[allow(clippy::elidable_lifetime_names, reason = "needed where an argument borrows")]
        trait $boxed: Send + Sync {
            $(fn $plain(&self, $($argument: $kind),*) $(-> $result)?;)*
            $(fn $call<'f $(, $life: 'f)?>(&'f self, $($input: $type),*) -> BoxFuture<'f, $output>;)*
        }

        #[allow(clippy::elidable_lifetime_names, reason = "needed where an argument borrows")]
        impl<T: $name> $boxed for Arc<T> {
            $(fn $plain(&self, $($argument: $kind),*) $(-> $result)? {
                $name::$plain(&**self, $($argument),*)
            })*
            $(fn $call<'f $(, $life: 'f)?>(&'f self, $($input: $type),*) -> BoxFuture<'f, $output> {
                Box::pin($name::$call(&**self, $($input),*))
            })*
        }

        impl $name for DynApi {
            $(fn $plain(&self, $($argument: $kind),*) $(-> $result)? {
                self.0.$plain($($argument),*)
            })*
            $(async fn $call $(<$life>)? (&self, $($input: $type),*) -> $output {
                self.0.$call($($input),*).await
            })*
        }
    };
}

forward! {
    impl Api through BoxedApi;
    sync {
        fn cut_off() -> Option<String>;
        fn leader_address() -> Option<String>;
        fn leader_probed(address: &str, took: Duration, result: Result<(), String>);
        fn give_back(lease: Uuid);
        fn retry_policy(tenant: Tenant, queue: &str) -> Option<RetryPolicy>;
        fn stuck_partitions(tenant: Option<Tenant>, limit: usize) -> StuckPartitions;
        fn excluded_partitions(tenant: Tenant, queue: &str, partitions: &[&str]) -> Vec<bool>;
        fn kv_expiry(tenant: Tenant, namespace: &str, key: &str, version: u64) -> Option<Micros>;
        fn cursor_status(cursor: &CursorName) -> Option<CursorStatus>;
        fn held_partitions(query: &StopQuery) -> Vec<HeldGroup>;
        fn pauses(query: &StopQuery) -> Vec<Pause>;
        fn limits(scope: &LimitScope) -> Option<DeliveryLimits>;
        fn tenants_with_quota() -> Vec<Tenant>;
        fn stored_limits(tenant: Tenant, queue: Option<&str>) -> Limited<Vec<StoredLimits>>;
        fn group_filter(tenant: Tenant, queue: &str, group: &str) -> Option<Arc<Filter>>;
        fn consumed_end(tenant: Tenant, queue: &str, partition: &str) -> u64;
        fn suspended_expiry() -> Vec<(Tenant, String)>;
        fn erasure(tenant: Tenant, id: Uuid) -> Option<ErasureStatus>;
        fn quota(tenant: Tenant) -> QuotaUse;
        fn health() -> Health;
        fn memory_pressure() -> MemoryPressure;
        fn members() -> Option<Members>;
        fn cluster_stats() -> Option<ClusterStats>;
        fn member_reports() -> Vec<MemberReport>;
        fn link_status() -> LinkStatus;
        fn write_hold(held: Duration) -> WriteHold;
        fn was_demoted_within(age: Duration) -> bool;
    }
    async {
        fn place(limit: Duration) -> Place;
        fn may_read(limit: Duration) -> bool;
        fn admit(tenant: Tenant, bytes: usize) -> Result<Admission, CallError>;
        fn record_backup(deadline: Duration) -> Result<(), CallError>;
        fn assign_history_id(deadline: Duration) -> Result<Uuid, CallError>;
        fn record_foreign_backups(found: ForeignBackups, deadline: Duration) -> Result<(), CallError>;
        fn backup() -> Result<Backup, CallError>;
        fn push<'a>(tenant: Tenant, batch: Pushes<'a>, request: RequestId, deadline: Duration)
            -> Result<Vec<PushAnswer>, CallError>;
        fn push_batches<'a>(
            tenant: Tenant, batches: Pushes<'a>, action: BatchAction, deadline: Duration
        ) -> Result<Vec<BatchAnswer>, CallError>;
        fn transaction<'a>(request: Transaction<'a>, deadline: Duration)
            -> Result<TransactionAnswer, CallError>;
        fn pop(request: PopRequest) -> Result<PopAnswer, CallError>;
        fn ack(request: Acks, deadline: Duration) -> Result<Vec<AckAnswer>, CallError>;
        fn pause(request: PauseChange, deadline: Duration)
            -> Result<Option<PauseChanged>, CallError>;
        fn set_limits(scope: LimitScope, limits: Option<DeliveryLimits>, deadline: Duration)
            -> Result<LimitsChanged, CallError>;
        fn patch_limits(scope: LimitScope, patch: queen_model::LimitsPatch, deadline: Duration)
            -> Result<LimitsPatched, CallError>;
        fn declare_group(declaration: GroupDeclaration, deadline: Duration)
            -> Result<Option<bool>, CallError>;
        fn set_filter(change: FilterChange, deadline: Duration) -> Result<bool, CallError>;
        fn unread(tenant: Tenant, queue: String) -> Result<Option<u64>, CallError>;
        fn unread_by_queue(tenant: Tenant) -> Result<BTreeMap<String, u64>, CallError>;
        fn demand(tenant: Tenant, queue: String, group: String)
            -> Result<Option<Demand>, CallError>;
        fn usage() -> Result<usage::Usage, CallError>;
        fn resume_expiry(tenant: Tenant, queue: Option<String>, deadline: Duration)
            -> Result<Vec<String>, CallError>;
        fn demands() -> Result<Vec<GroupDemand>, CallError>;
        fn retry_in(selection: Selection, group: String, deadline: Duration)
            -> Result<Option<Retried>, CallError>;
        fn unblock(request: Unblock, deadline: Duration) -> Result<Unblocked, CallError>;
        fn delete_records(
            tenant: Tenant, queue: String, ends: Vec<(String, Option<u64>)>, deadline: Duration
        ) -> Result<Vec<Option<u64>>, CallError>;
        fn cancel(request: CancelRequest, deadline: Duration) -> Result<Option<Cancelled>, CallError>;
        fn purge(request: PurgeRequest, deadline: Duration) -> Result<Option<Purged>, CallError>;
        fn erase(request: PurgeRequest, deadline: Duration)
            -> Result<ErasureStatus, CallError>;
        fn export(request: ExportRequest) -> Result<Option<ExportPage>, CallError>;
        fn begin_import(request: ImportStart, deadline: Duration) -> Result<Imported, CallError>;
        fn import(batch: ImportBatch, deadline: Duration) -> Result<Imported, CallError>;
        fn set_quota(tenant: Tenant, quota: queen_model::Quota, deadline: Duration)
            -> Result<(), CallError>;
        fn renew_lease(request: LeaseExtension, deadline: Duration) -> Result<Renewed, CallError>;
        fn release_lease(request: LeaseRelease, deadline: Duration) -> Result<u32, CallError>;
        fn kv(tenant: Tenant, ops: Vec<KvOp>, request: RequestId, deadline: Duration)
            -> Result<KvOutcome, CallError>;
        fn configure_queue(request: QueueChange, deadline: Duration)
            -> Result<Configured, CallError>;
        fn forward_kafka(request: Vec<u8>, deadline: Duration) -> Result<Vec<u8>, CallError>;
        fn delete_queue(tenant: Tenant, queue: String, deadline: Duration)
            -> Result<bool, CallError>;
        fn delete_group(
            tenant: Tenant, group: String, queue: Option<String>, metadata: bool, deadline: Duration
        ) -> Result<GroupDeleted, CallError>;
        fn replay_letter(request: ReplayRequest, deadline: Duration)
            -> Result<Option<Replay>, CallError>;
        fn replay_dead_letters(request: BulkReplayRequest, deadline: Duration)
            -> Result<BulkReplayed, CallError>;
        fn delete_dead_letters(request: DeadLetterRequest, deadline: Duration)
            -> Result<u64, CallError>;
        fn claim_quiet(request: QuietClaim, deadline: Duration)
            -> Result<Option<QuietClaimed>, CallError>;
        fn delete_letters(tenant: Tenant, select: LetterSelect, deadline: Duration)
            -> Result<u64, CallError>;
        fn resubscribe(tenant: Tenant, group: String, time: Micros, deadline: Duration)
            -> Result<u64, CallError>;
        fn seek(seek: Seek, deadline: Duration) -> Result<Option<u64>, CallError>;
        fn change_timers(
            tenant: Tenant, changes: Vec<TimerChange>, request: RequestId, deadline: Duration
        ) -> Result<Vec<TimerResult>, CallError>;
        fn register(tenant: Tenant, registration: Registration, deadline: Duration)
            -> Result<Registered, CallError>;
        fn commit_cycle<'a>(request: CycleCommit<'a>, deadline: Duration)
            -> Result<CycleAnswer, CallError>;
        fn trace(trace: Trace, request: RequestId, deadline: Duration) -> Result<(), CallError>;
        fn compare_members(limit: Duration) -> Result<Compared, MembersError>;
        fn leader_link_status(limit: Duration) -> Result<LinkStatus, LinkError>;
        fn promote_cluster(token: Option<DemotionToken>, limit: Duration) -> Result<(), LinkError>;
        fn demote_cluster(limit: Duration) -> Result<DemotionToken, LinkError>;
        fn change_link(change: LinkChange, limit: Duration) -> Result<(), LinkError>;
        fn transfer_leadership(to: u64, limit: Duration) -> Result<(), MembersError>;
        fn change_members(change: MembersChange, limit: Duration) -> Result<(), MembersError>;
    }
}

forward! {
    impl Reads through BoxedReads;
    sync {
        fn partition_names(tenant: Tenant, id: PartitionId) -> Option<(String, String)>;
        fn is_consumer(tenant: Tenant, queue: &str, group: &str) -> bool;
        fn applied_time() -> Option<Micros>;
        fn subscribed_at(tenant: Tenant, queue: &str, group: &str) -> Option<Micros>;
        fn numbered_bounds_since(tenant: Tenant, queue: &str, numbers: &[i32], time: Micros)
            -> Vec<Option<Bounds>>;
        fn history() -> History;
        fn foreign_backups() -> u64;
        fn last_backup() -> Option<Micros>;
        fn count_fetched(tenant: Tenant, queue: &str, records: u64);
        fn queue_counters() -> Vec<QueueCounters>;
        fn group_results() -> Vec<(Tenant, String, String, GroupResults)>;
        fn is_storage_full() -> bool;
        fn is_standby_cluster() -> bool;
        fn queue_options(tenant: Tenant, queue: &str) -> Option<QueueOptions>;
        fn queue_definition(tenant: Tenant, queue: &str) -> Option<QueueDefinition>;
        fn queue_names(tenant: Tenant, ids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, String>;
        fn numbered_bounds(tenant: Tenant, queue: &str, numbers: &[i32]) -> Vec<Bounds>;
        fn numbered_readable(tenant: Tenant, queue: &str, readers: &[(i32, u64)]) -> Vec<Readable>;
        fn is_transaction_open(tenant: Tenant, id: OpenTransactionId) -> bool;
        fn open_transactions(tenant: Tenant, query: OpenTransactionQuery<'_>)
            -> Vec<OpenTransactionView>;
        fn kafka_row(tenant: Tenant, key: &str) -> Option<KvRead>;
        fn query_source_by_id(tenant: Tenant, id: Uuid) -> Option<String>;
        fn query_source(tenant: Tenant, name: &str) -> Option<String>;
        fn stored(tenant: Tenant) -> Stored;
        fn dead_letter_counts() -> Vec<(Tenant, String, u64)>;
        fn partition_numbers(tenant: Tenant, uuids: &BTreeSet<Uuid>) -> BTreeMap<Uuid, PartitionId>;
    }
    async {
        fn queues(tenant: Tenant, counts: bool) -> Result<Vec<QueueSummary>, CallError>;
        fn state_partitions(query: StatePartitionsQuery)
            -> Result<Option<StatePartitions>, CallError>;
        fn stream_queries(tenant: Tenant, window_end: WindowEnd)
            -> Result<Vec<QuerySummary>, CallError>;
        fn consumer_activity(tenant: Tenant) -> Result<ConsumerActivity, CallError>;
        fn workers(query: WorkQuery) -> Result<WorkerReport, CallError>;
        fn work(query: WorkQuery) -> Result<WorkReport, CallError>;
        fn explain_lag(request: LagRequest) -> Result<Limited<Vec<PartitionLag>>, CallError>;
        fn keys(query: KeyQuery) -> Result<KeyPage, CallError>;
        fn outcomes(tenant: Tenant, queries: Vec<OutcomeQuery>)
            -> Result<Vec<Option<Uncompleted>>, CallError>;
        fn keys_in(selection: Selection) -> Result<Limited<Vec<String>>, CallError>;
        fn consumed_in(selection: Selection, group: String, from: Option<Micros>)
            -> Result<Option<u64>, CallError>;
        fn search_messages(request: SearchRequest) -> Result<Option<SearchHits>, CallError>;
        fn locate_letter(tenant: Tenant, letter: LetterRef)
            -> Result<Option<LetterOrigin>, CallError>;
        fn queue_tallies() -> Result<Vec<QueueTally>, CallError>;
        fn liveness(tenant: Tenant) -> Result<Vec<QueueLiveness>, CallError>;
        fn list_dead_letters(request: DeadLetterRequest) -> Result<ListedLetters, CallError>;
        fn find_job(query: JobQuery) -> Result<JobPage, CallError>;
        fn message_report(tenant: Tenant, partition: PartitionRef, transaction_id: String)
            -> Result<Option<MessageReport>, CallError>;
        fn list_messages(request: BrowseRequest) -> Result<Limited<MessageList>, CallError>;
        fn kv_namespaces(tenant: Tenant) -> Result<Vec<KvNamespace>, CallError>;
        fn kv_page(query: KvQuery) -> Result<KvPage, CallError>;
        fn timer(tenant: Tenant, queue: String, key: String)
            -> Result<Option<TimerRow>, CallError>;
        fn list_timers(query: TimerQuery) -> Result<TimerPage, CallError>;
        fn timer_count(tenant: Tenant, queue: String, prefix: String) -> Result<u64, CallError>;
        fn query_state(query: QueryStateQuery) -> Result<Option<Vec<QueryStateRow>>, CallError>;
        fn traced(tenant: Tenant, partition: PartitionRef)
            -> Result<Option<(PartitionId, String, String)>, CallError>;
        fn traces(query: TraceQuery) -> Result<TracePage, CallError>;
        fn trace_names(tenant: Tenant, offset: usize, limit: usize)
            -> Result<TraceNames, CallError>;
        fn depth(tenant: Tenant, queue: String, group: Option<String>, partitions_max: usize)
            -> Result<Option<QueueDepth>, CallError>;
        fn busy_partitions(tenant: Tenant, queue: Option<String>, limit: usize)
            -> Result<BusyPartitions, CallError>;
        fn labels(tenant: Tenant, label: Label) -> Result<Vec<LabelSummary>, CallError>;
        fn overview(tenant: Tenant) -> Result<Overview, CallError>;
        fn groups(tenant: Tenant) -> Result<Vec<GroupSummary>, CallError>;
        fn lagging(tenant: Tenant, seconds_min: i64, limit: usize)
            -> Result<Limited<Vec<LaggingCursor>>, CallError>;
        fn group(tenant: Tenant, group: String, cursors_max: usize)
            -> Result<Vec<Limited<GroupOnQueue>>, CallError>;
        fn queue(tenant: Tenant, queue: String, partitions_max: usize)
            -> Result<Option<(QueueDetail, QueueTotals)>, CallError>;
        fn lag_report() -> Result<LagReport, CallError>;
        fn positions(tenant: Tenant, group: String, partitions: Option<Vec<(String, String)>>)
            -> Result<Vec<Position>, CallError>;
        fn fetch(request: FetchRequest) -> Result<Vec<FetchedMessages>, CallError>;
        fn offsets(tenant: Tenant, queries: Vec<OffsetQuery>)
            -> Result<Vec<OffsetFound>, CallError>;
        fn changed(tenant: Tenant, queries: Vec<ChangedQuery>) -> Result<Changed, CallError>;
    }
}

forward! {
    impl EphemeralQueues through BoxedEphemeralQueues;
    sync {
        fn ephemeral_push(push: EphemeralPush<'_>) -> Result<(), EphemeralError>;
        fn ephemeral_give_back(pop: &Pop, leases: &[Delivered]);
        fn ephemeral_settle(settle: Settle<'_>) -> Result<Vec<Outcome>, EphemeralError>;
        fn ephemeral_reset(tenant: Tenant, queue: &str) -> Result<u64, EphemeralError>;
    }
    async {
        fn ephemeral_pop(request: EphemeralPop) -> Result<Vec<Delivered>, EphemeralError>;
        fn ephemeral_configure(
            tenant: Tenant, queue: String, given: GivenOptions, deadline: Duration
        ) -> Result<EphemeralOptions, EphemeralError>;
        fn ephemeral_delete(tenant: Tenant, queue: String, deadline: Duration)
            -> Result<Removed, EphemeralError>;
        fn ephemeral_queues(tenant: Tenant) -> Result<EphemeralList, EphemeralError>;
        fn ephemeral_depth(tenant: Tenant, queue: String, group: Option<String>)
            -> Result<Option<Depth>, EphemeralError>;
    }
}

forward! {
    impl Switches through BoxedSwitches;
    sync {
        fn flags() -> Flags;
    }
    async {
        fn set_flags(set: Vec<(Flag, bool)>, deadline: Duration) -> Result<Flags, CallError>;
    }
}
