//! Closing the windows of a partition that receives no more messages.

use serde_json::{Value, json};

use super::{Rig, numbers};

const POP: &str = "consumerGroup=streams.visits&subscriptionMode=all";

#[test]
fn a_window_that_is_open_at_a_restart_is_found_and_closed_once() {
    let mut rig = Rig::new();
    let query = rig.client.post(
        "/streams/v1/queries",
        &json!({"name": "visits", "source_queue": "q", "config_hash": "h"}),
    )["query_id"]
        .take();
    let cycle = |partition: &Value, op: Value, ack: Value| json!({"query_id": query, "partition_id": partition, "state_ops": [op], "ack": ack});
    for partition in ["quiet", "busy", "behind"] {
        rig.push("q", partition, 0..1);
        let message = rig.pop("q", POP).remove(0);
        let open = json!({"type": "upsert", "key": "session", "value": {"windowEnd": 1000}});
        rig.client.post(
            "/streams/v1/cycle",
            &cycle(&message["partitionId"], open, json!({"leaseId": message["leaseId"]})),
        );
    }
    let mut rig = rig.restarted(&[]);
    let summary = &rig.client.get("/streams/v1/queries")["queries"][0];
    assert_eq!(
        ["partitions_with_state", "open_windows", "overdue_windows"].map(|name| &summary[name]),
        [3; 3]
    );
    let mut page = |mut body: Value| {
        body["query_id"] = query.clone();
        rig.client.post("/streams/v1/state/partitions", &body)
    };
    assert_eq!(page(json!({"untouched_for_ms": 3_600_000}))["partitions"], json!([]));
    let first = page(json!({"limit": 2}));
    let last = page(json!({"after": first["next"]}));
    assert_eq!(last["partitions"][0]["partition"], "behind");
    assert_eq!(last["next"], Value::Null);

    rig.push("q", "busy", 1..2);
    rig.pop("q", POP);
    rig.push("q", "behind", 1..2);
    let claimed = rig.client.post(
        "/streams/v1/claim",
        &json!({"query_id": query, "partition_ids": ["1", "2", "3", "9"]}),
    );
    assert_eq!(
        [0, 1, 2, 3].map(|at| &claimed["partitions"][at]["status"]),
        ["claimed", "busy", "backlog", "missing"]
    );
    rig.push("q", "quiet", 7..8);
    assert!(rig.pop("q/partition/quiet", POP).is_empty());
    let ack = json!({"leaseId": claimed["lease_id"], "status": "completed", "count": 0, "transactionId": ""});
    let close = cycle(&json!("1"), json!({"type": "delete", "key": "session"}), ack);
    assert_eq!(rig.client.post("/streams/v1/cycle", &close)["success"], true);
    assert_eq!(rig.client.post("/streams/v1/cycle", &close)["reason"], "bad_lease");
    assert_eq!(numbers(&rig.pop("q/partition/quiet", POP)), [7]);
}
