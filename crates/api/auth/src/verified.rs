//! The cache of verified tokens. Verifying a signature and parsing claims cost more than most requests.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::claims::Checked;
use crate::keys::PublicKey;
use crate::signing::SigningAlgorithm;

const TOKENS_MAX: usize = 32_768;
/// The least weight of an entry. Longer tokens displace several short ones.
const TOKEN_BYTES_MIN: usize = 1024;

/// The SHA-256 hash of a token.
pub(super) type TokenHash = [u8; 32];

/// A token whose signature and claims were valid. Its times and its key must be checked again on each use.
#[derive(Debug)]
pub(super) struct Verified {
    pub(super) algorithm: SigningAlgorithm,
    pub(super) key_id: Option<String>,
    /// None for a secret.
    pub(super) signer: Option<Arc<PublicKey>>,
    pub(super) claims: Checked,
    pub(super) token_bytes: usize,
    /// That of the credentials which it was checked against.
    pub(super) generation: u64,
    /// The minute of its last recorded use.
    pub(super) noted: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ByLength;

impl Weighter<TokenHash, Arc<Verified>> for ByLength {
    fn weight(&self, _: &TokenHash, token: &Arc<Verified>) -> u64 {
        token.token_bytes.max(TOKEN_BYTES_MIN) as u64
    }
}

pub(super) type VerifiedTokens = Cache<TokenHash, Arc<Verified>, ByLength>;

pub(super) fn cache() -> VerifiedTokens {
    Cache::with_weighter(TOKENS_MAX, (TOKENS_MAX * TOKEN_BYTES_MIN) as u64, ByLength)
}
