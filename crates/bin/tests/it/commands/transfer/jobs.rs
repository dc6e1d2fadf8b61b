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

#[test]
fn schedules_with_ambiguous_days_are_imported_and_can_be_set_again() {
    const AMBIGUOUS: &str = "0 0 */2 * 4";
    let (source, target) = (Fresh::new(&[]), Fresh::new(&[]));
    let set = |rig: &Fresh, cron: &str| {
        let schedule = ["enqueue", "q", "report", "1", "--schedule", "nightly", "--cron", cron];
        [rig.run(&schedule).code, rig.run(&["timer", "set", "q", "k", "1", "--cron", cron]).code]
    };
    assert_eq!(set(&source, AMBIGUOUS), [Some(1); 2]);
    assert_eq!(set(&source, "0 0 1-31/2 * 4"), [Some(0); 2]);
    let export = source.cli("export q --all").out.replace("0 0 1-31/2 * 4", AMBIGUOUS);
    assert_eq!(target.import("--timers", &export).code, Some(0));

    assert_eq!(set(&target, AMBIGUOUS), [Some(0); 2]);
    assert_eq!(set(&target, "0 0 */2 * 5"), [Some(1); 2]);
    let timers = |rig: &Fresh| {
        let listed = rig.node.get("/api/v1/timers/q");
        rows(&listed["rows"]).map(|it| it["deliverAt"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(timers(&target), timers(&source));
}

#[test]
fn imported_jobs_are_in_lines_again() {
    let (source, target) = (Fresh::new(&[]), Fresh::new(&[]));
    for job in ["1 --key acme", "2 --key acme", "3 --priority high", "4 --key acme --in 1h"] {
        source.cli(&format!("enqueue q bill {job}")).printed();
    }
    let export = source.cli("export q --all").out;
    assert_eq!(export.matches(r#""line":true"#).count(), 4, "{export}");
    assert_eq!(target.import("--timers", &export).code, Some(0));
    assert_eq!(target.items("q"), source.items("q"));
    for _ in 0..3 {
        let pop = "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1";
        assert_eq!(rows(&target.node.get(pop)["messages"]).count(), 1);
    }
}
