//! The shipped files ask for a shared log, also on a cluster that was created without one.

use serde_json::Value;

use super::trio::{self, Trio};
use super::{EAGER, drain, members, push, push_in_turn};

const SHARED: (&str, &str) = ("QUEEN_QLOG_SHARDS", "1");

/// Replaces a member after all have been restarted with the setting. Returns whether it has a shared log.
fn replace_a_member(by_snapshot: bool) -> bool {
    let mut trio = Trio::start(if by_snapshot { &EAGER[..] } else { &[] });
    push_in_turn(&trio, 0..40);
    trio.wait_until_equal();
    for node in 0..3 {
        trio.kill(node);
        trio.restart_with(node, &[SHARED]);
        trio.expect_log(node, "INFO", &["keeps its layout"]);
        trio.leader();
    }
    let [leader, lost, through] = trio.leader_first();
    if by_snapshot {
        let is_purged = || [leader, through].iter().all(|node| trio.purged(*node) > 10);
        trio::wait(is_purged, || "nothing is purged".to_owned());
    }
    trio.wipe(lost);
    members::changed(&trio, through, "DELETE", &format!("/members/{}", lost + 1), &Value::Null);
    trio.restart_with(lost, &[SHARED, ("QUEEN_RAFT_JOIN", "true")]);
    if by_snapshot {
        members::changed(&trio, through, "POST", "/learners", &members::at(&trio, lost));
        trio.wait_for_snapshot(lost);
        trio.restart_with(lost, &[SHARED]);
    }
    members::add_voter(&trio, through, lost);
    push(&trio, lost, 40);
    trio.wait_until_equal();
    // The new member then serves everything from its own files.
    let voters = serde_json::json!({"voters": [lost + 1]});
    members::changed(&trio, through, "PUT", "/voters", &voters);
    trio.kill(leader);
    trio.kill(through);
    push(&trio, lost, 41);
    assert_eq!(drain(&trio, &[lost]), (0..=41).collect::<Vec<_>>());
    let is_shared = trio.dir(lost).join("qlog/SHARDS").exists();
    trio.stop();
    is_shared
}

#[test]
fn a_member_that_reads_the_whole_log_gets_the_layout_of_its_setting() {
    assert!(replace_a_member(false));
}

#[test]
fn a_member_that_gets_a_snapshot_gets_the_layout_of_its_sender() {
    assert!(!replace_a_member(true));
}
