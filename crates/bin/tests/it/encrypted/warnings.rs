//! A queue that is less protected than was asked says so, in the response and in the log.

use serde_json::{Value, json};

use crate::client::Client;
use crate::cluster::trio::{Trio, eventually};
use crate::program::Program;

const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff");
const NO_KEY: &str =
    r#"queue "q" has encryptionEnabled, but this node has no QUEEN_ENCRYPTION_KEY"#;
const TURNED_OFF: &str =
    r#"queue "q" was encrypted, and this request turned encryptionEnabled off"#;
const DELETED: &str = r#"queue "q" was encrypted until it was deleted"#;

fn configure(client: &mut Client, options: &Value) -> Value {
    client.post("/api/v1/configure", &json!({"queue": "q", "options": options}))
}

fn push(client: &mut Client) {
    client.post("/api/v1/push", &json!({"items": [{"queue": "q", "payload": 1}]}));
}

#[track_caller]
fn assert_warns(client: &Client, expected: &str) {
    let warnings = &client.warnings;
    assert!(
        matches!(&warnings[..], [only] if only.starts_with(expected)),
        "{expected}: {warnings:?}"
    );
}

#[test]
fn every_write_to_an_encrypted_queue_warns_of_a_missing_key() {
    let node = Program::fresh(&[]);
    let mut client = Client::new(node.address());
    let configured = configure(&mut client, &json!({"encryptionEnabled": true}));
    assert_warns(&client, NO_KEY);
    assert!(configured["warnings"][0].as_str().unwrap().starts_with(NO_KEY), "{configured}");
    drop(client);

    let node = node.restarted(&[]);
    let mut client = Client::new(node.address());
    push(&mut client);
    assert_warns(&client, NO_KEY);
    let query = client.post(
        "/streams/v1/queries",
        &json!({"name": "n", "source_queue": "q", "config_hash": "h"}),
    );
    let items = json!([{"queue": "q", "payload": 1}]);
    let timers = json!([{"op": "schedule", "queue": "q", "timerKey": "k", "delayMs": 600_000, "txn": "t", "payload": "MQ=="}]);
    for (path, body) in [
        ("/api/v1/transaction", json!({"operations": [{"type": "push", "items": items}]})),
        ("/api/v1/transaction", json!({"timers": timers})),
        ("/api/v1/timers", timers.clone()),
        (
            "/streams/v1/cycle",
            json!({"query_id": query["query_id"], "partition_id": "1", "push_items": items}),
        ),
    ] {
        client.post(path, &body);
        assert_warns(&client, NO_KEY);
    }
    assert_eq!(client.get("/api/v1/resources/queues/q")["warnings"], configured["warnings"]);
    drop(client);
    let logged = node.stop().matches(NO_KEY).count();
    assert!((1..5).contains(&logged), "{logged} lines for 6 warnings");
}

#[test]
fn a_configure_that_turns_encryption_off_warns() {
    let node = Program::fresh(&[KEY]);
    let mut client = Client::new(node.address());
    for body in [
        json!({"queue": "q", "options": {"leaseTime": 300, "encryptionEnabled": false}}),
        json!({"queue": "q", "options": {"encryptionEnabled": null}}),
        json!({"queue": "q", "mode": "replace"}),
    ] {
        configure(&mut client, &json!({"encryptionEnabled": true}));
        configure(&mut client, &json!({"leaseTime": 5}));
        assert_eq!(client.warnings, [""; 0]);
        client.post("/api/v1/configure", &body);
        assert_warns(&client, TURNED_OFF);
        client.post("/api/v1/configure", &body);
        assert_eq!(client.warnings, [""; 0]);
    }
    drop(client);
    assert!(node.stop().contains(TURNED_OFF));
}

#[test]
fn a_deleted_queue_that_comes_back_without_encryption_warns_until_it_is_configured() {
    let mut node = Program::fresh(&[KEY]);
    for is_encrypted in [true, false] {
        let mut client = Client::new(node.address());
        configure(&mut client, &json!({"encryptionEnabled": true}));
        node.ask("DELETE", "/api/v1/resources/queues/q", "");
        drop(client);
        node = node.crashed_and_restarted(&[KEY]);

        let mut client = Client::new(node.address());
        client.get("/api/v1/pop/queue/q");
        assert_warns(&client, DELETED);
        configure(&mut client, &json!({"leaseTime": 5}));
        assert_warns(&client, DELETED);
        push(&mut client);
        assert_warns(&client, DELETED);
        configure(&mut client, &json!({"encryptionEnabled": is_encrypted}));
        assert_eq!(client.warnings.is_empty(), is_encrypted, "{:?}", client.warnings);
        push(&mut client);
        assert_eq!(client.warnings, [""; 0]);
    }
    assert_eq!(node.get("/api/v1/resources/kv/namespaces")["namespaces"], json!([]));
    assert!(node.stop().contains(DELETED));
}

#[test]
fn a_new_leader_and_its_follower_know_that_a_deleted_queue_was_encrypted() {
    let mut trio = Trio::start(&[KEY]);
    let [leader, others @ ..] = trio.leader_first();
    let mut client = Client::new(&trio.http(leader));
    // Members announce what they can read shortly after the election.
    eventually(|| {
        configure(&mut client, &json!({"encryptionEnabled": true}));
        client.send("DELETE", "/api/v1/resources/queues/q", "");
        client.get("/api/v1/pop/queue/q");
        !client.warnings.is_empty()
    });
    trio.wait_until_equal();
    trio.kill(leader);
    for node in others {
        let mut client = Client::new(&trio.http(node));
        eventually(|| {
            client.send("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#).0 == 201
        });
        assert_warns(&client, DELETED);
    }
}
