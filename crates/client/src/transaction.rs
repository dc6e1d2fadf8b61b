//! Writes that commit together. Every write of a key or a timer is a transaction, because that has an idempotency key.

pub(crate) mod commits;
mod merge;
mod order;

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::OwnedMutexGuard;

use crate::batch::handler::Batches;
use crate::client::Client;
use crate::connection::Connection;
use crate::connection::version::ENQUEUE_VERSION;
use crate::enqueue::Terms;
use crate::error::{Error, ErrorKind};
use crate::kv::Expiry;
use crate::locks::{Held, Lock};
use crate::middleware::Chain;
use crate::push::{Push, not_json};
use crate::timers::{self, When};
use crate::transport::{Request, VersionCheck};
use crate::{clock, new_id};
use order::Name;

/// The most that one request takes.
pub(crate) const TRANSACTIONS_MAX: usize = 256;

/// Pushes, key writes and timers that take effect together or not at all. An invalid argument fails the commit.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Transaction {
    /// Each with the ID that it gets if it has none. Messages are encoded last, because middleware can change them.
    pushes: Vec<(Push, String)>,
    /// Only a handler's transaction has any.
    pub(crate) batches: Batches,
    /// The operations on keys, as JSON.
    kv: Vec<String>,
    timers: Vec<Timer>,
    /// The locks that are renewed in the background. Their guards are added at the commit.
    guards: Vec<Arc<Held>>,
    /// The other locks, whose guards are in `kv`.
    fixed_guards: Vec<Arc<Held>>,
    /// The job whose checkpoint it commits.
    pub(crate) job: Option<Value>,
    error: Option<Error>,
}

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "most timers are scheduled")]
enum Timer {
    /// `id` is used if the message has none.
    Schedule { key: String, when: When, message: Push, id: String },
    /// The operation as JSON.
    Encoded(String),
}

#[derive(Deserialize)]
pub(crate) struct Response<T> {
    success: bool,
    results: Vec<T>,
    reason: Option<String>,
    error: Option<String>,
}

/// What a transaction of a batch would have received alone.
#[derive(Deserialize)]
pub(crate) struct Outcome {
    pub(crate) status: u16,
    pub(crate) body: Box<RawValue>,
}

impl Outcome {
    pub(crate) fn decision<T: DeserializeOwned>(&self, url: &str) -> Result<T, Error> {
        let body = self.body.get();
        let decided = (self.status == 200).then(|| serde_json::from_str(body).ok()).flatten();
        decided.ok_or_else(|| Error::from_response(url, self.status, body.as_bytes()))
    }
}

pub(crate) fn batch_body<'a>(bodies: impl Iterator<Item = &'a str>) -> String {
    format!(r#"{{"transactions":[{}]}}"#, bodies.collect::<Vec<_>>().join(","))
}

impl<T> Response<T> {
    pub(crate) fn into_results(self) -> Result<Vec<T>, Error> {
        let kind = match self.reason.as_deref() {
            _ if self.success => return Ok(self.results),
            Some("too_large" | "name_too_long" | "bad_request") => ErrorKind::Invalid,
            Some("queue_not_found") => ErrorKind::NotFound,
            _ => ErrorKind::Conflict,
        };
        // The broker adds these prefixes for Queen MQ's clients.
        let text = self.error.map(|text| match text.split_once(' ') {
            Some(("QDUP" | "QKV" | "QTXN", rest)) => rest.to_owned(),
            _ => text,
        });
        Err(Error::refusal(kind, self.reason, text))
    }
}

impl Transaction {
    /// An empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Pushes a message. If its partition already has its transaction ID, the commit fails with the code `duplicate`.
    pub fn push(mut self, message: Push) -> Self {
        self.pushes.push((message, new_id()));
        self
    }

    /// Pushes a message after a delay or at a time.
    pub fn push_later(self, when: &When, message: Push) -> Self {
        self.schedule_once(when, timers::delayed(message))
    }

    /// Pushes a message after a delay or at a time. It replaces a pending one with the same queue, partition and name.
    pub fn debounce(self, name: &str, when: &When, message: Push) -> Self {
        self.schedule_once(when, timers::debounced(name, message))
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
    pub fn guard(mut self, lock: &Lock) -> Self {
        if !lock.is_kept() {
            self.fixed_guards.push(Arc::clone(lock.held()));
            return self.key_operation(&lock.held().guard());
        }
        self.guards.push(Arc::clone(lock.held()));
        self
    }

    /// Sets a timer that pushes the message. It replaces the queue's timer with the same key.
    pub fn schedule(mut self, key: &str, when: &When, mut message: Push) -> Self {
        let recurs = matches!(when, When::Cron { .. });
        if recurs {
            message.leave_trace();
        }
        // A recurring timer derives its IDs from its key, so that scheduling it again changes nothing.
        let id = if recurs { key.to_owned() } else { new_id() };
        self.timers.push(Timer::Schedule { key: key.to_owned(), when: when.clone(), message, id });
        self
    }

    /// Cancels a timer, if it is pending.
    pub fn cancel(self, queue: &str, key: &str) -> Self {
        self.timer(&json!({"op": "cancel", "queue": queue, "timerKey": key}))
    }

    pub(crate) fn timer(mut self, operation: &Value) -> Self {
        self.timers.push(Timer::Encoded(operation.to_string()));
        self
    }

    /// Sets the timer of a delayed or debounced push, given its key and message.
    pub(crate) fn schedule_once(
        mut self,
        when: &When,
        timer: Result<(String, Push), Error>,
    ) -> Self {
        let timer = match when {
            When::Cron { .. } => Err(Error::invalid("a delayed push cannot recur: use `schedule`")),
            _ => timer,
        };
        match self.check(timer) {
            Some((key, message)) => self.schedule(&key, when, message),
            None => self,
        }
    }

    /// Passes every message through the middleware.
    pub(crate) fn prepared(mut self, middleware: &Chain) -> Self {
        if middleware.is_empty() {
            return self;
        }
        for (message, id) in std::mem::take(&mut self.pushes) {
            let message = self.check(middleware.prepare(message));
            self.pushes.extend(message.map(|message| (message, id)));
        }
        for timer in std::mem::take(&mut self.timers) {
            let timer = self.check(match timer {
                Timer::Schedule { key, when, message, id } => middleware
                    .prepare(message)
                    .map(|message| Timer::Schedule { key, when, message, id }),
                encoded @ Timer::Encoded(_) => Ok(encoded),
            });
            self.timers.extend(timer);
        }
        self
    }

    /// Checks that the cluster obeys all its fields.
    pub(crate) async fn check_version(&self, connection: &Connection) -> Result<(), Error> {
        let has_jobs = self.jobs().next().is_some() || self.batches.len() > 0;
        // The encoding reports an invalid write.
        if has_jobs && self.error.is_none() {
            connection.require(ENQUEUE_VERSION).await?;
        }
        Ok(())
    }

    /// Its jobs of a kind, each with its ID.
    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&Push, &Terms, &str)> {
        self.pushes.iter().filter_map(|(message, id)| {
            Some((
                message,
                message.job.as_deref()?,
                &**message.transaction_id.as_ref().unwrap_or(id),
            ))
        })
    }

    /// Its keys and timers, and the names of its jobs that replace others.
    fn names(&self) -> Vec<Name> {
        // The checkpoints of different jobs have no order.
        if self.job.is_some() {
            return Vec::new();
        }
        let timers = self.timers.iter().filter_map(|timer| match timer {
            Timer::Schedule { key, message, .. } => Some(Name::timer(&message.queue, key)),
            Timer::Encoded(operation) => Name::of(operation),
        });
        let replacing =
            self.jobs().filter(|(_, terms, _)| terms.debounce.is_some() || terms.unique.is_some());
        let jobs = replacing
            .map(|(message, terms, id)| Name::timer(&message.queue, &terms.lane(message, id)));
        self.kv
            .iter()
            .filter_map(|operation| Name::of(operation))
            .chain(timers)
            .chain(jobs)
            .collect()
    }

    /// A transaction that has only its guards of locks.
    pub(crate) fn guards_only(&self) -> Self {
        let kv = self.fixed_guards.iter().map(|held| held.guard().to_string()).collect();
        let (guards, fixed_guards) = (self.guards.clone(), self.fixed_guards.clone());
        Self { kv, guards, fixed_guards, ..Self::default() }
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

    /// Adds the current guards of its renewed locks, which are not renewed until the result is dropped.
    pub(crate) async fn fix_guards(&mut self) -> Vec<OwnedMutexGuard<()>> {
        // All commits take the locks in one order, so that none waits for another.
        self.guards.sort_by_key(Arc::as_ptr);
        self.guards.dedup_by(|left, right| Arc::ptr_eq(left, right));
        let mut turns = Vec::new();
        for held in std::mem::take(&mut self.guards) {
            turns.push(held.turn().await);
            self.kv.insert(0, held.guard().to_string());
        }
        turns
    }

    /// The limit that its guards set for an attempt. Call it before [`Transaction::fix_guards`].
    pub(crate) fn attempt_max(&self) -> Option<Duration> {
        self.guards.iter().map(|held| held.attempt_max()).min()
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = &Arc<Held>> {
        self.guards.iter().chain(&self.fixed_guards)
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.fixed_guards.extend(other.fixed_guards);
        self.guards.extend(other.guards);
        self.pushes.extend(other.pushes);
        self.batches.append(other.batches);
        self.kv.extend(other.kv);
        self.timers.extend(other.timers);
        self.error = self.error.take().or(other.error);
    }

    pub(crate) fn len(&self) -> usize {
        self.pushes.len()
            + self.batches.len()
            + self.kv.len()
            + self.timers.len()
            + self.guards.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0 && self.error.is_none()
    }

    /// The body that commits it with an ack. That succeeds only once, so it needs no key, whose outcome the broker would
    /// have to keep.
    pub(crate) fn with_ack(self, mut ack: Value, group: &str) -> Result<String, Error> {
        set(&mut ack, "type", "ack");
        set(&mut ack, "consumerGroup", group);
        self.into_body(Some(&ack), None)
    }

    /// The elements of the request's lists `operations`, `kv` and `timers`, as JSON.
    pub(crate) fn encode(self) -> Result<[Vec<String>; 3], Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let enqueue = |job: String| format!(r#"{{"type":"enqueue","jobs":[{job}]}}"#);
        let pushes = self.pushes.into_iter().map(|(message, id)| {
            let id = message.transaction_id.clone().unwrap_or(id);
            if let Some(terms) = &message.job {
                return terms.encode(&message, Some(&id), None).map(enqueue);
            }
            let item = message.placed(&id)?.to_item(&id)?;
            Ok(format!(r#"{{"type":"push","items":[{item}]}}"#))
        });
        let timers = self.timers.into_iter().map(|timer| match timer {
            Timer::Schedule { key, when, message, id } => timers::encode(&key, &when, message, id),
            Timer::Encoded(operation) => Ok(operation),
        });
        let batches = self.batches.encode().map(|job| job.map(enqueue));
        let pushes = pushes.chain(batches).collect::<Result<_, Error>>()?;
        Ok([pushes, self.kv, timers.collect::<Result<_, _>>()?])
    }

    pub(crate) fn messages(&self) -> Vec<Push> {
        let messages = self.pushes.iter().map(|(message, _)| message);
        messages
            .filter(|it| it.job.as_ref().is_none_or(|terms| terms.when.is_none()))
            .cloned()
            .collect()
    }

    /// Every repetition sends these bytes, so the broker commits them once.
    fn into_body(mut self, ack: Option<&Value>, key: Option<String>) -> Result<String, Error> {
        let job = self.job.take().map(|job| format!(r#""job":{job}"#));
        let [pushes, mut kv, mut timers] = self.encode()?;
        if ack.is_some() || job.is_some() {
            (kv, timers) = (merge::keys(kv), merge::timers(timers));
        }
        let operations = ack.map(Value::to_string).into_iter().chain(pushes).collect();
        let lists = [("operations", operations), ("kv", kv), ("timers", timers)];
        let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
        let lists = lists.map(|(name, list)| format!(r#""{name}":[{}]"#, list.join(",")));
        let key = key.map(|key| format!(r#""idempotencyKey":"{key}""#));
        let fields: Vec<String> = key.into_iter().chain(job).chain(lists).collect();
        Ok(format!("{{{}}}", fields.join(",")))
    }

    fn key_operation(mut self, operation: &Value) -> Self {
        self.kv.push(operation.to_string());
        self
    }

    /// Keeps the first error for the commit.
    pub(crate) fn check<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| _ = self.error.get_or_insert(error)).ok()
    }
}

impl Client {
    /// Commits a transaction exactly once. A rollback is an error whose code is the broker's reason.
    ///
    /// Concurrent calls share requests, and keep their order for each key and timer, unless a lock
    /// guards them. Dropping the future withdraws the transaction, unless it has been sent.
    pub async fn commit(&self, transaction: Transaction) -> Result<(), Error> {
        if transaction.is_empty() {
            return Ok(());
        }
        let transaction = transaction.prepared(&self.connection.options.middleware);
        self.commits.commit(transaction).await.map(drop)
    }

    /// Commits a transaction of one operation, and returns that operation's result.
    pub(crate) async fn commit_one<T: DeserializeOwned>(
        &self,
        transaction: Transaction,
    ) -> Result<T, Error> {
        let result = self.commits.commit(transaction).await?.pop();
        let result = result.and_then(|result| serde_json::from_str(result.get()).ok());
        result.ok_or_else(|| Error::no_response("the transaction's response has no valid result"))
    }
}

impl Connection {
    /// Commits a transaction in a request of its own, and returns the results of its operations.
    pub(crate) async fn commit_alone<T: DeserializeOwned>(
        &self,
        mut transaction: Transaction,
    ) -> Result<Vec<T>, Error> {
        transaction.check_version(self).await?;
        let timeout_max = transaction.attempt_max();
        let _turns = transaction.fix_guards().await;
        let body = transaction.into_body(None, Some(new_id()))?;
        let request = Request::post(&["transaction"]).text(body).within(timeout_max);
        // The renewal of a guard waits for this call, so it must not wait for a turn.
        let request = if timeout_max.is_some() { request } else { request.in_turn() };
        self.call::<Response<T>>(&request.checking(VersionCheck::Strict)).await?.into_results()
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
