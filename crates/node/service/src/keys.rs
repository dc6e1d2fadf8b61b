//! Operations on keys, and the storage that they may need.

use std::time::Duration;

use queen_api::{CallError, KvAction, KvOp, KvOutcome, RequestId, kafka};
use queen_cycle::{Command, KvCommand};
use queen_record::ids::Tenant;

use crate::results::has_results;
use crate::room::is_renewal;
use crate::{Growth, Node, Service};

/// How often a row is written: to the log, to the store, and once more when the store merges.
pub(crate) const ROW_COPIES: usize = 3;

/// By how much an operation on a key may make storage grow; `None` when it does not.
fn growth(op: &KvOp) -> Option<usize> {
    match &op.action {
        KvAction::Put { value, .. } => Some(ROW_COPIES * value.len()),
        KvAction::Incr { .. } => Some(0),
        _ => None,
    }
}

/// Whether it holds back retention for a Kafka group, whose messages a refusal would release.
fn is_kafka_hold(op: &KvOp) -> bool {
    op.namespace == kafka::NAMESPACE && op.key().starts_with(kafka::HOLD_PREFIX)
}

/// The sum of those that there are; `None` when there is none.
pub(crate) fn sum_of(bytes: impl Iterator<Item = Option<usize>>) -> Option<usize> {
    bytes.flatten().reduce(usize::saturating_add)
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Carries out operations on keys. A read needs a read barrier first.
    pub async fn kv(
        &self,
        tenant: Tenant,
        mut ops: Vec<KvOp>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<KvOutcome, CallError> {
        let has_results = has_results(&ops);
        if has_results {
            self.tie_results(tenant, &mut ops, std::iter::empty())?;
        }
        let is_lock = ops.iter().all(|op| op.namespace == queen_model::LOCK_NAMESPACE);
        let only_holds =
            ops.iter().all(|op| growth(op).is_none() || is_renewal(op) || is_kafka_hold(op));
        match sum_of(ops.iter().map(growth)) {
            Some(bytes) if only_holds && self.node.has_allowance(bytes) => {}
            Some(bytes) if is_lock => self.node.check_room(Growth::Locks(bytes))?,
            bytes => self.check_growth(bytes)?,
        }
        let request = self.shared_request(request).filter(|_| ops.iter().any(KvOp::is_write));
        let command = |reply| Command::Kv(KvCommand { tenant, ops, request, reply });
        let mut outcome = self.call(deadline, command).await?;
        if has_results {
            queen_views_jobs::open_results(&self.data.views, outcome.values_mut())?;
        }
        Ok(outcome)
    }
}
