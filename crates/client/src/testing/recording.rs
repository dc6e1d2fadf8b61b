//! A client that records its jobs instead of sending them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::{Client, ClientOptions};
use crate::error::Error;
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
            delay: item.get("delayMs").and_then(Value::as_u64).map(Duration::from_millis),
            payload: item.get("payload")?.clone(),
        })
    }
}

/// The jobs of the clients that it has made.
#[derive(Clone, Debug, Default)]
pub struct Recording(Arc<Mutex<Vec<Enqueued>>>);

impl Recording {
    /// A client without a broker. It accepts pushes and [`Client::commit`], and refuses reads.
    pub fn client(&self) -> Result<Client, Error> {
        Client::with_transport(["http://recording"], ClientOptions::default(), self.clone())
    }

    /// The jobs so far, in order.
    pub fn jobs(&self) -> Vec<Enqueued> {
        lock(&self.0).clone()
    }

    fn record(&self, body: &Value) {
        lock(&self.0).extend(jobs(body));
        list(body, "transactions").for_each(|transaction| self.record(transaction));
    }
}

fn list<'a>(body: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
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
        let response = match &*attempt.request.path.join("/") {
            "health" => Ok(json!({"raft": {"kinds": u32::MAX, "clusterVersion": u32::MAX}})),
            "api/v1/jobs/enqueue" => {
                Ok(json!({"jobs": jobs(&body).map(|job| result(&job)).collect::<Value>()}))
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
