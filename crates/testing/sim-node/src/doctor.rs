//! The doctor's verdict at every crash point of a node's housekeeping.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use queen_doctor::{Severity, Verdict};
use queen_io::SimDisk;
use queen_io::sim::{Choice, Explorer, Image};
use queen_model::OptionChanges;
use queen_record::layout::Shards;
use queen_sim_env::lmdb;

use crate::client::{Client, Item};
use crate::history::History;
use crate::node::{EPOCH, Setup, SimNode, Start, new_disk, open};
use crate::oracle::check_doctor;

const SETUP: Setup =
    Setup { segment_bytes: 1024, lanes: 1, shards: Shards::None, prealloc_kb: 0, precreate: true };

/// Of the many images that differ only in unsynced bytes, one in so many is examined.
const TORN_EVERY: u128 = 16;

/// Requires the verdict of a start, and no damage, after a kill and after power cuts at every call
/// since the disk was settled. No entry is written in that time, so nothing may be cut either.
fn check_every_crash(disk: &SimDisk) {
    let mut seen = HashSet::new();
    for Image { call, choice, disk, fingerprint } in Explorer::new(disk, 1) {
        let is_many = matches!(
            choice,
            Choice::Items(_) | Choice::ItemsRandom(_) | Choice::Scattered(_) | Choice::Torn(_)
        );
        if is_many && !fingerprint.is_multiple_of(TORN_EVERY) || !seen.insert(fingerprint) {
            continue;
        }
        let place = format!("call {call} {choice:?}");
        let report = check_doctor(&disk).unwrap_or_else(|error| panic!("{place}: {error}"));
        let opened = open(&disk, &SETUP).unwrap().opened;
        let (applied, durable) = (opened.state.applied().0, opened.durable.0);
        let started = Verdict::Starts { applied, durable, cut_entries: 0, cut_bytes: 0 };
        assert_eq!(report.verdict, started, "{place}");
        let cut = report.findings.iter().find(|found| found.severity == Severity::Cut);
        assert_eq!(cut, None, "{place}");
    }
    println!("{} calls, {} images", disk.calls(), seen.len());
}

fn push(node: &mut SimNode, client: &mut Client, queue: &str, count: u32) {
    for number in 0..count {
        let item = Item {
            queue: queue.to_owned(),
            partition: "p".to_owned(),
            transaction_id: format!("t{number}"),
            payload: vec![b'1'; 600],
        };
        client.push(node, vec![item]).unwrap();
        client.settle(node).unwrap();
        while node.background().unwrap() {}
    }
}

fn start(disk: &SimDisk) -> SimNode {
    let bare = open(disk, &SETUP).unwrap();
    SimNode::start(disk, bare, Start { now: EPOCH, seed: 1 }, History::new()).unwrap()
}

#[test]
fn a_crash_in_a_merge_a_removal_or_a_retirement_is_no_damage() {
    let (disk, mut client) = (new_disk(), Client::default());
    let mut node = start(&disk);
    let expiring = OptionChanges::default().retention_enabled(true).retention_seconds(5);
    client.configure(&mut node, "stripped", expiring);
    client.settle(&mut node).unwrap();
    for (queue, count) in [("stripped", 6), ("kept", 6), ("deleted", 3)] {
        push(&mut node, &mut client, queue, count);
    }
    client.delete_queue(&mut node, "deleted");
    client.settle(&mut node).unwrap();
    node.advance_us(6_000_000);
    node.retain().unwrap();
    while node.background().unwrap() {}
    disk.settle();

    let (mut rewrites, mut files, mut logs) = (0, 0, 0);
    for _ in 0..8 {
        while node.background().unwrap() {}
        node.checkpoint().unwrap();
        let done = node.reclaim().unwrap().reclaimed;
        rewrites += done.rewrites;
        files += done.files;
        logs += done.logs;
    }
    assert!(rewrites > 0 && files > 0 && logs > 0, "{rewrites} {files} {logs}");
    check_every_crash(&disk);
}

#[test]
fn a_crash_in_a_backup_is_no_damage() {
    let (disk, mut client) = (new_disk(), Client::default());
    let mut node = start(&disk);
    push(&mut node, &mut client, "kept", 3);
    node.checkpoint().unwrap();
    disk.settle();
    let pack = node.stage_backup().unwrap();
    node.pack_backup(&pack).unwrap();
    check_every_crash(&disk);
}

#[test]
fn a_crash_in_a_copy_of_the_store_is_no_damage() {
    let (disk, mut client) = (new_disk(), Client::default());
    lmdb::install(&disk).unwrap();
    let mut node = start(&disk);
    push(&mut node, &mut client, "kept", 3);
    disk.settle();
    for _ in 0..8 {
        node.checkpoint().unwrap();
    }
    assert!(node.taken.compactions.load(Ordering::Relaxed) > 0);
    check_every_crash(&disk);
}
