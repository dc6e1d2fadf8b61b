//! Proofs that a member knows the token.
//!
//! ```text
//! signed = HMAC-SHA256(transcript | message) | message
//! transcript = label | role u8 | dialer u64 | listener u64 | dialer's nonce | is TLS u8 | challenge
//! ```
//!
//! The challenge is the listener's nonce. With TLS it is keying material exported from the session, which depends on random
//! values of both ends and differs on the two sides of a proxy.

use bytes::Bytes;
use hmac::{Hmac, Mac};
use rand::Rng;
use sha2::Sha256;

use crate::tasks::Chance;
use crate::tokens::Token;

const LABEL: &[u8] = b"queen raft token proof 1";
const TAG_LEN: usize = 32;

/// A random value that is used for one connection.
pub type Nonce = [u8; 32];

/// From a cryptographic generator, or from the seed in a simulation.
pub fn nonce() -> Nonce {
    let mut nonce = Nonce::default();
    Chance.fill_bytes(&mut nonce);
    nonce
}

/// The end that makes a proof.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    /// The end that connected.
    Dialer = 1,
    /// The end that accepted.
    Listener = 2,
}

/// The values that tie a proof to one connection.
#[derive(Clone, Copy, Debug)]
pub struct Transcript {
    /// The dialer's node ID.
    pub dialer: u64,
    /// The listener's node ID.
    pub listener: u64,
    /// The dialer's nonce.
    pub nonce: Nonce,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The listener's nonce, or the keying material of the TLS session.
    pub challenge: Nonce,
}

impl Transcript {
    /// Appends `message` with its proof.
    pub fn sign(&self, token: &Token, role: Role, message: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&self.mac(token, role, message).finalize().into_bytes());
        out.extend_from_slice(message);
    }

    /// The message, if its proof is valid. Compares in constant time.
    pub fn verify(&self, token: &Token, role: Role, signed: &Bytes) -> Option<Bytes> {
        let (tag, message) = signed.split_at_checked(TAG_LEN)?;
        self.mac(token, role, message).verify_slice(tag).ok()?;
        Some(signed.slice(TAG_LEN..))
    }

    fn mac(&self, token: &Token, role: Role, message: &[u8]) -> Hmac<Sha256> {
        token
            .mac()
            .chain_update(LABEL)
            .chain_update([role as u8])
            .chain_update(self.dialer.to_le_bytes())
            .chain_update(self.listener.to_le_bytes())
            .chain_update(self.nonce)
            .chain_update([u8::from(self.is_tls)])
            .chain_update(self.challenge)
            .chain_update(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::Tokens;

    #[test]
    fn a_proof_is_valid_for_one_token_role_transcript_and_message() {
        let token = Tokens::new("secret", "").current();
        let made =
            Transcript { dialer: 1, listener: 2, nonce: nonce(), is_tls: true, challenge: nonce() };
        let mut bytes = Vec::new();
        made.sign(&token, Role::Dialer, b"message", &mut bytes);
        let signed = Bytes::from(bytes.clone());
        assert_eq!(made.verify(&token, Role::Dialer, &signed).unwrap(), "message");

        assert_eq!(made.verify(&token, Role::Listener, &signed), None);
        assert_eq!(made.verify(&Tokens::new("other", "").current(), Role::Dialer, &signed), None);
        for other in [
            Transcript { dialer: 3, ..made },
            Transcript { listener: 3, ..made },
            Transcript { nonce: nonce(), ..made },
            Transcript { is_tls: false, ..made },
            Transcript { challenge: nonce(), ..made },
        ] {
            assert_eq!(other.verify(&token, Role::Dialer, &signed), None, "{other:?}");
        }
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(made.verify(&token, Role::Dialer, &changed.into()), None);
            assert_eq!(made.verify(&token, Role::Dialer, &signed.slice(..at)), None);
        }
    }
}
