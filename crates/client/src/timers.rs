//! Timers: messages that the broker pushes later.

use std::time::Duration;

use serde::Deserialize;

use crate::client::Client;
use crate::error::Error;
use crate::push::Push;
use crate::transaction::Transaction;

/// When a timer fires, by the broker's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum When {
    /// Once, after a delay.
    After(Duration),
    /// Once, at an RFC 3339 time.
    At(String),
    /// Repeatedly.
    Cron {
        /// The schedule, such as `0 9 * * MON`.
        cron: String,
        /// An IANA time zone, such as `UTC` or `Europe/Rome`.
        timezone: String,
    },
}

/// The broker's timers.
#[derive(Clone, Copy, Debug)]
pub struct Timers<'a>(&'a Client);

impl Client {
    /// Timers.
    pub fn timers(&self) -> Timers<'_> {
        Timers(self)
    }
}

impl Timers<'_> {
    /// Sets a timer that pushes the message. It replaces the queue's timer with the same key.
    pub async fn schedule(self, key: &str, when: &When, message: Push) -> Result<(), Error> {
        self.0.commit(Transaction::new().schedule(key, when, message)).await
    }

    /// Cancels a timer. Returns `false` if it was not pending, for example because it has fired.
    pub async fn cancel(self, queue: &str, key: &str) -> Result<bool, Error> {
        #[derive(Deserialize)]
        struct Cancelled {
            ok: bool,
        }
        let Cancelled { ok } = self.0.commit_one(Transaction::new().cancel(queue, key)).await?;
        Ok(ok)
    }
}
