//! A source that returns after a failover.

use serde_json::{Value, json};

use super::groups::{TENANT, TWO_GROUPS};
use super::site::{Site, item};
use super::{DEMOTE, LINK, PROMOTE, configured, linked};
use crate::client::{call_at, rows};

/// Kills the source after a write that its standby misses, and promotes the standby.
fn fail_over(source: &mut Site, standby: &mut Site) {
    source.push(0..2);
    standby.wait_messages(2);
    source.wait_link(|link| link.to_string().contains("readers"));
    standby.kill_all();
    source.push(100..101);
    source.kill_all();
    standby.start_healthy();
    standby.ok("POST", PROMOTE, "");
}

#[track_caller]
fn assert_refuses(site: &Site) {
    for node in site.all() {
        let (status, body) = site.call_json(node, "POST", "/api/v1/push", &item(200));
        assert_eq!((status, &body["code"]), (503, &json!("standby")), "{body}");
    }
}

fn lock(site: &Site, name: &str) -> u64 {
    let body = json!([{"op": "acquire", "name": name, "ttlSeconds": 600}]).to_string();
    let granted = site.ok("POST", "/api/v1/locks", &body);
    granted["results"][0]["token"].as_u64().unwrap_or_else(|| panic!("{granted}"))
}

fn is_fenced(link: &Value) -> bool {
    link["role"] == "demoted" && link["fenced"].is_object()
}

#[test]
fn a_source_that_returns_confirms_nothing_and_both_sides_alert() {
    let (mut source, mut standby) = linked(1, &[]);
    fail_over(&mut source, &mut standby);
    source.start_healthy();
    assert_refuses(&source);
    let fenced = source.wait_link(is_fenced)["fenced"].clone();
    assert!(
        fenced["cause"] == "promotion" && fenced["uncopiedEntries"].as_u64() > Some(0),
        "{fenced}"
    );
    assert!(source.queen("standby status").failed().contains("this cluster is fenced"));
    assert!(source.metrics().contains("queen_link_fenced 1\n"));
    source.queen("standby demote --yes").warned("is fenced");
    assert_eq!(source.call_json(0, "POST", PROMOTE, "").1["code"], "fenced");
    assert_eq!(source.messages(0), [0, 1, 100], "its last writes can still be read");

    standby.wait_link(|link| link["otherCluster"] == "fenced");
    assert!(standby.queen("standby status").failed().contains("the other cluster is fenced"));
    assert!(standby.metrics().contains("queen_link_other_cluster{state=\"fenced\"} 1\n"));
    let token = lock(&standby, "a");

    // The way back: the cluster that was promoted last wins.
    assert_eq!(source.queen("standby unfence --yes").code, Some(0));
    assert!(lock(&source, "a") > token);
    standby.wait_link(is_fenced);
    assert_refuses(&standby);
    source.push(3..4);
}

#[test]
fn either_direction_of_the_link_is_enough() {
    for missing in ["QUEEN_LINK_SOURCE", "QUEEN_LINK_TOKEN"] {
        let (mut source, mut standby) = linked(1, &[]);
        fail_over(&mut source, &mut standby);
        source.set(missing, "");
        source.start_healthy();
        assert_refuses(&source);
        source.wait_link(is_fenced);
    }
}

#[test]
fn a_running_source_is_fenced_in_every_group() {
    let (source, standby) = linked(1, &TWO_GROUPS);
    source.push(0..1);
    standby.wait_messages(1);
    standby.ok("POST", PROMOTE, "");
    source.wait_link(|link| rows(&link["groups"]).all(is_fenced));
    assert_refuses(&source);
    assert_eq!(call_at(&source.http(0), TENANT, ("POST", "/api/v1/push", &item(7))).0, 503);
    standby.push(1..2);
}

#[test]
fn a_source_that_reaches_nobody_serves_until_it_is_fenced_by_hand() {
    // The standby never starts, but keeps its ports: a promoted standby of another test would fence this source from there.
    let (mut source, _standby) = configured(3, &[]);
    source.start_healthy();
    source.push(0..1);
    source.kill_all();
    source.start_healthy();
    source.push(1..2);
    assert_eq!(source.call_json(0, "POST", DEMOTE, "").1["code"], "no_standby");
    let done = source.queen("standby fence --yes");
    assert!(done.code == Some(0) && done.out.contains("accepts no writes"), "{done:?}");
    assert_refuses(&source);

    let leader =
        source.all().find(|node| source.call_json(*node, "GET", LINK, "").1["leader"] == true);
    let leader = leader.unwrap();
    source.crash_and_restart(leader, &[]);
    assert_eq!(source.wait_link(is_fenced)["fenced"]["cause"], "operator");
    source.kill_all();
    source.start_healthy();
    source.wait_link(is_fenced);
    assert_refuses(&source);
    source.ok("POST", &format!("{LINK}/unfence"), "");
    source.push(2..3);
    source.wait_messages(3);
}

#[test]
fn a_source_that_is_fenced_before_the_promotion_becomes_the_standby() {
    let (source, standby) = linked(1, &[]);
    source.push(0..2);
    source.ok("POST", &format!("{LINK}/fence"), "");
    let fence = source.ok("GET", "/health", "")["raft"]["applied"].clone();
    standby.wait_link(|link| link["position"]["index"] == fence);
    standby.ok("POST", PROMOTE, "");
    standby.push(2..3);
    source.wait_messages(3);
    assert!(source.wait_state("following")["fenced"].is_null());
    let link = standby.wait_link(|link| link["readers"][0]["behindEntries"] == 0);
    assert!(link["otherCluster"].is_null(), "{link}");
}

#[test]
fn a_cluster_that_was_meant_to_follow_confirms_nothing() {
    let (mut source, mut second) = configured(1, &[]);
    source.start_healthy();
    source.push(0..1);
    second.set("QUEEN_LINK_STANDBY", "");
    second.restart(0);
    second.wait_for_line(0, "QUEEN_LINK_STANDBY=true");
    let pushed = second.call(0, "POST", "/api/v1/push", &item(1));
    assert_eq!(pushed.0, 503, "{pushed:?}");
    source.push(1..2);
}
