//! Switches of a running node: what is off is refused, what is there can still be removed, and all of it outlives a crash.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::program::Program;

const SWITCHES: &str = "/api/v1/system/kv-timers";
const KEY: &str = "/api/v1/kv/n/k";
const PUT: &str = r#"{"value":1,"forever":true}"#;

fn switch(node: &Program, to: &Value) -> Value {
    node.post(SWITCHES, to)
}

fn timer(key: &str, delay_ms: i64) -> Value {
    json!({"op":"schedule","queue":"q","timerKey":key,"delayMs":delay_ms,"txn":key,
        "payload":STANDARD.encode(json!(key).to_string())})
}

/// Each call is refused with this status and word.
fn check_refused(node: &Program, calls: &[(&str, &str, Value)], refusal: (u16, &str)) {
    for (method, path, body) in calls {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, answer) = node.call(method, path, &body);
        let found: Value = serde_json::from_str(&answer).unwrap();
        assert_eq!((status, &found["error"]), (refusal.0, &json!(refusal.1)), "{path} {body}");
    }
}

fn transaction(parts: &Value) -> (&'static str, &'static str, Value) {
    let mut body = json!({"operations":[{"type":"push","queue":"bundle","payload":1}]});
    body.as_object_mut().unwrap().extend(parts.as_object().unwrap().clone());
    ("POST", "/api/v1/transaction", body)
}

#[test]
fn keys_and_locks_that_are_off_are_refused_and_can_be_removed() {
    let node = Program::fresh(&[]);
    node.ask("PUT", KEY, PUT);
    let acquire = json!([{"op":"acquire","name":"job","ttlSeconds":600,"owner":"me"}]);
    let lock = node.post("/api/v1/locks", &acquire)["results"][0].clone();
    assert_eq!(switch(&node, &json!({"kv":false}))["kvEnabled"], false);

    let get = json!([{"op":"get","ns":"n","key":"k"}]);
    let mixed = json!([{"op":"delete","ns":"n","key":"k"},{"op":"get","ns":"n","key":"k"}]);
    let calls = [
        ("PUT", KEY, serde_json::from_str(PUT).unwrap()),
        ("GET", KEY, Value::Null),
        ("POST", "/api/v1/kv", get.clone()),
        ("POST", "/api/v1/kv", mixed),
        ("POST", "/api/v1/locks", acquire.clone()),
        ("GET", "/api/v1/resources/kv/namespaces", Value::Null),
        ("POST", "/api/v1/resources/kv/list", json!({"namespace":"n"})),
    ];
    check_refused(&node, &calls, (503, "kv_disabled"));
    let riders = [transaction(&json!({"kv":get})), transaction(&json!({"kv":[lock["guard"]]}))];
    check_refused(&node, &riders, (403, "kv_disabled"));

    // It is still off after a crash.
    let node = node.crashed_and_restarted(&[]);
    check_refused(&node, &calls, (503, "kv_disabled"));
    let release = json!([{"op":"release","name":"job","token":lock["token"]}]);
    let released = node.post("/api/v1/locks", &release);
    assert_eq!(released["results"][0]["released"], true);
    assert_eq!(node.json("DELETE", KEY, "")["applied"], true);

    assert_eq!(switch(&node, &json!({"kv":true}))["kvEnabled"], true);
    assert_eq!(node.get(KEY)["found"], false);
    assert_eq!(node.post("/api/v1/locks", &acquire)["results"][0]["acquired"], true);
    // Of the refused transactions nothing was pushed.
    assert_eq!(node.ask("GET", "/api/v1/pop/queue/bundle?autoAck=true", ""), "");
    node.stop();
}

#[test]
fn timers_that_are_off_are_not_set_and_can_be_taken_back() {
    let node = Program::fresh(&[]);
    let far = 3_600_000;
    node.post("/api/v1/timers", &json!([timer("a", far), timer("b", far), timer("c", far)]));
    assert_eq!(
        switch(&node, &json!({"timersSchedule":false})),
        json!({"kvEnabled":true,"timersScheduleEnabled":false,"timersFireEnabled":true,
            "quotaTenants":0,"quotaAgeMs":null,"quotaHot":0})
    );
    let cancel = |key: &str| json!({"op":"cancel","queue":"q","timerKey":key});
    let calls = [
        ("POST", "/api/v1/timers", json!([timer("d", far)])),
        ("POST", "/api/v1/timers", json!([cancel("a"), timer("d", far)])),
    ];
    check_refused(&node, &calls, (503, "timers_disabled"));
    let rider = transaction(&json!({"timers":[cancel("a"), timer("d", far)]}));
    check_refused(&node, &[rider], (403, "timers_disabled"));
    assert_eq!(node.get("/api/v1/timers/q/a")["found"], true);

    let gone = node.json("DELETE", "/api/v1/timers/q/a", "");
    assert_eq!(gone["status"], "cancelled");
    let gone = node.post("/api/v1/timers", &json!([cancel("b")]));
    assert_eq!(gone["results"][0]["status"], "cancelled");
    let (method, path, body) = transaction(&json!({"timers":[cancel("c")]}));
    assert_eq!(node.json(method, path, &body.to_string())["success"], true);
    assert_eq!(node.get("/api/v1/timers/q")["rows"], json!([]));
    switch(&node, &json!({"timersSchedule":true}));
    node.post("/api/v1/timers", &json!([timer("d", far)]));
    node.stop();
}

#[test]
fn timers_that_do_not_fire_pile_up_and_come_when_they_do_again() {
    let node = Program::fresh(&[]);
    assert_eq!(switch(&node, &json!({"timersFire":false}))["timersFireEnabled"], false);
    let keys: Vec<String> = (0..20).map(|number| format!("t{number}")).collect();
    // Each call is a plan of its own, which would push all that are due.
    for key in &keys {
        node.post("/api/v1/timers", &json!([timer(key, -1)]));
    }
    let waiting = |node: &Program| {
        assert_eq!(node.ask("GET", "/api/v1/pop/queue/q?autoAck=true", ""), "");
        node.get("/api/v1/timers/q?mode=count&prefix=t")["count"].clone()
    };
    assert_eq!(waiting(&node), 20);
    let node = node.crashed_and_restarted(&[]);
    assert_eq!(waiting(&node), 20);
    assert_eq!(waiting(&node), 20);

    switch(&node, &json!({"timersFire":true}));
    let mut found: Vec<String> = Vec::new();
    while found.len() < keys.len() {
        let path = "/api/v1/pop/queue/q?batch=20&autoAck=true&wait=true&timeout=30000";
        let popped = node.get(path);
        let messages = popped["messages"].as_array().unwrap();
        found.extend(messages.iter().map(|it| it["data"].as_str().unwrap().to_owned()));
    }
    found.sort_unstable();
    let mut expected = keys;
    expected.sort_unstable();
    assert_eq!(found, expected);
    assert_eq!(waiting(&node), 0);
    node.stop();
}

#[test]
fn queues_in_memory_that_are_off_take_and_give_nothing_and_can_be_emptied() {
    let node = Program::fresh(&[]);
    let push = json!({"queue":"e","messages":[{"payload":1}]});
    assert_eq!(node.post("/api/v1/ephemeral/push", &push)["pushed"], 1);
    let turn = |to: bool| {
        node.post("/api/v1/system/ephemeral", &json!({"enabled":to}))["ephemeralEnabled"].clone()
    };
    assert_eq!(turn(false), false);
    let calls = [
        ("POST", "/api/v1/ephemeral/push", push.clone()),
        ("GET", "/api/v1/ephemeral/pop?queue=e", Value::Null),
        ("POST", "/api/v1/ephemeral/configure", json!({"queue":"e"})),
    ];
    for (method, path, body) in &calls {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, answer) = node.call(method, path, &body);
        assert!(status == 503 && answer.contains("\"ephemeral_disabled\""), "{status} {answer}");
    }
    assert_eq!(node.post("/api/v1/ephemeral/reset", &json!({"queue":"e"}))["dropped"], 1);
    assert_eq!(turn(true), true);
    assert_eq!(node.post("/api/v1/ephemeral/push", &push)["pushed"], 1);
    node.stop();
}
