//! A standby of a source that has purged the start of its log.

use super::site::Site;
use super::{PROMOTE, voters};
use crate::cluster::EAGER;
use crate::cluster::trio::wait_healthy;

#[test]
fn a_seeded_standby_follows_and_takes_members() {
    let mut source = Site::new(0, 1, &EAGER);
    source.start_healthy();
    let count = source.push_until_purged(0, 10);

    let mut empty = Site::new(1, 1, &[("QUEEN_LINK_STANDBY", "true")]);
    empty.read_from(&source);
    empty.start_healthy();
    assert_eq!(empty.wait_error("seed"), "halted");
    drop(empty);

    let mut standby = Site::new(2, voters(), &[("QUEEN_LINK_SEED", "1")]);
    standby.read_from(&source);
    // The seed waits for its peers.
    standby.all().rev().for_each(|node| standby.restart(node));
    wait_healthy(&standby.http(0));
    standby.wait_state("following");
    source.push(count..count + 5);
    for node in standby.all().skip(1) {
        let (url, raft, http) = (standby.url(0), standby.raft(node), standby.http(node));
        let add = std::thread::spawn(move || {
            let id = (node + 1).to_string();
            crate::commands::run(
                &url,
                &["cluster", "add", &id, "--raft", &raft, "--http", &http],
                b"",
            )
        });
        // It restarts to load the snapshot that it is sent.
        standby.wait_for_snapshot(node);
        standby.restart(node);
        let added = add.join().unwrap();
        assert_eq!(added.code, Some(0), "{added:?}");
    }
    standby.wait_messages(count + 5);

    // With the same settings it seeds no second time, and stays promoted.
    standby.kill_all();
    standby.start_healthy();
    source.push(count + 5..count + 6);
    standby.wait_messages(count + 6);
    standby.ok("POST", PROMOTE, "");
    standby.kill_all();
    standby.start_healthy();
    standby.push(count + 6..count + 7);
    standby.wait_messages(count + 7);
}

#[test]
fn a_source_that_cannot_hold_its_log_sends_no_seed_until_it_can() {
    let mut source = Site::new(0, 1, &[("QUEEN_LINK_HOLD_DISK_PCT", "1")]);
    source.start_healthy();
    source.push(0..3);
    let mut standby = Site::new(1, 1, &[("QUEEN_LINK_SEED", "1")]);
    standby.read_from(&source);
    standby.cluster.launch(0).unwrap();
    standby.wait_for_line(0, "cannot keep its log for a seed");
    source.crash_and_restart(0, &[("QUEEN_LINK_HOLD_DISK_PCT", "100")]);
    wait_healthy(&standby.http(0));
    standby.wait_messages(3);
}

#[test]
fn a_standby_has_the_history_of_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let back_up = format!("backup --keep 1 --to {}", dir.path().display());
    let count = || dir.path().read_dir().unwrap().count();
    let mut source = Site::new(0, 1, &[]);
    source.start_healthy();
    let id = source.ok("POST", "/api/v1/backup/history", "");
    source.queen(&back_up).warned("");
    source.push(0..1);
    let mut standby = Site::new(1, 1, &[("QUEEN_LINK_STANDBY", "true")]);
    standby.read_from(&source);
    standby.start_healthy();
    standby.wait_messages(1);
    standby.queen(&back_up).warned("a standby does not record");
    assert_eq!(count(), 1);

    // It cannot raise the alert for a backup whose history is unknown.
    std::fs::create_dir(dir.path().join("queen-20200101T000000.000Z")).unwrap();
    assert_eq!((standby.queen(&back_up).code, count()), (Some(4), 3));
    standby.ok("POST", PROMOTE, "");
    assert_eq!(standby.ok("POST", "/api/v1/backup/history", ""), id);
}
