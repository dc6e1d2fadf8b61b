//! Limits, pauses, purges and the backlog of one customer's partitions (rule K1).

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::clock::Moment;
use crate::error::Error;
use crate::new_id;
use crate::transaction::set;
use crate::transport::{Request, VersionCheck};

/// How long the check of the separator may delay a call that has succeeded.
const CHECK_TIME: Duration = Duration::from_secs(5);

/// One customer's partitions, in a queue that has a separator.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct KeyScope<'a> {
    client: &'a Client,
    queue: &'a str,
    key: &'a str,
    group: Option<&'a str>,
}

/// Changes of a key's limits. `None` removes a field, so that the queue's setting for each key
/// applies again.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct KeyLimits {
    fields: Map<String, Value>,
    /// JSON would turn such a rate into null, which removes the limit.
    has_non_finite_rate: bool,
}

impl KeyLimits {
    /// Delivered messages per second.
    pub fn rate_per_second(mut self, rate: impl Into<Option<f64>>) -> Self {
        let rate = rate.into();
        self.has_non_finite_rate = rate.is_some_and(|rate| !rate.is_finite());
        self.with("ratePerSecond", rate)
    }

    /// Messages that may be delivered at once after an idle period.
    pub fn burst(self, messages: impl Into<Option<u32>>) -> Self {
        self.with("burst", messages.into())
    }

    /// Leased partitions.
    pub fn max_in_flight(self, partitions: impl Into<Option<u32>>) -> Self {
        self.with("maxInFlight", partitions.into())
    }

    /// Unconsumed messages beyond which pushes are refused.
    pub fn max_backlog(self, messages: impl Into<Option<u64>>) -> Self {
        self.with("maxBacklog", messages.into())
    }

    /// A higher one goes first.
    pub fn priority(self, priority: impl Into<Option<i32>>) -> Self {
        self.with("priority", priority.into())
    }

    /// The share among the keys of one priority.
    pub fn weight(self, weight: impl Into<Option<u32>>) -> Self {
        self.with("weight", weight.into())
    }

    fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(name.to_owned(), value.into());
        self
    }

    fn into_json(self) -> Result<Value, Error> {
        if self.has_non_finite_rate {
            return Err(Error::invalid("the rate must be a finite number"));
        }
        Ok(self.fields.into())
    }
}

/// What the keys of one priority share by weight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Share {
    /// The delivered messages.
    #[default]
    Messages,
    /// The workers' time.
    Time,
}

/// Changes for [`Client::configure_keys`]. `None` removes a field. Each limit applies to every key
/// that does not set its own.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct KeySettings {
    changes: KeyLimits,
    group: Option<String>,
}

impl KeySettings {
    /// A partition's key is its name up to the first separator. Spread jobs need `/`.
    pub fn separator<'a>(self, separator: impl Into<Option<&'a str>>) -> Self {
        Self { changes: self.changes.with("separator", separator.into()), ..self }
    }

    /// What the keys share.
    pub fn share(self, share: Share) -> Self {
        let name = match share {
            Share::Messages => "messages",
            Share::Time => "time",
        };
        Self { changes: self.changes.with("share", name), ..self }
    }

    /// Delivered messages per second.
    pub fn rate_per_second(self, rate: impl Into<Option<f64>>) -> Self {
        Self { changes: self.changes.rate_per_second(rate), ..self }
    }

    /// Messages that may be delivered at once after an idle period.
    pub fn burst(self, messages: impl Into<Option<u32>>) -> Self {
        Self { changes: self.changes.burst(messages), ..self }
    }

    /// Leased partitions.
    pub fn max_in_flight(self, partitions: impl Into<Option<u32>>) -> Self {
        Self { changes: self.changes.max_in_flight(partitions), ..self }
    }

    /// Unconsumed messages beyond which pushes are refused.
    pub fn max_backlog(self, messages: impl Into<Option<u64>>) -> Self {
        Self { changes: self.changes.max_backlog(messages), ..self }
    }

    /// Restricts the changes to one consumer group.
    pub fn group(self, group: impl Into<String>) -> Self {
        Self { group: Some(group.into()), ..self }
    }
}

/// What a purge has removed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Purged {
    /// The partitions that it covered.
    pub partitions: u64,
    /// The messages, consumed or not.
    pub messages: u64,
    /// Those of them that were not consumed.
    pub pending: u64,
    /// The size of the messages.
    pub bytes: u64,
    /// The timers that it has cancelled.
    #[serde(default)]
    pub timers: u64,
    /// The timers that will still push to the key.
    #[serde(default, rename = "timersLeft")]
    pub timers_left: u64,
}

/// The state of a key.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct KeyBacklog {
    /// The unconsumed messages of the slowest group.
    pub backlog: u64,
    /// The leased partitions.
    pub in_flight: u64,
    /// The number of its partitions.
    pub partitions: u64,
    /// The partitions in which a message has run out of retries.
    pub held_partitions: u64,
    /// How long the oldest unconsumed message has waited.
    pub oldest_wait_seconds: u64,
    /// Whether a pause covers it.
    pub paused: bool,
    /// Whether it needs a person.
    pub needs_attention: bool,
    /// Why the most urgent partition waits, such as `rate_limited`.
    pub reason: Option<String>,
    /// The reason as a sentence.
    pub explanation: Option<String>,
    /// Its limit on deliveries.
    pub rate_per_second: Option<f64>,
    /// Its limit on leased partitions.
    pub max_in_flight: Option<u64>,
    /// Its cap.
    pub max_backlog: Option<u64>,
    /// Its recent part of the workers' time, from 0 to 1.
    pub worker_share: Option<f64>,
    /// How long one of its messages is usually leased.
    pub job_seconds: Option<f64>,
}

impl Client {
    /// One customer's partitions. For the key/value store, see [`Client::kv`].
    pub fn key<'a>(&'a self, queue: &'a str, key: &'a str) -> KeyScope<'a> {
        KeyScope { client: self, queue, key, group: None }
    }

    /// Changes the given settings of all keys of a queue in one step, and keeps all others.
    pub async fn configure_keys(&self, queue: &str, settings: KeySettings) -> Result<(), Error> {
        let group = settings.group.as_deref();
        if queue.is_empty() || group == Some("") {
            return Err(Error::invalid("the queue and group must not be empty"));
        }
        self.patch_limits(queue, group, json!({"perKey": settings.changes.into_json()?})).await?;
        self.check_separator(queue).await;
        Ok(())
    }

    async fn patch_limits(
        &self,
        queue: &str,
        group: Option<&str>,
        patch: Value,
    ) -> Result<(), Error> {
        let mut request = Request::new("PATCH", &["limits", queue])
            .repeatable()
            .with_some("consumerGroup", group)
            .json(&patch);
        request.headers.push(("prefer", "return=minimal".to_owned()));
        let connection = &self.connection;
        connection.call_until(connection.deadline(), &request, Value::is_object).await.map(drop)
    }

    /// Warns if the queue's separator leaves spread jobs outside their keys (rule K2).
    async fn check_separator(&self, queue: &str) {
        match self.has_uncovered_jobs(queue).await {
            Ok(true) => tracing::warn!(
                "the separator of queue {queue:?} is not \"/\", so its keys do not cover the jobs \
                 that were pushed with key and spread"
            ),
            // A token for some partitions or groups may not read the limits.
            Err(error) if error.status != Some(403) => {
                tracing::warn!("cannot check the separator of queue {queue:?}: {error}");
            }
            _ => {}
        }
    }

    async fn has_uncovered_jobs(&self, queue: &str) -> Result<bool, Error> {
        let connection = &self.connection;
        let deadline = Moment::now().plus(CHECK_TIME);
        let request = Request::get(&["limits", queue]);
        let limits = connection.call_until(deadline, &request, Value::is_object).await?;
        if matches!(limits.pointer("/perKey/separator").and_then(Value::as_str), None | Some("/")) {
            return Ok(false);
        }
        let request = Request::get(&["resources", "keys"])
            .with("queue", queue)
            .with("search", "/spread")
            .with("limit", "1");
        let page = connection.call_until(deadline, &request, Value::is_object).await?;
        Ok(page.pointer("/keys/0").is_some())
    }
}

impl<'a> KeyScope<'a> {
    /// Restricts the calls to one consumer group.
    pub fn group(self, group: &'a str) -> Self {
        Self { group: Some(group), ..self }
    }

    /// Changes the given limits in one step, and keeps all others.
    pub async fn limit(self, limits: KeyLimits) -> Result<(), Error> {
        self.patch_limits(limits.into_json()?).await?;
        self.client.check_separator(self.queue).await;
        Ok(())
    }

    /// Removes the key's own limits. The queue's limits for each key then apply.
    pub async fn unlimit(self) -> Result<(), Error> {
        self.patch_limits(Value::Null).await
    }

    /// Stops the key's deliveries. Pushes and running jobs continue.
    pub async fn pause(self) -> Result<(), Error> {
        self.set_pause("pause").await?;
        self.client.check_separator(self.queue).await;
        Ok(())
    }

    /// Ends the pause that has exactly this scope.
    pub async fn resume(self) -> Result<(), Error> {
        self.set_pause("resume").await
    }

    /// Removes the messages that the key has now. It acts for all groups, so the scope must not
    /// name one. Dead letters and timers stay.
    pub async fn purge(self) -> Result<Purged, Error> {
        self.remove(false).await
    }

    /// As [`KeyScope::purge`], and also cancels the key's delayed jobs. Recurring timers stay.
    pub async fn purge_with_timers(self) -> Result<Purged, Error> {
        self.remove(true).await
    }

    async fn remove(self, cancels_timers: bool) -> Result<Purged, Error> {
        self.check()?;
        if self.group.is_some() {
            return Err(Error::invalid("a purge removes messages for all groups: give no group"));
        }
        let mut body = json!({"queue": self.queue, "key": self.key, "idempotencyKey": new_id()});
        if cancels_timers {
            set(&mut body, "timers", true);
        }
        let purged = self.client.connection.call(&Request::post(&["purge"]).json(&body)).await?;
        self.client.check_separator(self.queue).await;
        Ok(purged)
    }

    /// The key's state, or the default if the broker does not list the key.
    pub async fn backlog(self) -> Result<KeyBacklog, Error> {
        #[derive(Deserialize)]
        struct Page {
            keys: Vec<KeyBacklog>,
        }
        self.check()?;
        let request = Request::get(&["resources", "keys"])
            .with("queue", self.queue)
            .with("key", self.key)
            .with_some("consumerGroup", self.group);
        let Page { mut keys } = self.client.connection.call(&request).await?;
        let backlog = keys.pop().unwrap_or_default();
        if backlog.partitions == 0 {
            self.client.check_separator(self.queue).await;
        }
        Ok(backlog)
    }

    /// The broker can read an empty name as an absent one, which would widen the scope.
    fn check(self) -> Result<(), Error> {
        if self.queue.is_empty() || self.key.is_empty() || self.group == Some("") {
            return Err(Error::invalid("the queue, key and group must not be empty"));
        }
        Ok(())
    }

    async fn patch_limits(self, limits: Value) -> Result<(), Error> {
        self.check()?;
        self.client.patch_limits(self.queue, self.group, json!({"keys": {self.key: limits}})).await
    }

    async fn set_pause(self, route: &str) -> Result<(), Error> {
        self.check()?;
        let connection = &self.client.connection;
        let mut body = json!({"queue": self.queue, "key": self.key});
        if let Some(group) = self.group {
            set(&mut body, "consumerGroup", group);
        }
        let request = Request::post(&[route]).json(&body).checking(VersionCheck::Strict);
        let is_complete = |response: &Value| response.get("paused").is_some();
        connection.call_until(connection.deadline(), &request, is_complete).await.map(drop)
    }
}
