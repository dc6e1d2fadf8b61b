//! `queen status`, `queen workers`, and what the other commands say about workers and failures.
//! The states that take half a minute are in `tests/browser/findings.test.mjs`.

use serde_json::{Value, json};

use super::{Fresh, cells};
use crate::client::{Client, rows};
use crate::cluster::trio::{Trio, eventually};

const POP: &str =
    "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600";

/// The queue `q` with keys, in which a failed job is retried after an hour.
fn keyed() -> Fresh {
    let rig = Fresh::new(&[]);
    let options = json!({"retryLimit": 100, "retryDelay": 3_600_000, "retryJitter": 0});
    rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": options}));
    rig.cli("limits set q --separator /").printed();
    rig
}

fn failed(delay_ms: u32) -> Value {
    json!({"status": "failed", "error": "no such account", "delayMs": delay_ms})
}

fn codes(report: &Value) -> Vec<&str> {
    rows(&report["findings"]).map(|it| it["code"].as_str().unwrap()).collect()
}

fn worker(address: &str, name: &str) -> Client {
    Client::new(address).with_headers(&format!("x-queen-consumer: {name}\r\n"))
}

#[test]
fn only_the_key_whose_jobs_all_fail_needs_attention() {
    let rig = keyed();
    for key in ["a", "b", "c", "d", "e"] {
        let partition = format!("{key}/1");
        rig.push("q", &partition, &["1"; 41]);
        for _ in 0..40 {
            rig.settle(&partition, json!({}));
        }
        rig.settle(&partition, failed(3_600_000));
    }
    rig.push("q", "dead/1", &["1"; 4]);
    for _ in 0..4 {
        rig.settle("dead/1", json!({"status": "dlq", "error": "no such account"}));
    }
    let keys = rig.cli("keys q --json").json();
    let marks: Vec<_> = rows(&keys).map(|it| json!([it["key"], it["needsAttention"]])).collect();
    assert_eq!(marks[0], json!(["dead", true]), "{marks:?}");
    assert!(marks.len() == 6 && marks[1..].iter().all(|it| it[1] == false), "{marks:?}");
    assert_eq!((&keys[0]["failureRate"], &keys[1]["failureRate"]), (&json!(1.0), &json!(0.0312)));

    let status = rig.cli("status");
    assert_eq!(status.code, Some(3), "{status:?}");
    assert!(status.out.starts_with("1 issue needs attention."), "{}", status.out);
    assert!(status.out.contains(r#"Customer key "dead" of group "g" of queue "q" is failing."#));
    assert!(status.out.contains("The queue has 4 dead letters."), "{}", status.out);
    assert_eq!(rig.cli("status --ignore cap,failing_key").code, Some(0));
    let mistyped = rig.cli("status --ignore failing-keys");
    assert_eq!(mistyped.code, Some(3), "{mistyped:?}");
    assert!(mistyped.said.contains("did you mean failing_key?"), "{mistyped:?}");
    let series =
        |name: &str| rig.node.metric(&format!(r#"queen_group_{name}{{queue="q",group="g"}}"#));
    let names = [
        "completed_messages_total",
        "failed_attempts_total",
        "job_duration_seconds_count",
        "failing_keys",
    ];
    assert_eq!(names.map(series), [200.0, 9.0, 209.0, 1.0].map(Some));

    rig.push("q", "dead/1", &["1"]);
    rig.settle("dead/1", json!({}));
    assert_eq!(codes(&rig.node.get("/api/v1/resources/findings")), ["dead_letters"]);
}

#[test]
fn a_cap_that_keeps_due_timers_back_is_named() {
    for (scope, cap) in
        [("q", "its queue is at its cap"), ("q --key acme", "its customer key is at its cap")]
    {
        let rig = keyed();
        rig.cli(&format!("limits set {scope} --max-backlog 1")).printed();
        let timer = json!({"op": "schedule", "queue": "q", "timerKey": "k", "txn": "late",
            "partition": "acme/1", "delayMs": 0, "payload": "MQ=="});
        rig.push("q", "acme/1", &["1"]);
        rig.node.post("/api/v1/timers", &json!([timer]));
        eventually(|| rig.cli("status").out.contains("Due timers wait for room."));
        assert!(codes(&rig.node.get("/api/v1/resources/findings")).contains(&"cap"));
        assert!(rig.cli("job q late").out.contains(cap));

        rig.settle("acme/1", json!({}));
        eventually(|| !rig.cli("job q late").out.contains(cap));
    }
}

fn fail_all(rig: &Fresh, partition: &str, count: usize) {
    rig.push("q", partition, &vec!["1"; count]);
    for _ in 0..count {
        rig.settle(partition, json!({"status": "dlq", "error": "no such account"}));
    }
}

#[test]
fn pausing_the_failing_key_does_not_blame_its_group() {
    let rig = keyed();
    fail_all(&rig, "acme/1", 12);
    let findings = || rig.node.get("/api/v1/resources/findings");
    assert_eq!(codes(&findings()), ["failing_key"]);
    rig.cli("pause q --key acme").printed();
    assert_eq!(codes(&findings()), ["dead_letters", "paused"]);
}

#[test]
fn an_outage_that_leaves_only_dead_letters_shows_their_error() {
    let rig = keyed();
    for key in 0..5 {
        fail_all(&rig, &format!("{key}/1"), 4);
    }
    let report = rig.node.get("/api/v1/resources/findings");
    assert_eq!(codes(&report), ["jobs_failing"]);
    assert!(report["findings"][0]["effect"].to_string().contains("no such account"), "{report}");
    assert_eq!(report["findings"][0]["command"], "queen dlq --group=g q");
}

#[test]
fn a_node_that_leads_again_has_no_rate_from_its_earlier_term() {
    let trio = Trio::start(&[]);
    let [first, second, _] = trio.leader_first();
    let push = json!({"items": vec![json!({"queue": "q", "payload": 1}); 100]});
    trio.json(first, "POST", "/api/v1/push", &push.to_string());
    for node in [second, first] {
        let id = (node + 1).to_string();
        super::run(&trio.url(node), &["cluster", "transfer-leader", &id], b"").printed();
        eventually(|| trio.leader_first()[0] == node);
    }
    let mut rate = Value::Null;
    eventually(|| {
        let mut report = trio.json(first, "GET", "/api/v1/resources/findings?queues=true", "");
        rate = report["queues"][0]["pushedPerSecond"].take();
        !rate.is_null()
    });
    assert_eq!(rate.as_f64(), Some(0.0));
}

#[test]
fn a_job_that_keeps_failing_is_found_after_a_restart() {
    let rig = keyed();
    rig.push("q", "dead/1", &["1"]);
    for delay_ms in [0, 0, 0, 3_600_000] {
        assert_eq!(rig.cli("status").code, Some(0));
        rig.settle("dead/1", failed(delay_ms));
    }
    let report = rig.node.restarted(&[]).get("/api/v1/resources/findings");
    assert_eq!(
        (codes(&report), &report["findings"][0]["key"]),
        (vec!["failing_key"], &json!("dead"))
    );
    assert!(report["findings"][0]["effect"].to_string().contains("no such account"), "{report}");
}

#[test]
fn a_job_that_waits_for_busy_workers_names_their_keys() {
    let rig = keyed();
    rig.push("q", "acme/1", &["1"]);
    worker(rig.node.address(), "web-3:42").get(POP);
    let item =
        json!({"queue": "q", "partition": "globex/1", "transactionId": "waits", "payload": 1});
    rig.node.post("/api/v1/push", &json!({"items": [item]}));
    // The next process has seen no poll, as after 30 seconds of a long job.
    let rig = Fresh { node: rig.node.restarted(&[]) };
    for line in ["lag q --key globex", "keys q --key globex", "job q waits"] {
        let out = rig.cli(line).out;
        let busy =
            r#"The only worker is busy with customer key "acme", and its oldest job started at 2"#;
        assert!(out.contains(busy) && !out.contains("No consumer has polled"), "{line}: {out}");
    }
    let listed = rig.cli("workers q");
    let row = cells(listed.warned("the leader is new").lines().nth(1).unwrap());
    assert_eq!(row[..4], ["q", "g", "web-3:42 at 127.0.0.1", "busy"]);
    assert!(row[6].starts_with("acme/1@0 since 2"), "{row:?}");
}

#[test]
fn a_worker_is_listed_once_with_its_jobs_and_its_last_renewal() {
    let rig = keyed();
    for partition in ["acme/1", "globex/1"] {
        rig.push("q", partition, &["1"]);
    }
    let leases = [(); 2].map(|()| worker(rig.node.address(), "w1").get(POP)["leaseId"].take());
    assert_eq!(rig.node.call("GET", POP, "").0, 204);
    let group = || rig.node.get("/api/v1/resources/workers")["groups"][0].take();
    let before = group();
    let shown =
        rows(&before["workers"]).map(|it| json!([it["name"], it["state"], it["runningJobs"]]));
    assert_eq!(shown.collect::<Value>(), json!([["w1", "busy", 2], ["127.0.0.1", "polling", 0]]));
    assert_eq!(before["workers"][0]["jobs"][0]["key"], "acme");
    let path = format!("/api/v1/lease/{}/extend", leases[0].as_str().unwrap());
    let contact = |group: &Value| group["workers"][0]["lastContactAt"].as_str().unwrap().to_owned();
    // The time of a poll is derived from the monotonic clock, so it can vary by a millisecond.
    eventually(|| {
        rig.node.post(&path, &json!({"seconds": 600}));
        contact(&group())[..21] > contact(&before)[..21]
    });
}

const REPORT: &str = "/api/v1/workers/report";

fn report(address: &str, running: &Value, ended: &Value) -> u16 {
    let body = json!({"queue": "q", "consumerGroup": "g", "running": running, "ended": ended});
    worker(address, "w1").send("POST", REPORT, &body.to_string()).0
}

#[test]
fn a_long_job_is_the_reported_one_and_not_a_prefetched_lease() {
    let rig = keyed();
    rig.push("q", "prefetched/1", &["1"]);
    worker(rig.node.address(), "w1").get(POP);
    for (acknowledged, advice) in [(true, "is lost if its worker is killed"), (false, "end only")] {
        let job = json!({"partition": "hung/1", "offset": 0, "seconds": 90, "acknowledged": acknowledged});
        assert_eq!(report(rig.node.address(), &json!([job]), &json!([])), 204);
        let found = rig.node.get("/api/v1/resources/findings");
        assert_eq!(
            (codes(&found), &found["findings"][0]["key"]),
            (vec!["long_job"], &json!("hung"))
        );
        let text = found.to_string();
        assert!(text.contains(advice) && !text.contains("restart"), "{text}");
    }
    let group = rig.node.get("/api/v1/resources/workers")["groups"][0].take();
    assert_eq!((&group["liveWorkers"], &group["runningJobs"]), (&json!(1), &json!(1)));
}

#[test]
fn a_report_to_a_follower_adds_to_the_demand_on_every_node() {
    let trio = Trio::start(&[]);
    let nodes = trio.leader_first();
    let push = json!({"items": [{"queue": "q", "payload": 1}]}).to_string();
    trio.json(nodes[0], "POST", "/api/v1/push", &push);
    worker(&trio.http(nodes[1]), "w1").get(POP);
    let job = |acknowledged: bool| json!({"partition": "Default", "offset": 0, "seconds": 1, "acknowledged": acknowledged});
    for (running, expected) in [(json!([job(true), job(true), job(false)]), 3), (json!([]), 1)] {
        assert_eq!(report(&trio.http(nodes[1]), &running, &json!([])), 204);
        for node in nodes {
            let demand =
                trio.json(node, "GET", "/api/v1/resources/queues/q/demand?consumerGroup=g", "");
            assert_eq!(demand["deliverablePartitions"], expected);
        }
    }
}

#[test]
fn an_invalid_report_is_refused() {
    let rig = keyed();
    let job = |seconds: f64| json!({"partition": "p", "offset": 0, "seconds": seconds});
    for (running, ended) in [
        (json!([job(-1.0)]), json!([])),
        (json!([]), json!([job(1e300)])),
        (json!([]), json!(vec![job(1.0); 1001])),
        (json!(vec![job(1.0); 30_000]), json!([])),
        (json!([7]), json!([])),
    ] {
        assert_eq!(report(rig.node.address(), &running, &ended), 400);
    }
}

#[test]
fn a_new_leader_knows_the_running_jobs_and_not_the_idle_workers() {
    let mut trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    let push = json!({"items": [{"queue": "q", "payload": 1}]}).to_string();
    trio.json(follower, "POST", "/api/v1/push", &push);
    worker(&trio.http(follower), "busy").get(POP);
    let idle = worker(&trio.http(follower), "idle").send(
        "GET",
        "/api/v1/pop/queue/q?consumerGroup=h&subscriptionMode=new",
        "",
    );
    assert_eq!(idle.0, 204);
    let live = |trio: &Trio| {
        let (status, report) = trio.call_json(follower, "GET", "/api/v1/resources/workers", "");
        let groups = report["groups"].as_array().filter(|_| status == 200);
        groups.map(|groups| groups.iter().map(|it| it["liveWorkers"].clone()).collect::<Value>())
    };
    assert_eq!(live(&trio), Some(json!([1, 1])));
    trio.kill(leader);
    eventually(|| live(&trio) == Some(json!([1, null])));
    let findings = |trio: &Trio| trio.json(follower, "GET", "/api/v1/resources/findings", "");
    eventually(|| codes(&findings(&trio)) == ["nodes_unreachable"]);
    trio.kill(3 - leader - follower);
    // A leader without a quorum still checks its queues, and a follower does not.
    eventually(|| codes(&findings(&trio)) == ["no_leader"]);
    assert_eq!(super::run(&trio.url(follower), &["status"], b"").code, Some(3));
}

#[test]
fn a_wait_that_a_handler_asks_for_is_excused_and_a_backoff_is_not() {
    let rig = keyed();
    let wait = |name: &str| {
        rig.node.call("GET", POP, "");
        rig.node.metric(&format!(r#"queen_group_{name}_wait_seconds{{queue="q",group="g"}}"#))
    };
    rig.push("q", "polls/1", &["1"]);
    rig.settle("polls/1", failed(0));
    rig.settle("polls/1", json!({"status": "retry", "delayMs": 3_600_000}));
    eventually(|| wait("oldest") >= Some(1.0));
    assert_eq!(wait("unexplained"), Some(0.0));
    assert_eq!(rig.cli("keys q --json").json()[0]["needsAttention"], false);
    for (partition, ack) in [
        ("silent/1", json!({"status": "failed"})),
        ("outage/1", json!({"status": "retry", "delayMs": 3_600_000, "error": "503"})),
    ] {
        rig.push("q", partition, &["1"]);
        rig.settle(partition, ack);
        eventually(|| wait("unexplained") >= Some(1.0));
        rig.cli(&format!("purge q --partition {partition} --yes")).warned("");
        assert_eq!(wait("unexplained"), Some(0.0));
    }
}

#[test]
fn a_held_partition_without_a_key_is_listed_with_a_command_that_works() {
    let rig = Fresh::new(&[]);
    let options = json!({"retryLimit": 0, "onRetriesExhausted": "hold"});
    rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": options}));
    for partition in ["acme", "globex"] {
        rig.push("q", partition, &["1", "2"]);
    }
    rig.settle("acme", failed(0));
    let command = "unblock --group=g --partition=acme q retry";
    for line in ["keys", "keys q"] {
        let listed = rig.cli(line);
        let out = listed.warned(command);
        assert!(out.contains("acme") && out.contains("held") && !out.contains("globex"), "{out}");
    }
    let status = rig.run(&["status", "--json"]);
    let report: Value = serde_json::from_str(&status.out).unwrap();
    assert_eq!((codes(&report), status.code), (vec!["held_partition"], Some(3)));
    // The advice keeps the connection's options, so that it reaches the same broker.
    let elsewhere = "http://127.0.0.1:1";
    let status = super::run(elsewhere, &["status", "--url", &rig.url()], b"");
    let advice = status.out.lines().find_map(|line| line.strip_prefix("  $ queen ")).unwrap();
    let done = super::run(elsewhere, &advice.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!((done.code, rig.cli("status").code), (Some(0), Some(0)), "{done:?}");
}

#[test]
fn a_queue_that_nothing_reads_is_a_note_until_an_application_fetches_from_it() {
    let trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    let push = json!({"items": [{"queue": "q", "payload": 1}]}).to_string();
    trio.json(leader, "POST", "/api/v1/push", &push);
    let cli =
        |line: &str| super::run(&trio.url(follower), &line.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(cli("tail q --from start --count 1").code, Some(0));
    assert!(cli("status").printed().contains("no_group (note): No worker has ever polled"));
    let fetch = json!({"entries": [{"queue": "q", "partition": "Default", "offset": 0}]});
    trio.json(follower, "POST", "/api/v1/fetch", &fetch.to_string());
    let report = cli("status --json").json();
    assert_eq!((codes(&report).len(), &report["queues"][0]["state"]), (0, &json!("waiting")));
    assert!(cli("status nowhere").failed().contains("queue nowhere not found"));
}

#[test]
fn a_purged_dead_letter_is_finished_and_not_completed() {
    let rig = Fresh::new(&[]);
    rig.kill_message("q", "t1", "1");
    rig.cli("dlq purge q --yes").printed();
    for line in ["queues", "queues q"] {
        let out = rig.cli(line).out;
        let [head, row] = [0, 1].map(|at| cells(out.lines().nth(at).unwrap()));
        assert_eq!(row[head.iter().position(|it| *it == "FINISHED").unwrap()], "1");
    }
    assert_eq!(rig.cli("queues --json").json()[0]["messages"]["completed"], 1);
}

#[test]
fn dlq_list_lists_all_dead_letters_unless_a_queue_has_that_name() {
    let rig = Fresh::new(&[]);
    rig.kill_message("q", "first", "1");
    assert!(rig.cli("dlq list").printed().contains("first"));
    assert!(rig.cli("dlq list q").printed().contains("first"));
    assert_eq!(rig.cli("dlq lsit q").code, Some(2));
    assert_eq!(rig.cli("dlq lost").warned("queue lost not found"), "");
    rig.kill_message("list", "second", "1");
    let out = rig.cli("dlq list").out;
    assert!(out.contains("second") && !out.contains("first"), "{out}");
}

#[test]
fn deleting_one_dead_letter_leaves_that_of_another_group() {
    let rig = Fresh::new(&[]);
    rig.kill_message("q", "t1", "1");
    let popped = rig.node.get("/api/v1/pop/queue/q?consumerGroup=h&subscriptionMode=all");
    let ack = json!({"transactionId": "t1", "partitionId": popped["partitionId"], "consumerGroup": "h", "status": "dlq"});
    rig.node.post("/api/v1/ack", &ack);
    let letters = || rig.cli("dlq --json").json();
    let [first, second] = [0, 1].map(|at| letters()[at].take());
    let path = format!("/api/v1/dlq/{}", first["id"].as_str().unwrap());
    assert_eq!([(); 2].map(|()| rig.node.call("DELETE", &path, "").0), [200, 404]);
    assert_eq!(letters(), json!([second]));
}

#[test]
fn the_queue_of_the_timelines_has_no_series() {
    let rig = keyed();
    rig.node.post("/api/v1/configure", &json!({"queue": "q", "options": {"timeline": true}}));
    let item = json!({"queue": "q", "partition": "a/1", "transactionId": "t1", "payload": 1});
    rig.node.post("/api/v1/push", &json!({"items": [item]}));
    rig.settle("a/1", failed(0));
    let events = || rig.node.get("/api/v1/jobs?transactionId=t1")["jobs"][0]["timeline"].take();
    eventually(|| rows(&events()).any(|event| event["type"] == "failed"));
    let page = rig.node.ask("GET", "/metrics/prometheus", "");
    assert!(page.contains(r#"queen_queue_pushed_messages_total{queue="q"} 1"#), "{page}");
    assert_eq!(page.lines().find(|line| line.contains(r#"queue="traces""#)), None);
}

#[test]
fn job_time_omits_the_wait_in_the_worker() {
    let rig = keyed();
    rig.push("q", "acme/1", &["1"]);
    rig.settle("acme/1", json!({"waitedMicros": u32::MAX}));
    let series = |name: &str| {
        rig.node
            .metric(&format!(r#"queen_group_job_duration_seconds_{name}{{queue="q",group="g"}}"#))
    };
    assert_eq!(["count", "sum"].map(series), [Some(1.0), Some(0.0)]);
}
