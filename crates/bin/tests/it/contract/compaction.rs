//! Compaction and size-based retention over HTTP.

use std::time::Duration;

use queen_testkit::scratch::Scratch;
use queen_testkit::wait::{LIMIT, poll};
use serde_json::{Value, json};

use super::retention::{fetch, start};
use super::{Rig, all_succeed};
use crate::cluster::trio::wait_or;
use crate::program::Program;

pub(super) const EAGER: [(&str, &str); 5] = [
    ("RETENTION_INTERVAL", "50"),
    ("QUEEN_RAFT_TXN_WINDOW_MIN_S", "0"),
    ("QUEEN_RAFT_SEGMENT_BYTES", "262144"),
    ("QUEEN_RAFT_DURABLE_EVERY_MS", "100"),
    ("QUEEN_QLOG_SEAL_AGE_S", "1"),
];

/// An envelope. Eight digits are valid base64.
fn record(key: u64, value: Option<&str>) -> Value {
    json!({"k": format!("{key:08}"), "t": 1, "v": value})
}

fn push(rig: &mut Rig, queue: &str, payloads: impl IntoIterator<Item = Value>) {
    let item = |payload| json!({"queue": queue, "partition": "p", "payload": payload});
    let items: Vec<Value> = payloads.into_iter().map(item).collect();
    rig.client.post("/api/v1/push", &json!({ "items": items }));
}

fn push_keys(rig: &mut Rig, queue: &str, keys: &[u64]) {
    push(rig, queue, keys.iter().map(|key| record(*key, Some("AAAA"))));
}

fn offsets_of(messages: &[Value]) -> Vec<u64> {
    messages.iter().map(|message| message["offset"].as_u64().unwrap()).collect()
}

/// The offsets that a reader finds.
fn offsets(rig: &mut Rig, queue: &str) -> Vec<u64> {
    let (mut next, mut all) = (start(rig, queue), Vec::new());
    loop {
        let entry = fetch(rig, queue, next);
        assert!(entry["error"].is_null() || entry["error"] == "OFFSET_OUT_OF_RANGE", "{entry}");
        let found = offsets_of(entry["records"].as_array().unwrap());
        let Some(last) = found.last() else { return all };
        next = last + 1;
        all.extend(found);
    }
}

fn wait_offsets(rig: &mut Rig, queue: &str, expected: &[u64]) {
    wait_or("other offsets remain", || offsets(rig, queue) == expected);
}

/// Returns once compaction has visited every queue.
fn let_a_round_pass(rig: &mut Rig) {
    rig.configure("probe", &json!({"compaction": true}));
    for _ in 0..2 {
        push_keys(rig, "probe", &[1, 1]);
        wait_or("the probe is not compacted", || offsets(rig, "probe").len() == 1);
    }
}

fn queue(rig: &mut Rig, name: &str) -> Value {
    rig.client.get(&format!("/api/v1/resources/queues/{name}"))
}

fn retained_bytes(rig: &mut Rig, name: &str) -> u64 {
    queue(rig, name)["retainedBytes"].as_u64().unwrap()
}

#[test]
fn the_newest_record_of_each_key_and_messages_without_a_key_remain() {
    let key = "0f".repeat(32);
    let variables = [&EAGER[..], &[("QUEEN_ENCRYPTION_KEY", &key)]].concat();
    let mut rig = Rig::with(&variables);
    for (name, is_encrypted) in [("plain", false), ("sealed", true)] {
        rig.configure(name, &json!({"encryptionEnabled": is_encrypted}));
        push_keys(&mut rig, name, &[1, 2, 1]);
        push(&mut rig, name, [json!({"id": 1}), json!({"id": 1}), record(2, None)]);
        push_keys(&mut rig, name, &[3; 300]);
        let before = retained_bytes(&mut rig, name);
        rig.configure(name, &json!({"compaction": true}));
        assert!(rig.client.warnings.concat().contains("without a key"));
        wait_offsets(&mut rig, name, &[2, 3, 4, 5, 305]);
        assert!(retained_bytes(&mut rig, name) < before / 50);
    }
    let mut rig = rig.restarted(&variables);
    assert_eq!(offsets(&mut rig, "sealed"), [2, 3, 4, 5, 305]);
    assert_eq!(queue(&mut rig, "plain")["totals"]["total"], 5);
    let page = rig.client.get("/api/v1/messages?queue=plain&limit=3");
    assert_eq!(offsets_of(page["messages"].as_array().unwrap()), [305, 5, 4]);
    let query = "consumerGroup=g&subscriptionMode=all&batch=99&autoAck=true";
    let popped = [rig.pop("plain", query), rig.pop("plain", query)].concat();
    assert_eq!(offsets_of(&popped), [2, 3, 4, 5, 305]);
}

#[test]
fn leased_held_and_young_messages_and_their_tombstones_wait() {
    let mut rig = Rig::with(&EAGER);
    rig.configure("q", &json!({"retryLimit": 0, "onRetriesExhausted": "hold"}));
    push_keys(&mut rig, "q", &[1, 2, 3, 3]);
    push(&mut rig, "q", [record(1, None), record(2, None)]);
    let leased = rig.pop("q", "consumerGroup=a&subscriptionMode=all&batch=2");
    let failed = rig.pop("q", "consumerGroup=b&subscriptionMode=all&batch=1");
    assert!(all_succeed(&rig.ack(Some("b"), &failed, "failed")));
    rig.configure("young", &json!({"compaction": true, "compactionLagSeconds": 3600}));
    push_keys(&mut rig, "young", &[1, 1]);
    rig.configure("q", &json!({"compaction": true, "tombstoneRetentionSeconds": 0}));
    wait_offsets(&mut rig, "q", &[0, 1, 3, 4, 5]);
    let_a_round_pass(&mut rig);
    assert_eq!(offsets(&mut rig, "q"), [0, 1, 3, 4, 5]);
    assert!(all_succeed(&rig.ack(Some("a"), &leased, "completed")));
    wait_or("the acknowledged message remains", || !offsets(&mut rig, "q").contains(&1));
    let_a_round_pass(&mut rig);
    assert_eq!(offsets(&mut rig, "q")[..3], [0, 3, 4]);
    rig.client.post(
        "/api/v1/unblock",
        &json!({"queue": "q", "partition": "p", "consumerGroup": "b", "action": "dlq"}),
    );
    wait_offsets(&mut rig, "q", &[3]);
    assert_eq!(offsets(&mut rig, "young"), [0, 1]);
}

#[test]
fn a_replayed_dead_letter_never_replaces_a_newer_value() {
    let mut rig = Rig::with(&EAGER);
    for name in ["q", "other"] {
        rig.configure(name, &json!({"compaction": true}));
    }
    push_keys(&mut rig, "q", &[1, 2]);
    let group = "consumerGroup=g&subscriptionMode=all&batch=2";
    let popped = rig.pop("q", group);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "dlq")));
    push_keys(&mut rig, "q", &[1, 2]);
    let one = format!("/api/v1/dlq/{}/replay", rig.letters("q")[0]["id"].as_str().unwrap());
    for (path, body) in [
        (&*one, r#"{"failedGroupOnly": false}"#),
        (&*one, r#"{"queue": "other"}"#),
        ("/api/v1/dlq/replay?queue=q&failedGroupOnly=false", ""),
    ] {
        let (status, refusal) = rig.client.send("POST", path, body);
        assert!(status == 409 && refusal.to_string().contains("is compacted"), "{refusal}");
    }
    rig.client.post(&one, &json!({}));
    assert_eq!(rig.client.send("POST", "/api/v1/dlq/replay?queue=q", "").1["replayed"], 1);
    wait_offsets(&mut rig, "q", &[2, 3, 4, 5]);
    let_a_round_pass(&mut rig);
    let all = "subscriptionMode=all&batch=9&autoAck=true";
    assert_eq!(offsets_of(&rig.pop("q", &format!("consumerGroup=g&{all}"))), [2, 3, 4, 5]);
    assert_eq!(offsets_of(&rig.pop("q", &format!("consumerGroup=h&{all}"))), [2, 3]);
}

#[test]
fn metrics_count_removals_and_show_a_partition_that_is_behind() {
    let metric = |rig: &Rig, name: &str| -> u64 {
        let text = rig.node.ask("GET", "/metrics/prometheus", "");
        let prefix = format!("queen_compaction_{name} ");
        text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
    };
    let mut rig = Rig::with(&EAGER);
    push_keys(&mut rig, "q", &[1, 2, 2, 1, 3]);
    let leased = rig.pop("q", "batch=1");
    rig.configure("q", &json!({"compaction": true}));
    wait_or("no pass is blocked", || metric(&rig, r#"passes_total{outcome="blocked"}"#) > 0);
    wait_or("another backlog", || metric(&rig, "backlog_max_messages") == 2);
    assert_eq!(metric(&rig, "messages_total"), 1);
    assert!(all_succeed(&rig.ack(None, &leased, "completed")));
    wait_or("a backlog remains", || metric(&rig, "backlog_max_messages") == 0);
    assert_eq!(metric(&rig, "messages_total"), 2);
    assert_eq!(metric(&rig, "bytes_total"), retained_bytes(&mut rig, "q") / 3 * 2);
    assert_eq!(metric(&rig, r#"passes_total{outcome="completed"}"#), 1);
    assert_eq!(metric(&rig, r#"passes_total{outcome="failed"}"#), 0);
}

#[test]
fn a_partition_keeps_its_size_limit_and_less_than_one_append_more() {
    let mut rig = Rig::with(&EAGER);
    for (name, compacts) in [("plain", false), ("compacted", true)] {
        rig.configure(name, &json!({"compaction": compacts}));
        for key in 0..20 {
            push_keys(&mut rig, name, &[key, key]);
        }
        let count = if compacts { 20 } else { 40 };
        wait_or("it is not compacted", || offsets(&mut rig, name).len() == count);
        let each = retained_bytes(&mut rig, name) / 20;
        rig.configure(name, &json!({"retentionBytes": 5 * each - 1}));
        wait_or("it is not trimmed", || start(&mut rig, name) >= 30);
        let_a_round_pass(&mut rig);
        assert_eq!((start(&mut rig, name), retained_bytes(&mut rig, name)), (30, 5 * each));
    }
}

/// Writes each key `times` times on average, and checks what remains in the partition and on disk.
#[expect(clippy::print_stdout, reason = "a long run reports its figures")]
fn overwrite(keys: u64, times: u64, is_random: bool) {
    let variables = [&EAGER[..], &[("QUEEN_RAFT_QLOG_PREALLOC_KB", "0")]].concat();
    let home = Scratch::new("compaction").unwrap();
    let (dir, new) = (home.path().join("data"), home.path().join("new"));
    let start = || Rig::over(Program::start(&dir, &variables).unwrap());
    let stop = |rig: Rig| {
        drop(rig.client);
        assert!(!rig.node.stop().contains("ERROR"));
    };
    let mut rig = start();
    rig.configure("q", &json!({"compaction": true, "dedupWindowSeconds": 0}));
    let hash = |number: u64| xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes());
    let mut newest = std::collections::BTreeMap::new();
    for first in (0..keys * times).step_by(500) {
        let payloads = (first..first + 500).map(|offset| {
            let key = if is_random { hash(offset) } else { offset } % keys;
            newest.insert(key, offset);
            let value = (0..8).map(|part| format!("{:016x}", hash(offset << 3 | part)));
            record(key, Some(&value.collect::<Vec<_>>().concat()))
        });
        push(&mut rig, "q", payloads);
    }
    let mut expected: Vec<u64> = newest.into_values().collect();
    expected.sort_unstable();
    // The compactor can be far behind, and before its last pass it rests a millisecond for each key.
    let limit = LIMIT + Duration::from_millis(5 * keys);
    let is_done = || (queue(&mut rig, "q")["totals"]["total"] == expected.len()).then_some(());
    assert!(poll(limit, is_done).is_some(), "it is not compacted");
    let live = retained_bytes(&mut rig, "q");
    let log_bytes = || queen_testkit::files::bytes(&dir.join("qlog")).unwrap();
    let is_freed = || (log_bytes() <= 2 * live).then_some(());
    assert!(poll(limit, is_freed).is_some(), "the space is not freed");
    println!("{live} live bytes, {} on disk", log_bytes());
    assert_eq!(offsets(&mut rig, "q"), expected);
    stop(rig);

    let mut rig = start();
    assert_eq!(offsets(&mut rig, "q"), expected);
    let query = "consumerGroup=g&subscriptionMode=all&batch=10000&autoAck=true";
    let popped: Vec<u64> = (0..20).flat_map(|_| offsets_of(&rig.pop("q", query))).collect();
    assert!(popped.len() >= 20 && expected.starts_with(&popped), "{popped:?}");
    stop(rig);
    let (dir, new) = (dir.to_str().unwrap(), new.to_str().unwrap());
    crate::succeeds(&["doctor", dir]);
    crate::succeeds(&["relayout", "--from", dir, "--to", new, "--shards", "2"]);
}

/// `QUEEN_TEST_COMPACTED_KEYS` sets the number of keys for a long run, in which each is written 100 times.
#[test]
fn overwritten_keys_take_at_most_twice_their_live_bytes_on_disk() {
    let long = std::env::var("QUEEN_TEST_COMPACTED_KEYS").map(|keys| (keys.parse().unwrap(), 100));
    let (keys, times) = long.unwrap_or((2000, 10));
    overwrite(keys, times, false);
    overwrite(keys, times, true);
}
