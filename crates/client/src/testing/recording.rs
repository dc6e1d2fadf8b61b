//! A client that records its jobs instead of sending them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::EPOCH;
use super::batches::{Batches, RecordedBatch};
use crate::client::{Client, ClientOptions};
use crate::error::Error;
use crate::kinds::Priority;
use crate::transport::{Attempt, BoxFuture, Transport};
use crate::{lock, new_id};

/// A job of a kind that was enqueued or scheduled.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// The name of its kind.
    pub kind: String,
    /// The name of its queue.
    pub queue: String,
    /// Its customer key.
    pub key: Option<String>,
    /// `KEY/PARTITION`, without the first part if it has no key. The second is `spread` if it is unordered.
    pub partition: String,
    /// The given or generated ID, or the name of its schedule.
    pub id: String,
    /// Its delay, also that of a debounce.
    pub delay: Option<Duration>,
    /// Its unique name.
    pub unique: Option<String>,
    /// Its priority.
    pub priority: Priority,
    /// Its expiry.
    pub expiry: Option<Duration>,
    /// The name of its failure job's kind.
    pub on_failure: Option<String>,
    /// The payload as JSON.
    pub payload: Value,
}

impl Enqueued {
    /// Reads a job in the form of the HTTP API.
    pub(super) fn of(item: &Value) -> Option<Self> {
        let text = |name| Some(item.get(name)?.as_str()?.to_owned());
        let name = text("partition").unwrap_or_else(|| "spread".to_owned());
        Some(Self {
            kind: text("kind")?,
            queue: text("queue")?,
            key: text("key"),
            partition: text("key").map(|key| format!("{key}/{name}")).unwrap_or(name),
            id: ["transactionId", "schedule", "idempotencyKey"].into_iter().find_map(text)?,
            unique: text("unique"),
            delay: duration(item, "delayMs"),
            priority: item
                .get("priority")
                .and_then(|it| Priority::deserialize(it).ok())
                .unwrap_or_default(),
            expiry: duration(item, "expiryMs"),
            on_failure: text("onFailure"),
            payload: item.get("payload")?.clone(),
        })
    }
}

/// The jobs and batches of the clients that it has made.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    jobs: Arc<Mutex<Vec<Enqueued>>>,
    batches: Arc<Mutex<Batches>>,
}

impl Recording {
    /// A client without a broker. It accepts pushes, batches and [`Client::commit`], and refuses reads
    /// except those of a batch. No part runs, so each is pending until its batch is cancelled.
    pub fn client(&self) -> Result<Client, Error> {
        Client::with_transport(["http://recording"], ClientOptions::default(), self.clone())
    }

    /// The jobs so far, in order, without those of batches.
    pub fn jobs(&self) -> Vec<Enqueued> {
        lock(&self.jobs).clone()
    }

    /// The batches so far, in the order in which they were opened.
    pub fn batches(&self) -> Vec<RecordedBatch> {
        lock(&self.batches).all()
    }

    fn record(&self, body: &Value) {
        lock(&self.jobs).extend(jobs(body));
        list(body, "transactions").for_each(|transaction| self.record(transaction));
    }
}

pub(super) fn duration(object: &Value, name: &str) -> Option<Duration> {
    object.get(name).and_then(Value::as_u64).map(Duration::from_millis)
}

pub(super) fn list<'a>(body: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    body.get(name).and_then(Value::as_array).into_iter().flatten()
}

/// The jobs of an enqueue or a transaction.
fn jobs(body: &Value) -> impl Iterator<Item = Enqueued> {
    let committed = list(body, "operations").flat_map(|it| list(it, "jobs"));
    list(body, "jobs").chain(committed).filter_map(Enqueued::of)
}

/// What a broker would say of a job that it has stored.
fn result(job: &Enqueued) -> Value {
    json!({"status": "stored", "offset": 0, "messageId": new_id(), "timerKey": job.id,
                    "transactionId": job.id, "partition": job.partition})
}

fn committed(body: &Value) -> Value {
    let results: Value = jobs(body).map(|job| result(&job)).chain([json!({"ok": true})]).collect();
    json!({"success": true, "results": results})
}

impl Transport for Recording {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        let body = attempt.request.body.as_deref().unwrap_or_default();
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        self.record(&body);
        let list = |name| list(&body, name);

        let stored = |_| json!({"status": "queued", "offset": 0, "message_id": new_id()});
        let is_of_batch = attempt.request.query.iter().any(|(name, _)| *name == "batch");
        let response = match &*attempt.request.path.join("/") {
            "health" => Ok(json!({"raft": {"kinds": u32::MAX, "clusterVersion": u32::MAX}})),
            "api/v1/jobs/enqueue" => {
                Ok(json!({"jobs": jobs(&body).map(|job| result(&job)).collect::<Value>()}))
            }
            "api/v1/jobs/batch" => lock(&self.batches).add(&body),
            "api/v1/jobs/batch/read" => lock(&self.batches).read(&body),
            "api/v1/jobs/batch/cancel" => lock(&self.batches).cancel(&body),
            "api/v1/dlq" if is_of_batch => Ok(json!({"messages": [], "total": 0})),
            "api/v1/dlq/replay" if is_of_batch => {
                Ok(json!({"replayed": 0, "remaining": 0, "to": EPOCH}))
            }
            "api/v1/push" => Ok(list("items").map(stored).collect()),
            "api/v1/transaction" => Ok(committed(&body)),
            "api/v1/transaction/batch" => Ok(list("transactions")
                .map(|it| json!({"status": 200, "body": committed(it)}))
                .collect()),
            path => Err(Error::invalid(format!("a recording client has no broker for /{path}"))),
        };
        Box::pin(std::future::ready(response.map(|it| it.to_string().into_bytes())))
    }
}
