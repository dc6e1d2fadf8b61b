//! The rules for kinds of job, jobs by their IDs, progress, checkpoints and repairs.

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::{retry, until};
use serde_json::{Value, json};

use super::jobs::acks;
use super::leases::SHORT_LEASE;
use super::lookups::mentions;
use super::{Case, Check, has, same, starts, with};
use crate::broker::{ok, steps};
use crate::driver::{Driver, number};
use crate::relay::{Action, EVERY, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("kind across languages", across_languages),
    ("kind with a key", with_a_key),
    ("unknown kind", unknown_kind),
    ("job by its ID", by_id),
    ("delayed job by its ID", delayed_by_id),
    ("running job by its ID", running_by_id),
    ("cancelled prefetched job", cancelled_prefetched_job),
    ("job progress", progress),
    ("shared progress", shared_progress),
    ("shared checkpoints", shared_checkpoints),
    ("checkpoint without room", checkpoint_without_room),
    ("checkpoint in a crash", checkpoint_in_a_crash),
    ("checkpoint of a cancelled job", checkpoint_of_a_cancelled_job),
    ("replay with a checkpoint", replay_with_a_checkpoint),
    ("repaired job", repair),
    ("repair with a hidden version", hidden_version),
];

pub(super) const HOUR_MS: u64 = 3_600_000;

/// Enqueues a job of the kind `mail.send` with the ID `mN`, unless `fields` say otherwise.
pub(super) fn enqueue(driver: &mut Driver, n: u64, data: Value, fields: Value) -> Result<Value> {
    let command = json!({"op": "enqueue", "kind": "mail.send", "id": format!("m{n}"),
        "data": with(json!({"n": n}), data)});
    driver.call(with(command, fields))
}

/// As [`enqueue`], which must succeed.
pub(super) fn store(driver: &mut Driver, n: u64, data: Value, fields: Value) -> Result<()> {
    has(&enqueue(driver, n, data, fields)?, &json!({"event": "done", "id": format!("m{n}")}))
}

pub(super) fn by(op: &str, n: u64) -> Value {
    json!({"op": op, "id": format!("m{n}")})
}

pub(super) fn reaches(driver: &mut Driver, n: u64, state: &str) -> Result<()> {
    retry(|| has(&driver.call(by("jobState", n))?, &json!({"state": state})))
}

pub(super) fn mail_worker(case: &mut Case<'_>) -> Result<Driver> {
    case.worker(json!({"kinds": ["mail.send"], "resultTtlSeconds": 600}))
}

/// Every library enqueues for this one's worker, and gives an ID the same partition.
fn across_languages(case: &mut Case<'_>) -> Result<()> {
    let queue = json!({"queue": case.key("new")});
    let options = json!({"kinds": ["mail.send", "mail.digest"], "resultTtlSeconds": 600});
    let mut worker = case.worker(with(options, queue.clone()))?;
    let mut partitions = Vec::new();
    for (n, library) in (1..).zip(case.libraries) {
        let mut producer = case.producer_of(library, queue.clone())?;
        store(&mut producer, n, json!({}), json!({"key": "acme", "partition": "ada"}))?;
        has(&worker.event("start", n)?, &json!({"kind": "mail.send", "partition": "acme/ada"}))?;
        let result = producer.call(with(by("jobResult", n), json!({"key": "acme"})))?;
        has(&result, &json!({"value": n})).context(library.name)?;
        for fields in [json!({}), json!({"key": "acme"})] {
            let fields = with(fields, json!({"kind": "mail.digest"}));
            partitions.push(enqueue(&mut producer, 0, json!({}), fields)?["partition"].clone());
        }
    }
    has(&worker.event("start", 0)?, &json!({"kind": "mail.digest"}))?;
    same(&partitions[..2], ["spread-normal-mail.digest", "acme/spread-normal-mail.digest"])?;
    same(&partitions, vec![&partitions[..2]; case.libraries.len()].concat())
}

fn with_a_key(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    // A slash as the separator would change what this limit covers, so the queue gets none.
    case.store("eu/p", 1, json!({}))?;
    driver.call(json!({"op": "configureKeys", "settings": {"maxInFlight": 8}}))?;
    store(&mut driver, 2, json!({}), json!({"partition": "p"}))?;

    let keyed = |key: &str| json!({"key": key, "partition": "p"});
    let refused = enqueue(&mut driver, 3, json!({}), keyed("acme"))?;
    has(&refused, &json!({"type": "invalid"}))?;
    mentions(&refused["message"], "separator")?;

    driver.call(json!({"op": "configureKeys", "settings": {"separator": ":"}}))?;
    has(&enqueue(&mut driver, 4, json!({}), keyed("acme"))?, &json!({"partition": "acme:p"}))?;
    has(&enqueue(&mut driver, 5, json!({}), keyed("a:b"))?, &json!({"type": "invalid"}))?;
    store(&mut driver, 6, json!({}), with(keyed("acme"), json!({"delayMs": 1})))?;
    retry(|| same(case.stored("", "acme:p")?, [4, 6]))?;
    same(case.stored("", "p")?, [2])
}

fn unknown_kind(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0, "maxDeliveries": 1}))?;
    let mut old = case.worker(json!({"kinds": ["mail.send"], "skipKinds": ["fax.send"]}))?;
    for (n, kind) in (1..).zip(["fax.send", "mail.digest", "mail.send"]) {
        store(&mut old, n, json!({}), json!({"kind": kind, "partition": "p"}))?;
    }
    until("the second try", || Ok(acks(case).len() >= 3))?;
    old.stop()?;
    let acks = acks(case);
    has(&acks[0], &json!({"transactionId": "m1", "status": "completed"}))?;
    for ack in &acks[1..] {
        let retry = json!({"status": "retry", "delayMs": 5000, "unknownKind": "mail.digest"});
        has(ack, &with(retry, json!({"transactionId": "m2", "error": null})))?;
    }
    same(starts(&mut old)?, json!([]))?;
    same(old.log().lines().filter(|line| line.contains("mail.digest")).count(), 1)?;

    let mut new = case.worker(json!({"kinds": ["mail.send", "mail.digest"]}))?;
    new.event("end", 3)?;
    same(starts(&mut new)?, [[2, 1], [3, 1]])?;
    same(case.letters()?.len(), 0)
}

fn by_id(case: &mut Case<'_>) -> Result<()> {
    let (mut producer, mut other) = (case.producer(json!({}))?, case.producer(json!({}))?);
    producer.call(json!({"op": "configureKeys", "settings": {"separator": "/"}}))?;
    for (n, data) in (1..).zip([json!({}), json!({"do": "dead"}), json!({})]) {
        store(&mut producer, n, data, json!({}))?;
    }
    reaches(&mut other, 1, "waiting")?;
    reaches(&mut other, 9, "unknown")?;
    has(&other.call(by("jobCancel", 3))?, &json!({"event": "done"}))?;
    let mut worker = mail_worker(case)?;
    has(&other.call(by("jobResult", 1))?, &json!({"value": 1}))?;
    has(&other.call(by("jobResult", 2))?, &json!({"type": "jobFailed"}))?;
    has(&other.call(by("jobResult", 3))?, &json!({"type": "jobFailed", "code": "cancelled"}))?;
    for (n, state) in (1..).zip(["completed", "failed", "cancelled"]) {
        reaches(&mut other, n, state)?;
    }
    same(starts(&mut worker)?.as_array().map(Vec::len), 2)?;

    for key in ["acme", "globex"] {
        store(&mut producer, 4, json!({}), json!({"key": key}))?;
    }
    for op in ["jobState", "jobResult", "jobCancel"] {
        has(&other.call(by(op, 4))?, &json!({"type": "conflict", "code": "ambiguous_job"}))?;
    }
    has(&other.call(with(by("jobResult", 4), json!({"key": "acme"})))?, &json!({"value": 4}))
}

fn delayed_by_id(case: &mut Case<'_>) -> Result<()> {
    let (mut worker, mut other) = (mail_worker(case)?, case.producer(json!({}))?);
    let mut waits = Vec::new();
    for n in 1..=2 {
        store(&mut worker, n, json!({}), json!({"partition": "p", "delayMs": HOUR_MS}))?;
        reaches(&mut other, n, "scheduled")?;
        waits.push(other.ask(by("jobResult", n))?);
        let is_wait = |body: &Value| {
            let has_job = body["jobs"].to_string().contains(&format!(r#""m{n}""#));
            has_job && number(body, "waitMs") > 0.0
        };
        until("a wait", || Ok(case.relay.seen("/jobs/read").iter().any(|it| is_wait(&it.body))))?;
    }
    has(&worker.call(by("jobCancel", 1))?, &json!({"event": "done"}))?;
    has(&other.answer(waits[0])?, &json!({"type": "jobFailed", "code": "cancelled"}))?;

    let timers = ok(&mut case.broker, &format!("timers/{}", case.queue), None)?;
    same(timers["rows"].as_array().map(Vec::len), 1)?;
    let run = json!({"op": "run", "queue": case.queue, "timerKey": timers["rows"][0]["timerKey"]});
    case.post("timers", json!([run]))?;
    has(&other.answer(waits[1])?, &json!({"value": 2}))?;
    same(starts(&mut worker)?, [[2, 1]])
}

/// The lease is so long that no renewal can report the cancel.
fn running_by_id(case: &mut Case<'_>) -> Result<()> {
    let options = json!({"kinds": ["mail.send"], "concurrency": 2});
    let (mut worker, mut other) = (case.worker(options)?, case.producer(json!({}))?);
    for n in 1..=2 {
        let data = json!({"waitFor": case.file(), "writes": [case.increment("k")]});
        store(&mut other, n, data, json!({"partition": format!("p{n}")}))?;
        worker.event("start", n)?;
    }
    reaches(&mut other, 1, "running")?;
    until("one read for both jobs", || {
        Ok(case.relay.seen("/jobs/running").iter().any(|it| it.body["entries"][1].is_object()))
    })?;
    has(&other.call(by("jobCancel", 1))?, &json!({"event": "done"}))?;
    has(&worker.event("end", 1)?, &json!({"cancelled": true, "cause": "cancelled"}))?;
    case.create_file()?;
    has(&worker.event("end", 2)?, &json!({"cancelled": false, "cause": null}))?;
    case.drained()?;
    reaches(&mut other, 1, "cancelled")?;
    same(case.value("k")?, 1)?;
    same(case.relay.seen("/extend").len(), 0)
}

/// No handler runs for a second, and no renewal can report the cancel.
fn cancelled_prefetched_job(case: &mut Case<'_>) -> Result<()> {
    const JOBS: u64 = 16;
    const CANCELLED: u64 = JOBS - 1;
    (1..=JOBS).try_for_each(|n| case.store("p", n, json!({"sleepMs": 400})))?;
    let mut worker = case.worker(json!({"prefetch": JOBS}))?;
    worker.event("start", 1)?;
    case.cancel("p", &format!("m{CANCELLED}"))?;
    case.drained()?;
    let others: Vec<_> = (1..=JOBS).filter(|n| *n != CANCELLED).map(|n| [n, 1]).collect();
    same(starts(&mut worker)?, others)?;
    same([case.letters()?.len(), case.relay.seen("/extend").len()], [0, 0])
}

fn progress(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    let value = json!({"rows": 40, "of": 100});
    store(&mut worker, 1, json!({"progress": value, "waitFor": case.file()}), json!({}))?;
    let path = format!("jobs?queue={}&transactionId=m1", case.queue);
    let shown = |case: &mut Case<'_>| -> Result<Value> {
        let job = &ok(&mut case.broker, &path, None)?["jobs"][0];
        Ok(json!([job["kind"], job["groups"][0]["progress"]["value"]]))
    };
    retry(|| same(shown(case)?, json!(["mail.send", value])))?;
    case.create_file()?;
    reaches(&mut worker, 1, "completed")?;
    same(shown(case)?, json!(["mail.send", null]))
}

/// The first requests hang until every job has reported its progress.
fn shared_progress(case: &mut Case<'_>) -> Result<()> {
    const JOBS: u64 = 100;
    let gate = Gate::default();
    case.relay.on("/transaction", EVERY, Action::Hold(gate.clone()));
    for n in 1..=JOBS {
        case.store(&format!("p{n}"), n, json!({"progress": n, "waitFor": case.file()}))?;
    }
    let mut worker = case.worker(json!({"concurrency": JOBS}))?;
    (1..=JOBS).try_for_each(|n| worker.event("start", n).map(drop))?;
    gate.open();
    for n in 1..=JOBS {
        let path = format!("jobs?queue={}&partition=p{n}&transactionId=m{n}", case.queue);
        retry(|| {
            let job = &ok(&mut case.broker, &path, None)?["jobs"][0];
            same(&job["groups"][0]["progress"]["value"], n)
        })?;
    }
    let requests = case.relay.seen("/transaction").len() as u64;
    ensure!(requests <= JOBS / 4, "the progress of {JOBS} jobs took {requests} requests");
    case.create_file()?;
    case.drained()?;
    worker.stop()?;
    same(worker.of("start").count(), JOBS)
}

/// The jobs start together, and their first checkpoints are held until all have read their last ones.
fn shared_checkpoints(case: &mut Case<'_>) -> Result<()> {
    const JOBS: usize = 100;
    let gate = Gate::default();
    case.relay.on("/transaction", EVERY, Action::Hold(gate.clone()));
    (1..=JOBS as u64).try_for_each(|n| case.store(&format!("p{n}"), n, json!({"steps": 1})))?;
    let mut worker = case.worker(json!({"concurrency": JOBS}))?;
    case.relay.wait_for("/jobs/running", JOBS)?;
    gate.open();
    case.drained()?;
    worker.stop()?;
    let requests = case.relay.seen("/transaction").len();
    ensure!(requests <= JOBS / 2, "the checkpoints of {JOBS} jobs took {requests} requests");
    (1..=JOBS).try_for_each(|n| same(steps(&mut case.broker, &case.queue, &format!("p{n}"))?, [0]))
}

/// The cap admits the pushes of two steps. A failure or a counted delivery would end the job.
fn checkpoint_without_room(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0, "maxDeliveries": 1}))?;
    case.limit_backlog("-out", 2)?;
    case.store("p", 1, json!({"steps": 4}))?;
    let mut worker = case.worker(json!({}))?;
    for (index, delay) in [1000, 2000].into_iter().enumerate() {
        case.relay.wait_for("/ack", index + 1)?;
        let waits = json!({"status": "retry", "delayMs": delay, "waitingForRoom": true});
        has(&acks(case)[index], &waits)?;
    }
    case.limit_backlog("-out", 100)?;
    worker.event("end", 1)?;
    case.drained()?;
    same(worker.of("step").map(|it| &it["step"]).collect::<Vec<_>>(), [0, 1, 2, 3])?;
    same(steps(&mut case.broker, &case.queue, "p")?, [0, 1, 2, 3])?;
    same(case.letters()?.len(), 0)
}

/// The response to one checkpoint is lost, and the crash loses a push that has none yet.
fn checkpoint_in_a_crash(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/transaction", 2..=2, Action::Drop);
    case.store("p", 1, json!({"steps": 5, "pauseAt": 3}))?;
    let mut first = case.worker(json!({"leaseSeconds": SHORT_LEASE}))?;
    first.event("paused", 1)?;
    drop(first);
    let mut second = case.worker(json!({}))?;
    second.event("end", 1)?;
    case.drained()?;
    same(second.of("step").map(|it| number(it, "step")).collect::<Vec<_>>(), [3.0, 4.0])?;
    same(steps(&mut case.broker, &case.queue, "p")?, [0, 1, 2, 3, 4])
}

fn checkpoint_of_a_cancelled_job(case: &mut Case<'_>) -> Result<()> {
    let gate = case.relay.hold("/transaction");
    case.store("p", 1, json!({"steps": 2}))?;
    case.store("p", 2, json!({"steps": 1}))?;
    let mut worker = case.worker(json!({}))?;
    case.relay.wait_for("/transaction", 1)?;
    case.cancel("p", "m1")?;
    gate.open();
    worker.event("end", 2)?;
    case.drained()?;
    same(case.stored("-out", "p")?, [2])?;
    same(case.letters()?.len(), 0)
}

/// Each job commits two steps, and then becomes a dead letter.
fn replay_with_a_checkpoint(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    store(&mut worker, 1, json!({"steps": 2, "do": "dead"}), json!({"partition": "p"}))?;
    let replays = [
        (json!({"op": "letters", "replay": true}), 1),
        (json!({"op": "replayAll"}), 1),
        (json!({"op": "letters", "replay": true, "fresh": true}), 2),
        (json!({"op": "replayAll", "fresh": true}), 3),
    ];
    reaches(&mut worker, 1, "failed")?;
    for (replay, runs) in replays {
        has(&worker.call(replay)?, &json!({"event": "done"}))?;
        reaches(&mut worker, 1, "failed")?;
        same(steps(&mut case.broker, &case.queue, "p")?, [0, 1].repeat(runs))?;
    }
    Ok(())
}

fn repair(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let mut worker = mail_worker(case)?;
    for (n, action) in (1..).zip(["dead", "fail", "dead"]) {
        store(&mut worker, n, json!({"do": action}), json!({"partition": format!("p{n}")}))?;
        reaches(&mut worker, n, "failed")?;
    }
    let repaired =
        worker.call(json!({"op": "repair", "error": "dead letter", "data": {"n": 7}}))?;
    has(&repaired, &json!({"count": 2}))?;
    has(&worker.event("start", 7)?, &json!({"kind": "mail.send"}))?;
    for n in [1, 3] {
        reaches(&mut worker, n, "completed")?;
        has(&worker.call(by("jobResult", n))?, &json!({"value": 7}))?;
    }
    same(case.letters()?.iter().map(|it| &it["transactionId"]).collect::<Vec<_>>(), ["m2"])
}

/// An old node would ignore the filter, and the repair would change every dead letter.
fn hidden_version(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/health", EVERY, Action::Respond(404, json!("<h1>No</h1>")));
    let mut driver = case.producer(json!({"deadlineMs": 1000}))?;
    let refused = driver.call(json!({"op": "repair", "error": "x"}))?;
    has(&refused, &json!({"type": "unavailable", "uncertain": false}))?;
    same(case.relay.seen("/dlq").len(), 0)
}
