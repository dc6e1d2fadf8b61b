//! The error texts of acks and dead letters, which often quote the payload.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use queen_model::sealed_text::{END, PIECE_BYTES, START, is_sealed};

use crate::envelope::Envelope;
use crate::{CipherError, PayloadCipher, Vault};

/// Keeps a payload's ciphertext from being opened as a text.
const PURPOSE: &[u8] = b"error text";
/// An empty text would mean that the ack reported no error.
const OMITTED: &str = "(omitted, because the broker could not encrypt it)";
const UNREADABLE: &str = "(encrypted)";

impl Vault {
    /// An error text as it is to be stored. In an encrypted queue it is never plain: if it cannot
    /// be encrypted so that every member reads it, a note takes its place.
    pub fn stored_error(&self, text: String, is_encrypted: bool) -> String {
        let text =
            if text.contains([START, END]) { text.replace([START, END], "\u{fffd}") } else { text };
        if !is_encrypted || text.is_empty() {
            return text;
        }
        match self.cipher().filter(|_| !self.keys_differ()).map(|cipher| seal(cipher, &text)) {
            Some(Ok(sealed)) => sealed,
            Some(Err(error)) => {
                tracing::error!("cannot encrypt an error text: {error}");
                OMITTED.to_owned()
            }
            None => OMITTED.to_owned(),
        }
    }

    /// A stored error text as it is shown. A note takes the place of what this node cannot read.
    pub fn shown_error<'t>(&self, stored: &'t str) -> Cow<'t, str> {
        if !is_sealed(stored) {
            return stored.into();
        }
        let mut parts = stored.split(START);
        let mut shown = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (piece, rest) = part.split_once(END).unwrap_or((part, ""));
            match self.cipher().and_then(|cipher| open(cipher, piece)) {
                Some(text) => shown += &text,
                None if shown.ends_with(UNREADABLE) => {}
                None => shown += UNREADABLE,
            }
            shown += rest;
        }
        shown.into()
    }
}

/// A piece is `iv 16 | tag 16 | ciphertext`.
fn seal(cipher: &PayloadCipher, mut text: &str) -> Result<String, CipherError> {
    let mut sealed = String::new();
    while !text.is_empty() {
        let (piece, rest) = text.split_at(text.floor_char_boundary(PIECE_BYTES));
        let Envelope { encrypted, iv, auth_tag } = cipher.encrypt(piece.as_bytes(), PURPOSE)?;
        sealed.push(START);
        STANDARD_NO_PAD.encode_string([&iv[..], &auth_tag, &encrypted].concat(), &mut sealed);
        sealed.push(END);
        text = rest;
    }
    Ok(sealed)
}

fn open(cipher: &PayloadCipher, piece: &str) -> Option<String> {
    let bytes = STANDARD_NO_PAD.decode(piece).ok()?;
    let (iv, rest) = bytes.split_first_chunk()?;
    let (auth_tag, encrypted) = rest.split_first_chunk()?;
    let envelope = Envelope { encrypted: encrypted.to_vec(), iv: *iv, auth_tag: *auth_tag };
    String::from_utf8(cipher.decrypt(envelope, PURPOSE).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use metrics::Counter;

    use super::*;
    use crate::{EncryptionKey, VaultCounters};

    fn vault() -> Vault {
        let (sealed, opened, failed) = (Counter::noop(), Counter::noop(), Counter::noop());
        let key = EncryptionKey::parse(&"ab".repeat(32)).unwrap();
        Vault::new(Some(&key), VaultCounters { sealed, opened, failed })
    }

    #[test]
    fn a_text_returns_whole_among_plain_words() {
        let (vault, text) = (vault(), "card 4111 ü ".repeat(100));
        let stored = vault.stored_error(text.clone(), true);
        assert!(!stored.contains("card 4111"));
        assert_eq!(vault.shown_error(&format!("last: {stored}.")), format!("last: {text}."));
        assert_eq!(Vault::without_key().shown_error(&stored), UNREADABLE);
    }

    #[test]
    fn a_text_that_not_every_member_could_read_is_omitted() {
        let vault = vault();
        assert_eq!(Vault::without_key().stored_error("secret".into(), true), OMITTED);
        vault.set_keys_differ(true);
        assert_eq!(vault.stored_error("secret".into(), true), OMITTED);
    }

    #[test]
    fn a_client_cannot_have_a_stolen_piece_decrypted() {
        let vault = vault();
        let stolen = vault.stored_error("secret".into(), true);
        let stored = vault.stored_error(stolen, false);
        assert!(!vault.shown_error(&stored).contains("secret"));
    }
}
