//! The load on state, beside that on the log: batches of keys, transactions with timers, locks, and a stream processor.
//!
//! A call that was not answered well is not sent again under any name: it was carried out or it was not, and what is found at
//! the end has to be one of both.

mod judge;
mod unordered;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use queen_testkit::json::{items, text};
use queen_testkit::rng::Rng;
use queen_testkit::wait::pause;
use serde_json::{Value, json};

use super::load::{Caller, LEASE, QUEUE, Shared};

pub(super) use judge::judge;
pub(super) use unordered::unordered_loop;

/// Where transactions and timers put what they make of the load's messages.
const MADE: &str = "chaos-made";
const LATER: &str = "chaos-later";
/// Where keys are.
const NAMESPACE: &str = "chaos";
/// Keys that are always written together.
const TOGETHER: [&str; 3] = ["one", "two", "three"];
/// One more with each batch.
const SUM: &str = "sum";
/// One more with each output of the pipeline.
const OUTPUTS: &str = "outputs";
const LOCK: &str = "chaos";
/// How long a permit lives: shorter than some of those who have it work.
const PERMIT_SECONDS: u64 = 2;
/// The stream processor.
const QUERY: &str = "chaos-totals";
/// How long timers may take that are due.
const TIMERS_LIMIT: Duration = Duration::from_secs(30);

/// What threads saw.
#[derive(Clone, Debug, Default)]
pub(super) struct Seen {
    /// Batches: begun, answered, the version of their first key, and the sum after them.
    batches: Vec<(u64, u64, u64, i64)>,
    batches_begun: i64,
    /// Keys that were read together, by value.
    read: Vec<BTreeMap<String, i64>>,
    /// Tokens that were given.
    permits: Vec<u64>,
    /// What was written under a token: the version that it got, and the token.
    guarded: Vec<(u64, u64)>,
    guarded_refused: u64,
    transactions: u64,
    cycles: u64,
    unordered_jobs: u64,
    /// Ids of partitions, by their number.
    partitions: BTreeMap<u64, String>,
    query: Option<String>,
    /// Answers that no correct node gives to this load.
    refused: Vec<String>,
}

impl Seen {
    /// Adds another thread's.
    pub(super) fn extend(&mut self, other: Self) {
        self.batches.extend(other.batches);
        self.batches_begun += other.batches_begun;
        self.read.extend(other.read);
        self.permits.extend(other.permits);
        self.guarded.extend(other.guarded);
        self.guarded_refused += other.guarded_refused;
        self.transactions += other.transactions;
        self.cycles += other.cycles;
        self.unordered_jobs += other.unordered_jobs;
        self.partitions.extend(other.partitions);
        self.query = other.query.or_else(|| self.query.take());
        self.refused.extend(other.refused);
    }

    /// For the last line.
    pub(super) fn summary(&self) -> String {
        format!(
            "batches of keys {}, transactions {}, cycles {}, unordered jobs {}, permits {}, guarded writes {}, refused after the permit moved {}",
            self.batches.len(),
            self.transactions,
            self.cycles,
            self.unordered_jobs,
            self.permits.len(),
            self.guarded.len(),
            self.guarded_refused
        )
    }
}

/// What is there at the end.
#[derive(Clone, Debug, Default)]
pub(super) struct Rest {
    /// By transactionId, in the order of the log.
    made: Vec<String>,
    later: Vec<String>,
    keys: BTreeMap<String, i64>,
    /// What the stream processor has counted of each partition.
    counted: BTreeMap<u64, u64>,
}

/// Posts until somebody answers, at most for as long as the load is on; `None` when nobody knows what came of it.
fn ask(
    shared: &Shared,
    client: &mut Caller,
    seen: &mut Seen,
    (path, body): (&str, &Value),
    rng: &mut Rng,
) -> Option<Value> {
    match client.post(path, body) {
        Ok(answer) if answer.status == 200 => return Some(answer.json()),
        Ok(answer) if answer.status < 500 && answer.status != 429 => {
            seen.refused.push(format!("{path}: {} {}", answer.status, answer.json()));
        }
        _ => {}
    }
    if !shared.is_over() {
        client.roam(rng);
        pause(Duration::from_millis(20));
    }
    None
}

fn op(name: &str, key: &str, more: Value) -> Value {
    let mut op = json!({"op": name, "ns": NAMESPACE, "key": key});
    if let (Some(op), Value::Object(more)) = (op.as_object_mut(), more) {
        op.extend(more);
    }
    op
}

fn number(value: &Value, name: &str) -> Option<u64> {
    value.get(name).and_then(Value::as_u64)
}

/// Keys by value, of an answer's rows.
fn rows(result: &Value) -> BTreeMap<String, i64> {
    let rows = items(result, "/rows").iter();
    let row = |row: &Value| {
        let key = row.get("key")?.as_str()?.to_owned();
        Some((key, row.get("value")?.as_i64()?))
    };
    rows.filter_map(row).collect()
}

/// Writes a few keys together, and reads them together.
pub(super) fn batch_loop(shared: &Shared, thread: u32, mut rng: Rng) -> Seen {
    let (mut client, mut seen) = (shared.caller(), Seen::default());
    while !shared.is_calm() {
        seen.batches_begun += 1;
        let value = seen.batches_begun * 100 + i64::from(thread);
        let put = |key| op("put", key, json!({"value": value, "forever": true}));
        let mut ops: Vec<Value> = TOGETHER.into_iter().map(put).collect();
        ops.push(op("incr", SUM, json!({"delta": 1, "forever": true})));
        let began = shared.now();
        let body = json!({"operations": ops});
        if let Some(answer) = ask(shared, &mut client, &mut seen, ("/api/v1/kv", &body), &mut rng) {
            let results = items(&answer, "/results");
            let first = results.iter().filter_map(|result| number(result, "version")).min();
            let sum = results.get(TOGETHER.len()).and_then(|result| result.get("value"));
            match (first, sum.and_then(Value::as_i64)) {
                (Some(first), Some(sum)) => seen.batches.push((began, shared.now(), first, sum)),
                _ => seen.refused.push(format!("a batch of keys: {answer}")),
            }
        }
        let body = json!([{"op": "getMany", "ns": NAMESPACE, "keys": TOGETHER}]);
        if let Some(answer) = ask(shared, &mut client, &mut seen, ("/api/v1/kv", &body), &mut rng) {
            seen.read.extend(answer.get("results").and_then(|results| results.get(0)).map(rows));
        }
        pause(Duration::from_millis(rng.within(0, 60)));
    }
    seen
}

/// Takes the lock, writes under it, now and then for longer than it lives, and gives it back.
pub(super) fn lock_loop(shared: &Shared, thread: u32, mut rng: Rng) -> Seen {
    let (mut client, mut seen) = (shared.caller(), Seen::default());
    let mut tries = 0;
    while !shared.is_calm() {
        tries += 1;
        let owner = format!("{thread}-{tries}");
        let wanted =
            json!([{"op": "acquire", "name": LOCK, "ttlSeconds": PERMIT_SECONDS, "owner": owner}]);
        let answer = ask(shared, &mut client, &mut seen, ("/api/v1/locks", &wanted), &mut rng);
        let granted = answer.as_ref().and_then(|answer| answer.get("results")?.get(0));
        let Some((token, guard)) =
            granted.and_then(|granted| Some((number(granted, "token")?, granted.get("guard")?)))
        else {
            pause(Duration::from_millis(rng.within(20, 200)));
            continue;
        };
        seen.permits.push(token);
        for _ in 0..rng.within(1, 4) {
            pause(Duration::from_millis(rng.within(0, 1_200)));
            let put = op("put", "guarded", json!({"value": token, "forever": true}));
            let body = json!({"operations": [guard, put]});
            let answer = ask(shared, &mut client, &mut seen, ("/api/v1/kv", &body), &mut rng);
            let Some(answer) = answer else { continue };
            let written = answer.get("results").and_then(|results| results.get(1));
            match written.and_then(|written| number(written, "version")) {
                Some(version) => seen.guarded.push((version, token)),
                None => seen.guarded_refused += 1,
            }
        }
        if rng.chance(70) {
            let body = json!([{"op": "release", "name": LOCK, "token": token}]);
            ask(shared, &mut client, &mut seen, ("/api/v1/locks", &body), &mut rng);
        }
    }
    seen
}

/// What a pop brought of one partition.
#[derive(Debug, Default)]
struct Claim {
    number: u64,
    lease: String,
    ids: Vec<String>,
}

/// Pops the load's messages for a group; by partition.
fn pop(
    shared: &Shared,
    (client, rng): (&mut Caller, &mut Rng),
    (thread, group): (u32, &str),
) -> BTreeMap<String, Claim> {
    let is_calm = shared.is_calm();
    let path = format!(
        "/api/v1/pop/queue/{QUEUE}?consumerGroup={group}&subscriptionMode=all&wait=true&timeout=300\
         &leaseSeconds={}&batch=100&partitions=4",
        LEASE.as_secs()
    );
    let mut claims: BTreeMap<String, Claim> = BTreeMap::new();
    let answer = client.get(&path).ok().filter(|answer| matches!(answer.status, 200 | 204));
    let Some(answer) = answer else {
        client.roam(rng);
        pause(Duration::from_millis(20));
        return claims;
    };
    shared.hear(thread, is_calm);
    for message in items(&answer.json(), "/messages") {
        let claim = claims.entry(text(message, "/partitionId").to_owned()).or_default();
        let number = text(message, "/partition").strip_prefix('p');
        claim.number = number.and_then(|number| number.parse().ok()).unwrap_or(u64::MAX);
        text(message, "/leaseId").clone_into(&mut claim.lease);
        claim.ids.push(text(message, "/transactionId").to_owned());
    }
    if !claims.is_empty() {
        shared.delivers();
    }
    claims
}

/// Makes of each message another one, and a timer that makes a third, in the transaction that acknowledges it.
pub(super) fn pipeline_loop(shared: &Shared, thread: u32, mut rng: Rng) -> Seen {
    let (mut client, mut seen) = (shared.caller(), Seen::default());
    while !shared.is_over() {
        for (partition, claim) in pop(shared, (&mut client, &mut rng), (thread, "pipeline")) {
            let ack = |id: &String| {
                json!({"type": "ack", "transactionId": id, "partitionId": partition, "leaseId": claim.lease,
                       "status": "completed", "consumerGroup": "pipeline"})
            };
            let made = |id: &String| json!({"queue": MADE, "partition": "all", "transactionId": id, "payload": {"of": id}});
            let mut operations: Vec<Value> = claim.ids.iter().map(ack).collect();
            let items: Vec<Value> = claim.ids.iter().map(made).collect();
            operations.push(json!({"type": "push", "items": items}));
            let mut timers = Vec::new();
            for id in &claim.ids {
                let delay = rng.within(0, 1_500);
                // "{}"
                timers.push(json!({"op": "schedule", "queue": LATER, "timerKey": id, "txn": id,
                                   "payload": "e30=", "delayMs": delay}));
            }
            let count = claim.ids.len();
            let body = json!({
                "operations": operations, "requiredLeases": [claim.lease], "timers": timers,
                "kv": [op("incr", OUTPUTS, json!({"delta": count, "forever": true}))],
            });
            let asked = ("/api/v1/transaction", &body);
            let answer = ask(shared, &mut client, &mut seen, asked, &mut rng);
            let is_done = |answer: &Value| answer.get("success") == Some(&Value::Bool(true));
            seen.transactions += u64::from(answer.as_ref().is_some_and(is_done));
        }
    }
    seen
}

/// Counts the messages of each partition as a stream processor does: what it keeps and that they are done are one step.
pub(super) fn count_loop(shared: &Shared, thread: u32, mut rng: Rng) -> Seen {
    let (mut client, mut seen) = (shared.caller(), Seen::default());
    let query = json!({"name": QUERY, "source_queue": QUEUE, "config_hash": "1", "reset": false});
    while !shared.is_over() {
        let Some(id) = seen.query.clone() else {
            let asked = ("/streams/v1/queries", &query);
            let answer = ask(shared, &mut client, &mut seen, asked, &mut rng);
            let id = answer.and_then(|answer| Some(answer.get("query_id")?.as_str()?.to_owned()));
            seen.query = id;
            continue;
        };
        for (partition, claim) in pop(shared, (&mut client, &mut rng), (thread, "totals")) {
            seen.partitions.insert(claim.number, partition.clone());
            let asked = json!({"query_id": id, "partition_id": partition});
            let asked = ("/streams/v1/state/get", &asked);
            let answer = ask(shared, &mut client, &mut seen, asked, &mut rng);
            let Some(before) = answer.as_ref().map(counted) else { continue };
            let count = claim.ids.len() as u64;
            let body = json!({
                "query_id": id, "partition_id": partition, "consumer_group": "totals",
                "state_ops": [{"type": "upsert", "key": "count", "value": before + count}],
                "push_items": [], "release_lease": true,
                "ack": {"transactionId": claim.ids.last(), "leaseId": claim.lease,
                        "status": "completed", "count": count},
            });
            let asked = ("/streams/v1/cycle", &body);
            let answer = ask(shared, &mut client, &mut seen, asked, &mut rng);
            let is_done = |answer: &Value| answer.get("success") == Some(&Value::Bool(true));
            seen.cycles += u64::from(answer.as_ref().is_some_and(is_done));
        }
    }
    seen
}

/// What the processor has counted, of the answer with its state.
fn counted(answer: &Value) -> u64 {
    let row = answer.get("rows").and_then(|rows| rows.get(0));
    row.and_then(|row| number(row, "value")).unwrap_or(0)
}

/// Reads everything that was made, once the load has settled.
pub(super) fn read(shared: &Shared, seen: &Seen) -> anyhow::Result<Rest> {
    let mut client = shared.caller();
    let until = Instant::now() + TIMERS_LIMIT;
    loop {
        let answer = client.get(&format!("/api/v1/timers/{LATER}?limit=1"))?;
        ensure!(answer.status == 200, "timers: {} {}", answer.status, answer.json());
        if answer.json().get("rows").and_then(Value::as_array).is_some_and(Vec::is_empty) {
            break;
        }
        if Instant::now() > until {
            bail!("timers are still there {TIMERS_LIMIT:?} after the load: {}", answer.json());
        }
        pause(Duration::from_millis(100));
    }
    let mut rest = Rest { made: ids(&mut client, MADE)?, ..Rest::default() };
    rest.later = ids(&mut client, LATER)?;
    let keys: Vec<&str> = TOGETHER.into_iter().chain([SUM, OUTPUTS]).collect();
    let answer =
        client.post("/api/v1/kv", &json!([{"op": "getMany", "ns": NAMESPACE, "keys": keys}]))?;
    ensure!(answer.status == 200, "keys: {} {}", answer.status, answer.json());
    rest.keys = items(&answer.json(), "/results").first().map(rows).unwrap_or_default();
    let query = seen.query.as_ref().context("no query was registered")?;
    for (number, partition) in &seen.partitions {
        let asked = json!({"query_id": query, "partition_id": partition});
        let answer = client.post("/streams/v1/state/get", &asked)?;
        ensure!(answer.status == 200, "state: {} {}", answer.status, answer.json());
        rest.counted.insert(*number, counted(&answer.json()));
    }
    Ok(rest)
}

/// The transactionIds of a queue.
fn ids(client: &mut Caller, queue: &str) -> anyhow::Result<Vec<String>> {
    let path = format!(
        "/api/v1/pop/queue/{queue}?consumerGroup=audit&subscriptionMode=all&autoAck=true&wait=false\
         &batch=1000&partitions=20"
    );
    let (mut ids, mut empty) = (Vec::new(), 0);
    // A pop may be empty once because of a claim that is just ending.
    while empty < 3 {
        let answer = client.get(&path)?;
        ensure!(matches!(answer.status, 200 | 204), "{queue}: {} {}", answer.status, answer.json());
        let body = answer.json();
        let found = items(&body, "/messages").iter().filter_map(|message| {
            message.get("transactionId").and_then(Value::as_str).map(str::to_owned)
        });
        let before = ids.len();
        ids.extend(found);
        empty = if ids.len() == before { empty + 1 } else { 0 };
    }
    Ok(ids)
}
