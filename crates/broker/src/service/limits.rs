//! Adds to the reasons for a lag what only the core thread knows: which limit keeps a partition back.

use std::time::Duration;

use queen_api::{CallError, CursorName, INTERNAL_TENANT, LagReason, PartitionLag, Throttle};
use queen_cycle::Command;
use queen_record::ids::Tenant;
use queen_state::{KEY_DELAYS_NAMESPACE, LIMITS_NAMESPACE};

use super::Broker;

const DEADLINE: Duration = Duration::from_secs(5);

impl Broker {
    pub(super) async fn explain_limits(
        &self,
        tenant: Tenant,
        rows: &mut [PartitionLag],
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
            Err(error) if error.is_standby() => return Ok(()),
            throttles => throttles?,
        };
        for (row, throttle) in rows.iter_mut().zip(throttles) {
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
