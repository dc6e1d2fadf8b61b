//! A token for `acme/*` sees and changes only that key.

use serde_json::{Value, json};

use super::{Caller, ack_of, push, start};
use crate::client::rows;
use crate::cluster::trio::eventually;

const PARTITIONS: [&str; 4] = ["acme", "acme/1", "acme2/1", "globex/1"];

fn names<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    let mut names: Vec<_> = rows(list).map(|row| row[field].as_str().unwrap()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[test]
fn it_lists_and_pauses_the_key_and_skips_the_partition_of_that_name() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let narrow = Caller::granted(node.address(), "manage queue=q partition=acme/*");
    admin.ok(r#"PUT /api/v1/limits/q {"perKey":{"separator":"/"},"keys":{"globex":{"weight":2}}}"#);
    for partition in PARTITIONS {
        admin.ok(&push(&[("q", partition); 2]));
        let mut ack = ack_of(&admin.pop("q", &partition.replace('/', "%2F")));
        ack["status"] = json!("dlq");
        admin.ok(&format!("POST /api/v1/ack {ack}"));
    }
    let keys = narrow.ok("GET /api/v1/resources/keys")["keys"].take();
    assert_eq!((names(&keys, "key"), &keys[0]["backlog"]), (vec!["acme"], &json!(1)));
    // A share would reveal how busy the other keys are.
    assert!(keys[0]["workerShare"].is_null() && keys[0]["jobSeconds"].is_number(), "{keys}");
    assert!(admin.ok("GET /api/v1/resources/keys")["keys"][0]["workerShare"].is_number());
    for (route, list) in [
        ("resources/partition-lag?", "partitions"),
        ("dlq?", "messages"),
        ("messages?", "messages"),
        ("messages/search?text=1&", "messages"),
    ] {
        let request = |key: &str| format!("GET /api/v1/{route}queue=q&key={key}");
        assert_eq!(names(&admin.ok(&request("acme"))[list], "partition"), ["acme", "acme/1"]);
        assert_eq!(names(&narrow.ok(&request("acme"))[list], "partition"), ["acme/1"], "{route}");
        narrow.refused(&request("acme2"));
    }
    for scope in [r#""key":"acme2""#, r#""partitionPrefix":"acme""#] {
        for route in ["pause", "resume", "purge", "erasures", "export"] {
            narrow.refused(&format!(r#"POST /api/v1/{route} {{"queue":"q",{scope}}}"#));
        }
        narrow
            .refused(&format!(r#"POST /api/v1/unblock {{"queue":"q","action":"retry",{scope}}}"#));
    }
    admin.ok(r#"POST /api/v1/pause {"queue":"q","key":"globex"}"#);
    narrow.ok(r#"POST /api/v1/pause {"queue":"q","key":"acme"}"#);
    assert_eq!(names(&narrow.ok("GET /api/v1/resources/pauses")["pauses"], "key"), ["acme"]);
    assert!(admin.pop("q", "acme%2F1").is_null());

    let token = narrow.header.trim().rsplit(' ').next().unwrap();
    for verb in ["export", "purge --yes", "erase --yes"] {
        let line = format!("{verb} q --key acme --token {token}");
        let done = crate::commands::run(&node.url(), &line.split(' ').collect::<Vec<_>>(), b"");
        done.warned(r#"skipped any partition named just "acme""#);
    }
    let left = || admin.ok("GET /api/v1/messages?queue=q")["messages"].take();
    eventually(|| names(&admin.ok("GET /api/v1/dlq")["messages"], "partition").len() == 3);
    assert_eq!(names(&left(), "partition"), ["acme", "acme2/1", "globex/1"]);
    // The pause also covers the partition that the erasure has skipped.
    assert_eq!(
        names(&admin.ok("GET /api/v1/resources/pauses")["pauses"], "key"),
        ["acme", "globex"]
    );
}

#[test]
fn it_is_not_told_of_spread_jobs_without_a_key() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let narrow = Caller::granted(node.address(), "manage queue=q partition=acme/*");
    admin.ok(r#"PUT /api/v1/limits/q {"perKey":{"separator":"/"}}"#);
    admin.ok(&push(&[("q", "acme/1"), ("q", "spread-1")]));
    let list = "GET /api/v1/resources/keys?sort=share";
    assert_eq!(admin.ok(list)["keylessSpreadQueues"], json!(["q"]));
    assert_eq!(narrow.ok(list).get("keylessSpreadQueues"), None);
    narrow.refused(r#"PATCH /api/v1/limits/q {"perKey":{"share":"time"}}"#);
}

#[test]
fn it_sees_only_its_own_workers_and_findings() {
    let node = start(&[]);
    let admin = Caller::admin(node.address());
    let narrow = Caller::granted(node.address(), "read queue=q partition=acme/*");
    admin.ok(r#"PUT /api/v1/limits/q {"perKey":{"separator":"/"}}"#);
    admin.ok(&push(&[("q", "acme/1"), ("q", "acme/2"), ("q", "globex/1"), ("secret", "p")]));
    admin.pop("q", "acme%2F1");
    Caller::new(node.address(), &json!({"sub": "globex-worker", "role": "admin"}))
        .pop("q", "globex%2F1");
    for key in ["acme", "globex"] {
        admin.ok(&format!(r#"POST /api/v1/pause {{"queue":"q","key":"{key}"}}"#));
    }
    for path in ["workers", "findings?queues=true"] {
        let seen =
            |caller: &Caller| caller.ok(&format!("GET /api/v1/resources/{path}")).to_string();
        assert!(seen(&admin).contains("globex") && seen(&narrow).contains("acme"), "{path}");
        for hidden in ["globex", "secret"] {
            assert!(!seen(&narrow).contains(hidden), "{}", seen(&narrow));
        }
    }
    assert_eq!(narrow.ok("GET /api/v1/resources/workers")["groups"][0]["liveWorkers"], json!(null));
}
