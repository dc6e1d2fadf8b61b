//! Filtered groups over HTTP.

use std::fmt::Write;
use std::thread;

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers, pop};
use crate::client::Client;
use crate::cluster::trio::{Trio, eventually};

const G: &str = "consumerGroup=g";
const SOME: &str = "data.id in (2, 5, 6, 9)";
const NONE: [u64; 0] = [];

/// The query of a pop that creates group `g` with a filter, at the oldest message.
fn all_where(filter: &str) -> String {
    format!("{G}&subscriptionMode=all&where={}", encoded(filter))
}

fn encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut out, byte| {
        write!(out, "%{byte:02X}").unwrap();
        out
    })
}

impl Rig {
    fn try_pop(&mut self, target: &str, query: &str) -> (u16, Value) {
        self.client.send("GET", &format!("/api/v1/pop/queue/{target}?{query}"), "")
    }

    fn set_filter(&mut self, group: &str, body: &Value) -> (u16, Value) {
        let path = format!("/api/v1/consumer-groups/{group}/subscription");
        self.client.send("POST", &path, &body.to_string())
    }

    /// The pending and the leased messages of group `g`.
    fn matches_left(&mut self) -> [u64; 2] {
        let depth = self.client.get("/api/v1/resources/queues/q/depth?group=g");
        ["pending", "processing"].map(|name| depth[name].as_u64().unwrap())
    }

    /// Consumes everything for group `g`.
    fn drain_matches(&mut self) -> Vec<u64> {
        let batches = std::iter::repeat_with(|| self.pop("q", &format!("{G}&autoAck=true")));
        batches.take_while(|batch| !batch.is_empty()).flat_map(|batch| numbers(&batch)).collect()
    }

    /// Starts a long poll of group `g`, and returns once it waits.
    fn wait_for_match(&mut self, query: &str) -> thread::JoinHandle<Value> {
        let (mut client, path) =
            (self.another(), format!("/api/v1/pop/queue/q?{query}&wait=true&timeout=60000"));
        let waiter = thread::spawn(move || client.get(&path));
        eventually(|| self.node.metric("queen_parked_long_polls") == Some(1.0));
        waiter
    }
}

#[test]
fn the_first_pop_stores_the_filter_and_lag_counts_only_matches() {
    let mut rig = Rig::with_messages("q", 0..12);
    let batch = rig.pop("q", &format!("{}&batch=3", all_where(SOME)));
    let offsets: Vec<_> = batch.iter().map(|it| it["offset"].as_u64().unwrap()).collect();
    assert_eq!((numbers(&batch), offsets), (vec![2, 5, 6], vec![2, 5, 6]));
    assert_eq!(rig.matches_left(), [4, 3]);
    assert!(all_succeed(&rig.ack(Some("g"), &batch[..1], "completed")));
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.matches_left(), [3, 2]);
    assert_eq!(rig.ack(Some("g"), &batch[1..], "completed")[1]["leaseReleased"], true);
    assert_eq!(rig.drain_matches(), [9]);

    let list = json!([{"field": "data.id", "op": "in", "value": [2, 5, 6, 9]}]);
    for query in [G.to_owned(), all_where(&list.to_string()), format!("{G}&frames=true")] {
        let (status, empty) = rig.try_pop("q", &query);
        assert_eq!(
            (status, &empty["filtered"], &empty["messages"]),
            (200, &json!(true), &json!([]))
        );
    }
    let row = rig.client.get("/api/v1/consumer-groups")[0].take();
    let depth = rig.client.get("/api/v1/resources/queues/q/depth?group=g");
    let detail = rig.client.get("/api/v1/consumer-groups/g")["q"].take();
    for shown in [&row, &depth, &detail] {
        assert_eq!((&shown["filtered"], &shown["where"]), (&json!(true), &list));
    }
    assert_eq!(
        (&row["totalLag"], &detail["partitions"][0]["totalConsumed"]),
        (&json!(0), &json!(4))
    );
    let path = format!("/api/v1/messages/{}/p-3", batch[0]["partitionId"].as_str().unwrap());
    assert!(rig.client.get(&path).to_string().contains(r#""skipReason":"filtered""#));
    assert_eq!(rig.pop("q", "consumerGroup=plain&subscriptionMode=all").len(), 12);
}

#[test]
fn a_refused_filter_has_its_code_and_changes_nothing() {
    let limits = [("QUEEN_MAX_READERS_PER_QUEUE", "1"), ("QUEEN_WHERE_MAX_IN", "4")];
    let mut rig = Rig::with(&limits);
    rig.push("q", "p", 0..3);
    rig.pop("q", "consumerGroup=plain");
    rig.pop("q/partition/p", "consumerGroup=pinned&subscriptionMode=all");
    rig.pop("q", &all_where(SOME));
    let before = rig.client.get("/api/v1/consumer-groups").as_array().unwrap().len();
    for (queue, group, filter, code, names) in [
        ("q", "new", "data.kind like 'a'", "bad_where", "data.kind"),
        ("q", "new", r#"[["offset",">",1]]"#, "bad_where", "offset"),
        ("q", "new", "data.n in (1,2,3,4,5)", "bad_where", "data.n"),
        ("q", "new", "", "bad_where", "where"),
        ("q", "__QUEUE_MODE__", SOME, "bad_request", "consumerGroup"),
        ("q", "plain", SOME, "where_mismatch", "without a filter"),
        ("q", "pinned", SOME, "where_mismatch", "without a filter"),
        ("missing", "new", SOME, "queue_not_found", "queue"),
        ("q", "new", SOME, "too_many_readers", "1 filtered"),
    ] {
        let popped =
            rig.try_pop(queue, &format!("consumerGroup={group}&where={}", encoded(filter)));
        let set = rig.set_filter(group, &json!({"queue": queue, "where": filter}));
        for (status, error) in [popped, set] {
            assert_eq!((status, error["code"].as_str()), (400, Some(code)), "{filter}: {error}");
            assert!(error["error"].as_str().unwrap().contains(names), "{error}");
        }
    }
    assert_eq!(rig.try_pop("q", &all_where("data.id = 1")).1["code"], "where_mismatch");
    let by_labels = format!("/api/v1/pop?namespace=q&{}", all_where(SOME));
    assert_eq!(rig.client.send("GET", &by_labels, "").1["code"], "bad_where");
    assert_eq!(rig.client.get("/api/v1/consumer-groups").as_array().unwrap().len(), before);
    assert_eq!(rig.client.send("GET", "/api/v1/resources/queues/missing", "").0, 404);
}

#[test]
fn failures_count_for_each_match_of_a_batch() {
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 1, "retryDelay": 0}));
    rig.push("q", "p", 0..12);
    let batch = rig.pop("q", &all_where(SOME));
    let mut unmatched = batch[0].clone();
    unmatched["transactionId"] = json!("p-7");
    assert_eq!(rig.ack(Some("g"), &[unmatched], "completed")[0]["success"], false);
    rig.ack_each(Some("g"), &batch, &["completed", "failed", "failed", "failed"]);
    let again = rig.pop("q", &format!("{G}&wait=true"));
    assert_eq!((numbers(&again), &again[0]["deliveryAttempt"]), (vec![5, 6, 9], &json!(2)));
    rig.ack(Some("g"), &again, "failed");
    let mut dead = numbers(&rig.letters("q"));
    dead.sort_unstable();
    assert_eq!((dead, rig.matches_left()), (vec![5, 6, 9], [0, 0]));

    rig.set_filter("g", &json!({"queue": "q", "where": "data.id = 100"}));
    rig.client.post("/api/v1/dlq/replay?queue=q&failedGroupOnly=true", &json!({}));
    assert_eq!(rig.drain_matches(), [5, 6, 9], "a replay to the group ignores its filter");
}

#[test]
fn a_replay_for_all_groups_reaches_the_one_that_failed_it_after_its_filter_has_changed() {
    let mut rig = Rig::with_messages("q", 0..3);
    let batch = rig.pop("q", &all_where(SOME));
    rig.ack(Some("g"), &batch, "dlq");
    for group in ["g", "other"] {
        rig.set_filter(group, &json!({"queue": "q", "where": "data.id = 100"}));
    }
    rig.client.post("/api/v1/dlq/replay?queue=q&failedGroupOnly=false", &json!({}));
    assert_eq!(rig.drain_matches(), [2]);
    assert_eq!(numbers(&rig.pop("q", "consumerGroup=other")), NONE);
}

#[test]
fn a_waiting_pop_gets_nothing_under_another_filter_than_its_own() {
    let mut rig = Rig::with_messages("q", 0..1);
    let (mut client, path) =
        (rig.another(), format!("/api/v1/pop/queue/q?{}&wait=true&timeout=60000", all_where(SOME)));
    let waiter = thread::spawn(move || client.send("GET", &path, ""));
    eventually(|| rig.node.metric("queen_parked_long_polls") == Some(1.0));
    rig.set_filter("g", &json!({"queue": "q", "where": "data.id = 1"}));
    rig.push("q", "p", 1..2);
    assert_eq!(waiter.join().unwrap().1["code"], "where_mismatch");
    assert_eq!(rig.drain_matches(), [1]);
}

#[test]
fn a_waiting_pop_returns_only_for_a_match() {
    let mut rig = Rig::with_messages("q", 0..3);
    let query = format!("{G}&where={}", encoded(SOME));
    assert_eq!(numbers(&rig.pop("q", &query)), NONE, "a new group starts now");
    let waiter = rig.wait_for_match(&query);
    rig.push("q", "p", 3..5);
    rig.push("q", "other", 7..9);
    assert_eq!((rig.matches_left(), waiter.is_finished()), ([0, 0], false));
    rig.push("q", "p", 5..8);
    let batch = waiter.join().unwrap();
    assert_eq!(numbers(batch["messages"].as_array().unwrap()), [5, 6]);
    let counts = ["evaluated", "matched"]
        .map(|name| rig.node.metric(&format!("queen_filter_{name}_messages_total")));
    assert_eq!(counts, [Some(7.0), Some(2.0)]);

    let waiter = rig.wait_for_match(G);
    assert_eq!(rig.client.send("DELETE", "/api/v1/consumer-groups/g", "").0, 200);
    assert_eq!(waiter.join().unwrap()["messages"], json!([]));
    assert_eq!(rig.client.get("/api/v1/consumer-groups"), json!([]), "it is not created again");
}

#[test]
fn a_change_applies_to_later_pushes_and_to_what_a_seek_uncovers() {
    let mut rig = Rig::with_messages("q", 0..4);
    assert_eq!(rig.set_filter("g", &json!({"queue": "q", "where": SOME})).0, 200);
    rig.push("q", "p", 4..8);
    let (status, changed) =
        rig.set_filter("g", &json!({"queue": "q", "where": [["data.id", "<", 9]]}));
    let expected = json!({"success": true, "consumerGroup": "g", "queueName": "q", "where": "set"});
    assert_eq!((status, changed), (200, expected));
    rig.push("q", "p", 8..12);
    assert_eq!(rig.drain_matches(), [5, 6, 8]);
    assert_eq!(rig.try_pop("q", &all_where(SOME)).1["code"], "where_mismatch");

    let mut rig = rig.restarted(&[]);
    rig.client.post("/api/v1/consumer-groups/g/queues/q/seek", &json!({"timestamp": "earliest"}));
    assert_eq!(rig.drain_matches(), (0..9).collect::<Vec<_>>());
    rig.client.send("DELETE", "/api/v1/consumer-groups/g?deleteMetadata=false", "");
    assert_eq!(rig.drain_matches(), [4, 5, 6, 7, 8], "the subscription keeps its filter");
    rig.client.send("DELETE", "/api/v1/consumer-groups/g", "");
    assert_eq!(numbers(&rig.pop("q", &all_where("data.id > 9"))), [10, 11]);
}

#[test]
fn a_pop_waits_for_the_scan_of_history_and_of_a_large_push() {
    let mut rig = Rig::new();
    for first in (0..70_000).step_by(10_000) {
        rig.push("q", "p", first..first + 10_000);
    }
    let filter = "data.id in (69999, 70001, 79999)";
    // On a slow machine the scan can outlast the wait of one pop.
    let query = format!("{}&autoAck=true&wait=true&timeout=60000", all_where(filter));
    assert_eq!(numbers(&rig.pop("q", &query)), [69_999]);
    rig.push("q", "p", 70_000..80_000);
    assert_eq!(numbers(&rig.pop("q", G)), [70_001, 79_999]);
    eventually(|| rig.node.metric("queen_filter_scanning_groups") == Some(0.0));
    assert_eq!(rig.node.metric("queen_filter_evaluated_messages_total"), Some(80_000.0));
}

#[test]
fn an_encrypted_payload_is_filtered_and_never_skipped_without_its_key() {
    let key = "ab".repeat(32);
    let with_key = [("QUEEN_ENCRYPTION_KEY", &*key)];
    let mut rig = Rig::with(&with_key);
    rig.configure("q", &json!({"encryptionEnabled": true}));
    let item =
        |id: u64, kind| json!({"queue": "q", "payload": {"id": id}, "headers": {"type": kind}});
    rig.client.post("/api/v1/push", &json!({"items": [item(2, "a"), item(3, "b"), item(5, "b")]}));
    let filter = all_where(&format!("headers.type = 'b' and {SOME}"));
    let batch = rig.pop("q", &filter.replace(G, "consumerGroup=early"));
    assert_eq!((numbers(&batch), &batch[0]["headers"]), (vec![5], &json!({"type": "b"})));

    // The mark would keep the node from starting with another key.
    let mark = rig.node.data_dir().join("ENCRYPTION");
    std::fs::remove_file(&mark).unwrap();
    let mut rig = rig.restarted(&[("QUEEN_ENCRYPTION_KEY", &"cd".repeat(32))]);
    let (status, error) = rig.try_pop("q", &filter);
    assert!(status == 500 && error["error"].as_str().unwrap().contains("offset 1"), "{error}");
    std::fs::remove_file(&mark).unwrap();
    assert_eq!(rig.restarted(&with_key).drain_matches(), [5]);
}

#[test]
fn every_way_to_pop_obeys_the_filter() {
    let mut rig = Rig::with_queue("q", &json!({"namespace": "shop"}));
    rig.push("q", "p", 0..12);
    let first = rig.pop("q/partition/p", &format!("{}&batch=1", all_where(SOME)));
    let ack = json!({"consumerGroup": "g", "transactionId": "p-2", "partitionId": first[0]["partitionId"]});
    let next = rig.client.post(&format!("/api/v1/ack/pop/q?{G}&batch=1"), &ack)["next"].take();
    assert_eq!((&next["filtered"], &next["messages"][0]["offset"]), (&json!(true), &json!(5)));
    rig.ack(Some("g"), next["messages"].as_array().unwrap(), "completed");
    let labelled = rig.client.get(&format!("/api/v1/pop?namespace=shop&{G}&batch=1&autoAck=true"));
    assert_eq!(numbers(labelled["messages"].as_array().unwrap()), [6]);
    assert_eq!(numbers(&rig.pop("q", &format!("{G}&frames=true&autopilot=true"))), [9]);

    let newest = format!("{}&conflation=true", all_where(SOME).replace(G, "consumerGroup=c"));
    assert_eq!(numbers(&rig.pop("q", &newest)), [9]);
    rig.configure("q", &json!({"delayedProcessing": 1}));
    rig.push("q", "late", 4..9);
    let later = format!("{newest}&wait=true&timeout=60000");
    assert_eq!(numbers(&rig.pop("q", &later)), [6]);
}

#[test]
fn limits_demand_and_totals_count_only_matches() {
    let mut rig = Rig::with_messages("q", 0..12);
    rig.push("q", "no-match", 20..25);
    rig.push("q", "excluded", 0..3);
    let limits = r#"{"ratePerSecond":0.00001,"burst":3}"#;
    assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", limits).0, 200);
    let filter = all_where(&format!("partition != 'excluded' and {SOME}"));
    assert_eq!(numbers(&rig.pop("q", &format!("{filter}&partitions=9&autoAck=true"))), [2, 5, 6]);
    assert_eq!((numbers(&rig.pop("q", G)), rig.matches_left()), (Vec::new(), [1, 0]));
    let demand = rig.client.get("/api/v1/resources/queues/q/demand?consumerGroup=g");
    assert_eq!(demand["deliverablePartitions"], 1);
    let totals = rig.client.get("/api/v1/resources/queues/q")["totals"].take();
    assert_eq!((&totals["pending"], &totals["unread"]), (&json!(1), &json!(3)));
}

#[test]
fn a_new_leader_has_the_filter_and_the_lease() {
    let mut trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    trio.ask_until_taken(follower, "POST", "/api/v1/configure", r#"{"queue":"q"}"#);
    let change = json!({"queue": "q", "where": SOME}).to_string();
    trio.ask_until_taken(follower, "POST", "/api/v1/consumer-groups/g/subscription", &change);
    let items: Vec<_> = (0..12).map(|id| json!({"queue": "q", "payload": {"id": id}})).collect();
    let mut client = Client::new(&trio.http(follower));
    client.post("/api/v1/push", &json!({"items": items}));
    assert_eq!(client.get("/api/v1/resources/queues/q/depth?group=g")["pending"], 4);
    let held = pop(&mut client, "q", &format!("{}&batch=2&leaseSeconds=3600", all_where(SOME)));
    assert_eq!(numbers(&held), [2, 5]);
    trio.kill(leader);
    let mut client = Client::new(&trio.http(trio.leader()));
    eventually(|| client.send("POST", "/api/v1/configure", r#"{"queue":"other"}"#).0 == 200);
    assert_eq!(numbers(&pop(&mut client, "q", G)), NONE);
    let ack = json!({"transactionId": held[1]["transactionId"], "partitionId": held[1]["partitionId"], "consumerGroup": "g"});
    client.post("/api/v1/ack", &ack);
    assert_eq!(numbers(&pop(&mut client, "q", G)), [6, 9]);
}
