//! Keeps plain text out of encrypted queues: it encrypts the error texts of acks, and remembers which
//! deleted queues were encrypted, because a pop or a push creates such a queue again.
//!
//! Each deleted one has a KV row, written in the entry that deletes it. The row stays until the
//! encryption is ended.

use std::ops::Bound;

use queen_api::{Ack, INTERNAL_TENANT};
use queen_cipher::Vault;
use queen_cycle_core::Round;
use queen_ops::kv::{Expiry, KvAction};
use queen_planner_ingest::limits::{REASON_BYTES_MAX, shorten};
use queen_planner_ingest::overlay::KeyStatus;
use queen_record::ids::Tenant;
use queen_state::{DELETED_ENCRYPTED_NAMESPACE as NAMESPACE, deleted_encrypted_key};

use super::Command;

/// Beyond this, the oldest rows are removed.
const ROWS_MAX: usize = 4096;

pub(super) fn key_status(vault: &Vault) -> KeyStatus {
    match (vault.has_key(), vault.has_had_key()) {
        (true, _) => KeyStatus::Present,
        (false, true) => KeyStatus::Missing,
        (false, false) => KeyStatus::Never,
    }
}

/// Replaces each error text of a command's acks by the form in which it is stored.
pub(super) fn seal_errors(round: &Round<'_>, command: &mut Command) {
    let seal = |tenant, ack: &mut Ack| {
        let Some(text) = ack.error.take() else { return };
        let queue = ack.partition_id.and_then(|id| round.queue_of_partition(tenant, id));
        let is_encrypted = queue.is_some_and(|(_, view)| view.encryption_enabled);
        let text = if is_encrypted { shorten(&text, REASON_BYTES_MAX) } else { text };
        ack.error = Some(round.reader.vault().stored_error(text, is_encrypted));
    };
    match command {
        Command::Ack(acks, _) => acks.items.iter_mut().for_each(|ack| seal(acks.tenant, ack)),
        Command::Transaction(commit, _) => {
            commit.acks.iter_mut().for_each(|ack| seal(commit.tenant, &mut ack.item));
        }
        _ => {}
    }
}

pub(super) fn remember_encrypted(round: &mut Round<'_>, tenant: Tenant, queue: &str) {
    let key = deleted_encrypted_key(tenant, queue);
    let rows = round.state.kv_from(INTERNAL_TENANT, NAMESPACE, Bound::Unbounded);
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
    round.change_internal_rows(NAMESPACE, actions);
}

pub(super) fn forget_encrypted(round: &mut Round<'_>, tenant: Tenant, queue: &str) {
    let key = deleted_encrypted_key(tenant, queue);
    round.change_internal_rows(NAMESPACE, vec![KvAction::Delete { key, expect: None }]);
}
