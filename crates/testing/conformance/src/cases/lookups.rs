//! The rules for finding out what happened to a job, and for dead letters.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use queen_testkit::wait::retry;
use serde_json::{Value, json};

use super::jobs::acks;
use super::{Case, Check, has, same, with};
use crate::broker::ok;
use crate::relay::{Action, EVERY};

pub(super) const CASES: &[(&str, Check)] = &[
    ("lookup", lookup),
    ("timeline", timeline),
    ("retry with a cause", retry_with_a_cause),
    ("many dead letters", many_dead_letters),
    ("repair in order", repair_in_order),
    ("dead letters of a key", dead_letters_of_a_key),
    ("worker warnings", worker_warnings),
    ("undeclared group", undeclared_group),
    ("misspelt group", misspelt_group),
];

/// More than the default page of a listing.
const LETTERS: u64 = 130;

pub(super) fn mentions(text: &Value, part: &str) -> Result<()> {
    ensure!(text.as_str().is_some_and(|it| it.contains(part)), "{text} lacks {part:?}");
    Ok(())
}

/// Leases the next message of each partition.
fn pop_next(case: &mut Case<'_>, group: &str) -> Result<Vec<Value>> {
    let query =
        format!("consumerGroup={group}&subscriptionMode=all&partitions=64&batch=64&perPartition=1");
    let popped = ok(&mut case.broker, &format!("pop/queue/{}?{query}", case.queue), None)?;
    popped["messages"].as_array().cloned().context("no messages")
}

fn ack(case: &mut Case<'_>, group: &str, messages: &[Value], status: &str) -> Result<()> {
    let item = |it: &Value| {
        json!({"transactionId": it["transactionId"], "partitionId": it["partitionId"],
            "leaseId": it["leaseId"], "status": status, "error": "declined"})
    };
    let items: Value = messages.iter().map(item).collect();
    case.post("ack/batch", json!({"consumerGroup": group, "acknowledgments": items})).map(drop)
}

fn lookup(case: &mut Case<'_>) -> Result<()> {
    case.configure(
        &json!({"retryDelay": 3_600_000, "retryBackoff": 1, "retryDelayMax": 3_600_000,
            "retryLimit": 7}),
    )?;
    case.store("p", 1, json!({}))?;
    let messages = pop_next(case, "workers")?;
    ack(case, "workers", &messages, "failed")?;
    case.store("other", 1, json!({}))?;
    let mut driver = case.producer(json!({}))?;
    let find = |id: &str| json!({"op": "find", "id": id});
    let found = driver.call(with(find("m1"), json!({"partition": "p"})))?;
    same(&found["jobs"][0]["groups"], json!([["workers", "retrying", 1, "declined", 7, null]]))?;
    same(&found["jobs"][1], Value::Null)?;
    case.store("p", 2, json!({}))?;
    same(&driver.call(find("m2"))?["jobs"][0]["groups"][0][5], "m1")?;
    has(&driver.call(find("absent"))?, &json!({"jobs": []}))?;

    let later = json!({"op": "later", "data": 1, "partition": "a/b"});
    let timer = driver.call(later.clone())?;
    let generated = timer["key"].as_str().and_then(|it| it.rsplit('/').next()).context("no key")?;
    let chosen = "order 13/é&+";
    driver.call(with(later, json!({"id": chosen, "debounce": "name"})))?;
    for id in [generated, chosen] {
        has(
            &driver.call(find(id))?["jobs"][0],
            &json!({"partition": "a/b", "status": "scheduled"}),
        )?;
    }

    // A step without a match does not end the search, and earlier matches are kept.
    let step = ok(&mut case.broker, &format!("jobs?queue={}&transactionId=m1", case.queue), None)?;
    let steps = [json!({"nextCursor": "c1"}), json!({"jobs": [], "nextCursor": "c2"}), json!({})];
    for (n, fields) in (1..).zip(steps) {
        case.relay.on("/jobs", n..=n, Action::Respond(200, with(step.clone(), fields)));
    }
    same(driver.call(find("m1"))?["jobs"].as_array().map(Vec::len), 4)?;
    same(["cursor=c1", "cursor=c2"].map(|it| case.relay.seen(it).len()), [1, 1])
}

/// The trace of a failed attempt stays. One whose response is lost does not fail its job.
fn timeline(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"timeline": true}))?;
    case.relay.on("/traces", 2..=2, Action::BadGateway);
    case.store("p", 7, json!({"trace": "charging", "do": "fail"}))?;
    let mut driver = case.worker(json!({}))?;
    case.drained()?;
    let entries = retry(|| {
        let found = driver.call(json!({"op": "find", "id": "m7"}))?;
        let entries = found["jobs"][0]["timeline"].as_array().with_context(|| found.to_string())?;
        let types: Vec<_> = entries.iter().map(|it| &it[0]).collect();
        same(types, ["trace", "failed", "trace", "completed"])?;
        Ok(entries.clone())
    })?;
    same([&entries[0][1], &entries[0][3]], json!(["workers", 7]))?;
    mentions(&entries[1][2], "asked to fail")?;
    let named = ok(&mut case.broker, &format!("traces/by-name/{}", case.queue), None)?;
    has(&named["traces"][0], &json!({"eventType": "charging"}))?;
    mentions(&named["traces"][0]["worker"], ":")?;
    driver.stop()?;
    same(driver.log().matches("cannot record a trace").count(), 1)
}

fn retry_with_a_cause(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"maxDeliveries": 2}))?;
    let mut driver = case.worker(json!({"resultTtlSeconds": 600}))?;
    let pushed = driver.call(json!({"op": "push", "data": {"n": 1, "do": "busy"}}))?;
    let result = driver.call(json!({"op": "result", "of": pushed["n"]}))?;
    let letter = case.letters()?.pop().context("no dead letter")?;
    for text in [&letter["errorMessage"], &result["message"]] {
        mentions(text, "maxDeliveries")?;
        mentions(text, "the bank is busy")?;
    }
    Ok(())
}

/// Makes each message a dead letter. Those of one request fail at the same time.
fn fail_all(case: &mut Case<'_>) -> Result<()> {
    let mut failed = 0;
    while failed < LETTERS {
        let first = pop_next(case, "workers")?;
        ack(case, "workers", &first, "dlq")?;
        failed += first.len() as u64;
    }
    Ok(())
}

fn many_dead_letters(case: &mut Case<'_>) -> Result<()> {
    let item = |n| {
        json!({"queue": case.queue, "partition": format!("p{}", n % 26),
            "transactionId": format!("m{n}"), "payload": {"n": n}})
    };
    let items: Value = (0..LETTERS).map(item).collect();
    case.post("push", json!({"items": items}))?;
    fail_all(case)?;
    let mut driver = case.producer(json!({}))?;
    has(&driver.call(json!({"op": "replayAll"}))?, &json!({"count": LETTERS}))?;
    same(case.stored("", "p0")?, [0, 26, 52, 78, 104].repeat(2))?;

    // Short pages end among equal times, and the caller removes each dead letter that it has read.
    fail_all(case)?;
    let all = ok(&mut case.broker, &format!("dlq?queue={}&limit=1000", case.queue), None)?;
    let rows = all["messages"].as_array().context("no list")?;
    same(rows.len(), LETTERS)?;
    let failed_at = |id: &Value| {
        let row = rows.iter().find(|it| it["transactionId"] == *id);
        row.and_then(|it| it["failedAt"].as_str())
    };
    let shorten = |page: &mut Value| {
        if let Some(rows) = page["messages"].as_array_mut() {
            rows.truncate(20);
        }
    };
    case.relay.on("/dlq?", EVERY, Action::Reshape(shorten));
    for replay in [false, true] {
        let listed = driver.call(json!({"op": "letters", "replay": replay}))?;
        let ids = listed["ids"].as_array().with_context(|| listed.to_string())?;
        let distinct: BTreeSet<_> = ids.iter().map(Value::as_str).collect();
        same([ids.len(), distinct.len()], [LETTERS; 2])?;
        ensure!(ids.iter().map(failed_at).is_sorted(), "the oldest is not first: {listed}");
    }
    same(case.stored("", "p0")?, [0, 26, 52, 78, 104].repeat(3))
}

/// The plain loop over the iterator keeps a partition's order, and ends although jobs fail again.
fn repair_in_order(case: &mut Case<'_>) -> Result<()> {
    const AT_ONCE: u64 = 12;
    (1..=3).try_for_each(|n| case.store("p", n, json!({"do": "dead"})))?;
    let mut worker = case.worker(json!({}))?;
    case.drained()?;
    let replayed = worker.call(json!({"op": "letters", "replay": true}))?;
    has(&replayed, &json!({"ids": ["m1", "m2", "m3"]}))?;
    case.drained()?;
    same(case.stored("", "p")?, [1, 2, 3, 1, 2, 3])?;
    let repair = json!({"op": "repair", "error": "dead letter", "data": {"n": 7}});
    has(&worker.call(repair)?, &json!({"count": 3}))?;
    case.drained()?;
    worker.stop()?;
    let completed = acks(case).into_iter().filter(|ack| ack["status"] == "completed");
    same(
        completed.map(|ack| ack["transactionId"].clone()).collect::<Vec<_>>(),
        ["m1", "m2", "m3"],
    )?;

    // The dead letters of one ack have one time, and the broker lists them by their IDs.
    let numbers: Vec<u64> = (10..10 + AT_ONCE).collect();
    numbers.iter().try_for_each(|n| case.store("together", *n, json!({})))?;
    let pop = format!("pop/queue/{}?consumerGroup=workers&batch={AT_ONCE}", case.queue);
    let popped = ok(&mut case.broker, &pop, None)?;
    ack(case, "workers", popped["messages"].as_array().context("no messages")?, "dlq")?;
    same(case.letters()?.len(), AT_ONCE)?;
    case.producer(json!({}))?.call(json!({"op": "letters", "replay": true}))?;
    same(case.stored("", "together")?, numbers.repeat(2))
}

fn dead_letters_of_a_key(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    driver.call(json!({"op": "configureKeys", "settings": {"separator": "/"}}))?;
    for (n, partition) in (1..).zip(["acme/1", "acme2/1", "other/1"]) {
        case.store(partition, n, json!({}))?;
        let messages = pop_next(case, "workers")?;
        ack(case, "workers", &messages, "dlq")?;
    }
    has(&driver.call(json!({"op": "replayAll", "key": "acme"}))?, &json!({"count": 1}))?;
    same(case.stored("", "acme/1")?, [1, 1])?;
    same(case.letters()?.len(), 2)?;
    has(&driver.call(json!({"op": "letters", "key": "acme2"}))?, &json!({"ids": ["m2"]}))
}

fn worker_warnings(case: &mut Case<'_>) -> Result<()> {
    // A queue whose delay was set to 0 on purpose gets no warning.
    case.configure(&json!({"preset": "none", "retryDelay": null}))?;
    case.store("p", 1, json!({"do": "fail"}))?;
    let messages = pop_next(case, "billing")?;
    ack(case, "billing", &messages, "completed")?;
    let mut driver = case.worker(json!({}))?;
    driver.event("start", 1)?;
    case.drained()?;
    driver.stop()?;
    let warnings = ["is new, and starts on messages", "retries without a delay"];
    same(warnings.map(|it| driver.log().matches(it).count()), [1, 1])
}

fn undeclared_group(case: &mut Case<'_>) -> Result<()> {
    case.configure(&json!({"declaredGroupsOnly": true}))?;
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({"group": "biling"}))?;
    let ended =
        driver.find("the refusal", |it| it["event"] == "workerError" || it["event"] == "start")?;
    has(&ended, &json!({"type": "invalid", "code": "group_not_declared"}))?;
    mentions(&ended["message"], "biling")
}

fn misspelt_group(case: &mut Case<'_>) -> Result<()> {
    case.store("p", 1, json!({}))?;
    let messages = pop_next(case, "billing")?;
    ack(case, "billing", &messages, "completed")?;
    let mut driver = case.worker(json!({"group": "biling"}))?;
    let ended =
        driver.find("the refusal", |it| it["event"] == "workerError" || it["event"] == "start")?;
    has(&ended, &json!({"type": "invalid", "code": "group_misspelt"}))?;
    mentions(&ended["message"], "\"billing\"")?;
    for options in [json!({"group": "billing-2"}), json!({"group": "biling", "namesStart": true})] {
        case.worker(options)?.event("start", 1)?;
    }
    Ok(())
}
