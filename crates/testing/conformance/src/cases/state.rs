//! The rules of results and locks.

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::jobs::statuses;
use super::leases::SHORT_LEASE;
use super::lookups::mentions;
use super::{Case, Check, has, same, starts, table};
use crate::broker::ok;
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("renewed lock", renewed_lock),
    ("lost lock", lost_lock),
    ("hanging guarded commit", hanging_guarded_commit),
    ("results", results),
    ("forbidden result", forbidden_result),
    ("result after a lost ack", result_after_a_lost_ack),
    ("result of a cancelled job", result_of_a_cancelled_job),
    ("result without outcomes", result_without_outcomes),
    ("invalid result", invalid_result),
    ("oversized result", oversized_result),
    ("scoped lock", scoped_lock),
    ("lock of a cancelled job", lock_of_a_cancelled_job),
    ("lock after a cancellation", lock_after_a_cancellation),
    ("abandoned lock", abandoned_lock),
    ("opposite locks", opposite_locks),
    ("opposite locks after retries", opposite_locks_after_retries),
    ("long wait for a lock", long_wait_for_a_lock),
    ("wait for a lock in a new process", wait_for_a_lock_in_a_new_process),
];

/// Pushes a message whose handler does `action`. Returns the end of the push.
fn pushed(driver: &mut Driver, action: &str) -> Result<Value> {
    driver.call(json!({"op": "push", "partition": "p", "data": {"n": 7, "do": action}}))
}

fn result(driver: &mut Driver, pushed: &Value) -> Result<Value> {
    driver.call(json!({"op": "result", "of": pushed["n"]}))
}

#[track_caller]
fn is_dead_letter(failed: &Value) -> Result<()> {
    ensure!(failed["message"].to_string().contains("dead letter"), "{failed}");
    has(failed, &json!({"type": "jobFailed", "code": null}))
}

fn results(case: &mut Case<'_>) -> Result<()> {
    for row in table("result-keys")? {
        let mut driver = case.worker(json!({"resultTtlSeconds": 600, "group": row["group"]}))?;
        let (good, bad) = (pushed(&mut driver, "fail")?, pushed(&mut driver, "dead")?);
        has(&result(&mut driver, &good)?, &json!({"value": 7}))?;
        is_dead_letter(&result(&mut driver, &bad)?)?;
        driver.stop()?;
        for (message, field) in [(good, "value"), (bad, "error")] {
            let (key, id) =
                row["key"].as_str().zip(message["messageId"].as_str()).context("no key")?;
            let get =
                json!([{"op": "get", "ns": "queen-results", "key": key.replace("MESSAGE_ID", id)}]);
            let found = case.post("kv", get)?;
            ensure!(!found["results"][0]["value"][field].is_null(), "{found}");
        }
    }
    Ok(())
}

/// The broker stores up to 64 KiB in a key.
fn oversized_result(case: &mut Case<'_>) -> Result<()> {
    const TOO_LARGE: usize = 70_000;
    case.configure(&json!({"retryLimit": 1}))?;
    let push = |n: u64, bytes: usize, writes: Value| {
        json!({"op": "push", "partition": "p", "id": format!("m{n}"),
            "data": {"n": n, "resultBytes": bytes, "writes": writes}})
    };
    let mut driver = case.worker(json!({"resultTtlSeconds": 600}))?;
    let message = driver.call(push(1, TOO_LARGE, json!([case.increment("k")])))?;
    let failed = result(&mut driver, &message)?;
    has(&failed, &json!({"type": "jobFailed"}))?;
    mentions(&failed["message"], "result")?;
    same(starts(&mut driver)?, [[1, 1]])?;
    same(case.value("k")?, Value::Null)?;

    // Another write that is too large fails its job as usual.
    let put = json!({"op": "put", "key": case.key("large"), "value": "x".repeat(TOO_LARGE)});
    driver.call(push(2, 10, json!([put])))?;
    let message = driver.call(push(3, 60_000, json!([])))?;
    same(result(&mut driver, &message)?["value"].as_str().map(str::len), 60_000)?;
    same(statuses(case), json!([["m1", "dlq"], ["m2", "failed"], ["m2", "failed"]]))?;
    driver.stop()?;

    // A result that is not stored is not checked.
    case.worker(json!({})).and_then(|mut driver| {
        driver.call(push(4, TOO_LARGE, json!([case.increment("k")])))?;
        case.drained()
    })?;
    same([case.value("k")?, case.letters()?.len().into()], [1, 2])
}

fn result_after_a_lost_ack(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/ack", 1..=1, Action::Drop);
    let mut driver = case.worker(json!({"resultTtlSeconds": 600}))?;
    let message = pushed(&mut driver, "dead")?;
    is_dead_letter(&result(&mut driver, &message)?)
}

fn result_of_a_cancelled_job(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({"resultTtlSeconds": 600, "leaseSeconds": SHORT_LEASE}))?;
    let data = json!({"n": 1, "waitFor": case.file()});
    let running = driver.call(json!({"op": "push", "partition": "p", "data": data}))?;
    driver.event("start", 1)?;
    for message in [pushed(&mut driver, "")?, running] {
        let waiting = driver.ask(json!({"op": "result", "of": message["n"]}))?;
        case.cancel("p", message["id"].as_str().context("no ID")?)?;
        has(&driver.answer(waiting)?, &json!({"type": "jobFailed", "code": "cancelled"}))?;
    }
    Ok(())
}

/// Waits share their requests, and a refusal of one must not reach the others.
fn forbidden_result(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let allowed = pushed(&mut driver, "")?;
    let without_outcome = pushed(&mut driver, "")?;
    let without_key = pushed(&mut driver, "")?;
    for (route, message) in [("/outcomes", &without_outcome), ("/kv", &without_key)] {
        let id = message["messageId"].as_str().context("no ID")?;
        case.relay.on(route, EVERY, Action::Forbid(id.to_owned()));
    }
    let waiting = driver.ask(json!({"op": "result", "of": allowed["n"]}))?;
    driver.ask(json!({"op": "result", "of": without_outcome["n"]}))?;
    has(&result(&mut driver, &without_key)?, &json!({"type": "forbidden"}))?;
    case.cancel("p", allowed["id"].as_str().context("no ID")?)?;
    has(&driver.answer(waiting)?, &json!({"type": "jobFailed", "code": "cancelled"}))?;
    let entry = &case.relay.wait_for("/outcomes", 1)?[0].body["entries"][0];
    ensure!(entry["messageId"].is_string(), "{entry} names its message only by an offset");
    Ok(())
}

/// A failure of the route does not keep the result from being read.
fn result_without_outcomes(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/outcomes", EVERY, Action::Respond(503, json!({"error": "overloaded"})));
    let mut driver = case.worker(json!({"resultTtlSeconds": 600}))?;
    let data = json!({"n": 1, "waitFor": case.file()});
    let message = driver.call(json!({"op": "push", "partition": "p", "data": data}))?;
    let waiting = driver.ask(json!({"op": "result", "of": message["n"]}))?;
    case.relay.wait_for("/outcomes", 1)?;
    case.create_file()?;
    has(&driver.answer(waiting)?, &json!({"value": 1}))
}

fn is_free(case: &mut Case<'_>) -> Result<bool> {
    let acquire = json!([{"op": "acquire", "name": case.queue, "ttlSeconds": 600}]);
    Ok(case.post("locks", acquire)?["results"][0]["acquired"] == true)
}

/// Guarded writes, also those of a job, follow each other while the lock outlives its TTL.
fn renewed_lock(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({}))?;
    has(
        &driver.call(json!({"op": "lock", "ttlSeconds": SHORT_LEASE}))?,
        &json!({"event": "done"}),
    )?;
    let guarded = json!({"op": "incr", "key": case.key("k"), "delta": 1, "guarded": true});
    case.store("p", 1, json!({"writes": [guarded], "waitFor": case.file()}))?;

    // A write that starts during a renewal waits for the new guard.
    let renewal = case.relay.hold("/locks");
    case.relay.wait_for("/locks", 2)?;
    let write = driver.ask(guarded.clone())?;
    driver.call(json!({"op": "ping"}))?;
    renewal.open();
    has(&driver.answer(write)?, &json!({"event": "done"}))?;

    // A renewal that falls due during a write waits for that.
    let commit = Gate::default();
    case.relay.on("/transaction", EVERY, Action::Hold(commit.clone()));
    let sent = case.relay.wait_for("/locks", 2)?[1].at;
    let write = driver.ask(guarded)?;
    let is_due = || Ok(sent.elapsed().as_secs_f64() >= f64::from(SHORT_LEASE) * 0.4);
    until("the next renewal to be due", is_due)?;
    commit.open();
    has(&driver.answer(write)?, &json!({"event": "done"}))?;

    case.relay.wait_for("/locks", 4)?;
    case.create_file()?;
    case.drained()?;
    same([case.value("k")?, driver.of("start").count().into()], [3, 1])?;
    ensure!(!is_free(case)?, "the lock has expired");
    has(&driver.call(json!({"op": "unlock"}))?, &json!({"event": "done"}))?;
    // The release waits for the response to the job's commit, which may still be on its way.
    until("the release", || is_free(case))?;
    ensure!(driver.of("lockLost").count() == 0, "the lock was lost");
    Ok(())
}

/// Renewals wait for a guarded commit, so its attempt must end long before the lock does.
fn hanging_guarded_commit(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({"timeoutMs": 30_000}))?;
    driver.call(json!({"op": "lock", "ttlSeconds": 20}))?;
    let guarded = json!({"op": "incr", "key": case.key("k"), "delta": 1, "guarded": true});
    case.relay.hold("/transaction");
    has(&driver.call(guarded.clone())?, &json!({"event": "done"}))?;
    case.relay.hold("/transaction");
    case.store("p", 1, json!({"writes": [guarded]}))?;
    case.drained()?;
    driver.read()?;
    same([case.value("k")?, driver.of("lockLost").count().into()], [2, 0])
}

/// The holder learns of the loss before anybody else can have the lock.
fn lost_lock(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    driver.call(json!({"op": "lock", "ttlSeconds": SHORT_LEASE}))?;
    case.relay.on("/locks", EVERY, Action::Respond(503, json!({"error": "no leader"})));
    until("the expiry", || is_free(case))?;
    driver.read()?;
    same(driver.of("lockLost").count(), 1)?;
    let refused = driver.call(json!({"op": "incr", "key": case.key("k"), "guarded": true}))?;
    // The broker's prefix is for Queen MQ's clients.
    same(refused["message"].to_string().contains("QKV"), false)?;
    has(&refused, &json!({"type": "conflict", "code": "kv_precondition"}))
}

/// Each handler releases its guard before it returns, and the next one takes the same lock.
fn scoped_lock(case: &mut Case<'_>) -> Result<()> {
    for (n, action) in (1..).zip(["", "dead", "", "", ""]) {
        let orders = json!({"lockSeconds": 600, "do": action, "writes": [case.increment("k")]});
        case.store("p", n, orders)?;
    }
    let mut driver = case.worker(json!({"prefetch": 2}))?;
    case.drained()?;
    driver.stop()?;
    same(starts(&mut driver)?, [[1, 1], [2, 1], [3, 1], [4, 1], [5, 1]])?;
    ensure!(is_free(case)?, "the lock was not released");
    same(case.value("k")?, 4)
}

/// The handler ignores its cancellation, so its lock is not released, but expires.
fn lock_of_a_cancelled_job(case: &mut Case<'_>) -> Result<()> {
    let orders = json!({"lockSeconds": SHORT_LEASE, "waitFor": case.file(), "ignoreCancel": true});
    case.store("p", 1, orders)?;
    let _driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    case.relay.wait_for("/locks", 2)?;
    case.cancel("p", "m1")?;
    until("the expiry", || is_free(case))?;
    let seen = case.relay.seen("/locks");
    let is_released = seen.iter().any(|it| it.body.to_string().contains("release"));
    ensure!(!is_released, "the lock was released under a running handler");
    case.create_file()
}

fn lock_after_a_cancellation(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"waitFor": case.file(), "cleanupUntil": case.file()}))?;
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    driver.event("start", 1)?;
    case.cancel("p", "m1")?;
    driver.event("locked", 1)?;
    let renewal = case.relay.wait_for("/locks", 2)?[1].body.to_string();
    ensure!(renewal.contains("renew") && !is_free(case)?, "the lock is not held: {renewal}");
    case.create_file()
}

/// The caller leaves while the grant is on its way.
fn abandoned_lock(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.after("/locks", 1..=1, Action::Hold(gate.clone()));
    let mut driver = case.producer(json!({}))?;
    let call = driver.ask(json!({"op": "lock", "ttlSeconds": 600, "withdrawMs": 3000}))?;
    while !case.relay.next_answered()?.path.contains("/locks") {}
    has(&driver.answer(call)?, &json!({"event": "failed"}))?;
    gate.open();
    until("the release", || is_free(case))
}

fn opposite_locks(case: &mut Case<'_>) -> Result<()> {
    deadlock(case, 0)
}

/// Deliveries that had nothing to do with locks do not prolong the deadlock.
fn opposite_locks_after_retries(case: &mut Case<'_>) -> Result<()> {
    deadlock(case, 10)
}

fn return_deliveries(case: &mut Case<'_>, count: usize) -> Result<()> {
    let pop = format!("pop/queue/{}?consumerGroup=workers&subscriptionMode=all", case.queue);
    for _ in 0..count {
        let mut ack = ok(&mut case.broker, &pop, None)?["messages"][0].take();
        ack["status"] = json!("retry");
        has(&case.post("ack", ack)?[0], &json!({"success": true}))?;
    }
    Ok(())
}

fn deadlock(case: &mut Case<'_>, retries: usize) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let (a, b) = (case.key("a"), case.key("b"));
    for (n, locks) in [(1, [&a, &b]), (2, [&b, &a])] {
        let writes = [case.increment("k")];
        let orders = json!({"locks": locks, "lockedUntil": case.file(), "writes": writes});
        case.store(&format!("p{n}"), n, orders)?;
    }
    return_deliveries(case, 2 * retries)?;
    let mut driver = case.worker(json!({"concurrency": 2}))?;
    driver.event("locked", 1).and_then(|_| driver.event("locked", 2))?;
    case.create_file()?;
    case.drained()?;
    same(case.value("k")?, 2)
}

/// The lock's TTL is 6 s, so the job gives way after 3 to 6 s, and then after 6 to 12 s.
fn long_wait_for_a_lock(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0, "maxDeliveries": 1}))?;
    let (guard, busy) = (case.key("guard"), case.key("busy"));
    let held = case.post("locks", json!([{"op": "acquire", "name": busy, "ttlSeconds": 600}]))?;
    let writes = [case.increment("k")];
    case.store(
        "p",
        1,
        json!({"locks": [guard, busy], "lockedUntil": case.file(), "writes": writes}),
    )?;
    case.create_file()?;
    let mut driver = case.worker(json!({}))?;
    until("the second delivery", || {
        ensure!(case.letters()?.is_empty(), "giving way has made a dead letter");
        Ok(case.relay.seen("/ack").len() > 1)
    })?;
    let token = &held["results"][0]["token"];
    case.post("locks", json!([{"op": "release", "name": busy, "token": token}]))?;
    case.drained()?;
    let acks = case.relay.seen("/ack");
    let waited = acks[1].at.duration_since(acks[0].at);
    ensure!(waited.as_secs() >= 6, "the second delivery gave way after {waited:?}");
    driver.stop()?;
    same(case.value("k")?, 1)
}

/// Other processes have had 20 deliveries, so the job gives way after 6 to 12 s.
fn wait_for_a_lock_in_a_new_process(case: &mut Case<'_>) -> Result<()> {
    let (guard, busy) = (case.key("guard"), case.key("busy"));
    let held = case.post("locks", json!([{"op": "acquire", "name": busy, "ttlSeconds": 600}]))?;
    case.store("p", 1, json!({"locks": [guard, busy], "lockedUntil": case.file()}))?;
    case.create_file()?;
    case.configure(&json!({"maxDeliveries": 100}))?;
    return_deliveries(case, 20)?;
    let _driver = case.worker(json!({}))?;
    let gave_way = case.relay.wait_for("/ack", 1)?[0].at;
    let waited = gave_way.duration_since(case.relay.seen("/locks")[0].at);
    ensure!(waited.as_secs() >= 6, "the job gave way after {waited:?}");
    let token = &held["results"][0]["token"];
    case.post("locks", json!([{"op": "release", "name": busy, "token": token}]))?;
    case.drained()
}

fn invalid_result(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let message = pushed(&mut driver, "")?;
    let waiting = driver.ask(json!({"op": "result", "of": message["n"]}))?;
    case.relay.wait_for("/kv", 1)?;
    let overlong = json!({"op": "result", "of": message["n"], "messageId": "x".repeat(5000)});
    has(&driver.call(overlong)?, &json!({"type": "invalid"}))?;
    case.cancel("p", message["id"].as_str().context("no ID")?)?;
    has(&driver.answer(waiting)?, &json!({"type": "jobFailed", "code": "cancelled"}))
}
