//! A disk that neither fails nor completes its writes.

use std::path::PathBuf;

use queen_broker::SpaceLimits;

use super::full::{MIB, Served, node_options};
use super::full_cluster::Members;
use super::volume::{Hang, Volume};
use crate::cluster::trio::wait;
use crate::commands::run;

const DISK_PROBLEM: &str = "a write to this node's disk has not completed";

fn wait_for_disk_problem(node: &Served) {
    let health = || node.ask("GET", "/health", "");
    let is_reported = || {
        let (status, body) = health();
        status == 503 && body["reason"].to_string().contains(DISK_PROBLEM)
    };
    wait(is_reported, || format!("{:?}", health()));
}

fn wait_until_healthy(node: &Served) {
    let health = || node.ask("GET", "/health", "");
    wait(|| health().0 == 200, || format!("{:?}", health()));
}

/// Three healthy members that have stored a push, and their leader.
fn cluster() -> (Members, usize) {
    let members = Members::new();
    let leader = members.leader();
    members.nodes.values().for_each(wait_until_healthy);
    assert_eq!(members.nodes[&leader].push("first", "x").0, 201);
    (members, leader)
}

/// Runs `queen cluster status` through every node, and expects it to name the disk of `hung`.
fn expect_status(members: &Members, hung: usize) {
    wait_for_disk_problem(&members.nodes[&hung]);
    for node in members.nodes.values() {
        let status = run(&node.url(), &["cluster", "status"], b"");
        let named = format!("degraded: node {} is not serving: {DISK_PROBLEM}", hung + 1);
        assert!(status.code == Some(1) && status.said.contains(&named), "{status:?}");
        assert_eq!(status.out.matches("healthy").count(), 2, "{status:?}");
    }
}

fn a_hung_leader_hands_over(hang: Hang) {
    let (members, leader) = cluster();
    let (old, other) = (&members.nodes[&leader], &members.nodes[&((leader + 1) % 3)]);
    let hung = members.volumes[leader].hang(hang);
    std::thread::scope(|scope| {
        let direct = scope.spawn(|| old.push("direct", "x"));
        let (status, response) = other.push("forwarded", "x");
        assert_eq!((status, &response[0]["status"]), (201, &"queued".into()), "{response}");
        let (status, response) = direct.join().unwrap();
        assert!(status == 503 && response["code"] != "timeout", "{response}");
    });
    expect_status(&members, leader);
    let (status, response) = old.push("refused", "x");
    assert!(status == 503 && response["error"].to_string().contains("disk"), "{response}");
    drop(hung);
    wait_until_healthy(old);
    assert_ne!(members.leader(), leader);
    assert_eq!(old.push("forwarded", "x").1[0]["status"], "duplicate");
}

#[test]
fn a_leader_whose_syncs_block_hands_over() {
    a_hung_leader_hands_over(Hang::Syncs);
}

#[test]
fn a_leader_whose_file_system_is_frozen_hands_over() {
    a_hung_leader_hands_over(Hang::Writes);
}

#[test]
fn a_follower_whose_syncs_block_is_reported_and_delays_no_write() {
    let (members, leader) = cluster();
    let follower = (leader + 1) % 3;
    let hung = members.volumes[follower].hang(Hang::Syncs);
    assert_eq!(members.nodes[&leader].push("second", "x").0, 201);
    expect_status(&members, follower);
    assert!(members.nodes[&follower].forwards_reads());
    let (path, to) =
        ("/api/v1/system/raft/transfer-leader", format!(r#"{{"id":{}}}"#, follower + 1));
    let (status, response) = members.nodes[&leader].ask("POST", path, &to);
    assert_eq!((status, &response["code"]), (409, &"voter_behind".into()), "{response}");
    drop(hung);
    wait_until_healthy(&members.nodes[&follower]);
    assert_eq!(members.leader(), leader);
}

#[test]
fn a_single_node_whose_syncs_block_is_not_healthy() {
    let volume = Volume::new(1024 * MIB);
    let options = node_options(PathBuf::from("/data"), SpaceLimits::default());
    let node = Served::with_options(&volume, &options);
    std::thread::scope(|scope| {
        let hung = volume.hang(Hang::Syncs);
        let push = scope.spawn(|| node.push("first", "x").0);
        wait_for_disk_problem(&node);
        drop(hung);
        assert_eq!(push.join().unwrap(), 201);
    });
    wait_until_healthy(&node);
}
