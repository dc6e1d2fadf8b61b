//! Batches, failure jobs, expiries and priorities in exports and backups.

use serde_json::{Value, json};

use super::super::Fresh;
use crate::program::Program;

const KEY: (&str, &str) =
    ("QUEEN_ENCRYPTION_KEY", "5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a");

fn post(rig: &Fresh, path: &str, body: &Value) -> Value {
    serde_json::from_str(&rig.node.ask("POST", path, &body.to_string())).unwrap()
}

/// Ends the next job of a queue.
fn run(rig: &Fresh, queue: &str, status: &str) -> Value {
    let pop = format!(
        "/api/v1/pop/queue/{queue}?consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=60000"
    );
    let mut job = rig.node.get(&pop)["messages"][0].take();
    (job["status"], job["error"]) =
        (json!(status), json!((status == "dlq").then_some("plain-secret")));
    post(rig, "/api/v1/ack", &job);
    job
}

fn fill(rig: &Fresh, ids: &[&str], seal: bool) -> Value {
    let part = |id| json!({"queue": "r", "kind": "parse", "key": "acme", "partition": "1", "payload": 1, "transactionId": id, "consumerGroup": "g", "onFailure": "mark"});
    let batch = json!({"parts": ids.iter().map(part).collect::<Value>(), "seal": seal});
    let job = json!({"queue": "q", "kind": "done", "key": "acme", "payload": 1, "transactionId": "zip", "priority": "high", "batch": batch});
    post(rig, "/api/v1/jobs/batch", &job)
}

/// An unsealed batch with a completed part, a failed one whose failure job waits, and a pending one.
fn half_done() -> Fresh {
    let rig = Fresh::new(&[KEY]);
    fill(&rig, &[], false);
    post(&rig, "/api/v1/jobs/prepare", &json!({"queue": "r", "partition": "acme/1"}));
    post(&rig, "/api/v1/configure", &json!({"queue": "r", "options": {"encryptionEnabled": true}}));
    fill(&rig, &["a", "b", "c"], false);
    run(&rig, "r", "completed");
    run(&rig, "r", "dlq");
    rig
}

fn finish(rig: &Fresh) {
    assert_eq!(fill(rig, &["a", "b", "c", "d"], true)["added"], 1);
    let mut errors = [(); 3].map(|()| run(rig, "r", "completed")["failure"]["error"].to_string());
    errors.sort();
    assert_eq!(errors, ["\"plain-secret\"", "null", "null"]);
    let counts = json!({"reason": "done", "total": 4, "pending": 0, "completed": 3, "failed": 1, "cancelled": 0});
    assert_eq!(run(rig, "q", "completed")["batch"], counts);
}

#[test]
fn an_imported_batch_finishes_in_whichever_order_its_queues_come() {
    let source = half_done();
    for order in [["q", "r"], ["r", "q"]] {
        let target = Fresh::new(&[KEY]);
        for queue in order {
            let export = source.cli(&format!("export {queue} --all")).out;
            let done = target.import("--timers", &export);
            assert_eq!(done.code, Some(0), "{}", done.out);
        }
        finish(&target);
        assert_eq!(
            crate::commands::removal::files_with("plain-secret", &target.node.data_dir()).len(),
            0
        );
    }
}

#[test]
fn a_restored_batch_finishes_and_the_restore_counts_the_expired_jobs() {
    let source = half_done();
    let job = |expiry: u64| json!({"queue": "s", "kind": "ping", "payload": 1, "consumerGroup": "g", "expiryMs": expiry});
    post(&source, "/api/v1/jobs/enqueue", &json!({"jobs": [job(1), job(1), job(3_600_000)]}));
    let home = tempfile::tempdir().unwrap();
    let (archive, to) = (home.path().join("backup.tar"), home.path().join("data"));
    let (archive, to) = (archive.to_str().unwrap(), to.to_str().unwrap());
    assert_eq!(super::super::run(&source.url(), &["backup", "--to", archive], b"").code, Some(0));
    let said = super::super::run("", &["restore", "--from", archive, "--to", to], b"").out;
    assert!(said.contains("queue s: 2 jobs"), "{said}");
    finish(&Fresh { node: Program::start(home.path(), &[KEY, ("QUEEN_RAFT_DIR", to)]).unwrap() });
}
