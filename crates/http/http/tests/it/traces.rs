//! Traces: what is stored of a request and what is shown of that.

use queen_api::{TraceName, TraceNames, TracePage, TracesOf};
use queen_record::ids::{Micros, PartitionId};
use serde_json::json;

use crate::fake::ID_TEXT;
use crate::node::Node;

#[tokio::test]
async fn a_trace_is_shown_with_every_field_in_both_spellings() {
    let node = Node::start().await;
    let body = format!(
        r#"{{"transactionId":"t","partitionId":"7","traceId":"{ID_TEXT}","message_id":"m","eventType":"info",
            "traceNames":["b","a","b",""],"data":{{"text":"é", "n":1.50}}}}"#
    );
    let reply = node.post("/api/v1/traces", &body).await;
    reply.assert_json(201, &json!({"success":true,"traceId":ID_TEXT}));
    let stored = node.fake.traces.lock().unwrap().pop().unwrap();
    assert_eq!(stored.names, ["a", "b"]);
    *node.fake.reads.traces.lock().unwrap() =
        TracePage { rows: vec![(stored.body, Micros(1_000_001))], total: 9 };
    let reply = node.get("/api/v1/traces/7/t?limit=5&offset=2").await;
    let time = "1970-01-01T00:00:01.000001Z";
    let trace = json!({"traceId":ID_TEXT,"trace_id":ID_TEXT,"messageId":"m","message_id":"m",
        "transactionId":"t","transaction_id":"t","consumerGroup":null,"consumer_group":null,
        "eventType":"info","event_type":"info","worker":null,"worker_id":null,"partitionId":"7",
        "partition_id":"7","createdAt":time,"created_at":time,"names":["a","b"],"trace_names":["a","b"],
        "queue_name":"in","partition_name":"p","data":{"text":"é","n":1.5},"message_payload":null});
    let expected =
        json!({"traces":[trace],"events":[trace],"total":9,"pagination":{"limit":5,"offset":2}});
    reply.assert_json(200, &expected);
    // As it was sent.
    assert!(reply.body.contains(r#""data":{"text":"é", "n":1.50}"#), "{reply:?}");
    assert_eq!(node.get("/api/v1/traces/by-name/a/b").await.status, 200);
    let asked = node.fake.reads.trace_queries.lock().unwrap().split_off(0);
    assert_eq!(asked[0].of, TracesOf::Message(PartitionId(7), "t".to_owned()));
    assert_eq!((&asked[1].of, asked[1].limit), (&TracesOf::Name("a/b".to_owned()), 200));
}

#[tokio::test]
async fn what_cannot_be_traced_is_refused() {
    let node = Node::start().await;
    let reply = node.post("/api/v1/traces", r#"{"partitionId":"7"}"#).await;
    assert_eq!((reply.status, &reply.json()["error"]), (400, &json!("transactionId is required")));
    for partition in ["\"404\"", "\"x\"", "null"] {
        let body = format!(r#"{{"transactionId":"t","partitionId":{partition}}}"#);
        let expected = json!({"success":false,"error":"Partition not found"});
        node.post("/api/v1/traces", &body).await.assert_json(404, &expected);
    }
    let names = vec!["\"n\""; 65].join(",");
    let body = format!(r#"{{"transactionId":"t","partitionId":7,"traceNames":[{names}]}}"#);
    assert_eq!(node.post("/api/v1/traces", &body).await.status, 400);
}

#[tokio::test]
async fn names_are_counted() {
    let node = Node::start().await;
    let name = |name: &str, messages| TraceName {
        name: name.to_owned(),
        traces: 3,
        messages,
        last: Micros(0),
    };
    let rows = vec![name("a", Some(2)), name("b", None)];
    *node.fake.reads.trace_names.lock().unwrap() = TraceNames { rows, total: 2 };
    let answer = node.get("/api/v1/traces/names").await.json();
    let row = |name: &str, count: Option<u64>| json!({"trace_name":name,"trace_count":3,"message_count":count,"last_seen":"1970-01-01T00:00:00.000000Z"});
    let expected = json!({"trace_names":[row("a", Some(2)), row("b", None)],"total":2,
        "pagination":{"limit":100,"offset":0}});
    assert_eq!(answer, expected);
}
