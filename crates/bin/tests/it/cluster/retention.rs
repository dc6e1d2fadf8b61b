//! Retention of the raft log: its byte limit, and the hold for an absent member.

use serde_json::{Value, json};

use super::push;
use super::trio::{self, Trio};

#[test]
fn overwritten_stream_state_is_reclaimed_on_every_node() {
    const OVERWRITES: usize = 10;
    let trio = Trio::start(&[("QUEEN_RAFT_LOG_KEEP_BYTES", "4194304")]);
    let leader = trio.leader();
    let ask = |method, path, body: &str| -> Value { trio.json(leader, method, path, body) };
    let query = r#"{"name":"totals","source_queue":"q","sink_queue":"out","config_hash":"h"}"#;
    let query = ask("POST", "/streams/v1/queries", query);
    push(&trio, leader, 0);
    let source = ask("GET", "/api/v1/pop/queue/q?autoAck=true", "");
    for number in 0..OVERWRITES {
        let cycle = json!({"query_id": query["query_id"], "consumer_group": "g",
            "partition_id": source["messages"][0]["partitionId"],
            "state_ops": [{"type": "upsert", "key": "k", "value": "x".repeat(1 << 20)}],
            "push_items": [{"queue": "out", "payload": number}]});
        let response = ask("POST", "/streams/v1/cycle", &cycle.to_string());
        assert_eq!(response["success"], true, "{response}");
    }
    trio.wait_until_equal();
    let sizes = || [0, 1, 2].map(|node| trio.log_bytes(node));
    trio::wait(|| sizes().iter().all(|bytes| *bytes < 5 << 20), || format!("{:?}", sizes()));
    let live = ask("GET", "/api/v1/pop/queue/out?batch=100", "");
    assert_eq!(live["messages"].as_array().unwrap().len(), OVERWRITES);
    trio.stop();
}

#[test]
fn a_member_hold_continues_after_a_restart_and_under_another_leader() {
    let mut trio = Trio::with_message(&[
        ("QUEEN_RAFT_LOG_KEEP", "0"),
        ("QUEEN_RAFT_DURABLE_EVERY_MS", "50"),
        ("QUEEN_RAFT_MEMBER_HOLD_S", "3600"),
        ("QUEEN_RAFT_MEMBER_HOLD_DISK_PCT", "100"),
    ]);
    trio.wait_until_equal();
    trio.kill(2);
    push(&trio, 0, 1);
    let missed = trio.applied(trio.leader());
    (2..5).for_each(|number| push(&trio, 0, number));

    // Both the leader and the follower record the absence.
    let paths = [0, 1].map(|node| trio.dir(node).join("raft/member_holds.json"));
    let since = |node: usize| {
        let holds: Value = serde_json::from_slice(&std::fs::read(&paths[node]).ok()?).unwrap();
        holds["absent_since_ms"]["3"].as_i64()
    };
    trio::wait(|| since(0).and(since(1)).is_some(), || "no absence is recorded".to_owned());
    for node in [0, 1] {
        assert!(trio.purged(node) < missed, "node {node} does not hold the log");
        trio.kill(node);
        let an_hour_older = json!({"absent_since_ms": {"3": since(node).unwrap() - 3_600_000}});
        std::fs::write(&paths[node], an_hour_older.to_string()).unwrap();
    }
    trio.restart(0);
    trio.restart(1);
    trio::wait_or("the hold started again", || trio.purged(0).min(trio.purged(1)) > missed);
    trio.wait_for_line(trio.leader(), "no longer held for node 3");
}
