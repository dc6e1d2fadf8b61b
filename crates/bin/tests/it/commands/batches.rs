//! The commands for batches of jobs, and for a job's priority, expiry and failure job.

use queen_testkit::relay::Relay;
use serde_json::{Value, json};

use super::{Fresh, run};
use crate::cluster::trio::eventually;

impl Fresh {
    /// Seals a batch in the queue `q` whose parts are in the partition `p`. Returns the broker's ID of it.
    fn seal_batch(&self, id: &str, parts: &[&str]) -> String {
        let part = |id: &&str| {
            json!({"queue": "q", "kind": "parse", "partition": "p", "transactionId": id,
                "consumerGroup": "g", "payload": 1})
        };
        let parts: Value = parts.iter().map(part).collect();
        let job = json!({"queue": "q", "kind": "done", "key": "acme", "transactionId": id,
            "payload": 1, "batch": {"parts": parts, "seal": true}});
        self.node.post("/api/v1/jobs/batch", &job)["batch"]["id"].as_str().unwrap().to_owned()
    }

    fn end_next_part(&self, status: &str) {
        self.ack(&self.pop_from("p", 1)["messages"][0], status);
    }

    fn shown_job(&self, id: &str) -> String {
        self.cli(&format!("job q {id}")).warned("").to_owned()
    }
}

#[test]
fn a_batch_is_shown_with_its_parts_and_its_dead_letters_are_selected() {
    let rig = Fresh::new(&[]);
    rig.seal_batch("other", &["x"]);
    let id = rig.seal_batch("import", &["a", "b", "c"]);
    assert!(!rig.shown_job("import").contains("Dead letters"));
    for status in ["dlq", "completed", "dlq"] {
        rig.end_next_part(status);
    }
    for job in ["import", "c"] {
        let shown = rig.shown_job(job);
        for expected in [
            "\n  Batch import (kind done, queue q, key acme): sealed, deadline 2",
            "\n    3 parts: 1 pending, 1 completed, 1 failed, 0 cancelled\n",
            "\n    Dead letters: queen dlq ",
        ] {
            assert!(shown.contains(expected) && shown.contains(&id), "{shown}");
        }
    }

    let failed_ids = |line: &str| -> Value {
        let rows = rig.cli(line).json();
        rows.as_array().unwrap().iter().map(|row| row["transactionId"].clone()).collect()
    };
    assert_eq!(failed_ids(&format!("dlq q --json --batch={id}")), json!(["b"]));
    let asked = rig.cli(&format!("dlq purge q --batch={id}"));
    assert!(asked.failed().starts_with("1 dead letter of queue q in batch"), "{asked:?}");
    let replayed = rig.cli(&format!("dlq redrive q --batch={id} -y"));
    assert_eq!(replayed.printed(), "replayed 1, remaining 0\n");
    assert_eq!(rig.cli(&format!("dlq purge q --batch={id} -y")).printed(), "deleted 0\n");
    assert_eq!(failed_ids("dlq q --json"), json!(["x"]));
}

#[test]
fn a_batch_is_cancelled_as_a_whole() {
    let rig = Fresh::new(&[]);
    rig.seal_batch("import", &["a", "b"]);
    rig.seal_batch("empty", &[]);
    let cancel = |flags: &str| rig.cli(&format!("cancel q --batch {flags}"));
    assert!(cancel("--kind done --id import --key acme").failed().contains("--yes"));
    assert!(
        cancel("--kind done --id import -y").failed().starts_with("no batch import in queue q")
    );
    for flags in ["--id import -y", "--kind done --id import --partition p -y"] {
        assert_eq!(cancel(flags).code, Some(2), "{flags}");
    }

    let cancelled = cancel("--kind done --id import --key acme -y");
    assert!(cancelled.printed().starts_with("cancelled batch import"), "{cancelled:?}");
    let ended =
        "key acme): cancelled\n    2 parts: 0 pending, 0 completed, 0 failed, 2 cancelled\n";
    eventually(|| rig.shown_job("import").contains(ended));

    eventually(|| rig.shown_job("empty").contains("key acme): finished\n"));
    let late = cancel("--kind done --id empty --key acme -y");
    assert_eq!(late.printed(), "batch empty has already finished\n");
}

#[test]
fn a_job_is_enqueued_with_a_priority_an_expiry_and_a_failure_kind() {
    let rig = Fresh::new(&[]);
    let relay = Relay::start(rig.node.address().parse().unwrap()).unwrap();
    let line = "enqueue q send 1 --priority high --expiry 5m --on-failure failed --group g";
    let done = run(&relay.url(), &line.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(done.printed(), "enqueued 1, duplicates 0\n");
    let job = &relay.seen("/jobs/enqueue")[0].body["jobs"][0];
    let sent = ["priority", "expiryMs", "onFailure", "consumerGroup"].map(|field| &job[field]);
    assert_eq!(json!(sent), json!(["high", 300_000, "failed", "g"]));

    let pop = || rig.node.get("/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&wait=true");
    rig.ack(&pop()["messages"][0], "dlq");
    assert_eq!(pop()["messages"][0]["failure"]["kind"], "send");

    for flags in [
        "--expiry 5m",
        "--on-failure failed",
        "--group g",
        "--expiry 0s --group g",
        "--priority high --partition p",
        "--priority urgent",
    ] {
        assert_eq!(rig.cli(&format!("enqueue q send 1 {flags}")).code, Some(2), "{flags}");
    }
}

#[test]
fn the_command_in_the_finding_of_a_stalled_batch_shows_that_batch() {
    let rig = Fresh::new(&[]);
    rig.seal_batch("-import", &["a"]);
    let command = || {
        let findings = rig.node.get("/api/v1/resources/findings");
        let mut all = crate::client::rows(&findings["findings"]);
        Some(all.find(|it| it["code"] == "stalled_batch")?["command"].as_str()?.to_owned())
    };
    eventually(|| command().is_some());
    let arguments = command().unwrap().replace(['\'', '"'], "").replacen("queen ", "", 1);
    assert!(rig.cli(&arguments).warned("").contains("1 pending"));
}
