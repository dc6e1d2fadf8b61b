//! The results of jobs. They are keys, and one task reads those of all waiting callers together.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::clock::{self, Moment};
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::kv::Expiry;
use crate::producer::receipt::Pushed;
use crate::transaction::Transaction;
use crate::transport::Request;
use crate::{lock, payload};

const NAMESPACE: &str = "queen-results";
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
const KEYS_MAX: usize = 200;
/// How long a caller waits beyond its limit if its key has not been read once.
const FIRST_READ: Duration = Duration::from_secs(1);
/// When the broker is first asked whether a job has failed or was cancelled, and how often afterwards.
const OUTCOME_AFTER: Duration = Duration::from_millis(250);
const OUTCOME_INTERVAL: Duration = Duration::from_secs(1);

impl Client {
    /// Waits for the result of the group's handler for a message.
    ///
    /// The worker needs [`Worker::result_ttl`](crate::Worker::result_ttl). The error is [`ErrorKind::JobFailed`] for a
    /// dead letter or a cancelled job, and [`ErrorKind::NoResult`] after `limit`.
    pub async fn result_of<T: DeserializeOwned>(
        &self,
        pushed: &Pushed,
        group: &str,
        limit: Duration,
    ) -> Result<T, Error> {
        let ((queue, partition), offset) = (&*pushed.place, pushed.offset);
        let place = json!({"queue": queue, "partition": partition, "offset": offset, "consumerGroup": group,
            "messageId": pushed.message_id});
        self.wait_for_result((&pushed.message_id, Some(place)), group, limit).await
    }

    /// As [`Client::result_of`], for a caller that has only the [`Pushed::message_id`]. It learns of a failure only if the
    /// worker has stored that.
    pub async fn result<T: DeserializeOwned>(
        &self,
        message_id: &str,
        group: &str,
        limit: Duration,
    ) -> Result<T, Error> {
        self.wait_for_result((message_id, None), group, limit).await
    }

    async fn wait_for_result<T: DeserializeOwned>(
        &self,
        (message_id, place): (&str, Option<Value>),
        group: &str,
        limit: Duration,
    ) -> Result<T, Error> {
        #[derive(Deserialize)]
        struct Stored<'a> {
            #[serde(borrow)]
            value: Option<&'a RawValue>,
            error: Option<String>,
        }
        if message_id.is_empty() || group.is_empty() {
            return Err(Error::invalid("the message ID and the group must not be empty"));
        }
        let text = self.results.wait(key(group, message_id), place, limit).await?;
        let mismatch = |error| Error::invalid(format!("the result has another type: {error}"));
        match payload::decode(&text, "result").map_err(mismatch)? {
            Stored { error: Some(error), .. } => Err(Error::new(ErrorKind::JobFailed, error)),
            Stored { value, .. } => {
                payload::decode(value.map_or("null", RawValue::get), "result").map_err(mismatch)
            }
        }
    }
}

/// The write that stores a job's result, or the error of its dead letter.
pub(crate) fn write(
    (group, message_id): (&str, &str),
    outcome: Result<Value, &str>,
    ttl: Duration,
) -> Transaction {
    let value = match outcome {
        Ok(value) => json!({"value": value}),
        Err(error) => json!({"error": error}),
    };
    Transaction::new().put(NAMESPACE, &key(group, message_id), &value, Expiry::After(ttl))
}

/// Whether the result in a commit's body has caused its refusal, and always will.
pub(crate) fn is_refused(body: &str, error: &Error) -> bool {
    #[derive(Deserialize)]
    struct Body<'a> {
        #[serde(borrow)]
        kv: Vec<Operation<'a>>,
    }
    #[derive(Deserialize)]
    struct Operation<'a> {
        ns: String,
        #[serde(borrow)]
        value: Option<&'a RawValue>,
    }
    let Ok(Body { kv }) = serde_json::from_str(body) else { return false };
    let result = kv.iter().rfind(|it| it.ns == NAMESPACE).and_then(|it| it.value);
    let Some(result) = result.map(RawValue::get) else { return false };
    // The limits are settings of the broker, and its error does not name the write.
    let is_largest = kv.iter().filter_map(|it| it.value).all(|it| it.get().len() <= result.len());
    let is_most_of_body = result.len() > body.len() / 2;
    match (error.code.as_deref(), error.status) {
        (Some("kv_value_too_large"), _) => is_largest,
        (Some("too_large"), _) | (None, Some(413)) => is_most_of_body,
        // It is nested too deeply.
        (Some("kv_bad_request"), _) => serde_json::from_str::<Value>(result).is_err(),
        _ => false,
    }
}

fn key(group: &str, message_id: &str) -> String {
    format!("{group}/{message_id}")
}

/// What a caller knows about its key.
#[derive(Clone)]
enum Reading {
    Unread,
    Missing,
    Found(String),
    Refused(Error),
}

struct Waiter {
    key: String,
    /// The message and the group, as an entry of a request for outcomes.
    place: Option<Value>,
    /// `None` once the broker has refused to tell the outcome.
    ask_at: Mutex<Option<Moment>>,
    reading: watch::Sender<Reading>,
}

pub(crate) struct Results {
    connection: Arc<Connection>,
    state: Mutex<State>,
    arrival: Notify,
}

#[derive(Default)]
struct State {
    waiters: Vec<Arc<Waiter>>,
    has_reader: bool,
}

impl Results {
    pub(crate) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, state: Mutex::default(), arrival: Notify::new() }
    }

    /// Returns the key's value as JSON.
    async fn wait(
        self: &Arc<Self>,
        key: String,
        place: Option<Value>,
        limit: Duration,
    ) -> Result<String, Error> {
        let first = if limit > OUTCOME_INTERVAL { OUTCOME_AFTER } else { Duration::ZERO };
        let ask_at = Mutex::new(Some(Moment::now().plus(first)));
        let (reading, mut seen) = watch::channel(Reading::Unread);
        let has_reader = {
            let mut state = lock(&self.state);
            state.waiters.push(Arc::new(Waiter { key, place, ask_at, reading }));
            std::mem::replace(&mut state.has_reader, true)
        };
        if has_reader {
            self.arrival.notify_one();
        } else {
            tokio::spawn(Reader { results: Arc::clone(self), has_ended: false }.run());
        }
        let is_final = |it: &Reading| matches!(it, Reading::Found(_) | Reading::Refused(_));
        // A timeout shows as a reading that is not final.
        drop(timeout(limit, seen.wait_for(is_final)).await);
        drop(timeout(FIRST_READ, seen.wait_for(|it| !matches!(it, Reading::Unread))).await);
        let reason = match seen.borrow().clone() {
            Reading::Found(text) => return Ok(text),
            Reading::Refused(error) => return Err(error),
            Reading::Missing => "the job has not ended, or its worker has no result_ttl",
            Reading::Unread => "the broker has not responded",
        };
        let message = format!("no result within {} ms: {reason}", clock::millis(limit));
        Err(Error::new(ErrorKind::NoResult, message))
    }

    /// For each waiter, the error that it gets if it has no result afterwards.
    async fn failures(&self, waiters: &[Arc<Waiter>]) -> Vec<Option<Error>> {
        #[derive(Deserialize)]
        struct Response {
            entries: Vec<Row>,
        }
        #[derive(Deserialize)]
        struct Row {
            outcome: Option<String>,
            error: Option<String>,
        }
        let due: Vec<Option<&Value>> = waiters
            .iter()
            .map(|it| {
                it.place.as_ref().filter(|_| lock(&it.ask_at).is_some_and(Moment::has_passed))
            })
            .collect();
        let entries: Vec<&Value> = due.iter().copied().flatten().collect();
        let mut rows = Vec::new().into_iter();
        let mut asks_again = true;
        if !entries.is_empty() {
            let request = Request::post(&["outcomes"]).json(&json!({"entries": entries}));
            let is_complete = |response: &Response| response.entries.len() == entries.len();
            let limit = self.connection.options.timeout;
            match self.connection.attempt(&request, limit, is_complete).await {
                Ok(response) => rows = response.entries.into_iter(),
                Err(error) if error.is_about_content() && entries.len() > 1 => {
                    let mut failures = Vec::new();
                    for half in halves(waiters) {
                        failures.extend(Box::pin(self.failures(half)).await);
                    }
                    return failures;
                }
                Err(error) if error.is_about_content() => asks_again = false,
                // The read of the keys reports an outage or a bad token.
                Err(error) => tracing::debug!("cannot read outcomes: {error}"),
            }
        }
        let failure = |(waiter, place): (&Arc<Waiter>, Option<&Value>)| {
            place?;
            *lock(&waiter.ask_at) = asks_again.then(|| Moment::now().plus(OUTCOME_INTERVAL));
            let Row { outcome, error } = rows.next()?;
            let (code, text) = match outcome?.as_str() {
                "failed" => (None, error.unwrap_or_else(|| "the job has failed".to_owned())),
                "cancelled" => (Some("cancelled".to_owned()), "the job was cancelled".to_owned()),
                _ => return None,
            };
            Some(Error::refusal(ErrorKind::JobFailed, code, Some(text)))
        };
        waiters.iter().zip(due).map(failure).collect()
    }

    async fn read(&self, waiters: &[Arc<Waiter>], failures: &[Option<Error>]) {
        #[derive(Deserialize)]
        struct Response {
            results: Vec<Row>,
        }
        #[derive(Deserialize)]
        struct Row {
            found: bool,
            value: Option<Box<RawValue>>,
        }
        let get = |waiter: &Arc<Waiter>| json!({"op": "get", "ns": NAMESPACE, "key": waiter.key});
        let request = Request::post(&["kv"]).json(&waiters.iter().map(get).collect());
        let is_complete = |response: &Response| response.results.len() == waiters.len();
        let is_wanted = || waiters.iter().any(|waiter| !waiter.reading.is_closed());
        let deadline = self.connection.deadline();
        let readings =
            match self.connection.call_while(deadline, &request, is_complete, is_wanted).await {
                Ok(Response { results }) => {
                    let reading = |(row, failure): (Row, Option<Error>)| match row
                        .value
                        .filter(|_| row.found)
                    {
                        Some(value) => Reading::Found(value.get().to_owned()),
                        None => failure.map_or(Reading::Missing, Reading::Refused),
                    };
                    results.into_iter().zip(failures.iter().cloned()).map(reading).collect()
                }
                Err(error) if error.is_transient() => {
                    return tracing::debug!("cannot read results: {error}; retrying");
                }
                Err(error) if error.is_about_content() && waiters.len() > 1 => {
                    for (waiters, failures) in halves(waiters).zip(halves(failures)) {
                        Box::pin(self.read(waiters, failures)).await;
                    }
                    return;
                }
                Err(error) => vec![Reading::Refused(error); waiters.len()],
            };
        for (waiter, reading) in waiters.iter().zip(readings) {
            waiter.reading.send_replace(reading);
        }
    }
}

/// A refusal can concern any one caller of a shared request.
fn halves<T>(items: &[T]) -> std::slice::Chunks<'_, T> {
    items.chunks(items.len().div_ceil(2))
}

/// The task that polls while any caller waits.
struct Reader {
    results: Arc<Results>,
    has_ended: bool,
}

impl Reader {
    async fn run(mut self) {
        let mut pause = PAUSE_MIN;
        while let Some(waiters) = self.waiters() {
            for some in waiters.chunks(KEYS_MAX) {
                self.results.read(some, &self.results.failures(some).await).await;
                // Stays below the broker's limit on reads of keys.
                sleep(PAUSE_MIN).await;
            }
            let arrival = timeout(pause.saturating_sub(PAUSE_MIN), self.results.arrival.notified());
            pause = if arrival.await.is_ok() { PAUSE_MIN } else { (pause * 3 / 2).min(PAUSE_MAX) };
        }
    }

    /// The callers that still wait. Without any, the reader ends.
    fn waiters(&mut self) -> Option<Vec<Arc<Waiter>>> {
        let mut state = lock(&self.results.state);
        state.waiters.retain(|waiter| {
            let reading = &waiter.reading;
            !reading.is_closed() && matches!(*reading.borrow(), Reading::Unread | Reading::Missing)
        });
        self.has_ended = state.waiters.is_empty();
        state.has_reader = !self.has_ended;
        state.has_reader.then(|| state.waiters.clone())
    }
}

impl Drop for Reader {
    /// A runtime drops its tasks when it shuts down. The client must still work on another one.
    fn drop(&mut self) {
        if !self.has_ended {
            let reason = "the runtime that read the results has shut down";
            for waiter in std::mem::take(&mut *lock(&self.results.state)).waiters {
                let error = Error::new(ErrorKind::Unavailable, reason);
                waiter.reading.send_replace(Reading::Refused(error));
            }
        }
    }
}
