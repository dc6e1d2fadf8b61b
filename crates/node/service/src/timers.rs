//! Prepares timers before they reach the core thread, and cancels those of a scope.

use std::ops::Bound;
use std::time::Duration;

use queen_api::{CallError, RequestId, TimerAction, TimerChange, TimerOp, TimerResult};
use queen_cipher::Sealing;
use queen_cycle::{Command, TimerChanges};
use queen_model::Refusal;
use queen_planner_ingest::limits::check_names;
use queen_record::ids::Tenant;
use queen_state::StoredTimer;

use crate::erasure::rows::{ROWS_PER_STEP, Scope};
use crate::keys::{ROW_COPIES, sum_of};
use crate::prepare::sealed;
use crate::{Data, Node, Service};

/// Bytes that a timer's queue and key may have together: a store key of 511 less tenant and length.
const TIMER_NAMES_BYTES_MAX: usize = 511 - 18;

/// The bytes that a change stores; `None` for a cancel.
pub(crate) fn value_bytes(change: &TimerChange) -> Option<usize> {
    match &change.op.action {
        TimerAction::Set { payload, .. } => Some(payload.len() + change.options.bytes()),
        TimerAction::Run { transaction_id } => Some(transaction_id.as_ref().map_or(0, String::len)),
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
        self.check_topics(tenant, &[], &ops)?;
        let command = |reply| Command::Timers(TimerChanges::new(tenant, ops, request), reply);
        self.call(deadline, command).await
    }

    /// Cancels the selected timers of a walk, and returns their number. Without a deadline it only
    /// counts.
    pub(crate) async fn cancel_timers(
        &self,
        mut timers: TimerWalk<'_>,
        deadline: Option<Duration>,
        mut is_selected: impl FnMut(&StoredTimer<'_>) -> bool + Send,
    ) -> Result<u64, CallError> {
        let mut count = 0;
        while let Some(cancels) = timers.next(&self.data, &mut is_selected) {
            count += cancels.changes.len() as u64;
            if let Some(deadline) = deadline.filter(|_| !cancels.changes.is_empty()) {
                self.call(deadline, |reply| Command::Timers(cancels, reply)).await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(count)
    }
}

/// Goes through the timers that push to the partitions of a scope, in steps.
pub(crate) struct TimerWalk<'a> {
    scope: Scope<'a>,
    /// `None` at the end.
    from: Option<Bound<String>>,
    spares_replacements: bool,
}

impl<'a> TimerWalk<'a> {
    pub(crate) fn new(scope: Scope<'a>) -> Self {
        Self { scope, from: Some(Bound::Unbounded), spares_replacements: false }
    }

    /// Its cancels leave a job that replaces a selected one in the meantime. Select no recurring
    /// timer with it, because the ID of such a timer changes when it fires.
    pub(crate) fn sparing_replacements(scope: Scope<'a>) -> Self {
        Self { spares_replacements: true, ..Self::new(scope) }
    }

    /// The command that cancels the selected timers of the next step. It can be empty.
    pub(crate) fn next(
        &mut self,
        data: &Data,
        mut is_selected: impl FnMut(&StoredTimer<'_>) -> bool,
    ) -> Option<TimerChanges> {
        let ((tenant, queue, partitions), from) = (self.scope, self.from.take()?);
        let state = data.state.read();
        let mut all = state.stored_timers_from(tenant, queue, from.as_ref().map(String::as_str));
        let step = all.by_ref().take(ROWS_PER_STEP);
        let selected = step.filter(|it| partitions.covers(it.view.partition) && is_selected(it));
        let cancel = |StoredTimer { view, .. }| {
            let (queue, key) = (queue.to_owned(), view.key.to_owned());
            if self.spares_replacements {
                TimerChange::cancel_job(queue, key, view.transaction_id.to_owned())
            } else {
                TimerOp { queue, key, action: TimerAction::Cancel }.into()
            }
        };
        let changes = selected.map(cancel).collect();
        self.from = all.next().map(|timer| Bound::Included(timer.view.key.to_owned()));
        Some(TimerChanges::new(tenant, changes, None))
    }
}

/// Checks what timers need to become messages, and seals their payloads as their queues' options say.
pub(crate) fn prepare(
    tenant: Tenant,
    ops: &mut [TimerChange],
    sealing: Sealing<'_>,
) -> Result<(), CallError> {
    for TimerChange { op: TimerOp { queue, key, action }, .. } in ops {
        if matches!(action, TimerAction::Run { .. }) {
            check_key_length(queue, TimerAction::RUN_KEY_BYTES)?;
        }
        let TimerAction::Set { partition, payload, encrypted, .. } = action else { continue };
        check_names(queue, partition)?;
        check_key_length(queue, key.len())?;
        let stored = sealed(sealing.of(tenant, queue), queue, payload)?;
        if stored.encrypted {
            (*payload, *encrypted) = (stored.data.into_owned().into(), true);
        }
    }
    Ok(())
}

pub(crate) fn check_key_length(queue: &str, key_bytes: usize) -> Result<(), Refusal> {
    let (bytes, max) = (queue.len() + key_bytes, TIMER_NAMES_BYTES_MAX);
    if bytes > max { Err(Refusal::NameTooLong { bytes, max }) } else { Ok(()) }
}
