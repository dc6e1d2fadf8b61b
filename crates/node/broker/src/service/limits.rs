//! Tells the views what only the core thread knows about a wait: which limits are reached.

use std::time::Duration;

use queen_api::{CallError, GroupDemand};
use queen_cycle::Command;
use queen_planner::consume::WorkerUsage;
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
        let mut result = Ok(());
        // A standby grants no leases, so no limit applies there.
        while !scan.groups.is_empty() && !self.node.lifecycle.is_standby() {
            let step = std::mem::take(&mut scan);
            match service.call(DEADLINE, |reply| Command::ScanLimits(step, reply)).await {
                Ok(next) => scan = next,
                Err(error) if error.is_standby() => {}
                Err(error) => result = Err(error),
            }
        }
        service
            .read(move |data| {
                data.views.set_reached_limits(tenant, queue.as_deref(), scan.found);
                result.map(|()| scan.usage.unwrap_or_default())
            })
            .await
    }
}
