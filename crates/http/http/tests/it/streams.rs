//! Stream processors: what is read from a request and what is answered.

use bytes::Bytes;
use queen_api::{
    BatchSettle, BatchStep, CycleAnswer, QueryStateRow, RefusalKind, Registered, Rollback, StateOp,
};
use queen_record::ids::{Micros, PartitionId, Uuid};
use serde_json::json;

use crate::fake::{ID, ID_TEXT};
use crate::node::Node;

#[tokio::test]
async fn a_registration_says_what_it_came_to() {
    let node = Node::start().await;
    let body =
        r#"{"name":"n","source_queue":"in","config_hash":"h","sink_queue":"","reset":false}"#;
    for (done, fresh, reset) in [
        (Registered::Fresh(ID), true, false),
        (Registered::Known(ID), false, false),
        (Registered::Reset(ID), false, true),
    ] {
        node.fake.registered.lock().unwrap().push_back(done);
        let expected = json!({"success":true,"query_id":ID_TEXT,"name":"n","config_hash":"h",
            "fresh":fresh,"reset":reset});
        node.post("/streams/v1/queries", body).await.assert_json(200, &expected);
    }
    assert_eq!(node.fake.registrations.lock().unwrap()[0].sink, None);
    node.fake.registered.lock().unwrap().push_back(Registered::Differs(ID));
    let reply = node.post("/streams/v1/queries", body).await;
    assert_eq!((reply.status, &reply.json()["success"]), (409, &json!(false)));
    assert!(reply.json()["error"].as_str().unwrap().starts_with("config_hash mismatch"));
    for missing in ["name", "source_queue", "config_hash"] {
        let body =
            body.replace(&format!("\"{missing}\":\""), &format!("\"{missing}\":\"\",\"x\":\""));
        let reply = node.post("/streams/v1/queries", &body).await.expect_status(400);
        assert_eq!(reply.json()["error"], format!("{missing} is required"));
    }
}

#[tokio::test]
async fn state_is_shown_as_it_was_kept() {
    let node = Node::start().await;
    let path = "/streams/v1/state/get";
    let body = format!(
        r#"{{"query_id":"{ID_TEXT}","partition_id":"7","keys":[],"key_prefix":"t","ripe_at_or_before":20}}"#
    );
    node.post(path, &body).await.assert_json(404, &json!({"error":"not found"}));
    let row = |key: &str, value: &'static str| QueryStateRow {
        key: key.to_owned(),
        value: Bytes::from_static(value.as_bytes()),
        updated: Micros(1_000_001),
    };
    *node.fake.reads.state.lock().unwrap() = Some(vec![
        row("t\u{1f}a", r#"{"windowEnd":20, "acc":1.50}"#),
        row("t\u{1f}b", r#"{"windowEnd":21}"#),
    ]);
    let reply = node.post(path, &body).await;
    let expected = "{\"success\":true,\"rows\":[{\"key\":\"t\\u001fa\",\
                    \"value\":{\"windowEnd\":20, \"acc\":1.50},\"updated_at\":\"1970-01-01T00:00:01.000001Z\"}]}";
    assert_eq!((reply.status, &*reply.body), (200, expected));
    let all = format!(r#"{{"query_id":"{ID_TEXT}","partition_id":7,"keys":["a","b"]}}"#);
    assert_eq!(node.post(path, &all).await.json()["rows"].as_array().unwrap().len(), 2);
    let asked = node.fake.reads.state_queries.lock().unwrap().pop().unwrap();
    assert_eq!((asked.partition, asked.keys.unwrap().len()), (PartitionId(7), 2));
    let stranger = r#"{"query_id":"no-id","partition_id":"7"}"#;
    assert_eq!(node.post(path, stranger).await.status, 404);
    assert_eq!(node.post(path, r#"{"query_id":"no-id"}"#).await.status, 400);
}

#[tokio::test]
async fn a_cycle_is_one_call_with_one_end() {
    let node = Node::start().await;
    let path = "/streams/v1/cycle";
    let body = format!(
        r#"{{"query_id":"{ID_TEXT}","partition_id":"7","consumer_group":"",
          "state_ops":[{{"type":"upsert","key":"k","value":{{ "a":1}}}},{{"type":"delete","key":"l"}}],
          "push_items":[{{"queue":"out","partition":"p","payload":1,"transactionId":"t"}},{{"queue":"out","data":2}}],
          "ack":{{"transactionId":"x","leaseId":"{ID_TEXT}","status":"completed","count":3}}}}"#
    );
    let reply = node.post(path, &body).await;
    let push = |id: &str| json!({"queueName":"out","messageId":ID_TEXT,"transactionId":id,"status":"created"});
    let expected = json!({"success":true,"query_id":ID_TEXT,"partition_id":"7","queueName":"in",
        "state_ops_applied":2,"push_results":[push("t"), push(ID_TEXT)],
        "ack_result":{"success":true,"count":3,"lease_released":true,"dlq":false}});
    reply.assert_json(200, &expected);
    let asked = node.fake.cycles.lock().unwrap().pop().unwrap();
    let lease = Uuid::parse(ID_TEXT);
    let settle = BatchSettle { group: "__QUEUE_MODE__".to_owned(), lease, step: BatchStep::Whole };
    assert_eq!((asked.settle, asked.ops.len()), (Some(settle), 2));
    let kept = StateOp::Put { key: "k".to_owned(), value: Bytes::from_static(b"{ \"a\":1}") };
    assert_eq!(asked.ops[0], kept);

    let flush = format!(r#"{{"query_id":"{ID_TEXT}","partition_id":"7","ack":null}}"#);
    let reply = node.post(path, &flush).await;
    assert_eq!((reply.status, &reply.json()["ack_result"]), (200, &json!(null)));
    let error = "cycle rolled back: invalid or expired lease".to_owned();
    let refused = CycleAnswer::RolledBack(Rollback { reason: RefusalKind::RejectedAck, error });
    for (end, status) in
        [(refused, 200), (CycleAnswer::NoQuery, 404), (CycleAnswer::NoPartition, 404)]
    {
        node.fake.cycle_ends.lock().unwrap().push_back(end);
        let reply = node.post(path, &flush).await;
        assert_eq!((reply.status, &reply.json()["success"]), (status, &json!(false)));
    }
    let bare = r#"{"query_id":"","partition_id":"7"}"#;
    assert_eq!(node.post(path, bare).await.status, 400);
}
