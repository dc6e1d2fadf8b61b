//! Ephemeral queues of three nodes: the leader's, through any node.

use serde_json::{Value, json};

use super::trio::{Trio, wait};
use crate::client::{call_at, send_raw};

const POP: &str = "/api/v1/ephemeral/pop?queue=q&group=g";

fn get(trio: &Trio, node: usize, rest: &str) -> Value {
    let path = format!("/api/v1/ephemeral/{rest}");
    trio.json(node, "GET", &path, "")
}

#[test]
fn another_leader_begins_with_the_declared_queues_and_nothing_in_them() {
    let mut trio = Trio::start(&[]);
    let [leader, one, other] = trio.leader_first();
    let declare = json!({"queue":"q","options":{"maxLength":7}}).to_string();
    trio.ask_until_taken(one, "POST", "/api/v1/ephemeral/configure", &declare);
    let push = r#"{"queue":"q","messages":[{"payload":1},{"payload":2}]}"#;
    let (status, answer) = trio.call(other, "POST", "/api/v1/ephemeral/push", push);
    assert_eq!(status, 201, "{answer}");
    let popped: Value = serde_json::from_str(&trio.call(one, "GET", POP, "").1).unwrap();
    let id = popped["messages"][0]["id"].clone();
    assert_eq!(popped["messages"][0]["payload"], 1);
    assert_eq!(get(&trio, leader, "queues"), get(&trio, other, "queues"), "it is one queue");
    let stream = send_raw(trio.http(one), b"HEAD /api/v1/ephemeral/queues HTTP/1.0\r\n\r\n");
    let head = std::io::read_to_string(stream).unwrap();
    let length = trio.call(one, "GET", "/api/v1/ephemeral/queues", "").1.len();
    assert!(head.contains(&format!("content-length: {length}\r\n")), "{head}");

    let address = trio.http(one);
    let parked = std::thread::spawn(move || {
        let path = "/api/v1/ephemeral/pop?queue=waited-for&wait=true&timeout=60000";
        call_at(&address, "", ("GET", path, ""))
    });
    wait(|| get(&trio, other, "queues")["count"] == 2, || "nobody waits".to_owned());
    trio.kill(leader);
    let (status, answer) = parked.join().unwrap();
    assert!(status == 503 && answer.contains(r#""code":"owner_moved""#), "{status} {answer}");

    let queues = get(&trio, one, "queues");
    let shown = &queues["queues"][0];
    assert_eq!((&queues["count"], &shown["depth"]), (&json!(1), &json!(0)));
    assert_eq!((&shown["tier"], &shown["options"]["maxLength"]), (&json!("declared"), &json!(7)));
    let ack = json!({"queue":"q","group":"g","acks":[{"id":id}]}).to_string();
    let acked = trio.ask_until_taken(other, "POST", "/api/v1/ephemeral/ack", &ack);
    assert!(acked.contains(r#""outcome":"stale""#), "{acked}");
    trio.ask_until_taken(other, "POST", "/api/v1/ephemeral/push", push);
    assert_eq!(get(&trio, one, "pop?queue=q&group=g")["messages"][0]["payload"], 1);
    trio.stop();
}
