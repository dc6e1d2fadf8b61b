//! Keeps plain text out of encrypted queues: it encrypts the error texts of acks, and remembers which
//! deleted queues were encrypted, because a pop or a push creates such a queue again.
//!
//! Each deleted one has a KV row, written in the entry that deletes it. The row stays until the
//! encryption is ended.

use queen_api::Ack;
use queen_cipher::Vault;
use queen_cycle_core::Round;
use queen_planner_ingest::limits::{REASON_BYTES_MAX, shorten};
use queen_planner_ingest::overlay::KeyStatus;
use queen_record::ids::Tenant;
use queen_state::internal::{DeletedEncryptedTable, InternalTable, Prefix, QueueName};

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
    let name = QueueName { tenant, queue };
    let rows = round.state.rows(Prefix::<DeletedEncryptedTable>::all());
    let others = rows.filter(|(other, _)| *other != name).enumerate();
    // Of two rows with the same time, the one that is listed first counts as older.
    let mut others: Vec<_> =
        others.map(|(at, (other, row))| ((row.updated(), at), other)).collect();
    // Deletions that are planned together remove the same oldest row, so there can be several too many.
    let excess = (others.len() + 1).saturating_sub(ROWS_MAX);
    if excess > 0 {
        others.select_nth_unstable_by_key(excess - 1, |(age, _)| *age);
    }
    let oldest = others.iter().take(excess).map(|(_, other)| DeletedEncryptedTable::delete(*other));
    round.change_rows(oldest.chain([DeletedEncryptedTable::put(name, &())]));
}

pub(super) fn forget_encrypted(round: &mut Round<'_>, tenant: Tenant, queue: &str) {
    round.change_rows([DeletedEncryptedTable::delete(QueueName { tenant, queue })]);
}
