//! Leadership transfer on request, and the reads that only the leader can serve.

use serde_json::{Value, json};

use super::push;
use super::trio::{Trio, until_taken, wait};

fn transfer(trio: &Trio, through: usize, id: usize) -> (u16, Value) {
    let body = json!({"id": id}).to_string();
    trio.call_json(through, "POST", "/api/v1/system/raft/transfer-leader", &body)
}

fn is_polling(trio: &Trio, through: usize) -> bool {
    let text = until_taken(&trio.http(through), "GET", "/api/v1/resources/consumer-activity", "");
    serde_json::from_str::<Value>(&text).unwrap()["groups"][0]["polling"].as_bool().unwrap()
}

#[test]
fn leadership_moves_to_a_live_voter_through_any_node() {
    let mut trio = Trio::with_message(&[]);
    let [first, second, third] = trio.leader_first();
    until_taken(&trio.http(second), "GET", "/api/v1/pop/queue/idle?consumerGroup=g", "");
    assert!(is_polling(&trio, third));
    assert_eq!(transfer(&trio, third, 9).1["code"], "not_a_voter");

    for (through, to) in [(third, second), (first, second), (first, first)] {
        let (status, body) = transfer(&trio, through, to + 1);
        assert_eq!((status, &body["membership"]["leader"]), (200, &json!(to + 1)), "{body}");
        assert_eq!(trio.leader(), to);
        assert!(!is_polling(&trio, third), "a pop from before the transfer is reported");
    }

    trio.kill(third);
    let membership = || trio.call(first, "GET", "/api/v1/system/raft/membership", "").1;
    wait(|| membership().contains(r#""live":false"#), membership);
    assert_eq!(transfer(&trio, second, third + 1).1["code"], "voter_behind");
    push(&trio, second, 1);
}
