//! The rules of handlers, and of what they add to their jobs.

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::leases::SHORT_LEASE;
use super::lookups::mentions;
use super::{Case, Check, has, same, starts, table, with};
use crate::relay::{Action, EVERY, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("cancelled job", cancelled_job),
    ("cancelled before a renewal", cancelled_before_a_renewal),
    ("cancelled batch", cancelled_batch),
    ("time limit", time_limit),
    ("full commit", full_commit),
    ("forbidden commit", forbidden_commit),
    ("forbidden token", forbidden_token),
    ("outcomes", outcomes),
    ("merged writes", merged_writes),
    ("duplicate push of a job", duplicate_push_of_a_job),
    ("duplicate push of a batch", duplicate_push_of_a_batch),
    ("lost commit", lost_commit),
    ("late write", late_write),
    ("middleware", middleware),
    ("pipelined acks", pipelined_acks),
    ("batch", batch),
    ("trace", trace),
    ("prefetched attempts", prefetched_attempts),
    ("overruled retry", overruled_retry),
];

/// The acks that were sent without a transaction.
pub(super) fn acks(case: &Case<'_>) -> Vec<Value> {
    let lists = case.relay.seen("/ack").into_iter().map(|it| it.body["acknowledgments"].clone());
    lists.flat_map(|list| list.as_array().cloned().unwrap_or_default()).collect()
}

pub(super) fn statuses(case: &Case<'_>) -> Value {
    acks(case).iter().map(|ack| json!([ack["transactionId"], ack["status"]])).collect()
}

/// The running message and a prefetched one are cancelled.
fn cancelled_job(case: &mut Case<'_>) -> Result<()> {
    let writes = [case.increment("k")];
    case.store("p", 1, json!({"waitFor": case.file(), "writes": writes, "do": "return"}))?;
    (2..=3).try_for_each(|n| case.store("p", n, json!({"writes": writes})))?;
    let mut driver = case.worker(json!({"prefetch": 3, "leaseSeconds": SHORT_LEASE}))?;
    driver.event("start", 1)?;
    case.cancel("p", "m2")?;
    // The worker learns of this cancel before it learns of the next.
    case.relay.wait_for("/extend", case.relay.seen("/extend").len() + 1)?;
    let cancelled = driver.call(json!({"op": "cancel", "partition": "p", "id": "m1"}))?;
    has(&cancelled, &json!({"heldBy": ["workers"]}))?;
    has(&driver.event("end", 1)?, &json!({"cancelled": true}))?;
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1], [3, 1]])?;
    same(case.value("k")?, 1)
}

fn cancelled_before_a_renewal(case: &mut Case<'_>) -> Result<()> {
    let writes = [case.increment("k")];
    case.store("p", 1, json!({"waitFor": case.file(), "writes": writes}))?;
    (2..=3).try_for_each(|n| case.store("p", n, json!({"writes": writes})))?;
    let mut driver = case.worker(json!({"prefetch": 3, "leaseSeconds": 600}))?;
    driver.event("start", 1)?;
    case.cancel("p", "m1")?;
    case.cancel("p", "m2")?;
    case.create_file()?;
    case.drained()?;
    same(case.letters()?.len(), 0)?;
    same(case.value("k")?, 1)
}

fn cancelled_batch(case: &mut Case<'_>) -> Result<()> {
    for n in 1..=10 {
        let wait = (n == 2).then(|| case.file());
        case.store("p", n, json!({"waitFor": wait, "do": "commit"}))?;
    }
    let mut driver = case.worker(json!({"style": "batch", "leaseSeconds": SHORT_LEASE}))?;
    has(&driver.event("start", 2)?, &json!({"batch": 10}))?;
    let release = case.relay.hold("/release");
    case.cancel("p", "m5")?;
    has(&driver.event("end", 2)?, &json!({"cancelled": true}))?;
    case.create_file()?;
    case.relay.wait_for("/release", 1)?;
    same(acks(case).len() + case.relay.seen("/transaction").len(), 0)?;
    release.open();
    case.drained()?;
    same(case.stored("-out", "p")?, [1, 2, 3, 4, 6, 7, 8, 9, 10])
}

/// The first handler returns when it is cancelled, and the second ignores that.
fn time_limit(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let waiting = json!({"waitFor": case.file(), "writes": [case.increment("k")]});
    case.store("p", 1, with(waiting.clone(), json!({"do": "return"})))?;
    case.store("p", 2, with(waiting, json!({"ignoreCancel": true})))?;
    case.store("p", 3, json!({}))?;
    let mut driver = case.worker(json!({"timeLimitMs": 3000}))?;
    case.drained()?;
    case.create_file()?;
    has(&driver.event("end", 1)?, &json!({"cancelled": true, "cause": "timeLimit"}))?;
    same(statuses(case), json!([["m1", "failed"], ["m2", "failed"], ["m3", "completed"]]))?;
    for letter in case.letters()? {
        ensure!(letter["errorMessage"].to_string().contains("has run for more than"), "{letter}");
    }
    same(case.value("k")?, Value::Null)
}

fn full_commit(case: &mut Case<'_>) -> Result<()> {
    case.limit_backlog("-out", 1)?;
    (1..=2).try_for_each(|n| case.store("p", n, json!({"do": "commit"})))?;
    let _driver = case.worker(json!({}))?;
    case.relay.wait_for("/ack", 2)?;
    for (ack, delay) in acks(case).iter().zip([1000, 2000]) {
        has(ack, &json!({"status": "retry", "delayMs": delay, "waitingForRoom": true}))?;
    }
    same(case.stored("-out", "p")?, [1])
}

fn forbid_commits(case: &Case<'_>) {
    case.relay.on("/transaction", EVERY, Action::Respond(403, json!({"error": "no grant"})));
}

fn forbidden_commit(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    forbid_commits(case);
    case.store("p", 1, json!({"do": "commit"}))?;
    let mut driver = case.worker(json!({}))?;
    case.drained()?;
    same(statuses(case), json!([["m1", "retry"], ["m1", "failed"]]))?;
    driver.stop()
}

fn forbidden_token(case: &mut Case<'_>) -> Result<()> {
    forbid_commits(case);
    (1..=3).try_for_each(|n| case.store(&format!("p{n}"), n, json!({"do": "commit"})))?;
    let mut driver = case.worker(json!({"concurrency": 3}))?;
    has(&driver.wait_for("workerError")?, &json!({"type": "forbidden"}))?;
    same(acks(case).iter().map(|ack| &ack["status"]).collect::<Vec<_>>(), ["retry", "retry"])?;
    ensure!(!case.relay.seen("/release").is_empty(), "the third message was not released");
    Ok(())
}

fn outcomes(case: &mut Case<'_>) -> Result<()> {
    // Without a delivery limit, a dead letter starts the count of attempts again behind it.
    case.configure(&json!({"maxDeliveries": 0}))?;
    for (n, action) in (1..).zip(["", "fail", "dead", "retry", "dead", "panic"]) {
        case.store("p", n, json!({"do": action, "writes": [case.increment("k")]}))?;
    }
    let mut driver = case.worker(json!({"prefetch": 10}))?;
    case.drained()?;
    let runs: Vec<_> =
        starts(&mut driver)?.as_array().into_iter().flatten().map(|it| it[0].clone()).collect();
    same(runs, [1, 2, 2, 3, 4, 4, 5, 6, 6])?;
    let expected =
        json!([["m2", "failed"], ["m3", "dlq"], ["m4", "retry"], ["m5", "dlq"], ["m6", "failed"]]);
    same(statuses(case), expected)?;
    same(&acks(case)[2]["delayMs"], 200)?;
    same(case.letters()?.len(), 2)?;
    same(case.value("k")?, 4)
}

fn merged_writes(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let rows: Vec<_> = (0..).zip(table("merged-writes")?).collect();
    for (n, row) in &rows {
        let keyed = |it: &Value| with(it.clone(), json!({"key": case.key(&n.to_string())}));
        let writes: Vec<_> =
            row["writes"].as_array().context("no writes")?.iter().map(keyed).collect();
        case.store(&format!("p{n}"), *n, json!({"writes": writes}))?;
    }
    let _driver = case.worker(json!({"concurrency": rows.len()}))?;
    case.drained()?;
    let dead = case.letters()?;
    for (n, row) in rows {
        let fails = dead.iter().any(|letter| letter["data"]["n"] == n).then_some(true);
        has(&row, &json!({"fails": fails, "value": case.value(&n.to_string())?}))?;
    }
    Ok(())
}

/// The second of three jobs pushes an ID that is already stored.
fn push_a_duplicate(case: &mut Case<'_>, options: Value) -> Result<Value> {
    case.configure(&json!({"retryLimit": 3}))?;
    let out = format!("{}-out", case.queue);
    let stored = json!({"queue": out, "transactionId": "b", "payload": {"n": 0}});
    case.post("push", json!({"items": [stored]}))?;
    for (n, id) in (1..).zip(["a", "b", "c"]) {
        let push = json!({"op": "push", "key": id, "value": {"n": n}});
        case.store("p", n, json!({"writes": [push, case.increment("k")]}))?;
    }
    let mut driver = case.worker(options)?;
    case.drained()?;
    same(case.stored("-out", "Default")?, [0, 1, 3])?;
    same(case.value("k")?, 2)?;
    let letters = case.letters()?;
    same(letters.iter().map(|it| &it["transactionId"]).collect::<Vec<_>>(), ["m2"])?;
    mentions(&letters[0]["errorMessage"], "a push of the handler is a duplicate")?;
    starts(&mut driver)
}

fn duplicate_push_of_a_job(case: &mut Case<'_>) -> Result<()> {
    same(push_a_duplicate(case, json!({}))?, [[1, 1], [2, 1], [3, 1]])
}

fn duplicate_push_of_a_batch(case: &mut Case<'_>) -> Result<()> {
    push_a_duplicate(case, json!({"style": "batch"}))?;
    same(statuses(case), json!([["m1", "retry"], ["m2", "dlq"]]))
}

fn lost_commit(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.on("/transaction", 1..=2, Action::Hold(gate.clone()));
    case.relay.on("/transaction", 3..=3, Action::Drop);
    (0..8).try_for_each(|n| case.store(&format!("p{n}"), n, json!({"do": "commit"})))?;
    let mut driver = case.worker(json!({"concurrency": 8}))?;
    (0..8).try_for_each(|n| driver.event("end", n).map(drop))?;
    gate.open();
    case.drained()?;
    // One at a time, so that the lost response has no lease.
    for n in 8..10 {
        case.store("p0", n, json!({"do": "commit"}))?;
        case.drained()?;
    }
    driver.stop()?;
    ensure!(case.relay.has_played_script(), "no response was lost");
    ensure!(!case.relay.seen("/transaction/batch").is_empty(), "no commits have shared a request");
    same([case.value("commits")?, driver.of("start").count().into()], [10, 10])
}

fn late_write(case: &mut Case<'_>) -> Result<()> {
    let gate = case.relay.hold("/ack");
    case.store("p", 1, json!({"do": "late"}))?;
    let mut driver = case.worker(json!({}))?;
    driver.event("lateWrite", 1)?;
    gate.open();
    case.drained()?;
    driver.stop()?;
    ensure!(driver.log().contains("handler has returned"), "nothing reports the write");
    same(case.value("late")?, Value::Null)
}

/// The driver's middleware adds a header, and ignores the errors of handlers.
fn middleware(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({"middleware": true}))?;
    let data = json!({"n": 1, "do": "fail", "writes": [case.increment("debit")]});
    driver.call(json!({"op": "push", "partition": "p", "data": data}))?;
    same(&driver.event("start", 1)?["headers"]["middleware"], "yes")?;
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1], [1, 2]])?;
    same(case.value("debit")?, 1)
}

fn pipelined_acks(case: &mut Case<'_>) -> Result<()> {
    for n in 1..=30 {
        let action = [(11, json!({"waitFor": case.file()})), (20, json!({"do": "fail"}))];
        case.store("p", n, action.into_iter().find(|it| it.0 == n).map_or(json!({}), |it| it.1))?;
    }
    let mut driver = case.worker(json!({"style": "pipelined"}))?;
    let has_ack = |id: &str| acks(case).iter().position(|ack| ack["transactionId"] == id);
    until("an ack beside a waiting handler", || Ok(has_ack("m10").is_some()))?;
    case.create_file()?;
    case.drained()?;
    let all = acks(case);
    let failure = all.iter().position(|ack| ack["status"] == "failed").context("no failure")?;
    same([&all[failure - 1]["transactionId"], &all[failure]["transactionId"]], ["m19", "m20"])?;
    ensure!(all.len() < 15, "there were {} acks", all.len());
    driver.stop()?;
    same(driver.of("start").count(), 31)
}

fn batch(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"retryLimit": 0}))?;
    let writes = [case.increment("k")];
    (1..=5).try_for_each(|n| case.store("good", n, json!({"writes": writes})))?;
    for (n, action) in (6..).zip(["", "dead", ""]) {
        case.store("bad", n, json!({"do": action, "writes": writes}))?;
    }
    let mut driver = case.worker(json!({"style": "batch"}))?;
    case.drained()?;
    has(&driver.event("start", 5)?, &json!({"batch": 5}))?;
    same(statuses(case), json!([["m6", "retry"], ["m7", "dlq"]]))?;
    let is_explained = |ack: &&Value| ack["error"].to_string().contains("its batch failed: ");
    same(acks(case).iter().filter(is_explained).count(), 1)?;
    let again = driver.find("a second run", |it| it["event"] == "start" && it["attempt"] == 2)?;
    has(&again, &json!({"n": 6, "batch": 1}))?;
    same(case.value("k")?, 7)
}

fn trace(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({"tracing": true}))?;
    let data = json!({"n": 1, "do": "fail"});
    driver.call(json!({"op": "push", "partition": "p", "data": data, "alone": true}))?;
    let send = driver.find("the producer span", |it| it["kind"] == "producer")?;
    let name = format!("send {}", case.queue);
    has(&send, &json!({"name": name, "operation": "send", "errorType": null}))?;
    for attempt in 1..=2 {
        let span = driver
            .find("a consumer span", |it| it["kind"] == "consumer" && it["attempt"] == attempt)?;
        let name = format!("process {}", case.queue);
        has(&span, &json!({"name": name, "parent": send["span"], "isError": attempt == 1}))?;
        same(&span["operation"], "process")?;
        same(span["errorType"].as_str().is_some_and(|it| !it.is_empty()), attempt == 1)?;
    }
    let refused = json!({"op": "push", "partition": "p".repeat(5000), "data": {}, "alone": true});
    driver.call(refused)?;
    let is_failed_push = |it: &Value| it["kind"] == "producer" && it["isError"] == true;
    let failed = driver.find("the span of a refused push", is_failed_push)?;
    same(failed["errorType"].to_string().to_lowercase().contains("invalid"), true)
}

/// The broker gives all messages of a partition the count of the first.
fn prefetched_attempts(case: &mut Case<'_>) -> Result<()> {
    for (n, action) in (1..).zip(["retry", "", "fail", ""]) {
        case.store("p", n, json!({"do": action}))?;
    }
    let mut driver = case.worker(json!({"prefetch": 5}))?;
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1], [1, 2], [2, 1], [3, 1], [3, 2], [4, 1]])
}

fn overruled_retry(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({"do": "overruled"}))?;
    let _driver = case.worker(json!({}))?;
    case.relay.wait_for("/ack", 1)?;
    same(&statuses(case)[0], ["m1", "dlq"])
}
