//! The rules for a kind's failure job, expiry, priority and time limit, and for what its handler knows.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::kinds::{enqueue, mail_worker, reaches, store};
use super::lookups::mentions;
use super::{Case, Check, has, same, starts, with};
use crate::driver::{Driver, is, number};

pub(super) const CASES: &[(&str, Check)] = &[
    ("failure job", failure_job),
    ("expired job", expired_job),
    ("short expiry behind a job", |case| expires_behind_a_job(case, 3, json!({}))),
    ("long expiry behind a job", |case| expires_behind_a_job(case, 600, json!({}))),
    ("long expiry in a pipeline", |case| {
        expires_behind_a_job(case, 600, json!({"style": "pipelined"}))
    }),
    ("job priority", priority),
    ("time limit of a kind", time_limit),
    ("time limit beyond the worker's", longer_time_limit),
    ("time of the enqueue", enqueued_at),
    ("kind in the log", kind_in_the_log),
];

/// Waits for the first handler of a kind to start.
pub(super) fn start_of(worker: &mut Driver, kind: &str) -> Result<Value> {
    worker.find(&format!("a job of the kind {kind}"), |it| {
        is(it, "event", "start") && is(it, "kind", kind)
    })
}

fn failure_worker(case: &mut Case<'_>) -> Result<Driver> {
    case.worker(json!({"kinds": ["mail.send", "mail.failed"]}))
}

/// One field of the first job in each enqueue.
fn sent(case: &Case<'_>, field: &str) -> Vec<Value> {
    case.relay.seen("/jobs/enqueue").iter().map(|it| it.body["jobs"][0][field].clone()).collect()
}

fn failure_job(case: &mut Case<'_>) -> Result<()> {
    let mut worker = failure_worker(case)?;
    store(&mut worker, 1, json!({"do": "dead"}), json!({"onFailure": "mail.failed"}))?;
    has(&start_of(&mut worker, "mail.send")?, &json!({"failure": null, "finished": null}))?;
    let start = start_of(&mut worker, "mail.failed")?;
    has(&start, &json!({"n": 1}))?;

    let letters = case.letters()?;
    let letter = letters.iter().find(|it| it["headers"]["kind"] == "mail.send");
    let id = &letter.context("no dead letter")?["id"];
    has(&start["failure"], &json!({"kind": "mail.send", "expired": false, "deadLetterId": id}))?;
    mentions(&start["failure"]["error"], "dead letter")?;
    same(sent(case, "consumerGroup"), ["workers"])
}

/// The worker takes longer to start than the job may wait.
fn expired_job(case: &mut Case<'_>) -> Result<()> {
    let mut producer = case.producer(json!({}))?;
    store(&mut producer, 1, json!({}), json!({"expiryMs": 1, "onFailure": "mail.failed"}))?;
    let mut worker = failure_worker(case)?;
    let failure = json!({"kind": "mail.send", "error": "expired", "expired": true});
    has(&start_of(&mut worker, "mail.failed")?["failure"], &failure)?;
    same(worker.of("start").count(), 1)?;
    same(sent(case, "expiryMs"), [1])
}

/// The second job of a partition has three seconds of its expiry left, and the first runs for longer.
fn expires_behind_a_job(case: &mut Case<'_>, expiry_s: u64, options: Value) -> Result<()> {
    const LEFT_S: u64 = 3;
    let due = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + LEFT_S - expiry_s;
    let job = json!({"queue": case.queue, "kind": "mail.send", "partition": "p",
        "consumerGroup": "workers", "expiryMs": expiry_s * 1000, "deliverAt": due.to_string()});
    case.store("p", 1, json!({"sleepMs": (LEFT_S + 1) * 1000}))?;
    case.post("jobs/enqueue", json!({"jobs": [with(job, json!({"payload": {"n": 2}}))]}))?;
    until("the delayed job", || Ok(case.stored("", "p")?.len() == 2))?;
    case.store("p", 3, json!({}))?;
    let mut worker = case.worker(with(json!({"prefetch": 10}), options))?;
    worker.event("start", 3)?;
    same(starts(&mut worker)?, [[1, 1], [3, 1]])?;
    same(case.letters()?.iter().map(|it| &it["errorMessage"]).collect::<Vec<_>>(), ["expired"])
}

fn priority(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    for (n, priority) in (1..).zip(["low", "normal", "high"]) {
        store(&mut worker, n, json!({}), json!({"priority": priority}))?;
        reaches(&mut worker, n, "completed")?;
    }
    let ordered = json!({"priority": "high", "partition": "p"});
    let refused = enqueue(&mut worker, 4, json!({}), ordered)?;
    has(&refused, &json!({"event": "failed"}))?;
    mentions(&refused["message"], "partition")?;
    same(sent(case, "priority"), json!(["low", null, "high"]))?;
    same(sent(case, "consumerGroup"), json!([null, null, null]))
}

fn time_limit(case: &mut Case<'_>) -> Result<()> {
    outlasts(case, json!({"kindTimeLimitsMs": {"mail.digest": 500}}))
}

fn longer_time_limit(case: &mut Case<'_>) -> Result<()> {
    outlasts(case, json!({"timeLimitMs": 500, "kindTimeLimitsMs": {"mail.send": 600_000}}))
}

/// With these limits, a job of `mail.send` outlasts a later one of `mail.digest`.
fn outlasts(case: &mut Case<'_>, mut options: Value) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    options["kinds"] = json!(["mail.send", "mail.digest"]);
    options["concurrency"] = 2.into();
    let mut worker = case.worker(options)?;
    for (n, kind) in (1..).zip(["mail.send", "mail.digest"]) {
        let fields = json!({"kind": kind, "partition": kind});
        store(&mut worker, n, json!({"waitFor": case.file()}), fields)?;
        worker.event("start", n)?;
    }
    has(&worker.event("end", 2)?, &json!({"cancelled": true, "cause": "timeLimit"}))?;
    case.create_file()?;
    has(&worker.event("end", 1)?, &json!({"cancelled": false}))?;
    reaches(&mut worker, 1, "completed")
}

fn enqueued_at(case: &mut Case<'_>) -> Result<()> {
    /// The clocks of the driver and the broker are the same, but are read differently.
    const SLACK_MS: f64 = 250.0;
    let mut worker = mail_worker(case)?;
    for (n, fields) in (1..).zip([json!({}), json!({"delayMs": 1000})]) {
        let before = number(&worker.call(json!({"op": "ping"}))?, "at");
        let after = number(&enqueue(&mut worker, n, json!({}), fields)?, "at");
        let at = number(&worker.event("start", n)?, "enqueuedAt");
        let is_during_the_call = (before - SLACK_MS..=after + SLACK_MS).contains(&at);
        ensure!(is_during_the_call, "job {n} was enqueued from {before} to {after}, not at {at}");
    }
    Ok(())
}

fn kind_in_the_log(case: &mut Case<'_>) -> Result<()> {
    let mut worker = mail_worker(case)?;
    store(&mut worker, 1, json!({"do": "fail"}), json!({}))?;
    let names_both = |line: &str| line.contains("m1") && line.contains("mail.send");
    until("a line with the job's ID and kind", || Ok(worker.log().lines().any(names_both)))
        .with_context(|| worker.log_tail())
}
