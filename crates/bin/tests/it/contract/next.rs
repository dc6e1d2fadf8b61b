//! An ack or a transaction that also pops the next batch.

use serde_json::{Value, json};

use super::{Rig, numbers};

const FIRST: &str = "consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600";
const ACK: &str = "/api/v1/ack/pop/q?consumerGroup=g&batch=1&leaseSeconds=600";
const TRANSACTION: &str = "/api/v1/transaction/pop/q?consumerGroup=g&batch=1&leaseSeconds=600";

fn ack_of(message: &Value) -> Value {
    json!({"type": "ack", "transactionId": message["transactionId"], "leaseId": message["leaseId"],
        "partitionId": message["partitionId"], "consumerGroup": "g"})
}

fn next(response: &Value) -> &[Value] {
    response["next"]["messages"].as_array().unwrap_or_else(|| panic!("{response}"))
}

/// A binary transaction with this head. It pushes the message `x` to the queue `out`.
pub(super) fn binary(head: &Value) -> Vec<u8> {
    let head = head.to_string();
    let length = u32::try_from(head.len()).unwrap().to_le_bytes();
    let group = b"\x01\0\0\0\x03\0out\x07\0Default\x01\0\0\0\x22\0\0\0";
    let frames = b"\x28\xb5\x2f\xfd\x20\x19\xc9\0\0\x15\0\0\0\0\
        \x01\x9a\0\0\0\0\x71\x02\x83\x04\x05\x06\x07\x08\x09\x0a\x01\0x1";
    [&b"QTB1\0"[..], &length, head.as_bytes(), group, frames].concat()
}

#[test]
fn each_kind_of_write_returns_the_next_batch_of_its_partition() {
    let mut rig = Rig::with_messages("q", 0..5);
    let first = rig.pop("q", FIRST).remove(0);
    let acked = rig.client.post(ACK, &ack_of(&first));
    assert_eq!((&acked["result"][0]["success"], numbers(next(&acked))), (&json!(true), vec![1]));
    assert_ne!(acked["next"]["leaseId"], first["leaseId"]);

    let done = rig.client.post(TRANSACTION, &json!({"operations": [ack_of(&next(&acked)[0])]}));
    assert_eq!((&done["result"]["success"], numbers(next(&done))), (&json!(true), vec![2]));

    let body = binary(&json!({"operations": [ack_of(&next(&done)[0])]}));
    let path = TRANSACTION.replace("batch=1", "batch=9&partition=p");
    let (status, done) = rig.client.send_bytes("POST", &path, &body);
    assert_eq!((status, &done["result"]["success"]), (200, &json!(true)), "{done}");
    assert_eq!(numbers(next(&done)), [3, 4]);
    assert_eq!(rig.client.warnings, [""; 0]);
    assert_eq!(rig.pop("out", "")[0]["transactionId"], "x");

    let last = rig.client.post(ACK, &ack_of(&next(&done)[1]));
    assert_eq!(last["result"][0]["success"], true, "{last}");
    assert_eq!((last.get("next"), last.get("nextError")), (Some(&Value::Null), None));
}

/// Each entry is synced once, and the next one is not written before that.
#[test]
fn a_write_and_its_pop_share_one_entry_on_every_route() {
    const REQUESTS: u64 = 10;
    type Body = fn(Value) -> Value;
    let batch = TRANSACTION.replace("transaction/", "transaction/batch/");
    let routes: [(&str, Body, &str); 4] = [
        (ACK, |ack| ack, "/next"),
        (TRANSACTION, |ack| json!({"operations": [ack]}), "/next"),
        (&batch, |ack| json!({"transactions": [{"operations": [ack]}]}), "/next"),
        (
            "/api/v1/ack/parts",
            |ack| json!({"parts": [{"queue": "q", "query": "consumerGroup=g&batch=1", "body": ack}]}),
            "/0/body/next",
        ),
    ];
    let mut rig = Rig::with_messages("q", 0..41);
    let mut message = rig.pop("q", FIRST).remove(0);
    let entries = |rig: &mut Rig| rig.client.get("/health")["raft"]["applied"].as_u64().unwrap();
    for (path, body, next) in routes {
        let before = entries(&mut rig);
        for _ in 0..REQUESTS {
            let response = rig.client.post(path, &body(ack_of(&message)));
            message = response.pointer(next).unwrap()["messages"][0].clone();
            assert!(message.is_object(), "{path}: {response}");
        }
        // The count can lag by one entry at either end.
        let written = entries(&mut rig) - before;
        assert!((REQUESTS - 1..=REQUESTS + 1).contains(&written), "{path}: {written} entries");
    }
}

#[test]
fn an_invalid_request_applies_nothing() {
    let mut rig = Rig::with_messages("q", 0..2);
    let named = ack_of(&rig.pop("q", FIRST)[0]);
    let mut unnamed = named.clone();
    unnamed.as_object_mut().unwrap().remove("consumerGroup");
    for (ack, query, reason) in [
        (&named, "", "same group"),
        (&named, "consumerGroup=h&subscriptionMode=all", "same group"),
        (&unnamed, "consumerGroup=g", "same group"),
        (&named, "consumerGroup=g&autoAck=true", "autoAck"),
        (&named, "consumerGroup=g&commitOnDelivery=true", "commitOnDelivery"),
    ] {
        let transaction = json!({"operations": [ack]});
        for (route, body) in [
            ("ack", ack.to_string().into_bytes()),
            ("transaction", transaction.to_string().into_bytes()),
            ("transaction", binary(&transaction)),
        ] {
            let path = format!("/api/v1/{route}/pop/q?{query}");
            let (status, response) = rig.client.send_bytes("POST", &path, &body);
            let error = response["error"].as_str().unwrap_or_default();
            assert!(status == 400 && error.contains(reason), "{path}: {status} {response}");
        }
    }
    assert_eq!(rig.client.get("/api/v1/consumer-groups").as_array().unwrap().len(), 1);
    assert_eq!(rig.client.send("GET", "/api/v1/resources/queues/out", "").0, 404);
    let acked = rig.client.post(ACK, &named);
    assert_eq!((&acked["result"][0]["noop"], numbers(next(&acked))), (&json!(false), vec![1]));
}

#[test]
fn the_batch_behind_a_dead_letter_is_returned() {
    let mut rig = Rig::with_messages("q", 0..3);
    let dead = |message: &Value| {
        let mut ack = ack_of(message);
        ack["status"] = json!("dlq");
        ack
    };
    let first = rig.pop("q", FIRST).remove(0);
    let acked = rig.client.post(ACK, &dead(&first));
    assert_eq!((&acked["result"][0]["dlq"], numbers(next(&acked))), (&json!(true), vec![1]));
    let done = rig.client.post(TRANSACTION, &json!({"operations": [dead(&next(&acked)[0])]}));
    assert_eq!(numbers(next(&done)), [2]);
}

#[test]
fn a_wrong_name_starts_no_consumer_and_a_rejected_ack_pops_nothing() {
    let mut rig = Rig::with_messages("q", 0..2);
    rig.push("q", "other", 0..1);
    let ack = ack_of(&rig.pop("q", FIRST)[0]);
    let (mut unnamed, mut expired) = (ack.clone(), ack.clone());
    unnamed.as_object_mut().unwrap().remove("consumerGroup");
    expired["leaseId"] = json!("01a2ae70-7c32-77cb-b8b8-6b737764557d");
    for (path, body) in [("/api/v1/ack/pop/q", &unnamed), (ACK, &expired)] {
        let response = rig.client.post(path, body);
        assert_eq!(response["result"][0]["success"], false);
        assert_eq!(response["next"], Value::Null);
    }
    let response = rig.client.post("/api/v1/ack/pop/typo?consumerGroup=g", &ack);
    assert_eq!(response["result"][0]["success"], true, "{response}");
    assert!(response["nextError"]["error"].as_str().unwrap().contains("check both names"));
    assert_eq!(rig.client.send("GET", "/api/v1/resources/queues/typo", "").0, 404);
    assert_eq!(rig.client.get("/api/v1/consumer-groups").as_array().unwrap().len(), 1);
}

#[test]
fn a_rollback_returns_the_lease_without_charging_an_attempt() {
    let mut rig = Rig::with_messages("out", 0..1);
    rig.push("q", "held", 0..1);
    let ack = ack_of(&rig.pop("q", FIRST)[0]);
    let item = json!({"queue": "out", "partition": "p", "transactionId": "p-0", "payload": 1});
    let mut expired = ack.clone();
    expired["leaseId"] = json!("01a2ae70-7c32-77cb-b8b8-6b737764557d");
    let put = json!({"op": "put", "ns": "n", "key": "k", "value": 1, "forever": true, "expect": 7,
        "required": true});
    for (reason, body) in [
        ("duplicate", json!({"operations": [ack, {"type": "push", "items": [item]}]})),
        ("rejected_ack", json!({"operations": [expired]})),
        ("kv_precondition", json!({"operations": [ack], "kv": [put]})),
    ] {
        // The pop takes this partition, since the other one stays leased.
        rig.push("q", reason, 0..1);
        let response = rig.client.post(TRANSACTION, &body);
        assert_eq!(response["result"]["reason"], reason, "{response}");
        assert_eq!((response.get("next"), response.get("nextError")), (Some(&Value::Null), None));
        let again = rig.pop("q", &format!("{FIRST}&wait=true&timeout=10000"));
        assert_eq!(again.len(), 1, "{reason}: the lease was not returned");
        assert_eq!(again[0]["partition"], reason);
        assert_eq!(again[0]["deliveryAttempt"], 1, "{reason}");
    }
}

#[test]
fn per_partition_spreads_a_batch_in_every_way_to_pop() {
    let mut rig = Rig::new();
    for (partition, ids) in [("a", 0..5), ("b", 10..15), ("c", 20..25)] {
        rig.push("q", partition, ids);
    }
    let query = "consumerGroup=g&subscriptionMode=all&batch=4&partitions=3&perPartition=2";
    let batch = rig.pop("q", query);
    assert_eq!(numbers(&batch), [0, 1, 10, 11]);
    let acks = json!({"consumerGroup": "g", "acknowledgments": batch}).to_string();
    let path = "/api/v1/ack/pop/q?consumerGroup=g&partitions=3&perPartition=";
    assert_eq!(rig.client.send("POST", &format!("{path}x"), &acks).0, 400);
    let next = rig.client.send("POST", &format!("{path}1"), &acks).1["next"]["messages"].take();
    let mut ids = numbers(next.as_array().unwrap());
    ids.sort_unstable();
    assert_eq!(ids, [2, 12, 20]);
    assert_eq!(numbers(&rig.pop("q/partition/a", "perPartition=3&autoAck=true")), [0, 1, 2]);

    // A waiting pop gets its messages with the entry that stores them.
    rig.push("w", "a", 0..1);
    rig.pop("w", "autoAck=true");
    let mut client = rig.another();
    let waiter = std::thread::spawn(move || {
        super::pop(&mut client, "w", "perPartition=2&wait=true&timeout=60000")
    });
    crate::cluster::trio::eventually(|| rig.node.metric("queen_parked_long_polls") == Some(1.0));
    rig.push("w", "a", 1..6);
    assert_eq!(numbers(&waiter.join().unwrap()), [1, 2]);
}
