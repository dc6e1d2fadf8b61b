//! The secrets and revocations, which a running node can replace.

use std::collections::HashSet;

use jsonwebtoken::DecodingKey;
use sha2::{Digest, Sha256};

use crate::Denied;
use crate::keys::secret_key;
use crate::token::Token;

/// Anyone who has one token can find a shorter secret by guessing.
pub const SECRET_BYTES_MIN: usize = 32;

/// The main secret has fewer than [`SECRET_BYTES_MIN`] bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "JWT_SECRET has fewer than {SECRET_BYTES_MIN} bytes, so it can be guessed: make one with `openssl \
     rand -hex 32`, and keep the old one in JWT_SECRET_ACCEPT until its tokens are replaced"
)]
pub struct ShortSecret;

/// What [`Authenticator::reload`](crate::Authenticator::reload) takes.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The secret of the HS algorithms.
    pub secret: Option<String>,
    /// A second secret that is accepted, unless it is retired.
    pub accept: Option<String>,
    /// Lines of [`token_revocation`] and [`secret_revocation`]. `#` starts a comment.
    pub revoked: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Whether a node can start with these.
    ///
    /// # Errors
    /// A secret or a line is invalid, or the secret is retired.
    pub fn check(&self) -> Result<(), InvalidCredentials> {
        Active::default().next(self).map(drop)
    }
}

/// Why credentials cannot be used. The text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidCredentials(String);

/// The line that revokes a token; `None` if the text is not a token.
pub fn token_revocation(token: &str) -> Option<String> {
    let token = Token::split(token).ok().filter(|token| token.claims().is_ok())?;
    Some(line_of(&token))
}

/// The line that retires a secret.
pub fn secret_revocation(secret: &str) -> String {
    line("secret", secret)
}

/// It leaves out the signature, of which anyone can make a second valid form with ECDSA.
fn line_of(token: &Token<'_>) -> String {
    line("token", token.text.rsplit_once('.').map_or(token.text, |(signed, _)| signed))
}

fn line(kind: &str, text: &str) -> String {
    format!("{kind} {}", hex::encode(Sha256::digest(text)))
}

/// The credentials in use.
#[derive(Default)]
pub(super) struct Active {
    /// A cached token of another generation is verified again.
    pub(super) generation: u64,
    secrets: Vec<DecodingKey>,
    revoked: HashSet<String>,
}

impl std::fmt::Debug for Active {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Active").field("generation", &self.generation).finish_non_exhaustive()
    }
}

impl Active {
    pub(super) fn new(secret: Option<DecodingKey>) -> Self {
        Self { secrets: Vec::from_iter(secret), ..Self::default() }
    }

    /// Revocations are only added, so a file that is deleted or half written revives nothing.
    pub(super) fn next(&self, credentials: &Credentials) -> Result<Self, InvalidCredentials> {
        let invalid = |text: &str| Err(InvalidCredentials(text.to_owned()));
        let mut revoked = self.revoked.clone();
        parse(&credentials.revoked, &mut revoked)?;
        let is_retired = |secret: &&str| revoked.contains(&secret_revocation(secret));
        let (secret, accept) = (credentials.secret.as_deref(), credentials.accept.as_deref());
        if secret.as_ref().is_some_and(is_retired) {
            return invalid(
                "JWT_SECRET is retired in the list of revocations: use the current one",
            );
        }
        if secret.is_none() && accept.is_some() {
            return invalid("JWT_SECRET_ACCEPT is set, but JWT_SECRET is not in use");
        }
        let mut secrets = Vec::new();
        let accept = accept.filter(|secret| !is_retired(secret));
        for (name, secret) in [("JWT_SECRET", secret), ("JWT_SECRET_ACCEPT", accept)] {
            let Ok(key) = secret.map(secret_key).transpose() else {
                return invalid(&format!("{name} is blank, or contains PEM data"));
            };
            secrets.extend(key);
        }
        if secret.is_some_and(|secret| secret.len() < SECRET_BYTES_MIN) {
            return invalid(&ShortSecret.to_string());
        }
        Ok(Self { generation: self.generation + 1, secrets, revoked })
    }

    pub(super) fn verify(&self, token: &Token<'_>) -> Result<(), Denied> {
        let is_signed = self.secrets.iter().any(|key| token.verify(key).is_ok());
        is_signed.then_some(()).ok_or(Denied::Signature)
    }

    pub(super) fn is_revoked(&self, token: &Token<'_>) -> bool {
        !self.revoked.is_empty() && self.revoked.contains(&line_of(token))
    }

    pub(super) fn revocations(&self) -> usize {
        self.revoked.len()
    }
}

fn parse(text: &str, revoked: &mut HashSet<String>) -> Result<(), InvalidCredentials> {
    let is_hash = |word: &str| word.len() == 64 && word.bytes().all(|it| it.is_ascii_hexdigit());
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        let entry = line.split('#').next().unwrap_or_default().to_ascii_lowercase();
        match entry.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            [kind @ ("token" | "secret"), hash] if is_hash(hash) => {
                revoked.insert(format!("{kind} {hash}"));
            }
            // The line is not quoted, because it may be a whole token.
            _ => {
                return Err(InvalidCredentials(format!(
                    "line {number} of the list of revocations is invalid: \
                     `queen token hash` prints the line for a token"
                )));
            }
        }
    }
    Ok(())
}
