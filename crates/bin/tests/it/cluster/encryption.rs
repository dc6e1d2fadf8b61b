//! Members with different encryption keys.

use serde_json::{Value, json};

use super::trio::{Trio, eventually};
use crate::commands::run;

const ENCRYPT: &str = r#"{"queue":"q","options":{"encryptionEnabled":true}}"#;
const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;
const REASON: &str = "different encryption keys";

fn start(trio: &mut Trio, node: usize, digits: &str) {
    trio.restart_with(node, &[("QUEEN_ENCRYPTION_KEY", &digits.repeat(32))]);
}

/// Requires that no attempt succeeds, also while there is no leader yet.
fn assert_refused(trio: &Trio, node: usize, path: &str, body: &str) {
    eventually(|| {
        let (status, text) = trio.call(node, "POST", &format!("/api/v1/{path}"), body);
        assert_eq!(status, 503, "{path}: {text}");
        text.contains(REASON)
    });
}

fn timer(queue: &str, delay_ms: u32) -> Value {
    json!([{"op": "schedule", "queue": queue, "timerKey": "k", "payload": "MQ==",
        "txn": "t", "delayMs": delay_ms}])
}

#[test]
fn nothing_is_encrypted_while_two_keys_differ() {
    let mut trio = Trio::new(&[]);
    start(&mut trio, 0, "ab");
    start(&mut trio, 1, "cd");
    start(&mut trio, 2, "ef");
    trio.start_healthy();
    trio.json(0, "POST", "/api/v1/push", PUSH);
    let mut message = trio.json(0, "GET", "/api/v1/pop/queue/q", "")["messages"][0].take();
    trio.json(0, "POST", "/api/v1/configure", ENCRYPT);
    assert_refused(&trio, 0, "push", PUSH);
    message["status"] = "dlq".into();
    trio.json(0, "POST", "/api/v1/ack", &message.to_string());

    trio.kill_all();
    for (node, digits) in ["ab", "cd", "ef"].into_iter().enumerate() {
        start(&mut trio, node, digits);
    }
    let push = json!({"type": "push", "items": [{"queue": "q", "payload": 1}]});
    let trace = json!({"partitionId": message["partitionId"], "transactionId": "t", "data": {}});
    for node in 0..3 {
        assert_refused(&trio, node, "push", PUSH);
        for (path, body) in [
            ("transaction", &json!({"operations": [push]})),
            ("transaction", &json!({"timers": timer("q", 0)})),
            ("timers", &timer("q", 0)),
            ("traces", &trace),
            ("dlq/replay?queue=q", &json!({})),
        ] {
            assert_refused(&trio, node, path, &body.to_string());
        }
        trio.json(node, "POST", "/api/v1/push", &PUSH.replace("\"q\"", "\"plain\""));
    }
    let checked = format!("{:?}", run(&trio.url(0), &["check"], b""));
    assert!(checked.contains("the encryption keys differ"), "{checked}");
    assert!(!checked.contains("abababab"), "{checked}");

    // The remedy of the manual.
    for node in [1, 2] {
        trio.terminate(node);
        std::fs::remove_file(trio.dir(node).join("ENCRYPTION")).unwrap();
        start(&mut trio, node, "ab");
        trio.wait_for_health(node, 200);
    }
    for node in 0..3 {
        trio.json(node, "POST", "/api/v1/push", PUSH);
    }
    assert_eq!(super::drain(&trio, &[0, 1, 2])[..3], [1, 1, 1]);
}

#[test]
fn a_keyless_or_absent_member_only_causes_a_warning() {
    let mut trio = Trio::new(&[]);
    start(&mut trio, 0, "ab");
    start(&mut trio, 1, "ab");
    trio.start_healthy();
    // A leader without a key would refuse the option.
    trio.cluster.transfer_leader(0).unwrap();
    trio.json(0, "POST", "/api/v1/configure", ENCRYPT);
    trio.expect_log(0, "WARN", &["cannot compare the encryption key of node 3"]);
    trio.json(0, "POST", "/api/v1/push", PUSH);

    trio.kill(2);
    start(&mut trio, 2, "cd");
    assert_refused(&trio, 2, "push", PUSH);
    trio.wait_for_line(trio.leader(), REASON);
    // This timer would be encrypted when it fires. It waits, and holds up no other.
    trio.json(0, "POST", "/api/v1/timers", &timer("late", 3000).to_string());
    trio.json(0, "POST", "/api/v1/configure", &ENCRYPT.replace("\"q\"", "\"late\""));
    trio.json(0, "POST", "/api/v1/timers", &timer("plain", 3000).to_string());
    let has_fired = |trio: &Trio, queue: &str| {
        trio.call(0, "GET", &format!("/api/v1/pop/queue/{queue}"), "").0 == 200
    };
    eventually(|| has_fired(&trio, "plain"));
    assert!(!has_fired(&trio, "late"));

    trio.kill(2);
    trio.json(0, "POST", "/api/v1/push", PUSH);
    eventually(|| has_fired(&trio, "late"));
}
