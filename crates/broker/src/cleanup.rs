//! Runs compaction and size-based retention for the retention thread, and reads the keys of messages.

use std::time::{Duration, Instant};

use queen_cipher::Vault;
use queen_cycle::{Command, Reply};
use queen_kafka_wire::envelope::Record;
use queen_record::frame::Frame;
use sha2::{Digest, Sha256};
use tokio::sync::oneshot;

use crate::damage::DamageReporter;
use crate::retention::Handles;
pub use queen_reclaim::cleanup::{Cleaner, CleanupError, Key, Source, Task};

/// The key of the Kafka record in a message, as the first 128 bits of its SHA-256.
///
/// # Errors
/// The message cannot be decrypted.
pub fn key_of(vault: &Vault, frame: &Frame<'_>) -> Result<Option<Key>, String> {
    let payload = vault.opened(frame.data, frame.encrypted).map_err(|error| error.to_string())?;
    let record = Record::from_message(&payload, frame.transaction_id.as_bytes());
    let digest = record.key.as_deref().and_then(|key| Sha256::digest(key).first_chunk().copied());
    Ok(digest.map(|digest| Key::new(digest, record.value.is_none())))
}

/// Runs one step, and waits until its proposal is applied. Returns how long it read.
pub(crate) fn run_step(handles: &Handles, cleaner: &mut Cleaner) -> Duration {
    let (started, source) = (Instant::now(), Source::new(&handles.state, handles.reader.qlog()));
    let keys = |frame: &Frame<'_>| key_of(handles.reader.vault(), frame);
    let task = cleaner.step(source, &keys, handles.clock.own());
    let worked = started.elapsed();
    match task {
        Ok(None) => {}
        Ok(Some(Task::Compact(step))) => {
            match ask(handles, |reply| Command::Compact(step, reply)) {
                Some(result) => cleaner.compacted(result, handles.clock.own()),
                None => cleaner.reset(),
            }
        }
        // The next round proposes again whatever was not removed.
        Ok(Some(Task::Trim(trims))) => {
            ask(handles, |reply| Command::Trim(trims, reply)).unwrap_or(());
        }
        Err(error) => report(&handles.damage, error),
    }
    worked
}

/// `None` if this node has stopped leading.
fn ask<T>(handles: &Handles, command: impl FnOnce(Reply<T>) -> Command) -> Option<T> {
    let (reply, response) = oneshot::channel();
    handles.inbox.send_now(command(reply)).ok()?;
    response.blocking_recv().ok()?.ok()
}

pub(crate) fn report(damage: &DamageReporter, error: CleanupError) {
    match error {
        CleanupError::Overtaken => {}
        CleanupError::Read(error) => drop(damage.report(error)),
        error => tracing::warn!("cannot clean up a partition, will retry: {error}"),
    }
}
