//! Short cases that check one rule each, for each library, on a node that they share.
#![expect(clippy::indexing_slicing, reason = "a missing field of JSON is null, and fails a check")]

mod batch_retries;
mod batches;
mod enqueues;
mod failover;
mod jobs;
mod keys;
mod kind_options;
mod kinds;
mod leases;
mod lines;
mod lookups;
mod lost_pops;
mod options;
mod polls;
mod pushes;
mod requests;
mod spares;
mod state;
mod stops;
mod transactions;
mod unordered;
mod waiting;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use anyhow::{Context, Result, ensure};
use queen_testkit::http::Client;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::scratch::Scratch;
use queen_testkit::wait::{LIMIT, until};
use serde_json::{Value, json};

use crate::broker::{numbers, ok};
use crate::driver::{Driver, Library};
use crate::relay::Relay;

/// Cases mostly wait, so more run at once than there are CPUs.
const CASES_AT_ONCE: usize = 8;

type Check = fn(&mut Case<'_>) -> Result<()>;

pub fn names() -> impl Iterator<Item = &'static str> {
    cases().map(|(name, _)| name)
}

fn cases() -> impl Iterator<Item = (&'static str, Check)> {
    [
        leases::CASES,
        jobs::CASES,
        state::CASES,
        requests::CASES,
        pushes::CASES,
        lookups::CASES,
        polls::CASES,
        failover::CASES,
        lost_pops::CASES,
        stops::CASES,
        spares::CASES,
        keys::CASES,
        unordered::CASES,
        lines::CASES,
        batch_retries::CASES,
        options::CASES,
        kinds::CASES,
        kind_options::CASES,
        enqueues::CASES,
        batches::CASES,
        transactions::CASES,
        waiting::CASES,
    ]
    .concat()
    .into_iter()
}

/// Runs each case for each library, and returns the number of runs. After a failure, the logs and events are kept.
pub fn run(binary: &Path, libraries: &[Library], is_wanted: impl Fn(&str) -> bool) -> Result<u64> {
    let wanted = cases().filter(|(name, _)| is_wanted(name));
    let runs: Vec<_> = wanted.flat_map(|case| libraries.iter().map(move |it| (case, it))).collect();
    let (passed, waiting) = (runs.len() as u64, Mutex::new(runs.into_iter().enumerate()));
    Scratch::keep_on_error("conformance", |base| {
        let options = NodeOptions::below(base, binary)?;
        let node = Node::start(&options)?;
        let work = || {
            let next = || waiting.lock().ok()?.next();
            let failures = std::iter::from_fn(next).filter_map(|(at, ((name, check), library))| {
                let case = Case::new(library, libraries, format!("q{at}"), base, &options);
                let error = case.and_then(|mut case| check(&mut case)).err()?;
                Some(format!("{name}, {}, queue q{at}: {error:#}", library.name))
            });
            failures.collect::<Vec<_>>()
        };
        let failures: Vec<String> = thread::scope(|scope| {
            let threads: Vec<_> = (0..CASES_AT_ONCE).map(|_| scope.spawn(work)).collect();
            let panicked = |_| vec!["a case panicked".to_owned()];
            threads.into_iter().flat_map(|it| it.join().unwrap_or_else(panicked)).collect()
        });
        ensure!(failures.is_empty(), "{}\n{} cases failed", failures.join("\n"), failures.len());
        node.stop()
    })?;
    Ok(passed)
}

/// One case for one library, with a queue and a relay of its own.
struct Case<'a> {
    library: &'a Library,
    /// All that are tested in this run.
    libraries: &'a [Library],
    queue: String,
    base: &'a Path,
    binary: &'a Path,
    address: SocketAddr,
    broker: Client,
    relay: Relay,
    drivers: usize,
}

impl<'a> Case<'a> {
    fn new(
        library: &'a Library,
        libraries: &'a [Library],
        queue: String,
        base: &'a Path,
        node: &'a NodeOptions,
    ) -> Result<Self> {
        let address = node.address;
        // With this header, `pop_rest` gets all jobs of a line.
        let broker = Client::new(address, LIMIT).with_header("queen-separate-jobs", "true");
        let relay = Relay::start(address)?;
        let mut case = Self {
            library,
            libraries,
            queue,
            base,
            binary: &node.binary,
            address,
            broker,
            relay,
            drivers: 0,
        };
        case.configure(&json!({"retryLimit": 100, "retryDelay": 0}))?;
        Ok(case)
    }

    fn configure(&mut self, options: &Value) -> Result<()> {
        self.post("configure", json!({"queue": self.queue, "options": options})).map(drop)
    }

    fn post(&mut self, path: &str, body: Value) -> Result<Value> {
        ok(&mut self.broker, path, Some(body))
    }

    /// Starts a driver without a worker, which uses the relay. `options` replace the defaults.
    fn producer(&mut self, options: Value) -> Result<Driver> {
        self.producer_of(self.library, options)
    }

    fn producer_of(&mut self, library: &Library, options: Value) -> Result<Driver> {
        let defaults = json!({"urls": [self.relay.url()], "queue": self.queue, "concurrency": 0});
        self.drivers += 1;
        let files = self.base.join(format!("{}-{}", self.queue, self.drivers));
        Driver::start(library, &with(defaults, options), &files)
    }

    /// As [`Case::producer`], with a worker whose leases do not expire during a case.
    fn worker(&mut self, options: Value) -> Result<Driver> {
        self.producer(with(json!({"concurrency": 1, "leaseSeconds": 600}), options))
    }

    /// Stores a message with the ID `mN`.
    fn store(&mut self, partition: &str, n: u64, data: Value) -> Result<()> {
        let item = json!({"queue": self.queue, "partition": partition, "transactionId": format!("m{n}"),
            "payload": with(json!({"n": n}), data)});
        self.post("push", json!({"items": [item]})).map(drop)
    }

    fn cancel(&mut self, partition: &str, id: &str) -> Result<()> {
        let body = json!({"queue": self.queue, "partition": partition, "transactionId": id});
        self.post("cancel", body).map(drop)
    }

    /// The numbers of a partition's messages. `suffix` follows the name of the queue.
    fn stored(&mut self, suffix: &str, partition: &str) -> Result<Vec<u64>> {
        let queue = format!("{}{suffix}", self.queue);
        let entry = json!({"queue": queue, "partition": partition, "offset": 0});
        let fetched = self.post("fetch", json!({"entries": [entry]}))?;
        Ok(numbers(&fetched, "/entries/0/records", "/payload/n"))
    }

    fn limit_backlog(&mut self, suffix: &str, messages: u32) -> Result<()> {
        let queue = format!("{}{suffix}", self.queue);
        self.post("configure", json!({"queue": queue, "options": {}}))?;
        let limits = json!({"perKey": {"maxBacklog": messages}}).to_string();
        let answer =
            self.broker.call("PUT", &format!("/api/v1/limits/{queue}"), limits.as_bytes())?;
        ensure!(answer.status == 200, "{}", answer.text());
        Ok(())
    }

    /// The name of a key that no other case has.
    fn key(&self, name: &str) -> String {
        format!("{}-{name}", self.queue)
    }

    /// The write of a handler that adds 1 to a key.
    fn increment(&self, name: &str) -> Value {
        json!({"op": "incr", "key": self.key(name), "delta": 1})
    }

    fn value(&mut self, name: &str) -> Result<Value> {
        let get = json!([{"op": "get", "ns": "scenarios", "key": self.key(name)}]);
        Ok(self.post("kv", get)?["results"][0]["value"].clone())
    }

    /// A file that a handler can wait for.
    fn file(&self) -> PathBuf {
        self.base.join(self.key("go"))
    }

    fn create_file(&self) -> Result<()> {
        Ok(fs::write(self.file(), "")?)
    }

    /// Waits until the group has settled every message.
    fn drained(&mut self) -> Result<()> {
        let path = format!("resources/queues/{}/depth?group=workers", self.queue);
        let mut is_empty = || ok(&mut self.broker, &path, None).is_ok_and(|it| it["pending"] == 0);
        until("the end of the backlog", || Ok(is_empty()))
    }

    /// The dead letters, in the order of their numbers.
    fn letters(&mut self) -> Result<Vec<Value>> {
        let page = ok(&mut self.broker, &format!("dlq?queue={}", self.queue), None)?;
        let mut letters = page["messages"].as_array().context("no list")?.clone();
        letters.sort_by_key(|letter| letter["data"]["n"].as_u64());
        Ok(letters)
    }

    /// Leases what no worker holds, and returns the number and the attempt of each message.
    fn pop_rest(&mut self) -> Result<Value> {
        let path = format!("pop/queue/{}?consumerGroup=workers&partitions=64", self.queue);
        let popped = ok(&mut self.broker, &path, None)?;
        let messages = popped["messages"].as_array().into_iter().flatten();
        let mut rest: Vec<_> =
            messages.map(|it| [&it["data"]["n"], &it["deliveryAttempt"]]).collect();
        rest.sort_by_key(|[n, _]| n.as_u64());
        Ok(json!(rest))
    }
}

/// An object with the fields of another added.
fn with(mut object: Value, other: Value) -> Value {
    if let (Some(fields), Value::Object(other)) = (object.as_object_mut(), other) {
        fields.extend(other);
    }
    object
}

/// Fails unless the two are equal as JSON.
#[track_caller]
fn same(found: impl serde::Serialize, expected: impl serde::Serialize) -> Result<()> {
    let (found, expected) = (json!(found), json!(expected));
    ensure!(found == expected, "{}: {found} is not {expected}", std::panic::Location::caller());
    Ok(())
}

/// Fails unless `found` has these fields. A null stands for a missing one too.
#[track_caller]
fn has(found: &Value, fields: &Value) -> Result<()> {
    let is_there = fields.as_object().into_iter().flatten().all(|(name, it)| found[name] == *it);
    ensure!(is_there, "{}: {found} lacks {fields}", std::panic::Location::caller());
    Ok(())
}

/// The number and the attempt of each handler that has started.
fn starts(driver: &mut Driver) -> Result<Value> {
    driver.read()?;
    Ok(driver.of("start").map(|it| json!([it["n"], it["attempt"]])).collect())
}

/// The rows of a file in `clients/conformance`.
fn table(name: &str) -> Result<Vec<Value>> {
    let path = format!("{}/../../../clients/conformance/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let rows: Vec<Value> = serde_json::from_slice(&fs::read(path)?)?;
    ensure!(!rows.is_empty(), "{name} has no rows");
    Ok(rows)
}
