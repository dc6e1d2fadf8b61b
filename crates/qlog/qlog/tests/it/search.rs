//! The search for transactionId hashes in an active file: how often it reads, and what damage hides from it.

use queen_io::SimDisk;
use queen_qlog::{Qlog, SeqRange};
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, LogId, Offset, PartitionId};

use crate::common::{DIR, Model, assert_reads, commit, open, options};

/// A log with so many records of one message each.
fn filled(records: u64, bytes: usize) -> (SimDisk, Qlog) {
    let sim = SimDisk::new();
    let qlog = open(&sim, options(DIR, 1 << 24));
    let mut model = Model::default();
    let group: Vec<_> = (0..records).map(|_| model.entry(&[(10_000, 1)], 1, bytes, &[])).collect();
    commit(&qlog, &group);
    (sim, qlog)
}

/// The offsets that a search for every hash finds.
fn search(qlog: &Qlog) -> Vec<u64> {
    let within = [SeqRange { from: EntryIndex(1), to: EntryIndex(u64::MAX) }];
    let offsets = Offset(0)..Offset(u64::MAX);
    let found = qlog.find_hashes(LogId(10_000), PartitionId(1), |_| true, &within, offsets);
    found.unwrap().iter().map(|found| found.offset.0).collect()
}

fn reads_of_search(records: u64, bytes: usize) -> u64 {
    let (sim, qlog) = filled(records, bytes);
    let before = sim.reads();
    assert_eq!(search(&qlog), (0..records).collect::<Vec<_>>());
    sim.reads() - before
}

#[test]
fn small_records_are_read_together_and_large_ones_alone() {
    let reads = reads_of_search(2000, 20);
    assert!((1..=20).contains(&reads), "{reads} reads");
    assert_eq!(reads_of_search(10, 20_000), 10);
}

#[test]
fn wide_entries_are_read_across_index_blocks_and_files() {
    let qlog = open(&SimDisk::new(), options(DIR, 1 << 15));
    let mut model = Model::default();
    let targets: Vec<_> = (1..100).map(|partition| (10_000, partition)).collect();
    for _ in 0..15 {
        commit(&qlog, &[model.entry(&targets, 1, 20, &[])]);
    }
    while qlog.background().unwrap() {}
    assert!(qlog.counters().rolls >= 2);
    assert_reads(&qlog, &model);
}

#[test]
fn a_damaged_record_does_not_hide_its_neighbors() {
    for is_unreadable in [false, true] {
        let (sim, qlog) = filled(9, 20);
        let mut files = sim.files().into_iter();
        let (path, _) = files.find(|(path, _)| path.ends_with("r00000001.qlog")).unwrap();
        let mut bytes = sim.contents(&path).unwrap();
        let hash = tx_hash("t-10000-1-4").0;
        let at = bytes.windows(hash.len()).position(|window| window == hash).unwrap();
        if is_unreadable {
            sim.set_unreadable(&path, at as u64..at as u64 + 1);
        } else {
            bytes[at] ^= 1;
            sim.set_contents(&path, &bytes);
        }
        assert_eq!(search(&qlog), [0, 1, 2, 3, 5, 6, 7, 8], "unreadable: {is_unreadable}");
        assert_eq!(qlog.damage_met().len(), 1, "unreadable: {is_unreadable}");
    }
}
