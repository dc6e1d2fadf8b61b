//! `queen cluster` against three nodes.

use queen_testkit::relay::{Action, EVERY, Relay};
use serde_json::{Value, json};

use super::trio::{Trio, wait};
use super::{drain, push};
use crate::commands::{Done, run};

const JOIN: &[(&str, &str)] = &[("QUEEN_RAFT_JOIN", "true")];

pub(super) fn cluster(trio: &Trio, through: usize, line: &str) -> Done {
    let arguments: Vec<&str> = ["cluster"].into_iter().chain(line.split(' ')).collect();
    run(&trio.url(through), &arguments, b"")
}

/// The same through a relay that changes the membership's JSON.
pub(super) fn cluster_seeing(
    trio: &Trio,
    through: usize,
    line: &str,
    change: fn(&mut Value),
) -> Done {
    let relay = Relay::start(trio.cluster.addresses()[through]).unwrap();
    relay.on("raft/membership", EVERY, Action::Reshape(change));
    let arguments: Vec<&str> = ["cluster"].into_iter().chain(line.split(' ')).collect();
    run(&relay.url(), &arguments, b"")
}

fn wait_until_healthy(trio: &Trio, through: usize) {
    let status = || cluster(trio, through, "status");
    wait(|| status().code == Some(0), || format!("{:?}", status()));
}

fn restart_empty(trio: &mut Trio, node: usize) {
    trio.wipe(node);
    trio.restart_with(node, JOIN);
}

#[test]
fn a_failed_node_is_replaced_across_an_interruption() {
    let mut trio = Trio::start(&[]);
    push(&trio, 0, 1);
    let leader = trio.leader();
    wait_until_healthy(&trio, leader);
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = lost + 1;
    trio.kill(lost);
    let unreachable = format!("node {id} is unreachable");
    assert!(cluster(&trio, leader, "status").failed().contains(&unreachable));
    for refused in [format!("remove {} --yes", other + 1), format!("transfer-leader {id}")] {
        assert!(cluster(&trio, leader, &refused).failed().contains(&unreachable));
    }
    assert!(cluster(&trio, leader, &format!("replace {id}")).failed().contains("--yes"));
    let resume = format!("replace {id} --raft {} --http {}", trio.raft(lost), trio.http(lost));
    let interrupted = cluster(&trio, leader, &format!("replace {id} --yes --timeout 1s"));
    assert!(interrupted.code == Some(1) && interrupted.said.contains(&resume), "{interrupted:?}");
    restart_empty(&mut trio, lost);
    assert!(cluster(&trio, leader, &resume).warned("as a learner").ends_with("voters: 1, 2, 3\n"));
    cluster(&trio, leader, &resume).warned("nothing was changed");

    // The node comes back empty while it is still a voter.
    restart_empty(&mut trio, lost);
    cluster(&trio, leader, &format!("replace {id} --yes")).warned("as a learner");
    assert_eq!(drain(&trio, &[lost]), [1]);
}

#[test]
fn the_leadership_moves_and_the_leader_is_removed_and_added() {
    let mut trio = Trio::start(&[]);
    let first = trio.leader();
    wait_until_healthy(&trio, first);
    let moved = cluster(&trio, first, "transfer-leader");
    let leader = trio.leader();
    assert!(leader != first && moved.code == Some(0), "{moved:?}");
    wait_until_healthy(&trio, first);
    let id = leader + 1;
    let remove = format!("remove {id} --yes");
    assert!(cluster(&trio, leader, &remove).failed().contains("use another node"));
    cluster(&trio, first, &remove).warned("transferred the leadership");
    assert!(cluster(&trio, first, &remove).out.contains("is not a member"));
    let add = format!("add {id} --raft {} --http {}", trio.raft(leader), trio.http(leader));
    let refused = cluster(&trio, first, &format!("{add} --timeout 1s"));
    assert!(refused.code == Some(1) && refused.said.contains("has data"), "{refused:?}");
    trio.kill(leader);
    let learner = cluster(&trio, first, &format!("{add} --no-probe --timeout 1s"));
    assert!(learner.code == Some(1) && learner.said.contains("to catch up"), "{learner:?}");
    restart_empty(&mut trio, leader);
    let added = cluster(&trio, first, &add);
    assert!(added.out.ends_with("voters: 1, 2, 3\n"), "{added:?}");
}

#[test]
fn a_node_is_replaced_while_every_disk_is_over_its_limit() {
    let mut trio =
        Trio::start(&[("QUEEN_RAFT_DISK_HIGH_PCT", "1"), ("QUEEN_RAFT_DISK_LOW_PCT", "1")]);
    wait_until_healthy(&trio, 0);
    wait(|| (0..3).all(|node| trio.purged(node) > 0), || "the log is not purged".to_owned());
    let [leader, lost, _] = trio.leader_first();
    restart_empty(&mut trio, lost);
    let url = trio.url(leader);
    let id = (lost + 1).to_string();
    let replace = std::thread::spawn(move || {
        run(&url, &["cluster", "replace", &id, "--yes", "--timeout", "50s"], b"")
    });
    trio.cluster.wait("the replacement", |_| replace.is_finished()).unwrap();
    let done = replace.join().unwrap();
    assert!(done.out.ends_with("voters: 1, 2, 3\n"), "{done:?}");
    assert_eq!(trio.cluster.snapshot_restarts, 1);
}

#[test]
fn a_leader_without_room_for_a_snapshot_replaces_no_node_but_removes_one() {
    let mut trio = Trio::start(&[]);
    wait_until_healthy(&trio, 0);
    let [leader, lost, _] = trio.leader_first();
    trio.kill(lost);
    let without_room = |action: &str| {
        cluster_seeing(
            &trio,
            leader,
            &format!("{action} {} --yes --timeout 30s", lost + 1),
            |body| {
                for member in body["membership"]["members"].as_array_mut().into_iter().flatten() {
                    member["report"] = json!({"copyMissingBytes": 40 << 20});
                }
            },
        )
    };
    let refused = without_room("replace");
    assert!(refused.code == Some(1) && refused.said.contains("lacks about 40 MiB"), "{refused:?}");
    assert!(without_room("remove").out.starts_with("removed node"));
}
