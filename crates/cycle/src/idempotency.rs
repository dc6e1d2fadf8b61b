//! The `idempotencyKey` of a transaction: a repetition returns the first outcome instead of committing again.
//!
//! The outcome is a KV row that expires, written in the transaction's own entry. So it is replicated and checkpointed, and later
//! plans see it while it is in flight. The row belongs to a tenant whose ID is the key's owner. Its key is the digest of the
//! `idempotencyKey`, and its value is the digest of the request followed by the outcome (`outcome.rs`).
//!
//! A rollback changes nothing, so it is not stored and does not use up the key.

use queen_api::{CallError, IdempotencyKey, Rollback, RollbackReason};
use queen_model::{Feature, Outcome};
use queen_planner::draft::Draft;
use queen_planner::kv::{self, Expiry, KvAction, KvOp, KvRead, KvResult};
use queen_record::ids::{Tenant, Uuid};
use queen_state::State;

use super::{Context, TransactionOutcome, outcome};

/// The namespace of the rows. Clients cannot name it, because it contains a space.
pub const IDEMPOTENCY_NAMESPACE: &str = "idempotency keys";

/// The memory of a row besides its key and value.
const ROW_OVERHEAD_BYTES: u64 = 128;

/// The response to a transaction whose key was used before or cannot be used; `None` if the transaction may proceed.
pub(super) fn check_key(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (key, bytes_max): (IdempotencyKey, u64),
) -> Option<Result<TransactionOutcome, CallError>> {
    if !cx.features.has(Feature::IdempotencyKeys) {
        return Some(Err(IdempotencyKey::unsupported()));
    }
    let read = on_row(cx, state, draft, key, KvAction::Get { key: row_key(key) });
    if let Some(KvResult::Got(Some(KvRead { value: Some(value), .. }))) = read {
        if !value.starts_with(&key.request) {
            return Some(Err(IdempotencyKey::reused()));
        }
        let first = outcome::transaction_body(value.slice(key.request.len()..));
        let unreadable = || {
            CallError::Internal(
                "the stored outcome of this idempotencyKey cannot be read".to_owned(),
            )
        };
        return Some(first.map(Into::into).ok_or_else(unreadable));
    }
    let stored = state.kv_totals(Tenant(Uuid(key.owner)));
    (stored.bytes + stored.rows * ROW_OVERHEAD_BYTES >= bytes_max).then(|| {
        let error = format!(
            "transaction rolled back: this caller's idempotency keys use all of their {bytes_max} bytes; retry when older \
             keys have expired, or raise the node's memory limit"
        );
        Ok(TransactionOutcome::RolledBack(Rollback { reason: RollbackReason::TooLarge, error }))
    })
}

/// Stores the outcome of a transaction that this plan commits.
pub(super) fn store_outcome(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    key: IdempotencyKey,
    outcome: &Outcome,
) {
    let value = [&key.request[..], &outcome.body[..]].concat().into();
    let expires = Expiry::After(IdempotencyKey::WINDOW_SECONDS);
    on_row(
        cx,
        state,
        draft,
        key,
        KvAction::Put { key: row_key(key), value, expires, expect: None },
    );
}

fn on_row(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    key: IdempotencyKey,
    action: KvAction,
) -> Option<KvResult> {
    let owner = Tenant(Uuid(key.owner));
    let ops = [KvOp { namespace: IDEMPOTENCY_NAMESPACE.to_owned(), action, is_required: false }];
    let Ok(plan) = kv::judge(state, &cx.kv, draft, owner, &ops) else {
        unreachable!("only a required operation can be refused")
    };
    plan.carry_out(draft, &mut cx.kv, cx.plans.current(), owner).pop()
}

fn row_key(key: IdempotencyKey) -> String {
    Uuid(key.key).to_string()
}

#[cfg(test)]
mod tests {
    use queen_model::Features;
    use queen_planner::draft::Stamp;
    use queen_planner::filter::DuplicateFilter;
    use queen_record::ids::Micros;

    use super::*;
    use crate::{Cycle, CycleLimits};

    const KEY: IdempotencyKey = IdempotencyKey::new([1; 16], [2; 16], [3; 16]);

    fn at_second<T>(state: &State, second: i64, plan: impl FnOnce(&mut Draft<'_>) -> T) -> T {
        let stamp = Stamp { now: Micros(0).plus_seconds(second), entropy: &mut || 0 };
        plan(&mut Draft::new(stamp, state.next_partition(), state.kv_version_next()))
    }

    #[test]
    fn a_key_needs_the_cluster_version_and_room_and_expires() {
        let state = State::new();
        let mut cycle = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default()).cx;
        let check = |cx: &mut Context, second, bytes_max| {
            at_second(&state, second, |draft| check_key(cx, &state, draft, (KEY, bytes_max)))
        };
        cycle.features = Features::of(IdempotencyKey::CLUSTER_VERSION - 1);
        assert_eq!(check(&mut cycle, 1, 1), Some(Err(IdempotencyKey::unsupported())));
        cycle.features = Features::of(IdempotencyKey::CLUSTER_VERSION);
        assert_eq!(check(&mut cycle, 1, 1), None);
        assert!(matches!(check(&mut cycle, 1, 0), Some(Ok(TransactionOutcome::RolledBack(_)))));

        let first = outcome::of_transaction((&[], &[]), &[], &[], None);
        at_second(&state, 1, |draft| store_outcome(&mut cycle, &state, draft, KEY, &first));
        // A repetition needs no room.
        let repeated = check(&mut cycle, IdempotencyKey::WINDOW_SECONDS, 0);
        assert!(matches!(repeated, Some(Ok(TransactionOutcome::Committed { .. }))));
        assert_eq!(check(&mut cycle, IdempotencyKey::WINDOW_SECONDS + 1, 1), None);
    }
}
