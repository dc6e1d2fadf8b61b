//! Delivery where features meet: no message is passed over without a reason.

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers};
use crate::cluster::trio::eventually;

const G: &str = "consumerGroup=g&subscriptionMode=all";
const CONFLATING: &str = "consumerGroup=g&subscriptionMode=all&conflation=true";
const NOW: &str = "batch=100&wait=false";

impl Rig {
    /// What group `g` receives until nothing is left.
    pub(super) fn rest(&mut self, group: &str) -> Vec<u64> {
        let mut all = Vec::new();
        while let popped = self.pop("q", &format!("{group}&{NOW}"))
            && !popped.is_empty()
        {
            assert!(all_succeed(&self.ack(Some("g"), &popped, "completed")));
            all.extend(numbers(&popped));
        }
        all
    }

    fn unblock_p(&mut self, more: &Value) -> u16 {
        let mut body = json!({"queue": "q", "consumerGroup": "g", "partition": "p"});
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        self.client.send("POST", "/api/v1/unblock", &body.to_string()).0
    }

    /// Waits until group `g` has a pending message that is so many seconds old.
    fn await_age(&mut self, seconds: u32) {
        let path = format!(
            "/api/v1/resources/partition-lag?queue=q&consumerGroup=g&minLagSeconds={seconds}"
        );
        eventually(|| self.client.get(&path)["partitions"] != json!([]));
    }

    fn dead(&mut self) -> Vec<u64> {
        numbers(&self.letters("q"))
    }

    fn deliverable(&mut self, query: &str) -> Value {
        self.client.get(&format!("/api/v1/resources/queues/q/demand?{query}"))["deliverablePartitions"].take()
    }
}

/// An ack that also delays the key.
fn deferral(message: &Value, delay_ms: u64) -> Value {
    json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"], "leaseId": message["leaseId"],
        "consumerGroup": "g", "status": "retry", "delayMs": delay_ms, "delayKey": true})
}

#[test]
fn a_dlq_ack_without_a_lease_settles_only_its_message() {
    let mut rig = Rig::with_messages("q", 0..40);
    let id = rig.pop("q", "consumerGroup=other&subscriptionMode=all")[0]["partitionId"].take();
    let last = json!({"transactionId": "p-39", "partitionId": id});
    assert_eq!(rig.ack(Some("g"), &[last], "dlq")[0]["dlq"], true);
    let mut rig = rig.restarted(&[]);
    assert_eq!((rig.rest(G), rig.dead()), ((0..39).collect(), vec![39]));
}

#[test]
fn giving_up_a_message_leaves_those_before_it() {
    for on_exhausted in ["hold", "dlq"] {
        let mut rig =
            Rig::with_queue("q", &json!({"retryLimit": 0, "onRetriesExhausted": on_exhausted}));
        rig.push("q", "p", 1..5);
        let popped = rig.pop("q", &format!("{G}&{NOW}"));
        assert!(all_succeed(&rig.ack(Some("g"), &popped[2..3], "failed")));
        if on_exhausted == "hold" {
            let lag = rig.client.get("/api/v1/resources/partition-lag?queue=q");
            assert_eq!(lag["partitions"][0]["transactionId"], "p-3");
            assert_eq!(rig.unblock_p(&json!({"action": "dlq"})), 200);
        }
        assert_eq!((rig.rest(G), rig.dead()), (vec![1, 2, 4], vec![3]), "{on_exhausted}");
    }
}

#[test]
fn a_dlq_ack_is_cumulative_only_with_the_lease() {
    for (has_lease, rest) in [(true, vec![4]), (false, vec![1, 2, 4])] {
        let mut rig = Rig::with_messages("q", 1..5);
        let mut third = rig.pop("q", &format!("{G}&{NOW}")).remove(2);
        if !has_lease {
            third["leaseId"] = Value::Null;
        }
        assert!(all_succeed(&rig.ack(Some("g"), &[third], "dlq")));
        assert_eq!((rig.rest(G), rig.dead()), (rest, vec![3]));
    }
}

#[test]
fn an_unblock_does_not_move_the_start_of_a_group() {
    let mut rig = Rig::with_messages("q", 0..3);
    let limits = json!({"perKey": {"separator": "/", "maxInFlight": 9}});
    assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", &limits.to_string()).0, 200);
    assert_eq!(rig.pop("q", &format!("consumerGroup=g&subscriptionMode=new&{NOW}")).len(), 0);
    rig.push("q", "p/other", 10..11);
    let popped = rig.pop("q", "consumerGroup=g");
    rig.client.post("/api/v1/ack", &deferral(&popped[0], 3_600_000));
    rig.push("q", "p", 3..4);
    assert_eq!(rig.unblock_p(&json!({"action": "retry"})), 200);
    assert_eq!(rig.rest("consumerGroup=g"), [3]);
}

#[test]
fn a_header_filter_matches_the_kafka_records_of_an_encrypted_queue() {
    let mut rig = Rig::with(&[("QUEEN_ENCRYPTION_KEY", &"ab".repeat(32))]);
    rig.configure("q", &json!({}));
    assert_eq!(rig.pop("q", &format!("{G}&{NOW}&where=headers.type%3D%27a%27")).len(), 0);
    rig.configure("q", &json!({"encryptionEnabled": true}));
    for value in ["YQ==", "Yg=="] {
        // As the Kafka listener stores a record there: without message headers.
        let item = format!(
            r#"{{"queue":"q","payload":{{"h":[{{"k":"Type","v":"{value}"}}],"k":null,"v":null}}}}"#
        );
        assert_eq!(
            rig.client.send("POST", "/api/v1/push", &format!(r#"{{"items":[{item}]}}"#)).0,
            201
        );
    }
    let popped = rig.pop("q", &format!("{G}&{NOW}"));
    assert_eq!(popped.iter().map(|it| &it["data"]["h"][0]["v"]).collect::<Vec<_>>(), ["YQ=="]);
}

#[test]
fn a_replay_does_not_replace_a_newer_message_of_a_conflating_group() {
    for is_group_only in [false, true] {
        let mut rig = Rig::with_messages("q", 0..1);
        let old = rig.pop("q", CONFLATING);
        assert!(all_succeed(&rig.ack(Some("g"), &old, "dlq")));
        rig.push("q", "p", 1..2);
        let path = format!("/api/v1/dlq/{}/replay", rig.letters("q")[0]["id"].as_str().unwrap());
        rig.client.post(&path, &json!({"failedGroupOnly": is_group_only}));
        let mut rig = rig.restarted(&[]);
        assert_eq!((rig.rest(CONFLATING), rig.dead()), (vec![1], vec![]));
    }
}

#[test]
fn unblocking_a_conflating_group_dead_letters_the_message_that_hangs() {
    let mut rig = Rig::with_messages("q", 0..3);
    assert_eq!(numbers(&rig.pop("q", &format!("{CONFLATING}&leaseSeconds=1"))), [2]);
    eventually(|| rig.unblock_p(&json!({"action": "dlq"})) == 200);
    assert_eq!((rig.rest(CONFLATING), rig.dead()), (vec![], vec![2]));
}

#[test]
fn a_due_message_is_delivered_behind_many_delayed_partitions() {
    let mut rig = Rig::new();
    let each = |id: u32| {
        let item = |n| json!({"queue": "q", "partition": format!("d{n}"), "payload": {"id": id}});
        json!({"items": (0..5000).map(item).collect::<Vec<_>>()})
    };
    rig.client.post("/api/v1/push", &each(0));
    assert_eq!(rig.pop("q", &format!("consumerGroup=g&subscriptionMode=new&{NOW}")).len(), 0);
    rig.client.post("/api/v1/consumer-groups/g/queues/q/seek", &json!({"toEnd": true}));
    rig.push("q", "p", 7..8);
    rig.await_age(4);
    rig.configure("q", &json!({"delayedProcessing": 4}));
    // Only the log knows the time of a message that is neither the first nor the last.
    rig.client.post("/api/v1/push", &each(1));
    rig.client.post("/api/v1/push", &each(2));
    // The ready list is filled again, in the order of the partitions.
    let mut rig = rig.restarted(&[]);
    assert!(!rig.pop("q", &format!("{G}&{NOW}")).is_empty());
}

#[test]
fn the_failure_of_a_removed_message_does_not_delay_the_next() {
    let mut rig = Rig::with(&[("RETENTION_INTERVAL", "50")]);
    rig.configure(
        "q",
        &json!({"maxWaitTimeSeconds": 1, "retryDelay": 3_600_000, "leaseTime": 600}),
    );
    rig.push("q", "p", 0..1);
    let popped = rig.pop("q", G);
    eventually(|| rig.client.get("/api/v1/resources/queues/q")["totals"]["total"] == 0);
    rig.configure("q", &json!({"maxWaitTimeSeconds": 0}));
    rig.push("q", "p", 1..2);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "failed")));
    assert_eq!(rig.rest(G), [1]);
}

#[test]
fn demand_counts_only_what_a_pop_would_get() {
    let mut rig = Rig::with_messages("q", 0..1);
    let demands = ["consumerGroup=g", G, ""].map(|query| rig.deliverable(query));
    assert_eq!(demands, [0, 1, 1]);
    assert_eq!(rig.rest(G), [0]);
    rig.push("q", "q", 0..1);
    rig.await_age(2);
    rig.configure("q", &json!({"delayedProcessing": 2}));
    rig.push("q", "p", 1..3);
    // On a slow host the delay may pass, but demand is never ahead of delivery.
    let demand = rig.deliverable(G);
    let mut partitions: Vec<_> = rig
        .pop("q", &format!("{G}&{NOW}&partitions=9"))
        .iter()
        .map(|it| it["partition"].clone())
        .collect();
    partitions.dedup();
    assert!((1..=partitions.len() as u64).contains(&demand.as_u64().unwrap()), "{demand}");
}

#[test]
fn delaying_a_key_spends_no_delivery() {
    let mut rig = Rig::with_queue("q", &json!({"preset": "recommended"}));
    rig.push("q", "p", 0..1);
    for attempt in 1..=25 {
        let popped = rig.pop("q", &format!("{G}&wait=true&timeout=20000"));
        assert_eq!(popped[0]["deliveryAttempt"], attempt);
        rig.client.post("/api/v1/ack", &deferral(&popped[0], 1));
    }
    let mut rig = rig.restarted(&[]);
    for _ in 0..2 {
        let popped = rig.pop("q", &format!("{G}&wait=true&timeout=20000"));
        assert_eq!(popped[0]["deliveryAttempt"], 26);
        let lease = popped[0]["leaseId"].as_str().unwrap();
        rig.client.post(&format!("/api/v1/lease/{lease}/release"), &json!({}));
    }
    assert!(rig.dead().is_empty());
}

#[test]
fn delaying_a_key_raises_the_attempt_if_deliveries_are_unlimited() {
    let mut rig = Rig::with_messages("q", 0..1);
    for attempt in 1..=3 {
        let popped = rig.pop("q", &format!("{G}&wait=true&timeout=20000"));
        assert_eq!(popped[0]["deliveryAttempt"], attempt);
        rig.client.post("/api/v1/ack", &deferral(&popped[0], 1));
    }
}

#[test]
fn a_message_does_not_inherit_the_attempts_of_the_one_before() {
    let mut rig = Rig::with_messages("q", 0..1);
    for _ in 0..9 {
        let popped = rig.pop("q", G);
        rig.ack(Some("g"), &popped, "retry");
    }
    rig.push("q", "p", 1..2);
    let popped = rig.pop("q", &format!("{G}&{NOW}"));
    rig.ack_each(Some("g"), &popped, &["completed", "retry"]);
    let again = rig.pop("q", G);
    assert_eq!((numbers(&again), &again[0]["deliveryAttempt"]), (vec![1], &json!(2)));
}

#[test]
fn a_seek_applies_the_corrected_filter_to_retained_messages() {
    let mut rig = Rig::with_messages("q", 0..3);
    assert_eq!(rig.rest(&format!("{G}&where=data.idd%3D1")), [0; 0]);
    rig.client.post(
        "/api/v1/consumer-groups/g/subscription",
        &json!({"queue": "q", "where": "data.id = 1"}),
    );
    rig.client.post(
        "/api/v1/consumer-groups/g/queues/q/seek",
        &json!({"timestamp": "2000-01-01T00:00:00Z"}),
    );
    assert_eq!(rig.rest(G), [1]);
}

#[test]
fn a_flush_is_refused_while_its_group_has_leased_the_partition() {
    let mut rig = Rig::with_messages("q", 0..1);
    let query = json!({"name": "n", "source_queue": "q", "config_hash": "h"});
    let query = rig.client.post("/streams/v1/queries", &query)["query_id"].take();
    let popped = rig.pop("q", G);
    let flush = |rig: &mut Rig, group: &str| {
        let ops = json!([{"type": "upsert", "key": "k", "value": 1}]);
        let body = json!({"query_id": query, "partition_id": popped[0]["partitionId"], "consumer_group": group, "state_ops": ops});
        rig.client.post("/streams/v1/cycle", &body)
    };
    assert_eq!(flush(&mut rig, "g")["reason"], "rejected_ack");
    assert_eq!(flush(&mut rig, "other")["success"], true);
    rig.ack(Some("g"), &popped, "completed");
    assert_eq!(flush(&mut rig, "g")["success"], true);
}
