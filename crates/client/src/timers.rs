//! Timers: messages that the broker pushes later.

use std::time::Duration;

use serde::Deserialize;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::push::Push;
use crate::transaction::{Transaction, set};
use crate::{clock, new_id};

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
    /// As [`When::After`], with a limit for a series of timers that replace each other.
    Debounced {
        /// The time until it fires, unless it is replaced.
        delay: Duration,
        /// The longest time from the first of the series.
        max_wait: Duration,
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

    /// Pushes a message after a delay or at a time. Returns the key of its timer, for [`Timers::cancel`].
    ///
    /// If the message has no transaction ID, it gets the part of the key after its last slash.
    pub async fn push_later(&self, when: &When, message: Push) -> Result<String, Error> {
        self.schedule_once(when, delayed(message)?).await
    }

    /// As [`Client::push_later`], and replaces a pending message with the same queue, partition and name.
    pub async fn debounce(&self, name: &str, when: &When, message: Push) -> Result<String, Error> {
        self.schedule_once(when, debounced(name, message)?).await
    }

    async fn schedule_once(&self, when: &When, timer: (String, Push)) -> Result<String, Error> {
        let key = timer.0.clone();
        self.commit(Transaction::new().schedule_once(when, Ok(timer))).await.map(|()| key)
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

    /// Fires a timer now, and returns the ID of its message, or `None` if it is not pending.
    ///
    /// A one-time timer ends with that. A recurring one keeps its schedule.
    pub async fn run(self, queue: &str, key: &str) -> Result<Option<String>, Error> {
        #[derive(Deserialize)]
        struct Fired {
            ok: bool,
            txn: Option<String>,
        }
        let operation = json!({"op": "run", "queue": queue, "timerKey": key, "txn": new_id()});
        let run = Transaction::new().timer(&operation);
        let Fired { ok, txn } = self.0.commit_one(run).await?;
        Ok(txn.filter(|_| ok))
    }
}

/// The key and the message of a delayed push.
pub(crate) fn delayed(message: Push) -> Result<(String, Push), Error> {
    let name = new_id();
    let id = message.transaction_id.clone().unwrap_or_else(|| name.clone());
    Ok(keyed(&name, message.placed(&id)?.transaction_id(id)))
}

/// A token that is limited to some partitions needs a key of this form, without a further slash.
fn keyed(name: &str, message: Push) -> (String, Push) {
    (format!("{}/{}", message.partition, name.replace('%', "%25").replace('/', "%2F")), message)
}

/// The key and the message of a debounced push. A spread message is placed by its name, so that its key stays the same.
pub(crate) fn debounced(name: &str, message: Push) -> Result<(String, Push), Error> {
    if name.is_empty() {
        return Err(Error::invalid("the name of a debounced push must not be empty"));
    }
    Ok(keyed(&format!("debounce:{name}"), message.placed(name)?))
}

/// The operation that sets a timer. `id` is used if the message has none.
pub(crate) fn encode(key: &str, when: &When, message: Push, id: String) -> Result<String, Error> {
    let id = message.transaction_id.clone().unwrap_or(id);
    let message = message.placed(&id)?;
    let mut fields = match when {
        When::After(delay) => json!({"delayMs": clock::millis(*delay)}),
        When::Debounced { delay, max_wait } => {
            json!({"delayMs": clock::millis(*delay), "maxWaitMs": clock::millis(*max_wait)})
        }
        When::At(time) => json!({"deliverAt": time}),
        When::Cron { cron, timezone } => json!({"cron": cron, "timezone": timezone}),
    };
    set(&mut fields, "op", "schedule");
    set(&mut fields, "timerKey", key);
    set(&mut fields, "txn", id);
    set(&mut fields, "payloadEncoding", "json");
    message.encode(&fields)
}
