//! Failed messages over HTTP: their counts, their last error, holds, pauses and the recommended preset.

use std::thread;

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers, pop};
use crate::cluster::trio::eventually;

const G: &str = "consumerGroup=g&subscriptionMode=all";

impl Rig {
    /// Status and body of a POST that may be refused.
    fn try_post(&mut self, path: &str, body: &Value) -> (u16, Value) {
        self.client.send("POST", &format!("/api/v1/{path}"), &body.to_string())
    }

    fn unblock(&mut self, action: &str) -> (u16, Value) {
        self.try_post(
            "unblock",
            &json!({"queue": "q", "consumerGroup": "g", "partition": "p", "action": action}),
        )
    }

    /// The lag of group `g` in partition `p`.
    fn why(&mut self) -> Value {
        self.client.get("/api/v1/resources/partition-lag?queue=q&consumerGroup=g&partition=p")["partitions"][0].take()
    }

    /// Pops one message as group `g`, and fails it.
    fn fail_next(&mut self) -> u64 {
        let popped = self.pop("q", &format!("{G}&batch=1"));
        assert!(all_succeed(&self.ack(Some("g"), &popped, "failed")));
        numbers(&popped)[0]
    }

    fn retry_counts(&mut self) -> Vec<(String, u64)> {
        let count = |letter: &Value| {
            (
                letter["transactionId"].as_str().unwrap().to_owned(),
                letter["retryCount"].as_u64().unwrap(),
            )
        };
        let mut counts: Vec<_> = self.letters("q").iter().map(count).collect();
        counts.sort();
        counts
    }
}

#[test]
fn a_batch_in_which_each_message_fails_once_has_no_dead_letters() {
    for acks_one_by_one in [false, true] {
        let mut rig = Rig::with_messages("q", 0..10);
        for failing in 0..=10 {
            let popped = rig.pop("q", "batch=10");
            assert_eq!(popped[0]["deliveryAttempt"], if failing == 0 { 1 } else { 2 });
            let statuses = numbers(&popped).into_iter().take_while(|number| *number <= failing);
            let statuses: Vec<_> = statuses
                .map(|number| if number == failing { "failed" } else { "completed" })
                .collect();
            let size = if acks_one_by_one { 1 } else { statuses.len() };
            for (messages, statuses) in popped.chunks(size).zip(statuses.chunks(size)) {
                assert!(all_succeed(&rig.ack_each(None, messages, statuses)));
            }
        }
        assert_eq!((rig.letters("q"), rig.pop("q", "")), (vec![], vec![]));
    }
}

#[test]
fn messages_that_fail_together_keep_their_own_counts_across_a_restart() {
    let mut rig = Rig::with_messages("q", 0..2);
    for round in 0..4 {
        if round == 2 {
            rig.push("q", "p", 2..3);
            rig = rig.restarted(&[]);
        }
        let popped = rig.pop("q", "");
        rig.ack(None, &popped, "failed");
    }
    assert_eq!(rig.retry_counts(), [("p-0".to_owned(), 3), ("p-1".to_owned(), 3)]);
    for attempt in [3, 4] {
        let popped = rig.pop("q", "");
        assert_eq!((numbers(&popped), &popped[0]["deliveryAttempt"]), (vec![2], &json!(attempt)));
        rig.ack(None, &popped, "failed");
    }
    assert_eq!(rig.retry_counts()[2], ("p-2".to_owned(), 3));
}

#[test]
fn lag_shows_the_last_error_and_the_holder_and_a_wait_can_be_cut_short() {
    let mut rig = Rig::with_queue("q", &json!({"retryDelay": 600_000}));
    rig.push("q", "p", 0..2);
    assert_eq!(rig.unblock("dlq").0, 404);
    rig.fail_next();
    let mut rig = rig.restarted(&[]);
    let why = rig.why();
    assert_eq!((&why["reason"], &why["offset"]), (&json!("backoff"), &json!(0)));
    assert_eq!(
        (&why["lastError"]["error"], &why["lastError"]["attempt"]),
        (&json!("boom"), &json!(1))
    );

    assert_eq!(rig.unblock("retry").1["offset"], 0);
    let named = queen_testkit::http::Client::new(
        rig.node.address().parse().unwrap(),
        std::time::Duration::from_mins(1),
    );
    let popped = named
        .with_headers("x-queen-consumer: worker-7\r\n")
        .get(&format!("/api/v1/pop/queue/q?{G}&batch=1"));
    let popped = popped.unwrap().json()["messages"].as_array().unwrap().clone();
    let mut rig = rig.restarted(&[]);
    let why = rig.why();
    assert!(why["leaseHolder"].as_str().unwrap().starts_with("worker-7 at 127."), "{why}");
    assert_eq!(rig.unblock("retry").1["code"], "leased");
    let detail = |rig: &mut Rig, id: &str| {
        let partition = popped[0]["partitionId"].as_str().unwrap();
        rig.client.get(&format!("/api/v1/messages/{partition}/{id}"))["consumerGroups"][0].take()
    };
    let (blocking, behind) = (detail(&mut rig, "p-0"), detail(&mut rig, "p-1"));
    for field in ["lastError", "leaseHolder"] {
        assert_eq!((&blocking[field], &behind[field]), (&why[field], &Value::Null));
    }

    rig.ack(Some("g"), &popped, "completed");
    assert_eq!(
        (rig.why()["lastError"].take(), rig.why()["leaseHolder"].take()),
        (Value::Null, Value::Null)
    );
    assert_eq!(rig.unblock("dlq").1["code"], "not_blocked");
    assert_eq!(numbers(&rig.pop("q", G)), [1]);
}

#[test]
fn the_errors_of_many_partitions_take_bounded_memory() {
    let mut rig = Rig::with_queue("q", &json!({"retryDelay": 600_000}));
    let items: Vec<_> = (0..5000)
        .map(|n| json!({"queue": "q", "partition": n.to_string(), "payload": n}))
        .collect();
    rig.client.post("/api/v1/push", &json!({ "items": items }));
    loop {
        let mut popped = rig.pop("q", "partitions=64");
        if popped.is_empty() {
            break;
        }
        for message in &mut popped {
            *message = json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"],
                "status": "failed", "error": "é".repeat(600) + "!"});
        }
        rig.client.post("/api/v1/ack/batch", &json!({ "acknowledgments": popped }));
    }
    let length = |rig: &mut Rig, partition| {
        let lag = rig
            .client
            .get(&format!("/api/v1/resources/partition-lag?queue=q&partition={partition}"));
        lag["partitions"][0]["lastError"]["error"]
            .as_str()
            .unwrap()
            .strip_suffix("é!")
            .unwrap()
            .len()
    };
    assert_eq!((length(&mut rig, 0), length(&mut rig, 4999)), (1019, 75));
}

#[test]
fn a_held_partition_stops_until_it_is_unblocked() {
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 1, "onRetriesExhausted": "hold"}));
    rig.push("q", "p", 0..2);
    assert_eq!([rig.fail_next(), rig.fail_next()], [0, 0]);
    assert!(
        rig.node
            .ask("GET", "/metrics/prometheus", "")
            .contains(r#"queen_held_partitions{queue="q",group="g"} 1"#)
    );
    let mut rig = rig.restarted(&[]);
    rig.push("q", "other", 5..6);
    assert_eq!(numbers(&rig.pop("q", &format!("{G}&partitions=4"))), [5]);
    let others = rig.pop("q", "consumerGroup=h&subscriptionMode=all&partitions=4");
    assert_eq!((others.len(), rig.letters("q").len()), (3, 0));
    let behind = json!({"transactionId": "p-1", "partitionId": others[0]["partitionId"], "consumerGroup": "g"});
    assert!(
        !all_succeed(rig.try_post("ack", &behind).1.as_array().unwrap()),
        "an ack must not overtake"
    );
    let held = rig.client.get("/api/v1/resources/held-partitions");
    assert_eq!(
        (&held["total"], &held["partitions"][0]["lastError"]["attempt"]),
        (&json!(1), &json!(2))
    );
    assert_eq!(rig.why()["reason"], "held");

    assert_eq!(rig.unblock("retry").0, 200);
    assert_eq!(rig.fail_next(), 0);
    assert_eq!(rig.why()["reason"], "held");
    let stale =
        json!({"queue": "q", "consumerGroup": "g", "partition": "p", "action": "dlq", "offset": 1});
    assert_eq!(rig.try_post("unblock", &stale).1["code"], "offset_changed");
    let mut waiting = rig.another();
    let next = thread::spawn(move || {
        pop(&mut waiting, "q/partition/p", &format!("{G}&wait=true&timeout=60000"))
    });
    assert_eq!(rig.unblock("dlq").0, 200);
    assert_eq!(numbers(&next.join().unwrap()), [1]);
    assert_eq!(rig.letters("q")[0]["errorMessage"], "boom");
    assert_eq!(rig.unblock("dlq").1["code"], "not_blocked");
    assert_eq!(rig.client.get("/api/v1/resources/held-partitions")["total"], 0);
    let log = rig.node.stop();
    assert!(log.contains("partition is held") && log.contains("/api/v1/unblock"), "{log}");
}

#[test]
fn a_delivery_limit_holds_too_and_a_seek_ends_the_hold() {
    let mut rig = Rig::with_queue(
        "q",
        &json!({"maxDeliveries": 1, "leaseTime": 1, "onRetriesExhausted": "hold"}),
    );
    rig.push("q", "p", 0..1);
    assert_eq!(numbers(&rig.pop("q", G)), [0]);
    eventually(|| rig.why()["reason"] == "held");
    assert!(rig.why()["lastError"]["error"].as_str().unwrap().starts_with("maxDeliveries reached"));
    assert_eq!(rig.unblock("retry").0, 200);
    assert_eq!(numbers(&rig.pop("q", G)), [0]);
    eventually(|| rig.why()["reason"] == "held");
    rig.try_post("consumer-groups/g/queues/q/seek", &json!({"toEnd": true}));
    rig.push("q", "p", 1..2);
    assert_eq!((numbers(&rig.pop("q", G)), rig.letters("q")), (vec![1], vec![]));
}

#[test]
fn an_unblocked_dead_letter_counts_the_same_retries_as_an_automatic_one() {
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 2}));
    rig.push("q", "p", 0..4);
    assert_eq!([(); 3].map(|()| rig.fail_next()), [0; 3]);
    rig.configure("q", &json!({"onRetriesExhausted": "hold"}));
    assert_eq!([(); 3].map(|()| rig.fail_next()), [1; 3]);
    assert_eq!(rig.unblock("dlq").0, 200);
    // The third message is never retried, and the fourth is taken during its first retry.
    assert_eq!(rig.fail_next(), 2);
    assert_eq!(rig.unblock("dlq").0, 200);
    assert_eq!((rig.fail_next(), numbers(&rig.pop("q", G))), (3, vec![3]));
    assert_eq!(rig.unblock("dlq").0, 200);
    let counts: Vec<_> = rig.retry_counts().into_iter().map(|(_, count)| count).collect();
    assert_eq!(counts, [2, 2, 0, 1]);
}

#[test]
fn dead_lettering_a_leased_message_starts_no_second_job() {
    let mut rig = Rig::with_messages("q", 0..2);
    let popped = rig.pop("q", &format!("{G}&batch=1&leaseSeconds=600"));
    assert_eq!(rig.unblock("dlq").1["code"], "not_blocked");
    let named =
        json!({"queue": "q", "consumerGroup": "g", "partition": "p", "action": "dlq", "offset": 0});
    assert_eq!(rig.try_post("unblock", &named).0, 200);
    assert!(!all_succeed(&rig.ack(Some("g"), &popped, "completed")));
    assert_eq!((rig.pop("q", G).len(), rig.letters("q").len()), (0, 1));
    assert_eq!(rig.unblock("dlq").1["code"], "not_blocked");
    assert_eq!(rig.unblock("retry").0, 200);
    assert_eq!(numbers(&rig.pop("q", G)), [1]);
}

#[test]
fn a_pause_stops_its_scope_only_and_survives_a_restart() {
    let mut rig = Rig::with_messages("q", 0..2);
    rig.push("q", "other", 5..6);
    let open = rig.pop("q/partition/p", &format!("{G}&batch=1"));
    let (partition, group) =
        (json!({"queue": "q", "partition": "p"}), json!({"queue": "q", "consumerGroup": "g"}));
    for scope in [&partition, &group] {
        assert_eq!(rig.try_post("pause", scope).1["changed"], true);
    }
    assert!(all_succeed(&rig.ack(Some("g"), &open, "completed")));
    rig.push("q", "p", 2..3);
    let mut rig = rig.restarted(&[]);
    assert!(rig.pop("q", G).is_empty() && rig.pop("q/partition/other", G).is_empty());
    assert_eq!(numbers(&rig.pop("q", "partitions=4")), [5]);
    assert_eq!(rig.why()["reason"], "paused");
    assert!(
        rig.node.ask("GET", "/metrics/prometheus", "").contains(r#"queen_pauses{queue="q"} 2"#)
    );

    for (scope, path, expected) in
        [(&group, "q", vec![5]), (&partition, "q/partition/p", vec![1, 2])]
    {
        let mut waiting = rig.another();
        let next = thread::spawn(move || {
            pop(&mut waiting, path, &format!("{G}&wait=true&timeout=60000&partitions=4"))
        });
        eventually(|| {
            rig.node.ask("GET", "/metrics/prometheus", "").contains("queen_parked_long_polls 1")
        });
        assert_eq!(rig.try_post("resume", scope).1["paused"], false);
        assert_eq!(numbers(&next.join().unwrap()), expected);
    }
    assert_eq!(rig.client.get("/api/v1/resources/pauses")["pauses"], json!([]));
}

#[test]
fn a_queue_at_its_limit_of_pauses_can_still_be_paused() {
    let mut rig = Rig::with_messages("q", 0..1);
    rig.pop("q", "consumerGroup=g");
    let limits = r#"{"perKey":{"separator":"/"}}"#;
    assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", limits).0, 200);
    thread::scope(|scope| {
        for first in 0..20 {
            let mut client = rig.another();
            scope.spawn(move || {
                for key in (first..10_000).step_by(20) {
                    client.post("/api/v1/pause", &json!({"queue": "q", "key": format!("k{key}")}));
                }
            });
        }
    });
    for (body, status) in [
        (json!({"queue": "q", "partition": "p"}), 400),
        (json!({"queue": "q", "consumerGroup": "unknown"}), 400),
        (json!({"queue": "q"}), 200),
        (json!({"queue": "q", "consumerGroup": "g"}), 200),
    ] {
        assert_eq!(rig.try_post("pause", &body).0, status, "{body}");
    }
    rig.client.post("/api/v1/resume", &json!({"queue": "q", "key": "k1"}));
    for (key, status) in [("k1", 200), ("extra", 400)] {
        assert_eq!(rig.try_post("pause", &json!({"queue": "q", "key": key})).0, status, "{key}");
    }
    let mut rig = rig.restarted(&[]);
    assert_eq!(rig.pop("q", "").len(), 0);
    rig.client.post("/api/v1/resume", &json!({"queue": "q"}));
    assert_eq!(rig.pop("q", "").len(), 1);
}

#[test]
fn a_mistake_never_widens_a_pause() {
    let mut rig = Rig::with_messages("q", 0..1);
    for (body, status) in [
        (json!({"queue": "q", "partition": ""}), 400),
        (json!({"queue": "q", "group": "g"}), 400),
        (json!({"queue": "q", "partition": ["p"]}), 400),
        (json!({"queue": "q", "partition": "p".repeat(500)}), 413),
        (json!({"partition": "p"}), 400),
        (json!({"queue": "missing"}), 404),
    ] {
        assert_eq!(rig.try_post("pause", &body).0, status, "{body}");
    }
    assert_eq!(rig.unblock("skip").0, 400);
    assert_eq!(rig.client.get("/api/v1/resources/pauses")["pauses"], json!([]));
    rig.try_post("pause", &json!({"queue": "q"}));
    let resumed = rig.try_post("resume", &json!({"queue": "q", "partition": "p"})).1;
    assert_eq!((&resumed["changed"], &resumed["paused"]), (&json!(false), &json!(true)));
    rig.client.send("DELETE", "/api/v1/resources/queues/q", "");
    rig.push("q", "p", 1..2);
    assert_eq!(numbers(&rig.pop("q", "")), [1]);
}

#[test]
fn a_released_lease_counts_no_delivery() {
    let mut rig = Rig::with_queue("q", &json!({"maxDeliveries": 1}));
    rig.push("q", "p", 0..1);
    for _ in 0..3 {
        let popped = rig.pop("q", "");
        assert_eq!(popped[0]["deliveryAttempt"], 1);
        let path = format!("lease/{}/release", popped[0]["leaseId"].as_str().unwrap());
        assert_eq!([1, 0].map(|_| rig.try_post(&path, &json!({})).1["released"].take()), [1, 0]);
    }
}

#[test]
fn releasing_some_partitions_leaves_the_others_leased() {
    let mut rig = Rig::with_queue("q", &json!({"maxDeliveries": 1}));
    for (partition, n) in [("a", 0), ("b", 1), ("c", 2)] {
        rig.push("q", partition, n..n + 1);
    }
    let popped = rig.pop("q", "partitions=3&batch=3");
    let path = format!("lease/{}/release-partitions", popped[0]["leaseId"].as_str().unwrap());
    let ids = [&popped[0]["partitionId"], &popped[1]["partitionId"]];
    for invalid in
        [json!({}), json!({"partitionIds": null}), json!({"partitionIds": [ids[0], "a"]})]
    {
        assert_eq!(rig.try_post(&path, &invalid).0, 400, "{invalid}");
    }
    let mut release = |ids| rig.try_post(&path, &json!({"partitionIds": ids})).1["released"].take();
    assert_eq!([json!([]), json!(["999"]), json!(ids), json!(ids)].map(&mut release), [0, 0, 2, 0]);

    let mut rig = rig.restarted(&[]);
    let again = rig.pop("q", "partitions=3&batch=3");
    assert_eq!(again.len(), 2);
    assert!(again.iter().all(|it| it["deliveryAttempt"] == 1 && ids.contains(&&it["partitionId"])));
    assert_eq!(rig.try_post("ack", &popped[2]).1[0]["success"], true);
}

#[test]
fn the_recommended_preset_comes_from_the_queue_or_the_node() {
    let mut rig = Rig::with_messages("old", 0..1);
    rig.configure("q", &json!({"preset": "recommended", "retryLimit": 5}));
    assert_eq!(
        rig.try_post("configure", &json!({"queue": "q", "options": {"preset": "best"}})).0,
        400
    );
    let mut rig = rig.restarted(&[("QUEEN_DEFAULT_PRESET", "recommended")]);
    rig.configure("configured", &json!({}));
    rig.configure("plain", &json!({"preset": "none"}));
    for (queue, retry_limit, is_recommended) in [
        ("q", 5, true),
        ("pushed", 10, true),
        ("configured", 10, true),
        ("plain", 3, false),
        ("old", 3, false),
    ] {
        rig.push(queue, "p", 1..2);
        let info = rig.client.get(&format!("/api/v1/resources/queues/{queue}"));
        assert_eq!(info["retryPolicy"]["retryLimit"], retry_limit, "{queue}");
        assert!(rig.pop(queue, "consumerGroup=new&subscriptionMode=new").is_empty());
        let first = rig.pop(queue, "consumerGroup=g");
        assert_eq!(first.len(), usize::from(is_recommended), "{queue}");
        if is_recommended {
            assert_eq!(
                (&info["options"]["leaseTime"], &info["options"]["maxDeliveries"]),
                (&json!(300), &json!(20))
            );
            assert_eq!(
                (&info["retryPolicy"]["delayMs"], &info["retryPolicy"]["backoff"]),
                (&json!(1000), &json!(2))
            );
        }
    }
}

#[test]
fn one_long_error_is_not_multiplied_by_its_batch() {
    let mut rig = Rig::with_messages("q", 0..1024);
    let mut acks = rig.pop("q", "batch=1024");
    for ack in &mut acks {
        *ack = json!({"transactionId": ack["transactionId"], "partitionId": ack["partitionId"], "status": "dlq"});
    }
    acks[0]["error"] = json!("x".repeat(8000));
    rig.client.post("/api/v1/ack/batch", &json!({ "acknowledgments": acks }));
    let lengths = ["p-0", "p-1"].map(|id| {
        let path = format!("/api/v1/messages/{}/{id}", acks[0]["partitionId"].as_str().unwrap());
        rig.client.get(&path)["errorMessage"].as_str().unwrap().len()
    });
    assert_eq!(lengths, [8000, 1023]);
}

#[test]
fn a_resent_ack_never_completes_a_later_message_with_the_same_id() {
    let mut rig = Rig::with_messages("q", 0..3);
    let first = rig.pop("q", &format!("{G}&batch=1"));
    assert!(all_succeed(&rig.ack(Some("g"), &first, "dlq")));
    let id = rig.letters("q")[0]["id"].as_str().unwrap().to_owned();
    rig.client.post(&format!("/api/v1/dlq/{id}/replay"), &json!({}));
    rig.client.post(
        "/api/v1/configure",
        &json!({"queue": "plain", "options": {"dedupWindowSeconds": 0}}),
    );
    for numbers in [0..3, 0..1] {
        rig.push("plain", "p", numbers);
    }
    for queue in ["q", "plain"] {
        let late = "consumerGroup=late&subscriptionMode=all&batch=10";
        let popped = rig.pop(queue, late);
        for _ in 0..2 {
            rig.ack(Some("late"), &popped[..1], "completed");
        }
        assert!(all_succeed(&rig.ack(Some("late"), &popped[1..2], "failed")), "{queue}");
        assert_eq!(numbers(&rig.pop(queue, late)), [1, 2, 0], "{queue}");
    }
}
