//! No batch is stuck without saying so.

use serde_json::{Value, json};

use super::super::Rig;
use super::batches::parts;
use super::calls::with;
use super::with_jobs;
use crate::client::rows;
use crate::cluster::trio::eventually;
use crate::commands::removal::files_with;

const POP_PARTS: &str = "consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=60000";

/// A sealed batch in `q` with three parts in `r`, of which one is completed.
fn with_parts(fields: &Value) -> Rig {
    let mut rig = with_jobs(&[("RETENTION_INTERVAL", "50")]);
    rig.fill(&json!({"parts": parts(0..3, &with(json!({"queue": "r"}), fields)), "seal": true}));
    let first = rig.pop("r", POP_PARTS);
    rig.ack(Some("g"), &first, "completed");
    rig
}

#[test]
fn an_erasure_and_retention_end_their_parts() {
    let retention = json!({"retentionEnabled": true, "retentionSeconds": 1});
    for (path, body) in [
        ("/api/v1/erasures", json!({"queue": "r", "key": "acme"})),
        ("/api/v1/configure", json!({"queue": "r", "options": retention})),
    ] {
        for place in [json!({}), json!({"partition": "1"})] {
            let mut rig = with_parts(&place);
            let (status, answer) = rig.client.send("POST", path, &body.to_string());
            assert!(status < 300, "{path}: {answer}");
            assert_eq!(rig.finish(), "done 3 0 1 0 2", "{path} {place}");
        }
    }
}

#[test]
fn parts_that_the_filter_of_their_group_skips_are_cancelled() {
    let filter =
        "where=%5B%7B%22field%22%3A%22data%22%2C%22op%22%3A%22%3D%22%2C%22value%22%3A1%7D%5D";
    let mut rig = with_jobs(&[]);
    rig.fill(&json!({"parts": parts(0..3, &json!({"queue": "r"})), "seal": true}));
    assert_eq!(rig.pop("r", &format!("consumerGroup=g&subscriptionMode=all&{filter}")).len(), 0);
    assert_eq!(rig.finish(), "done 3 0 0 0 3");
}

#[test]
fn a_batch_goes_with_its_customer_or_its_queue_and_survives_a_purge() {
    for removal in ["purge", "erasure", "queue"] {
        let mut rig = with_jobs(&[]);
        let call = json!({"queue": "q", "kind": "done", "key": "acme", "transactionId": "zip", "payload": "erased-secret",
            "batch": {"parts": parts(0..1, &json!({"queue": "r"})), "seal": true}});
        rig.client.post("/api/v1/jobs/batch", &call);
        let mut rig = rig.restarted(&[]);
        assert_eq!((rig.timers_of_queue().len(), rig.cancel_job("zip").0), (0, 404));
        match removal {
            "purge" => drop(
                rig.client
                    .post("/api/v1/purge", &json!({"queue": "q", "key": "acme", "timers": true})),
            ),
            "erasure" => rig.erase_acme(),
            _ => drop(rig.client.send("DELETE", "/api/v1/resources/queues/q", "")),
        }
        let last = rig.pop("r", POP_PARTS);
        rig.ack(Some("g"), &last, "completed");
        if removal == "purge" {
            assert_eq!(rig.finish(), "done 1 0 1 0 0");
            continue;
        }
        rig.let_time_pass();
        assert_eq!(
            (rig.batch()["code"].take(), rig.work_off().len()),
            (json!("batch_not_found"), 0)
        );
        let left =
            ["erased-secret", "zip"].map(|text| files_with(text, &rig.node.data_dir()).len());
        assert!(removal != "erasure" || left == [0; 2], "{left:?}");
    }
}

fn stall(rig: &Rig) -> Option<String> {
    let findings = rig.node.get("/api/v1/resources/findings");
    let found = rows(&findings["findings"]).find(|it| it["code"] == "stalled_batch");
    found.map(|it| it["cause"].as_str().unwrap().to_owned())
}

#[test]
fn the_status_names_a_batch_that_waits_only_for_held_parts_or_a_missing_group() {
    for place in [json!({}), json!({"partition": "1"})] {
        let mut rig = with_jobs(&[]);
        rig.fill(
            &json!({"parts": parts(0..2, &with(json!({"queue": "r"}), &place)), "seal": true}),
        );
        rig.configure("r", &json!({"onRetriesExhausted": "hold", "retryLimit": 0}));
        eventually(|| {
            stall(&rig).is_some_and(|it| it.contains("\"zip\"") && it.contains("does not exist"))
        });
        for is_last in [place["partition"].is_string(), true] {
            let next = rig.pop("r", "consumerGroup=g&subscriptionMode=all&batch=1");
            if !next.is_empty() {
                assert_eq!(stall(&rig), None);
                rig.ack(Some("g"), &next, "failed");
            }
            assert_eq!(
                stall(&rig).is_some_and(|it| it.contains("held messages")),
                is_last,
                "{place}"
            );
        }
    }
}
