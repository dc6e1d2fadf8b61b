//! The rules for the jobs of a queue with `unorderedSpread`.

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::leases::SHORT_LEASE;
use super::{Case, Check, has, same, starts};
use crate::driver::Driver;
use crate::relay::{Action, EVERY};

const PARTITION: &str = "spread-0";

pub(super) const CASES: &[(&str, Check)] = &[
    ("unordered jobs", side_by_side),
    ("unordered failure", failure),
    ("unordered customer", customer),
    ("unordered switch", switch),
    ("unordered redelivery", redelivery),
    ("unordered cancel", cancel),
    ("unordered pipeline", |case| batches(case, "pipelined")),
    ("unordered batches", |case| batches(case, "batch")),
    ("unordered refusals", refusals),
    ("ordered spread", ordered_spread),
];

fn enable(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"unorderedSpread": true}))
}

fn store_long(case: &mut Case<'_>, n: u64) -> Result<()> {
    case.store(PARTITION, n, json!({"waitFor": case.file()}))
}

fn wait_for_starts(driver: &mut Driver, count: usize) -> Result<()> {
    until("the handlers", || driver.read().map(|()| driver.of("start").count() >= count))
}

/// The starts and ends of handlers, in their order.
fn history(driver: &Driver) -> Vec<&Value> {
    let kinds = driver.events.iter().map(|it| &it["event"]);
    kinds.filter(|kind| *kind == "start" || *kind == "end").collect()
}

/// Ends the long jobs. There must have been so many runs in all, and no cancellation.
fn finish(case: &mut Case<'_>, driver: &mut Driver, runs: usize) -> Result<()> {
    case.create_file()?;
    case.drained()?;
    driver.stop()?;
    same(driver.of("start").count(), runs)?;
    same(driver.of("end").filter(|it| it["cancelled"] == false).count(), runs)
}

/// Three long jobs leave one slot, for which acks and commits pop.
fn side_by_side(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    (1..=3).try_for_each(|n| store_long(case, n))?;
    for (n, action) in (4..).zip(["", "commit", ""]) {
        case.store(PARTITION, n, json!({"do": action}))?;
    }
    let mut driver = case.worker(json!({"concurrency": 4}))?;
    driver.event("end", 6)?;
    for route in ["/pop/queue", "/ack/pop/", "/transaction/pop/"] {
        let pops = case.relay.wait_for(route, 1)?;
        ensure!(pops.iter().all(|it| it.headers.contains("x-queen-unordered: true")), "{pops:?}");
    }
    finish(case, &mut driver, 6)?;
    same(case.stored("-out", PARTITION)?, [5])
}

fn failure(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"unorderedSpread": true, "retryDelay": 600_000}))?;
    for (n, action) in (1..).zip(["fail", "", "dead", ""]) {
        case.store(PARTITION, n, json!({"do": action}))?;
    }
    let mut driver = case.worker(json!({}))?;
    driver.event("end", 4)?;
    same(starts(&mut driver)?, [[1, 1], [2, 1], [3, 1], [4, 1]])
}

fn customer(case: &mut Case<'_>) -> Result<()> {
    const JOBS: usize = 200;
    enable(case)?;
    let mut driver = case.worker(json!({"concurrency": JOBS}))?;
    for n in 0..JOBS {
        let data = json!({"n": n, "waitFor": case.file()});
        driver.ask(json!({"op": "push", "spread": true, "key": "acme", "data": data}))?;
    }
    wait_for_starts(&mut driver, JOBS)?;
    finish(case, &mut driver, JOBS)
}

/// A marked message arrives beside an unmarked one, and both leases are renewed.
fn switch(case: &mut Case<'_>) -> Result<()> {
    (1..=2).try_for_each(|n| store_long(case, n))?;
    let mut driver = case.worker(json!({"concurrency": 3, "leaseSeconds": SHORT_LEASE}))?;
    driver.event("start", 1)?;
    enable(case)?;
    driver.event("start", 2)?;
    case.configure(&json!({"unorderedSpread": false}))?;
    case.store(PARTITION, 3, json!({}))?;
    case.relay.wait_for("/extend", case.relay.seen("/extend").len() + 3)?;
    finish(case, &mut driver, 3)?;
    same(history(&driver), ["start", "start", "end", "end", "start", "end"])
}

/// After a seek, one pop has the jobs of two running handlers.
fn redelivery(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    let mut driver = case.worker(json!({"concurrency": 3, "prefetch": 2}))?;
    for n in 1..=2 {
        store_long(case, n)?;
        driver.event("start", n)?;
    }
    let seek = format!("consumer-groups/workers/queues/{}/seek", case.queue);
    case.post(&seek, json!({"timestamp": "earliest"}))?;
    wait_for_starts(&mut driver, 3)?;
    same(history(&driver), ["start", "start", "end", "end", "start"])?;
    same(driver.of("end").map(|it| &it["cancelled"]).collect::<Vec<_>>(), [true, true])?;
    case.create_file()?;
    case.drained()
}

fn cancel(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    (1..=3).try_for_each(|n| store_long(case, n))?;
    let mut driver = case.worker(json!({"concurrency": 3, "leaseSeconds": SHORT_LEASE}))?;
    wait_for_starts(&mut driver, 3)?;
    case.cancel(PARTITION, "m2")?;
    has(&driver.event("end", 2)?, &json!({"cancelled": true}))?;
    case.create_file()?;
    for n in [1, 3] {
        has(&driver.event("end", n)?, &json!({"cancelled": false}))?;
    }
    case.drained()
}

/// The cumulative acks of later batches leave the first one open, so its job can still commit.
fn batches(case: &mut Case<'_>, style: &str) -> Result<()> {
    enable(case)?;
    case.store(PARTITION, 1, json!({"waitFor": case.file(), "do": "commit"}))?;
    (2..=9).try_for_each(|n| case.store(PARTITION, n, json!({})))?;
    let mut driver = case.worker(json!({"concurrency": 2, "prefetch": 3, "style": style}))?;
    driver.event("end", 9)?;
    finish(case, &mut driver, 9)?;
    same(case.stored("-out", PARTITION)?, [1])
}

fn refusals(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    case.relay.on("/transaction", EVERY, Action::Respond(403, json!({"error": "no grant"})));
    (1..=3).try_for_each(|n| case.store(PARTITION, n, json!({"do": "commit"})))?;
    let mut driver = case.worker(json!({"concurrency": 3}))?;
    has(&driver.wait_for("workerError")?, &json!({"type": "forbidden"}))
}

/// Without the option, the name of a partition means nothing.
fn ordered_spread(case: &mut Case<'_>) -> Result<()> {
    (1..=2).try_for_each(|n| store_long(case, n))?;
    let mut driver = case.worker(json!({"concurrency": 3}))?;
    driver.event("start", 1)?;
    case.store("other", 3, json!({}))?;
    driver.event("end", 3)?;
    same(starts(&mut driver)?, [[1, 1], [3, 1]])?;
    // The partition arrives again with another message, which still replaces the first.
    let seek = format!("consumer-groups/workers/queues/{}/seek", case.queue);
    case.post(&seek, json!({"toEnd": true}))?;
    case.store(PARTITION, 4, json!({}))?;
    driver.event("end", 4)?;
    same(history(&driver), ["start", "start", "end", "end", "start", "end"])
}
