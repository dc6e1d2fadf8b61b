//! Writes that commit together. Every write of a key or a timer is a transaction, because that has an idempotency key.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::kv::Expiry;
use crate::locks::Lock;
use crate::push::{Push, not_json};
use crate::timers::When;
use crate::transport::Request;
use crate::{clock, new_id};

/// The cluster version that added `idempotencyKey`.
const IDEMPOTENCY_VERSION: u64 = 8;

/// Pushes, key writes and timers that take effect together or not at all. An invalid argument fails the commit.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Transaction {
    /// The elements of the request's three lists, as JSON.
    operations: Vec<String>,
    kv: Vec<String>,
    timers: Vec<String>,
    error: Option<Error>,
}

#[derive(Deserialize)]
pub(crate) struct Response<T> {
    success: bool,
    results: Vec<T>,
    reason: Option<String>,
    error: Option<String>,
}

impl<T> Response<T> {
    pub(crate) fn into_results(self) -> Result<Vec<T>, Error> {
        let kind = match self.reason.as_deref() {
            _ if self.success => return Ok(self.results),
            Some("too_large" | "name_too_long" | "bad_request") => ErrorKind::Invalid,
            Some("queue_not_found") => ErrorKind::NotFound,
            _ => ErrorKind::Conflict,
        };
        Err(Error::refusal(kind, self.reason, self.error))
    }
}

impl Transaction {
    /// An empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Pushes a message. If its partition already has its transaction ID, the commit fails with the code `duplicate`.
    #[expect(clippy::needless_pass_by_value, reason = "as in `Client::push`")]
    pub fn push(mut self, message: Push) -> Self {
        let item = message.to_item(&message.transaction_id.clone().unwrap_or_else(new_id));
        if let Some(item) = self.check(item) {
            self.operations.push(format!(r#"{{"type":"push","items":[{item}]}}"#));
        }
        self
    }

    /// Sets a key.
    pub fn put(self, namespace: &str, key: &str, value: &impl Serialize, expiry: Expiry) -> Self {
        self.put_expecting(namespace, key, value, expiry, None)
    }

    /// Adds to a counter, which starts at 0. If the key holds no number, the commit fails.
    pub fn incr(self, namespace: &str, key: &str, delta: i64, expiry: Expiry) -> Self {
        let operation =
            json!({"op": "incr", "ns": namespace, "key": key, "delta": delta, "required": true});
        self.key_operation(&expiring(operation, expiry))
    }

    /// Deletes a key, if it exists.
    pub fn delete(self, namespace: &str, key: &str) -> Self {
        self.key_operation(&json!({"op": "delete", "ns": namespace, "key": key}))
    }

    /// Commits only if the key has this version, or for 0 does not exist. Otherwise the code is `kv_precondition`.
    pub fn require(self, namespace: &str, key: &str, version: u64) -> Self {
        self.key_operation(
            &json!({"op": "check", "ns": namespace, "key": key, "expect": version, "required": true}),
        )
    }

    /// Commits only while the lock is held. Otherwise the code is `kv_precondition`.
    pub fn guard(self, lock: &Lock) -> Self {
        self.key_operation(lock.guard())
    }

    /// Sets a timer that pushes the message. It replaces the queue's timer with the same key.
    #[expect(clippy::needless_pass_by_value, reason = "as in `Client::push`")]
    pub fn schedule(mut self, key: &str, when: &When, message: Push) -> Self {
        let id = message.transaction_id.clone();
        let mut fields = match when {
            When::After(delay) => {
                json!({"delayMs": clock::millis(*delay), "txn": id.unwrap_or_else(new_id)})
            }
            When::At(time) => json!({"deliverAt": time, "txn": id.unwrap_or_else(new_id)}),
            When::Cron { cron, timezone } => {
                json!({"cron": cron, "timezone": timezone, "txn": id.as_deref().unwrap_or(key)})
            }
        };
        set(&mut fields, "op", "schedule");
        set(&mut fields, "timerKey", key);
        set(&mut fields, "payloadEncoding", "json");
        let timer = self.check(message.encode(&fields));
        self.timers.extend(timer);
        self
    }

    /// Cancels a timer, if it is pending.
    pub fn cancel(mut self, queue: &str, key: &str) -> Self {
        self.timers.push(json!({"op": "cancel", "queue": queue, "timerKey": key}).to_string());
        self
    }

    pub(crate) fn put_expecting(
        mut self,
        namespace: &str,
        key: &str,
        value: &impl Serialize,
        expiry: Expiry,
        version: Option<u64>,
    ) -> Self {
        let value = self.check(serde_json::to_value(value).map_err(|error| not_json(&error)));
        let mut operation = json!({"op": "put", "ns": namespace, "key": key, "value": value});
        if let Some(version) = version {
            set(&mut operation, "expect", version);
        }
        self.key_operation(&expiring(operation, expiry))
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.operations.extend(other.operations);
        self.kv.extend(other.kv);
        self.timers.extend(other.timers);
        self.error = self.error.take().or(other.error);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.operations.len() + self.kv.len() + self.timers.len() == 0 && self.error.is_none()
    }

    /// The request that commits it with an ack. That succeeds only once, so it needs no key, whose outcome the broker would
    /// have to keep.
    pub(crate) fn with_ack(mut self, mut ack: Value, group: &str) -> Result<Request, Error> {
        set(&mut ack, "type", "ack");
        set(&mut ack, "consumerGroup", group);
        self.operations.insert(0, ack.to_string());
        self.into_request(None)
    }

    /// Every repetition sends these bytes, so the broker commits them once.
    fn into_request(self, key: Option<String>) -> Result<Request, Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let lists = [("operations", self.operations), ("kv", self.kv), ("timers", self.timers)];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        let lists = lists.map(|(name, list)| format!(r#""{name}":[{}]"#, list.join(",")));
        let key = key.map(|key| format!(r#""idempotencyKey":"{key}""#));
        let fields: Vec<String> = key.into_iter().chain(lists).collect();
        Ok(Request::post(&["transaction"]).text(format!("{{{}}}", fields.join(","))))
    }

    fn key_operation(mut self, operation: &Value) -> Self {
        self.kv.push(operation.to_string());
        self
    }

    /// Keeps the first error for the commit.
    fn check<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| _ = self.error.get_or_insert(error)).ok()
    }
}

impl Client {
    /// Commits a transaction exactly once. A rollback is an error whose code is the broker's reason.
    pub async fn commit(&self, transaction: Transaction) -> Result<(), Error> {
        if transaction.is_empty() {
            return Ok(());
        }
        self.commit_keyed::<Value>(transaction).await.map(drop)
    }

    /// Commits a transaction of one operation, and returns that operation's result.
    pub(crate) async fn commit_one<T: DeserializeOwned>(
        &self,
        transaction: Transaction,
    ) -> Result<T, Error> {
        let result = self.commit_keyed(transaction).await?.pop();
        result.ok_or_else(|| Error::no_response("the transaction's response has no result"))
    }

    async fn commit_keyed<T: DeserializeOwned>(
        &self,
        transaction: Transaction,
    ) -> Result<Vec<T>, Error> {
        let request = transaction.into_request(Some(new_id()))?;
        self.connection.has_idempotency.get_or_try_init(|| self.require_idempotency()).await?;
        self.connection.call::<Response<T>>(&request).await?.into_results()
    }

    /// Refuses a broker that would ignore an idempotency key, and so commit a repeated transaction twice.
    async fn require_idempotency(&self) -> Result<(), Error> {
        let request = Request { path: vec!["health".to_owned()], ..Request::get(&[]) };
        let health = self.connection.call::<Value>(&request).await;
        let health = health.map_err(|error| Error { may_have_taken_effect: false, ..error })?;
        if health.pointer("/raft/kinds").and_then(Value::as_u64) >= Some(IDEMPOTENCY_VERSION) {
            return Ok(());
        }
        let text = "this write needs cluster version 8: upgrade every node first";
        Err(Error { code: Some("cluster_version".to_owned()), ..Error::invalid(text) })
    }
}

fn expiring(mut operation: Value, expiry: Expiry) -> Value {
    match expiry {
        Expiry::Never => set(&mut operation, "forever", true),
        Expiry::After(ttl) => set(&mut operation, "ttlSeconds", clock::seconds(ttl)),
    }
    operation
}

/// Sets a field of a JSON object.
pub(crate) fn set(object: &mut Value, name: &str, value: impl Into<Value>) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(name.to_owned(), value.into());
    }
}
