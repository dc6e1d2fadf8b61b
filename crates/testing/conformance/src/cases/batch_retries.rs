//! Batches that do not complete. The broker delays an unordered job only if an ack names it.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::jobs::{acks, statuses};
use super::lookups::mentions;
use super::{Case, Check, has, same, starts, with};
use crate::driver::Driver;

const PARTITION: &str = "spread-0";
const JOBS: u64 = 50;

pub(super) const CASES: &[(&str, Check)] = &[
    ("postponed batch", postponed),
    ("batch in an outage", |case| with_a_cause(case, false)),
    ("throttled batch", |case| with_a_cause(case, true)),
    ("batch beyond the spans", beyond_the_spans),
    ("batch without room", without_room),
    ("failed unordered batch", failed),
    ("postponed ordered batch", ordered),
];

fn enable(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"unorderedSpread": true, "maxDeliveries": 20}))
}

/// Stores the jobs from 1 to `count`, which all have this payload.
fn store(case: &mut Case<'_>, count: u64, data: &Value) -> Result<()> {
    let item = |n| {
        json!({"queue": case.queue, "partition": PARTITION, "transactionId": format!("m{n}"),
            "payload": with(json!({"n": n}), data.clone())})
    };
    let items: Value = (1..=count).map(item).collect();
    case.post("push", json!({"items": items})).map(drop)
}

/// Runs a worker until it has returned one batch of all jobs. None of them may be ready then.
fn run_once(case: &mut Case<'_>, count: u64) -> Result<()> {
    let mut driver = case.worker(json!({"style": "batch", "prefetch": count}))?;
    has(&driver.event("start", 1)?, &json!({"batch": count}))?;
    driver.event("end", 1)?;
    driver.stop()?;
    same(starts(&mut driver)?, [[1, 1]])?;
    same(case.pop_rest()?, json!([]))
}

/// The state and the last error of a job.
fn look_up(driver: &mut Driver, n: u64) -> Result<[Value; 2]> {
    let found = driver.call(json!({"op": "find", "id": format!("m{n}")}))?;
    Ok([1, 3].map(|field| found["jobs"][0]["groups"][0][field].clone()))
}

/// The acks of two batches can share a request. A later job passes both, because none has failed.
fn postponed(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    store(case, JOBS, &json!({"do": "postpone"}))?;
    (101..=103).try_for_each(|n| case.store("spread-1", n, json!({"do": "postpone"})))?;
    case.store("ordered", 200, json!({}))?;
    let mut driver = case.worker(json!({"style": "batch", "concurrency": 3}))?;
    for (partition, first, later) in [(PARTITION, 1, 51), ("spread-1", 101, 104)] {
        driver.event("end", first)?;
        case.store(partition, later, json!({}))?;
        driver.event("end", later)?;
    }
    driver.event("end", 200)?;
    driver.stop()?;
    let mut started: Vec<_> = driver.of("start").map(|it| it["n"].as_u64()).collect();
    started.sort_unstable();
    same(started, [1, 51, 101, 104, 200])?;
    same(case.pop_rest()?, json!([]))
}

fn with_a_cause(case: &mut Case<'_>, is_whole_key: bool) -> Result<()> {
    enable(case)?;
    let cause = format!("the bank is busy: {}", "€".repeat(1000));
    store(case, JOBS, &json!({"do": "postpone", "cause": cause, "wholeKey": is_whole_key}))?;
    run_once(case, JOBS)?;
    let mut driver = case.producer(json!({}))?;
    for n in [1, 2, JOBS] {
        let [state, error] = look_up(&mut driver, n)?;
        same(state, "retrying")?;
        mentions(&error, "the bank is busy")?;
    }
    let acks = acks(case);
    mentions(&acks[0]["error"], &cause)?;
    let is_short = |ack: &Value| ack["error"].as_str().is_some_and(|it| it.chars().count() <= 256);
    ensure!(acks[1..].iter().all(is_short), "the whole error is repeated for each job");
    acks.iter().try_for_each(|ack| has(ack, &json!({"delayKey": is_whole_key.then_some(true)})))
}

/// A partition has at most 256 spans.
fn beyond_the_spans(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    store(case, 300, &json!({"do": "postpone"}))?;
    run_once(case, 300)
}

fn without_room(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    case.limit_backlog("-out", 1)?;
    let filler = json!({"queue": case.key("out"), "partition": PARTITION, "payload": {"n": 0}});
    case.post("push", json!({"items": [filler]}))?;
    store(case, 3, &json!({"do": "commit"}))?;
    let _driver = case.worker(json!({"style": "batch"}))?;
    let first = &case.relay.wait_for("/ack", 1)?[0].body["acknowledgments"];
    let waits = json!({"status": "retry", "delayMs": 1000, "waitingForRoom": true});
    for (at, id) in ["m1", "m2", "m3"].into_iter().enumerate() {
        same(&first[at]["transactionId"], id)?;
        has(&first[at], &waits)?;
    }
    Ok(())
}

/// The batch is tried one job at a time, so only the job at fault fails.
fn failed(case: &mut Case<'_>) -> Result<()> {
    enable(case)?;
    let writes = [case.increment("k")];
    for (n, action) in (1..).zip(["", "dead", "", ""]) {
        case.store(PARTITION, n, json!({"do": action, "writes": writes}))?;
    }
    let _driver = case.worker(json!({"style": "batch"}))?;
    case.drained()?;
    same(statuses(case), json!([["m1", "retry"], ["m2", "dlq"]]))?;
    same(case.letters()?.len(), 1)?;
    same(case.value("k")?, 3)
}

/// The first message holds up the others, so they get no ack.
fn ordered(case: &mut Case<'_>) -> Result<()> {
    store(case, JOBS, &json!({"do": "postpone"}))?;
    run_once(case, JOBS)?;
    same(statuses(case), json!([["m1", "retry"]]))
}
