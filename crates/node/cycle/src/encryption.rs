//! Remembers which deleted queues were encrypted, because a pop or a push creates such a queue again without its options.
//!
//! Each has a KV row, written in the entry that deletes the queue. The row stays until a request sets `encryptionEnabled`.

use std::ops::Bound;

use queen_api::INTERNAL_TENANT;
use queen_api::encryption::{DELETED_NAMESPACE, deleted_key};
use queen_ops::kv::{Expiry, KvAction};
use queen_planner_ingest::draft::Draft;
use queen_record::ids::Tenant;
use queen_state::State;

use super::{Context, kv};

/// Beyond this, the oldest rows are removed.
const ROWS_MAX: usize = 4096;

pub(super) fn remember_encrypted(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, queue): (Tenant, &str),
) {
    let key = deleted_key(tenant, queue);
    let rows = state.kv_from(INTERNAL_TENANT, DELETED_NAMESPACE, Bound::Unbounded);
    let mut others: Vec<_> = rows.filter(|row| row.key() != key).collect();
    // Deletions that are planned together remove the same oldest row, so there can be several too many.
    let excess = (others.len() + 1).saturating_sub(ROWS_MAX);
    if excess > 0 {
        others.select_nth_unstable_by_key(excess - 1, |row| (row.updated(), row.key()));
    }
    let oldest = others.iter().take(excess);
    let mut actions: Vec<_> =
        oldest.map(|row| KvAction::Delete { key: row.key().to_owned(), expect: None }).collect();
    let value = "true".into();
    actions.push(KvAction::Put { key, value, expires: Expiry::Never, expect: None });
    kv::change_internal_rows(cx, state, draft, DELETED_NAMESPACE, actions);
}

pub(super) fn forget_encrypted(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    (tenant, queue): (Tenant, &str),
) {
    let key = deleted_key(tenant, queue);
    kv::change_internal_rows(
        cx,
        state,
        draft,
        DELETED_NAMESPACE,
        vec![KvAction::Delete { key, expect: None }],
    );
}
