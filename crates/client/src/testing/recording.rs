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
    /// The part of its partition before the first slash.
    pub key: Option<String>,
    /// The whole name of its partition.
    pub partition: String,
    /// The given or generated ID.
    pub id: String,
    /// Its delay, also that of a debounce.
    pub delay: Option<Duration>,
    /// The payload as JSON.
    pub payload: Value,
}

impl Enqueued {
    /// Reads the item of a push, or the operation that sets a timer. `None` if it has no kind.
    pub(super) fn of(item: &Value) -> Option<Self> {
        let text = |path| Some(item.pointer(path)?.as_str()?.to_owned());
        let partition = text("/partition")?;
        Some(Self {
            kind: text("/headers/kind")?,
            queue: text("/queue")?,
            key: partition.split_once('/').map(|(key, _)| key.to_owned()),
            partition,
            id: text("/transactionId").or_else(|| text("/txn"))?,
            delay: item.get("delayMs").and_then(Value::as_u64).map(Duration::from_millis),
            payload: item.get("payload")?.clone(),
        })
    }
}

/// The jobs of the clients that it has made. Every queue has the separator `/`.
#[derive(Clone, Debug, Default)]
pub struct Recording(Arc<Mutex<Vec<Enqueued>>>);

impl Recording {
    /// A client without a broker. It accepts pushes and [`Client::commit`], and refuses reads.
    pub fn client(&self) -> Result<Client, Error> {
        Client::with_transport(["http://recording"], ClientOptions::default(), self.clone())
    }

    /// The jobs so far, in order. A transaction's delayed jobs follow its others.
    pub fn jobs(&self) -> Vec<Enqueued> {
        lock(&self.0).clone()
    }

    fn record(&self, body: &Value) {
        let pushes = list(body, "operations").filter_map(|it| it.pointer("/items/0"));
        let items = list(body, "items").chain(pushes).chain(list(body, "timers"));
        lock(&self.0).extend(items.filter_map(Enqueued::of));
        list(body, "transactions").for_each(|transaction| self.record(transaction));
    }
}

fn list<'a>(body: &'a Value, name: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    body.get(name).and_then(Value::as_array).into_iter().flatten()
}

impl Transport for Recording {
    fn send<'a>(&'a self, attempt: Attempt<'a>) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        let body = attempt.request.body.as_deref().unwrap_or_default();
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        self.record(&body);
        let list = |name| list(&body, name);
        let committed = json!({"success": true, "results": [{"ok": true}]});
        let stored = |_| json!({"status": "queued", "offset": 0, "message_id": new_id()});
        let response = match &*attempt.request.path.join("/") {
            "health" => Ok(json!({"raft": {"kinds": u32::MAX, "clusterVersion": u32::MAX}})),
            "api/v1/jobs/prepare" => Ok(json!({"separator": "/"})),
            "api/v1/push" => Ok(list("items").map(stored).collect()),
            "api/v1/transaction" => Ok(committed),
            "api/v1/transaction/batch" => Ok(list("transactions")
                .map(|_| json!({"status": 200, "body": committed}))
                .collect()),
            path => Err(Error::invalid(format!("a recording client has no broker for /{path}"))),
        };
        Box::pin(std::future::ready(response.map(|it| it.to_string().into_bytes())))
    }
}
