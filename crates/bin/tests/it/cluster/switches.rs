//! Switches that are turned through one node hold on all of them, whoever leads.

use serde_json::{Value, json};

use super::trio::{self, Trio};

const SWITCHES: &str = "/api/v1/system/kv-timers";
const PUT: &str = r#"{"value":1,"forever":true}"#;

/// What a node answers to the write of a key.
fn put(trio: &Trio, node: usize) -> (u16, Value) {
    trio.call_json(node, "PUT", "/api/v1/kv/n/k", PUT)
}

#[test]
fn a_switch_that_is_turned_through_a_follower_holds_on_every_node() {
    let mut trio = Trio::start(&[]);
    trio.ask_until_taken(0, "PUT", "/api/v1/kv/n/k", PUT);
    let [leader, follower, _] = trio.leader_first();
    trio.ask_until_taken(follower, "POST", SWITCHES, r#"{"kv":false}"#);
    for node in 0..3 {
        let (status, answer) = put(&trio, node);
        assert_eq!((status, &answer["error"]), (503, &json!("kv_disabled")), "node {node}");
        // Read from each node's own state.
        let shown = trio.ask_until_taken(node, "GET", SWITCHES, "");
        assert!(shown.contains("\"kvEnabled\":false"), "node {node}: {shown}");
        let (status, answer) = trio.call(node, "GET", "/api/v1/resources/kv/namespaces", "");
        assert!(status == 503 && answer.contains("kv_disabled"), "node {node}: {answer}");
    }
    trio.kill(leader);
    // The next leader knows it; until there is one, that is what is said.
    trio::wait_or("there is no other leader", || {
        put(&trio, follower).1["error"] != "kv_unavailable"
    });
    assert_eq!(put(&trio, follower).1["error"], "kv_disabled");
    let other = (leader + 2) % 3;
    trio.ask_until_taken(other, "POST", SWITCHES, r#"{"kv":true}"#);
    assert_eq!(put(&trio, follower).0, 200);
    trio.restart_stopped();
    trio.wait_until_equal();
    trio.stop();
}
