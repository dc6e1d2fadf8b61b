//! Rules R1 to R9: failover, errors, tokens and repetitions.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::tls::KeyPair;
use queen_testkit::wait::until;
use serde_json::{Value, json};

use super::lookups::mentions;
use super::{Case, Check, has, same, table, with};
use crate::relay::{Action, EVERY, Relay};

const HEALTH: &str = "/health";

pub(super) const CASES: &[(&str, Check)] = &[
    ("errors", errors),
    ("next URL", next_url),
    ("throttle", throttle),
    ("silent URL", silent_url),
    ("rejected token", rejected_token),
    ("warnings", warnings),
    ("lost responses", lost_responses),
    ("old node", old_node),
    ("old node after a failover", old_node_after_a_failover),
    ("worker on an old node", worker_on_an_old_node),
    ("remembered version", remembered_version),
    ("hidden version", hidden_version),
    ("short deadline", short_deadline),
    ("slow node", slow_node),
    ("oversized push", oversized_push),
];

pub(super) fn push(partition: &str) -> Value {
    json!({"op": "push", "partition": partition})
}

/// Each response of the table is given to a push until that fails, or once if it is transient.
fn errors(case: &mut Case<'_>) -> Result<()> {
    let (mut driver, mut stored) = (case.producer(json!({}))?, 0);
    for row in table("errors")? {
        let status = row["status"].as_u64().context("no status")?.try_into()?;
        let is_transient = row["type"] == "transient";
        let numbers = if is_transient { 1..=1 } else { EVERY };
        case.relay.on("/push", numbers, Action::Respond(status, row["body"].clone()));
        let expected = if is_transient {
            json!({"event": "done", "offset": stored})
        } else {
            json!({"event": "failed", "type": row["type"], "code": row["code"], "uncertain": false})
        };
        has(&driver.call(push("p"))?, &expected).with_context(|| row.to_string())?;
        stored += u64::from(is_transient);
        case.relay.clear_script();
    }
    for seen in case.relay.seen("/") {
        ensure!(seen.path != "/redirected", "a redirect was followed");
        ensure!(seen.headers.contains("accept-encoding: identity"), "{}", seen.headers);
    }
    driver.stop()
}

fn next_url(case: &mut Case<'_>) -> Result<()> {
    let second = Relay::start(case.address)?;
    case.relay.on("/", EVERY, Action::Respond(404, json!("<h1>Not Found</h1>")));
    let mut driver = case.producer(json!({"urls": [case.relay.url(), second.url()]}))?;
    for offset in 0..3 {
        has(&driver.call(push("p"))?, &json!({"offset": offset}))?;
    }
    same([case.relay.seen("/push").len(), second.seen("/push").len()], [1, 3])
}

fn throttle(case: &mut Case<'_>) -> Result<()> {
    let second = Relay::start(case.address)?;
    case.relay.on("/push", 1..=1, Action::Throttle);
    let mut driver = case.producer(json!({"urls": [case.relay.url(), second.url()]}))?;
    has(&driver.call(push("p"))?, &json!({"offset": 0}))?;
    let seen = case.relay.seen("/push");
    same([seen.len(), second.seen("/push").len()], [2, 0])?;
    ensure!(seen[1].at - seen[0].at >= Duration::from_secs(1), "Retry-After was not obeyed");
    Ok(())
}

fn silent_url(case: &mut Case<'_>) -> Result<()> {
    case.relay.set_silent(true);
    let urls = [case.relay.url(), format!("http://{}", case.address)];
    let mut driver =
        case.producer(json!({"urls": urls, "timeoutMs": 60_000, "deadlineMs": 16_000}))?;
    has(&driver.call(push("p"))?, &json!({"offset": 0}))?;
    driver.stop()
}

fn rejected_token(case: &mut Case<'_>) -> Result<()> {
    let refusal = || Action::Respond(401, json!({"error": "expired", "code": "unauthorized"}));
    fs::write(case.file(), "first")?;
    let mut driver = case.producer(json!({"tokenFile": case.file()}))?;
    driver.call(push("p"))?;
    fs::write(case.file(), "second")?;
    driver.call(push("p"))?;
    case.relay.on("/push", 1..=1, refusal());
    has(&driver.call(push("p"))?, &json!({"offset": 2}))?;
    let seen = case.relay.seen("/push");
    let has_second = seen.iter().map(|it| it.headers.contains("authorization: bearer second"));
    same(has_second.collect::<Vec<_>>(), [false, false, false, true])?;
    case.relay.on("/push", EVERY, refusal());
    has(&driver.call(push("p"))?, &json!({"type": "unauthorized"}))?;
    same(case.relay.seen("/push").len(), 6)
}

fn warnings(case: &mut Case<'_>) -> Result<()> {
    case.relay.on("/push", 1..=3, Action::AddHeader("queen-warning", "first of two"));
    case.relay.on("/push", 4..=4, Action::AddHeader("queen-warning", "second of two"));
    let mut driver = case.producer(json!({}))?;
    (0..4).try_for_each(|_| driver.call(push("p")).map(drop))?;
    driver.stop()?;
    same(["first of two", "second of two"].map(|it| driver.log().matches(it).count()), [1, 1])
}

fn lost_responses(case: &mut Case<'_>) -> Result<()> {
    let routes = ["/push", "/transaction", "/locks"];
    for route in routes {
        case.relay.on(route, 1..=1, Action::Drop);
        case.relay.on(route, 2..=2, Action::BadGateway);
    }
    let mut driver = case.producer(json!({}))?;
    has(&driver.call(push("p"))?, &json!({"offset": 0, "duplicate": false}))?;
    has(&driver.call(json!({"op": "incr", "key": case.key("k")}))?, &json!({"event": "done"}))?;
    has(&driver.call(json!({"op": "lock", "ttlSeconds": 600}))?, &json!({"event": "done"}))?;
    for seen in routes.map(|route| case.relay.seen(route)) {
        same(seen.iter().map(|it| it.body == seen[0].body).collect::<Vec<_>>(), [true; 3])?;
    }
    let own = json!({"op": "push", "partition": "p", "id": "own"});
    has(&driver.call(own.clone())?, &json!({"offset": 1, "duplicate": false}))?;
    has(&driver.call(own)?, &json!({"offset": 1, "duplicate": true}))?;
    same(case.value("k")?, 1)
}

/// Makes the relay look like a node of 0.8.0, whose `/health` has this status.
fn make_old(relay: &Relay, status: u16) {
    let health = json!({"version": "0.8.0", "raft": {"kinds": 14}});
    relay.on(HEALTH, EVERY, Action::Respond(status, health));
}

fn is_too_old(refused: &Value) -> Result<()> {
    mentions(&refused["message"], "upgrade the broker to 0.9.0 or later")?;
    has(refused, &json!({"type": "invalid", "code": "cluster_version", "uncertain": false}))
}

fn old_node(case: &mut Case<'_>) -> Result<()> {
    for status in [200, 503] {
        case.relay.clear_script();
        make_old(&case.relay, status);
        let mut driver = case.producer(json!({"middleware": true}))?;
        for op in ["incr", "pauseKey", "resumeKey", "purgeKey"] {
            is_too_old(&driver.call(json!({"op": op, "key": case.key("k")}))?)?;
        }
        // The middleware adds a header.
        is_too_old(&driver.call(push("p"))?)?;
    }
    same(case.relay.seen("/api").len(), 0)
}

fn old_node_after_a_failover(case: &mut Case<'_>) -> Result<()> {
    let old = Relay::start(case.address)?;
    make_old(&old, 200);
    let mut driver = case.producer(json!({"urls": [case.relay.url(), old.url()]}))?;
    let incr = json!({"op": "incr", "key": case.key("k")});
    driver.call(incr.clone())?;
    case.relay.on("/", EVERY, Action::Respond(503, json!({"error": "down"})));
    has(&driver.call(incr)?, &json!({"type": "invalid", "code": "cluster_version"}))?;
    same(old.seen("/api").len(), 0)
}

fn worker_on_an_old_node(case: &mut Case<'_>) -> Result<()> {
    make_old(&case.relay, 200);
    case.store("p", 1, json!({}))?;
    let mut driver = case.worker(json!({}))?;
    is_too_old(&driver.wait_for("workerError")?)?;
    same(case.relay.seen("/api").len(), 0)
}

/// A 503 shows the version too. A push without headers needs none.
fn remembered_version(case: &mut Case<'_>) -> Result<()> {
    case.relay.on(HEALTH, EVERY, Action::Respond(503, json!({"raft": {"kinds": 15}})));
    let mut driver = case.producer(json!({}))?;
    has(&driver.call(push("p"))?, &json!({"offset": 0}))?;
    same(case.relay.seen(HEALTH).len(), 0)?;
    for _ in 0..3 {
        driver.call(json!({"op": "incr", "key": case.key("k")}))?;
    }
    same(case.value("k")?, 3)?;
    same(case.relay.seen(HEALTH).len(), 1)
}

/// A proxy does not pass `/health`. Only a call with which an old node would do harm fails.
fn hidden_version(case: &mut Case<'_>) -> Result<()> {
    let page = |status| Action::Respond(status, json!("<h1>No</h1>"));
    for (partition, action) in [("a", page(404)), ("b", page(503)), ("c", Action::Drop)] {
        case.relay.clear_script();
        case.relay.on(HEALTH, EVERY, action);
        let mut driver = case.producer(json!({"deadlineMs": 3000, "middleware": true}))?;
        has(&driver.call(push(partition))?, &json!({"offset": 0}))?;
        let checks = case.relay.seen(HEALTH).len();
        has(&driver.call(push(partition))?, &json!({"offset": 1}))?;
        same(case.relay.seen(HEALTH).len(), checks)?;
        let refused = driver.call(json!({"op": "pauseKey", "key": "k"}))?;
        has(&refused, &json!({"type": "unavailable", "uncertain": false}))?;
    }
    same(case.relay.seen("/pause").len(), 0)
}

/// Pushes while the first of six URLs is silent. Returns the time until another gets a request.
fn time_to_move_on(case: &mut Case<'_>, deadline_ms: u64) -> Result<Duration> {
    let other = Relay::start(case.address)?;
    case.relay.set_silent(true);
    let urls = [vec![case.relay.url()], vec![other.url(); 5]].concat();
    let mut driver = case.producer(json!({"urls": urls, "deadlineMs": deadline_ms}))?;
    driver.call(json!({"op": "ping"}))?;
    let began = Instant::now();
    until("a request to another URL", || {
        driver.call(push("p")).map(|_| !other.seen("/push").is_empty())
    })?;
    Ok(other.seen("/push")[0].at - began)
}

/// The only attempt gets the whole deadline, and its expiry starts a probe.
fn short_deadline(case: &mut Case<'_>) -> Result<()> {
    let time = time_to_move_on(case, 600)?;
    ensure!(time >= Duration::from_millis(550), "the attempt ended after {time:?}");
    Ok(())
}

fn slow_node(case: &mut Case<'_>) -> Result<()> {
    let time = time_to_move_on(case, 2000)?;
    ensure!(time >= Duration::from_millis(950), "the attempt ended after {time:?}");
    Ok(())
}

/// The node closes the connection long before such a body has been sent.
fn oversized_push(case: &mut Case<'_>) -> Result<()> {
    let base = case.base.join(case.key("tls"));
    fs::create_dir(&base)?;
    let mut options = NodeOptions::below(&base, case.binary)?;
    let authority = KeyPair::authority(&base, "ca")?;
    let pair = authority.issue(&base, "node", options.address.ip())?;
    options.ca = Some(authority.certificate);
    let options = options
        .set("QUEEN_TLS_CERT_FILE", &pair.certificate.to_string_lossy())
        .set("QUEEN_TLS_KEY_FILE", &pair.key.to_string_lossy())
        .set("QUEEN_MAX_BODY_BYTES", "100000");
    let node = Node::start(&options)?;
    let mut driver = case.producer(json!({"urls": [options.url()], "caFile": options.ca}))?;
    for (offset, bytes) in [15_000_000, 500_000, 15_000_000].into_iter().enumerate() {
        let large = driver.ask(with(push("p"), json!({"padBytes": bytes})))?;
        let small = driver.ask(push("p"))?;
        has(&driver.answer(large)?, &json!({"type": "invalid", "uncertain": false}))?;
        has(&driver.answer(small)?, &json!({"offset": offset}))?;
    }
    driver.stop()?;
    node.stop()
}
