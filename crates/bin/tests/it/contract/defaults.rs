//! On a node without settings, no ordinary call loses a job or completes one falsely.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers};
use crate::cluster::trio::eventually;
use crate::commands::run;

const DEFAULTS: (&str, &str) = ("QUEEN_DEFAULT_PRESET", "");
const G: &str = "consumerGroup=g&leaseSeconds=600";
const SPREAD: &str = "spread-0";

impl Rig {
    /// A node with its defaults, whose queue `q` has these options.
    fn plain(options: &Value) -> Self {
        let mut rig = Self::with(&[DEFAULTS, ("RETENTION_INTERVAL", "20")]);
        rig.configure("q", options);
        rig
    }

    /// Acknowledges a message for the group `g`, and returns the result.
    fn ack_with(&mut self, message: &Value, fields: &Value) -> Value {
        self.client.post("/api/v1/ack", &ack_of(message, fields))[0].take()
    }

    pub(super) fn totals(&mut self, queue: &str) -> Value {
        self.client.get(&format!("/api/v1/resources/queues/{queue}"))["totals"].take()
    }

    fn set_timer(&mut self, key: &str, fields: &Value) {
        let timer = json!({"op": "schedule", "queue": "q", "timerKey": key, "txn": key,
            "partition": key.split('/').next(), "payload": {"id": 9}});
        self.client.post("/api/v1/timers", &json!([merged(timer, fields)]));
    }

    fn timer_keys(&mut self, queue: &str) -> Vec<Value> {
        let page = self.client.get(&format!("/api/v1/timers/{queue}"));
        page["rows"].as_array().unwrap().iter().map(|row| row["timerKey"].clone()).collect()
    }

    fn command(&self, line: &str, input: &str) -> String {
        let done = run(&self.node.url(), &line.split(' ').collect::<Vec<_>>(), input.as_bytes());
        assert_eq!(done.code, Some(0), "{done:?}");
        done.out
    }
}

fn merged(mut object: Value, fields: &Value) -> Value {
    object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

fn ack_of(message: &Value, fields: &Value) -> Value {
    let ack = json!({"transactionId": message["transactionId"], "consumerGroup": "g",
        "partitionId": message["partitionId"], "leaseId": message["leaseId"]});
    merged(ack, fields)
}

#[test]
fn a_new_queue_gets_the_recommended_preset_and_an_older_one_keeps_its_own() {
    let mut rig = Rig::with_messages("old", 0..1).restarted(&[DEFAULTS]);
    rig.push("new", "p", 0..1);
    for (queue, preset, limit) in [("old", "none", 3), ("new", "recommended", 10)] {
        let body = json!({"queue": queue, "mode": "replace", "options": {"leaseTime": 9}});
        let options = rig.client.post("/api/v1/configure", &body)["options"].take();
        assert_eq!((&options["preset"], &options["retryLimit"]), (&json!(preset), &json!(limit)));
    }
}

#[test]
fn a_batch_is_split_late_but_before_a_neighbour_of_its_bad_message_is_given_up() {
    for (options, status, whole) in [
        (json!({}), "failed", 4),
        (json!({}), "retry", 4),
        (json!({"retryLimit": 3}), "failed", 3),
        (json!({"maxDeliveries": 3}), "failed", 2),
    ] {
        let mut rig = Rig::plain(&merged(json!({"retryDelay": 0}), &options));
        rig.push("q", "p", 0..6);
        let mut sizes = Vec::new();
        while let batch = rig.pop("q", G)
            && !batch.is_empty()
        {
            sizes.push(batch.len());
            let status = if numbers(&batch).contains(&3) { status } else { "completed" };
            assert!(all_succeed(&rig.ack(Some("g"), &batch, status)));
        }
        assert_eq!(sizes[..whole + 4], [vec![6; whole], vec![1; 4]].concat(), "{options} {status}");
        // A pop that finds the message out of deliveries returns before its payload has been read.
        eventually(|| !rig.letters("q").is_empty());
        assert_eq!(numbers(&rig.letters("q")), [3], "{options} {status}");
    }
}

#[test]
fn retries_of_different_partitions_share_a_pop_until_their_last_delivery() {
    let mut rig = Rig::plain(&json!({"retryDelay": 0, "maxDeliveries": 7}));
    rig.push("q", "a", 0..1);
    rig.push("q", "b", 0..1);
    for size in [2, 2, 2, 2, 2, 2, 1, 1, 0] {
        let batch = rig.pop("q", &format!("{G}&partitions=2"));
        assert_eq!(batch.len(), size);
        assert!(batch.is_empty() || all_succeed(&rig.ack(Some("g"), &batch, "failed")));
    }
    assert_eq!(rig.letters("q").len(), 2);
}

#[test]
fn a_few_looks_remove_nothing_under_either_retention_and_a_steady_reader_does() {
    let own = json!({"retentionEnabled": true, "completedRetentionSeconds": 1});
    for options in [own, json!({"consumedRetentionSeconds": 1})] {
        let mut rig = Rig::plain(&json!({}));
        let looks = [
            ("filter", "consumerGroup=g&autoAck=true&where=data.id%3D1"),
            ("end", "consumerGroup=g&autoAck=true&subscriptionMode=new"),
            ("declared", "consumerGroup=g&autoAck=true"),
        ];
        for (queue, _) in looks {
            rig.push(queue, "p", 0..100);
        }
        // One look comes before the queue has its retention.
        assert_eq!(rig.pop(looks[0].0, looks[0].1).len(), 1);
        for queue in ["filter", "end", "declared", "q"] {
            rig.configure(queue, &options);
        }
        for round in 0..3 {
            for (queue, query) in &looks[..2] {
                rig.push(queue, &format!("round-{round}"), 1..2);
                rig.pop(queue, &format!("{query}&partitions=9"));
            }
            rig.push("q", "p", round..round + 1);
            assert_eq!(rig.pop("q", "autoAck=true").len(), 1);
            eventually(|| rig.totals("q")["total"] == 0);
        }
        for queue in ["filter", "end"] {
            let unread = rig.pop(&format!("{queue}/partition/p"), "consumerGroup=check");
            assert_eq!(unread.len(), 100, "{queue}");
            rig.client.send("DELETE", "/api/v1/consumer-groups/check", "");
        }

        rig.command("apply - --yes", "[queues.declared.groups.g]\nwhere = 'data.id = 1'\n");
        rig.pop(looks[2].0, looks[2].1);
        eventually(|| rig.totals("declared")["total"] == 0);
        for (queue, query) in &looks[..2] {
            eventually(|| rig.pop(queue, query).is_empty() && rig.totals(queue)["total"] == 0);
        }
    }
}

#[test]
fn a_look_removes_nothing_beside_a_reader_of_another_partition_or_one_that_was_deleted() {
    let own = json!({"retentionEnabled": true, "completedRetentionSeconds": 1});
    for options in [own, json!({"consumedRetentionSeconds": 1})] {
        let mut rig = Rig::plain(&options);
        for queue in ["named", "deleted"] {
            rig.configure(queue, &options);
            rig.push(queue, "p", 0..100);
            assert!(rig.pop(queue, "consumerGroup=look&subscriptionMode=new").is_empty());
        }
        rig.push("named", "other", 0..1);
        assert_eq!(rig.pop("named/partition/other", "consumerGroup=b&autoAck=true").len(), 1);
        assert_eq!(rig.pop("deleted", "consumerGroup=b&autoAck=true&batch=1").len(), 1);
        rig.client.send("DELETE", "/api/v1/consumer-groups/b/queues/deleted", "");
        for round in 0..2 {
            rig.push("q", "p", round..round + 1);
            assert_eq!(rig.pop("q", "autoAck=true").len(), 1);
            eventually(|| rig.totals("q")["total"] == 0);
        }
        assert_eq!(["named", "deleted"].map(|it| rig.totals(it)["total"].take()), [101, 100]);
    }
}

#[test]
fn the_timers_of_a_queue_that_does_not_exist_yet_can_be_removed() {
    let mut rig = Rig::plain(&json!({}));
    for command in ["purge later --partition acme --yes", "queue delete later --yes"] {
        let timer = json!([{"op": "schedule", "queue": "later", "partition": "acme",
            "timerKey": "r", "delayMs": 600_000, "txn": "r", "payload": 1}]);
        rig.client.post("/api/v1/timers", &timer);
        rig.command(command, "");
        assert_eq!(rig.client.get("/api/v1/timers/later")["rows"], json!([]), "{command}");
    }
}

#[test]
fn a_pop_leases_one_job_of_an_unordered_partition_unless_it_asks_for_more() {
    let mut rig = Rig::plain(&json!({"unorderedSpread": true}));
    rig.push("q", SPREAD, 0..50);
    rig.push("q", "ordered", 50..53);
    assert_eq!(numbers(&rig.pop("q", &format!("{G}&batch=50&partitions=2"))), [0, 50, 51, 52]);
    assert_eq!(rig.pop("q/partition/spread-0", "consumerGroup=pinned&batch=50").len(), 1);
    for query in ["consumerGroup=many&perPartition=50", "consumerGroup=auto&autoAck=true"] {
        assert_eq!(rig.pop("q/partition/spread-0", query).len(), 50);
    }
}

#[test]
fn the_writes_of_a_cancelled_job_are_refused_and_its_plain_ack_is_not() {
    let mut rig = Rig::plain(&json!({}));
    rig.push("q", "p", 0..4);
    let batch = rig.pop("q", G);
    let cancel = |rig: &mut Rig, id: &str| {
        let body = json!({"queue": "q", "partition": "p", "transactionId": id});
        rig.client.post("/api/v1/cancel", &body)
    };
    let commit = |rig: &mut Rig, message: &Value| {
        let ack = ack_of(message, &json!({"type": "ack", "status": "completed"}));
        let push = json!({"type": "push", "items": [{"queue": "out", "payload": message["data"]}]});
        rig.client.post("/api/v1/transaction", &json!({"operations": [ack, push]}))
    };
    cancel(&mut rig, "p-1");
    assert_eq!(commit(&mut rig, &batch[0])["success"], true);
    assert_eq!(cancel(&mut rig, "p-0")["completedBy"], json!(["g"]));
    let mut rig = rig.restarted(&[DEFAULTS]);
    // The ack of a later message would complete it too.
    for message in &batch[1..3] {
        assert_eq!(commit(&mut rig, message)["reason"], "job_cancelled");
    }
    assert_eq!(rig.ack_with(&batch[1], &json!({"status": "completed"}))["success"], true);
    assert_eq!(commit(&mut rig, &batch[3])["success"], true);
    assert_eq!(numbers(&rig.pop("out", "autoAck=true")), [0, 3]);
}

#[test]
fn a_delayed_job_runs_beside_its_order_and_once_for_a_repeated_call() {
    let mut rig = Rig::plain(&json!({}));
    rig.push("q", "p", 0..1);
    let mut total = 1;
    for (key, txn, runs) in [
        ("p/reminder", "p-0", true),
        ("p/reminder", "p-0", false),
        ("p/repeated", "p-0", false),
        ("p/debounce:index", "stable", true),
        ("p/debounce:index", "stable", true),
    ] {
        rig.set_timer(key, &json!({"delayMs": 0, "txn": txn}));
        eventually(|| rig.timer_keys("q").is_empty());
        total += u64::from(runs);
        assert_eq!(rig.totals("q")["total"], total, "{key}");
        rig = rig.restarted(&[DEFAULTS]);
    }
}

#[test]
fn a_requested_wait_uses_no_delivery_and_a_retry_without_a_delay_does() {
    let mut rig = Rig::plain(&json!({"maxDeliveries": 2}));
    rig.push("q", "p", 0..1);
    for attempt in 1..=7 {
        let job = rig.pop("q", &format!("{G}&wait=true")).remove(0);
        assert_eq!(job["deliveryAttempt"], attempt);
        let delay = (attempt <= 5).then_some(1);
        rig.ack_with(&job, &json!({"status": "retry", "delayMs": delay}));
        assert!(attempt == 7 || rig.letters("q").is_empty(), "after attempt {attempt}");
    }
    eventually(|| rig.letters("q").len() == 1);
}

#[test]
fn a_seek_past_an_unordered_job_and_a_mixed_ack_leave_completed_jobs_completed() {
    let mut rig = Rig::plain(&json!({"unorderedSpread": true, "retryDelay": 0}));
    rig.push("q", SPREAD, 0..1);
    // The time of a message is shown in milliseconds.
    let first = queen_time::parse(rig.pop("q", "")[0]["createdAt"].as_str().unwrap()).unwrap();
    rig.client.send("DELETE", "/api/v1/consumer-groups/__QUEUE_MODE__", "");
    eventually(|| {
        UNIX_EPOCH.elapsed().unwrap().as_millis() > u128::from(first.0.unsigned_abs()) / 1000 + 1
    });
    rig.push("q", SPREAD, 1..600);
    let batch = rig.pop("q", &format!("{G}&batch=600&perPartition=600"));
    let statuses: Vec<_> = ["failed", "completed"].into_iter().cycle().take(600).collect();
    assert!(all_succeed(&rig.ack_each(Some("g"), &batch, &statuses)));
    assert_eq!(rig.totals("q")["pending"], 300);

    let from = json!({"timestamp": batch[1]["createdAt"]});
    rig.client.post("/api/v1/consumer-groups/g/queues/q/partitions/spread-0/seek", &from);
    assert_eq!(rig.totals("q")["pending"], 299);
    let mut rig = rig.restarted(&[DEFAULTS]);
    assert_eq!(numbers(&rig.pop("q", G)), [2]);
    // Now the same place is behind the oldest open job.
    rig.client.post("/api/v1/consumer-groups/g/queues/q/partitions/spread-0/seek", &from);
    assert_eq!(rig.totals("q")["pending"], 599);
}

#[test]
fn the_count_and_the_finding_show_the_default_group_that_holds_a_cap() {
    let mut rig = Rig::plain(&json!({}));
    rig.command("limits set q --max-backlog 3", "");
    rig.pop("q", "");
    rig.push("q", "p", 0..3);
    assert_eq!(rig.pop("q", "consumerGroup=g&autoAck=true").len(), 3);
    let push = json!({"items": [{"queue": "q", "payload": 1}]}).to_string();
    assert_eq!(rig.client.send("POST", "/api/v1/push", &push).0, 429);
    assert_eq!(rig.totals("q")["pending"], 3);
    let status = run(&rig.node.url(), &["status"], b"").out;
    assert!(status.contains("The largest backlog is that of"), "{status}");
}

#[test]
fn a_purge_an_export_and_a_deletion_include_delayed_jobs() {
    let mut rig = Rig::plain(&json!({"preset": "jobs"}));
    let later = json!({"delayMs": 3_600_000, "headers": {"kind": "mail"}});
    rig.push("q", "acme", 0..1);
    rig.set_timer("acme/once", &later);
    rig.set_timer("acme/nightly", &json!({"cron": "0 3 1 1 *", "timezone": "Europe/Rome"}));
    rig.set_timer("other/once", &later);
    let timer = |rig: &mut Rig, queue: &str, key: &str| {
        let row = rig.client.get(&format!("/api/v1/timers/{queue}/{key}"));
        ["txn", "deliverAt", "cron", "timezone", "partition", "payload", "headers"]
            .map(|name| row[name].clone())
    };

    let export = rig.command("export q --key acme", "");
    assert!(rig.command("import - --queue copy --yes", &export).contains("skipped 2 timers"));
    assert_eq!(rig.timer_keys("copy"), [""; 0]);
    assert!(rig.command("import - --queue copy --yes --timers", &export).contains("set 2 timers"));
    assert_eq!(rig.timer_keys("copy"), ["acme/nightly", "acme/once"]);
    for key in ["acme/nightly", "acme/once"] {
        assert_eq!(timer(&mut rig, "copy", key), timer(&mut rig, "q", key));
    }
    assert_eq!(rig.totals("copy")["total"], 1);

    let purged = rig.client.post("/api/v1/purge", &json!({"queue": "q", "key": "acme"}));
    assert_eq!([&purged["timers"], &purged["timersLeft"]], [0, 2]);
    let said = rig.command("purge q --key acme --yes", "");
    assert!(said.contains("and 1 timer in") && said.contains("1 timer will still fire"), "{said}");
    assert_eq!(rig.timer_keys("q"), ["acme/nightly", "other/once"]);

    assert_eq!(rig.client.send("DELETE", "/api/v1/resources/queues/q", "").1["deleted"], true);
    assert_eq!((rig.timer_keys("q").len(), rig.timer_keys("copy").len()), (0, 2));
}

#[test]
fn a_filter_tells_large_integers_apart_also_after_a_restart_and_an_import() {
    let mut rig = Rig::plain(&json!({}));
    let query = "consumerGroup=g&where=data.id%3D9007199254740993";
    assert!(rig.pop("q", query).is_empty());
    let mut rig = rig.restarted(&[DEFAULTS]);
    for id in 9_007_199_254_740_992..9_007_199_254_740_995_u64 {
        rig.push_payload("q", &json!({"id": id}));
    }
    let export = rig.command("export q --all", "");
    rig.command("import - --queue copy --yes", &export);
    for queue in ["q", "copy"] {
        assert_eq!(numbers(&rig.pop(queue, query)), [9_007_199_254_740_993], "{queue}");
    }
}
