//! Backlogs, cut lists and fairness, as a caller of the HTTP API sees them.

use serde_json::{Value, json};

use super::Rig;

fn metric(rig: &Rig, series: &str) -> Option<u64> {
    let text = rig.node.ask("GET", "/metrics/prometheus", "");
    text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

fn fill_partitions(rig: &mut Rig, queue: &str, partitions: u32) {
    let item = |n| json!({"queue": queue, "partition": format!("p{n}"), "payload": 1});
    rig.client
        .post("/api/v1/push", &json!({"items": (0..partitions).map(item).collect::<Value>()}));
}

#[test]
fn a_new_group_has_exactly_the_later_messages_pending() {
    let mut rig = Rig::with_messages("q", 0..100);
    assert_eq!(metric(&rig, r#"queen_queue_waiting_messages{queue="q"}"#), Some(100));
    assert!(rig.pop("q", "consumerGroup=g&subscriptionMode=new").is_empty());
    assert_eq!(rig.client.get("/api/v1/consumer-groups/g")["q"]["partitions"], json!([]));
    rig.push("q", "p", 100..150);
    for _ in 0..2 {
        for (path, field) in [
            ("resources/queues", "/queues/0/messages/pending"),
            ("resources/queues/q", "/totals/pending"),
            ("resources/queues/q/depth", "/pending"),
            ("resources/queues/q/depth?group=g", "/pending"),
            ("resources/partitions", "/partitions/0/pending"),
            ("resources/overview", "/messages/pending"),
            ("status", "/messages/pending"),
            ("status/queues/q", "/totals/messages/pending"),
            ("consumer-groups", "/0/totalLag"),
            ("consumer-groups/g", "/q/partitions/0/offsetLag"),
            ("consumer-groups/lagging?minLagSeconds=0", "/0/offset_lag"),
            ("analytics/workload", "/tenant/now/pending"),
            ("analytics/worker-metrics", "/summary/pendingMessages"),
            ("messages?status=pending", "/total"),
        ] {
            let response = rig.client.get(&format!("/api/v1/{path}"));
            assert_eq!(response.pointer(field), Some(&json!(50)), "{path}");
        }
        for name in ["queen_group_waiting_messages", "queen_consumer_group_lag_messages"] {
            assert_eq!(metric(&rig, &format!(r#"{name}{{queue="q",group="g"}}"#)), Some(50));
        }
        assert_eq!(metric(&rig, "queen_consumer_group_lag_complete"), Some(1));
        rig = rig.restarted(&[]);
    }
    assert_eq!(rig.pop("q", "consumerGroup=g&batch=200").len(), 50);
}

#[test]
fn a_group_that_joins_a_large_queue_shows_its_lag_at_once() {
    let mut rig = Rig::new();
    fill_partitions(&mut rig, "q", 10_001);
    assert_eq!(rig.client.get("/api/v1/consumer-groups"), json!([]));
    rig.pop("q", "consumerGroup=g&subscriptionMode=all");
    assert_eq!(rig.client.get("/api/v1/consumer-groups")[0]["totalLag"], 10_001);
    assert_eq!(rig.client.get("/api/v1/status")["leasesTruncated"], true);
}

#[test]
fn a_cut_list_says_so_and_hides_no_queue() {
    let mut rig = Rig::with(&[("QUEEN_METRICS_GROUP_LAG_MAX_CURSORS", "1")]);
    for (queue, partitions) in [("large", 1501), ("small", 2)] {
        fill_partitions(&mut rig, queue, partitions);
        let popped = rig.pop(queue, "consumerGroup=g&subscriptionMode=all&batch=1");
        rig.ack(Some("g"), &popped, "completed");
    }
    let mut get = |path: &str| rig.client.get(&format!("/api/v1/{path}"));
    for (limit, rows, small) in [("", 1000, 1), ("&limit=2", 2, 1), ("&limit=1501", 1501, 1500)] {
        let lagging = get(&format!("consumer-groups/lagging?minLagSeconds=0{limit}"));
        assert_eq!(lagging.as_array().unwrap().len(), rows);
        assert_eq!([&lagging[0]["queue_name"], &lagging[small]["queue_name"]], ["large", "small"]);
        assert_eq!(lagging[0]["partitionsTruncated"] == true, rows < 1501);
    }
    for (path, total) in [
        ("resources/queues/large", "/totals/pending"),
        ("resources/queues/large/depth", "/pending"),
        ("status/queues/large", "/totals/messages/pending"),
    ] {
        for (limit, rows) in [("", 1501), ("?limit=7", 7)] {
            let response = get(&format!("{path}{limit}"));
            assert_eq!(response["partitions"].as_array().unwrap().len(), rows, "{path}");
            assert_eq!(response["partitionsTruncated"] == true, rows < 1501, "{path}");
            assert_eq!(response.pointer(total), Some(&json!(1500)), "{path}");
        }
    }
    let short = get("status/queues/large?includePartitions=false");
    assert_eq!((&short["partitions"], &short["statsAge"]), (&json!([]), &json!(0)));
    assert_eq!([&short["totals"]["partitions"], &short["totals"]["consumed"]], [1501, 1]);
    assert_eq!(get("resources/partitions")["partitionsTruncated"], true);
    for path in ["messages?queue=small&", "analytics/partition-liveness?"] {
        assert_eq!(get(&format!("{path}limit=1"))["truncated"], true, "{path}");
        assert_eq!(get(&format!("{path}limit=2")).get("truncated"), None, "{path}");
    }
    assert_eq!(get("analytics/workload?from=2000-01-01T00:00:00Z")["truncated"], true);
    let labels = r#"{queue="small",group="g"}"#;
    assert_eq!(metric(&rig, "queen_consumer_group_lag_complete"), Some(0));
    assert_eq!(metric(&rig, &format!("queen_consumer_group_lag_messages{labels}")), None);
    assert_eq!(metric(&rig, &format!("queen_group_waiting_messages{labels}")), Some(1));
}

#[test]
fn each_group_alternates_between_the_queues_that_have_messages() {
    for (label, queues) in [("namespace", &["a", "b"][..]), ("task", &["a", "b", "empty", "idle"])]
    {
        let mut rig = Rig::new();
        for queue in queues {
            rig.configure(queue, &json!({label: "x"}));
        }
        rig.push("a", "a", 0..10);
        rig.push("b", "b", 0..10);
        let mut served = [("g", String::new()), ("h", String::new())];
        for _ in 0..6 {
            for (group, order) in &mut served {
                let path = format!(
                    "/api/v1/pop?{label}=x&consumerGroup={group}&subscriptionMode=all&batch=1&autoAck=true"
                );
                *order += rig.client.get(&path)["messages"][0]["partition"].as_str().unwrap();
            }
        }
        assert_eq!(served.map(|(_, order)| order), ["ababab"; 2]);
    }
}

#[test]
fn a_conflating_lease_does_not_count_messages_before_the_subscription() {
    let mut rig = Rig::new();
    let query = "consumerGroup=g&subscriptionMode=new&conflation=true";
    rig.push("q", "p", 0..100);
    assert!(rig.pop("q", query).is_empty());
    rig.push("q", "p", 100..150);
    assert_eq!(rig.pop("q", query).len(), 1);
    assert_eq!(rig.client.get("/api/v1/consumer-groups")[0]["totalLag"], 50);
}
