//! Rules W27 and W28: spare leases, and acks that wait for another request's sync.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::polls::POP;
use super::{Case, Check, same, starts};
use crate::broker::ok;
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Gate, Seen};

pub(super) const CASES: &[(&str, Check)] = &[
    ("spare leases", |case| released_behind(case, store_apart, "waitFor")),
    ("spare leases of a blocked worker", |case| released_behind(case, store_apart, "blockUntil")),
    ("crash with spare leases", crash_with_spare_leases),
    ("no spare leases with a limit", no_spare_leases_with_a_limit),
    ("no spare leases with a prefetch", no_spare_leases_with_a_prefetch),
    ("stop with a riding ack", stop_with_a_riding_ack),
    ("lost riding ack", lost_riding_ack),
    ("partition before its ack's response", partition_before_the_response),
];

const ACK: &str = "/ack/pop/";
const SHORT_JOBS: u64 = 40;
const JOBS: u64 = SHORT_JOBS + 4;

/// Stores the job with this number and these orders.
type Store = fn(&mut Case<'_>, u64, Value) -> Result<()>;

fn store_apart(case: &mut Case<'_>, n: u64, data: Value) -> Result<()> {
    case.store(&format!("p{n}"), n, data)
}

fn takes_spares(case: &Case<'_>) -> bool {
    !case.library.name.contains("python")
}

/// Whether a worker with one slot has asked for more than one partition.
fn has_leased_ahead(case: &Case<'_>) -> bool {
    let asks_for_more = |it: &Seen| !it.path.split('&').any(|it| it == "batch=1");
    case.relay.seen("/pop/").iter().any(asks_for_more)
}

fn may_wait(ack: &Seen) -> bool {
    ack.headers.contains("queen-ack-may-wait: true")
}

/// Runs short jobs in one slot, until a job begins that has `order`.
fn run_until_stuck(
    case: &mut Case<'_>,
    store: Store,
    order: &str,
    options: Value,
) -> Result<Driver> {
    for n in 1..=JOBS {
        let data = if n > SHORT_JOBS { json!({order: case.file()}) } else { json!({}) };
        store(case, n, data)?;
    }
    let mut driver = case.worker(options)?;
    driver
        .find("a long job", |it| it["event"] == "start" && it["n"].as_u64() > Some(SHORT_JOBS))?;
    same(has_leased_ahead(case), takes_spares(case))?;
    Ok(driver)
}

/// Other workers get the jobs behind a long one, at their first attempt, and no job runs twice.
pub(super) fn released_behind(case: &mut Case<'_>, store: Store, order: &str) -> Result<()> {
    let mut driver = run_until_stuck(case, store, order, json!({}))?;
    let mut rest = Vec::new();
    let mut all = |driver: &mut Driver, rest: &mut Vec<(u64, u64)>| -> Result<Vec<(u64, u64)>> {
        rest.extend(serde_json::from_value::<Vec<(u64, u64)>>(case.pop_rest()?)?);
        let mut all: Vec<(u64, u64)> = serde_json::from_value(starts(driver)?)?;
        all.extend(rest.iter());
        all.sort_unstable();
        Ok(all)
    };
    until("the release of the spares", || Ok(all(&mut driver, &mut rest)?.len() as u64 >= JOBS))?;
    let depth = format!("resources/queues/{}/depth?group=workers", case.queue);
    until("the acks of the finished jobs", || {
        Ok(ok(&mut case.broker, &depth, None)?["pending"] == rest.len() + 1)
    })?;
    case.create_file()?;
    driver.stop()?;
    let mut all: Vec<(u64, u64)> = serde_json::from_value(starts(&mut driver)?)?;
    all.extend(rest);
    all.sort_unstable();
    same(all, (1..=JOBS).map(|n| (n, 1)).collect::<Vec<_>>())
}

/// The releases do not arrive, so the spare leases expire.
fn crash_with_spare_leases(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 5}))?;
    case.relay.on("/release", EVERY, Action::Respond(503, json!({"error": "no leader"})));
    let mut first = run_until_stuck(case, store_apart, "waitFor", json!({"leaseSeconds": 4}))?;
    let mut runs: Vec<(u64, u64)> = serde_json::from_value(starts(&mut first)?)?;
    drop(first);
    case.relay.clear_script();
    case.create_file()?;
    let mut second = case.worker(json!({}))?;
    case.drained()?;
    second.stop()?;
    runs.extend(serde_json::from_value::<Vec<(u64, u64)>>(starts(&mut second)?)?);
    ensure!(runs.iter().all(|(_, attempt)| *attempt <= 2), "{runs:?}");
    same(runs.iter().map(|(n, _)| n).collect::<BTreeSet<_>>().len(), JOBS)?;
    same(case.letters()?, json!([]))
}

fn no_spare_leases_with_a_limit(case: &mut Case<'_>) -> Result<()> {
    let (path, limits) = (format!("/api/v1/limits/{}", case.queue), br#"{"maxInFlight":100}"#);
    same(case.broker.call("PUT", &path, limits)?.status, 200)?;
    (1..=SHORT_JOBS).try_for_each(|n| case.store(&format!("p{n}"), n, json!({})))?;
    let mut driver = case.worker(json!({}))?;
    case.drained()?;
    driver.stop()?;
    same([has_leased_ahead(case), case.relay.seen(ACK).iter().any(may_wait)], [false, false])
}

/// A crash must repeat no more than one batch for each slot.
fn no_spare_leases_with_a_prefetch(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({"prefetch": 2}))?;
    case.drained()?;
    driver.stop()?;
    let pops = case.relay.seen("/pop/");
    ensure!(pops.iter().all(|it| !it.headers.contains("queen-spare-leases")), "{pops:?}");
    Ok(())
}

/// Completes job 1 beside an open poll. `action` applies to the response of its ack.
fn ride(case: &mut Case<'_>, action: Action) -> Result<Driver> {
    case.relay.after(ACK, 1..=1, action);
    case.store("p", 1, json!({"waitFor": case.file()}))?;
    let mut driver = case.worker(json!({"concurrency": 2}))?;
    driver.event("start", 1)?;
    case.relay.wait_for(POP, 2)?;
    case.create_file()?;
    case.drained()?;
    // The poll can have timed out just before, but the worker always allows spares.
    let acks = case.relay.wait_for(ACK, 1)?;
    same(acks[0].headers.contains("queen-spare-leases: true"), takes_spares(case))?;
    Ok(driver)
}

fn stop_with_a_riding_ack(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    let mut driver = ride(case, Action::Hold(gate.clone()))?;
    driver.end_input();
    gate.open();
    driver.stop()?;
    same(case.relay.seen("/ack/").len(), 1)?;
    same(starts(&mut driver)?, [[1, 1]])
}

fn lost_riding_ack(case: &mut Case<'_>) -> Result<()> {
    let mut driver = ride(case, Action::Drop)?;
    case.store("p", 2, json!({}))?;
    case.drained()?;
    driver.stop()?;
    same(starts(&mut driver)?, [[1, 1], [2, 1]])
}

/// The delivery of the next job proves that the ack is durable.
fn partition_before_the_response(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    let mut driver = ride(case, Action::Hold(gate.clone()))?;
    case.store("p", 2, json!({}))?;
    if takes_spares(case) {
        driver.event("end", 2)?;
    }
    gate.open();
    case.drained()?;
    driver.stop()?;
    ensure!(driver.of("end").all(|it| it["cancelled"] != true), "{:?}", driver.events);
    same(starts(&mut driver)?, [[1, 1], [2, 1]])
}
