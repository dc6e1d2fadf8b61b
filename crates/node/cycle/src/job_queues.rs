//! Decides whether a queue is new enough to get the preset `jobs` from a producer.
//!
//! A library prepares a queue once a minute. If the queue is deleted in between, its next push
//! creates it without the preset. So a deleted queue with that preset leaves a KV row for a while.
//! The row also tells an erasure the separator of that queue.

use queen_cycle_core::Round;
use queen_model::INTERNAL_TENANT;
use queen_ops::kv::{Expiry, KvAction};
use queen_record::hash::tx_hash;
use queen_record::ids::{Tenant, Uuid};
use queen_state::{Queue, State};

/// Clients cannot name it, because it contains a space.
const NAMESPACE: &str = "deleted job queues";
const SEPARATOR: &str = "/";
const KEPT_S: i64 = 86_400;

fn key(tenant: Tenant, queue: &str) -> String {
    format!("{tenant}/{}", Uuid(tx_hash(queue).0))
}

pub(super) fn remember_deleted(round: &mut Round<'_>, queue: &Queue) {
    let key = key(queue.tenant, &queue.name);
    let action = match round.state.key_rule(queue).separator.as_deref() {
        Some(SEPARATOR) if queue.options.unordered_spread => KvAction::Put {
            key,
            value: "true".into(),
            expires: Expiry::After(KEPT_S),
            expect: None,
        },
        Some(SEPARATOR) | None => return,
        // The row of an earlier queue with this name would now give the wrong separator.
        Some(_) => KvAction::Delete { key, expect: None },
    };
    round.change_internal_rows(NAMESPACE, vec![action]);
}

/// The separator of a deleted queue, if it had the preset `jobs` and its row is still there.
pub fn separator_of_deleted(state: &State, tenant: Tenant, queue: &str) -> Option<&'static str> {
    state.kv(INTERNAL_TENANT, NAMESPACE, &key(tenant, queue)).map(|_| SEPARATOR)
}

/// Whether a queue has no partition yet, or has replaced a deleted one with the preset.
pub(super) fn is_new(state: &State, (tenant, name): (Tenant, &str)) -> bool {
    state.queue(tenant, name).is_none_or(|queue| queue.partitions().next().is_none())
        || state.kv(INTERNAL_TENANT, NAMESPACE, &key(tenant, name)).is_some()
}
