//! The calls that change something.

use std::time::Duration;

use queen_model::RetryPolicy;
use queen_record::ids::{Micros, Tenant, Uuid};

#[allow(clippy::wildcard_imports, reason = "the methods name most types of the crate")]
use crate::*;

/// The broker, as a front end sees it: what changes something, beside the reads.
pub trait Api: Reads + ephemeral::EphemeralQueues + Switches {
    /// Where calls are served, waiting for a leader no longer than `limit`.
    fn place(&self, limit: Duration) -> impl Future<Output = Place> + Send;

    /// Why this member refuses every request that needs a leader, if it does: its disk is blocked, or it cannot reach the leader.
    fn cut_off(&self) -> Option<String>;

    /// The `host:port` of the leader's HTTP port, if another member leads. It is known also while this member is cut off.
    fn leader_address(&self) -> Option<String>;

    /// Reports a probe of [`Api::leader_address`] that has just ended. Lasting failures cut this member off.
    fn leader_probed(&self, address: &str, took: Duration, result: Result<(), String>);

    /// Waits until what is read from this node's state is no older than this call, whoever leads; whether that came to be
    /// within `limit`.
    fn may_read(&self, limit: Duration) -> impl Future<Output = bool> + Send;

    /// Takes room for a write of about this many bytes, before its body is read; kept until it is answered.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] when there was none for the whole hold.
    fn admit(
        &self,
        tenant: Tenant,
        bytes: usize,
    ) -> impl Future<Output = Result<Admission, CallError>> + Send;

    /// A backup of everything that was answered before; dropped, its pieces end it. One at a time.
    ///
    /// # Errors
    /// [`CallError::BackupRunning`]; [`CallError::Internal`] when it cannot be staged, which harms nothing.
    fn backup(&self) -> impl Future<Output = Result<Backup, CallError>> + Send;

    /// Records that a backup has just been verified.
    fn record_backup(&self, limit: Duration) -> impl Future<Output = Result<(), CallError>> + Send;

    /// The history ID, which is assigned if there is none.
    fn assign_history_id(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<Uuid, CallError>> + Send;

    /// Records how many backups of other histories a directory holds.
    fn record_foreign_backups(
        &self,
        found: ForeignBackups,
        limit: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send;

    /// Stores messages; one answer per item in input order.
    fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<PushAnswer>, CallError>> + Send;

    /// Like [`Api::push`] for Kafka batches, on the leader only. The items of each partition
    /// are one batch, which may exceed a nonzero `maxBacklog` while that backlog is empty. Returns
    /// one answer per partition, in the order of their first items.
    ///
    /// A batch that cannot fit beside the messages of its own transaction gets a `bad_request`.
    ///
    /// # Errors
    /// [`CallError::Refused`] if the transaction is not open.
    fn push_batches(
        &self,
        tenant: Tenant,
        batches: Pushes<'_>,
        action: BatchAction,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<BatchAnswer>, CallError>> + Send;

    /// Does all of a transaction or nothing.
    fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> impl Future<Output = Result<TransactionAnswer, CallError>> + Send;

    /// Takes messages.
    fn pop(&self, request: PopRequest)
    -> impl Future<Output = Result<PopAnswer, CallError>> + Send;

    /// Ends a lease from a pop or a stream claim whose response was not delivered. The delivery does not count as an attempt.
    /// It returns at once, and does nothing if the lease has ended or this node no longer leads.
    fn give_back(&self, lease: Uuid);

    /// Settles messages; one result per item in input order. If the request is sent again after a leader change, it gets the
    /// results of its first attempt.
    fn ack(
        &self,
        request: Acks,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<AckAnswer>, CallError>> + Send;

    /// The retry policy in effect for a queue, from memory only.
    fn retry_policy(&self, tenant: Tenant, queue: &str) -> Option<RetryPolicy>;

    /// Up to `limit` stuck partitions of one tenant, or of all.
    fn stuck_partitions(&self, tenant: Option<Tenant>, limit: usize) -> StuckPartitions;

    /// What is known about a group's next message in a partition, from memory only; `None` if the partition does not exist.
    fn cursor_status(&self, cursor: &CursorName) -> Option<CursorStatus>;

    /// The held partitions, from memory only.
    fn held_partitions(&self, query: &StopQuery) -> Vec<HeldGroup>;

    /// The pauses, from memory only.
    fn pauses(&self, query: &StopQuery) -> Vec<Pause>;

    /// Pauses or resumes deliveries; `None` if the queue does not exist.
    fn pause(
        &self,
        request: PauseChange,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<PauseChanged>, CallError>> + Send;

    /// Replaces the delivery limits of a scope, or removes them with `None`.
    fn set_limits(
        &self,
        scope: LimitScope,
        limits: Option<queen_model::DeliveryLimits>,
        deadline: Duration,
    ) -> impl Future<Output = Result<LimitsChanged, CallError>> + Send;

    /// Changes single fields of the delivery limits of a scope, atomically.
    fn patch_limits(
        &self,
        scope: LimitScope,
        patch: queen_model::LimitsPatch,
        deadline: Duration,
    ) -> impl Future<Output = Result<LimitsPatched, CallError>> + Send;

    /// The limits that apply to a scope, from memory only; `None` if the queue does not exist.
    fn limits(&self, scope: &LimitScope) -> Option<queen_model::DeliveryLimits>;

    /// The limits that have been set for a tenant or for one queue, from memory only.
    fn stored_limits(&self, tenant: Tenant, queue: Option<&str>) -> Limited<Vec<StoredLimits>>;

    /// Returns whether it created the group, or `None` if the queue does not exist.
    fn declare_group(
        &self,
        declaration: GroupDeclaration,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<bool>, CallError>> + Send;

    /// The tenants that have a quota, from memory only.
    fn tenants_with_quota(&self) -> Vec<Tenant>;

    /// Changes the filter of a group; returns whether that created the group.
    fn set_filter(
        &self,
        change: FilterChange,
        deadline: Duration,
    ) -> impl Future<Output = Result<bool, CallError>> + Send;

    /// The filter of a group, from memory only.
    fn group_filter(
        &self,
        tenant: Tenant,
        queue: &str,
        group: &str,
    ) -> Option<std::sync::Arc<Filter>>;

    /// The messages in the partitions that the filters of all groups exclude by name; `None` if no group has a filter.
    fn unread(
        &self,
        tenant: Tenant,
        queue: String,
    ) -> impl Future<Output = Result<Option<u64>, CallError>> + Send;

    /// [`Api::unread`] of each queue that has a filtered group.
    fn unread_by_queue(
        &self,
        tenant: Tenant,
    ) -> impl Future<Output = Result<std::collections::BTreeMap<String, u64>, CallError>> + Send;

    /// Whether the filters of all groups exclude each of these partitions by name. Empty if none is excluded.
    fn excluded_partitions(&self, tenant: Tenant, queue: &str, partitions: &[&str]) -> Vec<bool>;

    /// When a key expires, if it still has this version.
    fn kv_expiry(&self, tenant: Tenant, namespace: &str, key: &str, version: u64)
    -> Option<Micros>;

    /// The demand of one group; `None` if the queue does not exist.
    fn demand(
        &self,
        tenant: Tenant,
        queue: String,
        group: String,
    ) -> impl Future<Output = Result<Option<Demand>, CallError>> + Send;

    /// What this node's disk and memory hold, for all tenants.
    fn usage(&self) -> impl Future<Output = Result<usage::Usage, CallError>> + Send;

    /// The queues of all tenants whose expiry is suspended after a restore, from memory only.
    fn suspended_expiry(&self) -> Vec<(Tenant, String)>;

    /// Ends the suspension for one queue, or for all of a tenant's. Returns the queues that had one.
    fn resume_expiry(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<String>, CallError>> + Send;

    /// The demand of every group of all tenants.
    fn demands(&self) -> impl Future<Output = Result<Vec<GroupDemand>, CallError>> + Send;

    /// Retries or dead-letters the message that blocks a partition.
    fn unblock(
        &self,
        request: Unblock,
        deadline: Duration,
    ) -> impl Future<Output = Result<Unblocked, CallError>> + Send;

    /// Ends a group's holds and waits for retries in the selected partitions, and the delays of
    /// their keys. `None` if the queue or the group does not exist.
    fn retry_in(
        &self,
        selection: Selection,
        group: String,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<Retried>, CallError>> + Send;

    /// Removes the messages below an offset, or all, from each named partition. Returns the new log starts; `None` where the
    /// offset is beyond the end. A partition that does not exist is empty.
    fn delete_records(
        &self,
        tenant: Tenant,
        queue: String,
        ends: Vec<(String, Option<u64>)>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<Option<u64>>, CallError>> + Send;

    /// The offset below which every group that reads a partition has consumed it, from memory only. It is at least the log
    /// start, and no more if no group reads the partition.
    fn consumed_end(&self, tenant: Tenant, queue: &str, partition: &str) -> u64;

    /// Cancels a message; `None` if the partition retains none with that transactionId.
    fn cancel(
        &self,
        request: CancelRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<Cancelled>, CallError>> + Send;

    /// Purges partitions; `None` if the queue does not exist. It takes many entries, each with this deadline.
    fn purge(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<Purged>, CallError>> + Send;

    /// Begins an erasure, or only counts. It waits for up to half of the deadline until the partitions are removed.
    fn erase(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<ErasureStatus, CallError>> + Send;

    /// An erasure of a tenant, from memory only. Only the leader knows what it waits for.
    fn erasure(&self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus>;

    /// A page of an export; `None` if the queue does not exist.
    fn export(
        &self,
        request: ExportRequest,
    ) -> impl Future<Output = Result<Option<ExportPage>, CallError>> + Send;

    /// Begins an import, or finds how far it has come.
    fn begin_import(
        &self,
        request: ImportStart,
        deadline: Duration,
    ) -> impl Future<Output = Result<Imported, CallError>> + Send;

    /// Stores a batch if the import is at its first position.
    fn import(
        &self,
        batch: ImportBatch,
        deadline: Duration,
    ) -> impl Future<Output = Result<Imported, CallError>> + Send;

    /// Replaces the quota of a tenant. One without limits removes it.
    fn set_quota(
        &self,
        tenant: Tenant,
        quota: queen_model::Quota,
        deadline: Duration,
    ) -> impl Future<Output = Result<(), CallError>> + Send;

    /// The quota of a tenant, from memory only.
    fn quota(&self, tenant: Tenant) -> QuotaUse;

    /// Moves the expiry of the live partition leases of an ID, and reports cancelled messages.
    fn renew_lease(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> impl Future<Output = Result<Renewed, CallError>> + Send;

    /// Ends a lease without counting its delivery; returns how many partitions it had.
    fn release_lease(
        &self,
        request: LeaseRelease,
        deadline: Duration,
    ) -> impl Future<Output = Result<u32, CallError>> + Send;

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
    ) -> impl Future<Output = Result<Configured, CallError>> + Send;

    /// Sends a request to the leader's Kafka listener, and returns its response.
    fn forward_kafka(
        &self,
        request: Vec<u8>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, CallError>> + Send;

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
    ) -> impl Future<Output = Result<Option<Replay>, CallError>> + Send;

    /// Replays the dead letters that match a filter, oldest first in each partition.
    fn replay_dead_letters(
        &self,
        request: BulkReplayRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<BulkReplayed, CallError>> + Send;

    /// Deletes the dead letters that [`Reads::list_dead_letters`] lists for one queue; those of
    /// all pages if the limit is `usize::MAX`.
    fn delete_dead_letters(
        &self,
        request: DeadLetterRequest,
        deadline: Duration,
    ) -> impl Future<Output = Result<u64, CallError>> + Send;

    /// Leases partitions that a query has read to the end; `None` if the query does not exist.
    fn claim_quiet(
        &self,
        request: QuietClaim,
        deadline: Duration,
    ) -> impl Future<Output = Result<Option<QuietClaimed>, CallError>> + Send;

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
    ) -> impl Future<Output = Result<Vec<TimerResult>, CallError>> + Send;

    /// Registers a query of a stream processor.
    fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> impl Future<Output = Result<Registered, CallError>> + Send;

    /// Does all of a query's cycle or nothing.
    fn commit_cycle(
        &self,
        request: CycleCommit<'_>,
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
    fn memory_pressure(&self) -> MemoryPressure;

    /// What the node knows of its cluster, from memory only; `None` for a node alone.
    fn members(&self) -> Option<Members>;

    /// Replication and network statistics, from memory only; `None` for a single node.
    fn cluster_stats(&self) -> Option<ClusterStats>;

    /// The latest report of each live member, from memory only; empty for a single node.
    fn member_reports(&self) -> Vec<MemberReport>;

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
    fn link_status(&self) -> LinkStatus;

    /// The leader's view of the link, which has the lag. Any node can be asked.
    ///
    /// # Errors
    /// There is no leader within `limit`.
    fn leader_link_status(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<LinkStatus, LinkError>> + Send;

    /// Makes a standby or demoted cluster accept writes. With a token it first waits, up to `limit`, for every entry of the
    /// demoted source. Any node can be asked, and the request can be repeated. It returns once the leader accepts writes and
    /// this node has applied the promotion.
    ///
    /// # Errors
    /// [`LinkError`].
    fn promote_cluster(
        &self,
        token: Option<DemotionToken>,
        limit: Duration,
    ) -> impl Future<Output = Result<(), LinkError>> + Send;

    /// Makes the cluster refuse writes, for a switchover. Any node can be asked, and a repeat returns the same token.
    ///
    /// # Errors
    /// [`LinkError`]; `no_standby` if no standby is reading.
    fn demote_cluster(
        &self,
        limit: Duration,
    ) -> impl Future<Output = Result<DemotionToken, LinkError>> + Send;

    /// Fences or unfences the cluster, or removes a standby from its list. Any node can be asked.
    ///
    /// # Errors
    /// [`LinkError`].
    fn change_link(
        &self,
        change: LinkChange,
        limit: Duration,
    ) -> impl Future<Output = Result<(), LinkError>> + Send;

    /// What to do with a write that got [`CallError::standby`], and has been held for `held` since.
    fn write_hold(&self, held: Duration) -> WriteHold;

    /// Whether a switchover demoted the cluster within the last `age`.
    fn was_demoted_within(&self, age: Duration) -> bool;

    /// Makes a voter the leader. Call it on the current leader.
    ///
    /// # Errors
    /// [`MembersError`]; with the code `timeout` the transfer may still complete.
    fn transfer_leadership(
        &self,
        to: u64,
        limit: Duration,
    ) -> impl Future<Output = Result<(), MembersError>> + Send;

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
