//! Message headers in a cluster.

use serde_json::json;

use super::trio::Trio;

#[test]
fn headers_pass_through_a_follower_and_survive_a_failover() {
    let mut trio = Trio::start(&[]);
    let headers = json!({"type": "refund"});
    let item = json!({"queue": "q", "payload": "x".repeat(2000), "headers": headers});
    let timer = json!({"op": "schedule", "queue": "t", "timerKey": "k", "txn": "t", "delayMs": 0, "payload": "MQ==", "headers": headers});
    let requests = [
        ("/api/v1/push", json!({"items": [item]})),
        ("/api/v1/transaction", json!({"operations": [{"type": "push", "items": [item]}]})),
        ("/api/v1/timers", json!([timer])),
        (
            "/api/v1/ephemeral/push",
            json!({"queue": "e", "messages": [{"payload": 1, "headers": headers}]}),
        ),
    ];
    let [leader, follower, _] = trio.leader_first();
    for (path, body) in &requests {
        trio.ask_until_taken(follower, "POST", path, &body.to_string());
    }
    trio.wait_until_equal();
    trio.kill(leader);
    for queue in ["q", "t"] {
        let path = format!("/api/v1/pop/queue/{queue}?frames=true&wait=true&timeout=60000");
        let messages = trio.json(follower, "GET", &path, "")["messages"].take();
        assert!(
            crate::client::rows(&messages).all(|message| message["headers"] == headers),
            "{messages}"
        );
        assert_ne!(messages, json!([]));
    }
}
