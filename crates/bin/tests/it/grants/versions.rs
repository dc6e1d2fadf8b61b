//! What a cluster refuses or leaves out while a member supports only cluster version 9, 10 or 11.

use std::time::Duration;

use queen_broker::{NodeOptions, SpaceLimits};
use queen_raft::Member;
use queen_testkit::ports::Ports;
use serde_json::json;

use super::{AUTH, Caller, push};
use crate::acceptance::full::{MIB, Served, node_options};
use crate::acceptance::full_cluster::member_options;
use crate::acceptance::volume::Volume;
use crate::cluster::trio::{Trio, eventually};

const SHOP: &str = "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21";

/// The third member runs in this process, because the program always supports the newest version.
/// It checks no tokens, so it must not become the leader.
fn start_third(trio: &Trio, volume: &Volume, version: u32) -> Served {
    let mut cluster = member_options(0, &[Ports::reserve().unwrap()]);
    let peer = |node| Member::at(trio.raft(node), trio.http(node));
    cluster.node = 3;
    cluster.peers = (1..).zip((0..3).map(peer)).collect();
    cluster.listen = Some(trio.raft(2).parse().unwrap());
    "one of three".clone_into(&mut cluster.token);
    cluster.election = Duration::from_mins(10);
    cluster.catalogue = version;
    let defaults = node_options("/data".into(), SpaceLimits::default());
    let options = NodeOptions { cluster: Some(cluster), ..defaults };
    Served::with_options(volume, &options)
}

#[test]
fn named_tenants_kept_limits_and_the_mark_of_a_wait_for_room_need_version_10() {
    let mut trio = Trio::new(
        &[
            &AUTH[..],
            &[
                ("JWT_TENANT_CLAIM", "org"),
                ("QUEEN_DEFAULT_CONSUMED_RETENTION_S", "60"),
                ("QUEEN_DEFAULT_TIMELINE", "true"),
            ],
        ]
        .concat(),
    );
    trio.restart(0);
    trio.restart(1);
    let volume = Volume::new(256 * MIB);
    let third = start_third(&trio, &volume, 9);
    let await_version = |version: u32| {
        let has_it = |node| trio.health(node).1["raft"]["clusterVersion"] == version;
        eventually(|| has_it(0) && has_it(1));
    };
    await_version(9);
    let address = trio.http(trio.leader());
    let admin = Caller::new(&address, &json!({"sub": "a", "role": "admin", "org": SHOP}));
    let grants = "manage queue=q partition=acme/*";
    let narrow = Caller::new(&address, &json!({"sub": "n", "queen_grants": grants, "org": SHOP}));
    let operator = Caller::new(&address, &json!({"role": "admin", "org": "*"})).naming(SHOP);
    admin.ok(&push(&[("q", "acme/1"), ("q", "globex/1"), ("jobs", "p")]));
    admin.ok(r#"POST /api/v1/configure {"queue":"jobs","options":{"maxDeliveries":1}}"#);
    let limits = r#"{"perKey":{"separator":"/"},"keys":{"acme":{"maxBacklog":5}}}"#;
    admin.ok(&format!("PUT /api/v1/limits/q {limits}"));
    let purge = r#"POST /api/v1/purge {"queue":"q","partition":"globex/1"}"#;
    let erase = r#"POST /api/v1/erasures {"queue":"q","partitionPrefix":"acme/"}"#;
    let wait_for_room = || {
        let mut ack = super::ack_of(&admin.pop("jobs", "p"));
        ack["status"] = json!("retry");
        ack["delayMs"] = json!(3_600_000);
        ack["waitingForRoom"] = json!(true);
        assert_eq!(admin.ok(&format!("POST /api/v1/ack {ack}"))[0]["dlq"], false);
        let lag = admin.ok("GET /api/v1/resources/partition-lag?queue=jobs");
        let retry =
            json!({"queue": "jobs", "consumerGroup": "g", "partition": "p", "action": "retry"});
        admin.ok(&format!("POST /api/v1/unblock {retry}"));
        lag["partitions"][0]["reason"].clone()
    };

    let pause = r#"POST /api/v1/pause {"queue":"q","key":"acme"}"#;
    let of_key = r#"POST /api/v1/erasures {"queue":"q","key":"acme"}"#;
    let verified = "POST /api/v1/backup/verified";
    let root = Caller::new(&address, &json!({"role": "admin", "org": "*"}));

    for (caller, request) in
        [(&operator, purge), (&narrow, erase), (&admin, pause), (&admin, of_key), (&root, verified)]
    {
        let (status, body) = caller.send(request);
        assert!(status >= 400 && body.contains("cluster_version"), "{request}: {status} {body}");
    }
    assert_eq!(admin.ok("GET /api/v1/resources/queues/q")["totals"]["total"], 2);
    assert_eq!(wait_for_room(), "backoff");

    third.stop().unwrap();
    let third = start_third(&trio, &volume, 10);
    await_version(10);
    assert_eq!(wait_for_room(), "waiting_for_room");
    operator.ok(purge);
    admin.ok(pause);
    root.ok(verified);
    let created = admin.ok(r#"POST /api/v1/configure {"queue":"new"}"#);
    assert_eq!(created["options"]["consumedRetentionSeconds"], 0);
    assert_eq!(created["options"]["timeline"], false);
    let record = r#"POST /api/v1/configure {"queue":"q","timeline":true}"#;
    let declare = r#"POST /api/v1/configure {"queue":"q","options":{"declaredGroupsOnly":true}}"#;
    let retain = r#"POST /api/v1/configure {"queue":"q","consumedRetentionSeconds":1}"#;
    for request in [retain, record, declare, "POST /api/v1/backup/history"] {
        let (status, body) = root.send(request);
        assert!(status >= 400 && body.contains("cluster version 11"), "{request}: {status} {body}");
    }
    narrow.ok(erase);
    eventually(|| admin.ok("GET /api/v1/resources/queues/q")["totals"]["total"] == 0);
    assert_eq!(admin.ok("GET /api/v1/limits/q")["keys"]["acme"]["maxBacklog"], 5);
    third.stop().unwrap();
}

#[test]
fn a_share_of_time_and_unordered_jobs_need_version_12() {
    let unordered = |is_on: bool| {
        format!(r#"POST /api/v1/configure {{"queue":"q","unorderedSpread":{is_on}}}"#)
    };
    let jobs = r#"POST /api/v1/configure {"queue":"mail","options":{"preset":"jobs"}}"#;
    let mut trio = Trio::new(&AUTH);
    trio.restart(0);
    trio.restart(1);
    let volume = Volume::new(256 * MIB);
    let third = start_third(&trio, &volume, 11);
    for node in [0, 1] {
        eventually(|| trio.health(node).1["raft"]["clusterVersion"] == 11);
        let address = trio.http(node);
        let admin = Caller::admin(&address);
        for method in ["PUT", "PATCH"] {
            let request = |share| {
                format!(
                    "{method} /api/v1/limits/q {}",
                    json!({"perKey": {"separator": "/", "share": share}})
                )
            };
            admin.ok(&request("messages"));
            let (status, body) = admin.send(&request("time"));
            assert!(status >= 400 && body.contains("cluster version 12"), "{status} {body}");
        }
        admin.ok(&unordered(false));
        for request in [&unordered(true), jobs] {
            let (status, body) = admin.send(request);
            assert!(status >= 400 && body.contains("cluster version 12"), "{status} {body}");
        }
        assert_eq!(admin.send("GET /api/v1/resources/queues/mail").0, 404);
    }
    third.stop().unwrap();
    let third = start_third(&trio, &volume, 12);
    eventually(|| (0..2).all(|node| trio.health(node).1["raft"]["clusterVersion"] == 12));

    // The preset needs the grant that setting the queue's limits needs.
    let follower = trio.http(1 - trio.leader());
    let admin = Caller::admin(&follower);
    Caller::granted(&follower, "manage queue=mail group=g").refused(jobs);
    Caller::granted(&follower, "manage queue=mail").ok(jobs);
    assert_eq!(admin.ok("GET /api/v1/limits/mail")["perKey"]["share"], "time");

    // A follower forwards the header, and it widens no grant.
    admin.ok(&unordered(true));
    admin.ok(&push(&[("q", "spread-0"), ("q", "spread-0"), ("q", "spread-1")]));
    admin.pop("q", "spread-1");
    let mut narrow = Caller::granted(&follower, "consume queue=q partition=spread-0");
    narrow.header += "x-queen-unordered: true\r\n";
    for offset in [0, 1] {
        let message = narrow.pop("q", "spread-0");
        assert!(message["offset"] == offset && message["unordered"] == true, "{message}");
    }
    narrow.refused("GET /api/v1/pop/queue/q/partition/spread-1?consumerGroup=g");
    let lag = "GET /api/v1/resources/partition-lag?queue=q&consumerGroup=g&partition=spread-";
    assert_eq!(narrow.ok(&format!("{lag}0"))["partitions"][0]["unordered"]["running"], 2);
    assert!(!narrow.send(&format!("{lag}1")).1.contains("running"));
    third.stop().unwrap();
}
