//! Rule R11: the cluster is healthy, but the client cannot reach one node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use queen_testkit::proxy::Proxy;
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::{HEALTH, arrives, as_follower, connected, is_still_early, moves_on, pair};
use crate::cases::polls::POP;
use crate::cases::requests::push;
use crate::cases::{Case, has, same, with};
use crate::driver::{Driver, is};
use crate::relay::{Action, EVERY, Gate, Relay};

/// Far more than the buffers of a loopback connection hold.
const UPLOAD_BYTES: u64 = 12_000_000;

pub(super) fn leader(case: &mut Case<'_>) -> Result<()> {
    moves_on(case, as_follower)?;
    let waited = case.relay.seen("/push")[1].at.elapsed();
    ensure!(waited >= Duration::from_secs(3), "the leader was left after {waited:?}");
    Ok(())
}

/// An idle worker, whose first job has shown that its node leads.
pub(super) fn poll(case: &mut Case<'_>) -> Result<()> {
    let (other, options) = pair(case, as_follower)?;
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(with(options, json!({"pollMs": 1000})))?;
    case.drained()?;
    case.relay.wait_for(POP, 2)?;
    other.set_silent(false);
    case.relay.set_silent(true);
    arrives(&other, POP)?;
    case.store("p", 2, json!({}))?;
    has(&driver.event("start", 2)?, &json!({"attempt": 1}))
}

/// Pushes once. On a busy machine, a short deadline can expire at a healthy node too.
fn succeeds(driver: &mut Driver) -> Result<bool> {
    Ok(is(&driver.call(push("p"))?, "event", "done"))
}

/// Starts a client with this deadline, and then makes its leader unreachable.
fn cut_off(case: &mut Case<'_>, deadline_ms: u64) -> Result<(Relay, Driver)> {
    let (other, options) = pair(case, as_follower)?;
    let mut driver = case.producer(with(options, json!({"deadlineMs": deadline_ms})))?;
    until("the first push", || succeeds(&mut driver))?;
    other.set_silent(false);
    case.relay.set_silent(true);
    Ok((other, driver))
}

/// Pushes until a call succeeds without an attempt at the leader.
fn push_until_moved(case: &Case<'_>, other: &Relay, driver: &mut Driver) -> Result<()> {
    until("the move", || {
        is_still_early(other)?;
        let before = case.relay.seen("/push").len();
        Ok(succeeds(driver)? && case.relay.seen("/push").len() == before)
    })
}

/// The attempt at the leader is cut short, and the probes go on without another call.
pub(super) fn short_deadlines(case: &mut Case<'_>) -> Result<()> {
    let (other, mut driver) = cut_off(case, 1000)?;
    let before = other.seen(HEALTH).len();
    driver.call(push("p"))?;
    other.wait_for(HEALTH, before + 3)?;
    push_until_moved(case, &other, &mut driver)
}

/// An attempt that is cut short at the new node is repeated there, and not at the old one.
pub(super) fn no_detour(case: &mut Case<'_>) -> Result<()> {
    let (other, mut driver) = cut_off(case, 3000)?;
    push_until_moved(case, &other, &mut driver)?;
    let before = case.relay.seen("/push").len();
    other.hold("/push");
    driver.call(push("p"))?;
    same(case.relay.seen("/push").len(), before)
}

/// Moves a client to `other` with its second push. The leader is then reachable again.
fn moved(case: &mut Case<'_>, other: &Relay, options: Value) -> Result<Driver> {
    let mut driver = connected(case, options)?;
    other.set_silent(false);
    case.relay.set_silent(true);
    let lost = driver.ask(push("p"))?;
    arrives(other, "/push")?;
    has(&driver.answer(lost)?, &json!({"offset": 1}))?;
    case.relay.set_silent(false);
    Ok(driver)
}

/// Neither the search for the leader, nor a probe, nor one failure leads back to the leader.
pub(super) fn no_return(case: &mut Case<'_>) -> Result<()> {
    let ((other, options), (third, _)) = (pair(case, as_follower)?, pair(case, as_follower)?);
    // The leader's URL follows that of `other`.
    let urls = json!({"urls": [case.relay.url(), third.url(), other.url()]});
    let mut driver = moved(case, &other, with(options, urls))?;
    let moved_at = other.seen("/push")[0].at;
    third.set_silent(false);

    let (gate, before) = (other.hold("/push"), other.seen(HEALTH).len());
    other.on("/push", EVERY, Action::AddHeader("queen-forwarded", "true"));
    let overdue = driver.ask(push("p"))?;
    other.wait_for(HEALTH, before + 2)?;
    gate.open();
    driver.answer(overdue)?;

    // A search reads the third node after the leader, unless it has ended there.
    let before = third.seen(HEALTH).len();
    let has_returned = || case.relay.seen("/push").len() > 2;
    until("a search for the leader", || {
        Ok(succeeds(&mut driver)? && (third.seen(HEALTH).len() > before || has_returned()))
    })?;

    other.point_to(None);
    ensure!(succeeds(&mut driver)?, "the push has not reached the third node");
    let returned_after = case.relay.seen("/push").get(2).map(|it| it.at - moved_at);
    let is_early = returned_after.is_some_and(|it| it < Duration::from_secs(25));
    ensure!(!is_early, "the client returned after {returned_after:?}");
    Ok(())
}

fn returns(case: &mut Case<'_>, fail: fn(&Relay)) -> Result<()> {
    let (other, options) = pair(case, as_follower)?;
    let mut driver = moved(case, &other, options)?;
    let failed_at = Instant::now();
    fail(&other);
    has(&driver.call(push("p"))?, &json!({"offset": 2}))?;
    let waited = case.relay.seen("/push")[2].at - failed_at;
    ensure!(waited < Duration::from_secs(20), "the client returned after {waited:?}");
    Ok(())
}

pub(super) fn return_from_failed(case: &mut Case<'_>) -> Result<()> {
    returns(case, |other| other.point_to(None))
}

pub(super) fn return_from_silent(case: &mut Case<'_>) -> Result<()> {
    returns(case, |other| other.set_silent(true))
}

/// As [`pair`], with the first node behind a slow link.
fn pair_behind(case: &Case<'_>, link: &mut Proxy) -> Result<(Relay, Value)> {
    let (other, options) = pair(case, as_follower)?;
    let address = link.listen(case.relay.url().trim_start_matches("http://").parse()?)?;
    let urls = json!({"urls": [format!("http://{address}"), other.url()]});
    Ok((other, with(options, urls)))
}

/// A follower that responds in 0.7 s keeps an overdue push. One late probe is enough to leave a
/// follower, so a busy machine gets several tries.
pub(super) fn distant_node(case: &mut Case<'_>) -> Result<()> {
    let health = json!({"raft": {"role": "follower", "leader": true, "term": 1}});
    case.relay.on(HEALTH, EVERY, Action::Respond(200, health));
    let mut link = Proxy::slow(Duration::from_millis(700), Duration::ZERO, None);
    for _ in 0..5 {
        let ((other, options), gate) = (pair_behind(case, &mut link)?, case.relay.hold("/push"));
        other.set_silent(false);
        let mut driver = case.producer(options)?;
        let overdue = driver.ask(push("p"))?;
        let has_moved = || !other.seen("/push").is_empty();
        until("five probes", || Ok(other.seen(HEALTH).len() >= 5 || has_moved()))?;
        gate.open();
        has(&driver.answer(overdue)?, &json!({"event": "done"}))?;
        if !has_moved() {
            return Ok(());
        }
    }
    bail!("the client left the node in each of five tries")
}

/// Starts a large push. The relays respond themselves, since they cannot pass on `100 Continue`.
fn upload(case: &Case<'_>, other: &Relay, driver: &mut Driver) -> Result<u64> {
    let stored = json!([{"index": 0, "message_id": "m", "transaction_id": "large",
        "queueName": case.queue, "status": "queued", "offset": 1}]);
    for relay in [&case.relay, other] {
        relay.on("/push", EVERY, Action::Respond(201, stored.clone()));
    }
    driver.ask(with(push("p"), json!({"id": "large", "padBytes": UPLOAD_BYTES})))
}

/// The upload takes 8 s, and no probe gets through before its end.
pub(super) fn long_upload(case: &mut Case<'_>) -> Result<()> {
    let mut link = Proxy::slow(Duration::ZERO, Duration::ZERO, Some(12.0));
    let ((other, options), probes) = (pair_behind(case, &mut link)?, Gate::default());
    let mut driver = connected(case, options)?;
    other.set_silent(false);
    case.relay.on(HEALTH, EVERY, Action::Hold(probes.clone()));
    let long = upload(case, &other, &mut driver)?;
    let has_moved = || !other.seen("/push").is_empty();
    until("the end of the upload", || Ok(link.inbound_bytes() >= UPLOAD_BYTES || has_moved()))?;
    probes.open();
    has(&driver.answer(long)?, &json!({"offset": 1}))?;
    ensure!(!has_moved(), "the client left the node during the upload");
    Ok(())
}

/// The link takes 13 s for the first 16 KiB of the upload, so the rest stays in the buffers.
pub(super) fn stalled_upload(case: &mut Case<'_>) -> Result<()> {
    let mut link = Proxy::slow(Duration::ZERO, Duration::ZERO, Some(0.01));
    let (other, options) = pair_behind(case, &mut link)?;
    let mut driver = connected(case, options)?;
    other.set_silent(false);
    let stalled = upload(case, &other, &mut driver)?;
    arrives(&other, "/push")?;
    has(&driver.answer(stalled)?, &json!({"offset": 1}))
}
