//! Tells the views what only the core thread knows about a wait: which limits are reached.

use std::collections::BTreeMap;
use std::time::Duration;

use queen_api::{CallError, GroupDemand, JobMatch};
use queen_cycle::Command;
use queen_planner::consume::{LimitScan, WorkerUsage};
use queen_record::ids::Tenant;

use super::Broker;
use crate::shared::Shared;

const DEADLINE: Duration = Duration::from_secs(5);
/// A scrape must not lose its series to a busy core thread.
const METRICS_DEADLINE: Duration = Duration::from_millis(200);

impl Broker {
    /// Sets the number of Raft groups that share this node's memory.
    pub fn set_raft_groups(&self, count: usize) {
        self.shared.defaults.lock().raft_groups = count;
    }

    /// The demand of every group.
    pub(super) async fn explained_demands(&self) -> Result<Vec<GroupDemand>, CallError> {
        // It has its own task, so that a scan of very many keys still serves the next scrape.
        let shared = self.shared.clone();
        let scan = tokio::spawn(async move {
            if let Err(error) = shared.renew_reached_limits(None, None).await {
                tracing::debug!("cannot tell which limits are reached: {error}");
            }
        });
        if let Ok(Err(error)) = tokio::time::timeout(METRICS_DEADLINE, scan).await {
            return Err(CallError::Internal(error.to_string()));
        }
        self.shared.service.read(|data| queen_views::demands(&data.views)).await
    }
}

impl Shared {
    /// Call it before a read that explains waits. After a failure, no limit excuses any wait.
    pub(super) async fn renew_reached_limits(
        &self,
        tenant: Option<Tenant>,
        queue: Option<String>,
    ) -> Result<(), CallError> {
        self.scan_limits(tenant, queue, false).await.map(drop)
    }

    /// The same. With `wants_usage`, it also returns how much each key uses the workers.
    pub(super) async fn scan_limits(
        &self,
        tenant: Option<Tenant>,
        queue: Option<String>,
        wants_usage: bool,
    ) -> Result<Vec<WorkerUsage>, CallError> {
        let service = &self.service;
        let selected = queue.clone();
        let mut scan = service
            .read(move |data| Ok(data.views.limit_scan(tenant, selected.as_deref())))
            .await?;
        scan.usage = wants_usage.then(Vec::new);
        let result = self.finish_scan(&mut scan).await;
        service
            .read(move |data| {
                data.views.set_reached_limits(tenant, queue.as_deref(), scan.found);
                result.map(|()| scan.usage.unwrap_or_default())
            })
            .await
    }

    /// Renews the limits of the keys that these jobs wait in, at a cost that does not grow with the
    /// other keys. Returns whether anything has changed.
    pub(super) async fn renew_limits_of(
        &self,
        tenant: Tenant,
        jobs: &[JobMatch],
    ) -> Result<bool, CallError> {
        let mut by_queue = BTreeMap::<String, Vec<String>>::new();
        for job in jobs.iter().filter(|job| !job.groups.is_empty()) {
            by_queue.entry(job.queue.clone()).or_default().push(job.partition.clone());
        }
        let (service, mut has_changed) = (&self.service, false);
        for (queue, partitions) in by_queue {
            let name = queue.clone();
            let scan =
                service.read(move |data| Ok(data.views.limit_scan(Some(tenant), Some(&queue))));
            let mut scan = scan.await?;
            scan.partitions = Some(partitions);
            self.finish_scan(&mut scan).await?;
            let update = service
                .read(move |data| Ok(data.views.update_reached_limits(tenant, &name, scan.found)));
            has_changed |= update.await?;
        }
        Ok(has_changed)
    }

    /// After a failure, the scan has no results.
    async fn finish_scan(&self, scan: &mut LimitScan) -> Result<(), CallError> {
        // A standby grants no leases, so no limit applies there.
        while !scan.groups.is_empty() && !self.node.lifecycle.is_standby() {
            let step = std::mem::take(scan);
            match self.service.call(DEADLINE, |reply| Command::ScanLimits(step, reply)).await {
                Ok(next) => *scan = next,
                Err(error) if error.is_standby() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
