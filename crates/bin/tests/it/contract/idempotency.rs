//! A transaction with an `idempotencyKey` commits once, and every repetition gets its first response.

use serde_json::{Value, json};

use super::Rig;
use crate::cluster::trio::{Trio, wait_or};

const PATH: &str = "/api/v1/transaction";

/// Nothing in it is deduplicated by itself.
fn keyed(key: &str, payload: u32) -> Value {
    json!({"idempotencyKey": key,
        "operations": [{"type": "push", "items": [{"queue": "q", "payload": payload}]}],
        "kv": [{"op": "incr", "ns": "n", "key": "total", "delta": 1, "forever": true}]})
}

fn stored(rig: &mut Rig, queue: &str) -> Value {
    rig.client.get(&format!("/api/v1/resources/queues/{queue}/depth"))["pending"].take()
}

#[test]
fn concurrent_and_later_repetitions_get_the_first_response() {
    let rig = Rig::new();
    let responses: Vec<Value> = std::thread::scope(|scope| {
        let send = |_| {
            let mut client = rig.another();
            scope.spawn(move || client.post(PATH, &keyed("k", 1)))
        };
        let threads: Vec<_> = (0..8).map(send).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let first = &responses[0];
    assert_eq!((&first["success"], &first["results"][1]["value"]), (&json!(true), &json!(1)));
    assert!(responses.iter().all(|response| response == first), "{responses:?}");
    let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
    assert_eq!(&rig.client.post(PATH, &keyed("k", 1)), first);
    let mut rig = rig.restarted(&[]);
    assert_eq!(&rig.client.post(PATH, &keyed("k", 1)), first);
    assert_eq!(stored(&mut rig, "q"), 1);
    assert_eq!(rig.client.post(PATH, &keyed("other", 1))["results"][1]["value"], 2);
}

#[test]
fn a_repetition_with_an_ack_succeeds_in_both_formats() {
    let mut rig = Rig::with_messages("in", 0..2);
    for is_binary in [false, true] {
        let message = rig.pop("in", "batch=1").remove(0);
        let ack = json!({"type": "ack", "transactionId": message["transactionId"],
            "partitionId": message["partitionId"], "leaseId": message["leaseId"]});
        let body = json!({"idempotencyKey": message["transactionId"], "operations": [ack]});
        let body =
            if is_binary { super::next::binary(&body) } else { body.to_string().into_bytes() };
        let first = rig.client.send_bytes("POST", PATH, &body);
        assert_eq!(first.1["success"], true, "{first:?}");
        assert_eq!(rig.client.send_bytes("POST", PATH, &body), first);
    }
    assert_eq!(stored(&mut rig, "out"), 1);
}

#[test]
fn a_key_is_checked_and_only_a_commit_uses_it_up() {
    let mut rig = Rig::new();
    for key in [json!(""), json!(7), json!("k".repeat(257))] {
        let mut body = keyed("k", 1);
        body["idempotencyKey"] = key;
        assert_eq!(rig.client.send("POST", PATH, &body.to_string()).0, 400, "{body}");
    }
    let mut rolled_back = keyed("k", 1);
    rolled_back["positions"] = json!([{"queue": "missing", "offset": 0}]);
    assert_eq!(rig.client.post(PATH, &rolled_back)["reason"], "queue_not_found");
    assert_eq!(rig.client.post(PATH, &keyed("k", 1))["success"], true);
    let (status, error) = rig.client.send("POST", PATH, &keyed("k", 2).to_string());
    assert_eq!((status, &error["code"]), (409, &json!("idempotency_key_reused")));
    assert_eq!(stored(&mut rig, "q"), 1);
}

#[test]
fn a_new_leader_returns_the_first_response() {
    let mut trio = Trio::start(&[]);
    let [leader, follower, other] = trio.leader_first();
    let body = keyed("k", 1).to_string();
    wait_or("the key is refused", || trio.call(follower, "POST", PATH, &body).0 == 200);
    let first = trio.json(leader, "POST", PATH, &body);
    trio.kill(leader);
    assert_eq!(trio.json(other, "POST", PATH, &body), first);
    assert_eq!(first["results"][1]["value"], 1);
}
