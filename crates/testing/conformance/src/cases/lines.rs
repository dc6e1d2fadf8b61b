//! Rule W34: one pop leases several jobs of a line, and each is settled on its own.

use std::fs;

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::leases::SHORT_LEASE;
use super::polls::POP;
use super::spares::released_behind;
use super::{Case, Check, has, same, starts, with};
use crate::broker::ok;
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Seen};

pub(super) const CASES: &[(&str, Check)] = &[
    ("line in one pop", one_pop),
    ("line with a failed job", failed_job),
    ("line with a cancelled job", cancelled_job),
    ("line with a lost job", lost_job),
    ("line at the stop timeout", stop_timeout),
    ("line with spare leases", |case| released_behind(case, enqueue, "waitFor")),
    ("line of a blocked worker", |case| released_behind(case, enqueue, "blockUntil")),
    ("line in batches", batches),
];

fn job(case: &Case<'_>, n: u64) -> Value {
    let id = format!("m{n}");
    json!({"queue": case.queue, "kind": "mail.send", "key": "acme", "transactionId": id})
}

/// Stores a job with the ID `mN` in the case's only line.
fn enqueue(case: &mut Case<'_>, n: u64, data: Value) -> Result<()> {
    let job = with(job(case, n), json!({"payload": with(json!({"n": n}), data)}));
    let stored = case.post("jobs/enqueue", json!({"jobs": [job]}))?;
    has(&stored["jobs"][0], &json!({"status": "stored"}))
}

/// The orders for a job that waits for the case's file, and then adds 1 to the key `commits`.
fn long_commit(case: &Case<'_>) -> Value {
    json!({"waitFor": case.file(), "writes": [case.increment("commits")]})
}

fn separates(pop: &Seen) -> bool {
    pop.headers.contains("queen-separate-jobs: true")
}

/// Starts a worker with a slot for each of the jobs from 1 to `count`, and waits until they run.
fn start(case: &mut Case<'_>, count: u64, options: Value) -> Result<Driver> {
    let mut driver = case.worker(with(json!({"concurrency": count}), options))?;
    (1..=count).try_for_each(|n| driver.event("start", n).map(drop))?;
    Ok(driver)
}

fn wait_for_pending(case: &mut Case<'_>, count: u64) -> Result<()> {
    let depth = format!("resources/queues/{}/depth?group=workers", case.queue);
    until("the acks", || Ok(ok(&mut case.broker, &depth, None)?["pending"] == count))
}

/// The number and the attempt of each handler that has started, in ascending order.
fn runs(driver: &mut Driver) -> Result<Vec<(u64, u64)>> {
    let mut runs: Vec<_> = serde_json::from_value(starts(driver)?)?;
    runs.sort_unstable();
    Ok(runs)
}

fn one_pop(case: &mut Case<'_>) -> Result<()> {
    const SLOTS: u64 = 16;
    for n in 1..=SLOTS {
        let data = if n % 2 == 0 { long_commit(case) } else { json!({"waitFor": case.file()}) };
        enqueue(case, n, data)?;
    }
    let mut driver = start(case, SLOTS, json!({}))?;
    same(case.relay.seen(POP).len(), 1)?;
    // The pops of the acks and the commits find these.
    (SLOTS + 1..=3 * SLOTS).try_for_each(|n| enqueue(case, n, json!({})))?;
    case.create_file()?;
    case.drained()?;
    driver.stop()?;
    same(runs(&mut driver)?, (1..=3 * SLOTS).map(|n| (n, 1)).collect::<Vec<_>>())?;
    same(case.value("commits")?, SLOTS / 2)?;
    let pops = case.relay.seen("/pop/");
    ensure!(pops.iter().all(separates), "{pops:?}");
    Ok(())
}

/// The jobs 2 and 3 end before the first one fails, and job 4 outlasts its retry.
fn failed_job(case: &mut Case<'_>) -> Result<()> {
    let first = case.file().with_extension("first");
    enqueue(case, 1, json!({"waitFor": first, "do": "fail"}))?;
    enqueue(case, 2, json!({}))?;
    enqueue(case, 3, json!({"writes": [case.increment("commits")]}))?;
    enqueue(case, 4, long_commit(case))?;
    let mut driver = start(case, 4, json!({"leaseSeconds": SHORT_LEASE}))?;
    wait_for_pending(case, 2)?;
    fs::write(first, "")?;
    wait_for_pending(case, 1)?;
    case.relay.wait_for("/extend", case.relay.seen("/extend").len() + 2)?;
    case.create_file()?;
    case.drained()?;
    driver.stop()?;
    same(runs(&mut driver)?, [(1, 1), (1, 2), (2, 1), (3, 1), (4, 1)])?;
    same(case.value("commits")?, 2)?;
    same(case.relay.seen("/lease/").len(), case.relay.seen("/extend").len())
}

fn cancelled_job(case: &mut Case<'_>) -> Result<()> {
    (1..=3).try_for_each(|n| enqueue(case, n, long_commit(case)))?;
    let mut driver = start(case, 3, json!({}))?;
    case.post("jobs/cancel", job(case, 2))?;
    has(&driver.event("end", 2)?, &json!({"cancelled": true, "cause": "cancelled"}))?;
    case.relay.wait_for("/ack", 1)?;
    case.create_file()?;
    case.drained()?;
    driver.stop()?;
    same(runs(&mut driver)?, [(1, 1), (2, 1), (3, 1)])?;
    same(case.value("commits")?, 2)
}

/// A renewal lacks the second job, and still has the others of its line.
fn lost_job(case: &mut Case<'_>) -> Result<()> {
    let without_the_second = |renewal: &mut Value| {
        if let Some(held) = renewal["held"].as_array_mut().filter(|held| held.len() == 3) {
            held.retain(|job| job["offset"] != 1);
        }
    };
    case.relay.on("/extend", EVERY, Action::Reshape(without_the_second));
    (1..=3).try_for_each(|n| enqueue(case, n, long_commit(case)))?;
    let mut driver = start(case, 3, json!({"leaseSeconds": SHORT_LEASE}))?;
    has(&driver.event("end", 2)?, &json!({"cancelled": true, "cause": "leaseLost"}))?;
    // The worker may release that job meanwhile.
    case.relay.wait_for("/extend", case.relay.seen("/extend").len() + 2)?;
    case.create_file()?;
    case.drained()?;
    driver.stop()?;
    same(runs(&mut driver)?.iter().map(|(n, _)| n).collect::<Vec<_>>(), [1, 2, 2, 3])?;
    same(case.value("commits")?, 3)
}

/// Job 2 ignores its cancellation, so the release of the jobs 1 and 4 must leave it leased.
fn stop_timeout(case: &mut Case<'_>) -> Result<()> {
    enqueue(case, 1, long_commit(case))?;
    enqueue(case, 2, json!({"waitFor": case.file(), "ignoreCancel": true}))?;
    enqueue(case, 3, json!({"writes": [case.increment("commits")]}))?;
    enqueue(case, 4, long_commit(case))?;
    let mut driver = start(case, 4, json!({"stopTimeoutMs": 200}))?;
    wait_for_pending(case, 3)?;
    driver.end_input();
    driver.wait_for("stopped")?;
    same(case.value("commits")?, 1)?;
    // Rust drops a handler that ignores its cancellation, so none goes on.
    let released: &[u64] = if case.library.name == "rust" { &[1, 2, 4] } else { &[1, 4] };
    same(case.pop_rest()?, released.iter().map(|n| [*n, 1]).collect::<Vec<_>>())?;
    let releases = case.relay.seen("/lease/");
    let started = releases.iter().filter_map(|it| it.body["started"].as_array()).flatten();
    let offsets: Vec<_> = started.filter_map(|job| job["offset"].as_u64()).collect();
    ensure!(offsets.contains(&0) && offsets.contains(&3), "{releases:?}");
    Ok(())
}

/// The ack of a batch's last job completes the others, which it would not do for separate jobs.
fn batches(case: &mut Case<'_>) -> Result<()> {
    (1..=6).try_for_each(|n| enqueue(case, n, json!({})))?;
    let mut driver = case.worker(json!({"concurrency": 2, "prefetch": 3, "style": "batch"}))?;
    case.drained()?;
    driver.stop()?;
    same(driver.of("start").map(|it| &it["batch"]).collect::<Vec<_>>(), [3; 6])?;
    let pops = case.relay.seen("/pop/");
    ensure!(!pops.iter().any(separates), "{pops:?}");
    Ok(())
}
