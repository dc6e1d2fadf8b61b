//! Stream processors at a running node: what they keep, push and have consumed is one step, over restarts.

use std::time::Duration;

use queen_testkit::http;
use serde_json::{Value, json};

use crate::cluster::trio::Trio;
use crate::program::Program;

fn register(node: &Program, hash: &str, reset: bool) -> Value {
    let body = json!({"name":"totals","source_queue":"in","sink_queue":"out","config_hash":hash,"reset":reset});
    node.post("/streams/v1/queries", &body)
}

fn push(node: &Program, count: u64) {
    let items: Vec<Value> = (0..count)
        .map(|n| json!({"queue":"in","payload":n,"transactionId":format!("t{n}")}))
        .collect();
    node.ask("POST", "/api/v1/push", &json!({"items":items}).to_string());
}

/// A batch that is waited for.
fn pop(node: &Program, queue: &str, rest: &str) -> Vec<Value> {
    let path = format!("/api/v1/pop/queue/{queue}?wait=true&timeout=30000&{rest}");
    let answer = node.get(&path);
    answer["messages"].as_array().unwrap().clone()
}

fn kept(node: &Program, query: &Value, partition: &Value) -> Vec<(String, Value)> {
    let body = json!({"query_id":query,"partition_id":partition});
    let answer = node.post("/streams/v1/state/get", &body);
    let rows = answer["rows"].as_array().unwrap();
    rows.iter().map(|row| (row["key"].as_str().unwrap().to_owned(), row["value"].clone())).collect()
}

#[test]
fn a_cycle_happens_whole_or_not_at_all() {
    let node = Program::fresh(&[]);
    let first = register(&node, "h1", false);
    assert_eq!((&first["fresh"], &first["success"]), (&json!(true), &json!(true)), "{first}");
    let query = &first["query_id"];
    assert_eq!(register(&node, "h1", false)["fresh"], false);
    push(&node, 10);
    let batch = pop(&node, "in", "consumerGroup=g&batch=10&subscriptionMode=all");
    let (partition, lease) = (&batch[0]["partitionId"], &batch[0]["leaseId"]);
    let ids: Vec<&str> = batch.iter().map(|message| message["id"].as_str().unwrap()).collect();
    assert!(ids.is_sorted(), "the runner sorts by them: {ids:?}");
    let cycle = |lease: &Value, count: u64, release: bool| {
        json!({"query_id":query,"partition_id":partition,"consumer_group":"g",
            "state_ops":[{"type":"upsert","key":"sum","value":count}],
            "push_items":[{"queue":"out","payload":count}],
            "ack":{"leaseId":lease,"status":"completed","count":count},"release_lease":release})
    };

    // Somebody else's lease: nothing of it is done.
    let refused = node.post("/streams/v1/cycle", &cycle(query, 4, false));
    assert_eq!((&refused["success"], &refused["reason"]), (&json!(false), &json!("rejected_ack")));
    assert_eq!(kept(&node, query, partition), []);

    // The first four are done; the rest comes back, in order, when the lease ends.
    let done = node.post("/streams/v1/cycle", &cycle(lease, 4, false));
    let settled = json!({"success":true,"count":4,"lease_released":false,"dlq":false});
    assert_eq!((&done["ack_result"], &done["queueName"]), (&settled, &json!("in")), "{done}");
    assert_eq!(kept(&node, query, partition), [("sum".to_owned(), json!(4))]);
    assert_eq!(pop(&node, "out", "autoAck=true")[0]["data"], 4);
    let extend = format!("/api/v1/lease/{}/extend", lease.as_str().unwrap());
    assert_eq!(node.post(&extend, &json!({"seconds":1}))["success"], true);
    let node = node.crashed_and_restarted(&[]);
    let rest = pop(&node, "in", "consumerGroup=g&batch=10");
    let data: Vec<u64> = rest.iter().map(|message| message["data"].as_u64().unwrap()).collect();
    assert_eq!(data, (4..10).collect::<Vec<u64>>());
    assert_eq!(kept(&node, query, partition), [("sum".to_owned(), json!(4))]);
    let done = node.post("/streams/v1/cycle", &cycle(&rest[0]["leaseId"], 10, true));
    let settled = json!({"success":true,"count":6,"lease_released":true,"dlq":false});
    assert_eq!(done["ack_result"], settled, "{done}");

    // A flush takes what is kept away, and so happens once however often it is sent.
    let flush = json!({"query_id":query,"partition_id":partition,"ack":null,
        "state_ops":[{"type":"delete","key":"sum"}],"push_items":[{"queue":"out","payload":"flushed"}]});
    assert_eq!(node.post("/streams/v1/cycle", &flush)["success"], true);
    let again = node.post("/streams/v1/cycle", &flush);
    assert_eq!((&again["success"], &again["reason"]), (&json!(false), &json!("duplicate")));
    let out = pop(&node, "out", "autoAck=true&batch=10");
    assert_eq!(
        out.iter().map(|it| it["data"].clone()).collect::<Vec<_>>(),
        [json!(10), json!("flushed")]
    );
    node.stop();
}

#[test]
fn a_reset_forgets_what_was_kept_and_a_removed_queue_takes_it_along() {
    let node = Program::fresh(&[]);
    let query = register(&node, "h1", false)["query_id"].clone();
    push(&node, 1);
    let partition = pop(&node, "in", "autoAck=true")[0]["partitionId"].clone();
    let ops: Vec<Value> =
        (0..5000).map(|n| json!({"type":"upsert","key":format!("k{n:04}"),"value":n})).collect();
    let fill = json!({"query_id":query,"partition_id":partition,"state_ops":ops});
    assert_eq!(node.post("/streams/v1/cycle", &fill)["state_ops_applied"], 5000);
    assert_eq!(kept(&node, &query, &partition).len(), 5000);
    let other = json!({"name":"totals","source_queue":"in","config_hash":"h2"}).to_string();
    assert_eq!(node.call("POST", "/streams/v1/queries", &other).0, 409);
    let reset = register(&node, "h2", true);
    assert_eq!((&reset["query_id"], &reset["reset"]), (&query, &json!(true)));
    assert_eq!(kept(&node, &query, &partition), []);
    // The same keys again, while the old ones are still being removed.
    assert_eq!(node.post("/streams/v1/cycle", &fill)["success"], true);
    let node = node.crashed_and_restarted(&[]);
    assert_eq!(kept(&node, &query, &partition).len(), 5000);
    node.ask("DELETE", "/api/v1/resources/queues/in", "");
    let body = json!({"query_id":query,"partition_id":partition}).to_string();
    assert_eq!(node.call("POST", "/streams/v1/state/get", &body).0, 404);
    node.stop();
}

#[test]
fn a_stale_flush_is_refused_by_the_next_leader_and_a_fresh_one_is_not() {
    let mut trio = Trio::start(&[]);
    let [leader, reader, other] = trio.leader_first();
    let post = |trio: &Trio, path, body: Value| trio.json(other, "POST", path, &body.to_string());
    let query = json!({"name": "totals", "source_queue": "in", "config_hash": "h"});
    let query = post(&trio, "/streams/v1/queries", query)["query_id"].clone();
    post(&trio, "/api/v1/push", json!({"items": [{"queue": "in", "payload": 1}]}));
    let popped = trio.json(other, "GET", "/api/v1/pop/queue/in?autoAck=true", "");
    let partition = &popped["messages"][0]["partitionId"];
    let cycle =
        |op: Value| json!({"query_id": query, "partition_id": partition, "state_ops": [op]});
    let count = |sum: u64| cycle(json!({"type": "upsert", "key": "sum", "value": sum}));
    let client = |trio: &Trio, node| {
        http::Client::new(trio.http(node).parse().unwrap(), Duration::from_mins(1))
    };
    let read = |trio: &Trio| {
        let body = json!({"query_id": query, "partition_id": partition});
        let response = client(trio, reader).post("/streams/v1/state/get", &body).unwrap();
        let cookie = response.header("set-cookie").next().expect("a read sets a cookie");
        format!("Cookie: {}\r\n", cookie.split(';').next().unwrap())
    };
    let flush = |trio: &Trio, node, cookie: &str| {
        let body = cycle(json!({"type": "delete", "key": "sum"}));
        client(trio, node).with_headers(cookie).post("/streams/v1/cycle", &body).unwrap().json()
    };
    post(&trio, "/streams/v1/cycle", count(1));
    let stale = read(&trio);
    post(&trio, "/streams/v1/cycle", count(2));
    trio.kill(leader);
    post(&trio, "/api/v1/push", json!({"items": [{"queue": "in", "payload": 2}]}));
    // One of the two forwards the flush.
    for node in [reader, other] {
        assert_eq!(flush(&trio, node, &stale)["reason"], "rejected_ack");
    }
    assert_eq!(flush(&trio, other, &read(&trio))["success"], true);
}
