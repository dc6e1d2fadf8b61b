//! Jobs under caps, beside many timers, and with many unique names.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{ENQUEUE, HOUR_MS, job};
use super::{ack_of, with_jobs};
use crate::client::rows;
use crate::cluster::trio::eventually;

fn is_slow() -> bool {
    std::env::var_os("QUEEN_TEST_SLOW").is_some()
}

#[test]
fn a_cap_refuses_jobs_but_not_their_duplicates_or_another_customer_s() {
    let mut rig = with_jobs(&[]);
    rig.node.ask("PATCH", "/api/v1/limits/q", r#"{"perKey":{"maxBacklog":1}}"#);
    let first = json!({"transactionId": "7", "idempotencyKey": "first"});
    assert_eq!(rig.add(&first)["status"], "stored");
    for form in [json!({}), json!({"partition": "p"}), json!({"unique": "u"})] {
        let jobs = [form.clone(), first.clone(), json!({"transactionId": "7"})].map(|it| job(&it));
        let (status, body) = rig.client.send("POST", ENQUEUE, &json!({"jobs": jobs}).to_string());
        let statuses: Vec<_> = rows(&body["jobs"]).map(|it| &it["status"]).collect();
        assert_eq!(
            (status, json!(statuses)),
            (429, json!(["error", "stored", "duplicate"])),
            "{body}"
        );
        assert_eq!(body["jobs"][0]["code"], "backlog_full");
        let commit = json!({"operations": [{"type": "enqueue", "jobs": [job(&form)]}]});
        let (_, body) = rig.client.send("POST", "/api/v1/transaction", &commit.to_string());
        assert!(body.to_string().contains("backlog_full"), "{body}");
    }
    assert_eq!(rig.add(&json!({"key": "globex"}))["status"], "stored");

    // A delayed job is accepted, and waits for room when it is due.
    let delayed = rig.add(&json!({"delayMs": 1}));
    assert_eq!([&delayed["status"], &rig.state_of(&delayed)], ["stored", "scheduled"]);
    let mut ran = 0;
    eventually(|| {
        ran += rig.work_off().len();
        ran == 3
    });
    assert_eq!(rig.state_of(&delayed), "completed");
}

/// Enqueues 1,000 jobs in one request.
fn add_thousand(rig: &mut Rig, thousand: u64, fields: impl Fn(String) -> Value) {
    let jobs: Value = (0..1000).map(|n| job(&fields(format!("{thousand}-{n}")))).collect();
    let stored = rig.client.post(ENQUEUE, &json!({"jobs": jobs}));
    assert!(rows(&stored["jobs"]).all(|it| it["status"] == "stored"), "{stored}");
}

/// A lookup reads a bounded number of timers in each step, so a search would need a cursor.
#[test]
fn a_job_is_found_in_one_step_beside_many_timers() {
    let mut rig = with_jobs(&[]);
    for thousand in 0..if is_slow() { 100 } else { 10 } {
        add_thousand(&mut rig, thousand, |id| json!({"transactionId": id, "delayMs": HOUR_MS}));
    }
    let enqueued = rig.add(&json!({"transactionId": "7", "partition": "z", "delayMs": HOUR_MS}));
    let found = rig.client.get("/api/v1/jobs?queue=q&partition=acme/z&transactionId=7");
    assert_eq!(json!([found["jobs"][0]["source"], found["nextCursor"]]), json!(["timer", null]));
    assert_eq!(rig.state_of(&enqueued), "scheduled");
}

/// The queue has no retention. A million names that stayed would take over 400 MB.
#[cfg(target_os = "linux")]
#[test]
fn names_whose_jobs_have_ended_take_no_memory_and_no_quota() {
    let mut rig = Rig::with(&[("QUEEN_RAFT_TXN_WINDOW_MIN_S", "0"), ("RETENTION_INTERVAL", "200")]);
    let options = json!({"unorderedSpread": true, "dedupWindowSeconds": 1});
    rig.configure("q", &options);
    let before = rig.node.anonymous_bytes();
    for thousand in 0..if is_slow() { 1000 } else { 3 } {
        add_thousand(&mut rig, thousand, |name| json!({"unique": name}));
        let mut left = 1000;
        while left > 0 {
            let jobs = rig
                .pop("q", "consumerGroup=g&subscriptionMode=all&batch=64&partitions=64&wait=true");
            let acks: Value = jobs.iter().map(|job| ack_of(job, "completed")).collect();
            rig.client.post("/api/v1/transaction", &json!({"operations": acks}));
            left -= jobs.len();
        }
    }
    eventually(|| rig.client.get("/api/v1/quota")["partitions"] == 0);
    let grown = rig.node.anonymous_bytes().saturating_sub(before);
    assert!(grown < 150 << 20, "the node has grown by {grown} bytes");
}
