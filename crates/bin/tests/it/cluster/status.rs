//! What members report about themselves and their peers while the cluster loses its majority.

use serde_json::{Value, json};

use super::push;
use super::trio::{Trio, wait, wait_or};
use crate::client::call_at;

/// The value of a series, which must exist.
fn metric(trio: &Trio, node: usize, series: &str) -> f64 {
    let text = trio.call(node, "GET", "/metrics/prometheus", "").1;
    queen_testkit::http::metric(&text, series).unwrap_or_else(|| panic!("no {series} in\n{text}"))
}

fn wait_positive(trio: &Trio, node: usize, series: &str) {
    wait_or(&format!("{series} of node {node} is not positive"), || {
        metric(trio, node, series) > 0.0
    });
}

/// The leader is checked until a heartbeat was answered longer ago than the default lease.
#[test]
fn an_idle_cluster_with_slow_heartbeats_is_healthy() {
    let mut trio = Trio::new(&[
        ("QUEEN_RAFT_ELECTION_MS", "5000"),
        ("QUEEN_RAFT_HEARTBEAT_MS", "2500"),
        ("QUEEN_RAFT_READY_QUORUM_MS", "1000"),
    ]);
    trio.start_healthy();
    let leader = trio.leader();
    super::trio::eventually(|| {
        let healths = [0, 1, 2].map(|node| trio.health(node));
        assert!(healths.iter().all(|(status, _)| *status == 200), "{healths:?}");
        healths[leader].1["raft"]["quorumAckMs"].as_u64().unwrap() > 1800
    });
    assert!(trio.terminate(leader).contains("leadership handed off"));
}

#[test]
fn an_outage_stays_visible_after_a_restart() {
    let mut trio = Trio::start(&[]);
    push(&trio, 0, 1);
    trio.wait_until_equal();
    let [leader, follower, lost] = trio.leader_first();
    let of_lost = |name: &str| format!("queen_raft_peer_{name}{{peer=\"{}\"}}", lost + 1);
    let replicated = |direction: &str| {
        format!(
            "queen_raft_traffic_bytes_total{{channel=\"replication\",direction=\"{direction}\"}}"
        )
    };
    for (node, role, direction) in [(leader, "leader", "sent"), (follower, "follower", "received")]
    {
        for series in [
            "queen_serving",
            "queen_raft_has_leader",
            "queen_raft_term",
            "queen_raft_leader_changes_total",
            &format!("queen_raft_role{{role=\"{role}\"}}"),
            &of_lost("round_trip_seconds"),
            &replicated(direction),
        ] {
            wait_positive(&trio, node, series);
        }
    }

    trio.kill(lost);
    push(&trio, leader, 2);
    wait_positive(&trio, leader, &of_lost("lag_entries"));
    let liveness = || trio.call(follower, "GET", "/api/v1/raft/liveness?askLeader=true", "").1;
    let state =
        || serde_json::from_str::<Value>(&liveness()).unwrap()["members"][lost]["state"].take();
    wait(|| state() == "unreachable", liveness);

    // Each of the two comes back alone, and remembers a leader that no longer has a majority.
    trio.kill(follower);
    trio.kill(leader);
    for node in [follower, leader] {
        trio.restart(node);
        wait_positive(&trio, node, "queen_raft_term");
        assert!(metric(&trio, node, "queen_raft_quorum_ack_seconds") > 0.0);
        for series in ["queen_serving", "queen_raft_has_leader", &replicated("received")] {
            assert!(metric(&trio, node, series) == 0.0, "{series} of node {node}");
        }
        assert!(metric(&trio, node, &of_lost("round_trip_seconds")).is_nan());
        trio.kill(node);
    }
}

#[test]
fn gathered_history_has_disk_usage_and_names_missing_nodes() {
    let mut trio = Trio::start(&[
        ("METRICS_FLUSH_MS", "1000"),
        ("QUEEN_TENANCY_HEADER", "1"),
        ("QUEEN_KV_TRUSTED_PROXY", "1"),
    ]);
    let leader = trio.leader();
    let get = |trio: &Trio, path: &str| -> Value {
        serde_json::from_str(&trio.call(leader, "GET", &format!("/api/v1/{path}"), "").1).unwrap()
    };
    let system = || get(&trio, "analytics/system-metrics");
    let has_disk = |node: usize| {
        let disk = &system()["replicas"][node]["timeSeries"][0]["metrics"]["disk"];
        disk["total_bytes"]["last"].as_u64() > disk["used_bytes"]["last"].as_u64()
    };
    wait(|| (0..3).all(has_disk), || system().to_string());
    assert_eq!(system()["nodesMissing"], json!([]));
    let lost = (leader + 1) % 3;

    push(&trio, leader, 1);
    let queues_for = |headers: &str| {
        let (_, body) =
            call_at(&trio.http(lost), headers, ("GET", "/api/v1/analytics/queue-ops", ""));
        serde_json::from_str::<Value>(&body).unwrap()["queues"].as_array().unwrap().len()
    };
    wait(|| queues_for("") > 0, || "the push is in no history".to_owned());
    assert_eq!(queues_for("x-queen-tenant: 11111111-1111-1111-1111-111111111111\r\n"), 0);

    trio.kill(lost);
    assert_eq!(get(&trio, "status")["nodesMissing"], json!([lost + 1]));
    for route in [
        "system-metrics",
        "worker-metrics",
        "queue-ops",
        "queue-parked-replicas",
        "workload",
        "retention",
    ] {
        assert_eq!(
            get(&trio, &format!("analytics/{route}"))["nodesMissing"],
            json!([lost + 1]),
            "{route}"
        );
    }
}

#[test]
fn followers_report_their_sync_time() {
    let trio = Trio::with_message(&[]);
    let [leader, follower, _] = trio.leader_first();
    wait_positive(&trio, follower, "queen_raft_log_fsync_duration_seconds_sum");
    wait_or("the leader has no report of its follower", || {
        let members = trio.json(leader, "GET", "/api/v1/raft/members", "");
        let report = &members["members"][follower]["report"];
        report["syncUs"].as_u64() > Some(0) && report["clockOffsetMs"].is_i64()
    });
}

#[test]
fn a_node_that_waits_to_join_does_not_wait_for_a_leader() {
    let mut trio = Trio::new(&[("QUEEN_RAFT_JOIN", "true")]);
    trio.restart(0);
    wait_or("the node does not start", || trio.health(0).1["raft"]["role"] == "learner");
    let leader_wait = std::time::Duration::from_secs(8);
    for (method, path, body) in [
        ("POST", "/api/v1/push", r#"{"items":[{"queue":"q","payload":1}]}"#),
        ("GET", "/api/v1/pop/queue/q", ""),
        ("GET", "/api/v1/resources/queues", ""),
    ] {
        let sent = std::time::Instant::now();
        let (status, response) = trio.call(0, method, path, body);
        assert!(status == 503 && response.contains("waiting to be added"), "{status} {response}");
        assert!(sent.elapsed() < leader_wait, "{path} waited for a leader");
    }
}

#[test]
fn a_tenant_sees_no_reports() {
    let trio = Trio::start(&[("QUEEN_TENANCY_HEADER", "true"), ("QUEEN_KV_TRUSTED_PROXY", "true")]);
    let members = |headers| call_at(&trio.http(0), headers, ("GET", "/api/v1/raft/members", ""));
    wait_or("an operator sees no report", || members("").1.contains("diskFull"));
    let (status, response) = members("x-queen-tenant: 7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21\r\n");
    assert!(status == 200 && !response.contains("diskFull"), "{status} {response}");
}
