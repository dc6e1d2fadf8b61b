//! Every supported signature algorithm, and creating tokens with one.

use std::fmt;
use std::str::FromStr;

use jsonwebtoken::{Algorithm as Library, EncodingKey, Header};
use serde_json::Value;

use crate::algorithm::{Family, UnknownAlgorithm};

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SigningAlgorithm {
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
    /// RSASSA-PSS with SHA-256.
    Ps256,
    /// RSASSA-PSS with SHA-384.
    Ps384,
    /// RSASSA-PSS with SHA-512.
    Ps512,
    /// ECDSA with P-256 and SHA-256.
    Es256,
    /// ECDSA with P-384 and SHA-384.
    Es384,
}

impl SigningAlgorithm {
    pub(super) const ALL: [Self; 12] = [
        Self::Hs256,
        Self::Hs384,
        Self::Hs512,
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::EdDsa,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
    ];

    /// The name, the kind of key, and the algorithm in the library.
    fn properties(self) -> (&'static str, Family, Library) {
        match self {
            Self::Hs256 => ("HS256", Family::Hmac, Library::HS256),
            Self::Hs384 => ("HS384", Family::Hmac, Library::HS384),
            Self::Hs512 => ("HS512", Family::Hmac, Library::HS512),
            Self::Rs256 => ("RS256", Family::Rsa, Library::RS256),
            Self::Rs384 => ("RS384", Family::Rsa, Library::RS384),
            Self::Rs512 => ("RS512", Family::Rsa, Library::RS512),
            Self::EdDsa => ("EdDSA", Family::Ed25519, Library::EdDSA),
            Self::Ps256 => ("PS256", Family::Rsa, Library::PS256),
            Self::Ps384 => ("PS384", Family::Rsa, Library::PS384),
            Self::Ps512 => ("PS512", Family::Rsa, Library::PS512),
            Self::Es256 => ("ES256", Family::P256, Library::ES256),
            Self::Es384 => ("ES384", Family::P384, Library::ES384),
        }
    }

    /// The name in a token's header.
    pub fn name(self) -> &'static str {
        self.properties().0
    }

    /// Whether the key is a shared secret instead of a key pair.
    pub fn uses_secret(self) -> bool {
        self.family() == Family::Hmac
    }

    /// Case-sensitive, as in a token's header.
    pub(super) fn named(name: &str) -> Option<Self> {
        Self::find(|known| known == name)
    }

    /// RFC 9864 gives `EdDSA` with our only curve a name of its own.
    fn find(is_wanted: impl Fn(&str) -> bool) -> Option<Self> {
        let found = Self::ALL.into_iter().find(|algorithm| is_wanted(algorithm.name()));
        found.or_else(|| is_wanted("Ed25519").then_some(Self::EdDsa))
    }

    pub(super) fn family(self) -> Family {
        self.properties().1
    }

    /// Whether this setting accepts `other`. An RSA algorithm accepts every hash size of its padding.
    pub(super) fn takes(self, other: Self) -> bool {
        let is_pss = |algorithm| matches!(algorithm, Self::Ps256 | Self::Ps384 | Self::Ps512);
        let are_rsa = self.family() == Family::Rsa && other.family() == Family::Rsa;
        self == other || (are_rsa && is_pss(self) == is_pss(other))
    }

    pub(super) fn in_library(self) -> Library {
        self.properties().2
    }
}

impl fmt::Display for SigningAlgorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for SigningAlgorithm {
    type Err = UnknownAlgorithm;

    /// Parses a setting, in any letter case.
    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        Self::find(|known| text.trim().eq_ignore_ascii_case(known)).ok_or(UnknownAlgorithm)
    }
}

/// The key cannot sign with the algorithm.
#[derive(Debug, thiserror::Error)]
#[error("cannot sign with {algorithm}: the key must be {} ({cause})", self.expected())]
pub struct SignError {
    algorithm: SigningAlgorithm,
    cause: jsonwebtoken::errors::Error,
}

impl SignError {
    fn expected(&self) -> &'static str {
        match self.algorithm.family() {
            Family::Hmac => "a secret that is not empty",
            Family::Rsa => "an RSA private key in PEM format",
            Family::Ed25519 => "an Ed25519 private key in PKCS #8 PEM format",
            Family::P256 => "a P-256 private key in PKCS #8 PEM format",
            Family::P384 => "a P-384 private key in PKCS #8 PEM format",
        }
    }
}

/// Creates a token. `key` is the secret, or a private key as PEM.
///
/// # Errors
/// The key is invalid or belongs to another algorithm.
pub fn sign(
    algorithm: SigningAlgorithm,
    key: &[u8],
    key_id: Option<&str>,
    claims: &Value,
) -> Result<String, SignError> {
    let key = match algorithm.family() {
        Family::Hmac => EncodingKey::from_secret(key),
        Family::Rsa => EncodingKey::from_rsa_pem(key),
        Family::Ed25519 => EncodingKey::from_ed_pem(key),
        Family::P256 | Family::P384 => EncodingKey::from_ec_pem(key),
    };
    let header = Header { kid: key_id.map(str::to_owned), ..Header::new(algorithm.in_library()) };
    key.and_then(|key| jsonwebtoken::encode(&header, claims, &key))
        .map_err(|cause| SignError { algorithm, cause })
}
