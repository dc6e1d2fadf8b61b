//! Items of earlier releases that have been superseded. They still work, and nothing else in the workspace uses them.
#![expect(deprecated, reason = "this module implements the deprecated items")]

use std::time::SystemTime;

use hyper::header::HeaderMap;

use crate::{Authenticator, Denied, Rejected, Roles, SigningAlgorithm};

/// What a token may be signed with.
#[deprecated(note = "use `SigningAlgorithm`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// HMAC with SHA-256.
    Hs256,
    /// HMAC with SHA-384.
    Hs384,
    /// HMAC with SHA-512.
    Hs512,
    /// RSASSA-PKCS1-v1_5 with SHA-256.
    Rs256,
    /// RSASSA-PKCS1-v1_5 with SHA-384.
    Rs384,
    /// RSASSA-PKCS1-v1_5 with SHA-512.
    Rs512,
    /// Ed25519.
    EdDsa,
}

impl From<Algorithm> for SigningAlgorithm {
    fn from(algorithm: Algorithm) -> Self {
        Self::Basic(algorithm)
    }
}

/// Who calls.
#[deprecated(note = "use `Principal`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The token's subject; none when it has none or an empty one.
    pub sub: Option<String>,
    /// What it may do.
    pub roles: Roles,
}

impl Authenticator {
    /// Who sends a request with these headers.
    ///
    /// # Errors
    /// Why its token is not accepted; never [`Denied::Level`], which is about a route.
    #[deprecated(note = "use `authenticate`")]
    pub async fn identify(&self, headers: &HeaderMap, now: SystemTime) -> Result<Identity, Denied> {
        match self.authenticate(headers, now).await {
            Ok(principal) => Ok(Identity { sub: principal.sub.clone(), roles: principal.roles }),
            Err(Rejected::Denied(denied)) => Err(denied),
            Err(Rejected::KeysUnavailable(_)) => Err(Denied::KeyId),
            Err(Rejected::Revoked) => Err(Denied::Expired),
        }
    }
}
