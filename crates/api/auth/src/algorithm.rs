//! Signature algorithms: those of tokens, and those that the operator accepts.

use std::fmt;
use std::str::FromStr;

use crate::signing::SigningAlgorithm;

/// What kind of key an algorithm needs. A key of one family never meets a token of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// A secret that both sides know.
    Hmac,
    Rsa,
    Ed25519,
    P256,
    P384,
}

/// What the operator accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// This algorithm. An RSA algorithm stands for every hash size of its padding.
    One(SigningAlgorithm),
    /// Every algorithm that a key is set for.
    Auto,
}

impl Accepted {
    /// The default, HMAC with SHA-256.
    pub const HS256: Self = Self::One(SigningAlgorithm::Hs256);

    /// The one algorithm that is named.
    pub fn only(self) -> Option<SigningAlgorithm> {
        match self {
            Self::Auto => None,
            Self::One(own) => Some(own),
        }
    }
}

impl fmt::Display for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.only().map_or("auto", SigningAlgorithm::name))
    }
}

/// The text names no algorithm of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "is not a supported algorithm: use HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, \
     ES256, ES384, EdDSA or auto"
)]
pub struct UnknownAlgorithm;

impl FromStr for Accepted {
    type Err = UnknownAlgorithm;

    /// Reads an operator's text, in any letter case.
    fn from_str(text: &str) -> Result<Self, UnknownAlgorithm> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("auto") {
            return Ok(Self::Auto);
        }
        text.parse().map(Self::One)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(setting: &str, expected: &[&str]) {
        let accepted: Accepted = setting.parse().unwrap();
        let taken = SigningAlgorithm::ALL
            .into_iter()
            .filter(|algorithm| accepted.only().is_none_or(|only| only.takes(*algorithm)));
        assert_eq!(taken.map(SigningAlgorithm::name).collect::<Vec<_>>(), expected, "{setting}");
    }

    #[test]
    fn what_each_setting_accepts() {
        check("HS256", &["HS256"]);
        check("hs384", &["HS384"]);
        check(" HS512 ", &["HS512"]);
        for rsa in ["RS256", "RS384", "RS512"] {
            check(rsa, &["RS256", "RS384", "RS512"]);
        }
        check("PS384", &["PS256", "PS384", "PS512"]);
        check("ES256", &["ES256"]);
        check("EdDSA", &["EdDSA"]);
        check("auto", &SigningAlgorithm::ALL.map(SigningAlgorithm::name));
    }

    #[test]
    fn other_names_are_none() {
        for name in ["", "none", "ES512", "HS1", "HS256,RS256"] {
            assert_eq!(name.parse::<Accepted>(), Err(UnknownAlgorithm), "{name}");
        }
        for name in ["hs256", "eddsa", "EDDSA", "none", "auto", ""] {
            assert_eq!(SigningAlgorithm::named(name), None, "{name}");
        }
    }
}
