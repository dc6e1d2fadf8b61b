//! What lies in `deploy/` for those who watch: the rules against their own tests, and a Prometheus that scrapes a node.

mod grafana;
mod rules;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use queen_testkit::ports::free_address;
use queen_testkit::wait::retry;
use serde_json::{Map, Value, json};

use crate::http::Client;
use crate::node::{Node, NodeOptions};
use crate::shell::{self, Scratch};
use crate::test::Tally;

/// What runs them.
const PROGRAMS: [(&str, &str); 2] = [("prometheus", "prometheus"), ("promtool", "prometheus")];
const LIMIT: Duration = Duration::from_mins(2);

/// Runs the rules' tests, and looks that Prometheus reads what a node says and that everything that is asked for is there.
pub(crate) fn run(binary: &Path) -> anyhow::Result<Tally> {
    shell::need(&PROGRAMS)?;
    let mut tally = rules::run()?;
    tally.add(grafana::run()?);
    rules::of_init(binary)?;
    let scratch = Scratch::new("prometheus")?;
    let options = NodeOptions::below(scratch.path(), binary)?;
    let node = Node::start(&options)?;
    let mut client = Client::new(options.address, LIMIT);
    one_of_each(&mut client)?;
    unread_and_failing(&mut client)?;
    let page = client.get("/metrics/prometheus")?.text();
    let internal: Vec<_> = page.lines().filter(|line| line.contains("queue=\"traces\"")).collect();
    ensure!(internal.is_empty(), "charts would show the internal queue of traces: {internal:#?}");
    let names = scrape(&scratch, &options)?;
    node.stop()?;
    let asked = asked()?;
    let missing: Vec<&String> = asked.difference(&names).collect();
    if !missing.is_empty() {
        println!("nobody has these series that deploy/ asks for: {missing:?}");
    }
    tally.add(Tally::one(missing.is_empty()));
    Ok(tally)
}

/// Makes a dead letter, a held partition, a stuck one and a refused push, in a queue whose name needs escaping.
fn one_of_each(client: &mut Client) -> anyhow::Result<()> {
    let item = json!({"queue": "a\"b\n", "payload": 1});
    client.post("/api/v1/push", &json!({"items": [item, item]}))?;
    let options = json!({"retryLimit": 0, "onRetriesExhausted": "hold"});
    client.post("/api/v1/configure", &json!({"queue": "a\"b\n", "options": options}))?;
    let pop = "/api/v1/pop/queue/a%22b%0A?subscriptionMode=all&batch=1&wait=true";
    for status in ["dlq", "failed"] {
        pop_and_ack(client, pop, status)?;
    }
    // Each pop waits until the lease before it has expired.
    for _ in 0..4 {
        client.get(&format!("{pop}&consumerGroup=stuck&leaseSeconds=1"))?;
    }
    client.call("PUT", "/api/v1/limits/a%22b%0A", br#"{"maxBacklog": 0}"#)?;
    let refused = client.post("/api/v1/push", &json!({"items": [item]}))?;
    ensure!(refused.status == 429, "a push beyond the cap got {}", refused.status);
    Ok(())
}

/// Makes a queue without a group, a fetch, a running job, a failing key and a trace.
fn unread_and_failing(client: &mut Client) -> anyhow::Result<()> {
    let options = json!({"retryLimit": 10});
    client.post("/api/v1/configure", &json!({"queue": "failing", "options": options}))?;
    let items = ["unread", "failing"].map(|queue| json!({"queue": queue, "payload": 1}));
    client.post("/api/v1/push", &json!({"items": items}))?;
    let entry = json!({"queue": "unread", "partition": "Default", "offset": 0});
    client.post("/api/v1/fetch", &json!({"entries": [entry]}))?;
    let pop = "/api/v1/pop/queue/failing?subscriptionMode=all&wait=true";
    client.get(&format!("{pop}&consumerGroup=slow&leaseSeconds=600"))?;
    for _ in 0..3 {
        pop_and_ack(client, pop, "failed")?;
    }
    let mut trace = pop_and_ack(client, pop, "failed")?;
    trace.insert("data".into(), json!({"text": "card declined"}));
    let traced = client.post("/api/v1/traces", &trace.into())?;
    ensure!(traced.status == 201, "a trace got {}: {}", traced.status, traced.text());
    Ok(())
}

/// Pops a message for the group `g`, and acknowledges it. Returns the fields that identify it.
fn pop_and_ack(client: &mut Client, pop: &str, status: &str) -> anyhow::Result<Map<String, Value>> {
    let popped = client.get(&format!("{pop}&consumerGroup=g"))?.json();
    let message = popped.pointer("/messages/0").context("nothing was popped")?;
    let field = |name| message.get(name).cloned().unwrap_or_default();
    let ack = json!({"transactionId": field("transactionId"), "partitionId": field("partitionId"),
                     "leaseId": field("leaseId"), "status": status, "consumerGroup": "g"});
    client.post("/api/v1/ack", &ack)?;
    Ok(["transactionId", "partitionId"]
        .map(|name| (name.into(), field(name)))
        .into_iter()
        .collect())
}

/// The names of all series that Prometheus has after it has scraped the node.
fn scrape(scratch: &Scratch, options: &NodeOptions) -> anyhow::Result<BTreeSet<String>> {
    let (config, data) = (scratch.path().join("prometheus.yml"), scratch.path().join("tsdb"));
    let text = fs::read_to_string(shell::root().join("deploy/prometheus/prometheus.yml"))?;
    let text = text.replace("localhost:6632", &options.address.to_string());
    let text = text.replace("15s", "1s").replace("rule_files: [queen.rules.yml]", "");
    fs::write(&config, text)?;
    let address = free_address()?;
    let log = scratch.path().join("prometheus.log");
    let mut command = Command::new("prometheus");
    command.arg(format!("--config.file={}", config.display()));
    command.arg(format!("--storage.tsdb.path={}", data.display()));
    command.arg(format!("--web.listen-address={address}"));
    let _running = shell::Running::logged(&mut command, &log)?;
    let mut client = Client::new(address, LIMIT);
    let scraped = retry(|| {
        let up = client.get("/api/v1/query?query=up")?.json();
        ensure!(
            up.pointer("/data/result/0/value/1") == Some(&json!("1")),
            "the node is not scraped: {up}"
        );
        Ok(())
    });
    scraped.with_context(|| {
        shell::tail(&fs::read_to_string(&log).unwrap_or_default(), 40).to_owned()
    })?;
    let names = client.get("/api/v1/label/__name__/values")?.json();
    let names = names.get("data").and_then(Value::as_array).context("no names")?;
    Ok(names.iter().filter_map(Value::as_str).map(str::to_owned).collect())
}

/// Series that a node has as a member of a cluster, with Raft groups or TLS, after a restore, or only after up to a minute.
const ELSEWHERE: [&str; 14] = [
    "queen_expiry_suspended",
    "queen_group_workers",
    "queen_raft_placement_pending",
    "queen_raft_commit_stall_seconds",
    "queen_raft_has_leader",
    "queen_raft_leader_changes_total",
    "queen_raft_peer_lag_entries",
    "queen_raft_peer_round_trip_seconds",
    "queen_raft_traffic_bytes_total",
    "queen_raft_quorum_ack_seconds",
    "queen_queue_pop_lag_milliseconds",
    "queen_tls_certificate_expiry_timestamp_seconds",
    "queen_tls_handshake_failures_total",
    "queen_tls_reload_failures_total",
];

/// The names of all series that the rules and the dashboard ask for.
fn asked() -> anyhow::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for file in ["deploy/prometheus/queen.rules.yml", "deploy/grafana/queen.json"] {
        let text = fs::read_to_string(shell::root().join(file))?;
        let is_part = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
        names.extend(
            text.split(is_part).filter(|word| word.starts_with("queen_")).map(str::to_owned),
        );
    }
    // The tests of the standby check the series of a link.
    names.retain(|name| !ELSEWHERE.contains(&&**name) && !name.starts_with("queen_link_"));
    Ok(names)
}
