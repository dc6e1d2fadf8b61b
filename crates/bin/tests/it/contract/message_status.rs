//! The status of a message for each group, in its detail and in the list; and the depth of groups.

use serde_json::{Value, json};

use super::Rig;
use super::replay::{pop, redrive, settle};
use crate::client::rows;

/// The status of a message of [`Rig::push`] for one group, with the reason if it is skipped.
fn status(rig: &mut Rig, number: u32, group: &str) -> String {
    let detail = rig.client.get(&format!("/api/v1/messages/1/p-{number}"));
    let row = rows(&detail["consumerGroups"]).find(|row| row["name"] == group).unwrap();
    assert_eq!(row["consumed"], row["status"] == "completed", "{detail}");
    let words = [&row["status"], &row["skipReason"]].into_iter().filter_map(Value::as_str);
    words.collect::<Vec<_>>().join(" ")
}

/// The status of every offset. Each filter must list exactly the messages that have its status.
fn listed(rig: &mut Rig) -> Vec<String> {
    let all = rig.client.get("/api/v1/messages?queue=q")["messages"].take();
    for status in [
        "pending",
        "processing",
        "completed",
        "dead_letter",
        "replayed",
        "purged",
        "dropped",
        "skipped",
        "unknown",
    ] {
        let found = rig.client.get(&format!("/api/v1/messages?queue=q&status={status}"));
        let expected = rows(&all).filter(|row| row["status"] == status);
        assert!(rows(&found["messages"]).eq(expected), "{status}: {found}");
    }
    rows(&all).rev().map(|row| row["status"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_replayed_message_shows_each_group_its_own_delivery() {
    let mut rig = Rig::with_messages("q", 0..1);
    settle(&mut rig, "g", "dlq");
    settle(&mut rig, "done", "completed");
    assert_eq!(["g", "done"].map(|group| status(&mut rig, 0, group)), ["dead_letter", "completed"]);
    redrive(&mut rig, "failedGroupOnly=true");
    let mut rig = rig.restarted(&[]);
    assert_eq!(["g", "done"].map(|group| status(&mut rig, 0, group)), ["pending", "completed"]);
    assert_eq!(rig.client.get("/api/v1/messages/1/p-0")["status"], "pending");
    assert_eq!(listed(&mut rig), ["replayed", "pending"]);
    let copy = pop(&mut rig, "g");
    assert_eq!(listed(&mut rig), ["replayed", "processing"]);
    rig.ack(Some("g"), &copy, "completed");
    assert_eq!(listed(&mut rig), ["replayed", "completed"]);
    let newest = rig.client.get("/api/v1/messages?queue=q")["messages"][0].take();
    assert_eq!(newest["busStatus"], json!({"consumedBy": 1, "totalGroups": 2}));
}

#[test]
fn a_group_skips_what_precedes_its_start_with_or_without_a_cursor() {
    let mut rig = Rig::with_messages("q", 0..2);
    assert!(rig.pop("q", "consumerGroup=late").is_empty());
    assert_eq!(status(&mut rig, 1, "late"), "skipped before_start");
    assert_eq!(listed(&mut rig), ["skipped"; 2]);
    rig.client.get("/api/v1/pop/queue/q/partition/p?consumerGroup=named&subscriptionMode=new");
    rig.push("q", "p", 2..3);
    assert_eq!(rig.pop("q", "consumerGroup=late&autoAck=true").len(), 1);
    rig.client.get("/api/v1/pop/queue/q/partition/p?consumerGroup=named&autoAck=true");
    let mut rig = rig.restarted(&[]);
    for group in ["late", "named"] {
        assert_eq!(
            [1, 2].map(|n| status(&mut rig, n, group)),
            ["skipped before_start", "completed"],
            "{group}"
        );
    }
    assert_eq!(listed(&mut rig), ["skipped", "skipped", "completed"]);
}

#[test]
fn a_seek_skips_messages_until_the_group_is_moved_back() {
    let mut rig = Rig::with_messages("q", 0..3);
    rig.pop("q", "consumerGroup=g&subscriptionMode=all&batch=1&autoAck=true");
    let seek = "/api/v1/consumer-groups/g/queues/q/seek";
    rig.client.post(seek, &json!({"toEnd": true}));
    assert_eq!([0, 2].map(|n| status(&mut rig, n, "g")), ["completed", "skipped seek"]);
    assert_eq!(listed(&mut rig), ["completed", "skipped", "skipped"]);
    rig.client.post(seek, &json!({"timestamp": "2020-01-01T00:00:00Z"}));
    let first = rig.pop("q", "consumerGroup=g&batch=1");
    assert_eq!(listed(&mut rig), ["processing", "pending", "pending"]);
    rig.ack(Some("g"), &first, "completed");
    settle(&mut rig, "g", "completed");
    assert_eq!(listed(&mut rig.restarted(&[])), ["completed"; 3]);
}

fn commit(rig: &mut Rig, offset: u32) {
    let position = json!({"queue": "q", "partition": "p", "consumerGroup": "g", "offset": offset});
    rig.client.post("/api/v1/transaction", &json!({"positions": [position]}));
}

#[test]
fn a_committed_position_completes_the_messages_since_the_last_one() {
    let mut rig = Rig::with_messages("q", 0..3);
    commit(&mut rig, 1);
    commit(&mut rig, 2);
    assert_eq!(listed(&mut rig), ["unknown", "completed", "pending"]);
}

#[test]
fn a_position_completes_no_message_that_was_not_stored_yet() {
    let mut rig = Rig::with_messages("q", 0..1);
    settle(&mut rig, "g", "completed");
    let push = json!({"type": "push", "items": [{"queue": "q", "partition": "p", "payload": 1}]});
    let position = json!({"queue": "q", "partition": "p", "consumerGroup": "g", "offset": 2});
    rig.client.post("/api/v1/transaction", &json!({"operations": [push], "positions": [position]}));
    rig.push("q", "p", 2..3);
    assert_eq!(listed(&mut rig), ["completed", "unknown", "pending"]);
}

#[test]
fn conflation_skips_all_but_the_delivered_message() {
    let mut rig = Rig::with_messages("q", 0..2);
    let newest = "consumerGroup=g&subscriptionMode=all&conflation=true";
    let leased = rig.pop("q", newest);
    rig.ack(Some("g"), &leased, "completed");
    rig.push("q", "p", 2..4);
    let leased = rig.pop("q", newest);
    assert_eq!(listed(&mut rig)[2..], ["pending", "processing"]);
    rig.ack(Some("g"), &leased, "completed");
    assert_eq!(status(&mut rig, 2, "g"), "skipped conflated");
    assert_eq!(listed(&mut rig), ["skipped", "completed", "skipped", "completed"]);
}

#[test]
fn dropped_and_purged_messages_are_not_completed() {
    let options = json!({"retryLimit": 0, "deadLetterQueue": false, "dlqAfterMaxRetries": false});
    let mut rig = Rig::with_queue("q", &options);
    rig.push("q", "p", 0..4);
    let messages = pop(&mut rig, "g");
    rig.ack_each(Some("g"), &messages, &["failed", "completed", "dlq", "failed"]);
    assert_eq!(listed(&mut rig), ["dropped", "completed", "dead_letter", "dropped"]);
    rig.client.send("DELETE", "/api/v1/dlq?queue=q", "");
    let mut rig = rig.restarted(&[]);
    assert_eq!([0, 2].map(|n| status(&mut rig, n, "g")), ["dropped", "purged"]);
    assert_eq!(listed(&mut rig), ["dropped", "completed", "purged", "dropped"]);
}

fn depth(rig: &mut Rig, query: &str) -> [u64; 3] {
    let depth = rig.client.get(&format!("/api/v1/resources/queues/q/depth?{query}"));
    ["pending", "processing", "ready"].map(|name| depth[name].as_u64().unwrap())
}

#[test]
fn the_leases_of_a_busy_group_do_not_reduce_the_backlog_of_an_idle_one() {
    let mut rig = Rig::with_queue("q", &json!({}));
    assert!(pop(&mut rig, "idle").is_empty());
    rig.push("q", "p", 0..50);
    rig.pop("q", "consumerGroup=busy&subscriptionMode=all&batch=20");
    assert_eq!(depth(&mut rig, ""), [50, 0, 50]);
    assert_eq!(depth(&mut rig, "group=idle"), [50, 0, 50]);
    assert_eq!(depth(&mut rig, "group=busy"), [50, 20, 30]);
    assert_eq!(rig.client.get("/api/v1/resources/queues")["queues"][0]["messages"]["pending"], 50);
    let busiest = rig.client.get("/api/v1/resources/partitions")["partitions"][0].take();
    assert_eq!([&busiest["pending"], &busiest["processing"]], [50, 20]);
}

#[test]
fn a_group_that_pops_by_name_has_no_backlog_in_other_partitions() {
    let mut rig = Rig::with_messages("q", 0..2);
    rig.push("q", "other", 0..50);
    rig.client.get(
        "/api/v1/pop/queue/q/partition/p?consumerGroup=g&subscriptionMode=all&batch=1&autoAck=true",
    );
    assert_eq!(depth(&mut rig, "group=g"), [1, 0, 1]);
    assert_eq!(depth(&mut rig, "group=nobody"), [52, 0, 52]);
}
