//! The lookup of a job discloses nothing outside a grant.

use serde_json::json;

use super::{Caller, ack_of, start};
use crate::cluster::trio::eventually;

#[test]
fn a_job_lookup_does_not_change_with_other_groups_and_keys() {
    const LOOKUP: &str = "GET /api/v1/jobs?transactionId=t";
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let narrow = Caller::granted(node.address(), "read queue=q partition=acme* group=g");
    let push = |queue: &str, partition: &str| {
        let item =
            json!({"queue": queue, "partition": partition, "transactionId": "t", "payload": 1});
        admin.ok(&format!("POST /api/v1/push {}", json!({"items": [item]})));
    };
    let timer = |key: String, partition: &str| {
        json!({"op": "schedule", "queue": "q", "partition": partition, "timerKey": key, "txn": "t",
            "delayMs": 86_400_000, "payload": "MQ=="})
    };
    admin.ok(r#"POST /api/v1/configure {"queue":"q","options":{"timeline":true}}"#);
    push("q", "acme");
    admin.ok(&format!("POST /api/v1/ack {}", ack_of(&admin.pop("q", "acme"))));
    admin.ok(&format!("POST /api/v1/timers [{}]", timer("globex/own".into(), "acme")));
    let before = narrow.ok(LOOKUP);
    assert_eq!(before["jobs"][1]["status"], "completed");
    assert!(!before.to_string().contains("globex"), "{before}");

    let keyed = [timer("acme/1".into(), "acme"), timer("acme/2".into(), "globex")].map(|mut it| {
        it["txn"] = json!("other");
        it
    });
    admin.ok(&format!("POST /api/v1/timers {}", json!(keyed)));
    for (key, is_shown) in [("acme/1", true), ("acme/2", false), ("globex/own", false)] {
        let lookup = format!("GET /api/v1/jobs?transactionId={key}");
        assert_eq!(admin.ok(&lookup)["jobs"][0]["timerKey"], key);
        assert_eq!(narrow.ok(&lookup)["jobs"][0].is_object(), is_shown, "{key}");
    }

    push("q", "globex");
    push("r", "acme");
    for status in ["failed", "dlq"] {
        let pop = "GET /api/v1/pop/queue/q/partition/acme?consumerGroup=h&subscriptionMode=all";
        let mut message = admin.ok(pop)["messages"][0].take();
        admin.ok(&format!("POST /api/v1/traces {message}"));
        message["status"] = json!(status);
        admin.ok(&format!("POST /api/v1/ack {message}"));
        assert_eq!(narrow.ok(LOOKUP), before);
        let detail = format!("GET /api/v1/messages/{}/t", message["partitionId"].as_str().unwrap());
        assert_eq!(admin.ok(&detail)["retryCount"], 1);
        assert_eq!(narrow.ok(&detail)["retryCount"], 0);
    }
    admin.ok("POST /api/v1/dlq/replay?queue=q&failedGroupOnly=true");
    eventually(|| admin.ok(LOOKUP).to_string().contains("deadLettered"));
    // They would fill a step.
    let timers: Vec<_> = (0..70).map(|n| timer(format!("globex/{n}"), "globex")).collect();
    admin.ok(&format!("POST /api/v1/timers {}", json!(timers)));
    assert!(admin.ok(LOOKUP)["nextCursor"].is_string());
    assert_eq!(narrow.ok(LOOKUP), before);
    assert_eq!(narrow.ok(&format!("{LOOKUP}&queue=q")), before);
    for other in ["queue=r", "partition=globex", "queue=q&consumerGroup=h"] {
        narrow.refused(&format!("{LOOKUP}&{other}"));
    }
}

#[test]
fn a_blocking_job_shows_only_the_errors_of_readable_groups() {
    const LOOKUP: &str = "GET /api/v1/jobs?transactionId=second";
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let item = |id| json!({"queue": "q", "transactionId": id, "payload": 1});
    admin.ok(&format!("POST /api/v1/push {}", json!({"items": [item("first"), item("second")]})));
    for (group, error) in [("g", "shown"), ("h", "secret")] {
        let pop = format!("GET /api/v1/pop/queue/q?consumerGroup={group}&subscriptionMode=all");
        let mut message = admin.ok(&format!("{pop}&batch=1"))["messages"][0].take();
        message["status"] = json!("failed");
        message["error"] = json!(error);
        admin.ok(&format!("POST /api/v1/ack {message}"));
    }
    assert!(admin.ok(LOOKUP).to_string().contains("secret"));
    let seen = Caller::granted(node.address(), "read queue=q group=g").ok(LOOKUP).to_string();
    assert!(seen.contains("shown") && !seen.contains("secret"), "{seen}");
}
