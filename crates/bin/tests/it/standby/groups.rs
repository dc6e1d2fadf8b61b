//! Clusters with several Raft groups.

use serde_json::{Value, json};

use super::site::item;
use super::switchover::switch;
use super::{LINK, PROMOTE, configured, linked};
use crate::client::call_at;

pub(super) const TENANT: &str = "x-queen-tenant: 7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21\r\n";

/// The default tenant is in group 1.
pub(super) const TWO_GROUPS: [(&str, &str); 4] = [
    ("QUEEN_RAFT_GROUPS", "2"),
    ("QUEEN_TENANT_GROUPS", "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21=0"),
    ("QUEEN_TENANCY_HEADER", "true"),
    ("QUEEN_KV_TRUSTED_PROXY", "true"),
];

#[test]
fn a_switchover_covers_every_group() {
    let (source, standby) = linked(1, &TWO_GROUPS);
    let push = |address: String| call_at(&address, TENANT, ("POST", "/api/v1/push", &item(7)));
    source.push(0..3);
    assert_eq!(push(source.http(0)).0, 201);
    assert_eq!(push(standby.http(0)).0, 503);
    assert_eq!(call_at(&standby.http(0), TENANT, ("POST", PROMOTE, "")).0, 403);
    let link = standby.ok("GET", LINK, "");
    assert_eq!((&link["role"], &link["groups"][1]["group"]), (&json!("standby"), &json!(1)));
    let shown = standby.queen("standby status").out;
    assert!(
        shown.lines().any(|line| line.split_whitespace().eq(["cluster", "role", "standby"])),
        "{shown}"
    );
    let (status, refused) = source.call_json(0, "POST", PROMOTE, "");
    assert_eq!((status, &refused["groups"][1]["code"]), (409, &json!("not_standby")), "{refused}");

    switch(&source, &standby);
    assert!(push(standby.http(0)).1.contains(r#""status":"duplicate""#));
    standby.push(3..4);
    source.wait_messages(4);
    assert_eq!(push(source.http(0)).0, 503);
}

#[test]
fn a_standby_with_fewer_groups_copies_nothing() {
    let (mut source, mut standby) = configured(1, &[]);
    source.set("QUEEN_RAFT_GROUPS", "2");
    source.start_healthy();
    standby.start_healthy();
    assert_eq!(standby.wait_error("QUEEN_RAFT_GROUPS"), "waiting");
    assert_eq!(standby.wait_state("waiting")["follower"]["entries"], 0);
}

#[test]
fn a_standby_with_more_groups_names_the_count() {
    let (mut source, mut standby) = configured(1, &[]);
    // With adjacent ports, the standby's group 1 dials its own group 0, which has another link token.
    let below = format!("127.0.0.1:{}", standby.cluster.raft_addresses()[0].port() - 1);
    source.set("QUEEN_RAFT_LISTEN", &below);
    standby.set("QUEEN_LINK_SOURCE", &below);
    standby.set("QUEEN_RAFT_GROUPS", "2");
    source.start_healthy();
    standby.start_healthy();
    for group in 0..2 {
        let error = |link: &Value| link["groups"][group]["follower"]["error"].to_string();
        let error =
            error(&standby.wait_link(|link| error(link).contains("refused the connection")));
        assert!(
            error.contains(&format!("group {group} of 2"))
                && error.contains("same QUEEN_RAFT_GROUPS"),
            "{error}"
        );
    }
}

#[test]
fn a_standby_with_other_pins_refuses_writes_as_a_standby() {
    let (mut source, mut standby) = configured(1, &TWO_GROUPS);
    standby.set("QUEEN_TENANT_GROUPS", "7f1c0f6e-2d1b-4c7e-9a53-0b6f3e5d8c21=1");
    source.start_healthy();
    standby.start_healthy();
    standby.wait_link(|link| {
        link["groups"][1]["follower"]["error"].to_string().contains("QUEEN_TENANT_GROUPS")
    });
    let (status, refused) = standby.call_json(0, "POST", "/api/v1/push", &item(0));
    assert_eq!((status, &refused["code"]), (503, &json!("standby")), "{refused}");
}

#[test]
fn added_groups_take_the_role_of_the_cluster() {
    let (mut source, mut standby) = linked(1, &[]);
    switch(&source, &standby);
    source.wait_state("following");
    for site in [&mut source, &mut standby] {
        // A backup writes a checkpoint, as a clean stop does.
        let backup = site.dir(0).with_extension("tar");
        assert_eq!(site.queen(&format!("backup --to {}", backup.display())).code, Some(0));
        site.kill_all();
        site.set("QUEEN_RAFT_GROUPS", "2");
        site.start_healthy();
    }
    standby.push(0..3);
    source.wait_messages(3);
    assert_eq!(source.ok("GET", LINK, "")["role"], "standby");
    assert_eq!(standby.ok("GET", "/health", "")["raft"]["link"]["role"], "promoted");
    for site in [&source, &standby] {
        site.wait_link(|_| site.queen("standby status").code == Some(0));
    }
}
