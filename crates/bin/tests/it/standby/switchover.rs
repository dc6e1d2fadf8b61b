//! `queen standby`: planned switchovers, and their abort.

use serde_json::json;

use super::site::{Site, item};
use super::{DEMOTE, LINK, PROMOTE, configured, is_slow, linked, voters};
use crate::client::call_at;
use crate::cluster::trio::Writer;

pub(super) fn switch(from: &Site, to: &Site) {
    let done = from.queen(&format!("standby switchover --yes --to {}", to.url(0)));
    assert!(done.warned("now follows it").contains("is promoted and accepts writes"), "{done:?}");
}

#[test]
fn switchover_and_failback_lose_no_write() {
    let (first, second) = linked(voters(), &[]);
    let addresses: Vec<_> =
        first.all().flat_map(|node| [first.http(node), second.http(node)]).collect();
    let mut addresses = addresses.into_iter().cycle();
    // It never repeats a confirmed push, so a lost one leaves a gap.
    let writer = Writer::start(0, move |number| {
        let (status, body) =
            call_at(&addresses.next().unwrap(), "", ("POST", "/api/v1/push", &item(number)));
        assert!(
            status == 201 || status == 503 && body.contains(r#""code":"standby""#),
            "{status} {body}"
        );
        status == 201
    });
    for (from, to) in [(&first, &second), (&second, &first)].repeat(2) {
        writer.advance();
        switch(from, to);
    }
    writer.advance();
    let confirmed = writer.finish();
    first.wait_messages(confirmed);
    second.wait_messages(confirmed);
    let index = first.ok("POST", "/api/v1/system/raft/digest", "")["index"].clone();
    second.wait_link(|link| link["follower"]["digest"] == json!({"index": index, "equal": true}));
    let again = second.queen(&format!("standby switchover --yes --to {}", first.url(0)));
    assert!(again.code == Some(0) && again.out.contains("nothing was changed"), "{again:?}");
}

#[test]
fn a_wrong_failback_token_is_found_before_the_demotion() {
    let (mut source, mut standby) = configured(1, &[]);
    source.set("QUEEN_LINK_SOURCE_TOKEN", "mistyped");
    standby.start_healthy();
    source.start_healthy();
    standby.wait_state("following");
    source.wait_link(|link| {
        link["readers"].is_array() && link["failbackError"].to_string().contains("TOKEN")
    });
    let command = format!("standby switchover --yes --to {}", standby.url(0));
    let refused = source.queen(&format!("{command} --timeout 1s"));
    for part in ["QUEEN_LINK_SOURCE_TOKEN", "--no-failback", "nothing was changed"] {
        assert!(refused.failed().contains(part), "{refused:?}");
    }
    assert_eq!(source.ok("GET", LINK, "")["role"], "primary");
    let done = source.queen(&format!("{command} --no-failback"));
    assert!(done.code == Some(0) && done.out.contains("is promoted"), "{done:?}");
}

#[test]
fn an_interrupted_switchover_is_aborted_or_resumed() {
    let (mut source, mut standby) = configured(1, &[]);
    source.start_healthy();
    assert!(source.queen("standby demote --yes").failed().contains("standby"));
    assert_eq!(source.call_json(0, "POST", DEMOTE, "").1["code"], "no_standby");
    standby.start_healthy();
    source.push(0..1);
    standby.wait_messages(1);
    source.wait_link(|link| link["readers"].is_array());

    let stale = source.queen("standby demote --yes").warned("is demoted").trim().to_owned();
    assert_eq!(source.call_json(0, "POST", "/api/v1/push", &item(1)).1["code"], "standby");
    if is_slow() {
        assert!(source.queen("push q 1").failed().contains("is a standby cluster"));
    }
    source.queen("standby promote --yes").warned("aborts the switchover");
    source.push(1..2);
    standby.wait_messages(2);
    // The source has accepted writes since, so this token would not make the promotion lossless.
    let body = json!({"token": stale}).to_string();
    let (status, refused) =
        standby.call_json(0, "POST", &format!("{PROMOTE}?timeoutMs=500"), &body);
    assert!(matches!(status, 400 | 409), "{status} {refused}");

    let token = source.ok("POST", DEMOTE, "")["token"].clone();
    source.kill_all();
    source.start_healthy();
    assert_eq!(source.ok("POST", DEMOTE, "")["token"], token);
    switch(&source, &standby);
    standby.push(2..3);
    source.wait_messages(3);
}

#[test]
fn a_standby_that_is_behind_the_token_is_not_promoted() {
    let (mut source, mut standby) = linked(1, &[]);
    source.wait_link(|link| link["readers"].is_array());
    standby.kill_all();
    source.push(0..2);
    let token = source.ok("POST", DEMOTE, "")["token"].as_str().unwrap().to_owned();
    source.kill_all();
    standby.start_healthy();
    let body = json!({"token": token}).to_string();
    let (status, refused) =
        standby.call_json(0, "POST", &format!("{PROMOTE}?timeoutMs=300"), &body);
    assert_eq!((status, &refused["code"]), (409, &json!("behind")), "{refused}");
    source.start_healthy();
    let promoted = standby.queen(&format!("standby promote --demotion-token {token}"));
    assert_eq!(promoted.code, Some(0), "{promoted:?}");
    assert_eq!(standby.messages(0), [0, 1]);
}

#[test]
fn a_list_of_both_clusters_takes_writes_but_no_change_of_roles_or_members() {
    let (source, standby) = linked(voters(), &[]);
    standby.wait_state("following");
    let urls = format!("{},{}", standby.url(0), source.url(0));
    let queen = |line: &str| crate::commands::run(&urls, &line.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(queen("queue create listed").code, Some(0));
    // Reads go to the primary too, although the standby is listed first.
    assert!(queen("standby status --json").out.contains(r#""role":"primary""#));
    for line in ["standby promote --yes", "standby fence --yes", "cluster remove 1 --yes"] {
        assert!(queen(line).failed().contains("linked to another cluster"), "{line}");
    }
    assert_eq!(standby.ok("GET", LINK, "")["role"], "standby");
}
