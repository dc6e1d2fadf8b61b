//! The events that the broker records for jobs.

use serde_json::{Value, json};

use super::{Rig, all_succeed};
use crate::client::{parse, rows};
use crate::cluster::trio::eventually;

const ON: &[(&str, &str)] = &[("QUEEN_DEFAULT_TIMELINE", "true")];
const ONE: &str = "consumerGroup=g&subscriptionMode=all&batch=1&wait=true&timeout=60000";
const STORED: &str = "queen_timeline_events_total";
const PATHS: [&str; 5] = [
    "ack",
    "ack/batch",
    "transaction",
    "ack/pop/idle?consumerGroup=g",
    "transaction/pop/idle?consumerGroup=g",
];

fn rig(options: &Value, messages: u32) -> Rig {
    let mut rig = Rig::with(ON);
    rig.client = rig.another().with_headers("x-queen-consumer: worker-7\r\n");
    rig.configure("q", options);
    rig.push("q", "p", 0..messages);
    rig
}

/// Pops one message and acknowledges it.
fn attempt(rig: &mut Rig, path: &str, status: &str, error: Option<&str>) -> Value {
    let message = rig.pop("q", ONE).remove(0);
    let ack = json!({"type": "ack", "transactionId": message["transactionId"], "status": status,
        "leaseId": message["leaseId"], "partitionId": message["partitionId"], "error": error,
        "consumerGroup": "g"});
    let body = match path {
        "ack/batch" => json!({"consumerGroup": "g", "acknowledgments": [ack]}),
        _ if path.starts_with("transaction") => json!({"operations": [ack]}),
        _ => ack,
    };
    rig.client.post(&format!("/api/v1/{path}"), &body);
    message
}

fn timeline(rig: &Rig, id: usize) -> Vec<Value> {
    let found = rig.node.get(&format!("/api/v1/jobs?queue=q&transactionId=p-{id}"));
    rows(&found["jobs"]).flat_map(|job| rows(&job["timeline"])).cloned().collect()
}

/// The types and attempts of a timeline, once it ends with this type.
fn outline(rig: &Rig, id: usize, last: &str) -> String {
    eventually(|| timeline(rig, id).last().is_some_and(|event| event["type"] == last));
    let name = |event: &Value| format!("{} {}", event["type"].as_str().unwrap(), event["attempt"]);
    timeline(rig, id).iter().map(name).collect::<Vec<_>>().join(", ").replace(" null", "")
}

#[test]
fn every_ack_path_records_failures_and_the_completion_after_them() {
    let mut rig = rig(&json!({}), 5);
    for (id, path) in PATHS.into_iter().enumerate() {
        let message = attempt(&mut rig, path, "failed", Some("timeout"));
        let trace = json!({"transactionId": message["transactionId"], "data": {},
            "partitionId": message["partitionId"]});
        rig.client.post("/api/v1/traces", &trace);
        attempt(&mut rig, path, "retry", Some(&"é".repeat(2000)));
        attempt(&mut rig, path, "completed", None);
        assert_eq!(outline(&rig, id, "completed"), "failed 1, trace, retried 2, completed 3");
        let events = timeline(&rig, id);
        assert_eq!([&events[0]["error"], &events[0]["consumerGroup"]], ["timeout", "g"]);
        assert!((1000..=1024).contains(&events[2]["error"].as_str().unwrap().len()));
        assert!(events[3]["worker"].as_str().unwrap().contains("worker-7"));
        let partition = message["partitionId"].as_str().unwrap();
        let listed = rig.client.get(&format!("/api/v1/traces/{partition}/p-{id}"));
        assert!(!listed.to_string().contains("timeout"), "{listed}");
    }
}

#[test]
fn the_error_of_a_retry_reaches_the_dead_letter_without_a_timeline() {
    let mut rig = Rig::with_queue("q", &json!({"maxDeliveries": 1}));
    rig.push("q", "p", 0..5);
    for (id, path) in PATHS.into_iter().enumerate() {
        attempt(&mut rig, path, "retry", Some(path));
        eventually(|| rig.letters("q").len() > id);
        let reason = "maxDeliveries reached: not completed after 1 deliveries";
        assert_eq!(rig.letters("q")[0]["errorMessage"], format!("{reason}; last error: {path}"));
    }
    assert_eq!(rig.node.metric(STORED), Some(0.0));
}

#[test]
fn a_timeline_continues_over_restarts_a_dead_letter_and_its_replay() {
    let mut rig = rig(&json!({"retryLimit": 0}), 2);
    rig.pop("q", "consumerGroup=g&subscriptionMode=all&batch=2&leaseSeconds=1");
    assert_eq!(outline(&rig, 1, "leaseExpired"), "leaseExpired 1");
    let mut rig = rig.restarted(&[]);
    attempt(&mut rig, "ack", "completed", None);
    assert_eq!(outline(&rig, 0, "completed"), "leaseExpired 1, completed 2");
    attempt(&mut rig, "ack", "failed", Some("declined"));
    rig.client.post("/api/v1/dlq/replay?queue=q&failedGroupOnly=true", &json!({}));
    let replayed = outline(&rig, 1, "replayed");
    assert_eq!(replayed, "leaseExpired 1, failed 1, deadLettered 1, replayed");
    let copy = rig.pop("q", ONE);
    let mut rig = rig.restarted(&[]);
    assert!(all_succeed(&rig.ack(Some("g"), &copy, "completed")));
    assert_eq!(outline(&rig, 1, "completed"), format!("{replayed}, completed 1"));
}

#[test]
fn the_events_of_one_job_are_bounded_and_the_rest_are_gaps() {
    let mut rig = rig(&json!({}), 1);
    for _ in 0..66 {
        attempt(&mut rig, "ack", "retry", None);
    }
    attempt(&mut rig, "ack", "dlq", None);
    rig.client.post("/api/v1/dlq/replay?queue=q", &json!({}));
    rig.pop("q", &format!("{ONE}&autoAck=true"));
    let outline = outline(&rig, 0, "completed");
    let end = "retried 32, gap 33, retried 64, gap 65, deadLettered 67, replayed, completed";
    assert!(outline.ends_with(end), "{outline}");
}

#[test]
fn a_job_without_failures_writes_no_event_and_costs_no_sync() {
    let mut rig = rig(&json!({"maxDeliveries": 5}), 9);
    let first = attempt(&mut rig, "ack", "completed", None);
    // An entry is counted after its response. The repeated ack needs a later round.
    rig.ack(Some("g"), &[first], "completed");
    let entries = |rig: &Rig| rig.node.get("/health")["raft"]["applied"].as_u64().unwrap();
    let before = entries(&rig);
    for path in &PATHS[..3] {
        attempt(&mut rig, path, "completed", None);
    }
    // The rest of a failed batch is delivered twice, but has not failed.
    let batch = rig.pop("q", "consumerGroup=g&batch=3");
    assert!(entries(&rig) - before <= 7, "one for each pop and each ack");
    assert!(all_succeed(&rig.ack_each(Some("g"), &batch, &["failed", "retry", "retry"])));
    for status in ["completed", "completed", "completed", "completed", "dlq"] {
        attempt(&mut rig, "ack", status, None);
    }
    // Events are stored in order, so no other is on its way.
    outline(&rig, 8, "deadLettered");
    let lengths: Vec<_> = (0..9).map(|id| timeline(&rig, id).len()).collect();
    assert_eq!(lengths, [0, 0, 0, 0, 2, 0, 0, 0, 1]);
    eventually(|| rig.node.metric(STORED) == Some(3.0));
}

#[test]
fn events_are_encrypted() {
    let key = "5a".repeat(32);
    let mut rig = Rig::with(&[ON[0], ("QUEEN_ENCRYPTION_KEY", &key)]);
    rig.push("q", "p", 0..1);
    attempt(&mut rig, "ack", "failed", None);
    assert_eq!(outline(&rig, 0, "failed"), "failed 1");
    assert_eq!(rig.node.metric(r#"queen_encryption_total{outcome="sealed"}"#), Some(1.0));
}

#[test]
fn events_that_find_no_room_are_counted() {
    let mut rig = rig(&json!({}), 1);
    let popped = rig.pop("q", ONE);
    let mut rig =
        rig.restarted(&[("QUEEN_RAFT_DISK_HIGH_PCT", "1"), ("QUEEN_RAFT_DISK_CHECK_MS", "10")]);
    let push = r#"{"items":[{"queue":"other","payload":1}]}"#;
    eventually(|| rig.node.call("POST", "/api/v1/push", push).0 == 507);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "failed")));
    eventually(|| rig.node.metric("queen_timeline_events_dropped_total") == Some(1.0));
    let mut rig = rig.restarted(&[]);
    attempt(&mut rig, "ack", "completed", None);
    assert_eq!(outline(&rig, 0, "completed"), "gap 1, completed 2");
}

/// A node with one event and one trace.
fn with_event_and_trace() -> Rig {
    let mut rig = rig(&json!({}), 1);
    let message = attempt(&mut rig, "ack", "failed", None);
    let trace = json!({"transactionId": "p-0", "data": {}, "partitionId": message["partitionId"]});
    rig.client.post("/api/v1/traces", &trace);
    eventually(|| timeline(&rig, 0).len() == 2);
    rig
}

#[test]
fn a_full_disk_removes_events_and_keeps_traces() {
    let rig = with_event_and_trace().restarted(&[("QUEEN_RAFT_DISK_HIGH_PCT", "1")]);
    eventually(|| outline(&rig, 0, "trace") == "trace");
}

#[test]
fn usage_lists_events_and_traces_until_a_shorter_retention_removes_them() {
    let listed = |rig: &Rig| {
        let usage = rig.node.get("/api/v1/resources/usage").to_string();
        ["jobEvents", "traces"].map(|holder| usage.contains(&format!(r#""heldBy":"{holder}""#)))
    };
    let rig = with_event_and_trace();
    rig.node.ask("DELETE", "/api/v1/resources/queues/q", "");
    assert_eq!(listed(&rig), [true; 2]);
    let rig =
        rig.restarted(&[("QUEEN_RAFT_TRACE_RETENTION_S", "1"), ("RETENTION_INTERVAL", "100")]);
    eventually(|| listed(&rig) == [false; 2]);
}

#[test]
fn the_default_is_for_new_queues_that_do_not_name_the_option() {
    let mut rig = Rig::with_messages("old", 0..1).restarted(ON);
    rig.push("implicit", "p", 0..1);
    rig.configure("off", &json!({"timeline": false}));
    for (queue, is_on) in [("old", false), ("implicit", true), ("off", false), ("new", true)] {
        assert_eq!(rig.configure(queue, &json!({}))["options"]["timeline"], is_on, "{queue}");
        let export = json!({"queue": queue, "all": true}).to_string();
        let lines = rig.node.ask("POST", "/api/v1/export", &export);
        let mut header = parse(lines.lines().find(|line| line.starts_with('{')).unwrap());
        let copy = format!("{queue}-copy");
        header["queue"] = json!(copy);
        rig.client.post("/api/v1/imports", &header);
        assert_eq!(rig.configure(&copy, &json!({}))["options"]["timeline"], is_on, "{copy}");
    }
}
