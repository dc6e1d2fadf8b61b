//! Adds to the reasons for a lag what only the core thread knows: which limit keeps a partition back.

use std::time::Duration;

use queen_api::{
    CallError, CallErrorKind, CursorName, GroupDemand, INTERNAL_TENANT, LagReason, PartitionLag,
    Throttle,
};
use queen_cycle::Command;
use queen_record::ids::Tenant;
use queen_state::{KEY_DELAYS_NAMESPACE, LIMITS_NAMESPACE};

use super::Broker;

const DEADLINE: Duration = Duration::from_secs(5);
/// A scrape must not lose its series to a busy core thread.
const METRICS_DEADLINE: Duration = Duration::from_millis(200);

impl Broker {
    /// The demand of every group. The wait of limited partitions counts as unexplained, unless a limit
    /// is known to be reached.
    pub(super) async fn explained_demands(&self) -> Result<Vec<GroupDemand>, CallError> {
        let service = &self.shared.service;
        let rows = service.read(|data| queen_views::demands_with_waits(&data.views)).await?;
        let names: Vec<_> = rows.iter().flat_map(|(_, wait)| wait.samples.clone()).collect();
        let mut throttles = Vec::new();
        if !names.is_empty() && !self.shared.node.lifecycle.is_standby() {
            match service.call(METRICS_DEADLINE, |reply| Command::ExplainLimits(names, reply)).await
            {
                Ok(found) => throttles = found,
                Err(error) => tracing::debug!("cannot tell which limits are reached: {error}"),
            }
        }
        let mut throttles = throttles.into_iter();
        let explained = rows.into_iter().map(|(mut demand, wait)| {
            if throttles.by_ref().take(wait.samples.len()).flatten().count() == 0 {
                demand.unexplained_seconds =
                    demand.unexplained_seconds.map(|it| it.max(wait.seconds));
            }
            demand
        });
        Ok(explained.collect())
    }

    pub(super) async fn explain_limits(
        &self,
        tenant: Tenant,
        rows: Vec<&mut PartitionLag>,
    ) -> Result<(), CallError> {
        let is_used = |(name, _)| [LIMITS_NAMESPACE, KEY_DELAYS_NAMESPACE].contains(&name);
        if rows.is_empty()
            || !self.shared.data.state.read().kv_namespaces(INTERNAL_TENANT).any(is_used)
        {
            return Ok(());
        }
        let names = rows
            .iter()
            .map(|row| CursorName::new(tenant, &row.queue, &row.partition, &row.group))
            .collect();
        let throttles = match self
            .shared
            .service
            .call(DEADLINE, |reply| Command::ExplainLimits(names, reply))
            .await
        {
            // A standby grants no leases, so no limit applies there.
            Err(error) if error.kind() == CallErrorKind::Standby => return Ok(()),
            throttles => throttles?,
        };
        for (row, throttle) in rows.into_iter().zip(throttles) {
            match (row.reason, throttle) {
                (LagReason::Ready | LagReason::NoConsumer, Some(throttle)) => {
                    row.reason = LagReason::Limited(throttle);
                }
                (
                    LagReason::Backoff(at) | LagReason::WaitingForRoom(at),
                    Some(throttle @ Throttle::KeyDelay(until)),
                ) if until >= at => {
                    row.reason = LagReason::Limited(throttle);
                }
                _ => {}
            }
        }
        Ok(())
    }
}
