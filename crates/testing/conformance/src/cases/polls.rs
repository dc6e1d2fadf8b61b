//! The length and the end of a long poll. Like `haproxy`, the relay does not pass on a close.

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::json;

use super::lost_pops::RELEASE;
use super::{Case, Check, same, starts};
use crate::relay::{Action, EVERY, Gate, Relay, Seen};

pub(super) const POP: &str = "/pop/queue";
const END: &str = "/polls/end";
const ABANDONED: &str = "abandoned a long poll";

pub(super) const CASES: &[(&str, Check)] = &[
    ("short poll", short_poll),
    ("slow response", slow_response),
    ("stop with a lost poll", stop_with_a_lost_poll),
    ("ended poll", ended_poll),
    ("overtaken poll", overtaken_poll),
    ("answered poll", answered_poll),
    ("stop in a failover", stop_in_a_failover),
    ("abandoned poll", abandoned_poll),
    ("poll beside a suspect", poll_beside_a_suspect),
];

fn wait_ms(poll: &Seen) -> Option<u64> {
    poll.path.split('&').find_map(|it| it.strip_prefix("timeout=")?.parse().ok())
}

/// The first end is lost, as with a leader that fails.
fn ended_poll(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(END, 1..=1, Action::Respond(204, json!("")));
    let mut driver =
        case.worker(json!({"leaseSeconds": 60, "timeoutMs": 60_000, "pollMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 18_000)?;
    driver.stop()?;
    ensure!(case.relay.seen(END).len() > 1, "the end was not repeated");
    case.store("p", 1, json!({}))?;
    same(case.pop_rest()?, [[1, 1]])
}

fn overtaken_poll(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.on(POP, 1..=1, Action::Hold(gate.clone()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000, "pollMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 20_000)?;
    case.store("p", 1, json!({}))?;
    driver.end_input();
    while !case.relay.next_answered()?.path.contains(END) {}
    gate.open();
    driver.stop()?;
    same(case.relay.seen("/lease/").len(), 0)?;
    same(case.pop_rest()?, [[1, 1]])
}

/// The end comes too late, so the response has a lease.
fn answered_poll(case: &mut Case<'_>) -> Result<()> {
    let gate = Gate::default();
    case.relay.after(POP, 1..=1, Action::Hold(gate.clone()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000, "pollMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 20_000)?;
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
    case.relay.on(RELEASE, EVERY, Action::Hold(Gate::default()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000, "pollMs": 60_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 20_000)?;
    driver.end_input();
    case.relay.wait_for(END, 3)?;
    case.store("p", 1, json!({}))?;
    driver.stop()?;
    ensure!(!driver.log().contains(ABANDONED), "{}", driver.log_tail());
    same(case.pop_rest()?, [[1, 1]])
}

/// The broker freezes under a poll of the default length. The attempt would outlast the case.
fn abandoned_poll(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(POP, 1..=1, Action::Hold(Gate::default()));
    let mut driver = case.worker(json!({"timeoutMs": 600_000}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 3000)?;
    case.relay.set_silent(true);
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
    let mut driver =
        case.worker(json!({"concurrency": 2, "timeoutMs": 60_000, "pollMs": 60_000}))?;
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

/// A proxy's read timeout is often 5 s.
fn short_poll(case: &mut Case<'_>) -> Result<()> {
    let mut driver = case.worker(json!({"leaseSeconds": 30}))?;
    same(wait_ms(&case.relay.wait_for(POP, 1)?[0]), 3000)?;
    driver.stop()
}

/// The response comes 3 s after the end of its poll, from a leader that is still healthy.
fn slow_response(case: &mut Case<'_>) -> Result<()> {
    let (gate, other) = (Gate::default(), Relay::start(case.address)?);
    other.on("/health", EVERY, Action::Reshape(|it| it["raft"]["role"] = json!("follower")));
    other.set_silent(true);
    case.relay.after(POP, 1..=1, Action::Hold(gate.clone()));
    let urls = [case.relay.url(), other.url()];
    let mut driver = case.worker(json!({"urls": urls, "timeoutMs": 10_000}))?;
    let poll = &case.relay.wait_for(POP, 1)?[0];
    other.set_silent(false);
    case.store("p", 1, json!({}))?;
    let late_ms = u128::from(wait_ms(poll).unwrap_or_default() + 3000);
    until("the response to be late", || Ok(poll.at.elapsed().as_millis() >= late_ms))?;
    gate.open();
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1]])?;
    same(other.seen(POP).len(), 0)
}

/// The poll has taken a message, and its response never arrives.
fn stop_with_a_lost_poll(case: &mut Case<'_>) -> Result<()> {
    case.relay.after(POP, 1..=1, Action::Hold(Gate::default()));
    let mut driver = case.worker(json!({"timeoutMs": 60_000, "pollMs": 60_000}))?;
    case.relay.wait_for(POP, 1)?;
    case.store("p", 1, json!({}))?;
    while wait_ms(&case.relay.next_answered()?) != Some(20_000) {}
    driver.stop()?;
    ensure!(!driver.log().contains(ABANDONED), "{}", driver.log_tail());
    same(case.pop_rest()?, [[1, 1]])
}
