//! The calls that change something.

use std::time::Duration;

use queen_model::RetryPolicy;
use queen_record::ids::{Micros, Tenant, Uuid};

#[expect(deprecated, reason = "the defaults serve implementations of earlier releases")]
use crate::compat::fallback;
#[allow(clippy::wildcard_imports, reason = "the methods name most types of the crate")]
use crate::*;

/// The broker, as a front end sees it: what changes something, beside the reads.
/// A method's default exists only so that an implementation of an earlier release still compiles. The implementations in this
/// workspace override every default, which `clippy::missing_trait_methods` enforces.
#[expect(deprecated, reason = "the defaults serve implementations of earlier releases")]
pub trait Api: Reads + ephemeral::EphemeralQueues + Switches {
    crate::compat::superseded_writes!();

    /// Where calls are served, waiting for a leader no longer than `limit`.
    fn place(&self, limit: Duration) -> impl Future<Output = Place> + Send;

    /// Why this member refuses every request that needs a leader, if it does: its disk is blocked, or it cannot reach the leader.
    fn cut_off(&self) -> Option<String> {
        None
    }

    /// The `host:port` of the leader's HTTP port, if another member leads. It is known also while this member is cut off.
    fn leader_address(&self) -> Option<String> {
        None
    }

    /// Reports a probe of [`Api::leader_address`] that has just ended. Lasting failures cut this member off.
    fn leader_probed(&self, _address: &str, _took: Duration, _result: Result<(), String>) {}

    /// Waits until what is read from this node's state is no older than this call, whoever leads; whether that came to be
    /// within `limit`.
    fn may_read(&self, limit: Duration) -> impl Future<Output = bool> + Send;

    /// Takes room for a write of about this many bytes, before its body is read; kept until it is answered.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] when there was none for the whole hold.
    fn admit_for(
        &self,
        _tenant: Tenant,
        bytes: usize,
    ) -> impl Future<Output = Result<Admission, CallError>> + Send {
        self.admit(bytes)
    }

    /// A backup of everything that was answered before; dropped, its pieces end it. One at a time.
    ///
    /// # Errors
    /// [`CallError::BackupRunning`]; [`CallError::Internal`] when it cannot be staged, which harms nothing.
    fn backup(&self) -> impl Future<Output = Result<Backup, CallError>> + Send;

    /// Records that a backup has just been verified.
    fn record_backup(
        &self,
        _limit: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send {
        async { Err(fallback::unsupported("recording a backup")) }
    }

    /// The history ID, which is assigned if there is none.
    fn assign_history_id(
        &self,
        _limit: Duration,
    ) -> impl Future<Output = Result<Uuid, CallError>> + Send {
        async { Err(fallback::unsupported("a history ID")) }
    }

    /// Records how many backups of other histories a directory holds.
    fn record_foreign_backups(
        &self,
        _found: ForeignBackups,
        _limit: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send {
        async { Err(fallback::unsupported("recording foreign backups")) }
    }

    /// Stores messages; one answer per item in input order.
    fn produce(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<PushAnswer>, CallError>> + Send {
        fallback::produce(self, tenant, batch, request, deadline)
    }

    /// Like [`Api::produce`] for Kafka batches, on the leader only. The items of each partition
    /// are one batch, which may exceed a nonzero `maxBacklog` while that backlog is empty. Returns
    /// one answer per partition, in the order of their first items.
    ///
    /// A batch that cannot fit beside the messages of its own transaction gets a `bad_request`.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the transaction is not open.
    fn produce_batches(
        &self,
        _tenant: Tenant,
        _batches: Pushes<'_>,
        _action: BatchAction,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Vec<BatchAnswer>, CallError>> + Send {
        async { Err(fallback::unsupported("Kafka batches")) }
    }

    /// Does all of a transaction or nothing.
    fn commit(
        &self,
        request: CommitRequest<'_>,
        deadline: Duration,
    ) -> impl Future<Output = Result<TransactionAnswer, CallError>> + Send {
        fallback::commit(self, request, deadline)
    }

    /// Takes messages.
    fn consume(
        &self,
        request: ConsumeRequest,
    ) -> impl Future<Output = Result<Consumed, CallError>> + Send {
        fallback::consume(self, request)
    }

    /// Ends a lease from a pop or a stream claim whose response was not delivered. The delivery does not count as an attempt.
    /// It returns at once, and does nothing if the lease has ended or this node no longer leads.
    fn give_back(&self, _lease: Uuid) {}

    /// Settles messages; one result per item in input order. If the request is sent again after a leader change, it gets the
    /// results of its first attempt.
    fn acknowledge(
        &self,
        request: Acks,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<AckAnswer>, CallError>> + Send {
        fallback::acknowledge(self, request, deadline)
    }

    /// The retry policy in effect for a queue, from memory only.
    fn retry_policy(&self, _tenant: Tenant, _queue: &str) -> Option<RetryPolicy> {
        None
    }

    /// Up to `limit` stuck partitions of one tenant, or of all.
    fn stuck_partitions(&self, _tenant: Option<Tenant>, _limit: usize) -> StuckPartitions {
        StuckPartitions::default()
    }

    /// What is known about a group's next message in a partition, from memory only; `None` if the partition does not exist.
    fn cursor_status(&self, _cursor: &CursorName) -> Option<CursorStatus> {
        None
    }

    /// The held partitions, from memory only.
    fn held_partitions(&self, _query: &StopQuery) -> Vec<HeldGroup> {
        Vec::new()
    }

    /// The pauses, from memory only.
    fn pauses(&self, _query: &StopQuery) -> Vec<Pause> {
        Vec::new()
    }

    /// Pauses or resumes deliveries; `None` if the queue does not exist.
    fn pause(
        &self,
        _request: PauseChange,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<PauseChanged>, CallError>> + Send {
        async { Err(fallback::unsupported("pausing")) }
    }

    /// Replaces the delivery limits of a scope, or removes them with `None`.
    fn set_limits(
        &self,
        _scope: LimitScope,
        _limits: Option<queen_model::DeliveryLimits>,
        _deadline: Duration,
    ) -> impl Future<Output = Result<LimitsChanged, CallError>> + Send {
        async { Err(fallback::unsupported("delivery limits")) }
    }

    /// Changes single fields of the delivery limits of a scope, atomically.
    fn patch_limits(
        &self,
        _scope: LimitScope,
        _patch: queen_model::LimitsPatch,
        _deadline: Duration,
    ) -> impl Future<Output = Result<LimitsPatched, CallError>> + Send {
        async { Err(fallback::unsupported("patches of delivery limits")) }
    }

    /// The limits that apply to a scope, from memory only; `None` if the queue does not exist.
    fn limits(&self, _scope: &LimitScope) -> Option<queen_model::DeliveryLimits> {
        None
    }

    /// The limits that have been set for a tenant or for one queue, from memory only.
    fn stored_limits(&self, _tenant: Tenant, _queue: Option<&str>) -> Limited<Vec<StoredLimits>> {
        Limited::whole(Vec::new())
    }

    /// Returns whether it created the group, or `None` if the queue does not exist.
    fn declare_group(
        &self,
        _declaration: GroupDeclaration,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<bool>, CallError>> + Send {
        async { Err(fallback::unsupported("declarations of groups")) }
    }

    /// The tenants that have a quota, from memory only.
    fn tenants_with_quota(&self) -> Vec<Tenant> {
        Vec::new()
    }

    /// Changes the filter of a group; returns whether that created the group.
    fn set_filter(
        &self,
        _change: FilterChange,
        _deadline: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send {
        async { Err(fallback::unsupported("filtered groups")) }
    }

    /// The filter of a group, from memory only.
    fn group_filter(
        &self,
        _tenant: Tenant,
        _queue: &str,
        _group: &str,
    ) -> Option<std::sync::Arc<Filter>> {
        None
    }

    /// The messages in the partitions that the filters of all groups exclude by name; `None` if no group has a filter.
    fn unread(
        &self,
        _tenant: Tenant,
        _queue: String,
    ) -> impl Future<Output = Result<Option<u64>, CallError>> + Send {
        async { Ok(None) }
    }

    /// [`Api::unread`] of each queue that has a filtered group.
    fn unread_by_queue(
        &self,
        _tenant: Tenant,
    ) -> impl Future<Output = Result<std::collections::BTreeMap<String, u64>, CallError>> + Send
    {
        async { Ok(std::collections::BTreeMap::new()) }
    }

    /// Whether the filters of all groups exclude each of these partitions by name. Empty if none is excluded.
    fn excluded_partitions(
        &self,
        _tenant: Tenant,
        _queue: &str,
        _partitions: &[&str],
    ) -> Vec<bool> {
        Vec::new()
    }

    /// When a key expires, if it still has this version.
    fn kv_expiry(
        &self,
        _tenant: Tenant,
        _namespace: &str,
        _key: &str,
        _version: u64,
    ) -> Option<Micros> {
        None
    }

    /// The demand of one group; `None` if the queue does not exist.
    fn demand(
        &self,
        _tenant: Tenant,
        _queue: String,
        _group: String,
    ) -> impl Future<Output = Result<Option<Demand>, CallError>> + Send {
        async { Err(fallback::unsupported("counting deliverable partitions")) }
    }

    /// What this node's disk and memory hold, for all tenants.
    fn usage(&self) -> impl Future<Output = Result<usage::Usage, CallError>> + Send {
        async { Ok(usage::Usage::default()) }
    }

    /// The queues of all tenants whose expiry is suspended after a restore, from memory only.
    fn suspended_expiry(&self) -> Vec<(Tenant, String)> {
        Vec::new()
    }

    /// Ends the suspension for one queue, or for all of a tenant's. Returns the queues that had one.
    fn resume_expiry(
        &self,
        _tenant: Tenant,
        _queue: Option<String>,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Vec<String>, CallError>> + Send {
        async { Ok(Vec::new()) }
    }

    /// The demand of every group of all tenants.
    fn demands(&self) -> impl Future<Output = Result<Vec<GroupDemand>, CallError>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Retries or dead-letters the message that blocks a partition.
    fn unblock(
        &self,
        _request: Unblock,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Unblocked, CallError>> + Send {
        async { Err(fallback::unsupported("unblocking")) }
    }

    /// Ends a group's holds and waits for retries in the selected partitions, and the delays of
    /// their keys. `None` if the queue or the group does not exist.
    fn retry_in(
        &self,
        _selection: Selection,
        _group: String,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<Retried>, CallError>> + Send {
        async { Err(fallback::unsupported("keys and prefixes")) }
    }

    /// Removes the messages below an offset, or all, from each named partition. Returns the new log starts; `None` where the
    /// offset is beyond the end. A partition that does not exist is empty.
    fn delete_records(
        &self,
        _tenant: Tenant,
        _queue: String,
        _ends: Vec<(String, Option<u64>)>,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Vec<Option<u64>>, CallError>> + Send {
        async { Err(fallback::unsupported("deleting records")) }
    }

    /// The offset below which every group that reads a partition has consumed it, from memory only. It is at least the log
    /// start, and no more if no group reads the partition.
    fn consumed_end(&self, _tenant: Tenant, _queue: &str, _partition: &str) -> u64 {
        0
    }

    /// Cancels a message; `None` if the partition retains none with that transactionId.
    fn cancel(
        &self,
        _request: CancelRequest,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<Cancelled>, CallError>> + Send {
        async { Err(fallback::unsupported("cancelling")) }
    }

    /// Purges partitions; `None` if the queue does not exist. It takes many entries, each with this deadline.
    fn purge(
        &self,
        _request: PurgeRequest,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<Purged>, CallError>> + Send {
        async { Err(fallback::unsupported("purging")) }
    }

    /// Begins an erasure, or only counts. It waits for up to half of the deadline until the partitions are removed.
    fn erase(
        &self,
        _request: PurgeRequest,
        _deadline: Duration,
    ) -> impl Future<Output = Result<ErasureStatus, CallError>> + Send {
        async { Err(fallback::unsupported("erasing")) }
    }

    /// An erasure of a tenant, from memory only. Only the leader knows what it waits for.
    fn erasure(&self, _tenant: Tenant, _id: Uuid) -> Option<ErasureStatus> {
        None
    }

    /// A page of an export; `None` if the queue does not exist.
    fn export_messages(
        &self,
        ExportRequest { selection, cursor }: ExportRequest,
    ) -> impl Future<Output = Result<Option<ExportPage>, CallError>> + Send {
        self.export_page(selection, cursor)
    }

    /// Begins an import, or finds how far it has come.
    fn begin_import(
        &self,
        _request: ImportStart,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Imported, CallError>> + Send {
        async { Err(fallback::unsupported("imports")) }
    }

    /// Stores a batch if the import is at its first position.
    fn import(
        &self,
        _batch: ImportBatch,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Imported, CallError>> + Send {
        async { Err(fallback::unsupported("imports")) }
    }

    /// Replaces the quota of a tenant. One without limits removes it.
    fn set_quota(
        &self,
        _tenant: Tenant,
        _quota: queen_model::Quota,
        _deadline: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send {
        async { Err(fallback::unsupported("quotas")) }
    }

    /// The quota of a tenant, from memory only.
    fn quota(&self, _tenant: Tenant) -> QuotaUse {
        QuotaUse::default()
    }

    /// Moves the expiry of the live partition leases of an ID, and reports cancelled messages.
    fn renew_lease(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> impl Future<Output = Result<Renewed, CallError>> + Send {
        async move { self.extend_lease(request, deadline).await.map(Into::into) }
    }

    /// Ends a lease without counting its delivery; returns how many partitions it had.
    fn release_lease(
        &self,
        _request: LeaseRelease,
        _deadline: Duration,
    ) -> impl Future<Output = Result<u32, CallError>> + Send {
        async { Err(fallback::unsupported("releasing a lease")) }
    }

    /// Carries out operations on keys, all in one step; a required condition that is lost refuses all of them.
    fn kv(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<KvOutcome, CallError>> + Send;

    /// Creates a queue or changes its options.
    fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> impl Future<Output = Result<Configured, CallError>> + Send {
        fallback::configure_queue(self, request, deadline)
    }

    /// Sends a request to the leader's Kafka listener, and returns its response. It needs cluster version 8.
    fn forward_kafka(
        &self,
        _request: Vec<u8>,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, CallError>> + Send {
        async { Err(CallError::NoLeader) }
    }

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
    fn replay_letter(
        &self,
        request: ReplayRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<Replay>, CallError>> + Send {
        fallback::replay_letter(self, request, deadline)
    }

    /// Replays the dead letters that match a filter, oldest first in each partition.
    fn replay_dead_letters(
        &self,
        BulkReplayRequest { replay, scope }: BulkReplayRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<BulkReplayed, CallError>> + Send {
        self.replay_matching_in(replay, scope, deadline)
    }

    /// Deletes the dead letters that [`Reads::browse_dead_letters`] lists for one queue; those of
    /// all pages if the limit is `usize::MAX`.
    fn delete_dead_letters(
        &self,
        request: DeadLetterRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<u64, CallError>> + Send {
        fallback::delete_dead_letters(self, request, deadline)
    }

    /// Leases partitions that a query has read to the end; `None` if the query does not exist.
    fn claim_quiet(
        &self,
        _request: QuietClaim,
        _deadline: Duration,
    ) -> impl Future<Output = Result<Option<QuietClaimed>, CallError>> + Send {
        async { Err(fallback::unsupported("stream claims")) }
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

    /// Sets and cancels timers; one result per operation, in order.
    fn change_timers(
        &self,
        tenant: Tenant,
        changes: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<TimerResult>, CallError>> + Send {
        async move { self.timers(tenant, fallback::timer_ops(changes)?, request, deadline).await }
    }

    /// Registers a query of a stream processor.
    fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> impl Future<Output = Result<Registered, CallError>> + Send;

    /// Does all of a query's cycle or nothing.
    fn commit_query_cycle(
        &self,
        request: CycleCommit<'_>,
        deadline: Duration,
    ) -> impl Future<Output = Result<CycleAnswer, CallError>> + Send {
        fallback::commit_query_cycle(self, request, deadline)
    }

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

    /// The latest report of each live member, from memory only; empty for a single node.
    fn member_reports(&self) -> Vec<MemberReport> {
        Vec::new()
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

    /// This node's view of the link to another cluster, from memory only.
    fn link_status(&self) -> LinkStatus {
        LinkStatus::default()
    }

    /// The leader's view of the link, which has the lag. Any node can be asked.
    ///
    /// # Errors
    /// There is no leader within `limit`.
    fn leader_link_status(
        &self,
        _limit: Duration,
    ) -> impl Future<Output = Result<LinkStatus, LinkError>> + Send {
        async { Ok(self.link_status()) }
    }

    /// Makes a standby or demoted cluster accept writes. With a token it first waits, up to `limit`, for every entry of the
    /// demoted source. Any node can be asked, and the request can be repeated. It returns once the leader accepts writes and
    /// this node has applied the promotion.
    ///
    /// # Errors
    /// [`LinkError`].
    fn promote_cluster(
        &self,
        _token: Option<DemotionToken>,
        _limit: Duration,
    ) -> impl Future<Output = Result<(), LinkError>> + Send {
        async { Err(fallback::no_standby()) }
    }

    /// Makes the cluster refuse writes, for a switchover. Any node can be asked, and a repeat returns the same token.
    ///
    /// # Errors
    /// [`LinkError`]; `no_standby` if no standby is reading.
    fn demote_cluster(
        &self,
        _limit: Duration,
    ) -> impl Future<Output = Result<DemotionToken, LinkError>> + Send {
        async { Err(fallback::no_standby()) }
    }

    /// Fences or unfences the cluster, or removes a standby from its list. Any node can be asked.
    ///
    /// # Errors
    /// [`LinkError`].
    fn change_link(
        &self,
        _change: LinkChange,
        _limit: Duration,
    ) -> impl Future<Output = Result<(), LinkError>> + Send {
        async { Err(fallback::no_standby()) }
    }

    /// What to do with a write that got [`CallError::standby`], and has been held for `held` since.
    fn write_hold(&self, _held: Duration) -> WriteHold {
        WriteHold::Refuse
    }

    /// Whether a switchover demoted the cluster within the last `age`.
    fn was_demoted_within(&self, _age: Duration) -> bool {
        false
    }

    /// Makes a voter the leader. Call it on the current leader.
    ///
    /// # Errors
    /// [`MembersError`]; with the code `timeout` the transfer may still complete.
    fn transfer_leadership(
        &self,
        _to: u64,
        _limit: Duration,
    ) -> impl Future<Output = Result<(), MembersError>> + Send {
        async { Err(fallback::no_transfer()) }
    }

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
