//! Members that go, or do not answer when they are to get a vote.

use serde_json::{Value, json};

use super::members::{at, change, changed};
use super::push;
use super::trio::{Trio, wait, wait_or};

#[test]
fn a_follower_that_was_removed_says_so() {
    let trio = Trio::with_message(&[]);
    let [_, removed, through] = trio.leader_first();
    let path = format!("/members/{}", removed + 1);
    changed(&trio, through, "DELETE", &path, &Value::Null);
    let reason = || trio.health(removed).1["reason"].as_str().unwrap_or_default().to_owned();
    wait(|| reason().contains("was removed"), || format!("it says {:?}", reason()));
    assert!(reason().contains("QUEEN_RAFT_JOIN"), "what to do is not said: {}", reason());
    assert_eq!(trio.health(removed).0, 503);
    let (status, answer) = trio.call(removed, "GET", "/api/v1/resources/queues", "");
    // No election helps it.
    assert!(status == 503 && answer.contains("was removed"), "{answer}");
    crate::http2::assert_sends_clients_away(&trio.http(removed));
    push(&trio, through, 1);
}

#[test]
fn a_leader_without_a_majority_sends_its_clients_away() {
    let mut trio = Trio::with_message(&[]);
    let [leader, first, second] = trio.leader_first();
    trio.kill(first);
    trio.kill(second);
    trio.wait_for_line(leader, "this node refuses requests");
    crate::http2::assert_sends_clients_away(&trio.http(leader));
    trio.restart(first);
    push(&trio, leader, 1);
}

/// It had caught up, and then ended: with its vote the others would depend on it.
#[test]
fn a_learner_that_does_not_answer_gets_no_vote() {
    let mut trio = Trio::with_message(&[]);
    let [_, learner, through] = trio.leader_first();
    let path = format!("/members/{}", learner + 1);
    changed(&trio, through, "DELETE", &path, &Value::Null);
    trio.wipe(learner);
    trio.restart_with(learner, &[("QUEEN_RAFT_JOIN", "true")]);
    changed(&trio, through, "POST", "/learners", &at(&trio, learner));
    trio.wait_for_health(learner, 200);
    trio.wait_until_equal();
    trio.kill(learner);
    let ids = json!({"ids": [learner + 1]});
    let (status, answer) = change(&trio, through, "POST", "/promote", &ids);
    assert_eq!((status, &answer["code"]), (409, &json!("learner_behind")), "{answer}");
    push(&trio, through, 1);
    trio.restart(learner);
    wait_or("it gets no vote although it is back", || {
        change(&trio, through, "POST", "/promote", &ids).0 == 200
    });
    trio.stop();
}
