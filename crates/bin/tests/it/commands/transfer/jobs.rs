//! Enqueued jobs keep their rules through an export and an import.

use serde_json::json;

use super::super::Fresh;
use crate::client::rows;

#[test]
fn imported_jobs_stay_unique_debounced_and_scheduled() {
    let (source, target) = (Fresh::new(&[]), Fresh::new(&[]));
    let lines = [
        "index 1 --unique page",
        "index 2 --unique page",
        "index 3 --debounce other --in 1h",
        "bill 4 --id 7 --in 1h",
        "ship 5 --id 7",
        "report 6 --schedule nightly --cron @yearly",
    ];
    let enqueue = |rig: &Fresh, line: &str| rig.cli(&format!("enqueue q {line} --key acme")).out;
    for line in lines {
        assert_eq!(enqueue(&source, line), "enqueued 1, duplicates 0\n");
    }
    assert_eq!(target.import("--timers", &source.cli("export q --all").out).code, Some(0));
    target.node.ask("PATCH", "/api/v1/limits/q", r#"{"perKey":{"separator":"/"}}"#);
    assert_eq!(target.items("q"), source.items("q"));

    let popped = target
        .node
        .get("/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=9&partitions=9");
    let mut ran: Vec<_> = rows(&popped["messages"]).map(|job| job["data"].as_u64()).collect();
    ran.sort_unstable();
    assert_eq!(json!(ran), json!([2, 5]));
    let again = lines.map(|line| enqueue(&target, line).ends_with("duplicates 1\n"));
    assert_eq!(again, [false, false, false, true, true, false]);
    assert_eq!(rows(&target.node.get("/api/v1/timers/q")["rows"]).count(), 3);
}
