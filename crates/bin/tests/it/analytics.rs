//! What a node remembers of its queues, through every route that shows it.

use serde_json::{Value, json};

use crate::cluster::trio::wait;
use crate::program::{Program, field};

fn ask(node: &Program, path: &str) -> Value {
    node.get(&format!("/api/v1/analytics/{path}"))
}

fn sum(rows: &Value, name: &str) -> u64 {
    rows.as_array().unwrap().iter().filter_map(|row| row[name].as_u64()).sum()
}

#[test]
fn what_was_done_with_a_queue_is_remembered_and_put_together() {
    let settings = [("METRICS_FLUSH_MS", "1000"), ("RETENTION_INTERVAL", "200")];
    let node = Program::fresh(&settings);
    let made = r#"{"queue":"orders","namespace":"shop","task":"bill","options":{"retryLimit":1}}"#;
    node.ask("POST", "/api/v1/configure", made);
    let item =
        |n: u32| json!({"queue": "orders", "partition": format!("p{}", n % 2), "payload": n});
    let push = json!({"items": (0..4).map(item).collect::<Vec<_>>()}).to_string();
    node.ask("POST", "/api/v1/push", &push);
    let pop = "/api/v1/pop/queue/orders?consumerGroup=g&subscriptionMode=all&batch=1";
    for status in ["completed", "dlq"] {
        let popped = node.ask("GET", pop, "");
        let ack = json!({
            "consumerGroup": "g", "status": status, "error": "timeout after 30 s",
            "transactionId": field(&popped, "transactionId"),
            "partitionId": field(&popped, "partitionId"), "leaseId": field(&popped, "leaseId"),
        });
        let acked = node.ask("POST", "/api/v1/ack", &ack.to_string());
        assert!(acked.contains("\"success\":true"), "{acked}");
    }
    let empty = node.call("GET", "/api/v1/pop/queue/orders/partition/none", "");
    assert_eq!(empty.0, 204, "{empty:?}");
    let done = || ask(&node, "queue-ops?queue=orders");
    wait(
        || {
            let series = &done()["series"];
            let counts = ["pushMessages", "popMessages", "ackSuccess", "popEmpty"];
            counts.map(|name| sum(series, name)) == [4, 2, 2, 1]
        },
        || format!("something is not remembered: {}", done()),
    );
    let series = &done()["series"];
    assert_eq!((sum(series, "pushRequests"), sum(series, "partitionsCreated")), (1, 2), "{series}");
    assert_eq!(done()["queues"], json!(["orders"]));
    assert_eq!(ask(&node, "queue-ops?queue=others")["series"], json!([]));
    assert_eq!(sum(&ask(&node, "queue-lag"), "popCount"), 2);
    assert_eq!(ask(&node, "queue-parked-replicas")["replicas"].as_array().unwrap().len(), 1);

    let work = ask(&node, "workload");
    assert_eq!((&work["groupBy"], &work["rows"][0]["key"]), (&json!("namespace"), &json!("shop")));
    for group in [&work["rows"][0], &work["tenant"]] {
        assert_eq!(group["window"]["pushMessages"], 4, "{group}");
        let points = work["buckets"].as_array().unwrap().len();
        assert_eq!(group["series"]["push"].as_array().unwrap().len(), points);
        let now = json!({"pending": 4, "processing": 0, "deadLetter": 1, "partitions": 2, "groups": 2,
            "queuesWithoutGroup": 0, "pendingWithoutGroup": 0, "queuesTouched": 1, "queuesActive": 1,
            "retainedBytes": group["now"]["retainedBytes"]});
        assert_eq!(group["now"], now);
    }
    assert_eq!(ask(&node, "workload?groupBy=queue")["rows"][0]["task"], "bill");
    assert_eq!(ask(&node, "workload?namespace=")["rows"], json!([]));
    let bad = node.call("GET", "/api/v1/analytics/workload?groupBy=color", "");
    assert_eq!(bad, (400, r#"{"error":"bad groupBy"}"#.to_owned()));

    let letters = ask(&node, "dlq-signatures?queue=orders");
    assert_eq!((&letters["rowsNow"], &letters["sample"]), (&json!(1), &json!(1)), "{letters}");
    let signature = json!([{"text": "timeout after <n> s", "n": 1, "share": 1}]);
    assert_eq!(letters["signatures"], signature);
    assert_eq!(node.call("GET", "/api/v1/analytics/dlq-signatures", "").0, 400);
    let live = &ask(&node, "partition-liveness")["rows"][0];
    assert_eq!(live["partitions"], 2);
    assert_eq!(live["live1h"], 2);
    assert_eq!(live["created24h"], 2);

    let bundle = r#"{"operations":[{"type":"push","queue":"paid","payload":1}]}"#;
    node.ask("POST", "/api/v1/transaction", bundle);
    let paid = || ask(&node, "queue-ops?queue=paid");
    wait(|| sum(&paid()["series"], "transactions") == 1, || format!("not counted: {}", paid()));

    // Whatever the groups have yet to do goes when it is too old.
    let old = r#"{"queue":"orders","options":{"retentionEnabled":true,"retentionSeconds":1}}"#;
    node.ask("POST", "/api/v1/configure", old);
    let removed = || ask(&node, "retention?groupBy=queue");
    wait(
        || removed()["totals"]["retentionMsgs"] == 4,
        || format!("what went is not remembered: {}", removed()),
    );
    assert_eq!(ask(&node, "retention?namespace=bank")["totals"]["totalMsgs"], 0);
    let rows = removed()["rows"].clone();
    assert_eq!((&rows[0]["key"], &rows[0]["totals"]["totalMsgs"]), (&json!("orders"), &json!(4)));
    node.stop();
}

/// Though no row was due yet.
#[test]
fn what_was_done_just_before_a_stop_is_remembered() {
    let dir = tempfile::tempdir().unwrap();
    for pushed in 1..=2 {
        let node = Program::start(dir.path(), &[("METRICS_FLUSH_MS", "3600000")]).unwrap();
        node.ask("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#);
        node.stop();
        let node = Program::start(dir.path(), &[]).unwrap();
        assert_eq!(sum(&ask(&node, "queue-ops?queue=q")["series"], "pushMessages"), pushed);
        let of_node = &ask(&node, "system-metrics")["replicas"][0]["timeSeries"];
        assert!(!of_node.as_array().unwrap().is_empty());
        node.stop();
    }
}

#[test]
fn a_step_that_has_only_begun_shows_its_true_rate() {
    let node = Program::fresh(&[("METRICS_FLUSH_MS", "1000")]);
    let started = std::time::Instant::now();
    node.post("/api/v1/push", &json!({"items": vec![json!({"queue": "q", "payload": 1}); 600]}));
    let from = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() - 30 * 86_400;
    let mut text = Vec::new();
    queen_time::iso0(&mut text, queen_record::ids::Micros(from.cast_signed() * 1_000_000));
    let from = String::from_utf8(text).unwrap();
    // A step of this range has six hours.
    for (route, list) in [("worker-metrics", "timeSeries"), ("queue-ops", "series")] {
        let rate =
            || ask(&node, &format!("{route}?from={from}"))[list][0]["pushPerSecond"].as_f64();
        wait(|| rate() > Some(0.0), || format!("{route} has no sample"));
        // The node has taken samples since shortly before the push.
        let least = 600.0 / (started.elapsed().as_secs_f64() + 60.0);
        assert!(rate() > Some(least), "{route}: {:?}", rate());
    }
}

#[test]
fn the_counters_of_queues_and_groups_begin_at_zero() {
    let node = Program::fresh(&[]);
    node.post("/api/v1/push", &json!({"items": [{"queue": "q", "payload": 1}]}));
    node.get("/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&autoAck=true");
    let node = node.restarted(&[]);
    let of_group =
        ["failed_attempts_total", "completed_messages_total", "job_duration_seconds_count"]
            .map(|name| format!(r#"queen_group_{name}{{queue="q",group="g"}}"#));
    let of_queue = ["pushed", "delivered", "completed", "failed", "dead_lettered"]
        .map(|name| format!(r#"queen_queue_{name}_messages_total{{queue="q"}}"#));
    let refused = ["backlog_full", "quota_exceeded"]
        .map(|code| format!(r#"queen_queue_refused_messages_total{{queue="q",reason="{code}"}}"#));
    for series in of_group.iter().chain(&of_queue).chain(&refused) {
        assert_eq!(node.metric(series), Some(0.0), "{series}");
    }
}
