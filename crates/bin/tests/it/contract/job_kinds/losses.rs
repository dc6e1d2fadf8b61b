//! Calls that must not lose, repeat or stall a job that they do not name.

use std::io::Read;

use serde_json::{Value, json};

use super::{Rig, ack_of, with_jobs};
use crate::client::{Client, rows, send_raw};

#[test]
fn a_repeated_ack_does_not_complete_a_later_message_with_its_id() {
    let mut rig = Rig::with_queue("q", &json!({"dedupWindowSeconds": 0}));
    for payload in [1, 2] {
        rig.enqueue("p", "same", &json!(payload));
    }
    let pop = "consumerGroup=g&subscriptionMode=all&batch=9";
    let first = rig.pop("q", pop).remove(0);
    for _ in 0..2 {
        rig.client.post("/api/v1/ack", &ack_of(&first, "completed"));
    }
    assert_eq!(rig.pop("q", pop).iter().map(|it| &it["data"]).collect::<Vec<_>>(), [2]);
    assert_eq!(rig.pop("q", "consumerGroup=h&subscriptionMode=all&batch=9&autoAck=true").len(), 2);
}

#[test]
fn a_cancel_or_a_purge_spares_the_job_that_replaces_a_debounced_one() {
    let mut rig = with_jobs(&[]);
    let mut other = Client::new(rig.node.address());
    for round in 0..100 {
        let (old, new) = (format!("old-{round}"), format!("new-{round}"));
        rig.timer(json!({"txn": old}));
        let replace = json!([{"op": "schedule", "queue": "q", "timerKey": "k", "txn": new,
            "partition": "globex/1", "delayMs": 3_600_000, "payload": {}}]);
        std::thread::scope(|scope| {
            scope.spawn(|| other.post("/api/v1/timers", &replace));
            if round % 2 == 0 {
                rig.cancel_job(&old);
            } else {
                let purge = json!({"queue": "q", "key": "acme", "timers": true});
                rig.client.post("/api/v1/purge", &purge);
            }
        });
        assert_eq!(rig.client.get("/api/v1/timers/q/k")["txn"], new);
    }
    let mut cancel =
        |txn| rig.client.send("DELETE", &format!("/api/v1/timers/q/k?ifTxn={txn}"), "");
    assert_eq!([cancel("old-99").1["ok"].take(), cancel("new-99").1["ok"].take()], [false, true]);
}

#[test]
fn a_run_follows_the_schedule_before_it_in_its_request() {
    let mut rig = with_jobs(&[]);
    for version in ["first", "second"] {
        let schedule = json!({"op": "schedule", "queue": "q", "timerKey": "k", "cron": "@yearly",
            "partition": version, "payload": {"version": version}, "headers": {"kind": version}});
        let run = json!({"op": "run", "queue": "q", "timerKey": "k"});
        let body = json!({"transactions": [{"timers": [schedule]}, {"timers": [run]}]});
        let done = rig.client.post("/api/v1/transaction/batch", &body);
        assert_eq!(done[1]["body"]["results"][0]["status"], "due", "{done}");
        let job = rig.take();
        assert_eq!(
            [&job["data"]["version"], &job["partition"], &job["headers"]["kind"]],
            [version; 3]
        );
    }
}

#[test]
fn only_the_stored_outcome_of_a_checkpoint_omits_its_values() {
    let mut rig = with_jobs(&[]);
    rig.enqueue("acme/1", "export", &json!(1));
    let job = rig.take();
    let writes = |key: &str| {
        let put = json!({"op": "put", "ns": "n", "key": "page", "value": "text", "forever": true});
        let count = json!({"op": "incr", "ns": "n", "key": key, "delta": 1, "forever": true});
        json!({"idempotencyKey": key, "kv": [put, count]})
    };
    let [first, repeated] = [(); 2].map(|()| rig.note(&job, ("checkpoint", json!(1)), writes("a")));
    assert_eq!(first["results"][0]["value"], "text");
    assert_eq!(repeated["results"][0]["value"], Value::Null);
    assert_eq!(repeated["results"][0]["version"], first["results"][0]["version"]);
    assert_eq!(rig.client.get("/api/v1/kv/n/a")["value"], 1);

    let [first, repeated] = [(); 2].map(|()| rig.client.post("/api/v1/transaction", &writes("b")));
    assert_eq!(first["results"], repeated["results"]);
}

#[test]
fn an_error_is_matched_without_its_stack_and_a_signature_as_a_whole() {
    let mut rig = with_jobs(&[]);
    let errors = [
        "Timeout after 5 s",
        "TypeError: x is undefined\n    at withTimeout (app.js:1:1)",
        "Timeout after 30 s\n    at send (app.js:2:1)",
        "Timeout after 5 s, twice",
    ];
    for (at, error) in errors.into_iter().enumerate() {
        rig.enqueue("acme/1", &at.to_string(), &json!(1));
        let mut ack = ack_of(&rig.take(), "dlq");
        ack["error"] = error.into();
        rig.client.post("/api/v1/ack", &ack);
    }
    let ids = |rig: &Rig, query: &str| -> String {
        let page = rig.node.get(&format!("/api/v1/dlq?queue=q&{query}"));
        rows(&page["messages"]).filter_map(|it| it["transactionId"].as_str()).collect()
    };
    assert_eq!(ids(&rig, "error=Timeout"), "320");
    let top = rig.node.get("/api/v1/analytics/dlq-signatures?queue=q");
    assert_eq!(top["signatures"][0]["text"], "Timeout after <n> s");
    assert_eq!(ids(&rig, "signature=Timeout%20after%20%3Cn%3E%20s"), "20");
    assert_eq!(rig.client.send("DELETE", "/api/v1/dlq?queue=q&signature=", "").0, 400);
    assert_eq!(rig.client.send("DELETE", "/api/v1/dlq?queue=q&error=Timeout", "").1["deleted"], 3);
    assert_eq!(ids(&rig, ""), "1");
}

#[test]
fn a_cancel_with_an_id_that_no_job_can_have_is_refused() {
    let mut rig = with_jobs(&[]);
    let job = json!({"queue": "q", "partition": "p", "transactionId": "x".repeat(65_536)});
    for path in ["/api/v1/jobs/cancel", "/api/v1/cancel"] {
        assert_eq!(rig.client.send("POST", path, &job.to_string()).0, 400, "{path}");
    }
    let timer =
        json!([{"op": "cancel", "queue": "q", "timerKey": "k", "txn": "x".repeat(1 << 20)}]);
    assert_eq!(rig.client.send("POST", "/api/v1/timers", &timer.to_string()).0, 400);

    // A huge body is refused by its length, before any of it is sent.
    for path in ["jobs/cancel", "cancel", "jobs/prepare", "purge", "erasures", "unblock", "locks"] {
        let head = format!(
            "POST /api/v1/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n",
            60 << 20
        );
        let mut stream = send_raw(rig.node.address(), head.as_bytes());
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 413", "{path}");
    }
}
