//! Links, and the other fields that Queen MQ's clients expect from version 2.9 on.

use serde_json::{Value, json};

use super::Rig;

fn commit(rig: &mut Rig, body: &Value) -> Value {
    rig.client.post("/api/v1/transaction", body)
}

fn link(message: &Value) -> Value {
    let from = json!({"partitionId": message["partitionId"], "offset": message["offset"], "transactionId": message["transactionId"]});
    json!({"type": "link", "queue": "out", "from": from, "headers": {"b": "link"}})
}

/// A node with one popped message that has headers.
fn with_source() -> (Rig, Value) {
    let mut rig = Rig::new();
    let item = json!({"queue": "q", "partition": "p", "transactionId": "t", "payload": [1], "headers": {"a": "own", "b": "own"}});
    rig.client.post("/api/v1/push", &json!({"items": [item]}));
    let message = rig.pop("q", "").remove(0);
    (rig, message)
}

fn assert_copy(rig: &mut Rig, message: &Value, header: &str) {
    let copy = rig.pop("out", "batch=1").remove(0);
    assert_eq!(
        ["id", "transactionId", "data"].map(|it| &copy[it]),
        ["id", "transactionId", "data"].map(|it| &message[it])
    );
    assert_eq!(copy["headers"], json!({"a": "own", "b": header}));
}

#[test]
fn a_link_is_a_copy_with_the_ids_and_headers_and_a_duplicate_commits() {
    let (mut rig, message) = with_source();
    let first = commit(&mut rig, &json!({"operations": [link(&message)]}));
    assert_eq!(
        (&first["results"][0]["type"], &first["results"][0]["messageId"]),
        (&json!("link"), &message["id"])
    );
    let push = json!({"type": "push", "queue": "out", "payload": 2});
    let second = commit(&mut rig, &json!({"operations": [link(&message), push]}));
    assert_eq!(
        (&second["success"], &second["results"][0]["duplicate"]),
        (&json!(true), &json!(true))
    );
    assert_eq!(rig.client.get("/api/v1/resources/queues/out")["totals"]["total"], 2);
    assert_copy(&mut rig, &message, "link");
}

#[test]
fn a_link_needs_its_source_unless_it_repeats_a_committed_transaction() {
    let (mut rig, message) = with_source();
    let keyed = json!({"operations": [link(&message)], "idempotencyKey": "k"});
    let first = commit(&mut rig, &keyed);
    for (field, value, reason) in
        [("offset", json!(1), "source_gone"), ("transactionId", json!("u"), "source_mismatch")]
    {
        let mut wrong = link(&message);
        wrong["from"][field] = value;
        assert_eq!(commit(&mut rig, &json!({"operations": [wrong]}))["reason"], reason);
    }
    assert_eq!(rig.client.send("DELETE", "/api/v1/resources/queues/q?force=true", "").0, 200);
    assert_eq!(commit(&mut rig, &json!({"operations": [link(&message)]}))["reason"], "source_gone");
    assert_eq!(commit(&mut rig, &keyed), first);
}

#[test]
fn a_binary_transaction_and_a_cycle_have_links() {
    let (mut rig, message) = with_source();
    let body = super::next::binary(&json!({"operations": [link(&message)]}));
    let done = rig.client.send_bytes("POST", "/api/v1/transaction", &body).1;
    assert_eq!(
        [&done["results"][0]["type"], &done["results"][1]["type"]],
        ["link", "push"],
        "{done}"
    );
    assert_copy(&mut rig, &message, "link");

    let (mut rig, message) = with_source();
    let query = rig.client.post(
        "/streams/v1/queries",
        &json!({"name": "n", "source_queue": "q", "config_hash": "h"}),
    );
    let item = json!({"queue": "out", "payload": "for older brokers", "link": {"offset": 0, "transactionId": "t"}});
    let cycle = json!({"query_id": query["query_id"], "partition_id": message["partitionId"], "push_items": [item],
        "ack": {"leaseId": message["leaseId"]}});
    assert_eq!(rig.client.post("/streams/v1/cycle", &cycle)["success"], true);
    assert_copy(&mut rig, &message, "own");
}

#[test]
fn a_rollback_starts_with_the_prefix_of_its_reason() {
    let (mut rig, message) = with_source();
    let duplicate =
        json!({"type": "push", "queue": "q", "partition": "p", "transactionId": "t", "payload": 1});
    let ack = json!({"type": "ack", "partitionId": message["partitionId"], "transactionId": "t", "leaseId": "stale"});
    let condition = json!({"op": "delete", "ns": "n", "key": "k", "expect": 7, "required": true});
    for (body, prefix) in [
        (json!({"operations": [duplicate]}), "QDUP "),
        (json!({"operations": [ack]}), "QTXN "),
        (json!({"kv": [condition]}), "QKV "),
    ] {
        let error = commit(&mut rig, &body)["error"].take();
        assert!(error.as_str().unwrap().starts_with(prefix), "{error}");
    }
}

#[test]
fn a_reading_queue_is_refused() {
    let mut rig = Rig::new();
    let mut status = |from: Value| {
        rig.client
            .send("POST", "/api/v1/configure", &json!({"queue": "r", "from": from}).to_string())
            .0
    };
    assert_eq!(status(json!(["q"])), 400);
    assert_eq!(status(Value::Null), 200);
}

#[test]
fn a_put_says_when_its_key_expires() {
    let mut rig = Rig::new();
    let put = json!({"op": "put", "ns": "n", "key": "k", "value": 1, "ttlSeconds": 600});
    let written =
        rig.client.post("/api/v1/kv", &json!({"operations": [put]}))["results"][0]["expiresAt"]
            .take();
    assert!(written.is_string());
    assert_eq!(written, rig.client.get("/api/v1/kv/n/k")["expiresAt"]);
}

#[test]
fn every_count_shows_the_unread_messages() {
    let mut rig = Rig::with_messages("q", 0..3);
    rig.pop("q", "consumerGroup=g&wait=false&where=partition%3D%27other%27");
    for (path, pointer) in [
        ("queues/q", "/totals/unread"),
        ("queues/q", "/partitions/0/unread"),
        ("queues", "/queues/0/messages/unread"),
        ("overview", "/messages/unread"),
        ("queues/q/depth", "/unread"),
    ] {
        assert_eq!(
            rig.client.get(&format!("/api/v1/resources/{path}")).pointer(pointer),
            Some(&json!(3)),
            "{path}"
        );
    }
}
