//! The lookup of one job, over HTTP and with `queen job`.

mod explanations;
mod reused_ids;

use serde_json::{Value, json};

use super::{Rig, all_succeed};
use crate::client::rows;
use crate::cluster::trio::eventually;
use crate::commands::{Done, run};

const NEXT: &str = "consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600&wait=true";

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat()
}

/// All matches in all queues, and the number of steps.
fn steps(rig: &mut Rig, id: &str) -> (Vec<Value>, usize) {
    let path = format!("/api/v1/jobs?transactionId={}", encoded(id));
    let mut pages = vec![rig.client.get(&path)];
    while let Some(cursor) = pages.last().unwrap()["nextCursor"].as_str().map(encoded) {
        pages.push(rig.client.get(&format!("{path}&cursor={cursor}")));
    }
    let scanned: u64 = pages.iter().map(|page| page["scanned"].as_u64().unwrap()).sum();
    assert_eq!(pages[0]["total"], scanned);
    (pages.iter().flat_map(|page| rows(&page["jobs"]).cloned()).collect(), pages.len())
}

fn job(rig: &mut Rig, id: &str) -> Value {
    steps(rig, id).0.remove(0)
}

#[track_caller]
fn assert_has(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name} of {found}");
    }
}

/// Pops the next message, and acknowledges it with these fields.
fn settle(rig: &mut Rig, mut ack: Value) -> Value {
    let message = rig.pop("q", NEXT).remove(0);
    for name in ["transactionId", "partitionId", "leaseId", "consumerGroup"] {
        ack[name] = message[name].clone();
    }
    assert_eq!(rig.client.post("/api/v1/ack", &ack)[0]["success"], true);
    message
}

#[track_caller]
fn assert_says(text: &Value, part: &str) {
    assert!(text.as_str().unwrap().contains(part), "{text} lacks {part:?}");
}

/// Waits until the node has stored this many events.
fn await_events(rig: &Rig, count: u32) {
    eventually(|| rig.node.metric("queen_timeline_events_total") >= Some(count.into()));
}

fn timer(key: &str, id: &str, minutes: u64) -> Value {
    json!({"op": "schedule", "queue": "q", "partition": "p", "timerKey": key, "txn": id,
        "delayMs": minutes * 60_000, "payload": "MQ=="})
}

fn cli(rig: &Rig, line: &str) -> Done {
    run(&rig.node.url(), &line.split(' ').collect::<Vec<_>>(), b"")
}

#[test]
fn a_job_shows_its_failures_while_it_fails_and_after_it_has_completed() {
    let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
    rig.push("q", "p", 0..3);
    settle(&mut rig, json!({"status": "failed", "error": "timeout"}));
    let message = settle(&mut rig, json!({"status": "failed", "error": "503", "delayMs": 600_000}));
    let partition = message["partitionId"].as_str().unwrap();
    assert_eq!(rig.client.get(&format!("/api/v1/messages/{partition}/p-0"))["retryCount"], 2);
    let retrying =
        json!({"state": "retrying", "reason": "backoff", "failures": 2, "deliveries": 2});
    assert_has(&job(&mut rig, "p-0")["groups"][0], &retrying);
    let waiting = json!({"state": "waiting", "ahead": 2, "failures": 0, "lastError": null});
    assert_has(&job(&mut rig, "p-2")["groups"][0], &waiting);

    let retry = json!({"queue": "q", "consumerGroup": "g", "partition": "p", "action": "retry"});
    rig.client.post("/api/v1/unblock", &retry);
    let popped = super::pop(&mut rig.another().with_headers("x-queen-consumer: w7\r\n"), "q", NEXT);
    cli(&rig, "job q p-0").warned("").find("g: Running on w7").unwrap();
    assert_has(&job(&mut rig, "p-1")["groups"][0], &json!({"reason": "leased", "worker": null}));
    let trace = json!({"transactionId": "p-0", "partitionId": partition, "eventType": "charged"});
    rig.client.post("/api/v1/traces", &trace);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "completed")));
    eventually(|| rows(&job(&mut rig, "p-0")["timeline"]).len() == 4);
    let done = cli(&rig, "job q p-0");
    let mut rest = done.warned("");
    for part in ["g: Completed.", "1 failed: timeout", "2 failed: 503", "charged", "3 completed"] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part} in {done:?}")).1;
    }
}

#[test]
fn timers_and_dead_letters_are_found_without_a_message() {
    let mut rig = Rig::new();
    rig.client.post("/api/v1/timers", &json!([timer("k", "later", 10)]));
    cli(&rig, "search --id later").warned("queen job");
    let scheduled = json!({"status": "scheduled", "timerKey": "k", "warning": null});
    assert_has(&job(&mut rig, "later"), &scheduled);

    rig.push("q", "p", 0..3);
    settle(&mut rig, json!({"status": "dlq", "error": "declined"}));
    settle(&mut rig, json!({"status": "completed"}));
    let misspelt = rig.client.get("/api/v1/jobs?transactionId=p-0&consumerGroup=other");
    assert_eq!(misspelt["jobs"][0]["status"], "unknown");
    rig.client.post("/api/v1/purge", &json!({"queue": "q", "partition": "p"}));
    let dead = job(&mut rig, "p-0");
    assert_has(&dead, &json!({"source": "dead_letter", "status": "dead_letter"}));
    assert_eq!(dead["groups"][0]["lastError"]["error"], "declined");
    for id in ["p-1", "p-2"] {
        assert_has(&job(&mut rig, id), &json!({"status": "not_stored", "groups": []}));
    }
    assert!(cli(&rig, "job q p-3").failed().contains("never pushed, or it is no longer stored"));
}

#[test]
fn a_timer_is_found_by_its_key_unless_that_is_an_id() {
    let mut rig = Rig::with_messages("q", 0..1);
    rig.client.post("/api/v1/timers", &json!([timer("p/later", "later", 10)]));
    assert!(cli(&rig, "job q p/later").warned("").contains("later: scheduled"));
    cli(&rig, "job q p/later --partition other").failed();

    // These fill the first step, so the second has no match.
    let mut timers: Vec<_> = (0..64).map(|n| timer(&n.to_string(), "p/later", 10)).collect();
    timers.push(timer("same", "same", 10));
    rig.client.post("/api/v1/timers", &json!(timers));
    let (jobs, count) = steps(&mut rig, "p/later");
    assert_eq!((jobs.len(), count), (64, 2));
    assert_eq!(steps(&mut rig, "same").0.len(), 1);
}

#[test]
fn a_timer_warns_only_if_deduplication_will_drop_it() {
    let mut rig = Rig::with_queue("q", &json!({"dedupWindowSeconds": 3600}));
    rig.push("q", "p", 0..1);
    // A delayed message repeats only another delayed one.
    rig.client.post("/api/v1/timers", &json!([timer("e", "p-0", 10)]));
    assert_has(&job(&mut rig, "e"), &json!({"status": "scheduled", "warning": null}));
    rig.client.post("/api/v1/timers", &json!([{"op": "run", "queue": "q", "timerKey": "e"}]));
    eventually(|| rig.client.get("/api/v1/messages?queue=q")["total"] == 2);
    // A purge keeps the IDs.
    rig.client.post("/api/v1/purge", &json!({"queue": "q", "partition": "p"}));
    let timers =
        [("d", 30), ("c", 70), ("b", 100), ("a", 140)].map(|(key, at)| timer(key, "p-0", at));
    rig.client.post("/api/v1/timers", &json!(timers));
    let (jobs, _) = steps(&mut rig, "p-0");
    let warnings: Vec<_> = jobs.iter().map(|job| job["warning"].as_str().unwrap_or("")).collect();
    assert!(warnings[0].contains("was pushed") && warnings[2].contains("another timer"));
    assert_eq!([warnings[1], warnings[3]], ["", ""]);
}

#[test]
fn key_delays_are_neither_failures_nor_redeliveries() {
    let mut rig = Rig::with_messages("q", 0..1);
    for delay in [1, 1, 1, 600_000] {
        settle(&mut rig, json!({"status": "retry", "delayMs": delay, "delayKey": true}));
    }
    let done = cli(&rig, "lag q");
    let text = done.warned("");
    assert!(!text.contains("Redelivered") && !text.contains("failed"), "{text}");
    assert!(text.contains("Postponed 4 times"), "{text}");
    let counts = json!({"reason": "key_delayed", "failures": 0, "keyDelays": 4});
    assert_has(&rig.client.get("/api/v1/resources/partition-lag")["partitions"][0], &counts);
    assert_has(&job(&mut rig, "p-0")["groups"][0], &counts);
}

#[test]
fn the_steps_of_a_lookup_list_each_match_once() {
    const ID: &str = "../a b?&=%é";
    let mut rig = Rig::with_queue("q", &json!({"dedupWindowSeconds": 0}));
    let item = |partition: &str, id: &str| json!({"queue": "q", "partition": partition, "transactionId": id, "payload": 1});
    for _ in 0..70 {
        rig.client.post("/api/v1/push", &json!({"items": [item("p", ID)]}));
    }
    let others: Vec<_> = (0..4200).map(|n| item(&n.to_string(), "other")).collect();
    rig.client.post("/api/v1/push", &json!({"items": others}));
    rig.client.post("/api/v1/push", &json!({"items": [item("last", ID)]}));
    let timers: Vec<_> = (0..70).map(|n| timer(&format!("\"{n}"), ID, 60)).collect();
    rig.client.post("/api/v1/timers", &json!(timers));

    let (jobs, count) = steps(&mut rig, ID);
    assert_eq!((jobs.len(), count), (141, 4));
    let offsets: Vec<_> = jobs.iter().filter_map(|job| job["offset"].as_u64()).collect();
    assert_eq!(offsets, (0..70).rev().chain([0]).collect::<Vec<_>>());
    let done = run(&rig.node.url(), &["job", "q", ID, "--json"], b"");
    assert_eq!(done.warned("").lines().count(), 141);
    for query in ["queue=q", "transactionId=a&cursor=1"] {
        assert_eq!(rig.client.send("GET", &format!("/api/v1/jobs?{query}"), "").0, 400);
    }
}

#[test]
fn a_celery_task_is_found_by_its_own_id_and_shows_its_retry() {
    let mut rig = Rig::with_queue("q", &json!({"timeline": true}));
    let id = |task: &str, unique: u32| format!("{task}:{unique:032x}");
    let push = |rig: &mut Rig, id: &str, payload: &str| {
        let item = json!({"queue": "q", "partition": "p", "transactionId": id, "payload": payload});
        rig.client.post("/api/v1/push", &json!({"items": [item]}));
    };
    let found = |rig: &mut Rig| -> Vec<Value> {
        steps(rig, "t").0.iter().map(|it| json!([it["transactionId"], it["source"]])).collect()
    };
    for id in [id("t", 0), id("t", 1), id("tt", 2), "t:other".to_owned(), "t".to_owned()] {
        push(&mut rig, &id, "");
    }
    rig.pop("q", "consumerGroup=celery&subscriptionMode=all");
    settle(&mut rig, json!({"status": "dlq"}));
    let error = "Celery retry 1 of an ordered task";
    settle(
        &mut rig,
        json!({"status": "retry", "delayMs": 600_000, "waitingForRoom": true, "error": error}),
    );
    eventually(|| steps(&mut rig, "t").0[1]["timeline"][0]["type"] == "retried");
    let shown = steps(&mut rig, "t").0.remove(1);
    assert_has(&shown["groups"][1], &json!({"state": "retrying", "reason": "backoff"}));
    assert!(!shown.to_string().contains("room"), "{shown}");

    // These take more than one step to read.
    (3..12).for_each(|unique| push(&mut rig, &id("large", unique), &"x".repeat(4 << 20)));
    push(&mut rig, &id("t", 12), "");
    rig.client.post("/api/v1/timers", &json!([timer("k", &id("t", 13), 60)]));
    assert_eq!(steps(&mut rig, "t").1, 2);
    let timer = json!([id("t", 13), "timer"]);
    let messages =
        [id("t", 12), "t".to_owned(), id("t", 1), id("t", 0)].map(|it| json!([it, "message"]));
    assert_eq!(found(&mut rig), [std::slice::from_ref(&timer), &messages].concat());

    rig.client.post("/api/v1/purge", &json!({"queue": "q", "partition": "p"}));
    assert_eq!(
        found(&mut rig),
        [timer, json!([id("t", 0), "dead_letter"]), json!(["t", "history"])]
    );
}
