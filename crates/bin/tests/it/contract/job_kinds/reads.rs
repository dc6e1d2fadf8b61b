//! One read gives a job's state, progress and result.

use std::thread;

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{HOUR_MS, handle, with};
use super::{KEY, ack_of, result_of};
use crate::cluster::trio::eventually;
use crate::commands::removal::files_with;

fn result(enqueued: &Value) -> Value {
    with(handle(enqueued), &json!({"result": true}))
}

#[test]
fn a_read_follows_a_job_from_its_timer_to_its_result() {
    let mut rig = Rig::new();
    let enqueued = rig.add(&json!({"delayMs": HOUR_MS}));
    assert_eq!(rig.state_of(&enqueued), "scheduled");
    let (mut waiter, wanted) =
        (rig.another(), with(result(&enqueued), &json!({"queue": "q", "consumerGroup": "g"})));
    let waiting = thread::spawn(move || {
        waiter.post("/api/v1/jobs/read", &json!({"jobs": [wanted], "waitMs": 30_000}))
    });
    rig.run_timers_now();
    eventually(|| rig.state_of(&enqueued) == "waiting");
    let running = rig.take();
    rig.note(&running, ("progress", json!(0.5)), json!({}));
    let read = rig.read_job(&handle(&enqueued));
    assert_eq!(
        json!([read["state"], read["progress"], read["ended"]]),
        json!(["running", 0.5, false])
    );
    rig.complete(&running, "paid");
    let ended = &waiting.join().unwrap()["jobs"][0];
    assert_eq!(json!([ended["state"], ended["result"]]), json!(["completed", "paid"]));
}

#[test]
fn an_expired_result_is_reported_without_a_wait() {
    let mut rig = Rig::new();
    let enqueued = rig.add(&json!({}));
    let running = rig.take();
    let put = with(result_of(&running, "paid"), &json!({"ttlSeconds": 1}));
    rig.client.post(
        "/api/v1/transaction",
        &json!({"operations": [ack_of(&running, "completed")], "kv": [put]}),
    );
    eventually(|| rig.read_job(&result(&enqueued))["result"].is_null());
    let read = rig.read_job(&result(&enqueued));
    assert_eq!(
        json!([read["state"], read["ended"], read["code"]]),
        json!(["completed", true, "expired"])
    );
}

/// Lets a job fail after a checkpoint, and replays it with `body`.
fn replay_after_a_checkpoint(rig: &mut Rig, body: &Value) -> Value {
    let enqueued = rig.add(&json!({}));
    let running = rig.take();
    rig.note(&running, ("checkpoint", json!("plain-secret")), json!({}));
    rig.end(&running, "dlq");
    assert_eq!(rig.read_job(&result(&enqueued))["code"], "failed");
    let path = format!("/api/v1/dlq/{}/replay", rig.letters("q")[0]["id"].as_str().unwrap());
    rig.client.post(&path, body);
    enqueued
}

#[test]
fn a_replayed_job_continues_from_its_checkpoint_and_gives_its_handle_the_result() {
    for (body, checkpoint) in [
        (json!({}), json!("plain-secret")),
        (json!({"payload": "repaired"}), json!("plain-secret")),
        (json!({"fresh": true}), Value::Null),
    ] {
        let mut rig = Rig::new();
        let enqueued = replay_after_a_checkpoint(&mut rig, &body);
        let mut rig = rig.restarted(&[]);
        assert_eq!(rig.state_of(&enqueued), "waiting", "{body}");
        let copy = rig.take();
        assert_eq!(rig.running(&copy)["checkpoint"], checkpoint, "{body}");
        rig.complete(&copy, "paid");
        assert_eq!(rig.read_job(&result(&enqueued))["result"], "paid", "{body}");
    }
}

#[test]
fn jobs_and_the_checkpoints_of_their_dead_letters_are_encrypted_with_their_queue() {
    let mut rig = Rig::with(&[KEY]);
    rig.configure("q", &json!({"preset": "jobs", "encryptionEnabled": true}));
    replay_after_a_checkpoint(&mut rig, &json!({}));
    for form in [
        json!({"delayMs": HOUR_MS}),
        json!({"unique": "u"}),
        json!({"schedule": "s", "cron": "@yearly"}),
    ] {
        rig.add(&with(form, &json!({"payload": "plain-secret", "idempotencyKey": "call"})));
    }
    let rig = rig.restarted(&[KEY]);
    assert_eq!(files_with("plain-secret", &rig.node.data_dir()).len(), 0);
}

#[test]
fn an_erasure_removes_every_form_of_job_and_the_checkpoints_of_dead_letters() {
    let mut rig = Rig::new();
    rig.add(&json!({}));
    let running = rig.take();
    rig.note(&running, ("checkpoint", json!("plain-secret")), json!({}));
    rig.end(&running, "dlq");
    for form in [
        json!({"delayMs": HOUR_MS}),
        json!({"unique": "plain-secret"}),
        json!({"debounce": "plain-secret", "delayMs": HOUR_MS}),
        json!({"debounce": "plain-secret", "delayMs": HOUR_MS}),
        json!({"schedule": "s", "cron": "@yearly"}),
    ] {
        rig.add(&with(form, &json!({"payload": "plain-secret"})));
    }
    let other = rig.add(&json!({"key": "globex", "delayMs": HOUR_MS}));
    rig.erase_acme();
    assert_eq!(files_with("plain-secret", &rig.node.data_dir()), Vec::<std::path::PathBuf>::new());
    assert_eq!((rig.timers_of_queue().len(), rig.work_off().len()), (1, 0));
    assert_eq!(rig.state_of(&other), "scheduled");
}
