//! For each customer and name, at most one job runs and at most one waits.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{HOUR_MS, with};
use crate::cluster::trio::eventually;

const AT_ONCE: &str = "consumerGroup=g&subscriptionMode=all&partitions=50&batch=50";

fn payloads(jobs: &[Value]) -> Vec<&Value> {
    jobs.iter().map(|job| &job["data"]).collect()
}

#[test]
fn enqueues_during_a_run_cause_one_more_with_the_newest_payload() {
    for form in [json!({"unique": "doc"}), json!({"debounce": "doc", "delayMs": 1})] {
        let mut rig = Rig::new();
        let edit = |n: u32| with(json!({"payload": n}), &form);
        let first = rig.add(&edit(0));
        let running = rig.take();
        let edits = [1, 2, 3, 4].map(|n| {
            let enqueued = rig.add(&edit(n));
            eventually(|| rig.timers_of_queue().is_empty());
            enqueued
        });
        assert_eq!(rig.pop("q", AT_ONCE).len(), 0, "{form}");
        assert_eq!(rig.state_of(&first), "running", "{form}");
        let states = ["replaced", "replaced", "replaced", "waiting"];
        assert_eq!(edits.each_ref().map(|it| rig.state_of(it)), states, "{form}");
        rig.end(&running, "completed");
        assert_eq!(payloads(&rig.work_off()), [4], "{form}");

        let mut rig = rig.restarted(&[]);
        let states = ["replaced", "replaced", "replaced", "completed"];
        assert_eq!(edits.each_ref().map(|it| rig.state_of(it)), states, "{form}");
        assert_eq!(rig.state_of(&first), "completed", "{form}");
    }
}

#[test]
fn a_name_whose_jobs_have_ended_leaves_no_partition() {
    let mut rig = Rig::with(&[("QUEEN_RAFT_TXN_WINDOW_MIN_S", "0"), ("RETENTION_INTERVAL", "50")]);
    rig.configure("q", &json!({"preset": "jobs", "dedupWindowSeconds": 1}));
    for n in 0..20 {
        rig.add(&json!({"unique": n.to_string()}));
    }
    assert_eq!(rig.work_off().len(), 20);
    let waiting = rig.add(&json!({"unique": "waits"}));
    eventually(|| {
        rig.client.get("/api/v1/resources/queues/q")["partitions"].as_array().unwrap().len() == 1
    });
    assert_eq!(rig.state_of(&waiting), "waiting");
}

#[test]
fn a_handle_cancels_only_its_own_job_of_several_with_one_id() {
    for form in [json!({"unique": "u"}), json!({"debounce": "d", "delayMs": HOUR_MS})] {
        let mut rig = Rig::new();
        let job = with(form, &json!({"transactionId": "7"}));
        let (old, new) = (rig.add(&job), rig.add(&job));
        for (enqueued, has_ended) in [(&old, false), (&new, true)] {
            let body = json!({"queue": "q", "kind": "bill", "transactionId": "7",
                "partition": enqueued["partition"], "messageId": enqueued["messageId"]});
            rig.client.send("POST", "/api/v1/jobs/cancel", &body.to_string());
            assert_eq!(rig.state_of(&new) == "cancelled", has_ended, "{job}");
        }
    }
}

#[test]
fn a_handle_cancels_the_replay_of_its_job() {
    let mut rig = Rig::new();
    let (enqueued, running) = (rig.add(&json!({"transactionId": "7"})), rig.take());
    rig.end(&running, "dlq");
    rig.client.post("/api/v1/dlq/replay?queue=q", &json!({}));
    let body = json!({"queue": "q", "transactionId": "7", "messageId": enqueued["messageId"]});
    rig.client.post("/api/v1/jobs/cancel", &body);
    assert_eq!(rig.work_off().len(), 0);
}

#[test]
fn no_write_can_name_the_partition_of_a_name() {
    let mut rig = super::with_jobs(&[]);
    let unique = rig.add(&json!({"unique": "page", "payload": "own"}));
    let schedule = json!({"schedule": "n", "cron": "@yearly", "priority": "low"});
    for partition in [&unique["partition"], &rig.add(&schedule)["partition"]] {
        let item = json!({"queue": "q", "partition": partition, "payload": 1});
        let job = json!({"queue": "q", "kind": "bill", "partition": partition, "payload": 1});
        let timer = json!({"op": "schedule", "timerKey": "k", "txn": "t", "delayMs": 1});
        let timers = json!([with(timer, &item)]);
        for (path, body) in [
            ("push", json!({"items": [item]})),
            ("jobs/enqueue", json!({"jobs": [job]})),
            ("timers", timers.clone()),
            ("transaction", json!({"operations": [{"type": "push", "items": [item]}]})),
            ("transaction", json!({"operations": [{"type": "enqueue", "jobs": [job]}]})),
            ("transaction", json!({"timers": timers})),
        ] {
            let (_, refusal) =
                rig.client.send("POST", &format!("/api/v1/{path}"), &body.to_string());
            assert!(
                refusal.to_string().contains("the broker keeps this name"),
                "{path}: {refusal}"
            );
        }
    }
    // A replay still reaches it.
    let job = rig.take();
    assert_eq!(job["data"], "own");
    rig.fail(&job, "broken");
    assert_eq!(rig.client.post("/api/v1/dlq/replay?queue=q", &json!({}))["replayed"], 1);
    assert_eq!(rig.take()["partition"], unique["partition"]);
}
