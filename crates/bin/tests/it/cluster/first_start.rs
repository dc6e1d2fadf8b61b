//! Requests to a new cluster that has not set its version yet.

use rustix::process::Signal;
use serde_json::json;

use super::trio::{Trio, eventually};
use crate::client::call_at;

#[test]
fn requests_get_503_until_a_new_cluster_has_set_its_version() {
    let item = json!({"queue": "q", "payload": 1});
    let keyed = json!({"idempotencyKey": "k", "operations": [{"type": "push", "items": [item]}]});
    let cron = json!([{"op": "schedule", "queue": "q", "timerKey": "k", "payload": "MQ==",
        "cron": "@daily"}]);
    let requests = [
        ("configure", json!({"queue": "q", "options": {"preset": "recommended"}})),
        ("configure", json!({"queue": "q", "options": {"maxDeliveries": 3}})),
        ("push", json!({"items": [{"queue": "q", "payload": 1, "headers": {"a": "b"}}]})),
        ("timers", cron),
        ("transaction/batch", json!({"transactions": [keyed]})),
        ("transaction", keyed),
        ("pause", json!({"queue": "q"})),
    ]
    .map(|(name, body)| (format!("/api/v1/{name}"), body.to_string()));
    let mut trio = Trio::new(&[]);
    trio.restart(0);
    trio.restart(1);
    std::thread::scope(|scope| {
        // The requests wait for the first leader, so they reach it before it has set the version.
        for (path, body) in &requests {
            for address in [trio.http(0), trio.http(1)] {
                scope.spawn(move || {
                    eventually(|| {
                        let (status, text) = call_at(&address, "", ("POST", path, body));
                        // The pause can overtake the requests that create its queue.
                        let is_early = status == 503 || status == 404 && path.ends_with("pause");
                        let is_taken = (200..300).contains(&status) && !text.contains("upgrade");
                        assert!(is_early || is_taken, "{path}: {status} {text}");
                        is_taken
                    });
                });
            }
        }
        trio.restart(2);
    });
}

#[test]
fn a_new_cluster_starts_at_the_floor_although_a_member_is_absent() {
    let mut trio = Trio::new(&[]);
    // The founders must each hear that every node is empty, but not at the same time.
    let await_only = |trio: &Trio, node: usize, missing: &str| {
        eventually(|| {
            let log = trio.logged(node);
            let mut waits = log.lines().filter(|line| line.contains("before forming the cluster"));
            waits.any(|line| line.contains(missing) && !line.contains("node 3"))
        });
    };
    trio.restart_with(2, &[("QUEEN_RAFT_JOIN", "true")]);
    trio.restart(0);
    await_only(&trio, 0, "node 2");
    trio.signal(0, Signal::STOP);
    trio.restart(1);
    await_only(&trio, 1, "node 1");
    trio.kill(2);
    trio.signal(0, Signal::CONT);

    let item = json!({"items": [{"queue": "q", "payload": 1, "headers": {"a": "b"}}]});
    for node in [0, 1] {
        trio.wait_for_health(node, 200);
        assert_eq!(trio.health(node).1["raft"]["clusterVersion"], queen_model::FLOOR_VERSION);
        trio.ask_until_taken(node, "POST", "/api/v1/push", &item.to_string());
    }
}
