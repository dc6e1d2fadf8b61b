//! Prepares timers before they reach the core thread.

use std::time::Duration;

use queen_api::{CallError, RequestId, TimerAction, TimerChange, TimerOp, TimerResult};
use queen_cipher::Sealing;
use queen_cycle::{Command, TimerChanges};
use queen_model::Refusal;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::Tenant;

use crate::keys::{ROW_COPIES, sum_of};
use crate::prepare::sealed;
use crate::{Node, Service};

/// Bytes that a timer's queue and key may have together: a store key of 511 less tenant and length.
const TIMER_NAMES_BYTES_MAX: usize = 511 - 18;

/// The bytes that a change stores; `None` for a cancel.
pub(crate) fn value_bytes(change: &TimerChange) -> Option<usize> {
    match &change.op.action {
        TimerAction::Set { payload, .. } => Some(payload.len() + change.options.bytes()),
        TimerAction::Cancel => None,
    }
}

#[expect(clippy::missing_errors_doc, reason = "as `Api`")]
impl<N: Node> Service<N> {
    /// Sets and cancels timers.
    pub async fn change_timers(
        &self,
        tenant: Tenant,
        mut ops: Vec<TimerChange>,
        request: RequestId,
        deadline: Duration,
    ) -> Result<Vec<TimerResult>, CallError> {
        let request = self.shared_request(request);
        self.check_growth(sum_of(ops.iter().map(value_bytes)).map(|bytes| ROW_COPIES * bytes))?;
        prepare(tenant, &mut ops, self.sealing())?;
        let command = |reply| Command::Timers(TimerChanges::new(tenant, ops, request), reply);
        self.call(deadline, command).await
    }
}

/// Checks what timers need to become messages, and seals their payloads as their queues' options say.
pub(crate) fn prepare(
    tenant: Tenant,
    ops: &mut [TimerChange],
    sealing: Sealing<'_>,
) -> Result<(), CallError> {
    for TimerChange { op: TimerOp { queue, key, action }, .. } in ops {
        let TimerAction::Set { partition, payload, encrypted, .. } = action else { continue };
        check_names(queue, partition)?;
        let (bytes, max) = (queue.len() + key.len(), TIMER_NAMES_BYTES_MAX);
        if bytes > max {
            return Err(Refusal::NameTooLong { bytes, max }.into());
        }
        let stored = sealed(sealing.of(tenant, queue), queue, payload)?;
        if stored.encrypted {
            (*payload, *encrypted) = (stored.data.into_owned().into(), true);
        }
    }
    Ok(())
}
