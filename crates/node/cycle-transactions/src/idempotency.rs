//! The `idempotencyKey` of a transaction: a repetition returns the first outcome instead of
//! committing again.
//!
//! The outcome is a row of [`IdempotencyTable`], written in the transaction's own entry. So it is
//! replicated and checkpointed, and later plans see it while it is in flight.
//!
//! The `transactionId` of a cancelled timer can name a customer. It is therefore not in the outcome,
//! but in a row of [`CancelledTimerTable`], which an erasure can find. Outcomes that were stored
//! below cluster version 13 contain it.
//!
//! A rollback changes nothing, so it is not stored and does not use up the key.

use bytes::Bytes;
use queen_api::{CallError, IdempotencyKey, RefusalKind, Rollback};
use queen_cycle_core::{Round, bytes_of_outcomes};
use queen_model::Outcome;
use queen_model::Refusal;
use queen_ops::timer::{TimerChange, TimerResult};
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;
use queen_state::internal::{
    CancelledTimer, CancelledTimerKey, CancelledTimerTable, IdempotencyTable, InternalTable,
    OutcomeKey, StoredOutcome,
};

use super::{Identity, PreparedTransaction, TransactionOutcome, outcome};
use crate::transactions::FormerParts;

/// The response to a transaction whose key was used before or has no room; `None` if the
/// transaction may proceed.
pub(super) fn check_key(
    round: &Round<'_>,
    prepared: &PreparedTransaction,
) -> Option<Result<TransactionOutcome, CallError>> {
    let Identity::Key { key, bytes_max } = prepared.identity else { return None };
    if let Some(row) = round.row::<IdempotencyTable>(outcome_key(key)) {
        return Some(repeat(round, key, row.value(), &prepared.former_parts));
    }
    (bytes_of_outcomes(round.state, outcome_key(key).owner) >= bytes_max).then(|| {
        let error = format!("transaction rolled back: {}", Refusal::NoRoomForKeys(bytes_max));
        Ok(TransactionOutcome::RolledBack(Rollback { reason: RefusalKind::TooLarge, error }))
    })
}

/// The outcome of the first transaction with this key, with the IDs of its timers.
fn repeat(
    round: &Round<'_>,
    key: IdempotencyKey,
    stored: Option<StoredOutcome<'_>>,
    parts: &FormerParts,
) -> Result<TransactionOutcome, CallError> {
    let stored =
        stored.filter(|it| it.request == key.request).ok_or_else(IdempotencyKey::reused)?;
    let first = outcome::transaction_body(Bytes::copy_from_slice(stored.outcome));
    let Some(mut first) = first.and_then(|it| it.repeated(parts)) else {
        let text = "the stored outcome of this idempotencyKey cannot be read";
        return Err(CallError::Internal(text.to_owned()));
    };
    for (position, timer) in first.timers.iter_mut().enumerate() {
        let timer_key = CancelledTimerKey { transaction: outcome_key(key), position };
        if let TimerResult::Cancelled { transaction_id } | TimerResult::Due { transaction_id } =
            timer
            && let Some(row) = round.row::<CancelledTimerTable>(timer_key)
            && let Some(cancelled) = row.value()
        {
            cancelled.transaction_id.clone_into(transaction_id);
        }
    }
    Ok(first.into())
}

/// Stores the outcome of a transaction that this plan commits.
pub(super) fn store_outcome(round: &mut Round<'_>, key: IdempotencyKey, outcome: &Outcome) {
    let stored = StoredOutcome { request: key.request, outcome: &outcome.body };
    let put = IdempotencyTable::put(outcome_key(key), &stored);
    round.change_rows([put.kept_for(IdempotencyKey::WINDOW_SECONDS)]);
}

/// Whose a timer is.
pub(super) struct TimerScope {
    tenant: Tenant,
    queue: String,
    /// Empty if the timer is not applied yet. Any erasure in the queue then covers it.
    partition: String,
}

/// The scope of each timer, before a transaction changes it.
pub(super) fn timer_scopes(
    state: &State,
    tenant: Tenant,
    changes: &[TimerChange],
) -> Vec<TimerScope> {
    let scope = |TimerChange { op, .. }: &TimerChange| {
        let partition = state.timer(tenant, &op.queue, &op.key).map(|it| it.partition.to_owned());
        TimerScope { tenant, queue: op.queue.clone(), partition: partition.unwrap_or_default() }
    };
    changes.iter().map(scope).collect()
}

/// Stores the IDs of the cancelled timers, and returns the results without them.
pub(super) fn store_timer_ids(
    round: &mut Round<'_>,
    key: IdempotencyKey,
    results: &[TimerResult],
    scopes: Vec<TimerScope>,
) -> Vec<TimerResult> {
    let mut results = results.to_vec();
    for (position, (result, scope)) in results.iter_mut().zip(scopes).enumerate() {
        if let TimerResult::Cancelled { transaction_id } | TimerResult::Due { transaction_id } =
            result
        {
            let timer = CancelledTimer {
                tenant: scope.tenant,
                queue: &scope.queue,
                partition: &scope.partition,
                transaction_id: &std::mem::take(transaction_id),
            };
            let timer_key = CancelledTimerKey { transaction: outcome_key(key), position };
            let put = CancelledTimerTable::put(timer_key, &timer);
            round.change_rows([put.kept_for(IdempotencyKey::WINDOW_SECONDS)]);
        }
    }
    results
}

fn outcome_key(key: IdempotencyKey) -> OutcomeKey {
    OutcomeKey { owner: Tenant(Uuid(key.owner)), digest: Uuid(key.key) }
}
