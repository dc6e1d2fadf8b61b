//! The reads of workers and of their results. Only the core thread has an index of the leases.

use std::time::Duration;

use queen_api::{
    CallError, GroupResults, LeaseExtension, LeasedPartitions, Renewed, ResultLog, WorkQuery,
    WorkReport, WorkerReport,
};
use queen_cycle::Command;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_views::RefusedPushes;

use super::Broker;

const DEADLINE: Duration = Duration::from_secs(5);

impl Broker {
    /// A renewal is the only contact of a worker whose slots are all busy.
    pub(super) async fn renew_noted(
        &self,
        request: LeaseExtension,
        deadline: Duration,
    ) -> Result<Renewed, CallError> {
        let lease = Uuid::parse(&request.lease);
        let renewed =
            self.shared.service.call(deadline, |reply| Command::RenewLease(request, reply)).await?;
        if let Some(lease) = lease.filter(|_| renewed.extended.renewed > 0) {
            self.shared.data.views.note_renewal(lease);
        }
        Ok(renewed)
    }

    async fn leased(&self, tenant: Option<Tenant>) -> Result<LeasedPartitions, CallError> {
        // A standby grants no leases.
        if self.shared.node.lifecycle.is_standby() {
            return Ok(LeasedPartitions::new());
        }
        match self.shared.service.call(DEADLINE, |reply| Command::ListLeases(tenant, reply)).await {
            Err(error) if error.is_standby() => Ok(LeasedPartitions::new()),
            leased => leased,
        }
    }

    pub(super) async fn list_workers(&self, query: WorkQuery) -> Result<WorkerReport, CallError> {
        let leased = self.leased(query.tenant).await?;
        let service = &self.shared.service;
        service.read(move |data| Ok(queen_views::workers(&data.views, &query, leased))).await
    }

    pub(super) async fn report_work(&self, query: WorkQuery) -> Result<WorkReport, CallError> {
        // A scrape, which selects all tenants, has just renewed the limits.
        let mut refused = RefusedPushes::default();
        if let Some(tenant) = query.tenant {
            self.shared.renew_reached_limits(query.tenant, query.queue.clone()).await?;
            refused = self.refused_pushes(tenant);
        }
        let leased = self.leased(query.tenant).await?;
        let service = &self.shared.service;
        service.read(move |data| queen_views::work(&data.views, &query, leased, &refused)).await
    }

    pub(super) fn refused_pushes(&self, tenant: Tenant) -> RefusedPushes {
        RefusedPushes {
            partitions: self.shared.tallies.full_partitions(tenant),
            queues: self.shared.tallies.full_queues(tenant),
        }
    }

    /// Only the totals are meaningful.
    pub(super) fn all_group_results(&self) -> Vec<(Tenant, String, String, GroupResults)> {
        let _fatal = queen_api::panic::fatal();
        let state = self.shared.data.state.read();
        let groups = state
            .catalog()
            .all_queues()
            .flat_map(|queue| queue.groups().map(move |it| (queue, it)));
        let rows = groups.map(|(queue, group)| {
            let results = self.shared.tallies.of_group(queue.number, &group.name, Micros(0));
            (queue.tenant, queue.name.to_string(), group.name.to_string(), results)
        });
        rows.collect()
    }
}
