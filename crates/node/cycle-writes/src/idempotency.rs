//! The `idempotencyKey` of a transaction: a repetition returns the first outcome instead of committing again.
//!
//! The outcome is a KV row that expires, written in the transaction's own entry. So it is replicated and checkpointed, and later
//! plans see it while it is in flight. The row belongs to a tenant whose ID is the key's owner. Its key is the digest of the
//! `idempotencyKey`, and its value is the digest of the request followed by the outcome (`outcome.rs`).
//!
//! The `transactionId` of a cancelled timer can name a customer. It is therefore not in the
//! outcome, but in a row of its own, which says whose it is, so that an erasure can delete it.
//! Outcomes that were stored below cluster version 13 contain it.
//!
//! A rollback changes nothing, so it is not stored and does not use up the key.

use bytes::Bytes;
use queen_api::{CallError, IdempotencyKey, RefusalKind, Rollback};
use queen_cycle_core::Round;
use queen_model::{Outcome, Partitions};
use queen_ops::kv::{Expiry, KvAction, KvOp, KvRead, KvResult};
use queen_ops::timer::{TimerChange, TimerResult};
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;

use super::{TransactionOutcome, outcome};
use crate::codec::{Read, put_blob, text, uuid};

/// The namespace of the rows. Clients cannot name it, because it contains a space.
pub const IDEMPOTENCY_NAMESPACE: &str = "idempotency keys";

/// The namespace of the rows with the IDs of cancelled timers. A key is that of the outcome, `/` and the timer's position. A
/// value is the tenant, and then the queue, the partition and the ID as blobs.
pub const CANCELLED_TIMERS_NAMESPACE: &str = "cancelled timers";

/// The memory of a row besides its key and value.
const ROW_OVERHEAD_BYTES: u64 = 128;

/// The response to a transaction whose key was used before or has no room; `None` if the
/// transaction may proceed.
pub(super) fn check_key(
    round: &mut Round<'_>,
    key: IdempotencyKey,
    bytes_max: u64,
) -> Option<Result<TransactionOutcome, CallError>> {
    let get = KvAction::Get { key: row_key(key) };
    let read = on_row(round, key, IDEMPOTENCY_NAMESPACE, get);
    if let Some(KvResult::Got(Some(KvRead { value: Some(value), .. }))) = read {
        if !value.starts_with(&key.request) {
            return Some(Err(IdempotencyKey::reused()));
        }
        let mut first = outcome::transaction_body(value.slice(key.request.len()..));
        for (position, timer) in first.iter_mut().flat_map(|it| &mut it.timers).enumerate() {
            let get = KvAction::Get { key: timer_key(key, position) };
            if let TimerResult::Cancelled { transaction_id } | TimerResult::Due { transaction_id } =
                timer
                && let Some(KvResult::Got(Some(KvRead { value: Some(value), .. }))) =
                    on_row(round, key, CANCELLED_TIMERS_NAMESPACE, get)
                && let Ok((_, id)) = read_timer(value)
            {
                *transaction_id = id;
            }
        }
        let unreadable = || {
            CallError::Internal(
                "the stored outcome of this idempotencyKey cannot be read".to_owned(),
            )
        };
        return Some(first.map(Into::into).ok_or_else(unreadable));
    }
    let stored = round.state.kv_totals(Tenant(Uuid(key.owner)));
    (stored.bytes + stored.rows * ROW_OVERHEAD_BYTES >= bytes_max).then(|| {
        let error = format!(
            "transaction rolled back: this caller's idempotency keys use all of their {bytes_max} bytes; retry when older \
             keys have expired, or raise the node's memory limit"
        );
        Ok(TransactionOutcome::RolledBack(Rollback { reason: RefusalKind::TooLarge, error }))
    })
}

/// Stores the outcome of a transaction that this plan commits.
pub(super) fn store_outcome(round: &mut Round<'_>, key: IdempotencyKey, outcome: &Outcome) {
    let value = [&key.request[..], &outcome.body[..]].concat().into();
    let expires = Expiry::After(IdempotencyKey::WINDOW_SECONDS);
    let put = KvAction::Put { key: row_key(key), value, expires, expect: None };
    on_row(round, key, IDEMPOTENCY_NAMESPACE, put);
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
            let mut value = scope.tenant.0.0.to_vec();
            for text in [scope.queue, scope.partition, std::mem::take(transaction_id)] {
                put_blob(&mut value, text.as_bytes());
            }
            let (value, expires) = (value.into(), Expiry::After(IdempotencyKey::WINDOW_SECONDS));
            let put = KvAction::Put { key: timer_key(key, position), value, expires, expect: None };
            on_row(round, key, CANCELLED_TIMERS_NAMESPACE, put);
        }
    }
    results
}

fn read_timer(mut value: Bytes) -> Read<(TimerScope, String)> {
    let tenant = Tenant(uuid(&mut value)?);
    let scope = TimerScope { tenant, queue: text(&mut value)?, partition: text(&mut value)? };
    Ok((scope, text(&mut value)?))
}

/// Whether an erasure must delete this row of [`CANCELLED_TIMERS_NAMESPACE`].
pub fn is_erased_timer(
    value: &[u8],
    (tenant, queue, partitions): (Tenant, &str, &Partitions),
) -> bool {
    value.starts_with(&tenant.0.0)
        && read_timer(Bytes::copy_from_slice(value)).is_ok_and(|(scope, _)| {
            scope.queue == queue
                && (scope.partition.is_empty() || partitions.covers(&scope.partition))
        })
}

fn on_row(
    round: &mut Round<'_>,
    key: IdempotencyKey,
    namespace: &str,
    action: KvAction,
) -> Option<KvResult> {
    let owner = Tenant(Uuid(key.owner));
    let ops = [KvOp { namespace: namespace.to_owned(), action, is_required: false }];
    round.change_keys(owner, &ops).pop()
}

fn row_key(key: IdempotencyKey) -> String {
    Uuid(key.key).to_string()
}

fn timer_key(key: IdempotencyKey, position: usize) -> String {
    format!("{}/{position}", Uuid(key.key))
}
