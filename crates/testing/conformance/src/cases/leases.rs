//! The rules of a worker's pops and leases.

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::json;

use super::{Case, Check, has, same, starts};
use crate::driver::{Driver, number};
use crate::relay::{Action, EVERY};

/// In seconds. Short enough to see renewals, and long enough for a busy host.
pub(super) const SHORT_LEASE: u32 = 12;

pub(super) const CASES: &[(&str, Check)] = &[
    ("blocked handler", blocked_handler),
    ("refused renewal", refused_renewal),
    ("lost partition", lost_partition),
    ("late pop", late_pop),
    ("slots", slots),
    ("lost ack", lost_ack),
    ("stop", stop),
    ("refused worker", refused_worker),
    ("lost filter", lost_filter),
    ("suspect", suspect),
];

fn blocked_handler(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"blockUntil": case.file()}))?;
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    let began = case.relay.wait_for("/extend", 1)?[0].at;
    for count in 2.. {
        let renewals = case.relay.wait_for("/extend", count)?;
        if (renewals[count - 1].at - began).as_secs() >= u64::from(SHORT_LEASE) - 1 {
            break;
        }
    }
    same(case.pop_rest()?, json!([]))?;
    case.create_file()?;
    case.drained()?;
    has(&driver.event("end", 1)?, &json!({"cancelled": false}))?;
    same(starts(&mut driver)?, [[1, 1]])
}

fn refused_renewal(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(
        "/extend",
        1..=1,
        Action::Respond(403, json!({"error": "no", "code": "forbidden"})),
    );
    case.store("p", 1, json!({"waitFor": case.file()}))?;
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    case.relay.wait_for("/extend", 3)?;
    case.create_file()?;
    has(&driver.event("end", 1)?, &json!({"cancelled": false}))?;
    case.drained()
}

/// Runs two partitions under one lease, and erases the first. Returns when its handler has been cancelled.
fn erase_one_of_two(case: &mut Case<'_>) -> Result<Driver> {
    case.store("erased", 1, json!({"waitFor": case.file()}))?;
    case.store("kept", 2, json!({"waitFor": case.file()}))?;
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE, "concurrency": 2}))?;
    driver.event("start", 1).and_then(|_| driver.event("start", 2))?;
    case.post("erasures", json!({"queue": case.queue, "partition": "erased"}))?;
    has(&driver.event("end", 1)?, &json!({"cancelled": true})).map(|()| driver)
}

fn lost_partition(case: &mut Case<'_>) -> Result<()> {
    let mut driver = erase_one_of_two(case)?;
    case.relay.wait_for("/extend", case.relay.seen("/extend").len() + 1)?;
    case.create_file()?;
    has(&driver.event("end", 2)?, &json!({"cancelled": false}))?;
    case.drained()
}

/// The response to a pop takes more than a third of the lease.
fn late_pop(case: &mut Case<'_>) -> Result<()> {
    let (pop, renewal) = (case.relay.hold("/pop/queue"), case.relay.hold("/extend"));
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    let sent = case.relay.wait_for("/pop/queue", 1)?[0].at;
    let is_due = || Ok(sent.elapsed().as_secs() >= u64::from(SHORT_LEASE / 3));
    until("a third of the lease", is_due)?;
    pop.open();
    case.relay.wait_for("/extend", 1)?;
    same(starts(&mut driver)?, json!([]))?;
    renewal.open();
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1]])
}

/// Twelve partitions share four slots, and the acks pop for them.
fn slots(case: &mut Case<'_>) -> Result<()> {
    for n in 0..36 {
        case.store(&format!("p{}", n % 12), n, json!({"waitFor": case.file()}))?;
    }
    let gate = case.relay.hold("/ack");
    let mut driver = case.worker(json!({"concurrency": 4, "prefetch": 3}))?;
    let pop = case.relay.wait_for("/pop/queue", 1)?[0].path.clone();
    let asked = ["partitions=4", "perPartition=3"];
    ensure!(asked.iter().all(|it| pop.contains(it)), "{pop}");
    until("four handlers", || Ok(starts(&mut driver)?[3].is_array()))?;
    case.create_file()?;
    let held =
        case.relay.wait_for("/ack", 1)?[0].body["acknowledgments"][0]["transactionId"].clone();
    let held: u64 = held.as_str().unwrap_or_default().trim_start_matches('m').parse()?;
    driver.event("end", held)?;
    ensure!(driver.of("start").all(|it| it["n"] != held + 12), "a message began before an ack");
    gate.open();
    case.drained()?;
    driver.stop()?;
    let (mut running, mut last) = (0, [None; 12]);
    for event in &driver.events {
        running += i32::from(event["event"] == "start") - i32::from(event["event"] == "end");
        ensure!(running <= 4, "{running} handlers ran at once");
        if let Some(n) = event["n"].as_u64().filter(|_| event["event"] == "start") {
            let before = last[usize::try_from(n % 12)?].replace(n);
            same(before, n.checked_sub(12))?;
        }
    }
    ensure!(!case.relay.seen("/ack/pop/").is_empty(), "no ack has popped");
    same(driver.of("start").count(), 36)
}

fn lost_ack(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/ack", 1..=1, Action::Drop);
    case.relay.on("/ack", 2..=2, Action::Respond(503, json!({"error": "no leader"})));
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({}))?;
    let acks = case.relay.wait_for("/ack", 3)?;
    let pops = acks.iter().map(|it| it.path.contains("/ack/pop/"));
    same(pops.collect::<Vec<_>>(), [true, false, false])?;
    case.store("p", 2, json!({}))?;
    driver.event("end", 2)?;
    same(starts(&mut driver)?, [[1, 1], [2, 1]])
}

fn stop(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"waitFor": case.file(), "do": "commit"}))?;
    (2..=3).try_for_each(|n| case.store("p", n, json!({})))?;
    let mut driver = case.worker(json!({"prefetch": 3}))?;
    driver.event("start", 1)?;
    driver.end_input();
    driver.wait_for("closing")?;
    case.create_file()?;
    driver.stop()?;
    same(starts(&mut driver)?, [[1, 1]])?;
    same(case.stored("-out", "p")?, [1])?;
    same(case.pop_rest()?, [[2, 1], [3, 1]])
}

fn refused_worker(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/pop/queue", 1..=3, Action::Respond(503, json!({"error": "no leader"})));
    case.relay.on("/pop/queue", EVERY, Action::Respond(403, json!({"error": "no"})));
    let mut driver = case.worker(json!({"deadlineMs": 1}))?;
    has(&driver.wait_for("workerError")?, &json!({"type": "forbidden"}))?;
    same(case.relay.seen("/pop/queue").len(), 4)
}

fn lost_filter(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/pop/queue", EVERY, Action::Reshape(|popped| popped["filtered"] = json!(false)));
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({"where": "data.n > 0"}))?;
    driver.wait_for("workerError")?;
    same(driver.of("start").count(), 0)?;
    same(case.pop_rest()?, [[1, 1]])
}

fn suspect(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(
        "/pop/queue",
        EVERY,
        Action::Reshape(|popped| {
            popped["suspect"] = json!(popped["messages"][0]["data"]["n"] == 2);
        }),
    );
    case.store("first", 1, json!({"waitFor": case.file()}))?;
    let mut driver = case.worker(json!({"concurrency": 3, "leaseSeconds": SHORT_LEASE}))?;
    driver.event("start", 1)?;
    case.store("suspect", 2, json!({"sleepMs": 200}))?;
    // The worker has the suspect when it renews a second lease.
    let has_both = || {
        let renewals = case.relay.seen("/extend");
        Ok(renewals.iter().any(|it| it.path != renewals[0].path))
    };
    until("the suspect's renewal", has_both)?;
    case.store("last", 3, json!({}))?;
    same(starts(&mut driver)?, [[1, 1]])?;
    case.create_file()?;
    for n in 1..=2 {
        let (end, next) = (driver.event("end", n)?, driver.event("start", n + 1)?);
        ensure!(number(&end, "at") <= number(&next, "at"), "{next} began before {end}");
    }
    Ok(())
}
