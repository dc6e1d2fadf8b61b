//! Operations on keys, and the storage that they may need.

use std::pin::pin;
use std::time::Duration;

use queen_api::panic::fatal_future;
use queen_api::{CallError, KvAction, KvOp, KvOutcome, RequestId};
use queen_cycle::{Command, KvCommand};
use queen_record::ids::Tenant;

use super::Broker;
use crate::cluster;

/// How often a row is written: to the log, to the store, and once more when the store merges.
pub(super) const ROW_COPIES: usize = 3;

/// By how much an operation on a key may make storage grow; `None` when it does not.
pub(super) fn growth(op: &KvOp) -> Option<usize> {
    match &op.action {
        KvAction::Put { value, .. } => Some(ROW_COPIES * value.len()),
        KvAction::Incr { .. } => Some(0),
        _ => None,
    }
}

/// The sum of those that there are; `None` when there is none.
pub(super) fn sum_of(bytes: impl Iterator<Item = Option<usize>>) -> Option<usize> {
    bytes.flatten().reduce(usize::saturating_add)
}

impl Broker {
    pub(super) async fn call_keys(
        &self,
        tenant: Tenant,
        ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, CallError> {
        // Consumers may need their locks to keep working under memory pressure.
        let is_lock = ops.iter().all(|op| op.namespace == queen_model::LOCK_NAMESPACE);
        match sum_of(ops.iter().map(growth)) {
            Some(bytes) if is_lock => self.shared.check_disk(bytes)?,
            bytes => self.check_growth(bytes)?,
        }
        let mut request = self.shared_request(request);
        if !ops.iter().any(KvOp::is_write) {
            fatal_future(pin!(cluster::ready_to_read(&self.shared, deadline))).await?;
            if self.shared.lifecycle.is_standby() {
                return Box::pin(self.read_keys(tenant, ops)).await;
            }
            request = None;
        }
        self.shared
            .call(deadline, |reply| Command::Kv(KvCommand { tenant, ops, request, reply }))
            .await
    }
}
