//! Rule R14: a call that waits to be repeated holds up only the calls that must follow it.
//!
//! The refusals are real: a node without a key responds 503 to the writes of an encrypted queue,
//! with the code `retry` and a `Retry-After`.

use std::fs;

use anyhow::{Result, ensure};
use queen_testkit::http::Client;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::wait::{LIMIT, retry, until};
use serde_json::{Value, json};

use super::pushes::{answers, buffered};
use super::{Case, Check, has, same};
use crate::broker::ok;
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("waiting call", |case| passed_by_others(case, LATER)),
    ("waiting call of a push", |case| passed_by_others(case, PUSH)),
    ("waiting call in a shared request", |case| left_by_others(case, LATER)),
    ("waiting call in a shared push", |case| left_by_others(case, PUSH)),
    ("waiting call of a commit", commit),
    ("waiting calls in an outage", |case| bounded(case, LATER)),
    ("waiting calls of pushes in an outage", |case| bounded(case, PUSH)),
];

/// A command, and the route of its requests.
#[derive(Clone, Copy)]
struct Write {
    op: &'static str,
    route: &'static str,
}

const LATER: Write = Write { op: "later", route: "/transaction" };
const PUSH: Write = Write { op: "push", route: "/push" };
const DEADLINE_MS: u64 = 40_000;

impl Write {
    /// Two such calls for one partition must keep their order.
    fn to(self, queue: &str, partition: &str) -> Value {
        let mut command = json!({"op": self.op, "queue": queue, "partition": partition});
        if self.op == LATER.op {
            command["debounce"] = "name".into();
        }
        command
    }
}

/// Moves the case to a node that refuses the writes of `QUEUE-out`, and returns that name too.
fn refusing_node(case: &mut Case<'_>) -> Result<(Node, String)> {
    let base = case.base.join(case.key("node"));
    fs::create_dir(&base)?;
    let options = NodeOptions::below(&base, case.binary)?;
    let refused = case.key("out");
    let with_key = Node::start(&options.clone().set("QUEEN_ENCRYPTION_KEY", &"5a".repeat(32)))?;
    case.broker = Client::new(options.address, LIMIT);
    case.post("configure", json!({"queue": refused, "options": {"encryptionEnabled": true}}))?;
    with_key.stop()?;
    // With the key's fingerprint in its directory, the node would not start.
    fs::remove_file(options.directory.join("ENCRYPTION"))?;
    let node = Node::start(&options)?;
    case.broker = Client::new(options.address, LIMIT);
    case.relay.point_to(Some(options.address));
    case.configure(&json!({"retryLimit": 0}))?;
    Ok((node, refused))
}

fn end_refusals(case: &mut Case<'_>, queue: &str) -> Result<()> {
    let path = format!("/api/v1/resources/queues/{queue}/encryption");
    let answer = case.broker.call("DELETE", &path, b"")?;
    ensure!(answer.status == 200, "{}", answer.text());
    Ok(())
}

/// Waits until so many requests of the route have had this text.
fn sent(case: &Case<'_>, route: &str, text: &str, count: usize) -> Result<()> {
    until(&format!("request {count} with {text}"), || {
        let seen = case.relay.seen(route);
        Ok(seen.iter().filter(|it| it.body.to_string().contains(text)).count() >= count)
    })
}

fn none_has_failed(driver: &mut Driver) -> Result<()> {
    driver.read()?;
    same(driver.of("failed").collect::<Vec<_>>(), json!([]))
}

/// Two refused calls, each of which began in a request of its own, leave room for a third.
fn passed_by_others(case: &mut Case<'_>, write: Write) -> Result<()> {
    let (node, refused) = refusing_node(case)?;
    let mut driver = case.producer(json!({"deadlineMs": DEADLINE_MS}))?;
    let mut waiting = Vec::new();
    for partition in ["first", "second"] {
        waiting.push(driver.ask(write.to(&refused, partition))?);
        sent(case, write.route, partition, 2)?;
    }
    waiting.push(driver.ask(write.to(&refused, "first"))?);
    for _ in 0..3 {
        has(&driver.call(write.to(&case.queue, "healthy"))?, &json!({"event": "done"}))?;
    }
    none_has_failed(&mut driver)?;

    end_refusals(case, &refused)?;
    same(answers(&mut driver, &waiting, "event")?, ["done"; 3])?;
    if write.op == LATER.op {
        let timer = driver.answer(waiting[2])?["key"].clone();
        case.post("timers", json!([{"op": "run", "queue": refused, "timerKey": timer}]))?;
        retry(|| same(case.stored("-out", "first")?, [waiting[2]]))?;
    } else {
        same(case.stored("-out", "first")?, [waiting[0], waiting[2]])?;
    }
    driver.stop()?;
    node.stop()
}

/// A call for a healthy queue shares its first request with one that is refused.
fn left_by_others(case: &mut Case<'_>, write: Write) -> Result<()> {
    let (node, refused) = refusing_node(case)?;
    let mut driver = case.producer(json!({"deadlineMs": DEADLINE_MS}))?;
    let gate = Gate::default();
    case.relay.on(write.route, 1..=2, Action::Hold(gate.clone()));
    for (count, partition) in (1..).zip(["a", "b"]) {
        driver.ask(write.to(&case.queue, partition))?;
        case.relay.wait_for(write.route, count)?;
    }
    let both = [write.to(&refused, "first"), write.to(&case.queue, "healthy")];
    let calls = buffered(&mut driver, both)?;
    gate.open();
    has(&driver.answer(calls[1])?, &json!({"event": "done"}))?;
    none_has_failed(&mut driver)?;
    end_refusals(case, &refused)?;
    has(&driver.answer(calls[0])?, &json!({"event": "done"}))?;
    driver.stop()?;
    node.stop()
}

/// The commits of two jobs are refused. Another commit and a plain ack pass them.
fn commit(case: &mut Case<'_>) -> Result<()> {
    let (node, refused) = refusing_node(case)?;
    let mut driver = case.worker(json!({"concurrency": 4}))?;
    for (n, partition) in (1..).zip(["first", "second"]) {
        case.store(partition, n, json!({"do": "commit"}))?;
        sent(case, "/transaction", partition, 2)?;
    }
    case.store("healthy", 3, json!({"writes": [case.increment("k")]}))?;
    case.store("healthy", 4, json!({}))?;
    let depth = format!("resources/queues/{}/depth?group=workers", case.queue);
    retry(|| same(&ok(&mut case.broker, &depth, None)?["pending"], 2))?;
    same([case.value("k")?, case.value("commits")?], json!([1, null]))?;
    end_refusals(case, &refused)?;
    case.drained()?;
    driver.stop()?;
    same([case.value("commits")?, driver.of("start").count().into()], [2, 4])?;
    node.stop()
}

/// Calls that began one by one share their repetitions.
fn bounded(case: &mut Case<'_>, write: Write) -> Result<()> {
    const CALLS: usize = 40;
    const ATTEMPTS: usize = 5;
    let outage = json!({"error": "no leader", "code": "no_leader"});
    case.relay.on(write.route, EVERY, Action::Respond(503, outage));
    let mut driver = case.producer(json!({}))?;
    let mut calls = Vec::new();
    for n in 0..CALLS {
        calls.extend(buffered(&mut driver, [write.to(&case.queue, &format!("waits-{n}-"))])?);
    }
    sent(case, write.route, "waits-0-", ATTEMPTS)?;
    let requests = case.relay.seen(write.route).len();
    // Each call may have a first request of its own.
    ensure!(requests <= 2 * CALLS, "{CALLS} waiting calls took {requests} requests");
    case.relay.clear_script();
    same(answers(&mut driver, &calls, "event")?, vec!["done"; CALLS])
}
