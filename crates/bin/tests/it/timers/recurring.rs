//! Recurring timers, JSON payloads and absolute times.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::{KEY, is_empty, pop, timers};
use crate::cluster::trio::{self, Trio};
use crate::program::Program;

const TIMERS: &str = "/api/v1/timers";
const TIMER: &str = "/api/v1/timers/q/k";
const SWITCHES: &str = "/api/v1/system/kv-timers";
const EVERY_SECOND: &str = "* * * * * *";

/// An operation that sets the timer `k`.
fn set(fields: &Value) -> Value {
    let mut op = json!({"op":"schedule","queue":"q","timerKey":"k","payload":{"n":1}});
    op.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    op
}

fn set_one(node: &Program, fields: &Value) -> Value {
    timers(node, &json!([set(fields)])).remove(0)
}

/// The Unix time of a timestamp, or of the one that ends a transactionId.
fn seconds(text: &Value) -> u64 {
    let text = text.as_str().unwrap().rsplit('@').next().unwrap();
    u64::try_from(queen_time::parse(text).unwrap().0 / 1_000_000).unwrap()
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Asserts that each message of a timer that fires every second is the first occurrence after the push of the one before.
fn assert_consecutive(messages: &[Value]) {
    for pair in messages.windows(2) {
        let (due, pushed) = (seconds(&pair[0]["transactionId"]), seconds(&pair[0]["createdAt"]));
        assert!(due <= pushed, "{messages:?}");
        assert_eq!(seconds(&pair[1]["transactionId"]), pushed + 1, "{messages:?}");
    }
}

#[test]
fn each_occurrence_is_pushed_once_across_a_crash_and_a_restart() {
    let settings = [("QUEEN_ENCRYPTION_KEY", KEY)];
    let node = Program::fresh(&settings);
    node.post("/api/v1/configure", &json!({"queue":"q","options":{"encryptionEnabled":true}}));
    let first = set_one(&node, &json!({"cron":EVERY_SECOND,"headers":{"type":"tick"}}));
    let mut messages = vec![pop(&node), pop(&node)];
    assert_eq!(messages[0]["transactionId"], first["txn"]);
    assert_eq!(messages[0]["id"], first["messageId"]);
    let node = node.crashed_and_restarted(&settings);
    messages.push(pop(&node));
    let node = node.restarted(&settings);
    let restarted = now();
    while seconds(&messages[messages.len() - 1]["transactionId"]) <= restarted {
        messages.push(pop(&node));
    }
    assert_consecutive(&messages);
    assert!(messages.iter().all(|message| message["data"] == json!({"n":1})), "{messages:?}");
    assert!(messages.iter().all(|message| message["headers"]["type"] == "tick"), "{messages:?}");
    let shown = node.get(TIMER);
    assert_eq!((&shown["cron"], &shown["timezone"]), (&json!(EVERY_SECOND), &json!("UTC")));
    assert_eq!(node.json("DELETE", TIMER, "")["status"], "cancelled");
    assert_eq!(node.get(TIMER)["found"], false);
    node.stop();
}

#[test]
fn an_overdue_occurrence_survives_a_new_registration_and_fires_once() {
    let node = Program::fresh(&[]);
    node.post(SWITCHES, &json!({"timersFire":false}));
    let first = set_one(&node, &json!({"cron":EVERY_SECOND,"txn":"a@b"}));
    trio::eventually(|| now() > seconds(&first["deliverAt"]) + 2);
    let again = set(&json!({"cron":" *  * * * * *","timezone":"utc","txn":"a@b","payload":[2]}));
    let again = node.post("/api/v1/transaction", &json!({"timers":[again]}))["results"][0].clone();
    for field in ["deliverAt", "messageId", "txn"] {
        assert_eq!(again[field], first[field], "{again}");
    }
    node.post(SWITCHES, &json!({"timersFire":true}));
    let messages = [pop(&node), pop(&node)];
    assert_eq!((&messages[0]["transactionId"], &messages[0]["data"]), (&first["txn"], &json!([2])));
    assert!(messages[1]["transactionId"].as_str().unwrap().starts_with("a@b@2"));
    assert_consecutive(&messages);
    trio::eventually(|| node.metric("queen_timers_coalesced_total") >= Some(1.0));
    trio::eventually(|| node.metric("queen_timers_fired_total{kind=\"recurring\"}") >= Some(2.0));
    node.stop();
}

#[test]
fn a_timer_is_replaced_by_another_schedule_or_by_a_delay() {
    let node = Program::fresh(&[("QUEEN_TIMERS_MAX_HORIZON_S", "60")]);
    for (timezone, end) in
        [("Asia/Tokyo", "-02-28T15:00:00Z"), ("Asia/Kolkata", "-02-28T18:30:00Z")]
    {
        let result = set_one(&node, &json!({"cron":"0 0 29 2 *","timezone":timezone}));
        assert!(result["txn"].as_str().unwrap().ends_with(end), "{result}");
        assert_eq!(node.get("/api/v1/timers/q")["rows"][0]["timezone"], timezone);
    }
    set_one(&node, &json!({"delayMs":0,"txn":"once"}));
    assert_eq!(pop(&node)["transactionId"], "once");
    assert_eq!(node.get(TIMER)["found"], false);
    node.stop();
}

#[test]
fn an_invalid_field_is_named_and_changes_nothing() {
    let node = Program::fresh(&[]);
    for (fields, expected) in [
        (json!({"cron":"61 * * * *"}), "invalid cron"),
        (json!({"cron":"0 0 30 2 *"}), "never fires"),
        (json!({"cron":"* * 2 8-14 3 +SUN","timezone":"America/New_York"}), "never fires"),
        (json!({"cron":"@daily","timeZone":"Asia/Tokyo"}), "the field timezone"),
        (json!({"cron":5}), "cron must be a string"),
        (json!({"cron":"1,".repeat(200)}), "cron is 400 bytes"),
        (json!({"cron":"@daily","timezone":"Mars/Base"}), "unknown timezone"),
        (json!({"cron":"@daily","delayMs":1,"txn":"t"}), "cron cannot be combined with delayMs"),
        (json!({"cron":"@daily","txn":"t".repeat(65_515)}), "txn must be at most 65514"),
        (json!({"timezone":"UTC","delayMs":1,"txn":"t"}), "timezone applies only to cron"),
        (json!({"deliverAt":"tomorow","txn":"t"}), "invalid deliverAt"),
        (json!({"deliverAt":"2020-01-01","delayMs":1,"txn":"t"}), "deliverAt"),
        (json!({"cron":"@daily","payloadEncoding":"hex"}), "payloadEncoding must be"),
        (json!({"cron":"@daily","payloadZstd":true}), "payloadZstd needs"),
    ] {
        let ops = json!([set(&json!({"timerKey":"valid","cron":"@daily"})), set(&fields)]);
        let push = json!([{"type":"push","items":[{"queue":"q","payload":1}]}]);
        let transaction = json!({"operations":push,"timers":ops});
        for (path, body) in [(TIMERS, ops), ("/api/v1/transaction", transaction)] {
            let (status, answer) = node.call("POST", path, &body.to_string());
            assert!(status == 400 && answer.contains(expected), "{expected}: {status} {answer}");
        }
    }
    assert_eq!(node.get("/api/v1/timers/q")["rows"], json!([]));
    assert!(is_empty(&node));
    node.stop();
}

#[test]
fn a_timer_takes_json_and_an_absolute_time() {
    let node = Program::fresh(&[]);
    for (n, (fields, data)) in [
        (json!({"payload":{"a":[1]}}), json!({"a":[1]})),
        (json!({"payload":"MQ=="}), json!(1)),
        (json!({"payload":"MQ==","payloadEncoding":"json"}), json!("MQ==")),
        (json!({"payload":null,"payloadEncoding":"json"}), json!(null)),
    ]
    .into_iter()
    .enumerate()
    {
        let mut op = set(&fields);
        (op["txn"], op["deliverAt"]) =
            (json!(n.to_string()), json!("2020-01-01T01:00:00.25+01:00"));
        assert_eq!(timers(&node, &json!([op]))[0]["deliverAt"], "2020-01-01T00:00:00.250000Z");
        assert_eq!(pop(&node).get("data"), Some(&data));
    }
    let due = now() + 2;
    set_one(&node, &json!({"deliverAt":due,"txn":"later"}));
    assert!(seconds(&pop(&node)["createdAt"]) >= due);
    let far = json!([set(&json!({"deliverAt":"2999-01-01","txn":"t"}))]);
    assert_eq!(node.call("POST", TIMERS, &far.to_string()).0, 403);
    node.stop();
}

#[test]
fn a_new_leader_continues_a_schedule() {
    let mut trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    let body = json!([set(&json!({"cron":EVERY_SECOND}))]).to_string();
    // A new cluster takes a moment to agree on its version.
    trio::eventually(|| trio.call(follower, "POST", TIMERS, &body).0 == 200);
    let wait_for_occurrences = |trio: &Trio| {
        let since = now();
        trio::eventually(|| {
            let (status, timer) = trio.call_json(follower, "GET", TIMER, "");
            status == 200 && timer["found"] == true && seconds(&timer["deliverAt"]) > since + 2
        });
    };
    wait_for_occurrences(&trio);
    trio.kill(leader);
    trio.ask_until_taken(follower, "POST", TIMERS, &body);
    wait_for_occurrences(&trio);
    trio.ask_until_taken(follower, "DELETE", TIMER, "");
    let page = trio.ask_until_taken(follower, "GET", "/api/v1/messages?queue=q&limit=1000", "");
    let mut messages =
        serde_json::from_str::<Value>(&page).unwrap()["messages"].as_array().unwrap().clone();
    messages.reverse();
    assert!(messages.len() >= 2, "{page}");
    assert_consecutive(&messages);
    trio.restart_stopped();
    trio.wait_until_equal();
    trio.stop();
}
