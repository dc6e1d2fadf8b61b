//! Delivery limits over HTTP. A rate that must not be reached again is so low that no test lasts long enough for a token.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Rig, all_succeed, pop};
use crate::client::Client;
use crate::cluster::trio::{Trio, eventually};

const G: &str = "consumerGroup=g&subscriptionMode=all";
const ALL: &str = "consumerGroup=g&subscriptionMode=all&partitions=50&batch=500";
const NEVER: f64 = 0.000_01;

impl Rig {
    fn limited(limits: &Value, partitions: &[&str]) -> Self {
        let mut rig = Self::new();
        rig.limit("", limits);
        for partition in partitions {
            rig.push("q", partition, 0..10);
        }
        rig
    }

    fn limit(&mut self, query: &str, limits: &Value) {
        let path = format!("/api/v1/limits/q{query}");
        assert_eq!(self.client.send("PUT", &path, &limits.to_string()), (200, limits.clone()));
    }

    fn reason(&mut self, partition: &str) -> Value {
        let path = format!(
            "/api/v1/resources/partition-lag?queue=q&consumerGroup=g&partition={partition}"
        );
        self.client.get(&path)["partitions"][0]["reason"].take()
    }

    /// The deliverable, leased and limited partitions of group `g`.
    fn demand(&mut self) -> [u64; 3] {
        let demand = self
            .client
            .get("/api/v1/resources/queues/q/demand?consumerGroup=g&subscriptionMode=all");
        ["deliverablePartitions", "leasedPartitions", "limitedPartitions"]
            .map(|name| demand[name].as_u64().unwrap())
    }

    /// Starts a pop, and returns once it is the `count`th that waits.
    fn park(&mut self, count: u32, target: &'static str) -> thread::JoinHandle<Vec<Value>> {
        let mut client = self.another();
        let waiter = thread::spawn(move || {
            pop(&mut client, target, &format!("{G}&batch=1&wait=true&timeout=60000"))
        });
        eventually(|| self.node.metric("queen_parked_long_polls") == Some(count.into()));
        waiter
    }
}

/// The partitions of some messages, each once.
fn partitions(messages: &[Value]) -> Vec<&str> {
    let mut names: Vec<_> = messages.iter().map(|it| it["partition"].as_str().unwrap()).collect();
    names.dedup();
    names
}

fn delay_key(message: &Value, ms: u64) -> Value {
    json!({"transactionId": message["transactionId"], "partitionId": message["partitionId"], "leaseId": message["leaseId"],
        "consumerGroup": "g", "status": "retry", "delayMs": ms, "delayKey": true})
}

#[test]
fn limits_are_set_read_and_removed_by_scope_and_go_with_their_queue() {
    let document = json!({"ratePerSecond": 0.5, "maxInFlight": 50, "perKey": {"separator": "/", "share": "time", "ratePerSecond": 5, "burst": 9},
        "keys": {"acme": {"weight": 3, "priority": -1, "ratePerSecond": 50}}});
    let (mut rig, own) = (Rig::limited(&document, &[]), json!({"maxInFlight": 1}));
    rig.limit("?consumerGroup=g", &own);
    let mut rig = rig.restarted(&[]);
    for (query, expected) in
        [("", &document), ("?consumerGroup=g", &own), ("?consumerGroup=h", &document)]
    {
        assert_eq!(&rig.client.get(&format!("/api/v1/limits/q{query}")), expected);
    }
    assert_eq!(
        rig.client.get("/api/v1/limits")["limits"][1],
        json!({"queue": "q", "consumerGroup": "g", "limits": own})
    );
    for deleted in [true, false] {
        assert_eq!(
            rig.client.send("DELETE", "/api/v1/limits/q?consumerGroup=g", "").1["deleted"],
            deleted
        );
    }
    assert_eq!(rig.client.get("/api/v1/limits/q?consumerGroup=g"), document);
    rig.push("q", "a", 0..3);
    assert_eq!(rig.pop("q", ALL).len(), 1);
    assert_eq!(rig.client.send("DELETE", "/api/v1/resources/queues/q", "").0, 200);
    assert_eq!(rig.client.send("GET", "/api/v1/limits/q", "").0, 404);
    rig.push("q", "a", 0..3);
    assert_eq!((rig.pop("q", ALL).len(), rig.client.get("/api/v1/limits/q")), (3, json!({})));
}

#[test]
fn an_invalid_limit_names_its_field_and_changes_nothing() {
    let before = json!({"maxInFlight": 3});
    let mut rig = Rig::limited(&before, &[]);
    for (query, body, field) in [
        ("", r#"{"ratePerSecond":0}"#, "ratePerSecond"),
        ("", r#"{"ratePerSecond":"5"}"#, "ratePerSecond"),
        ("", r#"{"ratePerSecond":1e999}"#, "ratePerSecond"),
        ("", r#"{"ratePerSec":5}"#, "ratePerSec"),
        ("", r#"{"burst":5}"#, "burst"),
        ("", r#"{"maxInFlight":1.5}"#, "maxInFlight"),
        ("", r#"{"maxInFlight":1,"maxInFlight":null}"#, "maxInFlight"),
        ("", r#"{"perKey":{"maxInFlight":0}}"#, "perKey.maxInFlight"),
        ("", r#"{"perKey":{"separator":""}}"#, "perKey.separator"),
        ("", r#"{"perKey":{"weight":2}}"#, "weight"),
        ("", r#"{"perKey":{"share":"cpu"}}"#, "perKey.share"),
        ("", r#"{"keys":{"a":{"share":"time"}}}"#, "share"),
        ("", r#"{"perKey":[]}"#, "perKey"),
        ("", r#"{"keys":{"a":{"weight":0}}}"#, r#"keys["a"].weight"#),
        ("", r#"{"keys":{"a":{"priority":"high"}}}"#, r#"keys["a"].priority"#),
        ("", r#"{"perKey":{"separator":"/"},"keys":{"a/1":{}}}"#, r#"keys["a/1"]"#),
        ("?consumerGroup=", "{}", "consumerGroup"),
        ("?group=g", "{}", "group"),
    ] {
        let (status, error) = rig.client.send("PUT", &format!("/api/v1/limits/q{query}"), body);
        assert!(
            status == 400 && error["error"].as_str().unwrap().contains(field),
            "{body}: {error}"
        );
    }
    assert_eq!(rig.client.get("/api/v1/limits/q"), before);
}

#[test]
fn every_way_to_pop_obeys_a_rate_and_each_group_has_its_own() {
    let limits = json!({"perKey": {"separator": "/", "ratePerSecond": NEVER, "burst": 4}});
    let mut rig = Rig::limited(&limits, &["a/1", "a/2"]);
    rig.configure("q", &json!({"namespace": "n"}));
    let first = rig.pop("q", &format!("{G}&batch=3"));
    let named = rig.pop("q/partition/a%2F2", &format!("{G}&autoAck=true"));
    assert_eq!((first.len(), named.len()), (3, 1));
    let ack = json!({"transactionId": first[2]["transactionId"], "partitionId": first[2]["partitionId"], "consumerGroup": "g"});
    assert_eq!(
        rig.client.post(&format!("/api/v1/ack/pop/q?{G}"), &ack)["next"]["messages"][0],
        Value::Null
    );
    assert_eq!(rig.client.get(&format!("/api/v1/pop?namespace=n&{G}"))["messages"][0], Value::Null);
    // Setting the limits again does not fill the buckets.
    rig.limit("", &json!({"maxInFlight": 9, "perKey": limits["perKey"]}));
    assert_eq!(
        (rig.pop("q/partition/a%2F1", G), rig.reason("a%2F1")),
        (vec![], json!("rate_limited"))
    );
    rig.push("q", "b/1", 0..10);
    assert_eq!(partitions(&rig.pop("q", ALL)), ["b/1"]);
    assert_eq!(rig.pop("q", "partitions=50&batch=500").len(), 8);
}

#[test]
fn a_message_for_a_waiting_pop_obeys_the_limits() {
    let mut rig = Rig::limited(&json!({"ratePerSecond": NEVER, "burst": 12}), &["a"]);
    assert_eq!(rig.pop("q", &format!("{ALL}&autoAck=true")).len(), 10);
    let waiters = [1, 2, 3].map(|count| rig.park(count, "q"));
    for first in [10, 11, 12] {
        rig.push("q", &format!("p{first}"), first..first + 1);
    }
    let [one, two, three] = waiters;
    assert_eq!([one, two].map(|waiter| waiter.join().unwrap().len()), [1, 1]);
    assert_eq!(rig.reason("p12"), "rate_limited");
    rig.limit("", &json!({"ratePerSecond": 20}));
    assert_eq!(partitions(&three.join().unwrap()), ["p12"]);
}

#[test]
fn a_slot_is_freed_however_its_lease_ends() {
    let mut rig =
        Rig::limited(&json!({"perKey": {"separator": "/", "maxInFlight": 1}}), &["a/1", "a/2"]);
    let mut held = rig.pop("q", &format!("{G}&batch=1"));
    for way in ["completed", "failed", "dlq", "release", "seek", "expiry"] {
        assert_eq!((rig.pop("q", ALL), rig.demand()), (vec![], [1, 1, 1]), "{way}");
        let (waiter, lease) = (rig.park(1, "q"), held[0]["leaseId"].as_str().unwrap().to_owned());
        match way {
            "release" => {
                drop(rig.client.post(&format!("/api/v1/lease/{lease}/release"), &json!({})));
            }
            "expiry" => drop(
                rig.client.post(&format!("/api/v1/lease/{lease}/extend"), &json!({"seconds": 1})),
            ),
            "seek" => drop(rig.client.post(
                "/api/v1/consumer-groups/g/queues/q/seek",
                &json!({"timestamp": "2020-01-01T00:00:00Z"}),
            )),
            status => assert!(all_succeed(&rig.ack(Some("g"), &held, status))),
        }
        held = waiter.join().unwrap();
        assert_eq!(held.len(), 1, "{way}");
        // A failed message waits for its retry, which would leave nothing to keep back.
        rig.client.send(
            "POST",
            "/api/v1/unblock",
            r#"{"queue":"q","consumerGroup":"g","partition":"a/2","action":"retry"}"#,
        );
    }
}

#[test]
fn waiting_pops_of_named_partitions_take_turns_by_priority() {
    let limits = json!({"maxInFlight": 1, "keys": {"high": {"priority": 1}}});
    let mut rig = Rig::limited(&limits, &["first", "low", "high"]);
    let mut held = rig.pop("q/partition/first", &format!("{G}&batch=1"));
    let (low, high) = (rig.park(1, "q/partition/low"), rig.park(2, "q/partition/high"));
    for (waiter, name) in [(high, "high"), (low, "low")] {
        assert!(all_succeed(&rig.ack(Some("g"), &held, "completed")));
        assert_eq!(rig.pop("q/partition/first", G), Vec::<Value>::new());
        held = waiter.join().unwrap();
        assert_eq!(partitions(&held), [name]);
    }
}

#[test]
fn keys_share_by_weight_and_a_new_separator_counts_the_leases_again() {
    let many: Vec<String> = (0..30).map(|at| format!("many/{at}")).collect();
    let names: Vec<&str> = many.iter().map(String::as_str).chain(["one/0"]).collect();
    let mut rig = Rig::limited(
        &json!({"perKey": {"separator": "/"}, "keys": {"one": {"weight": 3}}}),
        &names,
    );
    let popped: Vec<_> =
        (0..12).flat_map(|_| rig.pop("q", &format!("{G}&batch=1&autoAck=true"))).collect();
    let of_one = popped.iter().filter(|message| message["partition"] == "one/0").count();
    assert!((8..=10).contains(&of_one), "{of_one}");
    assert_eq!(partitions(&rig.pop("q/partition/many%2F0", G)), ["many/0"]);
    rig.limit("", &json!({"perKey": {"separator": "n", "maxInFlight": 2}}));
    let leased = rig.pop("q", ALL);
    assert_eq!(partitions(&leased).iter().filter(|name| name.starts_with("many")).count(), 1);
    rig.client.send("DELETE", "/api/v1/limits/q", "");
    assert_eq!(partitions(&rig.pop("q", ALL)).len(), 28);
}

#[test]
fn a_delayed_key_stays_delayed_over_a_restart_until_it_is_unblocked() {
    let mut rig = Rig::limited(&json!({"perKey": {"separator": "/"}}), &["a/1", "a/2", "b/1"]);
    let popped = rig.pop("q/partition/a%2F1", G);
    let mut invalid = delay_key(&popped[0], 0);
    invalid["delayMs"] = Value::Null;
    assert_eq!(rig.client.send("POST", "/api/v1/ack", &invalid.to_string()).0, 400);
    assert_eq!(
        rig.client.post("/api/v1/ack", &delay_key(&popped[0], 3_600_000))[0]["success"],
        true
    );
    let mut rig = rig.restarted(&[]);
    assert_eq!(partitions(&rig.pop("q", ALL)), ["b/1"]);
    assert_eq!((rig.reason("a%2F2"), rig.demand()), (json!("key_delayed"), [1, 1, 1]));
    assert_eq!(partitions(&rig.pop("q", "partitions=50&batch=500")).len(), 3);
    rig.client.post(
        "/api/v1/unblock",
        &json!({"queue": "q", "consumerGroup": "g", "partition": "a/2", "action": "retry"}),
    );
    let mut rig = rig.restarted(&[]);
    let popped = rig.pop("q", ALL);
    assert_eq!(partitions(&popped), ["a/2"]);
    // In a transaction, and ending by itself.
    let mut ack = delay_key(&popped[0], 200);
    ack["type"] = json!("ack");
    assert_eq!(
        rig.client.post("/api/v1/transaction", &json!({"operations": [ack]}))["success"],
        true
    );
    assert_eq!(partitions(&rig.pop("q", &format!("{G}&wait=true&timeout=60000"))), ["a/2"]);
}

#[test]
fn demand_counts_the_partitions_that_workers_could_hold() {
    let mut rig = Rig::limited(&json!({}), &["a/1", "a/2", "a/3", "b/1", "b/2", "c/1"]);
    assert_eq!(rig.demand(), [6, 0, 0]);
    rig.client.post("/api/v1/pause", &json!({"queue": "q", "partition": "c/1"}));
    rig.limit("", &json!({"perKey": {"separator": "/", "maxInFlight": 2}, "keys": {"b": {"ratePerSecond": 0.5}}}));
    assert_eq!(rig.demand(), [3, 0, 2]);
    rig.pop("q", &format!("{G}&batch=1"));
    rig.limit("?consumerGroup=g", &json!({"maxInFlight": 4}));
    assert_eq!(rig.demand(), [4, 1, 1]);
    let labels = r#"{queue="q",group="g"}"#;
    let metrics = ["deliverable", "limited"]
        .map(|name| rig.node.metric(&format!("queen_consumer_group_{name}_partitions{labels}")));
    assert_eq!(metrics, [Some(4.0), Some(1.0)]);
}

#[test]
fn a_new_leader_counts_the_leases_and_keeps_the_delays() {
    let mut trio = Trio::start(&[]);
    let [leader, follower, _] = trio.leader_first();
    trio.ask_until_taken(
        follower,
        "PUT",
        "/api/v1/limits/q",
        r#"{"perKey":{"separator":"/","maxInFlight":2}}"#,
    );
    let items = ["a/1", "a/2", "a/3", "b/1", "b/2"]
        .map(|it| json!({"queue": "q", "partition": it, "payload": 1}));
    let mut client = Client::new(&trio.http(follower));
    client.post("/api/v1/push", &json!({"items": items}));
    let delayed = pop(&mut client, "q/partition/b%2F1", G);
    client.post("/api/v1/ack", &delay_key(&delayed[0], 3_600_000));
    let held = pop(&mut client, "q", &format!("{ALL}&leaseSeconds=3600"));
    assert_eq!(partitions(&held), ["a/1", "a/2"]);
    trio.kill(leader);
    let mut client = Client::new(&trio.http(trio.leader()));
    eventually(|| client.send("POST", "/api/v1/configure", r#"{"queue":"other"}"#).0 == 200);
    assert_eq!(pop(&mut client, "q", ALL), Vec::<Value>::new());
    let ack = json!({"transactionId": held[0]["transactionId"], "partitionId": held[0]["partitionId"], "consumerGroup": "g"});
    client.post("/api/v1/ack", &ack);
    assert_eq!(partitions(&pop(&mut client, "q", ALL)), ["a/3"]);
}

#[test]
fn responses_omit_the_default_share() {
    let mut rig = Rig::new();
    for reset in [json!({"share": "messages"}), json!({"share": null}), Value::Null] {
        rig.limit("", &json!({"perKey": {"share": "time"}}));
        let patch = json!({"perKey": reset}).to_string();
        assert_eq!(rig.client.send("PATCH", "/api/v1/limits/q", &patch), (200, json!({})));
    }
}

#[test]
fn with_a_share_of_time_a_key_with_long_leases_yields_to_a_fast_one() {
    let limits = json!({"perKey": {"separator": "/", "share": "time"}});
    let mut rig = Rig::limited(&limits, &["slow/1"]);
    let one = format!("{G}&batch=1&leaseSeconds=600");
    let slow = rig.pop("q", &one);
    rig.push("q", "fast/1", 0..30);
    let run_fast_job = |rig: &mut Rig| {
        let job = rig.pop("q", &one);
        assert_eq!(partitions(&job), ["fast/1"]);
        assert!(all_succeed(&rig.ack(Some("g"), &job, "completed")));
    };
    // The slow job lasts far longer than a fast one, also on a busy machine.
    let started = Instant::now();
    run_fast_job(&mut rig);
    let job_time = (started.elapsed() * 50).clamp(Duration::from_secs(2), Duration::from_secs(15));
    eventually(|| started.elapsed() > job_time);
    assert!(all_succeed(&rig.ack(Some("g"), &slow, "completed")));
    // Keys that share messages would alternate.
    for _ in 0..4 {
        run_fast_job(&mut rig);
    }
    let keys = rig.client.get("/api/v1/resources/keys?sort=share")["keys"].take();
    assert_eq!(keys[0]["key"], "slow");
    assert!(keys[0]["workerShare"].as_f64() > Some(0.5), "{keys}");
    assert!(keys[0]["jobSeconds"].as_f64() > Some(1.9), "{keys}");
}

#[test]
fn a_patch_can_ask_for_no_document_and_keeps_its_warnings() {
    let keys: serde_json::Map<_, _> =
        (0..900).map(|n| (format!("k{n}"), json!({"weight": 2}))).collect();
    let mut rig = Rig::limited(&json!({"keys": keys}), &[]);
    let mut brief = rig.another().with_headers("Prefer: return=minimal\r\n");
    let patch = json!({"keys": {"new": {"weight": 3}}}).to_string();
    assert_eq!(brief.send("PATCH", "/api/v1/limits/q", &patch), (200, json!({"success": true})));
    assert!(brief.warnings.iter().any(|it| it.contains("no separator")), "{:?}", brief.warnings);
    let stored = rig.client.get("/api/v1/limits/q");
    assert_eq!(
        (&stored["keys"]["new"], &stored["keys"]["k7"]["weight"]),
        (&json!({"weight": 3}), &json!(2))
    );
}
