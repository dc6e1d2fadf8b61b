//! Rules W25, W26 and W33: the stop timeout, and the release of some partitions of a lease.

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::leases::SHORT_LEASE;
use super::{Case, Check, has, same, with};
use crate::driver::Driver;
use crate::relay::{Action, EVERY};

pub(super) const CASES: &[(&str, Check)] = &[
    ("stop timeout", stop_timeout),
    ("handler beyond the stop timeout", handler_beyond_the_stop_timeout),
    ("stop timeout in an outage", stop_timeout_in_an_outage),
    ("return at the stop timeout", return_at_the_stop_timeout),
    ("return before the stop timeout", return_before_the_stop_timeout),
    ("return without a renewal", return_without_a_renewal),
    ("shared lease at the stop timeout", shared_lease_at_the_stop_timeout),
    ("shared lease at a stop", shared_lease_at_a_stop),
    ("only delivery at a stop", only_delivery),
    ("only delivery beside a running handler", only_delivery_beside_a_running_handler),
    ("only delivery with a checkpoint", only_delivery_with_a_checkpoint),
    ("only delivery of a batch", only_delivery_of_a_batch),
];

fn worker(case: &mut Case<'_>) -> Result<Driver> {
    case.worker(json!({"concurrency": 3, "stopTimeoutMs": 200, "timeoutMs": 600_000}))
}

/// Starts a job that does not end by itself, under a lease of its own.
fn start(case: &mut Case<'_>, driver: &mut Driver, n: u64, orders: Value) -> Result<()> {
    case.store(&format!("p{n}"), n, with(json!({"waitFor": case.file()}), orders))?;
    driver.event("start", n).map(drop)
}

/// The job outlasts two deploys, and still has its first attempt.
fn stop_timeout(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"waitFor": case.file(), "writes": [case.increment("k")]}))?;
    for _ in 0..2 {
        let mut driver = worker(case)?;
        has(&driver.event("start", 1)?, &json!({"attempt": 1}))?;
        driver.stop()?;
    }
    same(case.value("k")?, Value::Null)?;
    same(case.pop_rest()?, [[1, 1]])
}

fn handler_beyond_the_stop_timeout(case: &mut Case<'_>) -> Result<()> {
    let mut driver = worker(case)?;
    start(case, &mut driver, 1, json!({}))?;
    start(case, &mut driver, 2, json!({"ignoreCancel": true}))?;
    start(case, &mut driver, 3, json!({"do": "return"}))?;
    driver.end_input();
    driver.wait_for("stopped")?;
    // Rust drops a handler that ignores its cancellation, so none goes on.
    if case.library.name == "rust" {
        return same(case.pop_rest()?, [[1, 1], [2, 1], [3, 1]]);
    }
    ensure!(driver.log().contains("still running"), "{}", driver.log_tail());
    same(case.pop_rest()?, [[1, 1], [3, 1]])
}

fn stop_timeout_in_an_outage(case: &mut Case<'_>) -> Result<()> {
    let mut driver = worker(case)?;
    start(case, &mut driver, 1, json!({}))?;
    start(case, &mut driver, 2, json!({"do": "return"}))?;
    case.relay.set_silent(true);
    driver.stop()
}

fn return_at_the_stop_timeout(case: &mut Case<'_>) -> Result<()> {
    let mut driver = worker(case)?;
    start(case, &mut driver, 1, json!({"do": "return", "writes": [case.increment("k")]}))?;
    driver.stop()?;
    same(case.value("k")?, Value::Null)?;
    same(case.pop_rest()?, [[1, 1]])
}

/// The first job's commit is on its way when the stop timeout cancels the second.
fn return_before_the_stop_timeout(case: &mut Case<'_>) -> Result<()> {
    let commit = case.relay.hold("/transaction");
    let mut driver = worker(case)?;
    case.store("p1", 1, json!({"writes": [case.increment("k")]}))?;
    case.relay.wait_for("/transaction", 1)?;
    start(case, &mut driver, 2, json!({}))?;
    driver.end_input();
    has(&driver.event("end", 2)?, &json!({"cancelled": true}))?;
    commit.open();
    driver.stop()?;
    same(case.value("k")?, 1)
}

/// The broker renews the lease, but the worker does not learn that.
fn return_without_a_renewal(case: &mut Case<'_>) -> Result<()> {
    case.relay.after("/extend", EVERY, Action::Respond(503, json!({"error": "no leader"})));
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    start(case, &mut driver, 1, json!({"do": "return"}))?;
    has(&driver.event("end", 1)?, &json!({"cancelled": true}))?;
    driver.stop()?;
    // The message may have been delivered again, and completed by a second run.
    let is_completed = !case.relay.seen("/ack").is_empty();
    ensure!(!is_completed || driver.of("start").count() > 1, "the cancelled job was completed");
    Ok(())
}

/// One pop takes twelve jobs. The first ignores its cancellation.
fn shared_lease_at_the_stop_timeout(case: &mut Case<'_>) -> Result<()> {
    for n in 1..=12 {
        case.store(&format!("p{n}"), n, json!({"waitFor": case.file(), "ignoreCancel": n == 1}))?;
    }
    let mut driver = case.worker(json!({"concurrency": 12, "stopTimeoutMs": 200}))?;
    (1..=12).try_for_each(|n| driver.event("start", n).map(drop))?;
    driver.end_input();
    driver.wait_for("stopped")?;
    // Rust drops a handler that ignores its cancellation, so none goes on.
    let first = if case.library.name == "rust" { 1 } else { 2 };
    same(case.pop_rest()?, (first..=12).map(|n| [n, 1]).collect::<Vec<_>>())
}

/// Stops a worker whose lease has the long job 1, and the job 3 that it will not start.
fn stop_beside_a_long_job(case: &mut Case<'_>) -> Result<Driver> {
    let short = case.file().with_extension("short");
    case.store("long", 1, json!({"waitFor": case.file()}))?;
    case.store("short", 2, json!({"waitFor": short}))?;
    case.store("short", 3, json!({}))?;
    let mut driver = case.worker(json!({"concurrency": 2, "prefetch": 2}))?;
    driver.event("start", 1).and_then(|_| driver.event("start", 2))?;
    driver.end_input();
    driver.wait_for("closing")?;
    std::fs::write(short, "")?;
    Ok(driver)
}

fn shared_lease_at_a_stop(case: &mut Case<'_>) -> Result<()> {
    let mut driver = stop_beside_a_long_job(case)?;
    let mut rest = json!([]);
    until("the release of the short partition", || {
        rest = case.pop_rest()?;
        Ok(rest != json!([]))
    })?;
    same(rest, [[3, 1]])?;
    case.create_file()?;
    driver.stop()?;
    same(case.pop_rest()?, json!([]))
}

/// The first job of the partition is completed, the second is cancelled, and the third never starts.
fn only_delivery(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 1}))?;
    for (first, style) in [(1, json!({})), (4, json!({"style": "pipelined"}))] {
        let partition = format!("p{first}");
        case.store(&partition, first, json!({}))?;
        case.store(&partition, first + 1, json!({"waitFor": case.file()}))?;
        case.store(&partition, first + 2, json!({}))?;
        let mut driver = case.worker(with(json!({"prefetch": 3, "stopTimeoutMs": 200}), style))?;
        driver.event("start", first + 1)?;
        driver.stop()?;
        same(next_delivery(case)?, [[first + 2, 1]])?;
    }
    let letters = case.letters()?;
    same(letters.iter().map(|it| &it["data"]["n"]).collect::<Vec<_>>(), [2, 5])
}

/// The cancelled job's partition is released alone, because the lease's other handler continues.
fn only_delivery_beside_a_running_handler(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 1}))?;
    for n in [1, 2] {
        case.store(&format!("p{n}"), n, json!({"waitFor": case.file(), "ignoreCancel": n == 2}))?;
    }
    let mut driver = worker(case)?;
    (1..=2).try_for_each(|n| driver.event("start", n).map(drop))?;
    driver.end_input();
    driver.wait_for("stopped")?;
    same(case.pop_rest()?, json!([]))?;
    until("a dead letter", || Ok(case.letters()?.iter().any(|it| it["data"]["n"] == 1)))
}

fn only_delivery_with_a_checkpoint(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 1}))?;
    case.store("p", 1, json!({"steps": 2, "pauseAt": 1}))?;
    let mut driver = worker(case)?;
    driver.event("paused", 1)?;
    driver.stop()?;
    same(case.pop_rest()?, [[1, 1]])
}

/// The delivery counts, and the batch is split as after a crash.
fn only_delivery_of_a_batch(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 1}))?;
    (1..=2).try_for_each(|n| case.store("p", n, json!({"waitFor": case.file()})))?;
    let mut driver = case.worker(json!({"style": "batch", "stopTimeoutMs": 200}))?;
    has(&driver.event("start", 1)?, &json!({"batch": 2}))?;
    driver.stop()?;
    same(case.pop_rest()?, [[1, 2]])
}

/// Waits until a pop gets something, as it does once the dead letter before it is stored.
fn next_delivery(case: &mut Case<'_>) -> Result<Value> {
    let mut popped = json!([]);
    until("a delivery", || {
        popped = case.pop_rest()?;
        Ok(popped != json!([]))
    })?;
    Ok(popped)
}
