//! Switches: how they are shown and turned, and what a call to something that is off is told.

use std::collections::BTreeSet;
use std::sync::Arc;

use queen_api::CallError;
use queen_http::{AppOptions, Authenticator, KvRates, Rate, ServeOptions};
use queen_model::{Flag, Flags};
use serde_json::json;

use crate::auth::{auth_options, bearer};
use crate::node::{Node, Reply, app_options, send};

const KV_TIMERS: &str = "/api/v1/system/kv-timers";
const EPHEMERAL: &str = "/api/v1/system/ephemeral";
const SCHEDULE: &str =
    r#"{"op":"schedule","queue":"q","timerKey":"a","txn":"t","delayMs":1,"payload":"MQ=="}"#;
const CANCEL: &str = r#"{"op":"cancel","queue":"q","timerKey":"b"}"#;

#[tokio::test]
async fn switches_are_shown_and_turned() {
    let node = Node::start().await;
    let shown = |kv: bool, schedule: bool, fire: bool| {
        json!({"kvEnabled":kv,"timersScheduleEnabled":schedule,"timersFireEnabled":fire,
            "quotaTenants":0,"quotaAgeMs":null,"quotaHot":0})
    };
    assert_eq!(node.get(KV_TIMERS).await.json(), shown(true, true, true));
    let reply = node.post(KV_TIMERS, r#"{"timersFire":false,"kv":false,"more":1}"#).await;
    reply.assert_json(200, &shown(false, true, false));
    let reply = node.post(KV_TIMERS, r#"{"timersSchedule":false,"kv":true}"#).await;
    reply.assert_json(200, &shown(true, false, false));
    assert_eq!(node.get(KV_TIMERS).await.json(), shown(true, false, false));

    assert_eq!(node.get(EPHEMERAL).await.json(), json!({"ephemeralEnabled":true}));
    let reply = node.post(EPHEMERAL, r#"{"enabled":false}"#).await;
    assert_eq!(reply.json(), json!({"ephemeralEnabled":false,"mirrored":true}));
    assert_eq!(node.get(EPHEMERAL).await.json(), json!({"ephemeralEnabled":false}));
    let calls = std::mem::take(&mut *node.fake.switches.calls.lock().unwrap());
    assert_eq!(
        calls,
        [
            vec![(Flag::Kv, false), (Flag::TimersFire, false)],
            vec![(Flag::Kv, true), (Flag::TimersSchedule, false)],
            vec![(Flag::Ephemeral, false)],
        ]
    );

    for (path, body) in [
        (KV_TIMERS, ""),
        (KV_TIMERS, "{}"),
        (KV_TIMERS, "[]"),
        (KV_TIMERS, r#"{"enabled":true}"#),
        (KV_TIMERS, r#"{"kv":null}"#),
        (KV_TIMERS, r#"{"kv":"false"}"#),
        (KV_TIMERS, r#"{"kv":true,"timersFire":0}"#),
        (EPHEMERAL, "{}"),
        (EPHEMERAL, r#"{"kv":true}"#),
        (EPHEMERAL, r#"{"enabled":1}"#),
    ] {
        let reply = node.post(path, body).await;
        let found = reply.json();
        assert_eq!(reply.status, 400, "{path} {body}: {found}");
        assert!(found["error"].is_string() && found["code"].is_string(), "{found}");
    }
    assert!(node.fake.switches.calls.lock().unwrap().is_empty());
}

#[tokio::test]
async fn only_an_operator_sees_and_turns_them() {
    let auth = Some(Arc::new(Authenticator::new(auth_options()).unwrap().0));
    let app = AppOptions { auth, ..app_options() };
    let node = Node::start_with(app, ServeOptions::default()).await;
    for (role, status) in [("read-write", 403), ("admin", 200)] {
        let headers = bearer(&json!({"role": role}));
        for (method, path, body) in [
            ("GET", KV_TIMERS, ""),
            ("POST", KV_TIMERS, r#"{"kv":true}"#),
            ("GET", EPHEMERAL, ""),
            ("POST", EPHEMERAL, r#"{"enabled":true}"#),
        ] {
            let reply = send(node.address, method, path, &headers, body).await;
            assert_eq!(reply.status, status, "{role} {method} {path}");
        }
    }
}

/// The words of keys and timers: no `code`, which clients would take for the machine's word.
fn check_disabled(reply: &Reply, status: u16, error: &str) {
    let found = reply.json();
    let word = found.get("error");
    let fields: BTreeSet<&str> = found.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!((reply.status, word), (status, Some(&json!(error))), "{found}");
    assert_eq!(fields, BTreeSet::from(["detail", "error"]), "{found}");
    assert_eq!(reply.has_header("retry-after: 1"), status == 503, "{reply:?}");
}

#[tokio::test]
async fn what_is_off_is_refused_in_the_words_of_its_family() {
    let node = Node::start().await;
    let kv = r#"[{"op":"get","ns":"n","key":"k"}]"#;
    let lock = r#"[{"op":"acquire","name":"job","ttlSeconds":9}]"#;
    for (path, body) in [("/api/v1/kv", kv), ("/api/v1/locks", lock)] {
        node.fake.key_ends.lock().unwrap().push_back(Err(CallError::Disabled(Flag::Kv)));
        check_disabled(&node.post(path, body).await, 503, "kv_disabled");
    }
    for (body, is_hinted) in
        [(format!("[{SCHEDULE}]"), false), (format!("[{SCHEDULE},{CANCEL}]"), true)]
    {
        let disabled = Err(CallError::Disabled(Flag::TimersSchedule));
        node.fake.timer_ends.lock().unwrap().push_back(disabled);
        let reply = node.post("/api/v1/timers", &body).await;
        check_disabled(&reply, 503, "timers_disabled");
        assert_eq!(reply.head.contains("x-queen-timers-hint: "), is_hinted, "{reply:?}");
    }
    // There it is forbidden: a transaction that is sent again would be refused again.
    for (flag, error) in [(Flag::Kv, "kv_disabled"), (Flag::TimersSchedule, "timers_disabled")] {
        node.fake.ends.lock().unwrap().push_back(Err(CallError::Disabled(flag)));
        let body = format!(r#"{{"operations":[],"kv":{kv},"timers":[{SCHEDULE}]}}"#);
        check_disabled(&node.post("/api/v1/transaction", &body).await, 403, error);
    }
}

#[tokio::test]
async fn that_it_is_off_is_said_before_what_is_wrong() {
    let node = Node::start().await;
    let calls: [(&str, &str, &str, Flag); 8] = [
        ("POST", "/api/v1/kv", "[1]", Flag::Kv),
        ("POST", "/api/v1/locks", "[1]", Flag::Kv),
        ("GET", "/api/v1/kv/n/k?x", "", Flag::Kv),
        ("PUT", "/api/v1/kv/n/k", "[]", Flag::Kv),
        ("GET", "/api/v1/resources/kv/namespaces?x", "", Flag::Kv),
        ("POST", "/api/v1/resources/kv/list", "{}", Flag::Kv),
        ("POST", "/api/v1/timers", "[1]", Flag::TimersSchedule),
        ("POST", "/api/v1/timers", "[", Flag::TimersSchedule),
    ];
    for (method, path, body, flag) in calls {
        *node.fake.switches.flags.lock().unwrap() = Flags::default();
        assert_eq!(node.send(method, path, body).await.status, 400, "{method} {path}");
        node.fake.switches.flags.lock().unwrap().set(flag, false);
        let error = if flag == Flag::Kv { "kv_disabled" } else { "timers_disabled" };
        check_disabled(&node.send(method, path, body).await, 503, error);
    }
    // What is never refused for a switch is told what is wrong.
    node.fake.switches.flags.lock().unwrap().set(Flag::Kv, false);
    for (method, path) in [("DELETE", "/api/v1/kv/n/k?x"), ("GET", "/api/v1/timers/q?mode=x")] {
        let reply = node.send(method, path, "").await;
        assert_eq!(reply.status, 400, "{method} {path}: {}", reply.json());
    }
}

#[tokio::test]
async fn a_tenant_that_calls_about_keys_too_often_is_told_when_to_come_again() {
    let rate = Rate { per_second: 1, burst: 1 };
    let kv_rates = Some(Arc::new(KvRates::new(rate, rate)));
    let app = AppOptions { kv_rates, ..app_options() };
    let node = Node::start_with(app, ServeOptions::default()).await;
    for (path, body) in [
        ("/api/v1/kv", r#"[{"op":"get","ns":"n","key":"k"}]"#.to_owned()),
        ("/api/v1/kv", r#"[{"op":"put","ns":"n","key":"k","value":1,"ttlSeconds":9}]"#.to_owned()),
        ("/api/v1/resources/kv/list", r#"{"namespace":"n"}"#.to_owned()),
        ("/api/v1/timers", format!("[{SCHEDULE},{CANCEL}]")),
    ] {
        let limited = loop {
            let reply = node.post(path, &body).await;
            if reply.status != 200 {
                break reply;
            }
        };
        let found = limited.json();
        assert_eq!((limited.status, &found["error"]), (429, &json!("rate_limited")), "{found}");
        assert_eq!(found["reason"], "rate_limited", "{path}");
        assert!(limited.has_header("retry-after: 1"), "{limited:?}");
        let is_hinted = limited.head.contains("x-queen-timers-hint: ");
        assert_eq!(is_hinted, path.ends_with("timers"), "{limited:?}");
    }
    for _ in 0..9 {
        let cancelled = send(node.address, "DELETE", "/api/v1/timers/q/k", "", "").await;
        assert_eq!(cancelled.status, 200, "{cancelled:?}");
    }
}
