//! A partition has a number and a UUID, and every route accepts both.

use serde_json::{Value, json};

use super::{Rig, all_succeed};
use crate::client::rows;

/// The UUID of a partition of the queue `q`, as the message list shows it.
fn uuid(rig: &mut Rig, partition: &str) -> String {
    let page = rig.client.get(&format!("/api/v1/messages?queue=q&partition={partition}"));
    let uuid = page["messages"][0]["partitionId"].as_str().unwrap();
    assert_eq!(uuid.len(), 36);
    uuid.to_owned()
}

#[test]
fn acks_and_transactions_accept_a_uuid() {
    let mut rig = Rig::with_messages("q", 0..7);
    let id = uuid(&mut rig, "p");
    assert_eq!(
        rig.client.get("/api/v1/messages/search?queue=q&transactionId=p-0")["messages"][0]["partitionId"],
        id
    );
    rig.pop("q", "batch=7");
    let ack = |n: u32| json!({"type": "ack", "transactionId": format!("p-{n}"), "partitionId": id});
    let operations = |n| json!({"operations": [ack(n)]});
    for (path, body, success) in [
        ("ack", ack(0), "/0/success"),
        ("ack/batch", json!({"acknowledgments": [ack(1)]}), "/0/success"),
        ("ack/pop/q", ack(2), "/result/0/success"),
        ("transaction", operations(3), "/success"),
        ("transaction/pop/q", operations(4), "/result/success"),
    ] {
        let response = rig.client.post(&format!("/api/v1/{path}"), &body);
        assert_eq!(response.pointer(success), Some(&json!(true)), "{path}: {response}");
    }
    let (_, response) =
        rig.client.send_bytes("POST", "/api/v1/transaction", &super::next::binary(&operations(5)));
    assert_eq!(response["success"], true, "{response}");
    let ran = crate::commands::run(
        &rig.node.url(),
        &["ack", "p-6", "--partition-id", &id, "--status", "dlq", "--yes"],
        b"",
    );
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert_eq!(rig.client.get(&format!("/api/v1/messages/{id}/p-6"))["status"], "dead_letter");
    assert_eq!(
        rig.client.post(&format!("/api/v1/messages/{id}/p-6/retry"), &json!({}))["result"],
        "moved"
    );
}

#[test]
fn every_uuid_is_found_among_many_partitions_and_gaps() {
    let mut rig = Rig::new();
    for round in 0..8 {
        let item = |n: u32| json!({"queue": if n.is_multiple_of(3) { "gone" } else { "q" }, "partition": format!("{round}-{n}"), "payload": n});
        rig.client.post("/api/v1/push", &json!({"items": (0..40).map(item).collect::<Vec<_>>()}));
    }
    rig.client.send("DELETE", "/api/v1/resources/queues/gone", "");
    let page = rig.client.get("/api/v1/messages?queue=q&limit=1000");
    let ack = |row: &Value| json!({"transactionId": row["transactionId"], "partitionId": row["partitionId"]});
    let mut acks: Vec<Value> = rows(&page["messages"]).map(ack).collect();
    acks.push(json!({"transactionId": "t", "partitionId": "01a16d65-4e4f-7001-bf27-b56a9334d445"}));
    let results = rig.client.post("/api/v1/ack", &json!({"acknowledgments": acks}));
    let (unknown, known) = results.as_array().unwrap().split_last().unwrap();
    assert!(known.len() == 208 && all_succeed(known), "{results}");
    assert_eq!(unknown["success"], false);
}

#[test]
fn the_stream_routes_accept_a_uuid() {
    let mut rig = Rig::with_messages("q", 0..1);
    let id = uuid(&mut rig, "p");
    let query = json!({"name": "s", "source_queue": "q", "config_hash": "h"});
    let query = rig.client.post("/streams/v1/queries", &query)["query_id"].take();
    rig.pop("q", "consumerGroup=streams.s&subscriptionMode=all&autoAck=true");
    let mut post = |path: &str, mut body: Value| {
        body["query_id"] = query.clone();
        rig.client.post(&format!("/streams/v1/{path}"), &body)
    };
    let upsert = json!({"type": "upsert", "key": "k", "value": 1});
    assert_eq!(post("cycle", json!({"partition_id": id, "state_ops": [upsert]}))["success"], true);
    assert_eq!(post("state/get", json!({"partition_id": id}))["rows"][0]["value"], 1);
    assert_eq!(post("state/partitions", json!({"after": id}))["partitions"], json!([]));
    assert_eq!(post("claim", json!({"partition_ids": [id]}))["partitions"][0]["status"], "claimed");
}
