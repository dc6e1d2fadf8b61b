//! What a standby serves and refuses, and what survives its promotion.

use queen_tls::testing::Authority;
use serde_json::{Value, json};

use super::site::{Site, item};
use super::{DEMOTE, LINK, PROMOTE, configured, linked, voters};
use crate::client::call_at;
use crate::cluster::trio::eventually;

const KEY: &str = "/api/v1/kv/space/key";
const VALUE: &str = r#"{"value":7,"forever":true}"#;
const POP: &str =
    "/api/v1/pop/queue/q?consumerGroup=g&subscriptionMode=all&batch=1&leaseSeconds=600";

/// One write of each family of routes.
const WRITES: &str = r#"POST /api/v1/push {"items":[{"queue":"q","payload":1}]}
GET /api/v1/pop/queue/q
GET /api/v1/pop/queue/q?consumerGroup=g&wait=true&timeout=200
GET /api/v1/pop/queue/absent?wait=true&timeout=200
GET /api/v1/pop/queue/q/partition/Default
GET /api/v1/pop?namespace=n
POST /api/v1/ack {"transactionId":"0","partitionId":"<id>"}
POST /api/v1/lease/01a2ae70-7c32-77cb-b8b8-6b737764557d/extend {"seconds":5}
POST /api/v1/transaction {"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}
POST /api/v1/ack/pop/q {"transactionId":"0","partitionId":"<id>"}
POST /api/v1/transaction/pop/q {"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}
POST /api/v1/transaction/batch {"transactions":[{"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}]}
POST /api/v1/transaction/batch/pop/q {"transactions":[{"operations":[{"type":"push","items":[{"queue":"q","payload":1}]}]}]}
POST /api/v1/configure {"queue":"q","options":{"retryLimit":9}}
POST /api/v1/cancel {"queue":"q","partition":"Default","transactionId":"0"}
POST /api/v1/purge {"queue":"q","all":true}
POST /api/v1/erasures {"queue":"q","all":true}
PUT /api/v1/quota {"maxBytes":1}
POST /api/v1/imports/01a2c5a8-305e-7252-92cc-518c2970abed/lines?queue=q&to=1 {"type":"message","partition":"p","transactionId":"i","payload":1}
DELETE /api/v1/resources/queues/q
DELETE /api/v1/consumer-groups/g
POST /api/v1/consumer-groups/g/queues/q/seek {"toEnd":true}
PUT /api/v1/kv/space/key {"value":2,"forever":true}
DELETE /api/v1/kv/space/key
POST /api/v1/kv [{"op":"incr","ns":"space","key":"n","delta":1,"forever":true}]
POST /api/v1/locks [{"op":"acquire","name":"n","ttlSeconds":60}]
POST /api/v1/timers [{"op":"schedule","queue":"q","timerKey":"k","delayMs":1,"txn":"t","payload":"Nw=="}]
DELETE /api/v1/timers/q/k
POST /api/v1/traces {"transactionId":"0","partitionId":"<id>","data":{}}
POST /streams/v1/queries {"name":"n","source_queue":"q","config_hash":"h"}
POST /api/v1/ephemeral/push {"queue":"e","messages":[{"payload":1}]}
GET /api/v1/ephemeral/pop?queue=e
POST /api/v1/ephemeral/configure {"queue":"e","options":{}}
POST /api/v1/system/kv-timers {"kv":false}"#;

fn ack(site: &Site, popped: &Value) {
    let message = &popped["messages"][0];
    let body = json!({
        "transactionId": message["transactionId"], "partitionId": message["partitionId"],
        "leaseId": message["leaseId"], "consumerGroup": "g", "status": "completed",
    });
    let response = site.ok("POST", "/api/v1/ack", &body.to_string());
    assert_eq!(response[0]["success"], true, "{response}");
}

#[test]
fn every_node_serves_reads_and_refuses_writes() {
    let (source, standby) = linked(voters(), &[]);
    source.push(0..1);
    let partition = source.ok("GET", POP, "")["partitionId"].clone();
    source.ok("PUT", KEY, VALUE);
    source.push(1..2);
    standby.wait_messages(2);
    let mut accepted = Vec::new();
    for node in standby.all() {
        assert_eq!(standby.call_json(node, "GET", KEY, "").1["value"], 7);
        let (status, health) = standby.call_json(node, "GET", "/health", "");
        assert_eq!((status, &health["raft"]["link"]["role"]), (200, &json!("standby")), "{health}");
        for line in WRITES.replace("<id>", partition.as_str().unwrap()).lines() {
            let words: Vec<_> = line.splitn(3, ' ').chain([""]).collect();
            let (status, body) = standby.call_json(node, words[0], words[1], words[2]);
            if status != 503 || body["code"] != "standby" {
                accepted.push(format!("node {node}, {line}: {status} {body}"));
            }
        }
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
    assert!(
        standby.queen("kv put space key 1 --forever").failed().contains("is a standby cluster")
    );
    assert_eq!(standby.call_json(0, "POST", DEMOTE, "").1["code"], "already_standby");
    let (status, refused) = source.call_json(0, "POST", PROMOTE, "");
    assert_eq!((status, &refused["code"]), (409, &json!("not_standby")));

    let name = standby.wait_state("following")["name"].clone();
    source.wait_link(|link| link["readers"][0]["name"] == name && link["holding"] == true);
    assert!(source.metrics().contains("queen_link_readers 1\n"));
    assert!(standby.metrics().contains("queen_link_role{role=\"standby\"} 1\n"));
    let shown = standby.queen("standby status");
    assert!(shown.code == Some(0) && shown.out.contains("following"), "{shown:?}");

    let index = source.ok("POST", "/api/v1/system/raft/digest", "")["index"].clone();
    standby.wait_link(|link| link["follower"]["digest"] == json!({"index": index, "equal": true}));
}

#[test]
fn state_carries_over_a_failover() {
    let (mut source, standby) = linked(voters(), &[]);
    source.push(0..3);
    ack(&source, &source.ok("GET", POP, ""));
    let leased = source.ok("GET", POP, "");
    let version = source.ok("PUT", KEY, VALUE)["version"].as_u64().unwrap();
    source.push(3..4);
    standby.wait_messages(4);
    source.kill_all();

    for (path, body) in [
        (PROMOTE, r#"{"token":""}"#),
        (PROMOTE, r#"{"token":null}"#),
        (PROMOTE, r#"{"tokne":"x"}"#),
        (&format!("{PROMOTE}?token=x"), ""),
    ] {
        assert_eq!(standby.call_json(0, "POST", path, body).0, 400, "{path} {body}");
    }
    let unconfirmed = standby.queen("standby promote");
    assert!(unconfirmed.failed().contains("will be lost") && unconfirmed.said.contains("--yes"));
    assert_eq!(standby.ok("GET", LINK, "")["role"], "standby");

    // Two operators at once, each of whom writes immediately.
    let addresses = [standby.http(0), standby.http(standby.all().end - 1)];
    std::thread::scope(|scope| {
        for address in &addresses {
            scope.spawn(move || {
                let (status, body) = call_at(address, "", ("POST", PROMOTE, ""));
                assert!(status == 200 && body.contains(r#""role":"promoted""#), "{body}");
                let (status, body) = call_at(address, "", ("POST", "/api/v1/push", &item(4)));
                assert!(status == 201 && body.contains(r#""offset":4"#), "{body}");
            });
        }
    });
    let repeated = standby.ok("POST", "/api/v1/push", &item(1));
    assert_eq!((&repeated[0]["status"], &repeated[0]["offset"]), (&json!("duplicate"), &json!(1)));
    assert_eq!(standby.call_json(0, "GET", POP, "").0, 204, "the source's lease still holds");
    ack(&standby, &leased);
    assert_eq!(standby.ok("GET", POP, "")["messages"][0]["data"], 2);
    assert_eq!(standby.ok("GET", KEY, "")["version"], version);
    // The two promotions advanced the counter once.
    assert_eq!(standby.ok("PUT", KEY, VALUE)["version"].as_u64().unwrap() >> 32, 1);
    standby.ok("POST", "/api/v1/ephemeral/push", r#"{"queue":"e","messages":[{"payload":1}]}"#);
    standby.wait_messages(5);
}

#[test]
fn a_timer_that_is_due_during_the_switch_fires_once() {
    let (source, standby) = linked(1, &[]);
    source.wait_link(|link| link["readers"].is_array());
    let timer = r#"[{"op":"schedule","queue":"q","timerKey":"k","delayMs":500,"txn":"t","payload":"MA=="}]"#;
    source.ok("POST", "/api/v1/timers", timer);
    let token = source.ok("POST", DEMOTE, "")["token"].clone();
    assert!(!source.ok("GET", "/health", "").to_string().contains(token.as_str().unwrap()));
    // On a slow machine it has fired on the source, which is as good.
    let due = std::time::Instant::now() + std::time::Duration::from_millis(600);
    let before = source.messages(0);
    eventually(|| std::time::Instant::now() > due);
    assert_eq!(source.messages(0), before, "a demoted cluster fires no timer");
    standby.ok("POST", PROMOTE, &json!({"token": token}).to_string());
    standby.wait_messages(1);
    standby.push(1..2);
    source.wait_messages(2);
    assert_eq!(standby.ok("GET", "/api/v1/timers/q/k", "")["found"], false);
    // No key versions are skipped. The rows that list both clusters take the first few.
    assert!(standby.ok("PUT", KEY, VALUE)["version"].as_u64().unwrap() < 10);
}

#[test]
fn the_link_uses_the_tls_of_the_raft_port() {
    let home = tempfile::tempdir().unwrap();
    let (mut source, mut standby) = configured(1, &[]);
    let mut authorities = String::new();
    for (site, name) in [(&mut source, "source"), (&mut standby, "standby")] {
        let issued = Authority::new(name).unwrap().issue(&["127.0.0.1"]).unwrap();
        let paths = issued.write(home.path(), name).unwrap();
        site.set("QUEEN_RAFT_TLS_CERT_FILE", paths.certificate.to_str().unwrap());
        site.set("QUEEN_RAFT_TLS_KEY_FILE", paths.key.to_str().unwrap());
        site.set("QUEEN_RAFT_TLS_CA_FILE", paths.ca.to_str().unwrap());
        authorities.push_str(&std::fs::read_to_string(&paths.ca).unwrap());
    }
    let both = home.path().join("both.crt");
    std::fs::write(&both, authorities).unwrap();
    source.set("QUEEN_RAFT_TLS_CA_FILE", both.to_str().unwrap());
    source.start_healthy();
    source.push(0..2);
    standby.start_healthy();
    assert_eq!(standby.wait_error("certificate"), "waiting");
    standby.kill_all();
    standby.set("QUEEN_RAFT_TLS_CA_FILE", both.to_str().unwrap());
    standby.start_healthy();
    standby.wait_messages(2);
}
