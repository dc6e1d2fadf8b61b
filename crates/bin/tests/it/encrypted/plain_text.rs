//! A queue that has asked for encryption stores no plain text.

use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::trio::{Trio, eventually};
use crate::dirs::holders;
use crate::program::Program;

const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff");
const UNCOMPRESSED: (&str, &str) = ("QUEEN_RAFT_QLOG_ZSTD_LEVEL", "0");
const CARD: &str = "card-4111-1111";

fn encrypt(client: &mut Client) {
    let options = json!({"encryptionEnabled": true, "retryLimit": 0});
    client.post("/api/v1/configure", &json!({"queue": "q", "options": options}));
}

fn push(client: &mut Client) -> (u16, Value) {
    let body = json!({"items": [{"queue": "q", "payload": CARD}]});
    client.send("POST", "/api/v1/push", &body.to_string())
}

/// Pops a message, and returns the ack that completes it.
fn ack_of_next(client: &mut Client) -> Value {
    let message = client.get("/api/v1/pop/queue/q?wait=true")["messages"][0].take();
    json!({"type": "ack", "transactionId": message["transactionId"], "status": "completed",
        "partitionId": message["partitionId"], "leaseId": message["leaseId"]})
}

fn is_encrypted(client: &mut Client, queue: &str) -> bool {
    client.get(&format!("/api/v1/resources/queues/{queue}"))["options"]["encryptionEnabled"] == true
}

#[test]
fn the_option_needs_a_key() {
    let node = Program::fresh(&[]);
    let body = r#"{"queue":"q","options":{"encryptionEnabled":true}}"#;
    let (status, text) = node.call("POST", "/api/v1/configure", body);
    assert!(status == 400 && text.contains("QUEEN_ENCRYPTION_KEY"), "{status} {text}");
    assert_eq!(node.call("GET", "/api/v1/resources/queues/q", "").0, 404);
}

#[test]
fn only_its_own_route_ends_encryption() {
    let mut node = Program::fresh(&[KEY, UNCOMPRESSED]);
    let mut client = Client::new(node.address());
    encrypt(&mut client);
    for body in [
        json!({"queue": "q", "options": {"leaseTime": 300, "encryptionEnabled": false}}),
        json!({"queue": "q", "options": {"encryptionEnabled": null}}),
        json!({"queue": "q", "mode": "replace"}),
    ] {
        assert_eq!(client.post("/api/v1/configure", &body)["options"]["encryptionEnabled"], true);
        assert_eq!(push(&mut client).0, 201);
    }
    for (method, path, body) in [
        ("GET", "/api/v1/pop/queue/q", ""),
        ("POST", "/api/v1/configure", r#"{"queue":"q","options":{"encryptionEnabled":false}}"#),
        ("GET", "/health", ""),
    ] {
        node.ask("DELETE", "/api/v1/resources/queues/q", "");
        drop(client);
        node = node.crashed_and_restarted(&[KEY, UNCOMPRESSED]);
        client = Client::new(node.address());
        client.send(method, path, body);
        assert_eq!(push(&mut client).0, 201);
        assert!(is_encrypted(&mut client, "q"), "{path}");
    }
    assert_eq!(holders(&node.data_dir(), CARD), [""; 0].map(std::path::PathBuf::from));

    node.ask("DELETE", "/api/v1/resources/queues/q/encryption", "");
    assert!(!is_encrypted(&mut client, "q"));
    assert_eq!(client.get("/api/v1/pop/queue/q")["messages"][0]["data"], CARD);
    node.ask("DELETE", "/api/v1/resources/queues/q", "");
    push(&mut client);
    assert!(!is_encrypted(&mut client, "q"));
    assert_eq!(node.call("DELETE", "/api/v1/resources/queues/absent/encryption", "").0, 404);
}

#[test]
fn a_queue_that_a_job_creates_is_encrypted_too() {
    let node = Program::fresh(&[KEY, UNCOMPRESSED]);
    let mut client = Client::new(node.address());
    encrypt(&mut client);
    node.post("/api/v1/configure", &json!({"queue": "plain"}));
    client.get("/api/v1/pop/queue/polled?consumerGroup=workers");
    push(&mut client);
    let items = json!([{"queue": "next", "payload": CARD}, {"queue": "polled", "payload": CARD},
        {"queue": "plain", "payload": 1}]);
    let timer = json!({"op": "schedule", "queue": "later", "timerKey": "k", "delayMs": 0,
        "txn": "t", "payload": "MQ=="});
    let operations = json!([ack_of_next(&mut client), {"type": "push", "items": items}]);
    let done =
        client.post("/api/v1/transaction", &json!({"operations": operations, "timers": [timer]}));
    assert_eq!(done["success"], true, "{done}");
    eventually(|| node.call("GET", "/api/v1/resources/queues/later", "").0 == 200);
    let encrypted =
        ["next", "polled", "later", "plain"].map(|queue| is_encrypted(&mut client, queue));
    assert_eq!(encrypted, [true, true, true, false]);
    assert_eq!(client.get("/api/v1/pop/queue/next")["messages"][0]["data"], CARD);
    assert_eq!(
        client.get("/api/v1/pop/queue/polled?consumerGroup=workers")["messages"][0]["data"],
        CARD
    );
    assert!(holders(&node.data_dir(), CARD).is_empty());
}

#[test]
fn an_error_text_is_encrypted() {
    let node = Program::fresh(&[KEY, UNCOMPRESSED]);
    let mut client = Client::new(node.address());
    encrypt(&mut client);
    let error = format!("{CARD} was declined");
    for in_transaction in [false, true] {
        push(&mut client);
        let mut ack = ack_of_next(&mut client);
        (ack["status"], ack["error"]) = (json!("failed"), json!(error));
        if in_transaction {
            client.post("/api/v1/transaction", &json!({"operations": [ack]}));
        } else {
            client.post("/api/v1/ack", &ack);
        }
    }
    drop(client);
    let node = node.restarted(&[KEY]);
    let letters = node.get("/api/v1/dlq?queue=q")["messages"].take();
    assert_eq!([&letters[0]["errorMessage"], &letters[1]["errorMessage"]], [&json!(error); 2]);
    assert!(holders(&node.data_dir(), CARD).is_empty());
}

#[test]
fn a_new_leader_without_the_key_stores_nothing_and_takes_acks() {
    let mut trio = Trio::new(&[UNCOMPRESSED]);
    for node in 0..3 {
        trio.restart_with(node, if node == 2 { &[] } else { &[KEY] });
    }
    let lead = |trio: &Trio, node: usize| {
        let body = json!({"id": node + 1}).to_string();
        trio.wait_until_equal();
        eventually(|| trio.call(0, "POST", "/api/v1/system/raft/transfer-leader", &body).0 == 200);
        trio.wait_until_equal();
    };
    lead(&trio, 0);
    let mut client = Client::new(&trio.http(0));
    encrypt(&mut client);
    assert_eq!(push(&mut client).0, 201);
    let mut ack = ack_of_next(&mut client);
    (ack["status"], ack["error"]) = (json!("failed"), json!(CARD));

    lead(&trio, 2);
    let mut client = Client::new(&trio.http(2));
    client.post("/api/v1/configure", &json!({"queue": "q", "mode": "replace"}));
    let items = json!([{"queue": "q", "payload": CARD}]);
    let timers = json!([{"op": "schedule", "queue": "q", "timerKey": "k", "delayMs": 600_000,
        "txn": "t", "payload": "MQ=="}]);
    for (path, body) in [
        ("/api/v1/push", json!({"items": items})),
        ("/api/v1/transaction", json!({"operations": [{"type": "push", "items": items}]})),
        ("/api/v1/timers", timers),
    ] {
        let (status, body) = client.send("POST", path, &body.to_string());
        assert!(status == 503 && body.to_string().contains("retry\""), "{path}: {body}");
    }
    assert_eq!(client.post("/api/v1/ack", &ack)[0]["success"], true);
    trio.wait_until_equal();
    for node in 0..3 {
        assert!(holders(&trio.dir(node), CARD).is_empty());
    }
}

#[test]
fn a_new_leader_and_its_follower_know_that_a_deleted_queue_was_encrypted() {
    let mut trio = Trio::start(&[KEY, UNCOMPRESSED]);
    let [leader, others @ ..] = trio.leader_first();
    let mut client = Client::new(&trio.http(leader));
    encrypt(&mut client);
    client.send("DELETE", "/api/v1/resources/queues/q", "");
    trio.wait_until_equal();
    trio.kill(leader);
    for node in others {
        let mut client = Client::new(&trio.http(node));
        eventually(|| push(&mut client).0 == 201);
        assert!(is_encrypted(&mut client, "q"));
        assert!(holders(&trio.dir(node), CARD).is_empty());
    }
}
