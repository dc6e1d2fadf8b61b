//! Unordered jobs over HTTP and on the command line: the header, the mark, and what reads show.

use serde_json::{Value, json};

use super::{Rig, all_succeed, numbers, pop};
use crate::client::{Client, rows};
use crate::cluster::trio::eventually;
use crate::commands::run;

const G: &str = "consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600";
const P: &str = "acme/spread-0";
const SHARES: &str = "x-queen-unordered: true\r\n";

/// So many jobs in one unordered partition, and a client that shares partitions.
fn start(jobs: u32) -> Rig {
    let mut rig = Rig::with_queue("q", &json!({"unorderedSpread": true, "retryDelay": 600_000}));
    rig.client = rig.another().with_headers(SHARES);
    rig.push("q", P, 0..jobs);
    rig
}

fn settle_next(rig: &mut Rig, status: &str) -> Value {
    let mut popped = rig.pop("q", G);
    assert!(all_succeed(&rig.ack(Some("g"), &popped, status)));
    popped.remove(0)
}

fn ack_with_delay(rig: &mut Rig, job: &Value, status: &str, delay_ms: u32) {
    let ack = json!({"transactionId": job["transactionId"], "partitionId": job["partitionId"],
        "leaseId": job["leaseId"], "consumerGroup": "g", "status": status, "delayMs": delay_ms});
    assert_eq!(rig.client.post("/api/v1/ack", &ack)[0]["success"], true);
}

fn get(rig: &mut Rig, path: &str) -> Value {
    rig.client.get(&format!("/api/v1/{path}"))
}

fn lag(rig: &mut Rig) -> Value {
    get(rig, "resources/partition-lag?queue=q&consumerGroup=g")["partitions"][0].take()
}

fn job(rig: &mut Rig, number: u32) -> Value {
    get(rig, &format!("jobs?transactionId={P}-{number}"))["jobs"][0]["groups"][0].take()
}

/// Deliverable, leased and limited.
fn demand(rig: &mut Rig) -> [u64; 3] {
    let demand = get(rig, "resources/queues/q/demand?consumerGroup=g&subscriptionMode=all");
    ["deliverable", "leased", "limited"]
        .map(|name| demand[format!("{name}Partitions")].as_u64().unwrap())
}

fn cli(rig: &Rig, line: &str) -> String {
    let done = run(&rig.node.url(), &line.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(done.code, Some(0), "{done:?}");
    done.out + &done.said
}

#[track_caller]
fn assert_has(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name} of {found}");
    }
}

#[test]
fn only_a_pop_with_the_header_shares_a_partition_and_only_unordered_jobs_are_marked() {
    let mut rig = start(9);
    rig.configure("q", &json!({"namespace": "shop"}));
    let with = |value: &str| -> Client {
        rig.another().with_headers(&format!("x-queen-unordered: {value}\r\n"))
    };
    let (mut off, mut invalid) = (with("false"), with("yes"));
    assert_eq!(pop(&mut rig.another(), "q", G)[0]["unordered"], true);
    assert!(pop(&mut rig.another(), "q", G).is_empty() && pop(&mut off, "q", G).is_empty());
    assert_eq!(invalid.send("GET", &format!("/api/v1/pop/queue/q?{G}"), "").0, 400);
    assert_eq!(numbers(&rig.pop("q/partition/acme%2Fspread-0", G)), [1]);
    let mut message = get(&mut rig, &format!("pop?namespace=shop&{G}"))["messages"][0].take();
    for (route, offset) in [("ack", 3), ("transaction", 4), ("transaction/batch", 5)] {
        let ack = json!({"type": "ack", "status": "completed", "consumerGroup": "g",
            "transactionId": message["transactionId"], "partitionId": message["partitionId"],
            "leaseId": message["leaseId"]});
        let body = match route {
            "ack" => ack,
            "transaction" => json!({"operations": [ack]}),
            _ => json!({"transactions": [{"operations": [ack]}]}),
        };
        let path = format!("/api/v1/{route}/pop/q?{G}");
        assert_eq!(invalid.send("POST", &path, &body.to_string()).0, 400);
        assert_eq!(job(&mut rig, offset - 1)["state"], "running");
        message = rig.client.post(&path, &body)["next"]["messages"][0].take();
        assert_has(&message, &json!({"offset": offset, "unordered": true}));
    }
    let address = rig.node.address().parse().unwrap();
    let raw = queen_testkit::http::Client::new(address, std::time::Duration::from_mins(1));
    let framed = raw.with_headers(SHARES).get(&format!("/api/v1/pop/queue/q?{G}&frames=true"));
    let mark = format!(r#""unorderedPartitions":[{}]"#, message["partitionId"]);
    assert!(String::from_utf8_lossy(&framed.unwrap().body).contains(&mark));

    rig.push("q", "p", 0..2);
    assert_eq!(rig.pop("q/partition/p", G)[0].get("unordered"), None);
    assert!(rig.pop("q/partition/p", G).is_empty());
    let conflating = "consumerGroup=c&subscriptionMode=all&conflation=true&partitions=2";
    let newest = rig.pop("q", conflating);
    assert!(newest.len() == 2 && newest.iter().all(|it| it.get("unordered").is_none()));
}

#[test]
fn reads_show_each_job_by_itself() {
    let mut rig = start(7);
    rig.pop("q", G);
    let failed = settle_next(&mut rig, "failed");
    settle_next(&mut rig, "completed");
    rig.pop("q", G);
    rig.configure("q", &json!({"retryLimit": 0, "onRetriesExhausted": "hold"}));
    settle_next(&mut rig, "failed");
    let mut rig = rig.restarted(&[]);

    let jobs = json!({"running": 2, "retrying": 1, "held": 1, "waiting": 2, "stopped": null});
    assert_has(
        &lag(&mut rig),
        &json!({"lag": 6, "reason": "held", "offset": 4, "unordered": jobs}),
    );
    assert!(cli(&rig, "lag").contains("2 running, 1 retrying, 1 held, 2 waiting"));
    assert_eq!(get(&mut rig, "resources/held-partitions")["partitions"][0]["offset"], 4);
    let depth = get(&mut rig, "resources/queues/q/depth?group=g");
    assert_has(&depth, &json!({"pending": 6, "processing": 2}));
    assert_eq!(demand(&mut rig), [4, 2, 0]);
    for (number, expected) in (0..).zip([
        json!({"state": "running", "deliveries": 1}),
        json!({"state": "retrying", "ahead": 0, "reason": "backoff", "failures": 1}),
        json!({"status": "completed"}),
        json!({"state": "running", "deliveries": 1, "failures": 0}),
        json!({"state": "held", "ahead": 0, "reason": "held"}),
        json!({"state": "waiting", "ahead": 0, "reason": "no_consumer", "failures": 0}),
        json!({"state": "waiting", "ahead": 1, "reason": "no_consumer"}),
    ]) {
        assert_has(&job(&mut rig, number), &expected);
    }
    for (status, count) in [("completed", 1), ("processing", 2), ("pending", 4)] {
        let found = get(&mut rig, &format!("messages?queue=q&status={status}"));
        assert_eq!(rows(&found["messages"]).count(), count, "{status}");
    }
    let path = format!("messages/{}/acme%2Fspread-0-1", failed["partitionId"].as_str().unwrap());
    let detail = get(&mut rig, &path)["consumerGroups"][0].take();
    assert_has(&detail, &json!({"held": false, "leaseExpiresAt": null}));
    assert_eq!(detail["lastError"]["error"], "boom");
    assert_eq!(get(&mut rig, "consumer-groups/g/queues/q/consumed")["messages"], 5);
    let usage = cli(&rig, "usage");
    assert!(usage.contains("open job g") && usage.contains("queen lag --group=g q"), "{usage}");
    assert!(cli(&rig, "lag --group=g q").contains(P));
    rig.pop("q", "consumerGroup=misspelt&subscriptionMode=all");
    assert!(rig.client.warnings.concat().contains("has completed"));

    // The holder of a cancelled job can still complete it.
    for (offset, outcome) in [(3, None), (5, Some("cancelled"))] {
        let cancel =
            json!({"queue": "q", "partition": P, "transactionId": format!("{P}-{offset}")});
        rig.client.post("/api/v1/cancel", &cancel);
        let entry = json!({"queue": "q", "partition": P, "consumerGroup": "g", "offset": offset});
        let found = rig.client.post("/api/v1/outcomes", &json!({"entries": [entry]}));
        assert_eq!(found["entries"][0]["outcome"].as_str(), outcome);
    }
    let retry =
        json!({"queue": "q", "consumerGroup": "g", "partitionPrefix": "acme/", "action": "retry"});
    rig.client.post("/api/v1/unblock", &retry);
    let mut client = rig.another().with_headers(SHARES);
    assert_eq!([(); 3].map(|()| numbers(&pop(&mut client, "q", G))), [[1], [4], [6]]);
}

#[test]
fn lag_names_the_option_and_explains_an_outage_and_a_drain() {
    let mut rig = start(1);
    cli(&rig, "queue configure q --unordered-spread=false");
    assert_eq!(settle_next(&mut rig, "failed").get("unordered"), None);
    assert!(!cli(&rig, "lag").contains("unorderedSpread"));
    rig.push("q", P, 1..20);
    assert!(cli(&rig, "lag").contains("unorderedSpread"));
    assert!(!cli(&rig, "apply --print").contains("unorderedSpread"));
    assert_eq!(demand(&mut rig), [0; 3]);

    let file = b"queues.q.options.unorderedSpread = true";
    assert_eq!(run(&rig.node.url(), &["apply", "-"], file).code, Some(0));
    assert!(cli(&rig, "apply --print").contains("unorderedSpread = true"));
    // Workers that have been scaled to zero must start, although no pop has converted the cursor.
    assert_eq!(demand(&mut rig), [19, 0, 0]);
    for _ in 1..8 {
        settle_next(&mut rig, "failed");
    }
    // Only a trial can start, and it needs a worker too.
    assert_eq!(demand(&mut rig), [1, 0, 0]);
    let trial = rig.pop("q", G).remove(0);
    assert!(rig.pop("q", G).is_empty());
    assert_eq!(demand(&mut rig), [1, 1, 0]);
    assert_eq!(lag(&mut rig)["unordered"]["stopped"], "failing");
    let said = cli(&rig, "lag");
    assert!(said.contains("while its jobs keep failing") && said.contains("tries new"), "{said}");
    assert_has(&job(&mut rig, 9), &json!({"ahead": 0, "reason": "stopped"}));
    ack_with_delay(&mut rig, &trial, "failed", 0);
    let parked = job(&mut rig, 8);
    assert_eq!(parked["reason"], "stopped");
    assert!(parked["explanation"].as_str().unwrap().contains("among the 8 oldest"), "{parked}");
    assert!(cli(&rig, "lag").contains("or for an unblock with retry: 1."));
    rig.configure("q", &json!({"maxDeliveries": 2}));
    assert!(!cli(&rig, "lag").contains("tries new"));
    assert_eq!(demand(&mut rig), [0; 3]);
    rig.configure("q", &json!({"maxDeliveries": 0}));

    rig.configure("q", &json!({"unorderedSpread": false}));
    let retry = json!({"queue": "q", "consumerGroup": "g", "partition": P, "action": "retry"});
    rig.client.post("/api/v1/unblock", &retry);
    assert_eq!(settle_next(&mut rig, "completed")["unordered"], true);
    assert_eq!(lag(&mut rig)["unordered"]["stopped"], "draining");
    assert_eq!(demand(&mut rig), [8, 0, 0]);
    for _ in 0..8 {
        settle_next(&mut rig, "completed");
    }
    assert_eq!(settle_next(&mut rig, "completed").get("unordered"), None);
}

#[test]
fn demand_counts_what_the_limits_and_the_bound_allow() {
    let mut rig = start(300);
    for (limits, expected) in [
        (json!({"perKey": {"maxInFlight": 3}}), [3, 0, 253]),
        (json!({"perKey": {"separator": "/", "maxInFlight": 5}}), [5, 0, 251]),
        (json!({}), [256, 0, 0]),
    ] {
        assert_eq!(rig.client.send("PUT", "/api/v1/limits/q", &limits.to_string()).0, 200);
        assert_eq!(demand(&mut rig), expected);
    }
    assert_eq!((0..257).map(|_| rig.pop("q", G).len()).sum::<usize>(), 256);
    assert_eq!(demand(&mut rig), [256, 256, 0]);
    assert_has(&lag(&mut rig)["unordered"], &json!({"waiting": 44, "stopped": "partition_full"}));
}

#[test]
fn a_pause_excuses_no_running_job_and_demand_omits_young_jobs() {
    let mut rig = start(4);
    settle_next(&mut rig, "failed");
    rig.pop("q", G);
    cli(&rig, "pause q");
    let series = r#"queen_group_unexplained_wait_seconds{queue="q",group="g"}"#;
    eventually(|| rig.node.metric(series) >= Some(2.0));
    cli(&rig, "resume q");
    rig.configure("q", &json!({"delayedProcessing": 2}));
    let pushed = std::time::Instant::now();
    rig.push("q", P, 4..9);
    assert!(demand(&mut rig) == [3, 1, 0] || pushed.elapsed().as_secs() >= 2);
}

#[test]
fn a_job_whose_lease_expired_is_a_suspect_beside_a_running_one() {
    let mut rig = start(2);
    rig.configure("q", &json!({"maxDeliveries": 2, "retryDelay": 0}));
    rig.pop("q", G);
    rig.pop("q", "consumerGroup=g&leaseSeconds=1");
    let again = get(&mut rig, &format!("pop/queue/q?{G}&wait=true"));
    assert_eq!(again["suspect"], true, "{again}");
    assert_has(&lag(&mut rig), &json!({"offset": 1, "redeliveries": 1, "expiredLeases": 1}));
}

#[test]
fn giving_up_all_held_partitions_tells_of_their_further_jobs() {
    let mut rig = start(2);
    rig.configure("q", &json!({"retryLimit": 0, "onRetriesExhausted": "hold"}));
    settle_next(&mut rig, "failed");
    settle_next(&mut rig, "failed");
    for has_more in [true, false] {
        assert_eq!(cli(&rig, "unblock q --group g --all dlq").contains("further jobs"), has_more);
    }
    assert_eq!(rig.letters("q").len(), 2);
}

#[test]
fn what_relies_on_order_is_refused() {
    let mut rig = start(2);
    let compact = json!({"queue": "q", "options": {"compaction": true}});
    let (status, body) = rig.client.send("POST", "/api/v1/configure", &compact.to_string());
    assert!(status == 400 && body.to_string().contains("unorderedSpread"), "{status} {body}");

    let popped = rig.pop("q", G);
    let query = json!({"name": "count", "source_queue": "q", "config_hash": "h"});
    let query = rig.client.post("/streams/v1/queries", &query)["query_id"].take();
    let ack = json!({"leaseId": popped[0]["leaseId"], "status": "completed", "count": 1});
    let cycle = json!({"query_id": query, "partition_id": popped[0]["partitionId"],
        "consumer_group": "g", "ack": ack});
    let position =
        json!({"positions": [{"queue": "q", "partition": P, "consumerGroup": "g", "offset": 2}]});
    for (path, body) in [("/streams/v1/cycle", &cycle), ("/api/v1/transaction", &position)] {
        let (_, refusal) = rig.client.send("POST", path, &body.to_string());
        assert!(refusal.to_string().contains("needs an ordered partition"), "{refusal}");
    }
    assert!(all_succeed(&rig.ack(Some("g"), &popped, "completed")));
    assert_eq!(rig.client.post("/api/v1/transaction", &position)["success"], true);
}

#[test]
fn one_command_gives_up_the_failing_jobs_of_a_key_and_no_others() {
    let mut rig = start(5);
    cli(&rig, "limits set q --separator /");
    for status in ["failed", "completed", "failed"] {
        settle_next(&mut rig, status);
    }
    let polls = rig.pop("q", G).remove(0);
    ack_with_delay(&mut rig, &polls, "retry", 600_000);
    assert_eq!(numbers(&rig.pop("q", G)), [4]);
    for partition in ["acme/ordered", "other/spread-0"] {
        rig.push("q", partition, 0..1);
        settle_next(&mut rig, "failed");
    }
    let refusal = |line: &str| {
        let done = run(&rig.node.url(), &line.split(' ').collect::<Vec<_>>(), b"");
        assert_eq!(done.code, Some(1), "{done:?}");
        done.said
    };
    for (line, said) in [
        ("--group g --key acme dlq", "add --failing"),
        ("--group g --key acme --failing retry", "--failing is for dlq"),
        ("--key acme --failing dlq --yes", "some are for g"),
        ("--group g --key acme --failing dlq", "dead-letters 3 failing jobs of key acme"),
        ("--group g --key acme --failing dlq", "in 1 ordered partition: confirm with --yes"),
    ] {
        let found = refusal(&format!("unblock q {line}"));
        assert!(found.contains(said), "{line}: {found}");
    }
    let command = "unblock q --group g --key acme --failing dlq --yes";
    assert_eq!(cli(&rig, command), "dead-lettered 3 jobs of key acme of queue q for group g\n");
    assert!(cli(&rig, command).starts_with("no job is failing"));
    let statuses: Vec<_> = (0..5).map(|number| job(&mut rig, number)["status"].take()).collect();
    assert_eq!(statuses, ["dead_letter", "completed", "dead_letter", "pending", "processing"]);
    let others = get(&mut rig, "resources/partition-lag?queue=q&key=other&failingOffsets=true");
    assert_eq!(others["partitions"][0]["failingOffsets"], json!([0]));
}
