//! A load of pushers and consumers that records a [`History`] while nodes fail.
//!
//! An answer other than success leaves unknown whether a request was carried out: it is sent again with the same
//! ids, or given up and counted as unknown. Times are taken before a request is sent and after its answer is read.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};

use crate::history::{Claim, Delivered, History, Push, Settled, Stored};
use crate::http::{Answer, Client};
use crate::rng::Rng;
use crate::wait::{pause, until};

pub const QUEUE: &str = "chaos";
/// A request for 40 or more of them is large enough for the log thread of a single node.
const PARTITIONS: u64 = 64;
const PUSHERS: u32 = 4;
const CONSUMERS: u32 = 4;
/// The threads are numbered from 0. A caller's own consumers take the next numbers.
pub const THREADS: u32 = PUSHERS + CONSUMERS;
/// How long a request may take before it counts as unknown.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// A drained group has been empty for this much longer than a lease.
const EMPTY_FOR: Duration = Duration::from_secs(2);

/// How the queue is consumed.
#[derive(Clone, Copy)]
pub struct Consumers {
    /// `None` is queue mode.
    pub group: Option<&'static str>,
    /// Whole seconds. It should be short, because a kill leaves leases that nobody settles.
    pub lease: Duration,
    /// The caller's own consumers, which report through [`Shared::hear`].
    pub others: u32,
}

/// What the threads and the nemesis know of each other.
pub struct Shared {
    /// Where the nodes answer.
    addresses: Vec<SocketAddr>,
    tenant: Option<String>,
    consumers: Consumers,
    /// Push requests that have been confirmed.
    pub confirmed: AtomicU64,
    started: Instant,
    /// Nobody disturbs any more: pushers end, consumers drain.
    pub is_calm: AtomicBool,
    /// Everybody ends.
    pub is_over: AtomicBool,
    is_paused: Arc<AtomicBool>,
    pushers_left: AtomicU64,
    /// Consumers that were answered since nobody disturbs, a bit each.
    heard: AtomicU64,
    /// When a message was last delivered, in microseconds since the start.
    delivered_at: AtomicU64,
}

impl Shared {
    /// For nodes at these addresses.
    pub fn new(addresses: Vec<SocketAddr>, consumers: Consumers) -> Self {
        Self {
            addresses,
            tenant: None,
            consumers,
            confirmed: AtomicU64::new(0),
            started: Instant::now(),
            is_calm: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            is_paused: Arc::default(),
            pushers_left: AtomicU64::new(u64::from(PUSHERS)),
            heard: AtomicU64::new(0),
            delivered_at: AtomicU64::new(0),
        }
    }

    /// The same nodes and clock, for the load of a tenant.
    #[must_use]
    pub fn for_tenant(&self, tenant: String) -> Self {
        Self {
            tenant: Some(tenant),
            started: self.started,
            ..Self::new(self.addresses.clone(), self.consumers)
        }
    }

    /// Whether all pushes are answered, every consumer is heard, and no group has had anything for longer than a lease.
    pub fn is_settled(&self) -> bool {
        let all = (1 << (CONSUMERS + self.consumers.others)) - 1;
        let since = self.now().saturating_sub(self.delivered_at.load(Ordering::SeqCst));
        self.pushers_left.load(Ordering::SeqCst) == 0
            && self.heard.load(Ordering::SeqCst) == all
            && Duration::from_micros(since) > self.consumers.lease + EMPTY_FOR
    }

    /// For a message when it does not settle.
    pub fn state(&self) -> String {
        let (left, heard, at) = (&self.pushers_left, &self.heard, &self.delivered_at);
        let now = self.now();
        format!(
            "{left:?} pushers left, consumers heard {heard:?}, last delivery at {at:?} of {now} us"
        )
    }

    /// Microseconds since the start.
    pub fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub fn caller(&self) -> Caller {
        let clients = self.addresses.iter().map(|address| {
            Client::new(*address, REQUEST_LIMIT).with_tenant(self.tenant.as_deref())
        });
        Caller { clients: clients.collect(), at: 0, is_paused: Arc::clone(&self.is_paused) }
    }

    /// While this is set, callers wait before they send a request.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::SeqCst);
    }

    /// A consumer was answered.
    pub fn hear(&self, number: u32, is_calm: bool) {
        if is_calm {
            self.heard.fetch_or(1 << (number - PUSHERS), Ordering::SeqCst);
        }
    }

    /// Somebody was given messages.
    pub fn delivers(&self) {
        self.delivered_at.fetch_max(self.now(), Ordering::SeqCst);
    }

    pub fn is_calm(&self) -> bool {
        self.is_calm.load(Ordering::SeqCst)
    }

    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }
}

/// A client of one node, that goes to another one when it likes.
pub struct Caller {
    clients: Vec<Client>,
    at: usize,
    is_paused: Arc<AtomicBool>,
}

impl Caller {
    /// Adds a header to every request.
    #[must_use]
    pub fn with_header(self, name: &str, value: &str) -> Self {
        Self {
            clients: self.clients.into_iter().map(|it| it.with_header(name, value)).collect(),
            ..self
        }
    }

    /// Goes to any node.
    pub fn roam(&mut self, rng: &mut Rng) {
        self.at = rng.index(self.clients.len());
    }

    pub fn get(&mut self, path: &str) -> io::Result<Answer> {
        self.client()?.get(path)
    }

    pub fn post(&mut self, path: &str, body: &Value) -> io::Result<Answer> {
        self.client()?.post(path, body)
    }

    fn client(&mut self) -> io::Result<&mut Client> {
        until("the end of the pause", || Ok(!self.is_paused.load(Ordering::SeqCst)))
            .map_err(io::Error::other)?;
        self.clients.get_mut(self.at).ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
    }
}

/// The running threads.
pub struct Load(Vec<JoinHandle<History>>);

impl Load {
    pub fn start(shared: &Arc<Shared>, seed: u64) -> Self {
        let spawn = |number| {
            let (shared, rng) = (Arc::clone(shared), Rng::stream(seed, u64::from(number)));
            let run = if number < PUSHERS { push_loop } else { consume_loop };
            thread::spawn(move || run(&shared, number, rng))
        };
        Self((0..THREADS).map(spawn).collect())
    }

    /// Waits for the threads, which end with [`Shared::is_over`], and merges their histories.
    pub fn join(self) -> anyhow::Result<History> {
        let mut all = History::default();
        for thread in self.0 {
            all.extend(thread.join().map_err(|_| anyhow!("a thread of the load panicked"))?);
        }
        Ok(all)
    }
}

/// Makes the queue.
pub fn configure(shared: &Shared) -> anyhow::Result<()> {
    let body = json!({"queue": QUEUE, "options": {"leaseTime": shared.consumers.lease.as_secs(), "retryLimit": 1_000_000}});
    let answer = shared.caller().post("/api/v1/configure", &body)?;
    ensure!(answer.status == 200, "configure: {} {}", answer.status, answer.json());
    Ok(())
}

/// The text that belongs to an id: some are long and shrink, so that compression is met too.
fn payload(id: u64) -> Value {
    let mut rng = Rng::new(id);
    let words = if rng.chance(10) { rng.within(20, 200) } else { rng.within(0, 6) };
    let words: Vec<_> = (0..words).map(|_| format!("{:x}", rng.next() % 65_536)).collect();
    json!({"id": id, "text": words.join(" ")})
}

/// An id as a transactionId.
fn transaction(id: u64) -> String {
    format!("{}-{}", id >> 32, id & u64::from(u32::MAX))
}

/// A pusher's loop: new ids in a row, now and then an old one again.
fn push_loop(shared: &Shared, number: u32, mut rng: Rng) -> History {
    let (mut client, mut history) = (shared.caller(), History::default());
    client.roam(&mut rng);
    let mut next = u64::from(number) << 32;
    while !shared.is_calm() {
        let mut batch = Vec::new();
        // Large requests are planned while a single node syncs.
        let most = if rng.chance(10) { 2 * PARTITIONS } else { 8 };
        for _ in 0..rng.within(1, most) {
            batch.push((next, rng.within(0, PARTITIONS - 1)));
            next += 1;
        }
        if let Some(old) = old_push(&history, &mut rng) {
            batch.push(old);
        }
        push(shared, &mut client, &mut history, &batch, &mut rng);
        pause(Duration::from_micros(rng.within(0, 12_000)));
    }
    shared.pushers_left.fetch_sub(1, Ordering::SeqCst);
    history
}

/// Sometimes the id of a push of before.
fn old_push(history: &History, rng: &mut Rng) -> Option<(u64, u64)> {
    if history.pushes.is_empty() || !rng.chance(10) {
        return None;
    }
    history.pushes.get(rng.index(history.pushes.len())).map(|push| (push.id, push.partition))
}

/// Sends a batch until it is answered, or only once when it may be given up.
fn push(
    shared: &Shared,
    client: &mut Caller,
    history: &mut History,
    batch: &[(u64, u64)],
    rng: &mut Rng,
) {
    let may_give_up = rng.chance(3);
    let item = |(id, partition): &(u64, u64)| {
        let (id, partition) = (*id, format!("p{partition}"));
        json!({"queue": QUEUE, "partition": partition, "transactionId": transaction(id), "payload": payload(id)})
    };
    let body = json!({"items": batch.iter().map(item).collect::<Vec<_>>()});
    let started = shared.now();
    let answers = loop {
        match client.post("/api/v1/push", &body) {
            Ok(answer) if answer.status == 201 => break answer.json(),
            Ok(answer) if answer.status < 500 && answer.status != 429 => {
                history.refused.push(format!("push: {} {}", answer.status, answer.json()));
                break Value::Null;
            }
            _ => {}
        }
        if may_give_up || shared.is_over() {
            break Value::Null;
        }
        client.roam(rng);
        pause(Duration::from_millis(20));
    };
    let ended = shared.now();
    shared.confirmed.fetch_add(u64::from(answers.is_array()), Ordering::SeqCst);
    for (at, (id, partition)) in batch.iter().enumerate() {
        let answer = answers.get(at);
        let stored = answer.and_then(|answer| Stored::parse(answer, ended));
        if let (Some(answer), None) = (answer, &stored) {
            history.refused.push(format!("push of {id}: {answer}"));
        }
        history.pushes.push(Push { id: *id, partition: *partition, started, stored });
    }
}

/// A consumer's loop: pop, then settle all of it, a part, nothing, or ask for it again.
fn consume_loop(shared: &Shared, number: u32, mut rng: Rng) -> History {
    let (mut client, mut history) = (shared.caller(), History::default());
    client.roam(&mut rng);
    let group =
        shared.consumers.group.map(|name| format!("consumerGroup={name}&subscriptionMode=all&"));
    let group = group.unwrap_or_default();
    while !shared.is_over() {
        let is_calm = shared.is_calm();
        let batch = rng.within(1, 50);
        let partitions = if rng.chance(10) { PARTITIONS } else { rng.within(1, 4) };
        let path = format!(
            "/api/v1/pop/queue/{QUEUE}?{group}wait=true&timeout=300\
             &leaseSeconds={}&batch={batch}&partitions={partitions}",
            shared.consumers.lease.as_secs()
        );
        let started = shared.now();
        let Ok(answer) = client.get(&path) else {
            client.roam(&mut rng);
            pause(Duration::from_millis(20));
            continue;
        };
        let ended = shared.now();
        if answer.status != 200 {
            if answer.status == 204 {
                shared.hear(number, is_calm);
            } else {
                client.roam(&mut rng);
                pause(Duration::from_millis(20));
            }
            continue;
        }
        shared.hear(number, is_calm);
        let body = answer.json();
        let claims = claims_of(&body, started, ended);
        if !claims.is_empty() {
            shared.delivered_at.fetch_max(ended, Ordering::SeqCst);
        }
        // While the load drains, everything is settled.
        let plan = if is_calm { 100 } else { rng.within(0, 99) };
        settle(shared, &mut client, &mut history, claims, (plan, &mut rng));
    }
    history
}

/// A claim and what an ack of it names.
struct Held {
    claim: Claim,
    partition_id: String,
    lease: String,
}

/// Takes an answer apart by partition.
fn claims_of(body: &Value, started: u64, ended: u64) -> Vec<Held> {
    let mut claims: BTreeMap<u64, Held> = BTreeMap::new();
    for message in body.get("messages").and_then(Value::as_array).into_iter().flatten() {
        let text =
            |name: &str| message.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let partition = partition_of(message);
        let held = claims.entry(partition).or_insert_with(|| Held {
            claim: Claim { partition, started, ended, messages: Vec::new(), released: None },
            partition_id: text("partitionId"),
            lease: text("leaseId"),
        });
        held.claim.messages.push(delivered(message));
    }
    claims.into_values().collect()
}

/// Reads a message: its offset, its id, and whether it is what was pushed.
fn delivered(message: &Value) -> Delivered {
    let offset = message.get("offset").and_then(Value::as_u64).unwrap_or(u64::MAX);
    let data = message.get("data").unwrap_or(&Value::Null);
    let id = data.get("id").and_then(Value::as_u64).unwrap_or(u64::MAX);
    let named = message.get("transactionId").and_then(Value::as_str).unwrap_or_default();
    Delivered { offset, id, is_whole: *data == payload(id) && named == transaction(id) }
}

fn settle(
    shared: &Shared,
    client: &mut Caller,
    history: &mut History,
    held: Vec<Held>,
    (plan, rng): (u64, &mut Rng),
) {
    let mut acks = Vec::new();
    let mut names = Vec::new();
    for Held { claim, partition_id, lease } in &held {
        let count = match plan {
            0..5 => 0,
            5..12 => claim.messages.len().div_ceil(2),
            _ => claim.messages.len(),
        };
        for (at, message) in claim.messages.iter().take(count).enumerate() {
            // Asked for again: the first of the claim, and with it all after it.
            let status = if (12..16).contains(&plan) { "retry" } else { "completed" };
            acks.push(json!({
                "transactionId": transaction(message.id), "partitionId": partition_id, "leaseId": lease,
                "status": status,
            }));
            names.push((claim.partition, message.offset, status == "completed"));
            if status == "retry" && at == 0 {
                break;
            }
        }
    }
    let started = shared.now();
    history.claims.extend(held.into_iter().map(|held| {
        // From here on the lease may be gone.
        let released = (!acks.is_empty()).then_some(started);
        Claim { released, ..held.claim }
    }));
    if acks.is_empty() {
        return;
    }
    let body = json!({"acknowledgments": acks, "consumerGroup": shared.consumers.group});
    let mut answer = Value::Null;
    for _ in 0..5 {
        if let Ok(found) = client.post("/api/v1/ack/batch", &body)
            && found.status == 200
        {
            answer = found.json();
            break;
        }
        client.roam(rng);
        pause(Duration::from_millis(50));
    }
    let ended = shared.now();
    for (at, (partition, offset, is_completed)) in names.into_iter().enumerate() {
        if !is_completed {
            continue;
        }
        let verdict =
            answer.get(at).and_then(|answer| answer.get("success")).and_then(Value::as_bool);
        let ended = (verdict == Some(true)).then_some(ended);
        history.settled.push(Settled { partition, offset, started, ended });
    }
}

/// The transactionIds of a log that was read, by partition.
pub fn ids_of(log: &[(u64, Delivered)]) -> BTreeMap<u64, Vec<String>> {
    let mut ids: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    for (partition, message) in log {
        ids.entry(*partition).or_default().push(transaction(message.id));
    }
    ids
}

/// Reads the whole log through a group of its own, in the order of the answers.
pub fn read_all(shared: &Shared, group: &str) -> anyhow::Result<Vec<(u64, Delivered)>> {
    let (mut caller, mut messages, mut empty) = (shared.caller(), Vec::new(), 0);
    let path = format!(
        "/api/v1/pop/queue/{QUEUE}?consumerGroup={group}&subscriptionMode=all&autoAck=true&wait=false\
         &batch=1000&partitions={PARTITIONS}"
    );
    // A pop may be empty once because of a claim that is just ending.
    while empty < 3 {
        let more = caller.client()?.drain(&path)?;
        empty = if more.is_empty() { empty + 1 } else { 1 };
        messages.extend(more);
    }
    Ok(messages.iter().map(|message| (partition_of(message), delivered(message))).collect())
}

fn partition_of(message: &Value) -> u64 {
    let number = || message.get("partition")?.as_str()?.strip_prefix('p')?.parse().ok();
    number().unwrap_or(u64::MAX)
}
