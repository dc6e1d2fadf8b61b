//! Wrong settings, lost nodes and replaced sources: the standby stops with a reason, or continues, and never diverges.

use super::{configured, linked};
use crate::cluster::EAGER;
use crate::succeeds;

#[test]
fn a_wrong_token_or_key_waits_until_it_is_corrected() {
    let key = "ab".repeat(32);
    let (mut source, mut standby) = configured(1, &[("QUEEN_ENCRYPTION_KEY", &key)]);
    source.start_healthy();
    source.push(0..2);
    for (name, wrong, cause) in [
        ("QUEEN_LINK_SOURCE_TOKEN", "raft token 0", "the standby's QUEEN_LINK_SOURCE_TOKEN"),
        ("QUEEN_ENCRYPTION_KEY", &"cd".repeat(32), "QUEEN_ENCRYPTION_KEY"),
    ] {
        standby.set(name, wrong);
        standby.start_healthy();
        assert_eq!(standby.wait_error(cause), "waiting");
        assert!(standby.queen("standby status").failed().contains(cause));
        assert!(standby.messages(0).is_empty());
        standby.kill_all();
        // A directory is bound to the first key that it is used with.
        std::fs::remove_dir_all(standby.dir(0)).unwrap();
        standby.read_from(&source);
        standby.set("QUEEN_ENCRYPTION_KEY", &key);
    }
    standby.start_healthy();
    standby.wait_messages(2);
}

#[test]
fn a_standby_does_not_follow_itself() {
    let (_, mut standby) = configured(1, &[]);
    standby.set("QUEEN_LINK_SOURCE", &standby.raft(0));
    standby.set("QUEEN_LINK_SOURCE_TOKEN", "link token 1");
    let log = standby.refused_start(0, &[]);
    assert!(log.contains("FATAL") && log.contains("a node of this cluster"), "{log}");
    // An address that is not in the list of peers is recognized over the link.
    let other = queen_testkit::ports::free_address().unwrap().to_string();
    standby.set("QUEEN_RAFT_LISTEN", &other);
    standby.set("QUEEN_LINK_SOURCE", &other);
    standby.start_healthy();
    assert_eq!(standby.wait_error("the standby itself"), "waiting");
}

#[test]
fn a_restored_source_halts_the_standby() {
    let (mut source, standby) = linked(1, &[]);
    source.push(0..2);
    let backup = source.dir(0).with_extension("tar");
    let backup = backup.to_str().unwrap();
    let taken = source.queen(&format!("backup --to {backup}"));
    assert_eq!(taken.code, Some(0), "{taken:?}");
    source.push(2..6);
    standby.wait_messages(6);
    source.kill_all();
    std::fs::remove_dir_all(source.dir(0)).unwrap();
    succeeds(&["restore", "--from", backup, "--to", source.dir(0).to_str().unwrap()]);
    source.set("QUEEN_RAFT_FORCE_RECOVER", "1");
    source.start_healthy();
    source.push(100..120);
    standby.wait_state("halted");
    standby.wait_messages(6);
    assert!(standby.metrics().contains("queen_link_follower_state{state=\"halted\"} 1\n"));
    source.wait_link(|link| link["readers"][0]["broken"] == true);
    assert!(source.queen("standby status").failed().contains("another history"));
    let (status, refused) = source.call_json(0, "POST", super::DEMOTE, "");
    assert_eq!((status, &refused["code"]), (409, &serde_json::json!("no_standby")), "{refused}");
}

#[test]
fn the_hold_survives_a_restart_of_the_source() {
    let (mut source, mut standby) = linked(1, &EAGER);
    // The log is purged behind a standby that keeps up.
    let copied = source.push_until_purged(0, 0);
    standby.wait_messages(copied);
    let position = standby.wait_state("following")["position"]["index"].as_u64().unwrap();
    standby.kill_all();
    source.kill_all();
    source.start_healthy();
    source.push(copied..copied + 100);
    assert!(source.purged(0) <= position);
    standby.start_healthy();
    standby.wait_messages(copied + 100);
}

#[test]
fn copying_continues_after_nodes_are_killed() {
    let (mut source, mut standby) = linked(super::voters(), &[]);
    let mut count = 0;
    for node in source.all() {
        source.push(count..count + 5);
        source.kill(node);
        standby.kill(node);
        standby.restart(node);
        source.restart(node);
        source.push(count + 5..count + 10);
        count += 10;
        standby.wait_messages(count);
    }
}
