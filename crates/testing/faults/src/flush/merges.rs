//! Power cuts while the store writes a large checkpoint to its delta, and while it merges the delta into its tables.

use std::time::Duration;

use anyhow::{Result, ensure};
use queen_testkit::http::Client;
use queen_testkit::node::{Node, NodeOptions};
use queen_testkit::rng::Rng;
use queen_testkit::wait::pause;
use serde_json::{Value, json};

use super::load::node_on;
use super::{LIMIT, Rig};

/// Together they exceed the 8 MiB from which a checkpoint goes to the delta, and a merge is due.
const KEYS: usize = 160;
const VALUE_BYTES: usize = 64_000;
/// Counts the transactions of merges. Each moves 2 MiB, so a merge of all keys takes five.
const MERGE_STEPS: &str = "queen_raft_store_merge_seconds_count";
/// The transactions of a merge to wait for before each cut. Without any, the cut falls into the checkpoint or near it.
const CUTS_AFTER: [f64; 3] = [1.0, 0.0, 2.0];

pub(super) fn run(rig: &Rig<'_>) -> Result<String> {
    let (mut device, mut rng) = (rig.device()?, Rng::new(rig.seed));
    let options = node_on(rig, &device)?.set("QUEEN_RAFT_DURABLE_EVERY_MS", "20");
    let mut node = Node::start(&options)?;
    for (generation, steps) in CUTS_AFTER.into_iter().enumerate() {
        let put = |key| json!({"op": "put", "ns": "n", "key": format!("k{key}"), "value": value(generation, key), "forever": true});
        let before = options.metric(MERGE_STEPS).unwrap_or(0.0);
        send(&options, &(0..KEYS).map(put).collect())?;
        // A merge waits for a small checkpoint.
        let small = json!([{"op": "incr", "ns": "n", "key": "small", "delta": 1, "forever": true}]);
        node.wait("a merge of the delta", |_| {
            let done = send(&options, &small).and_then(|_| options.metric(MERGE_STEPS));
            (steps == 0.0 || done.is_ok_and(|done| done >= before + steps)).then_some(())
        })?;
        pause(Duration::from_millis(rng.within(0, 60)));
        device.cut_power(rng.within(0, 1) * 50, rng.next())?;
        node.kill();
        device.restore_power()?;
        node = Node::start(&options)?;
        for key in 0..KEYS {
            let found =
                send(&options, &json!([{"op": "get", "ns": "n", "key": format!("k{key}")}]))?;
            let is_current =
                found.pointer("/results/0/value") == Some(&value(generation, key).into());
            ensure!(is_current, "key {key} lost its value of generation {generation}");
        }
    }
    node.stop()?;
    rig.doctor(&options.directory)?;
    Ok(format!("{KEYS} keys survived {} cuts", CUTS_AFTER.len()))
}

fn value(generation: usize, key: usize) -> String {
    format!("{generation}-{key:05} ").repeat(VALUE_BYTES / 8)
}

fn send(options: &NodeOptions, operations: &Value) -> Result<Value> {
    let answer = Client::new(options.address, LIMIT).post("/api/v1/kv", operations)?;
    ensure!(answer.status == 200, "/api/v1/kv: {} {}", answer.status, answer.text());
    Ok(answer.json())
}
