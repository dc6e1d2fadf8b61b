//! The length and the end of a long poll. Like `haproxy`, the relay does not pass on a close.

use anyhow::{Result, ensure};
use serde_json::json;

use super::{Case, Check, same, starts};
use crate::relay::{Action, EVERY, Gate, Relay, Seen};

const POP: &str = "/pop/queue";
const END: &str = "/polls/end";
const ABANDONED: &str = "abandoned a long poll";

pub(super) const CASES: &[(&str, Check)] = &[
    ("frozen poll", frozen_poll),
    ("ended poll", ended_poll),
    ("overtaken poll", overtaken_poll),
    ("answered poll", answered_poll),
    ("stop in a failover", stop_in_a_failover),
    ("abandoned poll", abandoned_poll),
    ("poll beside a suspect", poll_beside_a_suspect),
    ("poll of an old cluster", poll_of_an_old_cluster),
];

fn wait_ms(poll: &Seen) -> Option<u64> {
    poll.path.split('&').find_map(|it| it.strip_prefix("timeout=")?.parse().ok())
}

/// The first end is lost, as with a leader that fails.
fn ended_poll(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(END, 1..=1, Action::Respond(204, json!("")));
    let mut driver = case.worker(json!({"leaseSeconds": 60, "timeoutMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 2)?[1]), 18_000)?;
    driver.stop()?;
    ensure!(case.relay.seen(END).len() > 1, "the end was not repeated");
    case.store("p", 1, json!({}))?;
    same(case.pop_rest()?, [[1, 1]])
}

fn overtaken_poll(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.on(POP, 2..=2, Action::Hold(gate.clone()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 2)?[1]), 20_000)?;
    case.store("p", 1, json!({}))?;
    driver.end_input();
    while !case.relay.next_answered()?.path.contains(END) {}
    gate.open();
    driver.stop()?;
    same(case.relay.seen("/release").len(), 0)?;
    same(case.pop_rest()?, [[1, 1]])
}

/// The end comes too late, so the response has a lease.
fn answered_poll(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.after(POP, 2..=2, Action::Hold(gate.clone()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 2)?[1]), 20_000)?;
    case.store("p", 1, json!({}))?;
    while wait_ms(&case.relay.next_answered()?) != Some(20_000) {}
    driver.end_input();
    case.relay.wait_for(END, 1)?;
    gate.open();
    driver.stop()?;
    same(starts(&mut driver)?, json!([]))?;
    same(case.pop_rest()?, [[1, 1]])
}

/// No end gets a response. After the third, at least 4 s into the stop, the poll takes a message.
fn stop_in_a_failover(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(END, EVERY, Action::Hold(Gate::default()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 2)?[1]), 20_000)?;
    driver.end_input();
    case.relay.wait_for(END, 3)?;
    case.store("p", 1, json!({}))?;
    driver.stop()?;
    ensure!(!driver.log().contains(ABANDONED), "{}", driver.log_tail());
    same(case.pop_rest()?, [[1, 1]])
}

fn abandoned_poll(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(POP, EVERY, Action::Hold(Gate::default()));
    let mut driver = case.worker(json!({"timeoutMs": 4000}))?;
    case.relay.wait_for(POP, 1)?;
    driver.stop()?;
    ensure!(driver.log().contains(ABANDONED), "no warning in {}", driver.log_tail());
    Ok(())
}

/// An ack pops a suspect while the other slot has a poll.
fn poll_beside_a_suspect(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.on(POP, 2..=2, Action::Hold(gate.clone()));
    case.relay.on("/ack/pop", 1..=1, Action::Reshape(|it| it["next"]["suspect"] = json!(true)));
    case.store("p", 1, json!({"waitFor": case.file()}))?;
    let mut driver = case.worker(json!({"concurrency": 2, "timeoutMs": 60_000}))?;
    case.relay.wait_for(POP, 2)?;
    case.store("other", 2, json!({}))?;
    case.create_file()?;
    case.relay.wait_for(END, 2)?;
    same(starts(&mut driver)?, [[1, 1]])?;
    gate.open();
    case.drained()?;
    case.store("p", 3, json!({}))?;
    driver.event("end", 3).map(drop)
}

fn poll_of_an_old_cluster(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(POP, EVERY, Action::Respond(204, json!("")));
    let mut driver = case.worker(json!({}))?;
    let expected = if case.library.name.contains("python") { 20_000 } else { 1000 };
    same(wait_ms(&case.relay.wait_for(POP, 2)?[1]), expected)?;
    driver.stop()?;
    same(case.relay.seen(END).len(), 0)
}

/// The poll's 9 s are not added to the timeout of 10 s.
fn frozen_poll(case: &mut Case<'_>) -> Result<()> {
    let other = Relay::start(case.address)?;
    case.relay.on(POP, 2..=2, Action::Hold(Gate::default()));
    let urls = [case.relay.url(), other.url()];
    let _driver = case.worker(json!({"urls": urls, "timeoutMs": 10_000}))?;
    let poll = &case.relay.wait_for(POP, 2)?[1];
    same(wait_ms(poll), 9000)?;
    let waited = other.wait_for(POP, 1)?[0].at - poll.at;
    ensure!(waited.as_secs() < 18, "the worker left after {waited:?}");
    Ok(())
}
