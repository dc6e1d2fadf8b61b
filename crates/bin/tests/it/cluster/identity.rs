//! A disk that was lost, and a disk that was put back: neither counts as the node it was, and both say what to do.

use std::time::Instant;

use serde_json::{Value, json};

use super::members::{add_voter, changed, wait_for_voters};
use super::trio::{Trio, wait};
use super::{drain, push, push_each, push_in_turn};
use crate::dirs::copy;

/// How long a write waits for a leader that does not come.
const SOON: (&str, &str) = ("QUEEN_STMT_TIMEOUT_MS", "8000");
const PUSH_SOON: (&str, &str) = ("DEFAULT_TIMEOUT", "8000");

/// Waits until a node knows that it has no place, and says so; asks it what clients ask.
fn wait_until_refused(trio: &Trio, node: usize, words: &[&str]) {
    let reason = || trio.health(node).1["reason"].as_str().unwrap_or_default().to_owned();
    wait(|| words.iter().all(|word| reason().contains(word)), || format!("it says {}", reason()));
    assert_eq!(trio.health(node).0, 503);
    let body = r#"{"items":[{"queue":"q","payload":1}]}"#;
    let (status, answer) = trio.call(node, "POST", "/api/v1/push", body);
    assert_eq!(status, 503, "{answer}");
}

/// Two of three run, and the third must not make up for one of them: nothing is taken until that one is back.
fn counts_for_nobody(trio: &mut Trio, lost: usize, number: u64) {
    let leader = trio.leader();
    let other = (0..3).find(|node| *node != lost && *node != leader).unwrap();
    trio.kill(leader);
    trio.wait_for_health(other, 503);
    let (status, answer) = trio.call(other, "POST", "/api/v1/push", &super::item(number));
    assert_eq!(status, 503, "{answer}");
    trio.restart(leader);
    push(trio, other, number);
}

/// The procedure, begun with a node that runs on the wrong directory already.
fn replaced(trio: &Trio, lost: usize, through: usize) {
    changed(trio, through, "DELETE", &format!("/members/{}", lost + 1), &Value::Null);
    add_voter(trio, through, lost);
    wait_for_voters(trio, through, &[1, 2, 3]);
    trio.wait_for_health(lost, 200);
}

#[test]
fn an_empty_directory_under_an_old_number_serves_nobody_and_never_counts() {
    let mut trio = Trio::start(&[SOON, PUSH_SOON]);
    push_in_turn(&trio, 0..20);
    let [leader, lost, _] = trio.leader_first();
    trio.wipe(lost);
    trio.restart(lost);
    let advice = format!("DELETE /api/v1/system/raft/membership/members/{}", lost + 1);
    wait_until_refused(&trio, lost, &["it lacks the data that", &advice]);
    trio.wait_for_line(lost, &advice);
    // The healthy ones say the same of it.
    trio.wait_for_line(leader, &format!("node {} has an empty data directory", lost + 1));
    push(&trio, leader, 20);
    counts_for_nobody(&mut trio, lost, 21);
    wait_until_refused(&trio, lost, &[&advice]);

    // The wrong order, put right: nothing of it has done harm.
    replaced(&trio, lost, leader);
    push(&trio, lost, 22);
    assert_eq!(drain(&trio, &[lost]), (0..=22).collect::<Vec<u64>>());
    trio.stop();
}

#[test]
fn an_older_copy_of_a_directory_serves_nobody_and_never_counts() {
    an_older_copy_is_refused(false);
}

#[test]
fn an_older_copy_of_a_running_directory_serves_nobody_and_never_counts() {
    an_older_copy_is_refused(true);
}

#[test]
fn a_member_that_loses_an_acknowledged_snapshot_is_refused() {
    let mut trio = Trio::with_message(&super::EAGER);
    trio.wait_until_equal();
    let [leader, lost, _] = trio.leader_first();
    let (held, mut numbers) = (trio.applied(lost), 1..);
    trio.kill(lost);
    super::trio::eventually(|| {
        push(&trio, leader, numbers.next().unwrap());
        trio.purged(leader) > held
    });
    trio.restart(lost);
    trio.wait_for_snapshot(lost);
    trio.wait_for_line(leader, "snapshot: sent");
    std::fs::remove_file(trio.dir(lost).join("snapshot.pending")).unwrap();
    trio.restart(lost);
    wait_until_refused(&trio, lost, &["older copy"]);
    trio.wait_for_line(leader, "older copy");
}

fn an_older_copy_is_refused(is_running: bool) {
    // The copy of a node at work must not fall into a checkpoint.
    let mut trio = Trio::start(&[("QUEEN_RAFT_DURABLE_EVERY_MS", "3600000"), SOON, PUSH_SOON]);
    push_each(&trio, 0, 0..10);
    let [leader, lost, _] = trio.leader_first();
    trio.wait_until_equal();
    let kept = tempfile::tempdir().unwrap();
    if is_running {
        // It counts no start less than the one that goes on.
        copy(&trio.dir(lost), kept.path());
    } else {
        trio.kill(lost);
        copy(&trio.dir(lost), kept.path());
        trio.restart(lost);
        trio.wait_for_health(lost, 200);
    }
    push_each(&trio, 0, 10..20);
    trio.wait_until_equal();
    trio.wipe(lost);
    copy(kept.path(), &trio.dir(lost));
    trio.restart(lost);
    let advice = format!("DELETE /api/v1/system/raft/membership/members/{}", lost + 1);
    wait_until_refused(&trio, lost, &["older copy", &advice]);
    push(&trio, leader, 20);
    counts_for_nobody(&mut trio, lost, 21);

    trio.wipe(lost);
    trio.restart_with(lost, &[("QUEEN_RAFT_JOIN", "true")]);
    replaced(&trio, lost, leader);
    push(&trio, lost, 22);
    assert_eq!(drain(&trio, &[lost]), (0..=22).collect::<Vec<u64>>());
    trio.stop();
}

#[test]
fn a_cluster_is_founded_when_every_listed_node_has_answered() {
    let mut trio = Trio::new(&[]);
    trio.restart(0);
    trio.restart(1);
    for node in [0, 1] {
        let (status, health) = trio.health(node);
        assert_eq!((status, &health["raft"]["term"]), (503, &json!(0)), "{health}");
        assert!(health["reason"].as_str().unwrap().contains("all nodes in QUEEN_RAFT_PEERS"));
    }
    trio.wait_for_line(0, "forming the cluster: cannot reach node 3");
    assert_eq!(trio.health(0).0, 503);
    trio.restart(2);
    trio.leader();
    for (node, number) in (0..3).zip(0..) {
        push(&trio, node, number);
    }
    trio.stop();
}

#[test]
fn lost_disks_found_no_cluster_while_somebody_refuses_them() {
    let started = Instant::now();
    let mut trio = Trio::with_message(&[]);
    trio.wait_until_equal();
    for node in [0, 1] {
        trio.wipe(node);
    }
    // They reach each other, and the third refuses them.
    for node in [0, 1] {
        trio.restart_with(node, &[("QUEEN_RAFT_TOKEN", "another")]);
    }
    trio.wait_for_line(0, "forming the cluster: node 3 at");
    trio.wait_for_line(1, "forming the cluster: node 3 at");
    assert_eq!((trio.health(0).0, trio.applied(0)), (503, 0));

    // They ask several times a second; the third says so once a minute.
    let log = trio.terminate(2);
    let told = log.lines().filter(|line| line.contains("refused a member's connection")).count();
    let minutes = usize::try_from(started.elapsed().as_secs() / 60).unwrap();
    assert!((1..=2 + minutes).contains(&told), "{log}");
}
