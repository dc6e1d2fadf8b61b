//! The release of a job that had started, under `maxDeliveries`.

use serde_json::{Value, json};

use super::super::Rig;
use super::with_jobs;
use crate::cluster::trio::eventually;

const ALL: &str = "consumerGroup=g&subscriptionMode=all&batch=10&wait=true&timeout=60000";

/// Leases the plain messages 1, 2 and 3 of one partition, which have one delivery each.
fn leased() -> (Rig, Vec<Value>) {
    let mut rig = with_jobs(&[]);
    rig.configure("q", &json!({"maxDeliveries": 1}));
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
        let (mut rig, jobs) = leased();
        rig.ack(Some("g"), &jobs[..1], "completed");
        rig.interrupt(action, &jobs[1]);
        drop(rig.client);
        let mut rig = Rig::over(rig.node.crashed_and_restarted(&[]));
        assert_eq!(rig.next_attempts(), json!([["3", 1]]));
        eventually(|| rig.letters("q").len() == 1);
    }
}
