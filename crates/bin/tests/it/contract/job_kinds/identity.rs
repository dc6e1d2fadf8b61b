//! A job is identified by its queue, kind, customer key, partition and ID.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{ENQUEUE, HOUR_MS, job, kinds, with};
use crate::client::rows;

#[test]
fn two_kinds_with_one_id_both_run_and_keep_their_own_results() {
    for place in [json!({}), json!({"partition": "orders"}), json!({"delayMs": 1})] {
        let mut rig = Rig::new();
        let named = |kind| with(json!({"kind": kind, "transactionId": "7"}), &place);
        for kind in ["bill", "ship"] {
            assert_eq!(rig.add(&named(kind))["status"], "stored", "{place}");
        }
        for _ in 0..2 {
            let job = rig.take();
            rig.complete(&job, job["headers"]["kind"].as_str().unwrap());
        }
        let mut rig = rig.restarted(&[]);
        for kind in ["bill", "ship"] {
            let read = rig.read_job(
                &json!({"kind": kind, "key": "acme", "transactionId": "7", "result": true}),
            );
            assert_eq!(read["result"], kind, "{place} {read}");
            assert_eq!(rig.add(&named(kind))["status"], "duplicate", "{place}");
        }
        let found = rig.client.get("/api/v1/jobs?queue=q&transactionId=7");
        assert_eq!(rows(&found["jobs"]).len(), 2, "{place} {found}");
    }
}

#[test]
fn a_cancel_finds_only_the_job_of_its_kind() {
    for start in [json!({}), json!({"delayMs": HOUR_MS})] {
        let mut rig = Rig::new();
        let charge = rig.add(&with(json!({"kind": "charge", "transactionId": "7"}), &start));
        let before = rig.state_of(&charge);
        assert_eq!(
            rig.read_job(&json!({"transactionId": "7", "key": "acme"}))["state"],
            before,
            "{start}"
        );
        assert_eq!(rig.cancel_kind("remind", "7"), 404, "{start}");
        assert_eq!(rig.state_of(&charge), before, "{start}");
        assert_eq!(rig.cancel_kind("charge", "7"), 200, "{start}");
        assert_eq!(rig.state_of(&charge), "cancelled", "{start}");
        let by_key = json!({"transactionId": "7", "key": "acme", "kind": "charge"});
        assert_eq!(rig.read_job(&by_key)["state"], "cancelled", "{start}");
    }
}

fn nightly(kind: &str) -> Value {
    json!({"kind": kind, "schedule": "nightly", "cron": "@yearly"})
}

#[test]
fn two_kinds_keep_a_schedule_of_one_name() {
    let mut rig = Rig::new();
    let keys = ["backup", "report", "backup", "report"]
        .map(|kind| rig.add(&nightly(kind))["timerKey"].take());
    assert_ne!(keys[0], keys[1]);
    assert_eq!(keys[..2], keys[2..]);
    rig.run_timers_now();
    let runs = [rig.take(), rig.take()];
    assert_eq!(kinds(&runs), ["backup", "report"]);
}

#[test]
fn a_cancelled_job_can_be_enqueued_again() {
    for start in [json!({}), json!({"delayMs": HOUR_MS})] {
        let mut rig = Rig::new();
        rig.add(&with(json!({"transactionId": "7", "payload": 1}), &start));
        assert_eq!(rig.cancel_kind("bill", "7"), 200);
        assert_eq!(rig.work_off().len(), 0);
        let mut rig = rig.restarted(&[]);
        let again = json!({"transactionId": "7", "payload": 2});
        assert_eq!(
            [rig.add(&again)["status"].take(), rig.add(&again)["status"].take()],
            ["stored", "duplicate"],
            "{start}"
        );
        let ran = rig.work_off();
        assert_eq!(ran.iter().map(|job| &job["data"]).collect::<Vec<_>>(), [2], "{start}");
    }
}

#[test]
fn a_queue_that_was_configured_first_runs_unordered_jobs_side_by_side() {
    let mut rig = Rig::with_queue("q", &json!({"retryDelay": 60_000}));
    let jobs = vec![job(&json!({})); 200];
    rig.client.post(ENQUEUE, &json!({"jobs": jobs}));
    rig.client = rig.another().with_headers("x-queen-unordered: true\r\n");
    for _ in 0..200 {
        assert_eq!(rig.pop("q", "consumerGroup=g&subscriptionMode=all&batch=1").len(), 1);
    }
    assert_eq!(rig.configure("q", &json!({}))["options"]["retryDelay"], 60_000);
}

#[test]
fn an_invalid_job_refuses_the_whole_request() {
    let mut rig = Rig::new();
    for fields in [
        json!({"kind": ""}),
        json!({"priority": 1}),
        json!({"key": "a/b"}),
        json!({"unique": "u", "partition": "p"}),
        json!({"debounce": "d"}),
        json!({"maxWaitMs": 5}),
        json!({"delayMs": -1}),
        json!({"delayMs": 1e300}),
        json!({"delayMs": 1, "deliverAt": "2030-01-01T00:00:00Z"}),
        json!({"cron": "@daily"}),
        json!({"schedule": "s", "cron": "often"}),
        json!({"idempotencyKey": ""}),
        json!({"unique": "u".repeat(100_000), "key": "k".repeat(100_000)}),
    ] {
        let body = json!({"jobs": [job(&json!({})), job(&fields)]}).to_string();
        let (status, answer) = rig.client.send("POST", ENQUEUE, &body);
        assert!(matches!(status, 400 | 413), "{:.200} {answer}", fields.to_string());
    }
    assert_eq!(rig.work_off().len(), 0);
}
