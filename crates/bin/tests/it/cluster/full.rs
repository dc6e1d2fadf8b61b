//! Disks that are full on some of three nodes.

use super::trio::{self, Trio};
use crate::commands::run;

/// A node with these takes its disk for full as soon as there is anything on it.
const FULL: [(&str, &str); 2] =
    [("QUEEN_RAFT_DISK_HIGH_PCT", "1"), ("QUEEN_RAFT_DISK_LOW_PCT", "1")];

const PUSH: &str = r#"{"items":[{"queue":"q","payload":1}]}"#;

/// What a node answers to a push once it knows how full its disk is, and the cluster serves.
fn push(trio: &Trio, node: usize) -> (u16, String) {
    let mut answer = (0, String::new());
    trio::wait_or(&format!("node {node} takes nothing"), || {
        answer = trio.call(node, "POST", "/api/v1/push", PUSH);
        answer.0 != 503
    });
    answer
}

/// A follower knows its own disk only, and prepares the push; what it hands over fills the leader's.
#[test]
fn a_full_leader_refuses_what_a_node_with_room_has_prepared() {
    let mut trio = Trio::start(&FULL);
    let leader = trio.leader();
    trio::wait(|| push(&trio, leader).0 == 507, || "the leader has room".to_owned());
    let follower = (leader + 1) % 3;
    trio.crash_and_restart(follower, &queen_testkit::node::DISK_MARKS);
    trio.wait_for_health(follower, 200);
    let (status, answer) = push(&trio, follower);
    assert!(status == 507 && answer.contains("storage_full"), "{status} {answer}");
    assert_eq!(trio.leader(), leader);
    trio.stop();
}

#[test]
fn a_new_leader_fires_no_timer_while_no_majority_has_room() {
    let mut trio = Trio::start(&[]);
    let timer =
        r#"[{"op":"schedule","queue":"t","timerKey":"k","payload":"MQ==","cron":"* * * * * *"}]"#;
    trio.json(0, "POST", "/api/v1/timers", timer);
    for node in [1, 2] {
        trio.crash_and_restart(node, &FULL);
        trio.wait_for_health(node, 200);
    }
    trio.cluster.transfer_leader(1).unwrap();
    trio::eventually(|| push(&trio, 1).0 == 507);
    let timer = |trio: &Trio| trio.json(0, "GET", "/api/v1/timers/t/k", "")["deliverAt"].take();
    let due = timer(&trio);
    assert!(due.is_string());
    // The timer is overdue by the broker's clock once this long poll has ended.
    assert_eq!(trio.call(0, "GET", "/api/v1/pop/queue/none?wait=true&timeout=3000", "").0, 204);
    trio.cluster.transfer_leader(0).unwrap();
    trio::eventually(|| push(&trio, 0).0 == 507);
    assert_eq!(timer(&trio), due);
}

#[test]
fn a_stop_beside_a_full_member_gets_a_warning_and_makes_no_dead_letter() {
    let mut trio = Trio::start(&[]);
    let [leader, full, stopped] = trio.leader_first();
    let options = r#"{"queue":"q","options":{"preset":"recommended","retryDelay":200000}}"#;
    trio.json(leader, "POST", "/api/v1/configure", options);
    assert_eq!(push(&trio, leader).0, 201);
    trio.crash_and_restart(full, &FULL);
    trio::eventually(|| {
        let done = run(&trio.url(leader), &["cluster", "wait", "--healthy-for", "0s"], b"");
        assert_eq!(done.code, Some(0), "{done:?}");
        format!("{done:?}").contains("is stopped, every node refuses pushes")
    });
    trio.kill(stopped);
    trio::eventually(|| push(&trio, leader).0 == 507);
    let mut ack = trio.json(leader, "GET", "/api/v1/pop/queue/q", "")["messages"][0].take();
    ack["status"] = "failed".into();
    assert_eq!(trio.json(leader, "POST", "/api/v1/ack", &ack.to_string())[0]["success"], true);
    let lag = run(&trio.url(leader), &["lag", "q"], b"");
    assert!(format!("{lag:?}").contains("backoff"), "{lag:?}");
}
