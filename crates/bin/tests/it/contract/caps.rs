//! What a cap or a quota refuses, and what must get through.

use serde_json::{Value, json};

use super::Rig;

const G: &str = "consumerGroup=g&subscriptionMode=all&leaseSeconds=600&batch=1";

impl Rig {
    fn put(&mut self, path: &str, body: &Value) {
        assert_eq!(self.client.send("PUT", path, &body.to_string()).0, 200);
    }

    /// Completes the next message of `g` in `q`, and pushes so many to its partition. Returns the
    /// reason of a rollback.
    fn next_steps(&mut self, count: usize) -> Value {
        let message = self.pop("q", G).remove(0);
        let ack = json!({"type": "ack", "transactionId": message["transactionId"], "consumerGroup": "g",
            "partitionId": message["partitionId"], "leaseId": message["leaseId"]});
        let item = json!({"queue": "q", "partition": message["partition"], "payload": {"id": 0}});
        let body = json!({"operations": [ack, {"type": "push", "items": vec![item; count]}]});
        let reason = self.client.post("/api/v1/transaction", &body)["reason"].take();
        let lease = message["leaseId"].as_str().unwrap();
        self.client.post(&format!("/api/v1/lease/{lease}/release"), &json!({}));
        reason
    }

    fn push_status(&mut self) -> u16 {
        let body = json!({"items": [{"queue": "q", "partition": "p", "payload": 1}]});
        self.client.send("POST", "/api/v1/push", &body.to_string()).0
    }

    fn used_bytes(&mut self) -> u64 {
        self.client.get("/api/v1/quota")["bytes"].as_u64().unwrap()
    }
}

#[test]
fn a_job_that_does_not_raise_the_backlog_commits_above_the_cap() {
    let mut rig = Rig::with_messages("q", 0..5);
    rig.put("/api/v1/limits/q", &json!({"maxBacklog": 3, "perKey": {"maxBacklog": 3}}));
    for _ in 0..10 {
        assert_eq!(rig.next_steps(1), Value::Null);
    }
    assert_eq!(rig.next_steps(2), "backlog_full");
    // Its ack frees nothing while another group is further behind.
    rig.pop("q", "consumerGroup=slow&subscriptionMode=all");
    assert_eq!(rig.next_steps(1), "backlog_full");
}

#[test]
fn waiting_for_room_spends_no_delivery_and_shows_in_lag() {
    let wait = |message: &Value, delay_ms: u64| {
        json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"],
            "leaseId": message["leaseId"], "consumerGroup": "g", "status": "retry",
            "delayMs": delay_ms, "waitingForRoom": true, "error": "backlog_full: out"})
    };
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 0, "maxDeliveries": 1}));
    rig.put("/api/v1/limits/q", &json!({"perKey": {"separator": "/", "maxInFlight": 9}}));
    rig.push("q", "acme/1", 0..1);
    for (attempt, delay_ms) in (1..).zip([0, 1, 1, 3_600_000]) {
        let popped = rig.pop("q", &format!("{G}&wait=true&timeout=20000"));
        assert_eq!(popped[0]["deliveryAttempt"], attempt);
        let results = rig.client.post("/api/v1/ack", &wait(&popped[0], delay_ms));
        assert_eq!((&results[0]["success"], &results[0]["dlq"]), (&json!(true), &json!(false)));
    }
    let mut rig = rig.restarted(&[]);
    let lag = rig.client.get("/api/v1/resources/partition-lag?queue=q")["partitions"][0].take();
    assert_eq!(lag["reason"], "waiting_for_room");
    assert!(lag["explanation"].as_str().unwrap().starts_with("Postponed by its consumer"), "{lag}");
    assert_eq!(lag["lastError"]["error"], "backlog_full: out");
    // The other partitions of the key may be the ones that make room.
    rig.push("q", "acme/2", 1..2);
    let popped = rig.pop("q", G);
    assert_eq!(popped[0]["partition"], "acme/2");
    for (field, value) in [("status", json!("failed")), ("delayMs", Value::Null)] {
        let mut ack = wait(&popped[0], 1);
        ack[field] = value;
        assert_eq!(rig.client.send("POST", "/api/v1/ack", &ack.to_string()).0, 400);
    }
    assert!(rig.letters("q").is_empty());
}

#[test]
fn a_job_that_pushes_no_more_than_it_acks_may_pass_a_quota_by_a_tenth() {
    let mut rig = Rig::with_messages("q", 0..100);
    let max = rig.used_bytes();
    rig.put("/api/v1/quota", &json!({"maxBytes": max}));
    assert_eq!((rig.push_status(), rig.next_steps(2)), (429, json!("quota_exceeded")));
    let commits = (0..100).take_while(|_| rig.next_steps(1).is_null()).count();
    assert!((1..100).contains(&commits), "{commits}");
    assert!(rig.used_bytes() <= max + max.div_ceil(10));
}

#[test]
fn workers_without_a_group_count_beside_a_named_one() {
    let mut rig = Rig::with_messages("q", 0..3);
    rig.put("/api/v1/limits/q", &json!({"maxBacklog": 3}));
    rig.pop("q", "consumerGroup=fast&subscriptionMode=all&autoAck=true");
    let popped = rig.pop("q", "");
    assert_eq!(rig.push_status(), 429);
    rig.ack(None, &popped, "completed");
    assert_eq!(rig.push_status(), 201);
}

#[test]
fn a_replay_obeys_the_quota_and_keeps_its_dead_letter() {
    let mut rig = Rig::with_messages("q", 0..1);
    let popped = rig.pop("q", G);
    rig.ack(Some("g"), &popped, "dlq");
    let path = format!("/api/v1/dlq/{}/replay", rig.letters("q")[0]["id"].as_str().unwrap());
    let quotas = [json!({"maxPartitions": 1}), json!({"maxBytes": rig.used_bytes()})];
    for (quota, to) in quotas.iter().zip([r#"{"partition":"new"}"#, "{}"]) {
        rig.put("/api/v1/quota", quota);
        let (status, refused) = rig.client.send("POST", &path, to);
        assert_eq!((status, &refused["reason"]), (409, &json!("quota_exceeded")));
    }
    assert_eq!(rig.client.send("DELETE", "/api/v1/quota", "").0, 200);
    assert_eq!(rig.client.send("POST", &path, "{}").0, 200);
}

#[test]
fn a_position_creates_no_partition_beyond_the_quota() {
    let mut rig = Rig::with_messages("q", 0..1);
    rig.put("/api/v1/quota", &json!({"maxPartitions": 1, "maxBytes": 1}));
    for (partition, reason) in [("p", Value::Null), ("new", json!("quota_exceeded"))] {
        let set = json!({"queue": "q", "partition": partition, "consumerGroup": "g", "offset": 0});
        let done = rig.client.post("/api/v1/transaction", &json!({"positions": [set]}));
        assert_eq!(done["reason"], reason);
    }
}
