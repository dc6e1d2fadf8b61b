//! Replays: what a copy carries, and how many copies each group gets.

use serde_json::{Value, json};

use super::{Rig, all_succeed};
use crate::client::rows;
use crate::cluster::trio::{Trio, wait_or};

const GROUPS: [&str; 3] = ["a", "b", "c"];

pub(super) fn pop(rig: &mut Rig, group: &str) -> Vec<Value> {
    rig.pop("q", &format!("consumerGroup={group}&subscriptionMode=all&batch=2000"))
}

/// Acks everything that a group has pending with one status, and returns the transaction IDs.
pub(super) fn settle(rig: &mut Rig, group: &str, status: &str) -> Vec<String> {
    let mut ids = Vec::new();
    loop {
        let messages = pop(rig, group);
        if messages.is_empty() {
            return ids;
        }
        assert!(all_succeed(&rig.ack(Some(group), &messages, status)));
        ids.extend(messages.iter().map(|it| it["transactionId"].as_str().unwrap().to_owned()));
    }
}

pub(super) fn redrive(rig: &mut Rig, query: &str) -> Value {
    rig.client.post(&format!("/api/v1/dlq/replay?queue=q&{query}"), &json!({}))
}

fn replay(rig: &mut Rig, letter: &Value, body: &Value) -> Value {
    rig.client.post(&format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap()), body)
}

/// A queue in which three groups have dead-lettered every message, and the group `done` has completed them.
fn failed_by_three(options: &Value, count: u32) -> Rig {
    let mut rig = Rig::with_queue("q", options);
    rig.push("q", "p", 0..count);
    for group in GROUPS {
        settle(&mut rig, group, "dlq");
    }
    settle(&mut rig, "done", "completed");
    rig
}

/// Completes what the three groups and `done` have pending, and counts it.
fn received(rig: &mut Rig) -> [usize; 4] {
    ["a", "b", "c", "done"].map(|group| settle(rig, group, "completed").len())
}

#[test]
fn a_copy_has_the_original_id_and_a_producers_duplicate_is_still_refused() {
    let mut rig = Rig::with_messages("q", 0..1);
    for round in 1..=2 {
        assert_eq!(settle(&mut rig, "g", "dlq"), ["p-0"]);
        let letter = rig.letters("q").remove(0);
        let copy = replay(&mut rig, &letter, &json!({}))["replayedAs"].take();
        assert_eq!((&copy["transaction_id"], &copy["offset"]), (&json!("p-0"), &json!(round)));
        let again = format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap());
        assert_eq!(rig.client.send("POST", &again, "").0, 404);
        assert_eq!(rig.push("q", "p", 0..1)[0]["status"], "duplicate");
        rig = rig.restarted(&[]);
    }
    assert_eq!(settle(&mut rig, "g", "completed"), ["p-0"]);
}

#[test]
fn a_replay_elsewhere_is_stored_beside_a_message_with_the_same_id() {
    let mut rig = Rig::with_messages("q", 0..1);
    rig.push("other", "p", 0..2);
    settle(&mut rig, "g", "dlq");
    let letter = rig.letters("q").remove(0);
    assert_eq!(replay(&mut rig, &letter, &json!({"queue": "other"}))["result"], "moved");
    let messages = rig.pop("other", "batch=10");
    rig.ack_each(None, &messages, &["completed", "completed"]);
    let copy = rig.pop("other", "batch=10");
    assert_eq!(copy[0]["transactionId"], messages[0]["transactionId"]);
    // A restarted node no longer has the batch in memory.
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.ack_each(None, &copy, &["dlq"])[0]["dlq"], true);
    assert_eq!(rig.letters("other")[0]["offset"], 2);
}

#[test]
fn a_group_that_is_behind_gets_the_original_and_the_copy_in_separate_batches() {
    let mut rig = Rig::with_messages("q", 0..1);
    assert_eq!(rig.pop("q", "consumerGroup=slow&subscriptionMode=all&autoAck=true").len(), 1);
    rig.push("q", "p", 1..3);
    let messages = pop(&mut rig, "g");
    rig.ack_each(Some("g"), &messages, &["completed", "dlq", "completed"]);
    redrive(&mut rig, "");
    let first = pop(&mut rig, "slow");
    assert_eq!(super::numbers(&first), [1, 2]);
    // A resent ack must not complete the copy.
    for _ in 0..2 {
        assert!(all_succeed(&rig.ack(Some("slow"), &first, "completed")));
    }
    assert_eq!(settle(&mut rig, "slow", "completed"), ["p-1"]);
}

#[test]
fn a_redrive_gives_each_group_one_copy_also_across_its_steps() {
    let mut rig = failed_by_three(&json!({}), 400);
    // The limit of a request, and that of one entry, both fall between the dead letters of one message.
    assert_eq!(redrive(&mut rig, "max=2")["replayed"], 2);
    let mut rig = rig.restarted(&[]);
    assert_eq!(redrive(&mut rig, "")["replayed"], 1198);
    assert_eq!(rig.letters("q"), [Value::Null; 0]);
    assert_eq!(received(&mut rig), [400; 4]);
}

#[test]
fn single_replays_share_one_copy_also_when_they_race() {
    let mut rig = failed_by_three(&json!({}), 20);
    let letters = rig.letters("q");
    std::thread::scope(|scope| {
        for group in GROUPS {
            let (mut client, letters) = (rig.another(), &letters);
            scope.spawn(move || {
                for letter in letters.iter().filter(|letter| letter["consumerGroup"] == group) {
                    let path = format!("/api/v1/dlq/{}/replay", letter["id"].as_str().unwrap());
                    assert_eq!(client.post(&path, &json!({}))["dlqRowRemoved"], true);
                }
            });
        }
    });
    assert_eq!(received(&mut rig), [20; 4]);
}

#[test]
fn a_group_that_missed_the_shared_copy_gets_its_own() {
    let mut rig = failed_by_three(&json!({}), 1);
    redrive(&mut rig, "consumerGroup=a");
    rig.client.post("/api/v1/consumer-groups/b/queues/q/seek", &json!({"toEnd": true}));
    assert_eq!(received(&mut rig), [1, 0, 1, 1]);
    assert_eq!(redrive(&mut rig, "")["replayed"], 2);
    assert_eq!(received(&mut rig), [0, 1, 0, 0]);
}

#[test]
fn a_group_that_fails_the_original_after_the_replay_shares_its_copy() {
    let mut rig = Rig::with_messages("q", 0..1);
    let late = pop(&mut rig, "b");
    settle(&mut rig, "a", "dlq");
    redrive(&mut rig, "");
    rig.ack(Some("b"), &late, "dlq");
    assert_eq!(redrive(&mut rig, "")["replayed"], 1);
    assert_eq!(["a", "b"].map(|group| settle(&mut rig, group, "completed").len()), [1, 1]);
}

#[test]
fn the_recommended_preset_replays_to_the_failed_group_unless_told_otherwise() {
    let mut rig = failed_by_three(&json!({"preset": "recommended"}), 1);
    let url = rig.node.url();
    let cli = |line: &str| {
        let ran = crate::commands::run(&url, &line.split(' ').collect::<Vec<_>>(), b"");
        assert_eq!(ran.code, Some(0), "{ran:?}");
    };
    let letters = rig.letters("q");
    cli(&format!("dlq replay {}", letters[0]["id"].as_str().unwrap()));
    assert_eq!(received(&mut rig), [0, 0, 1, 0]);
    cli("dlq redrive q --group b --yes");
    assert_eq!(received(&mut rig), [0, 1, 0, 0]);
    cli("dlq redrive q --all-groups --yes");
    assert_eq!(settle(&mut rig, "a", "dlq").len(), 1);
    assert_eq!(received(&mut rig), [0, 1, 1, 1]);
    let letter = rig.letters("q").remove(0);
    assert_eq!(replay(&mut rig, &letter, &json!({"partition": "other"}))["result"], "moved");
    assert_eq!(received(&mut rig), [1; 4]);
}

#[test]
fn long_errors_do_not_fill_the_memory() {
    const LIMIT: [(&str, &str); 1] = [("QUEEN_MEMORY_LIMIT_BYTES", "100663296")];
    let (mut rig, error) = (Rig::with(&LIMIT), "e".repeat(8000));
    for first in (0..15_000).step_by(100) {
        rig.push("q", "p", first..first + 100);
        let mut acks = pop(&mut rig, "g");
        for ack in &mut acks {
            *ack = json!({"transactionId": ack["transactionId"], "partitionId": ack["partitionId"], "status": "dlq"});
        }
        // The other items of the batch get the same error.
        acks[0]["error"] = json!(error);
        rig.client.post("/api/v1/ack", &json!({"consumerGroup": "g", "acknowledgments": acks}));
    }
    let mut rig = rig.restarted(&LIMIT);
    rig.push("q", "other", 0..1);
    let page = rig.client.get("/api/v1/dlq?queue=q&limit=1");
    assert_eq!(
        (&page["total"], &page["messages"][0]["errorMessage"]),
        (&json!(15_000), &json!(error))
    );
    assert_eq!(rig.client.get("/api/v1/messages/1/p-0")["errorMessage"], error);
    let signatures = rig.client.get("/api/v1/analytics/dlq-signatures?queue=q&limit=50");
    assert_eq!(signatures["signatures"][0]["n"], 50, "{signatures}");
    assert_ne!(signatures["signatures"][0]["text"], "");
}

#[test]
fn a_new_leader_knows_the_shared_copy_and_the_metadata() {
    const TRACE: &str = "01a16d65-4e4f-7001-bf27-b56a9334d445";
    let mut trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    // A keyed transaction is refused until the cluster version is high enough for all of this.
    let push = json!({"idempotencyKey": "k", "operations": [
        {"type": "push", "items": [{"queue": "q", "payload": 1, "transactionId": "t", "traceId": TRACE}]}]});
    wait_or("the push is refused", || {
        trio.call(follower, "POST", "/api/v1/transaction", &push.to_string()).0 == 200
    });
    let pop = |trio: &Trio, group: &str| {
        let path = format!("/api/v1/pop/queue/q?consumerGroup={group}&subscriptionMode=all");
        trio.json(follower, "GET", &path, "")["messages"].take()
    };
    for group in GROUPS {
        let mut ack = pop(&trio, group)[0].take();
        ack["status"] = json!("dlq");
        trio.json(follower, "POST", "/api/v1/ack", &ack.to_string());
    }
    trio.json(follower, "POST", "/api/v1/dlq/replay?queue=q&max=1", "");
    trio.wait_until_equal();
    trio.cluster.check_digests().unwrap();
    trio.kill(leader);
    assert_eq!(trio.json(follower, "POST", "/api/v1/dlq/replay?queue=q", "")["remaining"], 0);
    for group in GROUPS {
        let copies = pop(&trio, group);
        let shown: Vec<_> =
            rows(&copies).map(|it| json!([it["transactionId"], it["traceId"]])).collect();
        assert_eq!(shown, [json!(["t", TRACE])]);
    }
}
