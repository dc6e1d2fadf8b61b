//! Rules R10 and R11: when a client leaves a node that does not respond.
//!
//! Two relays to one node play a cluster. Attempts outlast a case, so only a probe moves a client.

mod unreachable;

use anyhow::{Result, ensure};
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::polls::POP;
use super::requests::push;
use super::{Case, Check, has, same, starts, with};
use crate::driver::Driver;
use crate::relay::{Action, EVERY, Gate, Relay};

pub(super) const CASES: &[(&str, Check)] = &[
    ("frozen leader", frozen_leader),
    ("frozen poll", frozen_poll),
    ("frozen follower", frozen_follower),
    ("slow leader", slow_leader),
    ("leader of a standby", leader_of_a_standby),
    ("single URL", single_url),
    ("impatient caller", impatient_caller),
    ("unreachable leader", unreachable::leader),
    ("unreachable poll", unreachable::poll),
    ("unreachable with short deadlines", unreachable::short_deadlines),
    ("no return", unreachable::no_return),
    ("no return in a detour", unreachable::no_detour),
    ("return from a failed node", unreachable::return_from_failed),
    ("return from a silent node", unreachable::return_from_silent),
    ("follower without a leader", follower_without_a_leader),
    ("distant node", unreachable::distant_node),
    ("long upload", unreachable::long_upload),
    ("stalled upload", unreachable::stalled_upload),
];

const HEALTH: &str = "/health";

fn as_follower(health: &mut Value) {
    health["raft"]["role"] = json!("follower");
}

fn as_next_leader(health: &mut Value) {
    health["raft"]["term"] = json!(99);
}

/// Only its term makes a client move there: the rule for an unreachable node does not apply.
fn as_successor(health: &mut Value) {
    as_next_leader(health);
    health["raft"]["leader"] = json!(false);
}

/// Starts a second node, and returns it with the options of a client of both. It is silent at
/// first, so that a slow start does not move the client.
fn pair(case: &Case<'_>, role: fn(&mut Value)) -> Result<(Relay, Value)> {
    let other = Relay::start(case.address)?;
    other.on(HEALTH, EVERY, Action::Reshape(role));
    other.set_silent(true);
    let urls = [case.relay.url(), other.url()];
    Ok((other, json!({"urls": urls, "timeoutMs": 600_000, "deadlineMs": 1_200_000})))
}

fn connected(case: &mut Case<'_>, options: Value) -> Result<Driver> {
    let mut driver = case.producer(options)?;
    has(&driver.call(push("p"))?, &json!({"offset": 0})).map(|()| driver)
}

/// Fails once a client has had more than enough probes to move.
fn is_still_early(other: &Relay) -> Result<()> {
    ensure!(other.seen(HEALTH).len() < 20, "the client has not moved after 20 probes");
    Ok(())
}

/// Waits until a client has moved to `other`, and sent a request of this route.
fn arrives(other: &Relay, route: &str) -> Result<()> {
    until("the move", || is_still_early(other).map(|()| !other.seen(route).is_empty()))
}

/// The push in flight is repeated unchanged, before its successor.
fn moves_on(case: &mut Case<'_>, role: fn(&mut Value)) -> Result<()> {
    let (other, options) = pair(case, role)?;
    let mut driver = connected(case, options)?;
    other.set_silent(false);
    case.relay.set_silent(true);
    let first = driver.ask(push("p"))?;
    let lost = &case.relay.wait_for("/push", 2)?[1];
    let second = driver.ask(push("p"))?;
    arrives(&other, "/push")?;
    has(&driver.answer(first)?, &json!({"offset": 1}))?;
    has(&driver.answer(second)?, &json!({"offset": 2}))?;
    same(&other.seen("/push")[0].body, &lost.body)
}

fn frozen_leader(case: &mut Case<'_>) -> Result<()> {
    moves_on(case, as_successor)
}

fn frozen_follower(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/push", EVERY, Action::AddHeader("queen-forwarded", "true"));
    case.relay.on(HEALTH, EVERY, Action::Reshape(as_follower));
    moves_on(case, as_follower)
}

/// The old leader has leased a message to the poll.
fn frozen_poll(case: &mut Case<'_>) -> Result<()> {
    let (other, options) = pair(case, as_next_leader)?;
    case.relay.after(POP, 1..=1, Action::Hold(Gate::default()));
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(options)?;
    while !case.relay.next_answered()?.path.contains(POP) {}
    other.set_silent(false);
    case.relay.set_silent(true);
    case.drained()?;
    same(starts(&mut driver)?, [[1, 1]])
}

/// Two requests stay at a leader that holds the route `held`, through five probes that they share.
fn stays(case: &mut Case<'_>, held: &'static str, role: fn(&mut Value)) -> Result<()> {
    let ((other, options), gate) = (pair(case, role)?, Gate::default());
    let mut driver = connected(case, options)?;
    other.set_silent(false);
    case.relay.on(held, EVERY, Action::Hold(gate.clone()));
    let (began, before) = (std::time::Instant::now(), other.seen(HEALTH).len());
    let first = driver.ask(push("p"))?;
    case.relay.wait_for("/push", 2)?;
    let second = driver.ask(push("q"))?;
    other.wait_for(HEALTH, before + 5)?;
    ensure!(began.elapsed().as_millis() >= 3000, "five probes took {:?}", began.elapsed());
    gate.open();
    has(&driver.answer(first)?, &json!({"offset": 1}))?;
    has(&driver.answer(second)?, &json!({"offset": 0}))?;
    same([case.relay.seen("/push").len(), other.seen("/push").len()], [3, 0])
}

fn slow_leader(case: &mut Case<'_>) -> Result<()> {
    stays(case, "/push", as_follower)
}

fn follower_without_a_leader(case: &mut Case<'_>) -> Result<()> {
    stays(case, "/", |health| {
        as_follower(health);
        health["raft"]["leader"] = json!(false);
    })
}

fn leader_of_a_standby(case: &mut Case<'_>) -> Result<()> {
    stays(case, "/", |health| {
        as_next_leader(health);
        health["raft"]["link"] = json!({"role": "standby"});
    })
}

fn single_url(case: &mut Case<'_>) -> Result<()> {
    case.relay.hold("/push");
    connected(case, json!({"timeoutMs": 3000}))?;
    same(case.relay.seen(HEALTH).len(), 0)
}

/// A call's deadline expires at a healthy node, and the next URL hangs.
fn impatient_caller(case: &mut Case<'_>) -> Result<()> {
    let (other, options) = pair(case, as_follower)?;
    let mut driver = case.producer(with(options, json!({"deadlineMs": 600})))?;
    case.relay.hold("/push");
    until("a push after the one that hangs", || {
        driver.call(push("p")).map(|_| case.relay.seen("/push").len() > 1)
    })?;
    same(other.seen("/push").len(), 0)
}
