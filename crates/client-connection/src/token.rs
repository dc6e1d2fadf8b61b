//! Caches the token of the caller's callback until the broker rejects it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::error::{Error, ErrorKind};
use crate::transport::BoxFuture;

/// Supplies the bearer token, or says why it cannot.
pub type Callback = Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Token {
    pub(crate) text: Arc<str>,
    /// The number of the callback's call that returned it, from 1.
    pub(crate) number: u64,
}

#[derive(Default)]
pub(crate) struct Tokens {
    calls: AtomicU64,
    /// The highest number of a rejected token.
    rejected: AtomicU64,
    /// Locked during a call of the callback, so that concurrent requests share it.
    current: Mutex<Option<Token>>,
}

impl Tokens {
    /// The number of calls that have begun.
    pub(crate) fn calls(&self) -> u64 {
        self.calls.load(SeqCst)
    }

    pub(crate) fn reject(&self, token: &Token) {
        self.rejected.fetch_max(token.number, SeqCst);
    }

    /// A failure of the callback is transient, like an outage of the broker.
    pub(crate) async fn get(&self, callback: &Callback, timeout: Duration) -> Result<Token, Error> {
        let fetch = async {
            let mut current = self.current.lock().await;
            if let Some(token) =
                current.as_ref().filter(|it| it.number > self.rejected.load(SeqCst))
            {
                return Ok(token.clone());
            }
            let number = self.calls.fetch_add(1, SeqCst) + 1;
            let text = callback().await?.trim().into();
            Ok(current.insert(Token { text, number }).clone())
        };
        let result = tokio::time::timeout(timeout, fetch).await;
        result.unwrap_or_else(|_| Err("it timed out".to_owned())).map_err(|reason| {
            Error::new(ErrorKind::Unavailable, format!("the token callback failed: {reason}"))
        })
    }
}
