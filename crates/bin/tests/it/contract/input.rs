//! Imperfect requests: read as they were meant, warned about, or refused.

use serde_json::json;

use super::{Rig, all_succeed, numbers};

const SEEK: &str = "/api/v1/consumer-groups/g/queues/q/seek";
const CONSUME: &str = "consumerGroup=g&subscriptionMode=earliest&autoAck=true";

#[track_caller]
pub(super) fn assert_warns(rig: &Rig, expected: &str) {
    let warnings = &rig.client.warnings;
    assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{expected}: {warnings:?}");
}

#[test]
fn a_seek_takes_its_target_from_the_query_string_or_the_body() {
    let mut rig = Rig::with_messages("q", 0..2);
    for (query, body, expected) in [
        ("timestamp=latest", "", 0),
        ("timestamp=2020-01-01", "", 2),
        ("timestamp=2020-01-01T00:00:00+01:00", "{}", 2),
        ("", "\u{feff}{\"timestamp\":\"earliest\"}", 2),
        ("", r#"{"timestamp":1577836800000}"#, 2),
    ] {
        assert_eq!(
            rig.client.send("POST", &format!("{SEEK}?{query}"), body).0,
            200,
            "{query} {body}"
        );
        assert_eq!(rig.pop("q", CONSUME).len(), expected, "{query} {body}");
    }
}

#[test]
fn a_destructive_route_refuses_what_it_would_ignore() {
    let mut rig = Rig::with_messages("q", 0..3);
    rig.pop("q", &format!("{CONSUME}&batch=1"));
    for (method, path, body) in [
        ("POST", &*format!("{SEEK}?timestmap=2020-01-01"), ""),
        ("POST", SEEK, ""),
        ("POST", &format!("{SEEK}?timestamp="), ""),
        ("POST", &format!("{SEEK}?toEnd=false"), ""),
        ("POST", &format!("{SEEK}?timestamp=2020-01-01"), r#"{"toEnd":true}"#),
        ("POST", SEEK, r#"{"toEnd":true,"partition":"other"}"#),
        ("DELETE", "/api/v1/resources/queues/q?dryRun=true", ""),
        ("DELETE", "/api/v1/resources/queues/q", r#"{"partition":"other"}"#),
        ("DELETE", "/api/v1/consumer-groups/g?queue=other", ""),
        ("DELETE", "/api/v1/dlq?queue=other&queue=q", ""),
        ("DELETE", "/api/v1/dlq?queue=q&group=other", ""),
        ("DELETE", "/api/v1/kv/ns/key", r#"{"expected":1}"#),
        ("POST", "/api/v1/ephemeral/reset", r#"{"queue":"e","partition":"other"}"#),
    ] {
        assert_eq!(rig.client.send(method, path, body).0, 400, "{path} {body}");
    }
    assert_eq!(numbers(&rig.pop("q", CONSUME)), [1, 2]);
}

#[test]
fn input_without_effect_is_named_in_a_warning() {
    let mut rig = Rig::new();
    for (options, expected) in [
        (json!({"leaseTimeMs": 5}), "\"leaseTimeMs\" (did you mean leaseTime?)"),
        (json!({"retryLimit": -1}), "retryLimit"),
        (json!({"ttl": 1}), "ttl"),
        (json!({"maxSize": 1}), "maxSize"),
        (json!({"retentionSeconds": 60}), "retentionEnabled"),
        (json!({"mode": "replace"}), "outside options"),
    ] {
        rig.configure("q", &options);
        assert_warns(&rig, expected);
    }
    assert_eq!(
        rig.client.get("/api/v1/resources/queues/q")["warnings"].as_array().unwrap().len(),
        4
    );
    rig.client.post("/api/v1/push", &json!({"items": [{"queue": "r", "note": "p", "payload": 1}]}));
    assert_warns(&rig, "note");
    for (query, expected) in [
        ("timeuot=5", "did you mean timeout"),
        ("batch=0", "batch"),
        ("consumerGroup=g&subscriptionFrom=yesterday", "\"yesterday\""),
        ("consumerGroup=g&subscriptionMode=newest", "\"newest\""),
        ("subscriptionMode=new", "without consumerGroup"),
    ] {
        rig.pop("q", query);
        assert_warns(&rig, expected);
    }
    let defaults = rig.configure("fresh", &json!({}))["options"].clone();
    rig.configure("fresh", &defaults);
    assert_eq!(rig.client.warnings, [""; 0]);
    assert!(rig.node.stop().contains("request warning: ttl has no effect"));
}

#[test]
fn a_near_miss_that_would_change_the_result_is_refused() {
    let mut rig = Rig::with_messages("q", 0..1);
    let item = |name: &str| json!([{"queue": "q", "payload": 1, name: "x"}]);
    let operation = json!({"type": "push", "items": item("transactionID")});
    let ack = json!({"transactionId": "x", "partitionId": "1", "group": "g"});
    let timer = json!([{"op": "schedule", "queue": "q", "timerKey": "k", "delayMs": 0, "txn": "t",
        "payload": "MQ==", "Partition": "p"}]);
    let put = json!({"value": 1, "ttlSeconds": 60, "expected": 7});
    let options = json!({"queue": "q", "options": {"encryption_enabled": true}});
    for (method, path, body, meant) in [
        ("POST", "push", json!({"items": item("transaction_id")}), "transactionId"),
        ("POST", "push", json!({"items": item("partiton")}), "partition"),
        ("POST", "transaction", json!({"operations": [operation]}), "transactionId"),
        (
            "POST",
            "transaction",
            json!({"operations": [], "idempotency_key": "k"}),
            "idempotencyKey",
        ),
        ("POST", "ack", ack, "consumerGroup"),
        ("POST", "timers", timer, "partition"),
        ("PUT", "kv/ns/key", put, "expect"),
        ("POST", "configure", options, "encryptionEnabled"),
        ("GET", "pop/queue/q?group=g", json!({}), "consumerGroup"),
        ("GET", "pop/queue/q?consumerGroup=g&subscription_mode=all", json!({}), "subscriptionMode"),
    ] {
        let (status, error) =
            rig.client.send(method, &format!("/api/v1/{path}"), &body.to_string());
        assert!(
            status == 400 && error.to_string().contains(&format!("use {meant}.")),
            "{path}: {error}"
        );
    }
    assert_eq!(numbers(&rig.pop("q", CONSUME)), [0]);
}

#[test]
fn an_ack_is_not_misread() {
    let mut rig = Rig::with_messages("q", 0..1);
    let pop = "consumerGroup=g&subscriptionMode=all";
    for status in ["nack", "error"] {
        let messages = rig.pop("q", pop);
        assert!(messages.len() == 1 && all_succeed(&rig.ack(Some("g"), &messages, status)));
    }
    let messages = rig.pop("q", pop);
    let mut unfenced = messages.clone();
    unfenced[0]["leaseId"].take();
    for messages in [&messages, &unfenced] {
        let results = rig.ack(None, messages, "completed");
        assert!(results[0]["error"].as_str().unwrap().ends_with("consumerGroup of its pop, \"g\""));
    }
    let items = [messages[0].clone(), json!({"transactionId": "x", "partitionId": "99"})];
    let batch = json!({"acknowledgments": items, "status": "retry", "answer": "counts"});
    let counts = rig.client.post("/api/v1/ack/batch", &batch);
    assert_eq!(counts, json!({"count": 2, "success": 1, "failed": 1, "error": "no partition 99"}));
    let messages = rig.pop("q", pop);
    rig.ack(Some("g"), &messages, "finished");
    assert_warns(&rig, "\"finished\" is treated as completed");
}

#[test]
fn an_offset_lookup_takes_earliest_and_latest() {
    let mut rig = Rig::with_messages("q", 0..3);
    let entries =
        ["earliest", "latest"].map(|at| json!({"queue": "q", "partition": "p", "timestamp": at}));
    let found = rig.client.post("/api/v1/fetch/offsets", &json!({"entries": entries}));
    assert_eq!([0, 1].map(|at| &found["entries"][at]["offset"]), [0, 3]);
}

#[test]
fn a_failure_that_a_later_ack_has_overtaken_is_not_confirmed() {
    let mut rig = Rig::with_messages("q", 0..2);
    let messages = rig.pop("q", "");
    for _repeat in 0..2 {
        assert!(all_succeed(&rig.ack(None, &messages[1..], "dlq")));
    }
    assert!(!all_succeed(&rig.ack(None, &messages[..1], "failed")));
}

#[test]
fn a_failed_ack_warns_until_somebody_chooses_a_retry_delay() {
    let mut rig = Rig::new();
    for (queue, options, status, warns) in [
        ("plain", json!({}), "failed", true),
        ("completed", json!({}), "completed", false),
        ("preset", json!({"preset": "recommended"}), "failed", false),
        ("chosen", json!({"retryDelay": 0}), "failed", false),
        ("once", json!({"retryLimit": 0}), "failed", false),
    ] {
        rig.configure(queue, &options);
        rig.push(queue, "p", 0..1);
        let popped = rig.pop(queue, "");
        assert!(all_succeed(&rig.ack(None, &popped, status)));
        let warnings = rig.client.warnings.concat();
        assert_eq!(warnings.contains(r#"the preset "recommended""#), warns, "{queue}: {warnings}");
    }
}

#[test]
fn a_retry_limit_beyond_max_deliveries_warns_in_any_order() {
    const NEVER: &str = "retryLimit is never reached, because maxDeliveries";
    let mut rig = Rig::new();
    rig.configure("both", &json!({"preset": "recommended", "retryLimit": 30}));
    assert_warns(&rig, NEVER);
    rig.configure("both", &json!({"maxDeliveries": 30}));
    assert_warns(&rig, NEVER);
    assert_eq!(rig.configure("both", &json!({"maxDeliveries": 31}))["warnings"], json!([]));
    assert_eq!(rig.configure("later", &json!({"retryLimit": 30}))["warnings"], json!([]));
    rig.configure("later", &json!({"preset": "recommended"}));
    assert_warns(&rig, NEVER);
}
