//! What the lookup says of jobs that were interrupted, delayed or blocked.

use serde_json::{Value, json};

use super::{NEXT, Rig, assert_has, assert_says, await_events, cli, job, rows, settle};

const CAVEAT: &str = "running may have taken effect";

/// Completes a message in a transaction. Returns whether that has committed.
fn commit(rig: &Rig, message: &Value, pays: bool) -> bool {
    let mut operations = vec![json!({"type": "ack", "status": "completed", "consumerGroup": "g",
        "transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "leaseId": message["leaseId"]})];
    let payment = json!({"type": "push", "items": [{"queue": "payments", "payload": 1}]});
    operations.extend(pays.then_some(payment));
    let body = json!({"operations": operations}).to_string();
    crate::client::parse(&rig.node.call("POST", "/api/v1/transaction", &body).1)["success"] == true
}

fn cancel(rig: &mut Rig, message: &Value) {
    let body = json!({"queue": "q", "partition": message["partition"],
        "transactionId": message["transactionId"]});
    rig.client.post("/api/v1/cancel", &body);
}

#[test]
fn a_commit_with_writes_after_a_cancellation_is_refused_and_is_no_event() {
    for partition in ["p", "spread-0"] {
        let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
        if partition != "p" {
            rig.configure("q", &json!({"timeline": true, "unorderedSpread": true}));
        }
        rig.push("q", partition, 0..3);
        for (cancels, pays) in [(false, true), (true, false), (true, true)] {
            let message = rig.pop("q", NEXT).remove(0);
            if cancels {
                cancel(&mut rig, &message);
            }
            assert_eq!(commit(&rig, &message, pays), !(cancels && pays));
        }
        let [plain, unpaid, paid] = [0, 1, 2].map(|n| format!("{partition}-{n}"));
        assert_says(&job(&mut rig, &unpaid)["groups"][0]["explanation"], CAVEAT);
        assert_has(&job(&mut rig, &plain), &json!({"status": "completed", "timeline": []}));
        assert_has(&job(&mut rig, &unpaid), &json!({"status": "cancelled", "timeline": []}));
        assert_has(&job(&mut rig, &paid), &json!({"status": "cancelled", "timeline": []}));
    }
}

#[test]
fn a_commit_with_writes_is_refused_for_the_cancelled_jobs_that_it_covers() {
    for (partition, restarts) in [("p", false), ("p", true), ("spread-0", false)] {
        let options = json!({"timeline": true, "unorderedSpread": partition != "p"});
        let mut rig = Rig::with_queue("q", &options);
        rig.push("q", partition, 0..5);
        cancel(
            &mut rig,
            &json!({"partition": partition, "transactionId": format!("{partition}-0")}),
        );
        let batch = rig.pop("q", &NEXT.replace("batch=1", "batch=4&perPartition=4"));
        assert_eq!(batch.len(), 4);
        cancel(&mut rig, &batch[1]);
        cancel(&mut rig, &batch[3]);
        if restarts {
            rig = rig.restarted(&[]);
        }
        assert!(!commit(&rig, &batch[2], true), "{partition}");
        assert!(commit(&rig, &batch[0], true) && commit(&rig, &batch[1], false), "{partition}");
        assert!(commit(&rig, &batch[2], true), "{partition}");
    }
}

#[test]
fn a_job_that_is_passed_over_after_a_seek_back_may_have_run_before() {
    let mut rig = Rig::with_queue("q", &json!({}));
    rig.push("q", "p", 0..2);
    let [_, second] = [0, 1].map(|_| settle(&mut rig, json!({"status": "completed"})));
    cancel(&mut rig, &second);
    for target in [json!({"timestamp": "2000-01-01T00:00:00Z"}), json!({"toEnd": true})] {
        rig.client.post("/api/v1/consumer-groups/g/queues/q/seek", &target);
    }
    for (id, status) in [("p-0", "skipped"), ("p-1", "cancelled")] {
        let found = job(&mut rig, id);
        assert_eq!(found["groups"][0]["status"], status);
        assert_says(&found["groups"][0]["explanation"], "ran before a seek back");
    }
}

#[test]
fn a_negative_ack_after_a_cancellation_keeps_its_kind_and_its_error() {
    for partition in ["p", "spread-0"] {
        let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
        if partition != "p" {
            rig.configure("q", &json!({"timeline": true, "unorderedSpread": true}));
        }
        rig.push("q", partition, 0..3);
        let cases = [("failed", "failed"), ("dlq", "failed"), ("retry", "retried")];
        for (status, _) in cases {
            let message = rig.pop("q", NEXT).remove(0);
            cancel(&mut rig, &message);
            let ack = json!({"status": status, "error": "half charged", "consumerGroup": "g",
                "transactionId": message["transactionId"], "partitionId": message["partitionId"],
                "leaseId": message["leaseId"]});
            rig.client.post("/api/v1/ack", &ack);
        }
        await_events(&rig, 3);
        for (n, (_, kind)) in cases.into_iter().enumerate() {
            let found = job(&mut rig, &format!("{partition}-{n}"));
            assert_eq!(found["status"], "cancelled");
            let expected = json!({"type": kind, "after": "cancellation", "retryAt": null});
            assert_has(&found["timeline"][0], &expected);
            assert_says(&found["timeline"][0]["text"], "after its cancellation: half charged");
        }
    }
}

#[test]
fn a_job_that_an_operator_ends_while_it_runs_may_have_taken_effect() {
    let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
    rig.push("q", "p", 0..1);
    settle(&mut rig, json!({"status": "failed"}));
    let purged = rig.pop("q", NEXT).remove(0);
    rig.client.post("/api/v1/purge", &json!({"queue": "q", "partition": "p"}));
    assert!(commit(&rig, &purged, true));
    await_events(&rig, 2);
    let found = job(&mut rig, "p-0");
    assert_says(&found["explanation"], CAVEAT);
    let after: Value = rows(&found["timeline"]).map(|it| it["after"].clone()).collect();
    assert_eq!(after, json!([null, "removal"]));

    let unblock = json!({"queue": "q", "consumerGroup": "g", "partition": "b", "offset": 0,
        "action": "dlq"});
    let seek = ("a", "consumer-groups/g/queues/q/seek", json!({"toEnd": true}));
    for (partition, path, body) in [seek, ("b", "unblock", unblock)] {
        rig.push("q", partition, 0..1);
        let message = rig.pop("q", NEXT).remove(0);
        rig.client.post(&format!("/api/v1/{path}"), &body);
        assert!(!commit(&rig, &message, true), "{path} ends the lease");
        assert_says(&job(&mut rig, &format!("{partition}-0"))["groups"][0]["explanation"], CAVEAT);
    }
}

#[test]
fn the_texts_tell_failures_from_deliveries() {
    let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
    rig.push("q", "p", 0..1);
    for _ in 0..4 {
        settle(&mut rig, json!({"status": "retry", "delayMs": 1, "delayKey": true}));
    }
    settle(&mut rig, json!({"status": "failed", "error": "503", "delayMs": 600_000}));
    await_events(&rig, 5);
    let found = job(&mut rig, "p-0");
    assert_eq!(found["groups"][0]["lastError"]["attempt"], 1);
    assert_eq!(found["timeline"][4]["attempt"], 5);
    let text = json!(cli(&rig, "job q p-0").warned(""));
    assert_says(
        &text,
        "failed once. Its customer key was delayed 4 times. In all, it was delivered 5",
    );
    assert_says(&text, "Delivery 4 asked for a retry (not a failure)");
    assert_says(&text, "Delivery 5 failed (failure 1): 503");
    assert_says(&json!(cli(&rig, "lag q").warned("")), "has failed once, and was last returned");

    rig.push("q", "busy", 0..1);
    settle(&mut rig, json!({"status": "retry", "error": "busy", "delayMs": 600_000}));
    assert!(!cli(&rig, "lag q --partition busy").warned("").contains("failed"));
}

#[test]
fn a_waiting_job_names_the_job_before_it_and_its_error() {
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 7}));
    rig.push("q", "p", 0..4);
    let running = rig.pop("q", NEXT).remove(0);
    let blocker = json!({"transactionId": "p-0", "partition": "p", "offset": 0, "lastError": null});
    assert_eq!(job(&mut rig, "p-3")["groups"][0]["blockedBy"], blocker);
    cancel(&mut rig, &running);
    for id in ["p-1", "p-3"] {
        assert_eq!(job(&mut rig, id)["groups"][0]["blockedBy"], blocker, "it keeps its lease");
    }
    assert!(commit(&rig, &running, false));

    settle(&mut rig, json!({"status": "failed", "error": "503", "delayMs": 600_000}));
    let failing = job(&mut rig, "p-1")["groups"][0].take();
    assert_has(&failing, &json!({"blockedBy": null, "retryLimit": 7}));
    let blocker = json!({"transactionId": "p-1", "lastError": failing["lastError"]});
    assert_has(&job(&mut rig, "p-3")["groups"][0]["blockedBy"], &blocker);
    assert_says(&json!(cli(&rig, "job q p-3").warned("")), r#"Last error of "p-1": 503"#);
}

#[test]
fn a_failure_late_in_a_batch_blocks_the_jobs_before_it() {
    let mut rig = Rig::with_queue("q", &json!({"retryLimit": 0, "onRetriesExhausted": "hold"}));
    rig.push("q", "p", 0..2);
    let batch = rig.pop("q", "consumerGroup=g&subscriptionMode=all&batch=2");
    rig.ack(Some("g"), &batch[1..], "failed");
    assert_eq!(job(&mut rig, "p-0")["groups"][0]["blockedBy"]["transactionId"], "p-1");
    let held = job(&mut rig, "p-1")["groups"][0].take();
    assert_has(&held, &json!({"state": "held", "blockedBy": null}));
    assert!(held["explanation"].as_str().unwrap().starts_with("Held"), "{held}");
}
