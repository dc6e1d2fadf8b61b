//! Ephemeral queues: what the routes take, and how answers and failures look.

use std::time::Duration;

use bytes::Bytes;
use queen_api::CallError;
use queen_api::ephemeral::{
    Delivered, Depth, Drops, EphemeralError, EphemeralList, GivenOptions, GroupDepth,
    PartitionDepth, QueueFigures, Refused, Verdict,
};
use queen_model::FullPolicy;
use serde_json::{Value, json};

use crate::fake_ephemeral::OPTIONS;
use crate::node::Node;

#[tokio::test]
async fn a_push_hands_payloads_on_as_they_are() {
    let node = Node::start().await;
    let body =
        r#"{"queue":"q/1","messages":[{"payload": { "b" : 1.0e2, "a":null }},{"payload":null}]}"#;
    node.post("/api/v1/ephemeral/push", body).await.assert_json(201, &json!({"pushed":2}));
    let named = r#"{"queue":"q","partition":"room:7","messages":[{"payload":1}]}"#;
    node.post("/api/v1/ephemeral/push", named).await;
    let empty = node.post("/api/v1/ephemeral/push", r#"{"queue":"q","messages":[]}"#).await;
    assert_eq!((empty.status, empty.json()), (201, json!({"pushed":0})));
    let pushed = node.fake.ephemeral.pushed.lock().unwrap().clone();
    let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    let expected: [(String, String, Vec<String>); 2] = [
        ("q/1".into(), "Default".into(), texts(&[r#"{ "b" : 1.0e2, "a":null }"#, "null"])),
        ("q".into(), "room:7".into(), texts(&["1"])),
    ];
    assert_eq!(pushed, expected, "nothing is asked for a push of nothing");
}

#[tokio::test]
async fn a_pop_asks_for_what_its_query_says_and_answers_messages_or_none() {
    let node = Node::start().await;
    let reply = node.get("/api/v1/ephemeral/pop?queue=q").await;
    reply.assert_json(200, &json!({"queue":"q","messages":[]}));
    let message = Delivered {
        epoch: 0xab,
        partition: "a\"b".into(),
        number: 7,
        attempts: 2,
        payload: Bytes::from_static(br#"{"x": 1}"#),
    };
    node.fake.ephemeral.messages.lock().unwrap().push(message);
    let path = "/api/v1/ephemeral/pop?queue=a%2Fb&partition=p&group=g&batch=99999&wait=true&timeout=999999&autoAck=true";
    let expected = json!({"queue":"a/b","messages":[
        {"id":"e:ab:a\"b:7","partition":"a\"b","attempts":2,"payload":{"x":1}}]});
    node.get(path).await.assert_json(200, &expected);
    node.get("/api/v1/ephemeral/pop?queue=q&wait=true&commitOnDelivery=true&batch=0").await;
    let asked = node.fake.ephemeral.popped.lock().unwrap().clone();
    let shown: Vec<_> = asked
        .iter()
        .map(|(pop, wait)| (&*pop.group, pop.partition.as_deref(), pop.batch, pop.commits, *wait))
        .collect();
    let seconds = Duration::from_secs;
    let expected = [
        ("__QUEUE_MODE__", None, 1, false, None),
        ("g", Some("p"), 10_000, true, Some(seconds(300))),
        ("__QUEUE_MODE__", None, 1, true, Some(seconds(30))),
    ];
    assert_eq!(shown, expected);
}

#[tokio::test]
async fn acks_are_answered_one_by_one() {
    let node = Node::start().await;
    let body = r#"{"queue":"q","group":"g","acks":[{"id":"a"},{"id":"b","status":"failed","error":"x"},
        {"id":"c","status":"retry"},{"id":"\"","status":"completed"}]}"#;
    let expected = json!({"results":[{"id":"a","outcome":"acked"},{"id":"b","outcome":"redelivered"},
        {"id":"c","outcome":"stale"},{"id":"\"","outcome":"unknown"}]});
    node.post("/api/v1/ephemeral/ack", body).await.assert_json(200, &expected);
    let settled = node.fake.ephemeral.settled.lock().unwrap().remove(0);
    let verdicts: Vec<Verdict> = settled.2.iter().map(|(_, verdict)| *verdict).collect();
    assert_eq!((&*settled.0, &*settled.1), ("q", "g"));
    let (done, failed) = (Verdict::Completed, Verdict::Failed);
    assert_eq!(verdicts, [done, failed, failed, done]);
}

fn options() -> Value {
    json!({"maxBytes":9,"maxLength":8,"policy":"dropOldest","ttlSeconds":null,"leaseSeconds":7,
        "retryLimit":6,"windowBuffer":null})
}

#[tokio::test]
async fn queues_are_declared_reset_and_removed() {
    let node = Node::start().await;
    let body = r#"{"queue":"q","options":{"ttlSeconds":60,"policy":"dropOldest"}}"#;
    let reply = node.post("/api/v1/ephemeral/configure", body).await;
    let expected = json!({"queue":"q","options":options(),"declared":true});
    reply.assert_json(201, &expected);
    let given = node.fake.ephemeral.configured.lock().unwrap()[0].1;
    let policy = Some(FullPolicy::DropOldest);
    assert_eq!(given, GivenOptions { ttl_s: Some(60), policy, ..GivenOptions::default() });
    let reset = node.post("/api/v1/ephemeral/reset", r#"{"queue":"abc"}"#).await;
    assert_eq!((reset.status, reset.json()), (200, json!({"queue":"abc","dropped":3})));
    for (name, deleted, declared) in
        [("declared", true, true), ("implicit", true, false), ("missing", false, false)]
    {
        let reply = node.send("DELETE", &format!("/api/v1/ephemeral/queue/{name}"), "").await;
        let expected = json!({"queue":name,"deleted":deleted,"declared":declared});
        reply.assert_json(200, &expected);
    }
}

#[tokio::test]
async fn only_a_depth_is_not_found() {
    let node = Node::start().await;
    let reply = node.get("/api/v1/ephemeral/queues/a%2Fb/depth").await;
    reply.assert_code(404, "ephemeral_queue_not_found");
    let (partition, group) = ("p".into(), "g".into());
    *node.fake.ephemeral.depth.lock().unwrap() = Some(Depth {
        is_declared: false,
        pending: 3,
        bytes: 40,
        partitions: vec![
            PartitionDepth { partition, pending: 3, bytes: 30 },
            PartitionDepth { partition: "r".into(), pending: 0, bytes: 10 },
        ],
        groups: vec![GroupDepth { group, pending: 3, skipped: 2 }],
    });
    let expected = json!({"queue":"q","group":"g","tier":"implicit","pending":3,"partitionsPending":1,
        "bytes":40,"partitions":[{"partition":"p","pending":3,"bytes":30},{"partition":"r","pending":0,"bytes":10}],
        "groups":[{"group":"g","pending":3,"skipped":2}]});
    node.get("/api/v1/ephemeral/queues/q/depth?group=g").await.assert_json(200, &expected);

    let drops = Drops { bounds: 1, ttl: 2, retry: 3 };
    let row = QueueFigures {
        queue: "q".into(),
        is_declared: true,
        length: 4,
        bytes: 5,
        partitions: 6,
        groups: 7,
        drops,
        options: OPTIONS,
    };
    *node.fake.ephemeral.list.lock().unwrap() = EphemeralList { queues: vec![row], node_bytes: 99 };
    let expected = json!({"queues":[{"queue":"q","tier":"declared","depth":4,"bytes":5,"partitions":6,
        "groups":7,"drops":{"bounds":1,"ttl":2,"retry":3},"options":options()}],"count":1,"cellBytes":99});
    node.get("/api/v1/ephemeral/queues").await.assert_json(200, &expected);
}

#[tokio::test]
async fn what_cannot_be_meant_is_one_code() {
    let node = Node::start().await;
    let long = format!("/api/v1/ephemeral/pop?queue={}", "x".repeat(513));
    for (method, path, body) in [
        ("POST", "/api/v1/ephemeral/push", "{"),
        ("POST", "/api/v1/ephemeral/push", r#"{"messages":[]}"#),
        ("POST", "/api/v1/ephemeral/push", r#"{"queue":"a\n","messages":[]}"#),
        ("POST", "/api/v1/ephemeral/push", r#"{"queue":"q","partition":"","messages":[]}"#),
        ("POST", "/api/v1/ephemeral/push", r#"{"queue":"q","messages":[{"data":1}]}"#),
        ("GET", "/api/v1/ephemeral/pop", ""),
        ("GET", "/api/v1/ephemeral/pop?queue=q&wait=1", ""),
        ("GET", "/api/v1/ephemeral/pop?queue=q&batch=many", ""),
        ("GET", "/api/v1/ephemeral/pop?queue=q&group=", ""),
        ("GET", &long, ""),
        ("POST", "/api/v1/ephemeral/ack", r#"{"queue":"q"}"#),
        ("POST", "/api/v1/ephemeral/ack", r#"{"queue":"q","acks":[{"id":"a","status":"dlq"}]}"#),
        ("POST", "/api/v1/ephemeral/configure", r#"{"queue":"q","options":{"ttl":1}}"#),
        ("POST", "/api/v1/ephemeral/configure", r#"{"queue":"q","options":{"ttlSeconds":1.5}}"#),
        ("POST", "/api/v1/ephemeral/reset", "{}"),
        ("DELETE", "/api/v1/ephemeral/queue/%01", ""),
    ] {
        let reply = node.send(method, path, body).await;
        let code = reply.json()["code"].clone();
        assert_eq!((reply.status, code), (400, json!("ephemeral_bad_request")), "{path} {body}");
    }
}

#[tokio::test]
async fn bounds_have_their_codes() {
    let node = Node::start().await;
    for (error, status, code, retry_after) in [
        (Refused::QueueFull.into(), 429, "queue_full", None),
        (Refused::NodeFull.into(), 503, "ephemeral_unavailable", Some("1")),
        (Refused::RateLimited { retry_after_s: 4 }.into(), 429, "rate_limited", Some("4")),
        (EphemeralError::Call(CallError::LeadLost), 503, "owner_moved", Some("1")),
    ] {
        node.fake.ephemeral.refusals.lock().unwrap().push_back(error);
        let body = r#"{"queue":"q","messages":[{"payload":1}]}"#;
        let reply = node.post("/api/v1/ephemeral/push", body).await;
        reply.assert_code(status, code);
        let header = retry_after.map(|seconds| format!("retry-after: {seconds}"));
        assert!(header.is_none_or(|line| reply.has_header(&line)), "{reply:?}");
    }
}
