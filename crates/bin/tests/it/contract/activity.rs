//! Last polls, and the reasons for a partition's backlog.

use serde_json::{Value, json};

use super::Rig;

const ALL: &str = "consumerGroup=g&subscriptionMode=all";

fn lag(rig: &mut Rig, query: &str) -> Vec<Value> {
    let response = rig.client.get(&format!("/api/v1/resources/partition-lag?{query}"));
    response["partitions"].as_array().unwrap().clone()
}

#[track_caller]
fn check(rig: &mut Rig, query: &str, reason: &str, explanation: &str) -> Value {
    let rows = lag(rig, query);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert_eq!(rows[0]["reason"], reason, "{rows:?}");
    assert!(rows[0]["explanation"].as_str().unwrap().contains(explanation), "{rows:?}");
    assert_eq!(rows[0]["until"].is_string(), ["leased", "backoff", "delayed"].contains(&reason));
    rows[0].clone()
}

fn is_polling(rig: &mut Rig) -> Vec<bool> {
    let activity = rig.client.get("/api/v1/resources/consumer-activity");
    let rows = activity["groups"].as_array().unwrap().iter();
    rows.inspect(|row| assert_eq!(row["polling"], row["lastPolledAt"].is_string(), "{row}"))
        .map(|row| row["polling"] == true)
        .collect()
}

#[test]
fn each_reason_is_explained() {
    let mut rig = Rig::with_queue("q", &json!({"retryDelay": 600_000}));
    rig.pop("q", ALL);
    rig.push("q", "p", 0..3);
    assert_eq!(check(&mut rig, "queue=q", "ready", "Ready")["lag"], 3);

    let mut popped = rig.pop("q", ALL);
    check(&mut rig, "queue=q", "leased", "Leased by a consumer until 2");
    for _ in 0..2 {
        rig.ack(Some("g"), &popped[..1], "retry");
        popped = rig.pop("q", ALL);
    }
    rig.ack(Some("g"), &popped[..1], "retry");
    assert_eq!(check(&mut rig, "queue=q", "redelivered", "2 times")["redeliveries"], 2);

    let popped = rig.pop("q", ALL);
    rig.ack_each(Some("g"), &popped[..2], &["completed", "failed"]);
    assert_eq!(check(&mut rig, "queue=q", "backoff", "backoff until")["lag"], 2);

    for option in ["delayedProcessing", "windowBuffer"] {
        rig.configure(option, &json!({option: 600}));
        rig.pop(option, ALL);
        rig.push(option, "p", 0..1);
        check(&mut rig, &format!("queue={option}"), "delayed", "Delayed");
    }

    rig.push("q", "other", 0..1);
    let mut rig = rig.restarted(&[]);
    check(&mut rig, "queue=q&partition=p", "backoff", "backoff until");
    check(&mut rig, "partition=other&consumerGroup=g", "no_consumer", "No consumer");
    for query in ["consumerGroup=h", "queue=missing", "minLagSeconds=600"] {
        assert!(lag(&mut rig, query).is_empty(), "{query}");
    }
    assert_eq!(rig.client.get("/api/v1/resources/partition-lag?limit=1")["truncated"], true);
}

#[test]
fn a_pop_counts_for_the_queues_and_partitions_that_it_could_read() {
    let mut rig = Rig::new();
    for queue in ["a", "b", "c"] {
        let namespace = if queue == "b" { "ns" } else { "" };
        rig.client.post("/api/v1/configure", &json!({"queue": queue, "namespace": namespace}));
        rig.pop(queue, ALL);
    }
    assert_eq!(is_polling(&mut rig), [true; 3]);
    let mut rig = rig.restarted(&[]);
    assert_eq!(is_polling(&mut rig), [false; 3]);

    rig.client.get(&format!("/api/v1/pop?namespace=ns&{ALL}"));
    assert_eq!(is_polling(&mut rig), [false, true, false]);
    rig.pop("c/partition/mine", ALL);
    assert_eq!(is_polling(&mut rig), [false, true, true]);
    rig.push("c", "mine", 0..1);
    rig.push("c", "other", 0..1);
    check(&mut rig, "partition=mine", "ready", "Ready");
    check(&mut rig, "partition=other", "no_consumer", "No consumer");
}
