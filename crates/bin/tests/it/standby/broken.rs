//! A standby that falls behind the purge point of its source.

use serde_json::Value;

use super::site::Site;
use super::{DEMOTE, LINK, linked};
use crate::cluster::EAGER;
use crate::cluster::trio::eventually;

fn wait_broken(source: &Site) -> Value {
    let link = source.wait_link(|link| link["readers"][0]["missingEntries"].as_u64() > Some(0));
    assert_eq!(link["readers"][0]["broken"], true, "{link}");
    let status = source.queen("standby status");
    assert!(
        status.code == Some(1) && status.said.contains("entries that it needs are purged"),
        "{status:?}"
    );
    link
}

fn wait_halted(standby: &Site) {
    let link = standby.wait_link(|link| link["follower"]["missingEntries"].as_u64() > Some(0));
    let follower = &link["follower"];
    assert_eq!(follower["state"], "halted");
    assert!(follower["lagEntries"].as_u64() >= follower["missingEntries"].as_u64(), "{link}");
    assert!(standby.queen("standby status").failed().contains("the source has purged"));
    assert!(standby.queen("standby promote").failed().contains("the link is broken"));
    assert!(!standby.metrics().contains("queen_link_missing_entries 0\n"));
}

#[test]
fn both_clusters_report_what_is_missing_until_the_standby_is_removed() {
    let settings = [&EAGER[..], &[("QUEEN_LINK_HOLD_S", "3"), ("QUEEN_LINK_NAME", "dr")]].concat();
    let (mut source, mut standby) = linked(1, &settings);
    source.push(0..2);
    standby.wait_messages(2);
    let position = standby.wait_state("following")["position"]["index"].as_u64().unwrap();
    source.wait_link(|link| link["readers"].is_array());
    standby.kill_all();
    source.push_until_purged(2, position + 20);
    assert_eq!(source.queen("standby status").code, Some(1));
    wait_broken(&source);
    assert!(source.metrics().contains("queen_link_reader_broken{reader=\"dr\"} 1\n"));
    source.kill_all();
    source.start_healthy();
    wait_broken(&source);
    assert_eq!(source.ok("GET", "/health", "")["raft"]["link"]["readers"][0]["broken"], true);

    standby.start_healthy();
    wait_halted(&standby);
    wait_broken(&source);
    assert_eq!(source.call_json(0, "POST", DEMOTE, "").1["code"], "no_standby");
    eventually(|| standby.dir(0).join("raft/link_gap.json").exists());
    source.kill_all();
    standby.kill_all();
    standby.start_healthy();
    wait_halted(&standby);

    standby.kill_all();
    source.start_healthy();
    assert!(source.queen("standby forget other --yes").failed().contains("no standby is named"));
    assert_eq!(source.call_json(0, "POST", &format!("{LINK}/forget"), "").0, 400);
    assert_eq!(source.queen("standby forget dr --yes").code, Some(0));
    assert_eq!(source.queen("standby status").code, Some(0));
    source.push(1_000_000..1_000_001);
}

#[test]
fn a_standby_is_removed_from_every_node() {
    let (mut source, mut standby) =
        (Site::new(0, 3, &[]), Site::new(1, 1, &[("QUEEN_LINK_NAME", "dr")]));
    standby.read_from(&source);
    standby.set("QUEEN_LINK_STANDBY", "true");
    source.start_healthy();
    standby.start_healthy();
    source.push(0..1);
    let lists = |node| source.call_json(node, "GET", LINK, "").1["readers"].is_array();
    eventually(|| source.all().all(lists));
    standby.kill_all();
    source.ok("POST", &format!("{LINK}/forget?name=dr"), "");
    eventually(|| !source.all().any(lists));
    source.push(1..2);
    source.wait_messages(2);
}
