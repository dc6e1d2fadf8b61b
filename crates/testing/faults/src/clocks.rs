//! Real nodes whose system clocks are wrong, by means of libfaketime.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use queen_testkit::cluster::Cluster;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::scratch::Scratch;
use queen_testkit::tally::Tally;
use queen_testkit::wait::{retry, until};
use serde_json::{Value, json};

const HOUR_S: i64 = 3600;
const YEAR_S: i64 = 365 * 24 * HOUR_S;
const TOLERANCE_S: i64 = 5;

type Scenario = fn(&Path, &Path) -> Result<()>;

const SCENARIOS: [(&str, Scenario); 11] = [
    ("a follower's clock is corrected", corrected_follower),
    ("the leader's clock steps", stepped_leader),
    ("members start with wrong clocks", wrong_at_start),
    ("a cluster restarts after downtime", downtime),
    ("a single node's clock steps", single_node),
    ("cron while stored time is ahead", cron),
    ("a standby returns after its source's downtime", standby),
    ("a single node adopts a doubted clock", adopted_by_single_node),
    ("two members return, and one clock is behind", adopted_by_majority),
    ("a standby's clock is corrected before its promotion", corrected_standby),
    ("a standby has the time that its source doubted", adopted_by_standby),
];

/// Runs every scenario. libfaketime must be installed.
pub fn run(binary: &Path) -> Result<Tally> {
    let mut tally = Tally::default();
    for (name, scenario) in SCENARIOS {
        let result = scenario(Scratch::new("clocks")?.path(), binary);
        tally.add(Tally::one(result.inspect_err(|error| println!("{name}: {error:#}")).is_ok()));
    }
    Ok(tally)
}

/// Starts a single node whose clock is `behind_s` slow, and corrects the clock. The node then doubts
/// it until a restart with [`Node::options`].
pub fn start_doubting(options: NodeOptions, behind_s: i64) -> Result<Node> {
    let node = Node::start(&with_clock(options, -behind_s)?)?;
    step(node.options(), 0)?;
    Ok(node)
}

fn corrected_follower(base: &Path, binary: &Path) -> Result<()> {
    let mut cluster = start(base, binary, [0; 3])?;
    let at = (cluster.leader()? + 1) % 3;
    let follower = cluster.options(at)?.clone();
    store_deadlines(&follower)?;
    step(&follower, YEAR_S)?;
    step(&follower, 0)?;
    cluster.transfer_leader(at)?;
    check_deadlines(&follower, 0)
}

fn stepped_leader(base: &Path, binary: &Path) -> Result<()> {
    let mut cluster = start(base, binary, [0; 3])?;
    let at = cluster.leader()?;
    let leader = cluster.options(at)?.clone();
    store_deadlines(&leader)?;
    for offset_s in [YEAR_S, -YEAR_S, 0] {
        step(&leader, offset_s)?;
        check_deadlines(&leader, 0)?;
        until("the status to name the wrong clock", || {
            let members = call(&leader, "/api/v1/raft/members", &Value::Null)?;
            let shown = members.pointer(&format!("/members/{at}/report/clockOffsetMs"));
            Ok(shown
                .and_then(Value::as_i64)
                .is_some_and(|ms| (ms / 1000 - offset_s).abs() < TOLERANCE_S))
        })?;
    }
    // The other two are a majority.
    for other in [1, 2] {
        step(cluster.options((at + other) % 3)?, 600)?;
    }
    retry(|| check_deadlines(&leader, 600))
}

fn wrong_at_start(base: &Path, binary: &Path) -> Result<()> {
    let mut cluster = start(base, binary, [YEAR_S, 0, 0])?;
    let wrong = cluster.options(0)?.clone();
    store_deadlines(&wrong)?;
    cluster.transfer_leader(0)?;
    check_deadlines(&wrong, 0)?;
    // Without the third member, no majority agrees.
    cluster.kill_all();
    (0..2).try_for_each(|at| cluster.launch(at))?;
    cluster.leader()?;
    cluster.transfer_leader(0)?;
    check_deadlines(&wrong, 0)
}

fn downtime(base: &Path, binary: &Path) -> Result<()> {
    let mut cluster = start(base, binary, [0; 3])?;
    cluster.kill_all();
    cluster.members().iter().try_for_each(|member| set_clock(member, 2 * HOUR_S))?;
    cluster.launch_all()?;
    store_deadlines(cluster.options(0)?)?;
    cluster.wait_equal()?;
    check_deadlines(cluster.options(0)?, 2 * HOUR_S)
}

fn single_node(base: &Path, binary: &Path) -> Result<()> {
    let options = with_clock(NodeOptions::below(base, binary)?, 0)?;
    let node = Node::start(&options)?;
    store_deadlines(&options)?;
    step(&options, YEAR_S)?;
    check_deadlines(&options, 0)?;
    until("the warning", || Ok(node.log().contains("the system clock is ignored")))?;
    until("the metric", || Ok(options.metric("queen_clock_offset_seconds")? > 3e7))?;
    step(&options, 0)?;
    check_deadlines(&options, 0)
}

fn cron(base: &Path, binary: &Path) -> Result<()> {
    let options = with_clock(NodeOptions::below(base, binary)?, YEAR_S + 5 * HOUR_S)?;
    let node = Node::start(&options)?;
    store_deadlines(&options)?;
    step(&options, 0)?;
    let hour = (now_s()? / HOUR_S + 2) % 24;
    let timer = json!([{"op": "schedule", "queue": "daily", "timerKey": "k", "payload": "MQ==",
        "cron": format!("0 {hour} * * *")}]);
    call(&options, "/api/v1/timers", &timer)?;
    node.stop()?;
    set_clock(&options, 2 * HOUR_S)?;
    let _node = Node::start(&options)?;
    let pop = "/api/v1/pop/queue/daily?wait=true&timeout=20000";
    ensure!(call(&options, pop, &Value::Null)?.pointer("/messages/0").is_some(), "it did not fire");
    Ok(())
}

fn adopted_by_single_node(base: &Path, binary: &Path) -> Result<()> {
    let options = with_clock(NodeOptions::below(base, binary)?, -8 * HOUR_S)?;
    let node = Node::start(&options)?;
    step(&options, 0)?;
    store_deadlines(&options)?;
    check_deadlines(&options, -8 * HOUR_S)?;
    // A restart adopts the clock without the wait of ten minutes.
    node.stop()?;
    let _node = Node::start(&options)?;
    check_deadlines(&options, 0)
}

fn adopted_by_majority(base: &Path, binary: &Path) -> Result<()> {
    const BEHIND_S: i64 = -48 * HOUR_S;
    let mut cluster = start(base, binary, [BEHIND_S; 3])?;
    let right = cluster.options(0)?.clone();
    // The preset waits for the cluster version.
    let preset = json!({"queue": "time", "options": {"preset": "recommended"}});
    retry(|| call(&right, "/api/v1/configure", &preset))?;
    cluster.wait_equal()?;
    cluster.kill_all();
    set_clock(&right, 0)?;
    set_clock(cluster.options(2)?, 0)?;
    (0..2).try_for_each(|at| cluster.launch(at))?;
    cluster.leader()?;
    cluster.transfer_leader(0)?;
    store_deadlines(&right)?;
    check_deadlines(&right, BEHIND_S)?;
    cluster.launch(2)?;
    retry(|| check_time(&right, 0))?;
    check_deadlines(&right, 0)?;
    cluster.wait_equal()?;
    cluster.transfer_leader(2)?;
    check_deadlines(&right, 0)?;
    cluster.check_digests()
}

fn corrected_standby(base: &Path, binary: &Path) -> Result<()> {
    let (source, standby) = linked(base, binary, YEAR_S)?;
    store_deadlines(source.options(0)?)?;
    step(standby.options(0)?, 0)?;
    fail_over(source, standby.options(0)?)?;
    check_deadlines(standby.options(0)?, 0)
}

fn adopted_by_standby(base: &Path, binary: &Path) -> Result<()> {
    let (source, standby) = linked(base, binary, 8 * HOUR_S)?;
    check_time(source.options(0)?, 0)?;
    step(source.options(0)?, 8 * HOUR_S)?;
    store_deadlines(source.options(0)?)?;
    fail_over(source, standby.options(0)?)?;
    check_deadlines(standby.options(0)?, 8 * HOUR_S)
}

/// Promotes the standby once it has the message of [`store_deadlines`].
fn fail_over(mut source: Cluster, standby: &NodeOptions) -> Result<()> {
    retry(|| {
        let queue = call(standby, "/api/v1/resources/queues/q", &Value::Null)?;
        ensure!(queue.pointer("/totals/total") == Some(&json!(1)), "the standby has {queue}");
        Ok(())
    })?;
    source.kill_all();
    call(standby, "/api/v1/system/link/promote", &json!({})).map(drop)
}

/// A source and its standby, of one node each. The standby's clock has this offset.
fn linked(base: &Path, binary: &Path, offset_s: i64) -> Result<(Cluster, Cluster)> {
    let mut source = stopped(&base.join("source"), binary, &[0])?;
    let mut standby = stopped(&base.join("standby"), binary, &[offset_s])?;
    source.link_to(standby.raft_addresses(), false);
    standby.link_to(source.raft_addresses(), true);
    source.set("QUEEN_LINK_HOLD_DISK_PCT", "100");
    source.start_all()?;
    standby.start_all()?;
    Ok((source, standby))
}

fn standby(base: &Path, binary: &Path) -> Result<()> {
    let (mut source, mut standby) = linked(base, binary, 0)?;
    store_deadlines(source.options(0)?)?;
    wait_following(standby.options(0)?)?;
    standby.kill_all();
    source.stop_all()?;
    // Any earlier, the log could be purged before the standby first asks for it.
    source.set("QUEEN_RAFT_LOG_KEEP", "0");
    set_clock(source.options(0)?, 2 * HOUR_S)?;
    source.start_all()?;
    // Each checkpoint is a chance to purge the log.
    let options = source.options(0)?.clone();
    for _ in 0..3 {
        check_time(&options, 2 * HOUR_S)?;
        let index = |kind| options.metric(&format!("queen_raft_index{{kind=\"{kind}\"}}"));
        let applied = index("applied")?;
        until("a checkpoint", || Ok(index("durable")? >= applied))?;
    }
    ensure!(!source.node(0)?.log().contains("no longer held"), "the hold has expired");
    standby.start_all()?;
    wait_following(standby.options(0)?)
}

fn wait_following(standby: &NodeOptions) -> Result<()> {
    until("the standby to follow", || {
        let link = call(standby, "/api/v1/system/link", &Value::Null)?;
        Ok(link.pointer("/follower/state") == Some(&json!("following"))
            && link.pointer("/follower/lagEntries") == Some(&json!(0)))
    })
}

fn stopped(base: &Path, binary: &Path, offsets_s: &[i64]) -> Result<Cluster> {
    fs::create_dir_all(base)?;
    let mut cluster = Cluster::of_size(base, binary, offsets_s.len())?;
    for (member, offset_s) in cluster.members().iter_mut().zip(offsets_s) {
        *member = with_clock(member.clone(), *offset_s)?;
    }
    Ok(cluster)
}

fn start(base: &Path, binary: &Path, offsets_s: [i64; 3]) -> Result<Cluster> {
    let mut cluster = stopped(base, binary, &offsets_s)?;
    cluster.start_all()?;
    Ok(cluster)
}

fn with_clock(node: NodeOptions, offset_s: i64) -> Result<NodeOptions> {
    set_clock(&node, offset_s)?;
    let file = node.log.with_extension("clock");
    Ok(node.with(&[
        // The dynamic linker expands `$LIB`.
        ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
        ("FAKETIME_TIMESTAMP_FILE", &file.to_string_lossy()),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ]))
}

fn set_clock(node: &NodeOptions, offset_s: i64) -> Result<()> {
    let new = node.log.with_extension("new");
    fs::create_dir_all(new.parent().context("the log has no directory")?)?;
    fs::write(&new, format!("{offset_s:+}\n"))?;
    Ok(fs::rename(new, node.log.with_extension("clock"))?)
}

/// Sets the clock of a running node, and waits until it has noticed.
fn step(node: &NodeOptions, offset_s: i64) -> Result<()> {
    let count = |to| node.metric(&format!("queen_clock_steps_total{{direction=\"{to}\"}}"));
    let steps = || anyhow::Ok(count("forward")? + count("backward")?);
    let before = steps()?;
    set_clock(node, offset_s)?;
    until("the step", || Ok(steps()? > before))
}

/// Stores a key, a timer and a message that each last an hour.
fn store_deadlines(node: &NodeOptions) -> Result<()> {
    let key = json!([{"op": "put", "ns": "n", "key": "k", "value": 1, "ttlSeconds": HOUR_S}]);
    call(node, "/api/v1/kv", &key)?;
    let timer = json!([{"op": "schedule", "queue": "q", "timerKey": "t", "txn": "t",
        "delayMs": HOUR_S * 1000, "payload": "MQ=="}]);
    call(node, "/api/v1/timers", &timer)?;
    let options =
        json!({"retentionEnabled": true, "retentionSeconds": HOUR_S, "dedupWindowSeconds": HOUR_S});
    call(node, "/api/v1/configure", &json!({"queue": "q", "options": options}))?;
    push(node, &json!({"queue": "q", "transactionId": "m", "payload": 1})).map(drop)
}

fn check_deadlines(node: &NodeOptions, offset_s: i64) -> Result<()> {
    for path in ["/api/v1/kv/n/k", "/api/v1/timers/q/t"] {
        let found = call(node, path, &Value::Null)?;
        ensure!(found.get("found") == Some(&json!(true)), "{path} is gone");
    }
    let again = push(node, &json!({"queue": "q", "transactionId": "m", "payload": 1}))?;
    ensure!(again.get("status") == Some(&json!("duplicate")), "a duplicate is stored: {again}");
    let pop = format!(
        "/api/v1/pop/queue/q?subscriptionMode=all&consumerGroup=g{}",
        UNIX_EPOCH.elapsed()?.as_micros()
    );
    ensure!(
        call(node, &pop, &Value::Null)?.pointer("/messages/0").is_some(),
        "the message is gone"
    );
    check_time(node, offset_s)
}

/// Checks how far stored time is from the real time. A message ID starts with it.
fn check_time(node: &NodeOptions, offset_s: i64) -> Result<()> {
    let before_s = now_s()?;
    let pushed = push(node, &json!({"queue": "time", "payload": 1}))?;
    let id = pushed.get("message_id").and_then(Value::as_str).and_then(|id| id.get(..13));
    let digits = id.with_context(|| format!("no message ID: {pushed}"))?.replace('-', "");
    let stored_s = i64::from_str_radix(&digits, 16)? / 1000 - offset_s;
    let is_right = (before_s - TOLERANCE_S..=now_s()? + TOLERANCE_S).contains(&stored_s);
    ensure!(is_right, "stored time is off by {} s", stored_s - before_s);
    Ok(())
}

fn push(node: &NodeOptions, item: &Value) -> Result<Value> {
    let results = call(node, "/api/v1/push", &json!({"items": [item]}))?;
    results.get(0).cloned().with_context(|| format!("the push returned {results}"))
}

/// Repeats the request while the node has no leader.
fn call(node: &NodeOptions, path: &str, body: &Value) -> Result<Value> {
    let method = if body.is_null() { "GET" } else { "POST" };
    let answer = retry(|| {
        let answer = node.ask(method, path, body, Duration::from_mins(1))?;
        ensure!(answer.status != 503, "{path}: {}", answer.text());
        Ok(answer)
    })?;
    ensure!(answer.status < 300, "{path}: {} {}", answer.status, answer.text());
    Ok(answer.json())
}

fn now_s() -> Result<i64> {
    Ok(UNIX_EPOCH.elapsed()?.as_secs().try_into()?)
}
