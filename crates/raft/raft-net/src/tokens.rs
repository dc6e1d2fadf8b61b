//! The tokens that a member proves and accepts, and their replacement at run time.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use hmac::digest::Key;
use hmac::{Hmac, KeyInit};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::link::Link;

/// How long a connection stays usable after its token was dropped, so that requests in flight can finish.
const GRACE: Duration = Duration::from_secs(10);

/// One secret. It is empty on a node without authentication.
pub struct Token {
    secret: String,
    mac: Hmac<Sha256>,
    is_current: AtomicBool,
    expires: OnceLock<Instant>,
}

impl Token {
    fn new(secret: &str) -> Arc<Self> {
        Arc::new(Self {
            secret: secret.to_owned(),
            mac: keyed(secret.as_bytes()),
            is_current: AtomicBool::new(false),
            expires: OnceLock::new(),
        })
    }

    /// Whether authentication is off.
    pub fn is_empty(&self) -> bool {
        self.secret.is_empty()
    }

    /// Whether new connections of this node use it.
    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }

    pub(crate) fn mac(&self) -> Hmac<Sha256> {
        self.mac.clone()
    }

    /// Wraps a link that proved this token. Reading from it fails once the token has expired.
    pub fn guard(self: &Arc<Self>, link: Box<dyn Link>) -> Box<dyn Link> {
        Box::new(Guarded { link, token: self.clone() })
    }
}

/// HMAC-SHA256 whose key is the SHA-256 of the secret.
fn keyed(secret: &[u8]) -> Hmac<Sha256> {
    let mut key = Key::<Hmac<Sha256>>::default();
    for (slot, byte) in key.iter_mut().zip(Sha256::digest(secret)) {
        *slot = byte;
    }
    Hmac::new(&key)
}

/// A member's Raft token, and a second one that it accepts. Clones share them.
#[derive(Clone)]
pub struct Tokens(Arc<Mutex<Pair>>);

struct Pair {
    current: Arc<Token>,
    second: Option<Arc<Token>>,
    /// The empty token, while members without a token are accepted.
    none: Option<Arc<Token>>,
}

impl Pair {
    fn all(&self) -> impl Iterator<Item = &Arc<Token>> {
        std::iter::once(&self.current).chain(&self.second).chain(&self.none)
    }
}

/// Authentication cannot be turned off at run time.
#[derive(Debug, thiserror::Error)]
#[error("the Raft token must not be empty")]
pub struct EmptyToken;

impl Tokens {
    /// An empty `token` turns authentication off. An empty `accept` means no second token.
    pub fn new(token: &str, accept: &str) -> Self {
        let current = Token::new(token);
        current.is_current.store(true, Ordering::Relaxed);
        let second = (!accept.is_empty() && accept != token).then(|| Token::new(accept));
        Self(Arc::new(Mutex::new(Pair { current, second, none: None })))
    }

    /// Also works with members that have no token, so that a cluster can get one node by node.
    #[must_use]
    pub fn optional(self) -> Self {
        let none = Token::new("");
        // A connection that uses it is kept like one that uses the current token.
        none.is_current.store(true, Ordering::Relaxed);
        self.0.lock().none = Some(none);
        self
    }

    /// Replaces both tokens. This node reconnects with the new `token` as its requests finish. Connections that proved a token
    /// which is no longer accepted fail after ten seconds.
    ///
    /// # Errors
    /// `token` is empty. Nothing is changed.
    pub fn replace(&self, token: &str, accept: &str) -> Result<(), EmptyToken> {
        if token.is_empty() {
            return Err(EmptyToken);
        }
        let mut pair = self.0.lock();
        let reuse = |secret: &str| {
            let known = pair.all().find(|known| known.secret == secret);
            known.cloned().unwrap_or_else(|| Token::new(secret))
        };
        let second = (!accept.is_empty() && accept != token).then(|| reuse(accept));
        let next = Pair { current: reuse(token), second, none: pair.none.clone() };
        for dropped in pair.all().filter(|old| !next.all().any(|kept| Arc::ptr_eq(old, kept))) {
            dropped.expires.get_or_init(|| Instant::now() + GRACE);
        }
        for known in pair.all().chain(next.all()).filter(|known| !known.is_empty()) {
            known.is_current.store(Arc::ptr_eq(known, &next.current), Ordering::Relaxed);
        }
        *pair = next;
        Ok(())
    }

    /// The token that this node proves when it connects.
    pub fn current(&self) -> Arc<Token> {
        self.0.lock().current.clone()
    }

    /// The accepted token that passes `check`.
    pub fn find(&self, check: impl Fn(&Token) -> bool) -> Option<Arc<Token>> {
        self.0.lock().all().find(|token| check(token)).cloned()
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

struct Guarded {
    link: Box<dyn Link>,
    token: Arc<Token>,
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.token.expires.get().is_some_and(|expires| *expires <= Instant::now()) {
            let reason = "the connection's Raft token is no longer accepted";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)));
        }
        Pin::new(&mut self.link).poll_read(cx, buf)
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.link).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.link).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    fn accepts(tokens: &Tokens, secret: &str) -> bool {
        tokens.find(|token| token.secret == secret).is_some()
    }

    #[test]
    fn an_empty_token_is_never_accepted_beside_a_real_one() {
        let tokens = Tokens::new("old", "");
        assert!(tokens.replace("", "new").is_err());
        let accepted = ["old", "new", "", "old\0"].map(|secret| accepts(&tokens, secret));
        assert_eq!(accepted, [true, false, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_outlives_its_token_by_the_grace_period_only() {
        let tokens = Tokens::new("old", "new");
        let (old, (near, mut far)) = (tokens.current(), duplex(16));
        let mut link = old.guard(Box::new(near));
        far.write_all(&[1, 2, 3]).await.unwrap();

        tokens.replace("new", "old").unwrap();
        assert!(!old.is_current() && tokens.current().is_current());
        tokio::time::advance(2 * GRACE).await;
        assert_eq!(link.read_u8().await.unwrap(), 1);

        tokens.replace("new", "").unwrap();
        assert!(!accepts(&tokens, "old"));
        assert_eq!(link.read_u8().await.unwrap(), 2);
        tokio::time::advance(GRACE).await;
        assert_eq!(link.read_u8().await.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
