//! Timers of a running node: messages that come once, and not before their time.

mod recurring;

use std::ops::Range;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::program::Program;

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// What no file may hold.
const MARKER: &str = "to-be-seen-by-its-consumer-only";

fn timers(node: &Program, ops: &Value) -> Vec<Value> {
    let answer = node.post("/api/v1/timers", ops);
    answer["results"].as_array().unwrap().clone()
}

fn set(key: &str, delay_ms: i64, payload: &Value) -> Value {
    json!({"op":"schedule","queue":"q","timerKey":key,"delayMs":delay_ms,"txn":format!("txn-{key}"),
        "payload":STANDARD.encode(payload.to_string())})
}

/// The next message, which is waited for.
fn pop(node: &Program) -> Value {
    let path = "/api/v1/pop/queue/q?batch=1&autoAck=true&wait=true&timeout=30000";
    node.get(path)["messages"][0].clone()
}

fn is_empty(node: &Program) -> bool {
    node.ask("GET", "/api/v1/pop/queue/q?autoAck=true", "").is_empty()
}

#[test]
fn a_timer_is_a_message_that_comes_once_and_with_what_was_promised() {
    let node = Program::fresh(&[]);
    let far = 3_600_000;
    let set_all = json!([
        set("late", far, &json!(1)),
        set("soon", 300, &json!({"n":2})),
        set("moved", far, &json!(3))
    ]);
    let results = timers(&node, &set_all);
    assert!(
        results.iter().all(|it| it["ok"] == true && it["status"] == "scheduled"),
        "{results:?}"
    );
    let message = pop(&node);
    assert_eq!(message["data"], json!({"n":2}));
    assert_eq!(message["transactionId"], "txn-soon");
    assert_eq!(message["id"], results[1]["messageId"]);
    assert_eq!(node.get("/api/v1/timers/q/soon")["found"], false);

    // Set anew it is another message, which comes in the first one's place.
    let moved = timers(&node, &json!([set("moved", -5, &json!(4))])).remove(0);
    assert_eq!(moved["status"], "rescheduled");
    assert_eq!(pop(&node)["data"], 4);
    let shown = node.get("/api/v1/timers/q/late");
    assert_eq!(shown["payload"], json!(STANDARD.encode("1")));
    assert_eq!(shown["partition"], "Default");
    assert_eq!(shown["messageId"], results[0]["messageId"]);

    // It outlives a crash, and so does its absence.
    let node = node.crashed_and_restarted(&[]);
    assert_eq!(node.get("/api/v1/timers/q/late"), shown);
    let gone = node.json("DELETE", "/api/v1/timers/q/late?txn=sent", "");
    assert_eq!(
        gone,
        json!({"ok":true,"status":"cancelled","queue":"q","timerKey":"late","txn":"txn-late"})
    );
    let again = node.json("DELETE", "/api/v1/timers/q/late?txn=sent", "");
    assert_eq!(
        again,
        json!({"ok":false,"status":"absent","queue":"q","timerKey":"late","txn":"sent"})
    );
    assert!(is_empty(&node));
    node.stop();
}

#[test]
fn what_is_overdue_comes_after_the_start_and_what_is_stored_does_not_come_again() {
    let node = Program::fresh(&[]);
    node.ask(
        "POST",
        "/api/v1/push",
        r#"{"items":[{"queue":"q","payload":0,"transactionId":"txn-7"}]}"#,
    );
    let many: Vec<Value> = (0..200).map(|n| set(&n.to_string(), 1_500, &json!(n))).collect();
    timers(&node, &json!(many));
    let page = node.get("/api/v1/timers/q?limit=150");
    assert_eq!((page["rows"].as_array().unwrap().len(), &page["truncated"]), (150, &json!(true)));
    let after = page["nextAfter"].as_str().unwrap();
    let rest = node.get(&format!("/api/v1/timers/q?after={after}"));
    assert_eq!((rest["rows"].as_array().unwrap().len(), &rest["nextAfter"]), (50, &Value::Null));
    assert_eq!(node.get("/api/v1/timers/q?mode=count&prefix=1")["count"], 111);
    let node = node.crashed_and_restarted(&[]);
    let mut found: Vec<u64> = (0..201).map(|_| pop(&node)["data"].as_u64().unwrap()).collect();
    found.sort_unstable();
    // The seventh has the ID of a pushed message, and is a job of its own.
    let mut expected: Vec<u64> = (0..200).chain([0]).collect();
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert!(is_empty(&node));
    assert_eq!(node.get("/api/v1/timers/q")["rows"], json!([]));
    node.stop();
}

#[test]
fn a_timer_shares_the_fate_of_its_transaction() {
    let node = Program::fresh(&[]);
    timers(&node, &json!([set("old", 3_600_000, &json!(1))]));
    let transact = |required: u64| -> Value {
        let body = json!({"operations":[],"requiredLeases":[],
            "kv":[{"op":"put","ns":"n","key":"k","value":1,"forever":true,"expect":required,"required":true}],
            "timers":[set("new", 0, &json!("rode")), {"op":"cancel","queue":"q","timerKey":"old"}]});
        node.post("/api/v1/transaction", &body)
    };
    assert_eq!(transact(99)["success"], false);
    assert_eq!(node.get("/api/v1/timers/q/old")["found"], true);
    let done = transact(0);
    assert_eq!(done["results"][1]["status"], "scheduled");
    assert_eq!(done["results"][1]["index"], 1);
    assert_eq!(done["results"][2]["status"], "cancelled");
    assert_eq!(done["results"][2]["opIndex"], 1);
    assert_eq!(pop(&node)["data"], "rode");
    assert!(is_empty(&node));
    node.stop();
}

#[test]
fn a_sealed_queue_has_sealed_timers() {
    let dir = tempfile::tempdir().unwrap();
    let node = Program::start(dir.path(), &[("QUEEN_ENCRYPTION_KEY", KEY)]).unwrap();
    node.ask("POST", "/api/v1/configure", r#"{"queue":"q","options":{"encryptionEnabled":true}}"#);
    timers(&node, &json!([set("a", 3_600_000, &json!(MARKER)), set("b", 1, &json!(MARKER))]));
    assert_eq!(pop(&node)["data"], MARKER);
    let shown = node.get("/api/v1/timers/q/a");
    assert_eq!(shown["payload"], STANDARD.encode(json!(MARKER).to_string()));
    assert_eq!(shown["encrypted"], true);
    node.stop();
    assert_eq!(crate::dirs::holders(dir.path(), MARKER), Vec::<std::path::PathBuf>::new());
}

/// Whatever falls due at one moment is pushed in entries that fit.
#[test]
fn what_is_due_is_pushed_in_pieces_and_what_never_fits_is_not_set() {
    let node = Program::fresh(&[("QUEEN_RAFT_ENTRY_MAX_BYTES", "65536")]);
    let text = "x".repeat(20_000);
    let due = Instant::now() + Duration::from_millis(1_500);
    let some = |numbers: Range<u64>| -> Vec<Value> {
        let left = i64::try_from(due.saturating_duration_since(Instant::now()).as_millis());
        numbers.map(|n| set(&n.to_string(), left.unwrap(), &json!([n, text]))).collect()
    };
    for (path, body) in [
        ("/api/v1/timers", json!(some(0..4))),
        ("/api/v1/transaction", json!({"operations":[],"timers":some(0..4)})),
    ] {
        let (_, answer) = node.call("POST", path, &body.to_string());
        assert!(answer.contains("at most 65536"), "{answer}");
    }
    for from in [0, 2, 4, 6] {
        timers(&node, &json!(some(from..from + 2)));
    }
    let mut found: Vec<u64> = (0..8).map(|_| pop(&node)["data"][0].as_u64().unwrap()).collect();
    found.sort_unstable();
    assert_eq!(found, (0..8).collect::<Vec<_>>());
    node.stop();
}

/// Its queue may have come to be encrypted since it was set.
#[test]
fn a_timer_is_sealed_as_its_queue_is_when_it_is_due() {
    let node = Program::fresh(&[("QUEEN_ENCRYPTION_KEY", KEY)]);
    timers(&node, &json!([set("a", 1_500, &json!(MARKER))]));
    node.ask("POST", "/api/v1/configure", r#"{"queue":"q","options":{"encryptionEnabled":true}}"#);
    let message = pop(&node);
    assert_eq!(message["data"], MARKER);
    let partition = message["partitionId"].as_str().unwrap();
    let shown = node.get(&format!("/api/v1/messages/{partition}/txn-a"));
    assert_eq!(shown["isEncrypted"], true);
    node.stop();
}
