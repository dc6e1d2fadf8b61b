//! The tenants whose data this broker holds, for the placement of tenants on Raft groups.

use queen_record::ids::Tenant;
use queen_state::State;
use queen_state::internal::{CancelledTimerTable, IdempotencyTable, InternalTable};
use queen_views::trace_queue::QUEUE;

use super::Broker;

impl Broker {
    pub(super) fn tenants_with_data(&self) -> Vec<Tenant> {
        let state = self.shared.data.state.read();
        let is_internal =
            |tenant| keeps_traces(&state, tenant) || keeps_idempotency_keys(&state, tenant);
        state.tenants().into_iter().filter(|tenant| !is_internal(*tenant)).collect()
    }

    /// The value of a key of the internal tenant, for the check of the placement at startup.
    pub fn internal_value(&self, namespace: &str, key: &str) -> Option<Vec<u8>> {
        let state = self.shared.data.state.read();
        state.kv(queen_api::INTERNAL_TENANT, namespace, key).map(|row| row.value().to_vec())
    }
}

/// Whether a tenant only stores the traces of another. Its ID is a hash of that tenant's, so only its contents show that.
fn keeps_traces(state: &State, tenant: Tenant) -> bool {
    let is_lane =
        |name: &str| matches!(name.as_bytes(), [b'e' | b'm' | b'n', b'0'..=b'9', b'0'..=b'9']);
    let mut queues = state.catalog().queues(tenant);
    let (Some(queue), None) = (queues.next(), queues.next()) else { return false };
    let mut partitions = queue.partitions().filter_map(|id| state.partition(id));
    &*queue.name == QUEUE
        && partitions.all(|partition| is_lane(state.partition_name(partition)))
        && state.kv_namespaces(tenant).all(|(namespace, _)| namespace == QUEUE)
        && state.timer_totals(tenant).rows == 0
}

fn keeps_idempotency_keys(state: &State, tenant: Tenant) -> bool {
    state.kv_namespaces(tenant).any(|(namespace, _)| {
        [IdempotencyTable::NAMESPACE, CancelledTimerTable::NAMESPACE].contains(&namespace)
    })
}
