//! Retry options, settings and reports over HTTP.

use serde_json::json;

use super::{Rig, numbers};

#[test]
fn the_delay_comes_from_the_ack_or_the_queue_or_the_node() {
    let mut rig = Rig::with(&[("QUEEN_DEFAULT_RETRY_DELAY_MS", "600000")]);
    let options =
        json!({"retryDelay": 1000, "retryBackoff": 1.5, "retryJitter": 0.2, "maxDeliveries": 5});
    let policy = json!({"delayMs": 1000, "source": "queue", "backoff": 1.5, "delayMaxMs": 3_600_000, "jitter": 0.2,
        "retryLimit": 3, "maxDeliveries": 5});
    assert_eq!(rig.configure("own", &options)["retryPolicy"], policy);
    assert_eq!(rig.configure("q", &json!({}))["retryPolicy"]["source"], "node");
    for options in
        [json!({"retryBackoff": 0.5}), json!({"retryJitter": 20}), json!({"maxDeliveries": -1})]
    {
        let body = json!({"queue": "own", "options": options}).to_string();
        assert_eq!(rig.client.send("POST", "/api/v1/configure", &body).0, 400, "{options}");
    }

    rig.push("q", "p", 0..1);
    let mut nack = json!({"transactionId": "p-0", "partitionId": rig.pop("q", "")[0]["partitionId"], "status": "failed", "delayMs": 20});
    rig.client.post("/api/v1/ack", &nack);
    assert_eq!(numbers(&rig.pop("q", "wait=true")), [0]);
    nack["type"] = json!("ack");
    rig.client.post("/api/v1/transaction", &json!({"operations": [nack]}));
    assert_eq!(numbers(&rig.pop("q", "wait=true")), [0]);
    nack["delayMs"].take();
    rig.client.post("/api/v1/transaction", &json!({"operations": [nack]}));

    let mut rig = rig.restarted(&[]);
    assert!(rig.pop("q", "").is_empty());
    assert_eq!(rig.client.get("/api/v1/resources/queues/own")["retryPolicy"], policy);
}

#[test]
fn a_message_is_a_suspect_after_two_expired_leases_or_before_its_last_delivery() {
    for (max, expected) in [(5, &[false, false, true][..]), (2, &[false, true]), (0, &[false; 3])] {
        let mut rig = Rig::with_queue("q", &json!({"leaseTime": 1, "maxDeliveries": max}));
        rig.push("q", "p", 0..1);
        for (attempt, is_suspect) in (1..).zip(expected) {
            let popped = rig.client.get("/api/v1/pop/queue/q?wait=true");
            assert_eq!(popped["messages"][0]["deliveryAttempt"], attempt);
            assert_eq!(popped["suspect"] == true, *is_suspect, "{max}: {popped}");
        }
    }
}

#[test]
fn a_stuck_partition_is_named() {
    let mut rig = Rig::with_queue("q", &json!({"leaseTime": 1, "retryLimit": 2}));
    rig.push("q", "p", 0..1);
    for _ in 0..4 {
        assert_eq!(numbers(&rig.pop("q", "wait=true&consumerGroup=g&subscriptionMode=all")), [0]);
    }
    let row = json!({"queue": "q", "partition": "p", "consumerGroup": "g", "offset": 0, "expiredLeases": 3});
    assert_eq!(rig.client.get("/api/v1/resources/stuck-partitions")["partitions"], json!([row]));
    let metrics = rig.node.ask("GET", "/metrics/prometheus", "");
    assert!(
        metrics.contains(
            r#"queen_stuck_partition_expired_leases{queue="q",partition="p",group="g"} 3"#
        )
    );
    assert!(rig.node.stop().contains("partition is stuck"));
}

#[test]
fn the_retries_of_different_partitions_share_pops() {
    for preset in ["recommended", "jobs"] {
        let mut rig = Rig::with_queue("q", &json!({"preset": preset, "retryDelay": 0}));
        for partition in 0..64 {
            rig.push("q", &format!("customer-{partition}/spread-0"), 0..1);
        }
        for attempt in 1..=3 {
            let messages = rig.pop("q", "consumerGroup=g&partitions=64&perPartition=1");
            assert_eq!(messages.len(), 64, "{preset}, attempt {attempt}");
            rig.ack(Some("g"), &messages, "failed");
        }
    }
}

#[test]
fn a_partition_that_is_released_alone_keeps_its_place_and_a_whole_lease_does_not() {
    for limits in [json!({}), json!({"perKey": {"separator": "/"}})] {
        let mut rig = Rig::new();
        for n in 0..6 {
            rig.push("q", &format!("customer/{n}"), n..n + 1);
        }
        if limits != json!({}) {
            assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", &limits.to_string()).0, 200);
        }
        let first = rig.pop("q", "partitions=2");
        let lease = format!("/api/v1/lease/{}", first[0]["leaseId"].as_str().unwrap());
        let spare = json!({"partitionIds": [first[1]["partitionId"]]});
        rig.client.post(&format!("{lease}/release-partitions"), &spare);
        rig.client.post(&format!("{lease}/release"), &json!({}));
        assert_eq!(numbers(&rig.pop("q", "partitions=6")), [1, 2, 3, 4, 5, 0], "{limits}");
    }
}
