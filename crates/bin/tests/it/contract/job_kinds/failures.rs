//! Failure jobs, and the deadline to start.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{ENQUEUE, job, with};
use super::{KEY, ack_of, with_jobs};
use crate::cluster::trio::eventually;
use crate::commands::removal::files_with;

fn terms(fields: &Value) -> Value {
    with(json!({"consumerGroup": "g", "onFailure": "mark", "transactionId": "7"}), fields)
}

impl Rig {
    pub(super) fn fail(&mut self, job: &Value, error: &str) {
        let ack = with(ack_of(job, "dlq"), &json!({"error": error}));
        assert_eq!(
            self.client.post("/api/v1/transaction", &json!({"operations": [ack]}))["success"],
            true
        );
    }

    /// Returns once the node's clock has passed an expiry of a millisecond.
    pub(super) fn let_time_pass(&mut self) {
        let timer = json!([{"op": "schedule", "queue": "clock", "timerKey": "k", "txn": "tick", "delayMs": 5, "payload": {}}]);
        self.client.post("/api/v1/timers", &timer);
        assert_eq!(self.pop("clock", "wait=true&timeout=60000&autoAck=true").len(), 1);
    }
}

#[test]
fn each_dead_letter_gets_one_failure_job_which_only_its_group_receives() {
    for place in [json!({}), json!({"partition": "1"}), json!({"unique": "page"})] {
        let mut rig = with_jobs(&[]);
        rig.add(&with(terms(&json!({"payload": {"n": 1}, "headers": {"trace": "t"}})), &place));
        let other = rig.pop("q", "consumerGroup=h&subscriptionMode=all");
        rig.ack(Some("h"), &other, "dlq");
        let first = rig.take();
        assert_eq!(first["headers"], json!({"kind": "bill", "trace": "t"}));
        rig.fail(&first, "no such account");
        drop(rig.client);
        let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
        let marked = rig.take();
        let letter = rig.node.get("/api/v1/dlq?queue=q&consumerGroup=g")["messages"][0].take();
        let failure = json!({"kind": "bill", "error": "no such account", "expired": false, "deadLetterId": letter["id"]});
        assert_eq!(
            json!([marked["failure"], marked["data"], marked["transactionId"], marked["headers"]]),
            json!([failure, {"n": 1}, "7", {"kind": "mark", "trace": "t"}])
        );
        assert_eq!(rig.pop("q", "consumerGroup=h").len(), 0);
        let found = rig.node.get("/api/v1/jobs?queue=q&transactionId=7").to_string();
        assert!(found.contains("The failure job of") && !found.contains("A replay"), "{found}");
        // Its own failure starts nothing, and a replayed job that fails again gets another.
        rig.fail(&marked, "again");
        rig.client
            .post(&format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap()), &json!({}));
        let copy = rig.take();
        assert_eq!(copy["headers"]["kind"], "bill");
        rig.fail(&copy, "still none");
        let second = rig.take();
        assert_eq!(second["failure"]["error"], "still none");
        rig.end(&second, "completed");
        assert_eq!(rig.work_off().len(), 0);
    }
}

#[test]
fn an_erasure_removes_a_waiting_failure_job() {
    let mut rig = with_jobs(&[]);
    let fire = |rig: &mut Rig, is_on| {
        rig.client.post("/api/v1/system/kv-timers", &json!({"timersFire": is_on}))
    };
    fire(&mut rig, false);
    rig.add(&terms(&json!({"payload": "erased-secret"})));
    let first = rig.take();
    rig.fail(&first, "broken");
    assert_eq!(rig.timers_of_queue().len(), 0);
    assert_eq!(rig.looked_up("7")["kind"], "mark");
    rig.erase_acme();
    fire(&mut rig, true);
    rig.let_time_pass();
    assert_eq!(rig.work_off().len(), 0);
    assert!(files_with("erased-secret", &rig.node.data_dir()).is_empty());
}

#[test]
fn the_error_of_a_failure_job_is_encrypted_with_its_queue() {
    let mut rig = with_jobs(&[KEY]);
    rig.configure("q", &json!({"encryptionEnabled": true}));
    rig.add(&terms(&json!({"payload": "plain-secret"})));
    let first = rig.take();
    rig.fail(&first, "plain-secret is no account");
    let mut rig = rig.restarted(&[KEY]);
    let marked = rig.take();
    assert_eq!(
        [&marked["data"], &marked["failure"]["error"]],
        ["plain-secret", "plain-secret is no account"]
    );
    assert_eq!(files_with("plain-secret", &rig.node.data_dir()).len(), 0);
}

#[test]
fn a_failure_job_and_a_dead_letter_say_that_their_job_has_expired() {
    let mut rig = with_jobs(&[]);
    rig.add(&terms(&json!({"expiryMs": 1})));
    rig.let_time_pass();
    let failure = rig.take()["failure"].take();
    assert_eq!(json!([failure["error"], failure["expired"]]), json!(["expired", true]));
    assert_eq!(rig.letters("q")[0]["errorMessage"], "expired");
}

#[test]
fn expired_jobs_use_no_rate_and_stop_no_partition() {
    let mut rig = with_jobs(&[]);
    rig.client.send("PATCH", "/api/v1/limits/q", r#"{"perKey":{"ratePerSecond":0.01,"burst":2}}"#);
    let expired = (0..2000).map(|_| job(&json!({"consumerGroup": "g", "expiryMs": 1})));
    rig.client.post(ENQUEUE, &json!({"jobs": expired.collect::<Value>()}));
    rig.let_time_pass();
    eventually(|| {
        assert_eq!(
            rig.pop("q", "consumerGroup=g&subscriptionMode=all&wait=true&timeout=200").len(),
            0
        );
        rig.node.get("/api/v1/dlq?queue=q&limit=1")["total"] == 2000
    });
    rig.add(&json!({"transactionId": "fresh"}));
    assert_eq!(rig.take()["transactionId"], "fresh");
    assert!(!rig.node.get("/api/v1/resources/findings").to_string().contains("failing"));
}

#[test]
fn invalid_terms_are_refused() {
    let mut rig = with_jobs(&[]);
    for (fields, text) in [
        (json!({"onFailure": "mark"}), "need consumerGroup"),
        (json!({"expiryMs": 5}), "need consumerGroup"),
        (terms(&json!({"expiryMs": 0})), "at least 1"),
        (terms(&json!({"onFailure": ""})), "onFailure must have"),
        (json!({"priority": "urgent"}), "priority must be"),
        (json!({"priority": "high", "partition": "1"}), "cannot have a priority"),
        (json!({"headers": {"queen-expiry": "1"}}), "reserved"),
        (json!({"transactionId": "7", "batch": {}}), "jobs/batch"),
        (terms(&json!({"partOf": "x"})), "needs a transaction"),
        (json!({"key": null, "schedule": "\0x", "cron": "@daily"}), "NUL"),
    ] {
        let (status, refusal) =
            rig.client.send("POST", ENQUEUE, &json!({"jobs": [job(&fields)]}).to_string());
        assert!(status == 400 && refusal.to_string().contains(text), "{fields}: {refusal}");
    }
}

#[test]
fn a_delayed_job_has_the_time_of_its_enqueue() {
    let mut rig = with_jobs(&[]);
    rig.add(&json!({"delayMs": 20}));
    let job = rig.take();
    assert!(job["enqueuedAt"].as_str().unwrap() < job["createdAt"].as_str().unwrap(), "{job}");
    assert_eq!(job["headers"], json!({"kind": "bill"}));
}

#[test]
fn no_cap_keeps_a_failure_job_waiting() {
    for (method, path, limit) in [
        ("PATCH", "/api/v1/limits/q", json!({"perKey": {"maxBacklog": 0}})),
        ("PUT", "/api/v1/quota", json!({"maxBytes": 1})),
    ] {
        let mut rig = with_jobs(&[]);
        rig.add(&terms(&json!({"partition": "1"})));
        let failing = rig.take();
        rig.node.ask(method, path, &limit.to_string());
        // This one waits for room in the same partition, and stays behind.
        let delayed = rig.add(&json!({"partition": "1", "delayMs": 1}));
        eventually(|| {
            rig.looked_up(delayed["transactionId"].as_str().unwrap())["warning"].is_string()
        });
        rig.fail(&failing, "broken");
        let mut jobs = Vec::new();
        eventually(|| {
            jobs.extend(rig.work_off());
            !jobs.is_empty()
        });
        assert_eq!(super::calls::kinds(&jobs), ["mark"]);
        assert_eq!(rig.state_of(&delayed), "scheduled");
    }
}
