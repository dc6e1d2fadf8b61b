//! Ephemeral queues of a running node, and what a stop leaves of them.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::client::call_at;
use crate::cluster::trio::eventually;
use crate::program::Program;

const WAIT: &str = "/api/v1/ephemeral/pop?queue=q&wait=true&timeout=60000";

fn post(node: &Program, verb: &str, body: &Value) -> Value {
    node.post(&format!("/api/v1/ephemeral/{verb}"), body)
}

fn get(node: &Program, rest: &str) -> Value {
    node.get(&format!("/api/v1/ephemeral/{rest}"))
}

fn push(node: &Program, payloads: &[u64]) {
    let messages: Vec<Value> = payloads.iter().map(|n| json!({"payload":n})).collect();
    let pushed = post(node, "push", &json!({"queue":"q","messages":messages}));
    assert_eq!(pushed["pushed"], payloads.len());
}

/// The messages of a pop from the queue `q`.
fn pop(node: &Program, rest: &str) -> Vec<Value> {
    get(node, &format!("pop?queue=q&{rest}"))["messages"].as_array().unwrap().clone()
}

fn payloads(messages: &[Value]) -> Vec<u64> {
    messages.iter().map(|message| message["payload"].as_u64().unwrap()).collect()
}

fn ack(node: &Program, group: &str, id: &Value, status: &str) -> Value {
    let body = json!({"queue":"q","group":group,"acks":[{"id":id,"status":status}]});
    post(node, "ack", &body)["results"][0]["outcome"].clone()
}

#[test]
fn every_group_gets_every_message() {
    let node = Program::fresh(&[]);
    push(&node, &[1, 2, 3]);
    // Both take before one is done: what every group is done with is gone.
    let of_group = ["a", "b"].map(|group| {
        let taken = pop(&node, &format!("group={group}&batch=9"));
        assert_eq!(payloads(&taken), [1, 2, 3]);
        assert_eq!((&taken[0]["attempts"], &taken[0]["partition"]), (&json!(1), &json!("Default")));
        assert!(pop(&node, &format!("group={group}&batch=9")).is_empty(), "they are leased");
        (group, taken)
    });
    for (group, taken) in &of_group {
        for message in taken {
            assert_eq!(ack(&node, group, &message["id"], "completed"), "acked");
            assert_eq!(ack(&node, group, &message["id"], "completed"), "unknown");
        }
    }
    let shown = &get(&node, "queues")["queues"][0];
    assert_eq!((&shown["tier"], &shown["depth"]), (&json!("implicit"), &json!(0)));
    node.stop();
}

#[test]
fn what_fails_comes_again_until_it_is_dropped() {
    let node = Program::fresh(&[]);
    let options = json!({"retryLimit":3,"leaseSeconds":1});
    let declared = post(&node, "configure", &json!({"queue":"q","options":options}));
    assert_eq!(declared["options"]["retryLimit"], 3);
    assert_eq!(declared["declared"], true);
    push(&node, &[7]);
    let first = pop(&node, "group=g").remove(0);
    assert_eq!(ack(&node, "g", &first["id"], "failed"), "redelivered");
    assert_eq!(pop(&node, "group=g")[0]["attempts"], 2);
    // Nobody says anything: its lease ends, and that wakes who waits.
    let last = pop(&node, "group=g&wait=true").remove(0);
    assert_eq!((&last["attempts"], &last["id"]), (&json!(3), &first["id"]));
    assert_eq!(ack(&node, "g", &last["id"], "failed"), "acked", "it is dropped");
    assert!(pop(&node, "group=g").is_empty());
    assert_eq!(get(&node, "queues")["queues"][0]["drops"], json!({"bounds":0,"ttl":0,"retry":1}));
    node.stop();
}

#[test]
fn a_full_queue_refuses_or_drops_its_oldest() {
    let node = Program::fresh(&[]);
    post(&node, "configure", &json!({"queue":"q","options":{"maxLength":2}}));
    push(&node, &[1, 2]);
    let body = r#"{"queue":"q","messages":[{"payload":3}]}"#;
    let (status, answer) = node.call("POST", "/api/v1/ephemeral/push", body);
    assert!(status == 429 && answer.contains(r#""code":"queue_full""#), "{status} {answer}");
    let options = json!({"maxLength":2,"policy":"dropOldest"});
    post(&node, "configure", &json!({"queue":"q","options":options}));
    push(&node, &[3, 4, 5]);
    assert_eq!(payloads(&pop(&node, "batch=9&autoAck=true")), [4, 5]);
    assert_eq!(get(&node, "queues")["queues"][0]["drops"]["bounds"], 3);
    node.stop();
}

#[test]
fn a_push_ends_the_wait_of_a_pop_of_each_group() {
    let node = Program::fresh(&[]);
    let waits = |group: &str| {
        let (address, path) = (node.address().to_owned(), format!("{WAIT}&group={group}"));
        thread::spawn(move || call_at(&address, "", ("GET", &path, "")))
    };
    let started = Instant::now();
    let waiting = ["a", "b"].map(waits);
    // Both have come when both groups are there.
    eventually(|| get(&node, "queues")["queues"][0]["groups"] == 2);
    push(&node, &[1]);
    for pop in waiting {
        let (status, answer) = pop.join().unwrap();
        assert!(status == 200 && answer.contains(r#""payload":1"#), "{status} {answer}");
    }
    assert!(started.elapsed() < Duration::from_mins(1));
    assert!(pop(&node, "wait=true&timeout=1&partition=elsewhere").is_empty());
    node.stop();
}

#[test]
fn a_stop_leaves_declared_queues_and_nothing_in_them() {
    let dir = tempfile::tempdir().unwrap();
    let node = Program::start(dir.path(), &[]).unwrap();
    post(&node, "configure", &json!({"queue":"q","options":{"ttlSeconds":600,"maxLength":7}}));
    post(&node, "push", &json!({"queue":"implicit","messages":[{"payload":"to-be-forgotten"}]}));
    push(&node, &[1, 2]);
    let held = pop(&node, "").remove(0);
    let shown = get(&node, "queues")["queues"][1].clone();
    node.kill();
    let node = Program::start(dir.path(), &[]).unwrap();
    let after = get(&node, "queues");
    assert_eq!((&after["count"], &after["queues"][0]["options"]), (&json!(1), &shown["options"]));
    assert_eq!(after["queues"][0]["tier"], "declared");
    assert_eq!(after["queues"][0]["depth"], 0);
    assert!(pop(&node, "").is_empty());
    assert_eq!(ack(&node, "__QUEUE_MODE__", &held["id"], "completed"), "stale");
    let (status, answer) = node.call("GET", "/api/v1/ephemeral/queues/implicit/depth", "");
    assert!(status == 404 && answer.contains("ephemeral_queue_not_found"), "{status} {answer}");

    let gone = node.ask("DELETE", "/api/v1/ephemeral/queue/q", "");
    assert_eq!(gone, r#"{"queue":"q","deleted":true,"declared":true}"#);
    // Also when the store has it and the log does not matter any more.
    node.stop();
    let node = Program::start(dir.path(), &[]).unwrap();
    assert_eq!(get(&node, "queues")["count"], 0);
    node.stop();
    let holders = crate::dirs::holders(dir.path(), "to-be-forgotten");
    assert!(holders.is_empty(), "{holders:?} have what is in memory only");
}

#[test]
fn full_ephemeral_queues_leave_room_for_the_durable_pushes_of_others() {
    let tenancy = [("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")];
    let greedy = "x-queen-tenant: 00000000-0000-0000-0000-000000000007\r\n";
    for explicit in [None, Some(("QUEEN_EPHEMERAL_MAX_BYTES", "1073741824"))] {
        let limit = [("QUEEN_MEMORY_LIMIT_BYTES", "167772160")];
        let node = Program::fresh(&[&tenancy[..], &limit, explicit.as_slice()].concat());
        let messages = json!([{"payload": "x".repeat(500_000)}]);
        let refusal = (0..400).find_map(|n| {
            let body = format!(r#"{{"queue":"q{}","messages":{messages}}}"#, n / 20);
            let (status, answer) = node.call_as(greedy, "POST", "/api/v1/ephemeral/push", &body);
            (status != 201).then_some((status, answer))
        });
        assert_eq!(refusal.as_ref().map(|(status, _)| *status), Some(503), "{refusal:?}");
        node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
    }
}

#[test]
fn soft_memory_pressure_refuses_ephemeral_pushes_but_not_durable_ones() {
    let limits = [("QUEEN_MEMORY_LIMIT_BYTES", "268435456"), ("QUEEN_MEMGUARD_SOFT_PCT", "1")];
    let node = Program::fresh(&limits);
    let body = r#"{"queue":"q","messages":[{"payload":1}]}"#;
    eventually(|| node.call("POST", "/api/v1/ephemeral/push", body).1.contains("memory_pressure"));
    node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
    pop(&node, "");
}
