//! The front door: turns calls into commands, waits for their answers, decodes what was granted.

mod delete_records;
mod ephemeral;
mod erasures;
mod flags;
mod health;
mod limits;
mod link;
mod options;
mod pops;
mod reads;
mod retries;
mod storage_failure;
mod tenants;
mod usage;
mod work;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::{
    AckAnswer, Acks, Admission, Api, Backup, CallError, ClusterStats, Compared, Configured,
    CursorName, CursorStatus, CycleAnswer, CycleCommit, DemotionToken, GroupDeleted, Health,
    HeldGroup, KvOp, KvOutcome, LeaseExtension, LeaseRelease, LetterSelect, LinkChange, LinkError,
    LinkStatus, Members, MembersChange, MembersError, Pause, PauseChange, PauseChanged, Place,
    PopAnswer, PopRequest, PushAnswer, Pushes, QueueChange, Registered, Registration, Replay,
    ReplayRequest, RequestId, Seek, StopQuery, TimerChange, TimerResult, Trace, Transaction,
    TransactionAnswer, Unblock, Unblocked, WriteHold,
};
use queen_api::{
    CancelRequest, Cancelled, ErasureStatus, PurgeRequest, Purged, Renewed, Selection,
};
use queen_api::{ExportPage, ExportRequest, ImportBatch, ImportStart, Imported, QuotaUse};
use queen_cycle::{Command, DeleteGroupCommand, ResubscribeCommand};
use queen_model::{Quota, RetryPolicy};
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_service::Node;

use crate::backup;
use crate::cluster;
use crate::shared::Shared;
pub use options::BrokerOptions;

/// The broker's [`Api`].
pub struct Broker {
    shared: Arc<Shared>,
    tokens: AtomicU64,
}

impl Broker {
    /// Passes the requests of [`Api::forward_kafka`] to this node's listener. Only the first call counts.
    pub fn set_kafka_listener(&self, listener: crate::kafka_relay::Listener) {
        self.shared.node.lifecycle.kafka.get_or_init(|| listener);
    }

    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, tokens: AtomicU64::new(1) }
    }
}

impl Api for Broker {
    async fn place(&self, limit: Duration) -> Place {
        self.shared.node.find_leader(limit).await
    }

    fn cut_off(&self) -> Option<String> {
        Some(self.shared.node.lifecycle.cluster.get()?.cut_off()?.to_string())
    }

    fn leader_address(&self) -> Option<String> {
        Some(self.shared.node.lifecycle.cluster.get()?.leader()?.http)
    }

    fn leader_probed(&self, address: &str, took: Duration, result: Result<(), String>) {
        if let Some(cluster) = self.shared.node.lifecycle.cluster.get() {
            cluster.leader_probed(address, took, result);
        }
    }

    async fn admit(&self, tenant: Tenant, bytes: usize) -> Result<Admission, CallError> {
        fatal_future(pin!(self.shared.service.admit(tenant, bytes))).await
    }

    async fn backup(&self) -> Result<Backup, CallError> {
        fatal_future(pin!(backup::take(&self.shared.backups))).await
    }

    async fn assign_history_id(&self, deadline: Duration) -> Result<Uuid, CallError> {
        self.shared.service.assign_history_id(deadline).await
    }

    async fn record_foreign_backups(
        &self,
        found: queen_api::ForeignBackups,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.record_foreign_backups(found, deadline).await
    }

    async fn record_backup(&self, deadline: Duration) -> Result<(), CallError> {
        self.shared.service.record_backup(deadline).await
    }

    fn push(
        &self,
        tenant: Tenant,
        batch: Pushes<'_>,
        request: RequestId,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<PushAnswer>, CallError>> + Send {
        self.shared.service.push(tenant, batch, request, deadline)
    }

    async fn push_batches(
        &self,
        tenant: Tenant,
        batches: Pushes<'_>,
        action: queen_api::BatchAction,
        deadline: Duration,
    ) -> Result<Vec<queen_api::BatchAnswer>, CallError> {
        self.shared.service.push_kafka_batches(tenant, batches, action, deadline).await
    }

    async fn transaction(
        &self,
        request: Transaction<'_>,
        deadline: Duration,
    ) -> Result<TransactionAnswer, CallError> {
        self.shared.service.transaction(request, deadline).await
    }

    fn pop(
        &self,
        request: PopRequest,
    ) -> impl Future<Output = Result<PopAnswer, CallError>> + Send {
        self.pop_guarded(request)
    }

    fn give_back(&self, lease: Uuid) {
        pops::give_back(&self.shared, lease);
    }

    async fn ack(&self, mut acks: Acks, deadline: Duration) -> Result<Vec<AckAnswer>, CallError> {
        acks.request = acks.request.and_then(|request| self.shared.service.shared_request(request));
        self.shared.service.throttle_failures(&acks.items, |item| item.status).await;
        let results = self.shared.service.call(deadline, |reply| Command::Ack(acks, reply)).await?;
        Ok(results.into_iter().map(|result| AckAnswer { result }).collect())
    }

    async fn kv(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, CallError> {
        if !ops.iter().any(KvOp::is_write) {
            self.shared.node.read_barrier(deadline).await?;
            if self.shared.node.lifecycle.is_standby() {
                return Box::pin(self.read_keys(tenant, ops)).await;
            }
        }
        self.shared.service.kv(tenant, ops, request, deadline).await
    }

    async fn change_timers(
        &self,
        tenant: Tenant,
        ops: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, CallError> {
        self.shared.service.change_timers(tenant, ops, request, deadline).await
    }

    async fn register(
        &self,
        tenant: Tenant,
        registration: Registration,
        deadline: Duration,
    ) -> Result<Registered, CallError> {
        self.shared.service.register_query(tenant, registration, deadline).await
    }

    async fn commit_cycle(
        &self,
        request: CycleCommit<'_>,
        deadline: Duration,
    ) -> Result<CycleAnswer, CallError> {
        let CycleCommit { tenant, pushes, request: id, .. } = request;
        let cycle = (request.cycle, request.flush_group, request.flush_read_at);
        self.shared.service.commit_cycle(tenant, cycle, pushes, id, deadline).await
    }

    async fn trace(
        &self,
        trace: Trace,
        request: RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.keep_trace(trace, request, deadline).await
    }

    async fn renew_lease(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> Result<Renewed, CallError> {
        self.renew_noted(request, deadline).await
    }

    async fn cancel(
        &self,
        request: CancelRequest,
        deadline: Duration,
    ) -> Result<Option<Cancelled>, CallError> {
        self.shared.service.cancel(request, deadline).await
    }

    async fn purge(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<Option<Purged>, CallError> {
        self.shared.service.purge(request, deadline).await
    }

    async fn erase(
        &self,
        request: PurgeRequest,
        deadline: Duration,
    ) -> Result<ErasureStatus, CallError> {
        self.begin_erasure(request, deadline).await
    }

    fn erasure(&self, tenant: Tenant, id: Uuid) -> Option<ErasureStatus> {
        self.erasure_status(tenant, id)
    }

    async fn export(
        &self,
        ExportRequest { selection, cursor, .. }: ExportRequest,
    ) -> Result<Option<ExportPage>, CallError> {
        let id = self.shared.service.new_id();
        let service = &self.shared.service;
        service
            .read(move |data| {
                let source = queen_views::ExportSource::Node;
                queen_views::export(&data.views, source, &selection, id, cursor.as_deref())
            })
            .await
    }

    async fn begin_import(
        &self,
        request: ImportStart,
        deadline: Duration,
    ) -> Result<Imported, CallError> {
        self.shared.service.begin_import(request, deadline).await
    }

    async fn import(&self, batch: ImportBatch, deadline: Duration) -> Result<Imported, CallError> {
        self.shared.service.import(batch, deadline).await
    }

    async fn set_quota(
        &self,
        tenant: Tenant,
        quota: Quota,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.shared.service.set_quota(tenant, quota, deadline).await
    }

    fn quota(&self, tenant: Tenant) -> QuotaUse {
        let state = self.shared.data.state.read();
        let quota = state.quota(tenant).unwrap_or_default();
        let (bytes, partitions) = state.quota_use(tenant);
        QuotaUse { quota, bytes, partitions }
    }

    async fn release_lease(
        &self,
        request: LeaseRelease,
        deadline: Duration,
    ) -> Result<u32, CallError> {
        self.shared.service.call(deadline, |reply| Command::ReleaseLease(request, reply)).await
    }

    async fn pause(
        &self,
        request: PauseChange,
        deadline: Duration,
    ) -> Result<Option<PauseChanged>, CallError> {
        self.shared.service.call(deadline, |reply| Command::Pause(request, reply)).await
    }

    async fn set_limits(
        &self,
        scope: queen_api::LimitScope,
        limits: Option<queen_model::DeliveryLimits>,
        deadline: Duration,
    ) -> Result<queen_api::LimitsChanged, CallError> {
        let service = &self.shared.service;
        service.call(deadline, |reply| Command::SetLimits(scope, limits.map(Box::new), reply)).await
    }

    async fn patch_limits(
        &self,
        scope: queen_api::LimitScope,
        patch: queen_model::LimitsPatch,
        deadline: Duration,
    ) -> Result<queen_api::LimitsPatched, CallError> {
        let command = |reply| Command::PatchLimits(scope, patch.into(), reply);
        Ok(self.shared.service.call(deadline, command).await?.decode())
    }

    async fn declare_group(
        &self,
        declaration: queen_api::GroupDeclaration,
        deadline: Duration,
    ) -> Result<Option<bool>, CallError> {
        let service = &self.shared.service;
        service.call(deadline, |reply| Command::DeclareGroup(declaration.into(), reply)).await
    }

    fn tenants_with_quota(&self) -> Vec<Tenant> {
        self.shared.data.state.read().tenants_with_quota().collect()
    }

    async fn set_filter(
        &self,
        change: queen_api::FilterChange,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        self.shared.service.call(deadline, |reply| Command::SetFilter(change.into(), reply)).await
    }

    fn group_filter(
        &self,
        tenant: Tenant,
        queue: &str,
        group: &str,
    ) -> Option<Arc<queen_api::Filter>> {
        queen_views::group_filter(&self.shared.data.state.read(), tenant, queue, group)
    }

    async fn unread(&self, tenant: Tenant, queue: String) -> Result<Option<u64>, CallError> {
        if !self.shared.data.state.read().has_filters() {
            return Ok(None);
        }
        let service = &self.shared.service;
        service.read(move |data| Ok(queen_views::unread(&data.views, tenant, &queue))).await
    }

    fn limits(&self, scope: &queen_api::LimitScope) -> Option<queen_model::DeliveryLimits> {
        queen_views::limits(&self.shared.data.state.read(), scope)
    }

    fn stored_limits(
        &self,
        tenant: Tenant,
        queue: Option<&str>,
    ) -> queen_api::Limited<Vec<queen_api::StoredLimits>> {
        queen_views::stored_limits(&self.shared.data.state.read(), tenant, queue)
    }

    async fn unread_by_queue(
        &self,
        tenant: Tenant,
    ) -> Result<std::collections::BTreeMap<String, u64>, CallError> {
        if !self.shared.data.state.read().has_filters() {
            return Ok(std::collections::BTreeMap::new());
        }
        let service = &self.shared.service;
        service.read(move |data| Ok(queen_views::unread_by_queue(&data.views, tenant))).await
    }

    fn excluded_partitions(&self, tenant: Tenant, queue: &str, partitions: &[&str]) -> Vec<bool> {
        queen_views::excluded_partitions(&self.shared.data.state.read(), tenant, queue, partitions)
    }

    fn kv_expiry(
        &self,
        tenant: Tenant,
        namespace: &str,
        key: &str,
        version: u64,
    ) -> Option<Micros> {
        let state = self.shared.data.state.read();
        state.kv(tenant, namespace, key).filter(|row| row.version() == version)?.expires()
    }

    async fn demand(
        &self,
        tenant: Tenant,
        queue: String,
        group: String,
    ) -> Result<Option<queen_api::Demand>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| queen_views::demand(&data.views, tenant, &queue, &group)).await
    }

    async fn usage(&self) -> Result<queen_api::usage::Usage, CallError> {
        let laggard = self.laggard();
        let shared = self.shared.clone();
        let schedulers = self.scheduler_bytes().await;
        self.shared.service.read(move |_| usage::of_node(&shared, laggard, schedulers)).await
    }

    fn suspended_expiry(&self) -> Vec<(Tenant, String)> {
        let state = self.shared.data.state.read();
        state.suspended_queues().map(|queue| (queue.tenant, queue.name.to_string())).collect()
    }

    async fn resume_expiry(
        &self,
        tenant: Tenant,
        queue: Option<String>,
        deadline: Duration,
    ) -> Result<Vec<String>, CallError> {
        self.end_suspensions(tenant, queue, deadline).await
    }

    async fn demands(&self) -> Result<Vec<queen_api::GroupDemand>, CallError> {
        self.explained_demands().await
    }

    async fn unblock(&self, request: Unblock, deadline: Duration) -> Result<Unblocked, CallError> {
        self.shared.service.call(deadline, |reply| Command::Unblock(request, reply)).await
    }

    async fn retry_in(
        &self,
        selection: Selection,
        group: String,
        deadline: Duration,
    ) -> Result<Option<queen_api::Retried>, CallError> {
        self.shared.service.retry_in(selection, group, deadline).await
    }

    async fn delete_records(
        &self,
        tenant: Tenant,
        queue: String,
        ends: Vec<(String, Option<u64>)>,
        deadline: Duration,
    ) -> Result<Vec<Option<u64>>, CallError> {
        self.shared.service.delete_records((tenant, &queue), &ends, deadline).await
    }

    fn consumed_end(&self, tenant: Tenant, queue: &str, partition: &str) -> u64 {
        delete_records::consumed_end(&self.shared.data.state.read(), (tenant, queue), partition)
            .unwrap_or(0)
    }

    fn cursor_status(&self, cursor: &CursorName) -> Option<CursorStatus> {
        let mut status = queen_views::cursor_status(&self.shared.data.views, cursor)?;
        status.is_allowance_used = self.shared.node.is_allowance_used();
        Some(status)
    }

    fn held_partitions(&self, query: &StopQuery) -> Vec<HeldGroup> {
        queen_views::held_partitions(&self.shared.data.views, query)
    }

    fn pauses(&self, query: &StopQuery) -> Vec<Pause> {
        queen_views::pauses(&self.shared.data.state.read(), query)
    }

    fn retry_policy(&self, tenant: Tenant, queue: &str) -> Option<RetryPolicy> {
        self.policy_of(tenant, queue)
    }

    fn stuck_partitions(&self, tenant: Option<Tenant>, limit: usize) -> queen_api::StuckPartitions {
        self.list_stuck(tenant, limit)
    }

    async fn configure_queue(
        &self,
        request: QueueChange,
        deadline: Duration,
    ) -> Result<Configured, CallError> {
        self.shared.service.configure_queue(request, deadline).await
    }

    async fn forward_kafka(
        &self,
        request: Vec<u8>,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        crate::kafka_relay::forward(&self.shared, &request, deadline).await
    }

    async fn delete_queue(
        &self,
        tenant: Tenant,
        queue: String,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        self.shared.service.delete_queue(tenant, queue, deadline).await
    }

    async fn delete_group(
        &self,
        tenant: Tenant,
        group: String,
        queue: Option<String>,
        metadata: bool,
        deadline: Duration,
    ) -> Result<GroupDeleted, CallError> {
        let service = &self.shared.service;
        service
            .call(deadline, |reply| {
                let command = DeleteGroupCommand { tenant, group, queue, metadata, reply };
                Command::DeleteGroup(command)
            })
            .await
    }

    async fn replay_letter(
        &self,
        request: ReplayRequest,
        deadline: Duration,
    ) -> Result<Option<Replay>, CallError> {
        let apply_preset =
            |request: &mut ReplayRequest, origin: &_| request.apply_preset(self, origin);
        self.shared.service.replay_one(request, apply_preset, deadline).await
    }

    async fn replay_dead_letters(
        &self,
        request: queen_api::BulkReplayRequest,
        deadline: Duration,
    ) -> Result<queen_api::BulkReplayed, CallError> {
        self.shared.service.replay_in_bulk(request.replay, request.scope, deadline).await
    }

    async fn delete_dead_letters(
        &self,
        request: queen_api::DeadLetterRequest,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        self.shared.service.remove_requested(request, deadline).await
    }

    async fn claim_quiet(
        &self,
        request: queen_api::QuietClaim,
        deadline: Duration,
    ) -> Result<Option<queen_api::QuietClaimed>, CallError> {
        self.claim_guarded(request, deadline).await
    }

    async fn delete_letters(
        &self,
        tenant: Tenant,
        select: LetterSelect,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        self.shared.service.remove_letters(tenant, select, deadline).await
    }

    async fn resubscribe(
        &self,
        tenant: Tenant,
        group: String,
        time: Micros,
        deadline: Duration,
    ) -> Result<u64, CallError> {
        let service = &self.shared.service;
        service
            .call(deadline, |reply| {
                Command::Resubscribe(ResubscribeCommand { tenant, group, time, reply })
            })
            .await
    }

    async fn seek(&self, seek: Seek, deadline: Duration) -> Result<Option<u64>, CallError> {
        self.shared.service.seek(seek, deadline).await
    }

    fn memory_pressure(&self) -> queen_api::MemoryPressure {
        self.shared.node.memory.pressure()
    }

    fn health(&self) -> Health {
        self.own_health()
    }

    fn link_status(&self) -> LinkStatus {
        self.own_link_status()
    }

    async fn leader_link_status(&self, limit: Duration) -> Result<LinkStatus, LinkError> {
        let Ok(standby) = self.standby() else { return Ok(self.link_status()) };
        fatal_future(pin!(standby.leader_status(limit))).await
    }

    async fn promote_cluster(
        &self,
        token: Option<DemotionToken>,
        limit: Duration,
    ) -> Result<(), LinkError> {
        fatal_future(pin!(self.standby()?.promote(token, limit))).await
    }

    async fn demote_cluster(&self, limit: Duration) -> Result<DemotionToken, LinkError> {
        let standby = self.standby().map_err(|error| LinkError::new("no_standby", error.text))?;
        fatal_future(pin!(standby.demote(limit))).await
    }

    async fn change_link(&self, change: LinkChange, limit: Duration) -> Result<(), LinkError> {
        fatal_future(pin!(self.standby()?.change_link(change, limit))).await
    }

    fn write_hold(&self, held: Duration) -> WriteHold {
        self.hold_write(held)
    }

    fn was_demoted_within(&self, age: Duration) -> bool {
        self.standby().is_ok_and(|standby| standby.was_demoted_within(age))
    }

    fn members(&self) -> Option<Members> {
        let _fatal = queen_api::panic::fatal();
        cluster::members(&self.shared)
    }

    fn member_reports(&self) -> Vec<queen_api::MemberReport> {
        let _fatal = queen_api::panic::fatal();
        cluster::reports(&self.shared)
    }

    fn cluster_stats(&self) -> Option<ClusterStats> {
        let _fatal = queen_api::panic::fatal();
        cluster::stats(&self.shared)
    }

    async fn may_read(&self, limit: Duration) -> bool {
        self.shared.node.read_barrier(limit).await.is_ok()
    }

    async fn compare_members(&self, limit: Duration) -> Result<Compared, MembersError> {
        fatal_future(pin!(cluster::compare_members(&self.shared, limit))).await
    }

    async fn transfer_leadership(&self, to: u64, limit: Duration) -> Result<(), MembersError> {
        fatal_future(pin!(cluster::transfer_leadership(&self.shared, to, limit))).await
    }

    async fn change_members(
        &self,
        change: MembersChange,
        limit: Duration,
    ) -> Result<(), MembersError> {
        fatal_future(pin!(cluster::change_members(&self.shared, change, limit))).await
    }
}
