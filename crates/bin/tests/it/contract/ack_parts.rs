//! The acks and pops of several queues in one request.

use serde_json::{Value, json};

use super::{Rig, numbers};

const PARTS: &str = "/api/v1/ack/parts";
const QUERY: &str = "consumerGroup=g&batch=1&leaseSeconds=600";

fn part(queue: &str, message: &Value) -> Value {
    let ack = json!({"transactionId": message["transactionId"], "leaseId": message["leaseId"],
        "partitionId": message["partitionId"], "consumerGroup": "g"});
    json!({"queue": queue, "query": QUERY, "popKey": format!("{queue}-0123456789abcdef"), "body": ack})
}

/// A part for each queue, whose first of three messages is leased.
fn leased(rig: &mut Rig, queues: &[&str]) -> Vec<Value> {
    let lease = |queue: &&str| {
        rig.push(queue, "p", 0..3);
        part(queue, &rig.pop(queue, &format!("{QUERY}&subscriptionMode=all"))[0])
    };
    queues.iter().map(lease).collect()
}

fn next(outcome: &Value) -> Vec<u64> {
    outcome["body"]["next"]["messages"].as_array().map(|it| numbers(it)).unwrap_or_default()
}

#[test]
fn each_part_has_its_own_outcome() {
    let mut rig = Rig::new();
    let mut parts = leased(&mut rig, &["pops", "acks", "stale", "invalid", "named"]);
    parts[1].as_object_mut().unwrap().remove("query");
    parts[2]["body"]["leaseId"] = parts[0]["body"]["leaseId"].clone();
    parts[3]["query"] = json!("consumerGroup=g&autoAck=true");
    (parts[4]["consumer"], parts[4]["spareLeases"]) = (json!("second"), json!(true));
    let outcomes = rig.client.post(PARTS, &json!({"parts": parts}));
    let outcomes = outcomes.as_array().unwrap();
    let summary = |it: &Value| json!([it["status"], it["body"]["result"][0]["success"], next(it)]);
    assert_eq!(
        outcomes.iter().map(summary).collect::<Value>(),
        json!([
            [200, true, [1]],
            [200, true, []],
            [200, false, []],
            [400, null, []],
            [200, true, [1]]
        ])
    );
    let spares = [0, 4].map(|at| outcomes[at]["body"]["next"]["spareLeases"] == true);
    assert_eq!(spares, [false, true]);
    let workers = rig.client.get("/api/v1/resources/workers?queue=named").to_string();
    assert!(workers.contains("second"), "{workers}");
    assert_eq!(numbers(&rig.pop("acks", QUERY)), [1]);
    assert!(rig.pop("invalid", QUERY).is_empty(), "its first message is still leased");
    assert_eq!(rig.client.warnings, [""; 0]);
}

#[test]
fn after_a_lost_response_each_key_gives_its_lease_back() {
    let mut rig = Rig::new();
    let parts = leased(&mut rig, &["a", "b"]);
    rig.client.post(PARTS, &json!({"parts": parts}));
    let mut rig = rig.restarted(&[]);
    for part in &parts {
        let release =
            json!({"popKey": part["popKey"], "queue": part["queue"], "consumerGroup": "g"});
        assert_eq!(rig.client.post("/api/v1/pops/release", &release)["released"], 1);
        let again = rig.pop(part["queue"].as_str().unwrap(), QUERY);
        assert_eq!((numbers(&again), &again[0]["deliveryAttempt"]), (vec![1], &json!(1)));
    }
}

#[test]
fn the_parts_share_the_bytes_of_one_response() {
    let mut rig = Rig::new();
    let queues = ["a", "b", "c", "d"];
    let mut parts = leased(&mut rig, &queues);
    for (queue, part) in queues.iter().zip(&mut parts) {
        for _ in 0..6 {
            rig.push_payload(queue, &json!("x".repeat(1 << 20)));
        }
        part["query"] = json!("consumerGroup=g&batch=100&partition=Default");
    }
    let outcomes = rig.client.post(PARTS, &json!({"parts": parts}));
    for outcome in outcomes.as_array().unwrap() {
        let messages = outcome["body"]["next"]["messages"].as_array().unwrap();
        assert!((1..=3).contains(&messages.len()), "{}", messages.len());
    }
}

#[test]
fn an_invalid_request_applies_no_part() {
    let mut rig = Rig::new();
    let good = leased(&mut rig, &["q"]).remove(0);
    for (body, status) in [
        (json!({}), 400),
        (json!({"parts": [good, {"queue": "q"}]}), 400),
        (json!({"parts": vec![&good; 65]}), 413),
    ] {
        assert_eq!(rig.client.send("POST", PARTS, &body.to_string()).0, status, "{body}");
    }
    assert_eq!(rig.client.post(PARTS, &json!({"parts": []})), json!([]));
    assert!(rig.pop("q", QUERY).is_empty());
}
