//! Payloads encrypted at rest: AES-256-GCM, one key per node, each payload for itself.
//!
//! ```text
//!   push ──> Sealing::of(queue).stored(payload) ──> frame, flag 4 ──> log, dead letter, store
//!   pop, detail, dead letters <── Vault::opened(data, flag) <──────────────┘
//! ```
//!
//! X1. A frame's flag, and nothing else, says whether its data is an envelope; a dead letter carries the flag along.
//! X2. Every payload that is stored passes [`Sealing`], every payload that is shown passes [`Vault::opened`].
//! X3. The key's fingerprint is durable before the first envelope can be.
//! X4. What does not open is an error that names it: never the envelope as data, never nothing.
//!
//! The envelope is that of existing data directories. It authenticates the payload, not its place: whoever can write
//! to the disk can put one message's envelope in another's place.
#![forbid(unsafe_code)]

mod envelope;
mod errors;
pub mod fingerprint;
mod vault;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use aes_gcm::aead::{AeadInOut, KeyInit};
use aes_gcm::{Aes256Gcm, Nonce};
use hmac::{Hmac, Mac};
use rand::TryRng;
use rand::rngs::SysRng;
use sha2::Sha256;

pub use envelope::sealed_len_max;
use envelope::{Envelope, IV_LEN};
pub use fingerprint::FingerprintError;
pub use vault::{QueueSealing, Sealing, Stored, Vault, VaultCounters};

/// Bytes of a key.
pub const KEY_LEN: usize = 32;
/// Bytes of the IV that the cipher uses; the envelope keeps sixteen.
const NONCE_LEN: usize = 12;
/// Bytes of a fingerprint.
const FINGERPRINT_LEN: usize = 16;
/// Bytes that HMAC-SHA256 takes for a key.
const HMAC_BLOCK_LEN: usize = 64;
/// What the key signs for its fingerprint.
const FINGERPRINT_TEXT: &[u8] = b"queen: fingerprint of an encryption key, 1";

/// A key. Never shown.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptionKey([u8; KEY_LEN]);

/// A text that is no key; it does not say the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyTextError {
    /// Too long or too short.
    #[error("has {0} characters: a key has 64 hex digits")]
    Length(usize),
    /// Something else than hex digits.
    #[error("contains non-hex characters: a key has 64 hex digits")]
    Digits,
}

impl EncryptionKey {
    /// The key of 64 hex digits.
    ///
    /// # Errors
    /// The text is no key.
    pub fn parse(text: &str) -> Result<Self, KeyTextError> {
        if text.len() != KEY_LEN * 2 {
            return Err(KeyTextError::Length(text.chars().count()));
        }
        let mut key = [0; KEY_LEN];
        hex::decode_to_slice(text, &mut key).map_err(|_| KeyTextError::Digits)?;
        Ok(Self(key))
    }

    /// The key's fingerprint in hex, to compare keys without revealing them.
    pub fn fingerprint_text(&self) -> String {
        hex::encode(self.fingerprint())
    }

    /// A mark by which the key is known again, and from which it cannot be found: a part of its HMAC-SHA256.
    fn fingerprint(&self) -> [u8; FINGERPRINT_LEN] {
        // HMAC fills a short key up with zeros, here by hand: a whole block is a key that cannot be refused.
        let mut block = [0; HMAC_BLOCK_LEN];
        block.iter_mut().zip(self.0).for_each(|(to, from)| *to = from);
        let mut mac = Hmac::<Sha256>::new(&block.into());
        mac.update(FINGERPRINT_TEXT);
        let full = mac.finalize().into_bytes();
        let mut mark = [0; FINGERPRINT_LEN];
        mark.iter_mut().zip(full).for_each(|(to, from)| *to = from);
        mark
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<a key>")
    }
}

/// Why a payload is not sealed or opened. Says nothing of key or payload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    /// An envelope or an encrypted queue, and no key.
    #[error("it is encrypted, and this node has no QUEEN_ENCRYPTION_KEY")]
    NoKey,
    /// Data that should be an envelope.
    #[error("its encrypted envelope is damaged: {0}")]
    Envelope(&'static str),
    /// The tag does not fit: another key, or changed bytes.
    #[error(
        "decryption failed: it was encrypted with a different QUEEN_ENCRYPTION_KEY, or is corrupt"
    )]
    Tag,
    /// No IV, so nothing can be sealed.
    #[error("cannot get random bytes from the operating system: {0}")]
    Random(String),
    /// Above what one call of the cipher can take.
    #[error("a payload of {0} bytes is too large to be encrypted")]
    TooLarge(usize),
}

/// Seals and opens payloads with one key.
pub struct PayloadCipher {
    aead: Aes256Gcm,
    /// The next IV of a simulated node.
    counted_iv: Option<AtomicU64>,
}

impl PayloadCipher {
    /// The cipher of a key.
    pub fn new(key: &EncryptionKey) -> Self {
        Self { aead: Aes256Gcm::new(&key.0.into()), counted_iv: None }
    }

    /// The envelope of a payload, under an IV of its own.
    ///
    /// # Errors
    /// [`CipherError::Random`], [`CipherError::TooLarge`]: the payload must not be stored.
    pub fn seal(&self, payload: &[u8]) -> Result<Vec<u8>, CipherError> {
        Ok(self.encrypt(payload, b"")?.to_bytes())
    }

    /// `purpose` is authenticated with the data.
    fn encrypt(&self, payload: &[u8], purpose: &[u8]) -> Result<Envelope, CipherError> {
        let mut iv = [0; IV_LEN];
        if let Some(next) = &self.counted_iv {
            iv = u128::from(next.fetch_add(1, Ordering::Relaxed)).to_le_bytes();
        } else {
            // From the operating system each time: there is no state that a restart, a copy of the machine or a fork of
            // the process could repeat.
            SysRng
                .try_fill_bytes(&mut iv)
                .map_err(|error| CipherError::Random(error.to_string()))?;
        }
        let mut data = payload.to_vec();
        let tag = self
            .aead
            .encrypt_inout_detached(&nonce(&iv), purpose, data.as_mut_slice().into())
            .map_err(|_| CipherError::TooLarge(payload.len()))?;
        let auth_tag = tag.into();
        Ok(Envelope { encrypted: data, iv, auth_tag })
    }

    /// The payload of an envelope.
    ///
    /// # Errors
    /// [`CipherError::Envelope`], [`CipherError::Tag`]: nothing may be shown in its place.
    pub fn open(&self, envelope: &[u8]) -> Result<Vec<u8>, CipherError> {
        self.decrypt(Envelope::parse(envelope).map_err(CipherError::Envelope)?, b"")
    }

    fn decrypt(&self, envelope: Envelope, purpose: &[u8]) -> Result<Vec<u8>, CipherError> {
        let Envelope { encrypted: mut data, iv, auth_tag } = envelope;
        self.aead
            .decrypt_inout_detached(
                &nonce(&iv),
                purpose,
                data.as_mut_slice().into(),
                &auth_tag.into(),
            )
            .map_err(|_| CipherError::Tag)?;
        Ok(data)
    }
}

impl fmt::Debug for PayloadCipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PayloadCipher")
    }
}

/// The IV's first twelve bytes: the size that GCM takes as it is.
fn nonce(iv: &[u8; IV_LEN]) -> Nonce<aes_gcm::aes::cipher::consts::U12> {
    let mut nonce = [0; NONCE_LEN];
    nonce.iter_mut().zip(iv).for_each(|(to, from)| *to = *from);
    nonce.into()
}

#[cfg(test)]
mod tests;
