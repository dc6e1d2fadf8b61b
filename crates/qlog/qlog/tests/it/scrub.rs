//! The scrub reads every byte that was written, finds every flip, and goes on.

use std::path::{Path, PathBuf};

use queen_io::{Disk, SimDisk};
use queen_qlog::{Options, Qlog, Scrub, Scrubbed};
use queen_record::ids::EntryIndex;

use crate::common::watched::Watched;
use crate::common::{DIR, Model, commit, open, options, reopen};

/// Two logs of several small files.
fn written() -> (SimDisk, Qlog) {
    let sim = SimDisk::new();
    let mut model = Model::default();
    let settings = options(DIR, 256);
    let qlog = open(&sim, settings);
    for _ in 0..12 {
        commit(&qlog, &[model.entry(&[(10_000, 1), (20_000, 2)], 2, 60, &[])]);
        while qlog.background().unwrap() {}
    }
    (sim, qlog)
}

/// One round: bytes read, and damage met.
fn round(scrub: &mut Scrub, step: u64) -> (u64, Vec<(PathBuf, u64)>) {
    let (mut read, mut damage) = (0, Vec::new());
    loop {
        match scrub.step(step) {
            Scrubbed::Sound(bytes) => read += bytes,
            Scrubbed::Damaged { file, offset, .. } => damage.push((file, offset)),
            Scrubbed::Round => return (read, damage),
        }
    }
}

/// The files that have records, and the bytes written of each.
fn written_files(sim: &SimDisk) -> Vec<(PathBuf, u64)> {
    let is_log = |path: &Path| path.extension().is_some_and(|e| e == "qlog");
    let mut files = Vec::new();
    for (path, _) in sim.files().into_iter().filter(|(path, _)| is_log(path)) {
        let bytes = sim.contents(&path).unwrap();
        // One that was made ahead has no seq yet.
        if bytes[16..24] != [0xFF; 8] {
            files.push((path, bytes.len() as u64));
        }
    }
    files
}

#[test]
fn a_round_reads_every_record_whatever_the_step() {
    let (sim, qlog) = written();
    let files = written_files(&sim);
    assert!(files.len() >= 6, "{files:?}");
    let records: u64 = files.iter().map(|(_, len)| len - 32).sum();
    let mut scrub = Scrub::new(qlog);
    for step in [1, 100, 1 << 20] {
        assert_eq!(round(&mut scrub, step), (records, Vec::new()), "step {step}");
    }
}

#[test]
fn every_flipped_bit_of_a_file_is_found_and_the_others_are_read() {
    let (sim, qlog) = written();
    let files = written_files(&sim);
    let (path, len) = files[1].clone();
    let good = sim.contents(&path).unwrap();
    let mut scrub = Scrub::new(qlog);
    for at in 0..usize::try_from(len).unwrap() {
        // The reserved bytes of a header mean nothing.
        if (24..32).contains(&at) {
            continue;
        }
        let mut bad = good.clone();
        bad[at] ^= 1 << (at % 8);
        sim.set_contents(&path, &bad);
        let (_, damage) = round(&mut scrub, 1 << 20);
        assert_eq!(damage.len(), 1, "byte {at}");
        assert_eq!(damage[0].0, path);
        assert!(damage[0].1 <= at as u64, "byte {at}: {damage:?}");
    }
    // Also where a record ends: what is left is sound, but it is not all of it.
    for cut in 0..good.len() {
        sim.set_contents(&path, &good[..cut]);
        let (_, damage) = round(&mut scrub, 1 << 20);
        assert_eq!(damage, [(path.clone(), cut as u64)], "cut at {cut}");
    }
    sim.remove_file(&path).unwrap();
    assert_eq!(round(&mut scrub, 1 << 20).1, [(path.clone(), 0)]);
    sim.set_contents(&path, &good);
    assert_eq!(round(&mut scrub, 1 << 20).1, []);
}

/// A start would refuse it there.
#[test]
fn an_active_file_with_damage_is_sealed_and_the_next_start_serves() {
    let (sim, qlog) = written();
    let (path, _) = written_files(&sim).pop().unwrap();
    let rolls = qlog.stats().rolls;
    let mut bad = sim.contents(&path).unwrap();
    // Of an entry, which no consumer reads.
    let at = bad.len() - 20;
    bad[at] ^= 1;
    sim.set_contents(&path, &bad);
    let (_, damage) = round(&mut Scrub::new(qlog.clone()), 1 << 20);
    assert_eq!(damage.len(), 1, "{damage:?}");
    while qlog.background().unwrap() {}
    assert_eq!(qlog.stats().rolls, rolls + 1);
    let point = qlog.durable_point(EntryIndex(12));
    drop(qlog);
    reopen(&sim, options(DIR, 256), &point).unwrap();
}

#[test]
fn a_write_while_the_active_file_is_opened_is_not_damage() {
    let disk = Watched::default();
    let qlog = open(&disk, Options { prealloc_kb: 0, ..options(DIR, 1 << 20) });
    let mut model = Model::default();
    commit(&qlog, &[model.entry(&[(10_000, 1)], 2, 60, &[])]);
    let (writer, entry) = (qlog.clone(), model.entry(&[(10_000, 1)], 2, 60, &[]));
    *disk.after_len.lock().unwrap() = Some(Box::new(move || commit(&writer, &[entry])));

    let (read, damage) = round(&mut Scrub::new(qlog), 1 << 20);

    assert!(disk.after_len.lock().unwrap().is_none(), "the write has happened");
    assert_eq!(damage, []);
    assert!(read > 0);
}
