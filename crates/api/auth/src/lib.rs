//! Who calls, and what they may: bearer tokens (JWT, RFC 7519), their signatures, claims and roles.
//!
//! ```text
//!   Authorization -> token (three parts, header) -> key: secret, public key, published keys -> signature
//!                 -> claims (times, issuer, audience) -> Principal -> level of the route
//! ```
//!
//! Invariants:
//! - A1: nothing of a token is believed before its signature fits, but for the choice among the operator's keys, and
//!   between two kinds of refusal.
//! - A2: the kind of key follows from the operator's settings: a public key never serves as a secret, and a key or an
//!   address in the token itself is not looked at.
//! - A3: no token or secret is logged or answered, and no claim except to an operator.
#![forbid(unsafe_code)]

mod algorithm;
mod claims;
mod credentials;
mod denied;
mod discovery;
mod expiring;
mod fetch;
mod key_set;
mod keys;
mod level;
mod object;
mod options;
mod pem;
mod principal;
mod proxy;
mod published;
mod role;
mod signing;
mod skip;
mod token;
mod verified;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::{SystemTime, UNIX_EPOCH};

use hyper::header::HeaderMap;
use sha2::{Digest, Sha256};
use tracing::warn;

pub use algorithm::{Accepted, UnknownAlgorithm};
use claims::Rules;
use credentials::Active;
pub use credentials::{
    Credentials, InvalidCredentials, SECRET_BYTES_MIN, ShortSecret, secret_revocation,
    token_revocation,
};
pub use denied::Denied;
pub use discovery::discovery_url;
use expiring::Expiring;
use keys::{Keys, PublicKey};
pub use level::Level;
pub use options::{AuthError, AuthOptions, JwksOptions};
pub use principal::{Principal, Rejected};
pub use published::Keeper;
use published::PublishedKeys;
pub use role::{Role, RoleNames, Roles};
pub use signing::{SignError, SigningAlgorithm, sign};
use skip::SkipPaths;
use token::{TOKEN_BYTES_MAX, Token};
use verified::{TokenHash, Verified, VerifiedTokens};

/// Lets callers in, or says why not.
#[derive(Debug)]
pub struct Authenticator {
    keys: Keys,
    active: RwLock<Active>,
    /// That of `active`, so that a cached token needs no lock.
    generation: AtomicU64,
    expiring: Expiring,
    is_outdated: AtomicBool,
    published: Option<PublishedKeys>,
    verified: VerifiedTokens,
    rules: Rules,
    skip_paths: SkipPaths,
    /// Whether a token that never ends was told of.
    has_warned: AtomicBool,
}

impl Authenticator {
    /// The authenticator, and the task that its published keys need, where the settings name some.
    ///
    /// # Errors
    /// Settings that nobody can be let in with, or that are none; the start is refused.
    pub fn new(options: AuthOptions) -> Result<(Self, Option<Keeper>), AuthError> {
        options.check()?;
        let keys = Keys::new(&options)?;
        warn_of(&options, &keys);
        let secret = options.secret.as_deref().map(keys::secret_key).transpose()?;
        let rules = Rules::new(&options);
        let jwks = options.jwks.filter(|_| keys.wants_published());
        let (published, keeper) =
            jwks.map(|jwks| published::open(jwks, options.issuer)).transpose()?.unzip();
        let authenticator = Self {
            keys,
            active: RwLock::new(Active::new(secret)),
            generation: AtomicU64::new(0),
            expiring: Expiring::default(),
            is_outdated: AtomicBool::new(false),
            published,
            verified: verified::cache(),
            rules,
            skip_paths: SkipPaths::new(options.skip_paths),
            has_warned: AtomicBool::new(false),
        };
        Ok((authenticator, keeper))
    }

    /// Replaces the secrets and adds the revocations. Tokens that were verified before obey them.
    ///
    /// # Errors
    /// As [`Credentials::check`]. Nothing has changed then.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), InvalidCredentials> {
        let mut active = self.active.write().unwrap_or_else(PoisonError::into_inner);
        *active = active.next(credentials)?;
        self.generation.store(active.generation, Ordering::Release);
        self.is_outdated.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Records that newer credentials could not be loaded, until a reload succeeds.
    pub fn set_outdated(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// Whether the last attempt to load credentials has failed.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed)
    }

    /// The number of revoked tokens and retired secrets.
    pub fn revocations(&self) -> usize {
        self.active().revocations()
    }

    /// The subjects and expiry times of up to 256 long-lived tokens of the node's secrets that
    /// were used in the last day, within a week of their end.
    pub fn expiring_tokens(&self, now: SystemTime) -> BTreeMap<String, u64> {
        self.expiring.subjects(now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs())
    }

    fn active(&self) -> RwLockReadGuard<'_, Active> {
        self.active.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the claims, or paths of nested claims, for [`Principal::grants`] and [`Principal::tenant`]. An empty name
    /// disables the claim, which is the default.
    #[must_use]
    pub fn with_claims(mut self, grants_claim: &str, tenant_claim: &str) -> Self {
        grants_claim.clone_into(&mut self.rules.grants_claim);
        tenant_claim.clone_into(&mut self.rules.tenant_claim);
        self.verified.clear();
        self
    }

    /// Whether a path needs no token.
    pub fn skips(&self, path: &str) -> bool {
        self.skip_paths.holds(path)
    }

    /// Authenticates a request by its headers.
    ///
    /// # Errors
    /// The token is missing or invalid, or the published keys that it needs could not be loaded.
    pub async fn authenticate(
        &self,
        headers: &HeaderMap,
        now: SystemTime,
    ) -> Result<Arc<Principal>, Rejected> {
        self.authenticate_token(token::of_request(headers)?, now).await
    }

    /// Authenticates the holder of a token.
    ///
    /// # Errors
    /// The token is invalid, or the published keys that it needs could not be loaded.
    pub async fn authenticate_token(
        &self,
        text: &str,
        now: SystemTime,
    ) -> Result<Arc<Principal>, Rejected> {
        if text.len() > TOKEN_BYTES_MAX {
            return Err(Denied::Header.into());
        }
        // A clock before 1970 is no reason to let expired tokens in: they are all from later.
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_s = now.as_secs_f64();
        let hash: TokenHash = Sha256::digest(text).into();
        if let Some(known) = self.verified.get(&hash).filter(|known| self.is_trusted(known)) {
            self.rules.check_times(known.claims.times, now_s)?;
            self.expiring.note_use(&known, now.as_secs());
            return Ok(Arc::clone(&known.claims.principal));
        }
        // Boxed, so that the future of a cached token stays small.
        let verified = Box::pin(self.verify(text, now_s)).await?;
        let principal = Arc::clone(&verified.claims.principal);
        self.expiring.note_use(&verified, now.as_secs());
        self.verified.insert(hash, Arc::new(verified));
        Ok(principal)
    }

    /// Whether the key that verified a cached token would still be selected for it.
    fn is_trusted(&self, token: &Verified) -> bool {
        if token.generation != self.generation.load(Ordering::Acquire) {
            return false;
        }
        let Some(signer) = &token.signer else { return true };
        let id = token.key_id.as_deref();
        let own = self.keys.public(token.algorithm);
        let published = self.published.as_ref().filter(|_| id.is_some() || own.is_none());
        let key = published.and_then(|published| published.known(id, token.algorithm)).or(own);
        key.as_ref() == Some(signer)
    }

    async fn verify(&self, text: &str, now_s: f64) -> Result<Verified, Rejected> {
        let token = Token::split(text)?;
        if !self.keys.accepts(token.algorithm) {
            return Err(Denied::Algorithm.into());
        }
        // Read first, so that a reload during these checks makes the result stale.
        let generation = self.active().generation;
        let signer = if token.algorithm.uses_secret() {
            self.active().verify(&token)?;
            None
        } else {
            Some(self.signer(&token, now_s).await?)
        };
        if self.active().is_revoked(&token) {
            return Err(Rejected::Revoked);
        }
        let claims = self.rules.check(&token.claims()?, now_s)?;
        if claims.times.exp.is_none() && !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                "accepted a token without exp, which never expires; set JWT_REQUIRE_EXP=true to reject such tokens"
            );
        }
        let Token { algorithm, key_id, .. } = token;
        let (token_bytes, noted) = (text.len(), AtomicU64::new(0));
        Ok(Verified { algorithm, key_id, signer, claims, token_bytes, generation, noted })
    }

    /// Verifies the signature with a published key if the token names one, and otherwise with the configured key.
    async fn signer(&self, token: &Token<'_>, now_s: f64) -> Result<Arc<PublicKey>, Rejected> {
        let id = token.key_id.as_deref();
        let own = self.keys.public(token.algorithm);
        let verify = |key: Option<Arc<PublicKey>>| -> Result<_, Denied> {
            let key = key.ok_or(Denied::KeyId)?;
            token.verify(&key.decoding_key())?;
            Ok(key)
        };
        let Some(published) = self.published.as_ref().filter(|_| id.is_some() || own.is_none())
        else {
            return Ok(verify(own)?);
        };
        let known = published.known(id, token.algorithm);
        if let Ok(key) = verify(known.clone()) {
            return Ok(key);
        }
        // The provider may have added the key, or replaced it under its old ID.
        let is_current = published.refresh(id, token.algorithm, known.as_ref()).await;
        let key = published.known(id, token.algorithm);
        let is_unknown = key.is_none();
        let verified = if known.is_some() && key == known {
            Err(Denied::Signature)
        } else {
            verify(key.or(own))
        };
        verified.map_err(|denied| {
            let age_s = token.issued_at_s().filter(|_| !is_current).map(|at_s| now_s - at_s);
            let may_be_new = is_unknown && !published.is_absent(id, is_current);
            published
                .unavailable(age_s, may_be_new)
                .map_or(denied.into(), Rejected::KeysUnavailable)
        })
    }
}

/// Tells of settings that work and may not be what was meant.
fn warn_of(options: &AuthOptions, keys: &Keys) {
    if options.jwks.is_some() && !keys.wants_published() {
        let accepted = options.algorithm;
        warn!("JWT_JWKS_URL has no effect: JWT_ALGORITHM={accepted} accepts only JWT_SECRET");
    }
}

#[cfg(test)]
extern crate self as queen_auth;
#[cfg(test)]
mod tests;
