//! Several transactions in one request.

use serde_json::{Value, json};

use super::{Rig, numbers};
use crate::client::rows;

const BATCH: &str = "/api/v1/transaction/batch";
const POP: &str = "consumerGroup=g&subscriptionMode=all&leaseSeconds=600&perPartition=1";

fn forward(message: &Value, id: &str) -> Value {
    let ack = json!({"type": "ack", "transactionId": message["transactionId"], "leaseId": message["leaseId"],
        "partitionId": message["partitionId"], "consumerGroup": "g"});
    let push =
        json!({"type": "push", "items": [{"queue": "out", "transactionId": id, "payload": id}]});
    json!({"operations": [ack, push]})
}

fn summary(outcomes: &Value) -> Value {
    let of = |it: &Value| json!([it["status"], it["body"]["success"], it["body"]["reason"]]);
    rows(outcomes).map(of).collect()
}

#[test]
fn each_transaction_has_its_own_outcome() {
    let mut rig = Rig::new();
    for partition in ["a", "b", "c"] {
        rig.push("q", partition, 0..1);
    }
    rig.push("out", "Default", 0..1);
    let popped = rig.pop("q", &format!("{POP}&partitions=3"));
    let transactions = json!([
        forward(&popped[0], "first"),
        forward(&popped[1], "Default-0"),
        {"operations": [{"type": "other"}]},
        7,
        forward(&popped[2], "last"),
    ]);
    let body = json!({"transactions": transactions});
    let outcomes = summary(&rig.client.post(BATCH, &body));
    assert_eq!(outcomes[1], json!([200, false, "duplicate"]));
    assert_eq!((&outcomes[2][0], &outcomes[3][0]), (&json!(400), &json!(400)));
    let committed = json!([200, true, null]);
    assert_eq!((&outcomes[0], &outcomes[4]), (&committed, &committed));

    let mut rig = rig.restarted(&[]);
    let outcomes = summary(&rig.client.post(BATCH, &body));
    let rejected = json!([200, false, "rejected_ack"]);
    assert_eq!((&outcomes[0], &outcomes[4]), (&rejected, &rejected));
    assert_eq!(rig.pop("out", "").len(), 3);
    let body = json!({"transactions": [forward(&popped[1], "second")]});
    assert_eq!(summary(&rig.client.post(BATCH, &body)), json!([committed]));
}

#[test]
fn the_next_batch_comes_only_if_every_transaction_commits() {
    let mut rig = Rig::new();
    rig.push("q", "a", 0..3);
    rig.push("q", "b", 0..3);
    let path = format!("{BATCH}/pop/q?{POP}&partitions=2");
    let popped = rig.pop("q", &format!("{POP}&partitions=2"));
    let body = json!({"transactions": [forward(&popped[0], "1"), forward(&popped[1], "2")]});
    let done = rig.client.post(&path, &body);
    let popped = done["next"]["messages"].as_array().unwrap();
    assert_eq!(numbers(popped), [1, 1]);

    let body = json!({"transactions": [forward(&popped[0], "3"), forward(&popped[1], "1")]});
    let done = rig.client.post(&path, &body);
    assert_eq!(summary(&done["result"]), json!([[200, true, null], [200, false, "duplicate"]]));
    assert_eq!(done["next"], Value::Null);
    let next = rig.pop("q", &format!("{POP}&partitions=2&wait=true"));
    assert_eq!((numbers(&next), &next[0]["deliveryAttempt"]), (vec![2], &json!(1)));
}

#[test]
fn a_batch_has_at_most_256_transactions() {
    let mut rig = Rig::new();
    let put =
        |n: u32| json!({"op": "put", "ns": "n", "key": n.to_string(), "value": n, "forever": true});
    let writes = |n: u32| json!({"kv": (n * 8..n * 8 + 8).map(put).collect::<Value>()});
    let body = |count: u32| json!({"transactions": (0..count).map(writes).collect::<Value>()});
    assert_eq!(rig.client.send("POST", BATCH, &body(257).to_string()).0, 413);
    assert_eq!(rig.client.send("GET", "/api/v1/kv/n/0", "").1["found"], false);
    assert_eq!(
        summary(&rig.client.post(BATCH, &body(256))),
        json!(vec![json!([200, true, null]); 256])
    );
    assert_eq!(rig.client.post(BATCH, &body(0)), json!([]));
    for body in [
        "{}",
        "[]",
        r#"{"transactions":{}}"#,
        r#"{"operations":[]}"#,
        r#"{"transactions":[],"idempotencyKey":"a"}"#,
    ] {
        assert_eq!(rig.client.send("POST", BATCH, body).0, 400, "{body}");
    }
}

#[test]
fn a_transaction_takes_as_many_key_operations_as_a_request() {
    let mut rig = Rig::new();
    let put =
        |n: u32| json!({"op": "put", "ns": "n", "key": n.to_string(), "value": n, "forever": true});
    let body =
        |count: u32| json!({"idempotencyKey": "a", "kv": (0..count).map(put).collect::<Value>()});
    assert_eq!(rig.client.send("POST", "/api/v1/transaction", &body(257).to_string()).0, 400);
    let first = rig.client.post("/api/v1/transaction", &body(256));
    assert_eq!(rows(&first["results"]).len(), 256);
    assert_eq!(rig.restarted(&[]).client.post("/api/v1/transaction", &body(256)), first);
}

const WHOLE_POP: &str = "consumerGroup=g&subscriptionMode=all&leaseSeconds=600";

/// Like [`forward`], with a link to the message.
fn link(message: &Value) -> Value {
    let mut transaction = forward(message, "");
    transaction["operations"][1] = json!({"type": "link", "queue": "out", "from": {
        "partitionId": message["partitionId"], "offset": message["offset"], "transactionId": message["transactionId"]}});
    transaction
}

#[test]
fn no_transaction_completes_the_message_of_a_failed_one() {
    let full = json!({"type": "push", "items": [{"queue": "full", "payload": 1}]});
    let invalid = [json!({"type": "push", "items": [{"queue": "out"}]}), json!({"type": "other"})];
    for (at, operation) in [full].into_iter().chain(invalid).enumerate() {
        let mut rig = Rig::with_queue("full", &json!({}));
        assert_eq!(rig.client.send("PUT", "/api/v1/limits/full", r#"{"maxBacklog":0}"#).0, 200);
        rig.configure("q", &json!({"retryLimit": 0}));
        rig.push("q", "p", 0..4);
        let popped = rig.pop("q", WHOLE_POP);
        if at == 0 {
            // The leader then has to find the offsets in the log.
            rig = rig.restarted(&[]);
        }
        let mut transactions: Vec<_> =
            popped.iter().enumerate().map(|(n, it)| forward(it, &n.to_string())).collect();
        transactions[1]["operations"].as_array_mut().unwrap().insert(0, operation);
        transactions.reverse();
        let outcomes = summary(&rig.client.post(BATCH, &json!({"transactions": transactions})));
        let rejected = json!([200, false, "rejected_ack"]);
        assert_eq!([&outcomes[0], &outcomes[1]], [&rejected; 2], "{outcomes}");
        assert_eq!(outcomes[3], json!([200, true, null]), "{outcomes}");
        assert_eq!(rig.pop("out", "").len(), 1);

        let again: Vec<_> = (1..4).map(|n| forward(&popped[n], &n.to_string())).collect();
        let outcomes = summary(&rig.client.post(BATCH, &json!({"transactions": again})));
        assert!(rows(&outcomes).all(|outcome| outcome[1] == true), "{outcomes}");
    }
}

#[test]
fn transactions_for_one_partition_commit_in_the_order_of_their_messages() {
    let mut rig = Rig::with_messages("q", 0..40);
    let popped = rig.pop("q", WHOLE_POP);
    let of = |n: usize| match n % 3 {
        0 => link(&popped[n]),
        _ => forward(&popped[n], &format!("p-{n}")),
    };
    let transactions: Vec<_> = (0..40).map(|n| of(n * 7 % 40)).collect();
    let outcomes = summary(&rig.client.post(BATCH, &json!({"transactions": transactions})));
    assert!(rows(&outcomes).all(|outcome| outcome[1] == true), "{outcomes}");
    let ids = |messages: &[Value]| -> Vec<Value> {
        messages.iter().map(|it| it["transactionId"].clone()).collect()
    };
    assert_eq!(ids(&rig.pop("out", "")), ids(&popped));
}

#[test]
fn no_position_passes_that_of_a_failed_transaction() {
    let mut rig = Rig::with_messages("q", 0..3);
    rig.push("out", "Default", 0..1);
    let body =
        json!({"transactions": [position(3, "c"), position(2, "Default-0"), position(1, "a")]});
    assert_eq!(
        summary(&rig.client.post(BATCH, &body)),
        json!([[200, false, "rejected_ack"], [200, false, "duplicate"], [200, true, null]])
    );
    assert_eq!(numbers(&rig.pop("q", WHOLE_POP)), [1, 2]);
}

/// A transaction that sets a position. It fails as a duplicate if `id` is `Default-0`.
fn position(offset: u32, id: &str) -> Value {
    json!({"positions": [{"queue": "q", "partition": "p", "consumerGroup": "g", "offset": offset}],
        "operations": [{"type": "push", "items": [{"queue": "out", "transactionId": id, "payload": 1}]}]})
}

/// Whether each transaction of a batch commits.
fn commits(rig: &mut Rig, transactions: &[Value]) -> Vec<bool> {
    let outcomes = rig.client.post(BATCH, &json!({"transactions": transactions}));
    rows(&outcomes).map(|it| it["body"]["success"] == true).collect()
}

#[test]
fn acks_and_positions_of_one_partition_are_ordered_together() {
    for restarts in [false, true] {
        let mut rig = Rig::with_messages("q", 0..4);
        rig.push("out", "Default", 0..1);
        let popped = rig.pop("q", WHOLE_POP);
        let mut rig = if restarts { rig.restarted(&[]) } else { rig };
        let [first, failing, third] =
            [(0, "a"), (1, "Default-0"), (2, "c")].map(|(at, id)| forward(&popped[at], id));
        assert_eq!(commits(&mut rig, &[position(4, "d"), failing, first]), [false, false, true]);
        assert_eq!(commits(&mut rig, &[third.clone(), position(2, "Default-0")]), [false; 2]);
        assert_eq!(
            commits(&mut rig, &[position(4, "d"), third, forward(&popped[1], "b")]),
            [true; 3]
        );
    }
}

#[test]
fn transactions_that_name_the_same_id_complete_one_message() {
    let mut rig = Rig::with_queue("q", &json!({"dedupWindowSeconds": 0}));
    for _ in 0..2 {
        rig.push("q", "p", 0..1);
    }
    for (offset, ids) in [["a", "b"], ["c", "d"]].into_iter().enumerate() {
        let popped = rig.pop("q", WHOLE_POP);
        assert_eq!(popped.iter().map(|it| &it["offset"]).collect::<Vec<_>>(), [offset]);
        assert_eq!(commits(&mut rig, &ids.map(|id| forward(&popped[0], id))), [true, false]);
    }
}

#[test]
fn the_ack_of_a_cancelled_message_keeps_its_turn() {
    let mut rig = Rig::with_messages("q", 0..4);
    rig.push("out", "Default", 0..1);
    let popped = rig.pop("q", WHOLE_POP);
    for id in ["p-0", "p-2"] {
        rig.client
            .post("/api/v1/cancel", &json!({"queue": "q", "partition": "p", "transactionId": id}));
    }
    let mut reversed =
        [(3, "d"), (2, "c"), (1, "b"), (0, "a")].map(|(at, id)| forward(&popped[at], id));
    assert_eq!(commits(&mut rig, &reversed), [false; 4], "their writes are refused");
    for cancelled in [1, 3] {
        reversed[cancelled]["operations"].as_array_mut().unwrap().retain(|it| it["type"] == "ack");
    }
    assert_eq!(commits(&mut rig, &reversed), [true; 4]);
}

#[test]
fn the_writes_of_one_key_commit_in_the_order_of_the_request() {
    let mut rig = Rig::new();
    let increment =
        json!({"kv": [{"op": "incr", "ns": "n", "key": "k", "delta": 1, "forever": true}]});
    let outcomes = rig
        .client
        .post("/api/v1/transaction/batch", &json!({"transactions": vec![increment; 256]}));
    let values = outcomes.as_array().unwrap().iter().map(|it| &it["body"]["results"][0]["value"]);
    assert_eq!(values.cloned().collect::<Value>(), (1..=256).collect::<Value>());
}
