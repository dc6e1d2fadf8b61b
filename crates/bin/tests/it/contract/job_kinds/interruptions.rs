//! The release of a job that had started, under `maxDeliveries`.

use serde_json::{Value, json};

use super::super::Rig;
use super::with_jobs;
use crate::cluster::trio::eventually;

const ALL: &str = "consumerGroup=g&subscriptionMode=all&batch=10&wait=true&timeout=60000";

/// Leases the plain messages 1, 2 and 3 of one partition.
fn leased(max_deliveries: u32) -> (Rig, Vec<Value>) {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"maxDeliveries": max_deliveries}));
    for id in ["1", "2", "3"] {
        let item = json!({"queue": "q", "partition": "acme/1", "transactionId": id, "payload": {}});
        rig.client.post("/api/v1/push", &json!({"items": [item]}));
    }
    let jobs = rig.pop("q", ALL);
    (rig, jobs)
}

impl Rig {
    fn interrupt(&mut self, action: &str, job: &Value) {
        let started = json!({"partitionId": job["partitionId"], "offset": job["offset"]});
        let mut body = json!({"started": [started]});
        if action == "release-partitions" {
            body["partitionIds"] = json!([job["partitionId"]]);
        }
        let path = format!("/api/v1/lease/{}/{action}", job["leaseId"].as_str().unwrap());
        assert_eq!(self.client.post(&path, &body)["released"], 1);
    }

    fn next_attempts(&mut self) -> Value {
        let jobs = self.pop("q", ALL);
        jobs.iter().map(|it| json!([it["transactionId"], it["deliveryAttempt"]])).collect()
    }
}

#[test]
fn with_one_delivery_only_the_started_job_becomes_a_dead_letter() {
    for action in ["release", "release-partitions"] {
        let (mut rig, jobs) = leased(1);
        rig.ack(Some("g"), &jobs[..1], "completed");
        rig.interrupt(action, &jobs[1]);
        drop(rig.client);
        let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
        assert_eq!(rig.next_attempts(), json!([["3", 1]]));
        eventually(|| rig.letters("q").len() == 1);
    }
}

#[test]
fn a_checkpoint_or_a_larger_limit_keeps_the_delivery_uncounted() {
    for max_deliveries in [1, 2] {
        let (mut rig, jobs) = leased(max_deliveries);
        if max_deliveries == 1 {
            rig.note(&jobs[0], ("checkpoint", json!(1)), json!({}));
        }
        rig.interrupt("release", &jobs[0]);
        assert_eq!(rig.next_attempts(), json!([["1", 1], ["2", 1], ["3", 1]]));
    }
}

#[test]
fn an_interrupted_batch_is_split() {
    let (mut rig, jobs) = leased(1);
    rig.interrupt("release", &jobs[2]);
    assert_eq!(rig.next_attempts(), json!([["1", 2]]));
}

#[test]
fn a_job_with_one_delivery_is_leased_alone_and_so_does_not_run_again() {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"maxDeliveries": 1, "leaseTime": 1}));
    for id in ["1", "2"] {
        rig.enqueue("acme/1", id, &json!({}));
    }
    assert_eq!(rig.next_attempts(), json!([["1", 1]]));
    // The first lease expires, as that of a handler does which ignores its cancellation.
    assert_eq!(rig.next_attempts(), json!([["2", 1]]));
}
