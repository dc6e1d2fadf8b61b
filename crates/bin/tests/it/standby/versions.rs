//! A source that supports an older cluster version than its standby.

use queen_broker::{NodeOptions, SpaceLimits};
use queen_model::KINDS_VERSION;
use queen_testkit::ports::Ports;
use serde_json::json;

use super::LINK;
use super::site::{Site, item};
use crate::acceptance::full::{MIB, Served, node_options};
use crate::acceptance::full_cluster::member_options;
use crate::acceptance::volume::Volume;
use crate::cluster::trio::{eventually, until_taken, wait};
use crate::commands::run;

/// A source of one node, in this process, because the program always supports the newest version.
fn start_source(volume: &Volume, ports: &[Ports], standby: &Site, version: u32) -> Served {
    let mut cluster = member_options(0, ports);
    cluster.catalogue = version;
    let mut options = NodeOptions {
        cluster: Some(cluster),
        ..node_options("/data".into(), SpaceLimits::default())
    };
    options.link.token = "link token 0".into();
    options.link.sources = vec![standby.raft(0)];
    options.link.source_token = "link token 1".into();
    options.link.placement = queen_groups::Placement::new(1, "").unwrap().text_of(0);
    Served::with_options(volume, &options)
}

#[test]
fn a_switchover_that_the_source_could_not_follow_needs_to_be_forced() {
    let (volume, ports) = (Volume::new(256 * MIB), [Ports::reserve().unwrap()]);
    let mut standby = Site::new(1, 1, &[("QUEEN_LINK_STANDBY", "true")]);
    standby.set("QUEEN_LINK_SOURCE", &ports[0].raft().to_string());
    standby.set("QUEEN_LINK_SOURCE_TOKEN", "link token 0");
    standby.start_healthy();
    let link = |source: &Served| source.ask("GET", LINK, "").1;
    let source = start_source(&volume, &ports, &standby, KINDS_VERSION - 1);
    let is_refused = || {
        let link = link(&source);
        link["readers"].is_array() && link["failbackError"].to_string().contains("upgrade")
    };
    wait(is_refused, || link(&source).to_string());
    until_taken(&ports[0].http().to_string(), "POST", "/api/v1/push", &item(0));
    standby.wait_messages(1);
    let (from, to) = (source.url(), standby.url(0));
    let switch = |flag| run(&from, &["standby", "switchover", "--yes", "--to", &to, flag], b"");
    let refused = switch("--timeout=1s");
    let version = format!("cluster version {KINDS_VERSION}");
    for part in [&version, "--no-failback", "nothing was changed"] {
        assert!(refused.failed().contains(part), "{refused:?}");
    }
    assert_eq!(link(&source)["role"], "primary");
    assert_eq!(standby.ok("GET", LINK, "")["role"], "standby");

    let forced = switch("--no-failback");
    assert!(forced.code == Some(0) && forced.out.contains("is promoted"), "{forced:?}");

    // This source has not listed itself, and an erasure waits for it all the same.
    let scope = json!({"queue": "q", "partition": "Default"}).to_string();
    let id = standby.json(0, "POST", "/api/v1/erasures", &scope)["id"].clone();
    standby.wait_for(&format!("/api/v1/erasures/{}", id.as_str().unwrap()), |status| {
        status["waitingFor"].to_string().contains("standby standby-")
    });

    source.stop().unwrap();
    let source = start_source(&volume, &ports, &standby, KINDS_VERSION);
    eventually(|| link(&source)["follower"]["state"] == "following");
    source.stop().unwrap();
}
