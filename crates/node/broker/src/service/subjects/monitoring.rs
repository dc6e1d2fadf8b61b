//! The broker's [`Monitoring`].

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use queen_api::subjects::Monitoring;
use queen_api::{
    CallError, ClusterStats, ConsumerActivity, Demand, GroupDemand, GroupResults, JobReport,
    LagRequest, Limited, MemberReport, PartitionLag, QueueCounters, QueueTally, WorkQuery,
    WorkReport, WorkerReport, async_trait,
};
use queen_record::ids::Tenant;
use queen_views as views;

use crate::cluster;
use crate::service::{Broker, usage};

#[async_trait]
impl Monitoring for Broker {
    async fn consumer_activity(&self, tenant: Tenant) -> Result<ConsumerActivity, CallError> {
        self.shared
            .service
            .read(move |data| Ok(views::consumer_activity(&data.views, tenant)))
            .await
    }

    async fn workers(&self, query: WorkQuery) -> Result<WorkerReport, CallError> {
        self.list_workers(query).await
    }

    fn report_jobs(&self, report: JobReport) {
        self.shared.data.views.note_report(report);
    }

    async fn work(&self, query: WorkQuery) -> Result<WorkReport, CallError> {
        self.report_work(query).await
    }

    fn group_results(&self) -> Vec<(Tenant, String, String, GroupResults)> {
        self.all_group_results()
    }

    async fn explain_lag(
        &self,
        LagRequest { query, scope, .. }: LagRequest,
    ) -> Result<Limited<Vec<PartitionLag>>, CallError> {
        self.shared.renew_reached_limits(Some(query.tenant), query.queue.clone()).await?;
        let service = &self.shared.service;
        service.read(move |data| views::partition_lag(&data.views, &query, &scope)).await
    }

    async fn demand(
        &self,
        tenant: Tenant,
        queue: String,
        group: String,
    ) -> Result<Option<Demand>, CallError> {
        let service = &self.shared.service;
        service.read(move |data| views::demand(&data.views, tenant, &queue, &group)).await
    }

    async fn demands(&self) -> Result<Vec<GroupDemand>, CallError> {
        self.explained_demands().await
    }

    async fn usage(&self) -> Result<queen_api::usage::Usage, CallError> {
        let laggard = self.laggard();
        let shared = self.shared.clone();
        let schedulers = self.scheduler_bytes().await;
        self.shared.service.read(move |_| usage::of_node(&shared, laggard, schedulers)).await
    }

    fn queue_counters(&self) -> Vec<QueueCounters> {
        let _fatal = queen_api::panic::fatal();
        let state = self.shared.data.state.read();
        let of_traces: BTreeSet<_> =
            views::trace_queue::all(&state).map(|it| it.1.tenant).collect();
        let mut counters = self.shared.tallies.counters(&state);
        counters.retain(|queue| !of_traces.contains(&queue.tenant));
        counters
    }

    async fn queue_tallies(&self) -> Result<Vec<QueueTally>, CallError> {
        let tallies = self.shared.tallies.clone();
        self.shared
            .service
            .read(move |data| {
                let _fatal = queen_api::panic::fatal();
                Ok(tallies.all(&data.state.read()))
            })
            .await
    }

    fn is_storage_full(&self) -> bool {
        self.shared.node.is_full()
    }

    fn has_met_damage(&self) -> bool {
        self.shared.damage.has_reported.load(Ordering::Relaxed)
    }

    fn advises_shared_logs(&self) -> bool {
        self.shared.health.advises_shared_logs.load(Ordering::Relaxed)
    }

    fn cluster_stats(&self) -> Option<ClusterStats> {
        let _fatal = queen_api::panic::fatal();
        cluster::stats(&self.shared)
    }

    fn member_reports(&self) -> Vec<MemberReport> {
        let _fatal = queen_api::panic::fatal();
        cluster::reports(&self.shared)
    }
}
