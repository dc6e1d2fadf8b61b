//! What the lookup says of jobs that a group has passed without completing them.

use serde_json::{Value, json};

use crate::client::{Client, rows};
use crate::commands::Fresh;

const IDS: [&str; 5] = ["done", "dropped", "dead", "skipped", "open"];
const IMPORTED: [&str; 5] = ["unknown", "unknown", "dead_letter", "unknown", "pending"];

impl Fresh {
    fn dropping() -> Self {
        let rig = Self::new(&[]);
        let options =
            json!({"retryLimit": 0, "deadLetterQueue": false, "dlqAfterMaxRetries": false});
        rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": options}));
        rig
    }

    fn end_next(&self, partition: &str, status: &str) {
        self.ack(&self.pop_from(partition, 1)["messages"][0], status);
    }

    fn looked_up(&self, queue: &str, id: &str) -> Value {
        let found = self.node.get(&format!("/api/v1/jobs?queue={queue}&transactionId={id}"));
        found["jobs"][0]["groups"][0]["status"].clone()
    }

    fn seek_group(&self, to: &Value) {
        self.node.post("/api/v1/consumer-groups/g/queues/q/seek", to);
    }
}

#[test]
fn failed_and_skipped_jobs_are_unknown_after_an_import() {
    let mut rig = Fresh::dropping();
    rig.push_ids("a", &IDS[..4]);
    for status in ["completed", "failed", "dlq"] {
        rig.end_next("a", status);
    }
    rig.seek_group(&json!({"toEnd": true}));
    rig.push_ids("a", &IDS[4..]);
    let before = ["completed", "dropped", "dead_letter", "skipped", "pending"];
    assert_eq!(IDS.map(|id| rig.looked_up("q", id)), before);
    rig.import("--queue copy", &rig.cli("export q --all").out).printed();
    rig.node = rig.node.crashed_and_restarted(&[]);
    assert_eq!(IDS.map(|id| rig.looked_up("copy", id)), IMPORTED);
    let listed = rig.node.get("/api/v1/messages?queue=copy&status=unknown");
    assert_eq!(rows(&listed["messages"]).count(), 3);
}

#[test]
fn the_jobs_of_an_older_file_are_unknown_and_a_later_ack_is_completed() {
    let rig = Fresh::new(&[]);
    rig.import("", include_str!("export-0.5.0.jsonl")).printed();
    assert_eq!(IDS.map(|id| rig.looked_up("q", id)), IMPORTED);
    rig.end_next("a", "completed");
    assert_eq!(["skipped", "open"].map(|id| rig.looked_up("q", id)), ["unknown", "completed"]);
}

#[test]
fn an_unordered_job_that_failed_before_an_earlier_one_is_unknown_after_an_import() {
    let rig = Fresh::dropping();
    rig.node.post("/api/v1/configure", &json!({"queue": "q", "unorderedSpread": true}));
    let ids = ["running", "dropped"];
    rig.push_ids("spread-0", &ids);
    let pop = "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1";
    let mut worker = Client::new(rig.node.address()).with_headers("x-queen-unordered: true\r\n");
    worker.get(pop);
    rig.ack(&worker.get(pop)["messages"][0], "failed");
    rig.import("--queue copy", &rig.cli("export q --all").out).printed();
    assert_eq!(ids.map(|id| rig.looked_up("copy", id)), ["pending", "unknown"]);
    assert_eq!(rig.drain_by_name("copy", "spread-0", "g"), ["running"]);
    assert_eq!(ids.map(|id| rig.looked_up("copy", id)), ["completed", "unknown"]);
}

#[test]
fn a_failed_job_that_is_cancelled_is_not_completed_after_a_seek_back() {
    let rig = Fresh::dropping();
    let ids = ["dropped", "next"];
    rig.push_ids("a", &ids);
    rig.end_next("a", "failed");
    rig.cli("cancel q --partition a --id dropped -y").printed();
    rig.seek_group(&json!({"timestamp": "2020-01-01T00:00:00Z"}));
    rig.end_next("a", "completed");
    assert_eq!(ids.map(|id| rig.looked_up("q", id)), ["cancelled", "completed"]);
}
