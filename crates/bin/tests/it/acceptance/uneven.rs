//! Three members whose volumes differ: a majority decides whether pushes are accepted.

use std::process::Command;

use serde_json::{Value, json};

use super::full::MIB;
use super::full_cluster::Members;
use crate::cluster::trio::{eventually, wait_or};
use crate::program::QUEEN;

/// A cluster that has accepted a push, its leader, and its followers.
fn start() -> (Members, usize, [usize; 2]) {
    let members = Members::new();
    let leader = members.leader();
    members.push_until(leader, 201);
    (members, leader, [(leader + 1) % 3, (leader + 2) % 3])
}

fn membership(members: &Members, node: usize) -> Value {
    members.nodes[&node].ask("GET", "/api/v1/system/raft/membership", "").1["membership"].take()
}

fn push_small_until(members: &Members, node: usize, status: u16) {
    let failure = format!("node {node} never responds with {status}");
    wait_or(&failure, || members.nodes[&node].push("small", "").0 == status);
}

#[test]
fn a_large_leader_does_not_fill_its_followers() {
    let (members, leader, followers) = start();
    members.volumes[leader].resize(256 * MIB);
    let node = &members.nodes[&leader];
    let text = "x".repeat(512 << 10);
    std::thread::scope(|scope| {
        for client in 0..4 {
            let text = &text;
            scope.spawn(move || {
                let mut statuses = (0..100).map(|n| node.push(&format!("{client}-{n}"), text).0);
                assert_eq!(statuses.find(|status| *status != 201), Some(507));
            });
        }
    });
    node.consume().unwrap();
    members.delete_queue();
    members.push_until(leader, 201);
    assert_eq!(followers.map(|node| members.volumes[node].refused()), [0, 0]);
}

#[test]
fn only_live_voters_with_room_count_towards_the_majority() {
    let (mut members, leader, [full, other]) = start();
    members.volumes[full].fill_to(600);
    push_small_until(&members, full, 507);
    eventually(|| membership(&members, other)["members"][full]["report"]["diskFull"] == true);
    for node in [leader, other] {
        assert_eq!(members.nodes[&node].push("accepted", "").0, 201);
    }

    members.stop(other);
    push_small_until(&members, leader, 507);
    let value = json!({"value": 1, "ttlSeconds": 60}).to_string();
    assert_eq!(members.nodes[&leader].ask("PUT", "/api/v1/kv/n/k", &value).0, 507);
    members.nodes[&leader].consume().unwrap();

    members.start(other);
    push_small_until(&members, leader, 201);
}

#[test]
fn a_full_leader_hands_over_to_a_voter_with_room() {
    let (members, full, followers) = start();
    members.volumes[full].fill_to(600);
    push_small_until(&members, full, 507);
    for node in followers {
        push_small_until(&members, node, 201);
    }
    assert_ne!(members.leader(), full);
    push_small_until(&members, full, 507);

    let mut status = Command::new(QUEEN);
    status.args(["cluster", "status", "--url", &members.nodes[&full].url()]);
    wait_or("the status does not show the full disk", || {
        let output = status.output().unwrap();
        let table = String::from_utf8(output.stdout).unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        output.status.success()
            && table.lines().position(|line| line.contains("% (full)")) == Some(full + 1)
            && notes.contains(&format!("over the disk limit: node {}. A full node", full + 1))
    });
}
