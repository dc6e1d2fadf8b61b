//! Opening, filling, sealing and cancelling batches of jobs.

use serde_json::{Value, json};

use super::super::Rig;
use super::calls::{handle, job, kinds, with};
use super::{KEY, ack_of, with_jobs};
use crate::cluster::trio::eventually;
use crate::commands::removal::files_with;

const BATCH: &str = "/api/v1/jobs/batch";

pub(super) fn part(id: impl std::fmt::Display, fields: &Value) -> Value {
    job(&with(
        json!({"kind": "parse", "consumerGroup": "g", "transactionId": id.to_string()}),
        fields,
    ))
}

pub(super) fn parts(ids: std::ops::Range<u32>, fields: &Value) -> Value {
    ids.map(|id| part(id, fields)).collect()
}

fn finishing(batch: &Value) -> Value {
    job(&json!({"kind": "done", "transactionId": "zip", "batch": batch}))
}

fn name() -> Value {
    json!({"queue": "q", "kind": "done", "key": "acme", "transactionId": "zip"})
}

/// The reason, and the counts: total, pending, completed, failed and cancelled.
fn summary(batch: &Value) -> String {
    let counts =
        ["total", "pending", "completed", "failed", "cancelled"].map(|it| batch[it].to_string());
    format!("{} {}", batch["reason"].as_str().unwrap_or("-"), counts.join(" "))
}

impl Rig {
    pub(super) fn fill(&mut self, batch: &Value) -> Value {
        self.client.post(BATCH, &finishing(batch))
    }

    pub(super) fn batch(&mut self) -> Value {
        self.client.send("POST", "/api/v1/jobs/batch/read", &name().to_string()).1
    }

    /// Completes the next job, which must be the finishing one, and returns what it was told.
    pub(super) fn finish(&mut self) -> String {
        let job = self.take();
        assert_eq!(job["headers"], json!({"kind": "done"}), "{job}");
        self.end(&job, "completed");
        summary(&job["batch"])
    }

    fn commit(&mut self, running: &Value, jobs: &[Value]) -> Value {
        let operations = [ack_of(running, "completed"), json!({"type": "enqueue", "jobs": jobs})];
        let mut done = self.client.post("/api/v1/transaction", &json!({"operations": operations}));
        assert_eq!(done["results"].as_array().map(Vec::len), Some(1 + jobs.len()), "{done}");
        done["results"][1]["status"].take()
    }
}

#[test]
fn the_finishing_job_runs_once_when_the_batch_is_sealed_and_every_part_has_ended() {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"retryDelay": 0}));
    let opened = rig.fill(&json!({"parts": parts(0..3, &json!({}))}));
    assert_eq!(rig.state_of(&handle(&opened)), "scheduled");
    let jobs = [rig.take(), rig.take(), rig.take()];
    assert_eq!(jobs[0]["partOf"], opened["batch"]["id"]);
    rig.end(&jobs[0], "failed");
    rig.fail(&jobs[1], "broken");
    rig.end(&jobs[2], "completed");
    let retried = rig.take();
    rig.end(&retried, "completed");
    assert_eq!((summary(&rig.batch()), rig.work_off().len()), ("- 3 0 2 1 0".to_owned(), 0));
    rig.fill(&json!({"parts": [part(0, &json!({"queue": "r"}))], "seal": true}));
    drop(rig.client);
    let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
    assert_eq!(rig.looked_up("zip")["batch"]["queues"], json!(["q", "r"]));
    let last = rig.pop("r", "consumerGroup=g&subscriptionMode=all");
    assert_eq!(rig.work_off().len(), 0);
    rig.ack(Some("g"), &last, "completed");
    assert_eq!(rig.finish(), "done 4 0 3 1 0");
    assert_eq!(rig.state_of(&handle(&opened)), "completed");

    // A replay changes no count, and reopens nothing.
    rig.add(&json!({}));
    let other = rig.take();
    rig.fail(&other, "broken");
    let letters = format!("queue=q&batch={}", opened["batch"]["id"].as_str().unwrap());
    assert_eq!(rig.node.get(&format!("/api/v1/dlq?{letters}"))["total"], 1);
    assert_eq!(
        rig.client.send("POST", &format!("/api/v1/dlq/replay?{letters}"), "").1["replayed"],
        1
    );
    assert_eq!(kinds(&rig.work_off()), ["parse"]);
    let mut rig = rig.restarted(&[]);
    assert_eq!((summary(&rig.batch()), rig.work_off().len()), ("done 4 0 3 1 0".to_owned(), 0));
}

#[test]
fn a_producer_can_run_again() {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"dedupWindowSeconds": 0}));
    rig.fill(&json!({"parts": parts(0..300, &json!({}))}));
    assert_eq!(rig.work_off().len(), 300);
    let mut rig = rig.restarted(&[]);
    rig.configure("q", &json!({"dedupWindowSeconds": 3600}));
    // Neither is a duplicate of the other.
    let outside = |id| json!({"kind": "parse", "transactionId": id});
    assert_eq!(
        [rig.add(&outside("0")), rig.add(&outside("300"))].map(|mut it| it["status"].take()),
        ["stored"; 2]
    );
    let all = json!({"parts": parts(0..301, &json!({"priority": "low"})), "seal": true});
    let call = with(finishing(&all), &json!({"idempotencyKey": "second run"}));
    let results = [&call, &call, &finishing(&all)].map(|it| rig.client.post(BATCH, it));
    let results = results.map(|it| json!([it["status"], it["added"]]));
    assert_eq!(json!(results), json!([["stored", 1], ["stored", 0], ["duplicate", 0]]));
    assert_eq!(rig.fill(&json!({"parts": parts(400..401, &json!({}))}))["added"], 0);
    for job in [rig.take(), rig.take(), rig.take()] {
        rig.end(&job, "completed");
    }
    assert_eq!(rig.finish(), "done 301 0 301 0 0");
    assert_eq!(rig.fill(&all)["status"], "duplicate");
}

#[test]
fn at_its_deadline_the_finishing_job_runs_and_no_part_is_cancelled() {
    let mut rig = with_jobs(&[]);
    rig.fill(&json!({"parts": parts(0..2, &json!({"queue": "r"})), "deadlineMs": 50}));
    assert_eq!(rig.finish(), "deadline 2 2 0 0 0");
    let late = rig.fill(&json!({"parts": parts(2..3, &json!({}))}));
    assert_eq!([&late["status"], &late["batch"]["reason"]], ["duplicate", "deadline"]);
    for _ in 0..2 {
        let left = rig.pop("r", "consumerGroup=g&subscriptionMode=all&batch=1");
        rig.ack(Some("g"), &left, "completed");
    }
    assert_eq!((summary(&rig.batch()), rig.work_off().len()), ("deadline 2 0 2 0 0".to_owned(), 0));
}

#[test]
fn a_commit_takes_a_part_and_a_call_on_a_batch() {
    let mut rig = with_jobs(&[]);
    let id =
        rig.fill(&json!({"parts": parts(0..1, &json!({})), "seal": true}))["batch"]["id"].take();
    let first = rig.take();
    assert_eq!(rig.commit(&first, &[part(1, &json!({"partOf": id}))]), "stored");
    let child = rig.take();
    let late = finishing(&json!({"parts": parts(2..3, &json!({}))}));
    assert_eq!(rig.commit(&child, &[late]), "duplicate");
    assert_eq!(rig.finish(), "done 2 0 2 0 0");
}

#[test]
fn a_call_with_another_message_id_finds_no_batch_and_a_cancel_finds_it_by_name() {
    let mut rig = with_jobs(&[]);
    rig.fill(&json!({"parts": parts(0..2, &json!({}))}));
    let other = rig.add(&json!({"queue": "r"}))["messageId"].take();
    let late = rig.fill(&json!({"parts": parts(2..3, &json!({})), "messageId": other}));
    assert_eq!(json!([late["status"], late["batch"]]), json!(["duplicate", null]));
    assert_eq!(rig.client.post("/api/v1/jobs/batch/cancel", &name())["reason"], "cancelled");
    eventually(|| rig.batch()["state"] == "finished");
    assert_eq!(rig.finish(), "cancelled 2 0 0 0 2");
}

#[test]
fn a_cap_refuses_the_whole_call() {
    let mut rig = with_jobs(&[]);
    rig.client.send("PATCH", "/api/v1/limits/q", r#"{"perKey":{"maxBacklog":2}}"#);
    let (status, refusal) = rig.client.send(
        "POST",
        BATCH,
        &finishing(&json!({"parts": parts(0..3, &json!({}))})).to_string(),
    );
    assert_eq!((status, refusal["code"].as_str()), (429, Some("backlog_full")), "{refusal}");
    assert_eq!(rig.batch()["code"], "batch_not_found");
}

#[test]
fn a_finishing_job_is_encrypted_with_its_queue() {
    let mut rig = with_jobs(&[KEY]);
    rig.configure("q", &json!({"encryptionEnabled": true}));
    let secret = json!({"payload": "plain-secret"});
    rig.client.post(
        BATCH,
        &with(finishing(&json!({"parts": parts(0..1, &secret), "seal": true})), &secret),
    );
    let mut rig = rig.restarted(&[KEY]);
    let first = rig.take();
    rig.end(&first, "completed");
    assert_eq!(rig.take()["data"], "plain-secret");
    assert_eq!(files_with("plain-secret", &rig.node.data_dir()).len(), 0);
}

#[test]
fn invalid_batches_are_refused_and_store_nothing() {
    let mut rig = with_jobs(&[]);
    let of_part = |fields| finishing(&json!({"parts": [part(0, &fields)]}));
    let groups: Value =
        (0..65).map(|n| part(n, &json!({"consumerGroup": n.to_string()}))).collect();
    for (call, text) in [
        (job(&json!({})), "batch is required"),
        (job(&json!({"batch": {}})), "needs a transactionId"),
        (with(finishing(&json!({})), &json!({"delayMs": 1})), "cannot be delayed"),
        (finishing(&json!({"deadlineMs": 0})), "at least 1"),
        (finishing(&json!({"sealed": true})), "unknown field"),
        (finishing(&json!({"parts": groups})), "at most 64"),
        (finishing(&json!({"parts": parts(0..10_001, &json!({}))})), "10000"),
        (of_part(json!({"transactionId": null})), "each part needs"),
        (of_part(json!({"consumerGroup": null})), "need consumerGroup"),
        (of_part(json!({"unique": "page"})), "cannot be delayed"),
        (of_part(json!({"batch": {}})), "has no batch"),
    ] {
        let (status, refusal) = rig.client.send("POST", BATCH, &call.to_string());
        assert!(
            (400..=413).contains(&status) && refusal.to_string().contains(text),
            "{text}: {refusal}"
        );
    }
    assert_eq!(rig.batch()["code"], "batch_not_found");
}

#[test]
fn a_call_must_name_the_place_of_its_batch() {
    let mut rig = with_jobs(&[]);
    let call = |id: &str, place: &Value, batch: Value| {
        with(finishing(&batch), &with(json!({"transactionId": id}), place))
    };
    let (unordered, first) = (json!({}), json!({"partition": "first"}));
    for (id, place, other) in [
        ("a", &unordered, &first),
        ("b", &first, &unordered),
        ("c", &first, &json!({"partition": "second"})),
        ("d", &json!({"partition": "bedspread-1"}), &json!({"partition": "bedspread-1000001"})),
    ] {
        rig.client.post(BATCH, &call(id, place, json!({})));
        let sealing = call(id, other, json!({"seal": true}));
        let (status, refusal) = rig.client.send("POST", BATCH, &sealing.to_string());
        assert!(status == 400 && refusal.to_string().contains("another partition"), "{refusal}");
        let both = [call("new", place, json!({})), call("new", other, json!({"seal": true}))];
        let commit = json!({"operations": [{"type": "enqueue", "jobs": both}]}).to_string();
        assert_eq!(rig.client.send("POST", "/api/v1/transaction", &commit).1["success"], false);
        let later = json!({"parts": [part(id, &json!({}))]});
        assert_eq!(rig.client.post(BATCH, &call(id, place, later))["added"], 1);
    }
    let urgent = call("a", &json!({"priority": "high"}), json!({"seal": true}));
    assert_eq!(rig.client.post(BATCH, &urgent)["status"], "stored");
}

#[test]
fn a_transaction_reports_the_partition_of_a_batch_that_has_another_priority() {
    let mut rig = with_jobs(&[]);
    let opened = rig.fill(&json!({}));
    let sealing = with(finishing(&json!({"seal": true})), &json!({"priority": "high"}));
    let commit = json!({"operations": [{"type": "enqueue", "jobs": [sealing]}]});
    let sealed = rig.client.post("/api/v1/transaction", &commit)["results"][0].take();
    assert_eq!(sealed["status"], "stored");
    assert_eq!(sealed["messageId"], opened["messageId"]);
    assert_eq!(sealed["partition"], opened["partition"]);
}
