//! Keys that signatures are checked with, parsed once.

use std::sync::Arc;

use jsonwebtoken::crypto::rust_crypto::DEFAULT_PROVIDER;
use jsonwebtoken::{AlgorithmFamily, DecodingKey};

use crate::algorithm::Family;
use crate::options::{AuthError, AuthOptions};
use crate::pem;
use crate::signing::SigningAlgorithm;

/// Bits of an RSA modulus: below, signatures can be forged; above, checking one costs too much.
const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;

/// What every key of this type has passed: length, and shape where the algorithm has one.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PublicKey {
    /// Modulus and exponent, big-endian without zeros in front.
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    Ed25519([u8; 32]),
    /// A point in SEC 1 encoding.
    P256(Vec<u8>),
    P384(Vec<u8>),
}

impl PublicKey {
    /// An RSA key; the reason why it is none ends the sentence "is no public key: ".
    pub(super) fn rsa(n: &[u8], e: &[u8]) -> Result<Self, &'static str> {
        let (n, e) = (without_zeros(n), without_zeros(e));
        let bits = n.first().map_or(0, |first| n.len() * 8 - first.leading_zeros() as usize);
        if bits < RSA_BITS_MIN {
            return Err("its RSA modulus has less than 2048 bits");
        }
        if bits > RSA_BITS_MAX {
            return Err("its RSA modulus has more than 8192 bits");
        }
        let is_odd = |number: &[u8]| number.last().is_some_and(|last| last & 1 == 1);
        if !is_odd(n) || !is_odd(e) || e == [1] || e.len() > 4 {
            return Err("its RSA parameters are invalid");
        }
        Ok(Self::Rsa { n: n.to_vec(), e: e.to_vec() })
    }

    /// An Ed25519 key, as [`Self::rsa`].
    pub(super) fn ed25519(key: &[u8]) -> Result<Self, &'static str> {
        key.try_into().map(Self::Ed25519).map_err(|_| "its Ed25519 key is not 32 bytes long")
    }

    /// An ECDSA key from a point in SEC 1 encoding, as [`Self::rsa`].
    pub(super) fn ecdsa(point: &[u8]) -> Result<Self, &'static str> {
        let key = DecodingKey::from_ec_der(point);
        let is_for = |algorithm| (DEFAULT_PROVIDER.verifier_factory)(&algorithm, &key).is_ok();
        if is_for(jsonwebtoken::Algorithm::ES256) {
            Ok(Self::P256(point.to_vec()))
        } else if is_for(jsonwebtoken::Algorithm::ES384) {
            Ok(Self::P384(point.to_vec()))
        } else {
            Err("its elliptic curve is neither P-256 nor P-384")
        }
    }

    pub(super) fn pem(text: &str) -> Result<Self, &'static str> {
        let key = pem::read(text)?;
        let bytes = key.try_get_as_bytes().map_err(|_| "its content is damaged")?;
        if key.family() == AlgorithmFamily::Ec {
            return Self::ecdsa(bytes);
        }
        if key.family() != AlgorithmFamily::Rsa {
            return Self::ed25519(bytes);
        }
        let numbers = (DEFAULT_PROVIDER.key_utils.rsa_pub_components_from_public_key)(bytes);
        let (n, e) = numbers
            .map_err(|_| "its RSA key is damaged, or has less than 2048 bits or more than 8192")?;
        Self::rsa(&n, &e)
    }

    pub(super) fn family(&self) -> Family {
        match self {
            Self::Rsa { .. } => Family::Rsa,
            Self::Ed25519(_) => Family::Ed25519,
            Self::P256(_) => Family::P256,
            Self::P384(_) => Family::P384,
        }
    }

    pub(super) fn decoding_key(&self) -> DecodingKey {
        match self {
            Self::Rsa { n, e } => DecodingKey::from_rsa_raw_components(n, e),
            Self::Ed25519(key) => DecodingKey::from_ed_der(key),
            Self::P256(point) | Self::P384(point) => DecodingKey::from_ec_der(point),
        }
    }
}

fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    number.get(zeros..).unwrap_or_default()
}

/// The keys of the settings; those that an identity provider publishes come beside them.
#[derive(Debug)]
pub(super) struct Keys {
    /// None accepts every algorithm that has a key.
    only: Option<SigningAlgorithm>,
    has_secret: bool,
    public: Option<Arc<PublicKey>>,
    /// Whether more public keys come from elsewhere.
    has_published: bool,
}

impl Keys {
    /// # Errors
    /// Key material that is none, or none for the accepted algorithm; names the variable.
    pub(super) fn new(options: &AuthOptions) -> Result<Self, AuthError> {
        let accepted = options.algorithm;
        let has_secret = options.secret.as_deref().map(secret_key).transpose()?.is_some();
        let public = options.public_key.as_deref().map(PublicKey::pem).transpose();
        let public = public.map_err(AuthError::PublicKey)?.map(Arc::new);
        let keys = Self {
            only: accepted.only(),
            has_secret,
            public,
            has_published: options.jwks.is_some(),
        };
        if let Some(algorithm) = keys.only {
            if let Some(public) = &keys.public
                && algorithm.family() != Family::Hmac
                && algorithm.family() != public.family()
            {
                return Err(AuthError::OtherFamily(accepted));
            }
            if !keys.have(algorithm.family()) {
                let of_secret = algorithm.family() == Family::Hmac;
                return Err(AuthError::NoKey {
                    accepted,
                    names: if of_secret { "JWT_SECRET" } else { "JWT_PUBLIC_KEY or JWT_JWKS_URL" },
                });
            }
        } else if !keys.has_secret && keys.public.is_none() && !keys.has_published {
            let names = "JWT_SECRET, JWT_PUBLIC_KEY or JWT_JWKS_URL";
            return Err(AuthError::NoKey { accepted, names });
        }
        Ok(keys)
    }

    fn have(&self, family: Family) -> bool {
        match family {
            Family::Hmac => self.has_secret,
            family => {
                let own = self.public.as_ref().is_some_and(|key| key.family() == family);
                own || self.has_published
            }
        }
    }

    /// Whether the algorithm is accepted and there can be a key for it.
    pub(super) fn accepts(&self, algorithm: SigningAlgorithm) -> bool {
        self.only.is_none_or(|only| only.takes(algorithm)) && self.have(algorithm.family())
    }

    /// Whether a key from elsewhere can ever be asked for.
    pub(super) fn wants_published(&self) -> bool {
        self.only.is_none_or(|only| !only.uses_secret())
    }

    /// The public key of the settings, when it is one for this algorithm.
    pub(super) fn public(&self, algorithm: SigningAlgorithm) -> Option<Arc<PublicKey>> {
        self.public.clone().filter(|key| key.family() == algorithm.family())
    }
}

pub(super) fn secret_key(secret: &str) -> Result<DecodingKey, AuthError> {
    if secret.trim().is_empty() {
        return Err(AuthError::SecretIsBlank);
    }
    if secret.contains("-----BEGIN ") {
        // Everybody has a public key: whoever takes it for a secret can sign.
        return Err(AuthError::SecretIsPem);
    }
    DecodingKey::from_secret(secret.as_bytes()).map_err(|_| AuthError::SecretIsBlank)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Accepted;
    use crate::tests::{
        EC_PUBLIC, ED_PUBLIC, RSA_PRIVATE, RSA_PUBLIC, SHORT_RSA_PUBLIC, TLS_CERTIFICATE, options,
    };

    fn refused(change: impl FnOnce(&mut AuthOptions), words: &[&str]) {
        let mut options = options();
        options.secret = None;
        change(&mut options);
        let text = Keys::new(&options).map(|_| ()).unwrap_err().to_string();
        for word in words {
            assert!(text.contains(word), "{word} in {text}");
        }
    }

    #[test]
    fn an_algorithm_without_its_key_is_refused() {
        for name in ["HS256", "HS384", "HS512"] {
            refused(|options| options.algorithm = name.parse().unwrap(), &["JWT_SECRET", name]);
        }
        for name in ["RS256", "RS384", "RS512", "EdDSA"] {
            let with_secret = |options: &mut AuthOptions| {
                options.algorithm = name.parse().unwrap();
                options.secret = Some("of no use here".to_owned());
            };
            refused(with_secret, &["JWT_PUBLIC_KEY", "JWT_JWKS_URL", name]);
        }
        refused(
            |options| options.algorithm = Accepted::Auto,
            &["JWT_SECRET", "JWT_JWKS_URL", "auto"],
        );
    }

    #[test]
    fn a_text_that_is_no_public_key_is_refused() {
        let cut = RSA_PUBLIC.replace("MII", "MIJ");
        for (text, why) in [
            ("nonsense", "not in PEM format"),
            ("-----BEGIN PUBLIC KEY-----\n-----END PUBLIC KEY-----", "damaged"),
            ("-----BEGIN PUBLIC KEY-----\n!\n-----END PUBLIC KEY-----", "damaged"),
            (&cut, "damaged"),
            (RSA_PRIVATE, "private key"),
            (include_str!("../tests/keys/p521.pub.pem"), "neither P-256 nor P-384"),
            (SHORT_RSA_PUBLIC, "less than 2048 bits"),
            (TLS_CERTIFICATE, "certificate"),
        ] {
            let set = |options: &mut AuthOptions| {
                options.algorithm = Accepted::Auto;
                options.public_key = Some(text.to_owned());
            };
            refused(set, &["JWT_PUBLIC_KEY", why]);
        }
    }

    #[test]
    fn a_key_of_another_family_is_refused() {
        for (algorithm, key) in [("RS256", ED_PUBLIC), ("RS256", EC_PUBLIC), ("EdDSA", RSA_PUBLIC)]
        {
            let set = |options: &mut AuthOptions| {
                options.algorithm = algorithm.parse().unwrap();
                options.public_key = Some(key.to_owned());
            };
            refused(set, &["JWT_PUBLIC_KEY", algorithm]);
        }
    }

    #[test]
    fn a_public_key_is_no_secret() {
        let set = |options: &mut AuthOptions| options.secret = Some(RSA_PUBLIC.to_owned());
        refused(set, &["JWT_SECRET", "JWT_PUBLIC_KEY"]);
    }

    #[test]
    fn numbers_of_an_rsa_key() {
        let n = [0xff; 256];
        assert!(PublicKey::rsa(&n, &[1, 0, 1]).is_ok());
        assert_eq!(PublicKey::rsa(&[&[0; 9], &n[..]].concat(), &[0, 3]), PublicKey::rsa(&n, &[3]));
        let even = [&n[..255], &[0xfe]].concat();
        let short = [&[0x7f], &n[..255]].concat();
        for (n, e) in [
            (&*even, &[1, 0, 1][..]),
            (&*short, &[1, 0, 1]),
            (&[0xff; 1025], &[1, 0, 1]),
            (&n, &[1]),
            (&n, &[2]),
            (&n, &[]),
            (&n, &[0]),
            (&n, &[1, 0, 0, 0, 1]),
            (&[], &[1, 0, 1]),
        ] {
            assert!(PublicKey::rsa(n, e).is_err(), "{n:?} {e:?}");
        }
        for len in [0, 31, 33] {
            assert!(PublicKey::ed25519(&vec![9; len]).is_err());
        }
    }
}
