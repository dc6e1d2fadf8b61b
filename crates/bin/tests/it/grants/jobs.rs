//! The lookup of a job discloses nothing outside a grant.

use serde_json::json;

use super::{Caller, ack_of, start};
use crate::cluster::trio::eventually;

#[test]
fn a_job_lookup_does_not_change_with_other_groups_and_keys() {
    const LOOKUP: &str = "GET /api/v1/jobs?transactionId=t";
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let narrow = Caller::granted(node.address(), "read queue=q partition=acme* group=g");
    let push = |queue: &str, partition: &str| {
        let item =
            json!({"queue": queue, "partition": partition, "transactionId": "t", "payload": 1});
        admin.ok(&format!("POST /api/v1/push {}", json!({"items": [item]})));
    };
    let timer = |key: String, partition: &str| {
        json!({"op": "schedule", "queue": "q", "partition": partition, "timerKey": key, "txn": "t",
            "delayMs": 86_400_000, "payload": "MQ=="})
    };
    admin.ok(r#"POST /api/v1/configure {"queue":"q","options":{"timeline":true}}"#);
    push("q", "acme");
    admin.ok(&format!("POST /api/v1/ack {}", ack_of(&admin.pop("q", "acme"))));
    admin.ok(&format!("POST /api/v1/timers [{}]", timer("globex/own".into(), "acme")));
    let before = narrow.ok(LOOKUP);
    assert_eq!(before["jobs"][1]["status"], "completed");
    assert!(!before.to_string().contains("globex"), "{before}");

    let keyed = [timer("acme/1".into(), "acme"), timer("acme/2".into(), "globex")].map(|mut it| {
        it["txn"] = json!("other");
        it
    });
    admin.ok(&format!("POST /api/v1/timers {}", json!(keyed)));
    for (key, is_shown) in [("acme/1", true), ("acme/2", false), ("globex/own", false)] {
        let lookup = format!("GET /api/v1/jobs?transactionId={key}");
        assert_eq!(admin.ok(&lookup)["jobs"][0]["timerKey"], key);
        assert_eq!(narrow.ok(&lookup)["jobs"][0].is_object(), is_shown, "{key}");
    }

    push("q", "globex");
    push("r", "acme");
    for status in ["failed", "dlq"] {
        let pop = "GET /api/v1/pop/queue/q/partition/acme?consumerGroup=h&subscriptionMode=all";
        let mut message = admin.ok(pop)["messages"][0].take();
        admin.ok(&format!("POST /api/v1/traces {message}"));
        message["status"] = json!(status);
        admin.ok(&format!("POST /api/v1/ack {message}"));
        assert_eq!(narrow.ok(LOOKUP), before);
        let detail = format!("GET /api/v1/messages/{}/t", message["partitionId"].as_str().unwrap());
        assert_eq!(admin.ok(&detail)["retryCount"], 1);
        assert_eq!(narrow.ok(&detail)["retryCount"], 0);
    }
    admin.ok("POST /api/v1/dlq/replay?queue=q&failedGroupOnly=true");
    eventually(|| admin.ok(LOOKUP).to_string().contains("deadLettered"));
    // They would fill a step.
    let timers: Vec<_> = (0..70).map(|n| timer(format!("globex/{n}"), "globex")).collect();
    admin.ok(&format!("POST /api/v1/timers {}", json!(timers)));
    assert!(admin.ok(LOOKUP)["nextCursor"].is_string());
    assert_eq!(narrow.ok(LOOKUP), before);
    assert_eq!(narrow.ok(&format!("{LOOKUP}&queue=q")), before);
    for other in ["queue=r", "partition=globex", "queue=q&consumerGroup=h"] {
        narrow.refused(&format!("{LOOKUP}&{other}"));
    }
}

#[test]
fn a_blocking_job_shows_only_the_errors_of_readable_groups() {
    const LOOKUP: &str = "GET /api/v1/jobs?transactionId=second";
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let item = |id| json!({"queue": "q", "transactionId": id, "payload": 1});
    admin.ok(&format!("POST /api/v1/push {}", json!({"items": [item("first"), item("second")]})));
    for (group, error) in [("g", "shown"), ("h", "secret")] {
        let pop = format!("GET /api/v1/pop/queue/q?consumerGroup={group}&subscriptionMode=all");
        let mut message = admin.ok(&format!("{pop}&batch=1"))["messages"][0].take();
        message["status"] = json!("failed");
        message["error"] = json!(error);
        admin.ok(&format!("POST /api/v1/ack {message}"));
    }
    assert!(admin.ok(LOOKUP).to_string().contains("secret"));
    let seen = Caller::granted(node.address(), "read queue=q group=g").ok(LOOKUP).to_string();
    assert!(seen.contains("shown") && !seen.contains("secret"), "{seen}");
}

#[test]
fn a_producer_finds_and_cancels_only_its_own_jobs() {
    let node = start(&[]);
    let with = |claims| Caller::new(node.address(), &claims);
    let granted = |sub, grants| with(json!({"sub": sub, "queen_grants": grants}));
    let (web, cron) = (granted("web", "produce queue=q"), granted("cron", "produce queue=q"));
    let globex = granted("web", "produce queue=q partition=globex/*");
    let by_role = with(json!({"sub": "role", "role": "write-only"}));
    web.ok(r#"POST /api/v1/jobs/prepare {"queue":"q","partition":"acme/1"}"#);
    let enqueue = |caller: &Caller, id: &str| {
        let item = json!({"queue": "q", "partition": "acme/1", "transactionId": id, "payload": 1});
        caller.ok(&format!("POST /api/v1/push {}", json!({"items": [item]})));
    };
    let cancel =
        |id| format!("POST /api/v1/jobs/cancel {}", json!({"queue": "q", "transactionId": id}));
    let resolve = "GET /api/v1/jobs/resolve?queue=q&transactionId=a&key=acme";
    for (caller, id) in [(&web, "a"), (&web, "b"), (&by_role, "c")] {
        enqueue(caller, id);
    }
    let (reader, worker) = (granted("x", "read queue=q"), granted("web", "consume queue=q"));
    let statuses = [&web, &reader, &cron, &worker, &globex].map(|it| it.send(resolve).0);
    assert_eq!(statuses, [200, 200, 403, 403, 404]);
    let statuses =
        [&cron, &by_role, &reader, &worker, &globex, &web].map(|it| it.send(&cancel("a")).0);
    assert_eq!(statuses, [403, 403, 403, 403, 404, 200]);
    granted("x", "manage queue=q").ok(&cancel("b"));
    by_role.ok(&cancel("c"));
}

#[test]
fn a_checkpoint_needs_consume_and_a_repair_needs_produce() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let granted = |grants| Caller::granted(node.address(), grants);
    admin.ok(&super::push(&[("q", "p")]));
    let job = admin.pop("q", "p");
    let note = json!({"job": {"queue": "q", "partition": "p", "consumerGroup": "g", "offset": 0,
        "leaseId": job["leaseId"], "checkpoint": 1}});
    let note = format!("POST /api/v1/transaction {note}");
    granted("consume queue=q group=h; produce queue=q").refused(&note);
    assert_eq!(granted("consume queue=q group=g").ok(&note)["success"], true);

    let mut ack = ack_of(&job);
    ack["status"] = json!("dlq");
    admin.ok(&format!("POST /api/v1/ack {ack}"));
    let letter = admin.ok("GET /api/v1/dlq?queue=q")["messages"][0]["id"].clone();
    let repair = format!(r#"POST /api/v1/dlq/{}/replay {{"payload":2}}"#, letter.as_str().unwrap());
    granted("manage queue=q").refused(&repair);
    granted("manage,produce queue=q").ok(&repair);
    assert_eq!(admin.pop("q", "p")["producerSub"], "d1");
}

#[test]
fn an_enqueue_needs_produce_on_the_partition_that_the_broker_names() {
    let node = start(&[]);
    let granted = |grants| Caller::granted(node.address(), grants);
    let acme = granted("produce queue=q partition=acme/*");
    for mut job in [
        json!({}),
        json!({"partition": "p"}),
        json!({"unique": "u"}),
        json!({"delayMs": 3_600_000}),
        json!({"debounce": "d", "delayMs": 3_600_000}),
        json!({"schedule": "s", "cron": "@yearly"}),
    ] {
        (job["queue"], job["kind"], job["payload"]) = (json!("q"), json!("bill"), json!(1));
        for key in ["acme", "globex"] {
            job["key"] = json!(key);
            let operation = json!({"type": "enqueue", "jobs": [job]});
            for request in [
                format!("POST /api/v1/jobs/enqueue {}", json!({"jobs": [job]})),
                format!("POST /api/v1/transaction {}", json!({"operations": [operation]})),
            ] {
                assert_eq!(
                    acme.send(&request).0,
                    if key == "acme" { 200 } else { 403 },
                    "{request}"
                );
                granted("consume queue=q; read queue=q").refused(&request);
            }
        }
    }
}

#[test]
fn a_grant_for_spread_partitions_covers_lines() {
    let node = start(&[]);
    let enqueue = |caller: &Caller, job: &serde_json::Value| {
        let request = format!("POST /api/v1/jobs/enqueue {}", json!({"jobs": [job]}));
        caller.ok(&request)["jobs"][0]["partition"].take()
    };
    let acme = Caller::granted(node.address(), "produce,read queue=q partition=acme/spread-*");
    for (id, delay_ms) in [("now", None), ("later", Some(3_600_000))] {
        let name = json!({"queue": "q", "kind": "a/b", "key": "acme", "transactionId": id});
        let (mut job, mut read) = (name.clone(), name.clone());
        (job["payload"], job["delayMs"]) = (json!(1), json!(delay_ms));
        assert_eq!(enqueue(&acme, &job), "acme/spread-normal-a%2Fb");
        acme.ok(&format!("POST /api/v1/jobs/cancel {name}"));
        read["consumerGroup"] = json!("g");
        let read = acme.ok(&format!("POST /api/v1/jobs/read {}", json!({"jobs": [read]})));
        assert_eq!(read["jobs"][0]["state"], "cancelled", "{read}");
    }
    // A grant for a single one covers no line, so the job stays where the token may put it.
    let narrow = Caller::granted(node.address(), "produce queue=q partition=acme/spread-7");
    let job = json!({"queue": "q", "kind": "bill", "partition": "acme/spread-7", "payload": 1});
    assert_eq!(enqueue(&narrow, &job), "acme/spread-7");
}

#[test]
fn a_read_of_a_job_needs_its_partition_and_a_result_needs_the_group_s_keys() {
    let node = start(&[]);
    let job =
        json!({"queue": "q", "kind": "bill", "key": "acme", "transactionId": "7", "payload": 1});
    let admin = Caller::admin(node.address());
    let partition = admin.ok(&format!("POST /api/v1/jobs/enqueue {}", json!({"jobs": [job]})))["jobs"][0]["partition"].take();
    let read = |grants, result: bool| {
        let job = json!({"queue": "q", "partition": partition, "transactionId": "7", "consumerGroup": "g", "result": result});
        let request = format!("POST /api/v1/jobs/read {}", json!({"jobs": [job]}));
        let entry = Caller::granted(node.address(), grants).ok(&request)["jobs"][0].take();
        json!([entry["status"], entry["state"]])
    };
    assert_eq!(read("read queue=q partition=acme/*", false), json!([200, "waiting"]));
    assert_eq!(read("read queue=q partition=globex/*", false), json!([403, null]));
    assert_eq!(read("produce queue=q", false), json!([403, null]));
    assert_eq!(read("read queue=q", true), json!([403, null]));
    assert_eq!(read("produce queue=q; read kv=queen-results key=h/*", true), json!([403, null]));
    assert_eq!(read("produce queue=q; read kv=queen-results key=g/*", true), json!([200, null]));
}

#[test]
fn a_batch_belongs_to_the_partition_of_its_finishing_job() {
    let node = start(&[]);
    let of = |grant| Caller::granted(node.address(), grant);
    let producer = of("produce queue=q partition=acme/*");
    let call = |key, part_key| {
        let part = json!({"queue": "q", "kind": "parse", "key": part_key, "payload": 1, "transactionId": "1", "consumerGroup": "g", "priority": "high"});
        let job = json!({"queue": "q", "kind": "done", "key": key, "payload": 1, "transactionId": "zip", "batch": {"parts": [part]}});
        format!("POST /api/v1/jobs/batch {job}")
    };
    let named = |verb, key| {
        format!(
            "POST /api/v1/jobs/batch/{verb} {}",
            json!({"queue": "q", "kind": "done", "key": key, "transactionId": "zip"})
        )
    };
    producer.refused(&call("acme", "globex"));
    producer.refused(&call("globex", "acme"));
    producer.ok(&call("acme", "acme"));
    Caller::admin(node.address()).ok(&call("globex", "acme"));
    assert_eq!(producer.ok(&named("read", "acme"))["total"], 1);
    assert_eq!(
        [producer.send(&named("read", "globex")).0, producer.send(&named("cancel", "globex")).0],
        [404; 2]
    );
    let reader = of("read queue=q partition=acme/*");
    let matches = reader.ok("GET /api/v1/jobs?transactionId=1");
    let mut keys: Vec<_> =
        crate::client::rows(&matches["jobs"]).map(|it| it["batch"]["key"].as_str()).collect();
    keys.sort_unstable();
    assert_eq!(keys, [None, Some("acme")]);
    reader.refused(&named("cancel", "acme"));
    of("read queue=r").refused(&named("read", "acme"));
    assert_eq!(producer.ok(&named("cancel", "acme"))["reason"], "cancelled");
}

#[test]
fn a_token_for_one_customer_lists_and_replays_its_own_dead_letters_of_a_batch() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let part = |key| json!({"queue": "q", "kind": "parse", "key": key, "payload": 1, "transactionId": key, "consumerGroup": "g"});
    let job = json!({"queue": "q", "kind": "done", "key": "acme", "payload": 1, "transactionId": "zip", "batch": {"parts": [part("acme"), part("globex")]}});
    let opened = admin.ok(&format!("POST /api/v1/jobs/batch {job}"));
    // The dead letters of another group are not those of the batch.
    for group in ["g", "g", "audit", "audit"] {
        let pop =
            format!("GET /api/v1/pop/queue/q?consumerGroup={group}&subscriptionMode=all&batch=1");
        let job = admin.ok(&pop)["messages"][0].take();
        let ack = json!({"transactionId": job["transactionId"], "partitionId": job["partitionId"], "leaseId": job["leaseId"], "consumerGroup": group, "status": "dlq"});
        admin.ok(&format!("POST /api/v1/ack {ack}"));
    }
    let query = format!("queue=q&batch={}", opened["batch"]["id"].as_str().unwrap());
    let (list, replay) =
        (format!("GET /api/v1/dlq?{query}"), format!("POST /api/v1/dlq/replay?{query}"));
    assert_eq!(admin.ok(&list)["total"], 2);
    let of = |grant| Caller::granted(node.address(), grant);
    of("manage queue=q partition=globex/*").refused(&list);
    of("read queue=q partition=acme/*").refused(&replay);
    let acme = of("manage queue=q partition=acme/*");
    assert_eq!(acme.ok(&list)["total"], 1);
    assert_eq!(acme.ok(&replay)["replayed"], 1);
    assert_eq!(admin.ok(&list)["messages"][0]["transactionId"], "globex");
}

#[test]
fn a_token_for_another_partition_cannot_take_over_a_batch() {
    let node = start(&[]);
    let owner = Caller::admin(node.address());
    let other = Caller::granted(node.address(), "produce queue=q partition=other/*");
    let call = |id: &str, partition: Option<&str>, batch| {
        let job = json!({"queue": "q", "kind": "done", "payload": 1, "transactionId": id, "partition": partition, "batch": batch});
        format!("POST /api/v1/jobs/batch {job}")
    };
    let part = json!({"queue": "q", "kind": "parse", "payload": 1, "transactionId": "1", "consumerGroup": "g"});
    owner.ok(&call("first", None, json!({})));
    other.refused(&call("first", Some("other/x"), json!({"seal": true})));
    assert_eq!(owner.ok(&call("first", None, json!({"parts": [part]})))["added"], 1);

    // If the other token comes first, the owner's parts do not end in its finishing job.
    other.ok(&call("second", Some("other/x"), json!({})));
    assert_eq!(owner.send(&call("second", None, json!({"parts": [part], "seal": true}))).0, 400);
}
