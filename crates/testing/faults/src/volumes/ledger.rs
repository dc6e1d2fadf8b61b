//! A client that fails over between a cluster's nodes, and accounts for every message.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use queen_testkit::http::{Answer, Client};
use queen_testkit::rng::Rng;
use queen_testkit::wait::{LIMIT, poll, until};
use serde_json::{Value, json};

use super::rig::noise;

const MESSAGES_PER_PUSH: u64 = 8;
const PAYLOAD_BYTES: usize = 8 << 10;
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Messages are identified by their number.
#[derive(Default)]
pub(super) struct Ledger {
    addresses: Vec<SocketAddr>,
    requests: usize,
    retries: u64,
    pushes: u64,
    pub(super) refused: u64,
    confirmed: BTreeSet<u64>,
    acked: BTreeSet<u64>,
}

/// A slice of one random text, because generating each payload would be most of the test's work.
fn payload(number: u64) -> &'static str {
    const SLICES: u8 = 61;
    static TEXT: LazyLock<String> =
        LazyLock::new(|| noise(&mut Rng::new(1), usize::from(SLICES) * PAYLOAD_BYTES));
    let [slice, ..] = (number % u64::from(SLICES)).to_le_bytes();
    TEXT.split_at(usize::from(slice) * PAYLOAD_BYTES).1.split_at(PAYLOAD_BYTES).0
}

impl Ledger {
    pub(super) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, ..Self::default() }
    }

    /// Tries the nodes in turn until one is available.
    fn call(&mut self, method: &str, path: &str, body: &str) -> Result<Answer> {
        let path = format!("/api/v1/{path}");
        let attempt = || {
            self.requests += 1;
            let address = *self.addresses.get(self.requests % self.addresses.len())?;
            let answer = Client::new(address, REQUEST_LIMIT).call(method, &path, body.as_bytes());
            let answer = answer.ok().filter(|answer| !(502..=504).contains(&answer.status));
            self.retries += u64::from(answer.is_none());
            answer
        };
        poll(LIMIT, attempt).with_context(|| format!("no node serves {method} {path}"))
    }

    /// Returns false for 507.
    pub(super) fn push(&mut self) -> Result<bool> {
        let numbers = self.pushes * MESSAGES_PER_PUSH..(self.pushes + 1) * MESSAGES_PER_PUSH;
        let partition = format!("p{}", self.pushes % 8);
        self.pushes += 1;
        let item = |number: u64| {
            json!({"queue": "q", "partition": partition, "transactionId": number.to_string(),
                "payload": payload(number)})
        };
        let items: Vec<Value> = numbers.clone().map(item).collect();
        let answer = self.call("POST", "push", &json!({"items": items}).to_string())?;
        match answer.status {
            201 => self.confirmed.extend(numbers),
            507 => self.refused += 1,
            status => bail!("a push got {status}: {}", answer.text()),
        }
        Ok(answer.status == 201)
    }

    /// Pops messages and checks their payloads.
    fn pop(&mut self, query: &str) -> Result<Vec<(u64, Value)>> {
        let answer = self.call("GET", &format!("pop/queue/q?subscriptionMode=all&{query}"), "")?;
        ensure!(answer.status < 300, "a pop got {}: {}", answer.status, answer.text());
        let check = |message: &Value| {
            let text = |name| message.get(name).and_then(Value::as_str).unwrap_or_default();
            let number = text("transactionId").parse()?;
            ensure!(text("data") == payload(number), "message {number} has changed");
            Ok((number, message.clone()))
        };
        answer
            .json()
            .get("messages")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .map(check)
            .collect()
    }

    fn consume(&mut self, batch: u32) -> Result<()> {
        let messages = self.pop(&format!("consumerGroup=load&leaseSeconds=30&batch={batch}"))?;
        if messages.is_empty() {
            return Ok(());
        }
        let ack = |(_, message): &(u64, Value)| {
            let [id, partition, lease] =
                ["transactionId", "partitionId", "leaseId"].map(|name| message.get(name));
            json!({"transactionId": id, "partitionId": partition, "leaseId": lease})
        };
        let acks: Vec<Value> = messages.iter().map(ack).collect();
        let body = json!({"consumerGroup": "load", "acknowledgments": acks});
        let retries = self.retries;
        let answer = self.call("POST", "ack/batch", &body.to_string())?;
        let results = answer.json();
        ensure!(answer.status == 200, "an ack got {}: {results}", answer.status);
        for (at, (number, _)) in messages.into_iter().enumerate() {
            ensure!(self.acked.insert(number), "message {number} was delivered after its ack");
            // The first attempt may have succeeded. If it has not, the message is delivered again.
            let is_done = results.pointer(&format!("/{at}/success")) == Some(&Value::Bool(true));
            ensure!(is_done || self.retries > retries, "an ack failed: {results}");
        }
        Ok(())
    }

    /// Pushes, pops and acks while `work` runs.
    pub(super) fn during(&mut self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let (stop, stopped) = mpsc::channel::<()>();
        let load = move || -> Result<()> {
            while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout)
            {
                self.push()?;
                self.consume(2)?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let load = scope.spawn(load);
            let done = work();
            drop(stop);
            let Ok(loaded) = load.join() else { bail!("the load panicked") };
            done.and(loaded)
        })
    }

    /// Requires that every confirmed message gets acked, and that a new group reads each once.
    pub(super) fn audit(&mut self) -> Result<String> {
        let acks = self.acked.len();
        until("every confirmed message is acked", || {
            self.consume(200)?;
            Ok(self.confirmed.is_subset(&self.acked))
        })?;
        let mut read = BTreeSet::new();
        until("a new group has read every confirmed message", || {
            for (number, _) in self.pop("consumerGroup=audit&autoAck=true&batch=200")? {
                ensure!(read.insert(number), "message {number} is stored twice");
            }
            Ok(self.confirmed.is_subset(&read))
        })?;
        let Self { pushes, refused, .. } = self;
        Ok(format!(
            "{} messages; {acks} acks under load; {refused} of {pushes} pushes got 507",
            read.len()
        ))
    }
}
