//! Rules P1 to P10: the buffer of pushes.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::lookups::mentions;
use super::requests::push;
use super::{Case, Check, has, same, table, with};
use crate::driver::Driver;
use crate::relay::{Action, Gate};

pub(super) const CASES: &[(&str, Check)] = &[
    ("shared pushes", shared_pushes),
    ("full buffer", full_buffer),
    ("refused push", refused_push),
    ("deadline", deadline),
    ("close", close),
    ("close with unread failures", close_with_unread_failures),
    ("close with read failures", close_with_read_failures),
    ("withdrawn push", withdrawn_push),
    ("spread", spread),
    ("timer keys", timer_keys),
    ("cap", cap),
];

/// Makes a push to `p` wait in the relay. Returns its number.
fn held_push(case: &Case<'_>, driver: &mut Driver) -> Result<(u64, Gate)> {
    let gate = case.relay.hold("/push");
    let n = driver.ask(push("p"))?;
    case.relay.wait_for("/push", 1).map(|_| (n, gate))
}

/// Starts pushes, and waits until the buffer has them.
pub(super) fn buffered(
    driver: &mut Driver,
    commands: impl IntoIterator<Item = Value>,
) -> Result<Vec<u64>> {
    let numbers = commands.into_iter().map(|it| driver.ask(it)).collect::<Result<_>>()?;
    driver.call(json!({"op": "ping"})).map(|_| numbers)
}

pub(super) fn answers(driver: &mut Driver, numbers: &[u64], field: &str) -> Result<Vec<Value>> {
    numbers.iter().map(|n| Ok(driver.answer(*n)?[field].clone())).collect()
}

fn sizes(case: &Case<'_>) -> Vec<usize> {
    case.relay
        .seen("/push")
        .iter()
        .map(|it| it.body["items"].as_array().map_or(0, Vec::len))
        .collect()
}

fn shared_pushes(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let behind = buffered(&mut driver, vec![push("p"); 20])?;
    // Another partition passes them in a second request.
    has(&driver.call(push("other"))?, &json!({"offset": 0}))?;
    same(sizes(case), [1, 1])?;
    gate.open();
    same(answers(&mut driver, &behind, "offset")?, (1..=20).collect::<Vec<_>>())?;
    same(sizes(case), [1, 1, 20])?;
    same(case.stored("", "p")?, [vec![first], behind].concat())
}

fn full_buffer(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({"bufferSize": 3}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let behind = (0..10).map(|_| driver.ask(push("p"))).collect::<Result<Vec<_>>>()?;
    gate.open();
    same(answers(&mut driver, &behind, "offset")?, (1..=10).collect::<Vec<_>>())?;
    ensure!(sizes(case).iter().all(|size| *size <= 3), "the requests had {:?}", sizes(case));
    same(case.stored("", "p")?, [vec![first], behind].concat())
}

/// One message is refused with its whole request, and another with its partition's items.
fn refused_push(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let long_id = with(push("p"), json!({"id": "x".repeat(70_000)}));
    let long_name = push(&"x".repeat(2000));
    let behind = buffered(&mut driver, [push("p"), long_id, push("p"), long_name, push("p")])?;
    gate.open();
    same(answers(&mut driver, &behind, "type")?, json!([null, "invalid", null, "invalid", null]))?;
    same(case.stored("", "p")?, [first, behind[0], behind[2], behind[4]])
}

fn deadline(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({"deadlineMs": 10_000}))?;
    case.relay.set_silent(true);
    let (first, _gate) = held_push(case, &mut driver)?;
    let behind = driver.ask(push("p"))?;
    let failed = driver.answer(first)?;
    let id = case.relay.seen("/push")[0].body["items"][0]["transactionId"].clone();
    has(&failed, &json!({"type": "unavailable", "uncertain": true, "id": id}))?;
    has(&driver.answer(behind)?, &json!({"type": "unavailable", "uncertain": false}))?;
    ensure!(sizes(case).iter().all(|size| *size == 1), "the second push was sent");
    Ok(())
}

fn close(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let behind = buffered(&mut driver, vec![push("p"); 3])?;
    driver.end_input();
    driver.wait_for("closing")?;
    gate.open();
    driver.stop()?;
    same(case.stored("", "p")?, [vec![first], behind].concat())
}

fn close_with_unread_failures(case: &mut Case<'_>) -> Result<()> {
    case.limit_backlog("", 10)?;
    let mut driver = case.producer(json!({}))?;
    buffered(&mut driver, vec![with(push("p"), json!({"unread": true})); 100])?;
    driver.stop()?;
    same(case.stored("", "p")?.len(), 10)?;
    let reports: Vec<_> = driver.of("unread").collect();
    let first = reports.first().context("no failure was reported")?;
    has(first, &json!({"type": "full", "code": "backlog_full"}))?;
    // Node.js reports each one, as an unhandled rejection.
    if reports.len() > 1 {
        return same(reports.len(), 90);
    }
    mentions(&first["message"], "90 of the")
}

fn close_with_read_failures(case: &mut Case<'_>) -> Result<()> {
    case.limit_backlog("", 1)?;
    let mut driver = case.producer(json!({}))?;
    driver.call(push("p"))?;
    for alone in [false, true] {
        has(&driver.call(with(push("p"), json!({"alone": alone})))?, &json!({"type": "full"}))?;
    }
    driver.stop()?;
    same(driver.of("unread").count(), 0)
}

fn withdrawn_push(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let withdrawn = driver.call(with(push("p"), json!({"withdrawMs": 50})))?;
    has(&withdrawn, &json!({"type": "withdrawn"}))?;
    let last = driver.ask(push("p"))?;
    gate.open();
    driver.answer(last)?;
    same(case.stored("", "p")?, [first, last])
}

fn spread(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.producer(json!({}))?;
    for (at, row) in table("spread")?.iter().enumerate() {
        driver.call(json!({"op": "push", "spread": true, "id": row["id"]}))?;
        let expected = json!({"transactionId": row["id"], "partition": row["partition"]});
        has(&case.relay.wait_for("/push", at + 1)?[at].body["items"][0], &expected)?;
    }
    let both = driver.call(with(push("p"), json!({"spread": true})))?;
    has(&both, &json!({"type": "invalid"}))
}

fn timer_keys(case: &mut Case<'_>) -> Result<()> {
    let (mut driver, rows) = (case.producer(json!({}))?, table("timer-keys")?);
    for row in rows.iter().chain(&rows) {
        let mut command = with(row.clone(), json!({"op": "later"}));
        let key = command.as_object_mut().and_then(|it| it.remove("key"));
        has(&driver.call(command)?, &json!({"key": key}))?;
    }
    for _ in 0..2 {
        let done = driver.call(json!({"op": "later", "partition": "p"}))?;
        let name = done["key"].as_str().and_then(|key| key.strip_prefix("p/"));
        ensure!(name.is_some_and(|name| !name.contains('/')), "{done}");
    }
    let timers = case.broker.get(&format!("/api/v1/timers/{}", case.queue))?.json();
    same(timers["rows"].as_array().map(Vec::len), rows.len() + 2)
}

fn cap(case: &mut Case<'_>) -> Result<()> {
    case.limit_backlog("", 3)?;
    let mut driver = case.producer(json!({}))?;
    let (first, gate) = held_push(case, &mut driver)?;
    let behind = buffered(&mut driver, vec![push("p"); 5])?;
    gate.open();
    same(answers(&mut driver, &behind, "type")?, json!([null, null, "full", "full", "full"]))?;
    has(&driver.answer(behind[4])?, &json!({"code": "backlog_full", "uncertain": false}))?;
    same(sizes(case), [1, 5, 2])?;
    same(case.stored("", "p")?, [first, behind[0], behind[1]])?;
    // A proxy can drop the header that asks for errors by item.
    let whole = json!({"error": "full", "code": "backlog_full", "results": []});
    case.relay.on("/push", 1..=1, Action::Respond(429, whole));
    has(&driver.call(push("other"))?, &json!({"type": "full", "uncertain": true}))
}
