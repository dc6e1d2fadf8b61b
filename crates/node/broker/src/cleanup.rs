//! Compaction and size-based retention, and the keys of messages for them.

use queen_cipher::Vault;
use queen_kafka_wire::envelope::Record;
use queen_record::frame::Frame;
use sha2::{Digest, Sha256};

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
