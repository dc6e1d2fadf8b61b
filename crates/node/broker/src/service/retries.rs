//! The node's defaults for queues, and reads of retry policies and stuck partitions.

use std::collections::BTreeMap;

use queen_api::{StuckPartition, StuckPartitions};
use queen_model::{Preset, RetryPolicy};
use queen_record::ids::Tenant;

use super::Broker;

impl Broker {
    /// Sets the retry delay of queues that have none of their own. It applies while this node is the leader.
    pub fn set_default_retry_delay(&self, delay_ms: u32) {
        self.shared.defaults.lock().retry_delay_ms = delay_ms;
    }

    /// Sets the preset of queues that are created while this node is the leader.
    pub fn set_default_preset(&self, preset: Preset) {
        self.shared.defaults.lock().preset = preset;
    }

    /// Sets `consumedRetentionSeconds` for queues that are created while this node is the leader,
    /// and name no retention option.
    pub fn set_default_retention(&self, seconds: u64) {
        self.shared.defaults.lock().retention_s = i32::try_from(seconds).unwrap_or(i32::MAX);
    }

    /// Sets `timeline` for queues that are created while this node is the leader.
    pub fn set_default_timeline(&self, is_on: bool) {
        self.shared.defaults.lock().timeline = is_on;
    }

    pub(super) fn policy_of(&self, tenant: Tenant, queue: &str) -> Option<RetryPolicy> {
        let default = self.shared.defaults.lock().retry_delay_ms;
        let state = self.shared.data.state.read();
        state.queue(tenant, queue).map(|queue| RetryPolicy::new(&queue.options, default))
    }

    pub(super) fn list_stuck(&self, tenant: Option<Tenant>, limit: usize) -> StuckPartitions {
        let state = self.shared.data.state.read();
        let (mut counts, mut ranked, mut total) = (BTreeMap::new(), Vec::new(), 0);
        for stuck @ (queue, group, ..) in state.stuck_cursors() {
            if tenant.is_none_or(|tenant| tenant == queue.tenant) {
                let rank: &mut usize = counts.entry((queue.number, group.number)).or_default();
                ranked.extend((*rank < limit).then_some((*rank, stuck)));
                *rank += 1;
                total += 1;
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let rows =
            ranked.into_iter().take(limit).map(|(_, (queue, group, id, cursor))| StuckPartition {
                tenant: queue.tenant,
                queue: queue.name.to_string(),
                partition: state
                    .partition(id)
                    .map_or("", |row| state.partition_name(row))
                    .to_owned(),
                group: group.name.to_string(),
                offset: cursor.wanted(),
                expired_leases: cursor.retry_state().expired_leases,
            });
        StuckPartitions { rows: rows.collect(), total }
    }
}
