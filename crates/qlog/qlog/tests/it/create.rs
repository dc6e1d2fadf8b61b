//! One entry that creates many logs: the syncs that they share, with and without a volume, and power cuts between them.

use std::sync::atomic::Ordering::SeqCst;

use queen_io::SimDisk;
use queen_io::sim::{Choice, Explorer};
use queen_qlog::{DurablePoint, Options, Qlog};
use queen_record::ids::EntryIndex;

use crate::common::watched::Watched;
use crate::common::{
    DIR, Entry, Model, assert_entries, assert_reads, commit, open, options, reopen, write,
};

fn start(has_volume: bool, settings: Options) -> (Watched, Qlog) {
    let disk = Watched { has_volume, ..Watched::default() };
    let qlog = open(&disk, settings);
    (disk, qlog)
}

/// The syncs of the logs' parent directory and of the volume since the last call.
fn take_syncs(disk: &Watched) -> (u64, u64) {
    (disk.counts.parent_syncs.swap(0, SeqCst), disk.counts.volume_syncs.swap(0, SeqCst))
}

fn settings(fd_cache: usize) -> Options {
    Options { fd_cache, ..options(DIR, 1 << 16) }
}

/// An entry with a message for each of the first `logs` logs.
fn wide(model: &mut Model, logs: u64) -> [Entry; 1] {
    let targets: Vec<_> = (0..logs).map(|log| (10_000 + log, log + 1)).collect();
    [model.entry(&targets, 1, 20, &[])]
}

/// Recovers what a power cut left, which must include the entry `synced`.
fn recover(image: &SimDisk, model: &Model, synced: EntryIndex, note: &str) -> (Qlog, Model) {
    let opened = reopen(image, settings(256), &DurablePoint::default());
    let (qlog, entries, cut) = opened.map_err(|error| format!("{note}: {error}")).unwrap();
    assert!(cut.last >= synced, "{note}: {} of {synced}", cut.last);
    assert_eq!(cut.last.0, entries.len() as u64, "{note}");
    assert_entries(model, EntryIndex(1), &entries);
    let kept = model.up_to(cut.last);
    assert_reads(&qlog, &kept);
    (qlog, kept)
}

#[test]
fn new_logs_share_one_sync_per_chunk() {
    for (fd_cache, chunks) in [(256, 1), (8, 3)] {
        for (has_volume, fsync_threads) in [(false, 0), (false, 2), (true, 0)] {
            let note = format!("fd_cache {fd_cache}, volume {has_volume}");
            let (disk, qlog) = start(has_volume, Options { fsync_threads, ..settings(fd_cache) });
            let mut model = Model::default();
            take_syncs(&disk);
            let logs = write(&qlog, &wide(&mut model, 20)).unwrap();
            // A volume is also synced between two chunks of writes, so that their files can be closed.
            let expected = if has_volume { (0, 2 * chunks - 1) } else { (chunks, 0) };
            assert_eq!(take_syncs(&disk), expected, "{note}");
            qlog.sync(&logs).unwrap();
            assert_eq!(take_syncs(&disk), (0, u64::from(has_volume)), "{note}");
            recover(&disk.sim.crash_now(&Choice::AllLost), &model, model.last(), &note);
        }
    }
}

/// The second entry writes to two logs that exist and creates five: in one chunk, or in chunks of two, two and one.
fn cut_at_every_call(has_volume: bool) {
    for fd_cache in [256, 2] {
        let (disk, qlog) = start(has_volume, settings(fd_cache));
        let (mut model, mut synced_at) = (Model::default(), Vec::new());
        for logs in [2, 7] {
            commit(&qlog, &wide(&mut model, logs));
            synced_at.push(disk.sim.calls());
        }
        assert_eq!(take_syncs(&disk).1 > 0, has_volume);
        let mut last_call = 0;
        for (number, image) in Explorer::new(&disk.sim, 1).enumerate() {
            let note = format!("fd_cache {fd_cache}, call {} {:?}", image.call, image.choice);
            let synced = synced_at.iter().filter(|calls| **calls <= image.call).count();
            let (qlog, mut kept) = recover(&image.disk, &model, EntryIndex(synced as u64), &note);
            if number % 5 == 0 {
                // Logs that were half created can be written to.
                commit(&qlog, &wide(&mut kept, 7));
                recover(&image.disk.crash_now(&Choice::AllLost), &kept, kept.last(), &note);
            }
            last_call = image.call;
        }
        assert_eq!(last_call, disk.sim.calls());
    }
}

#[test]
fn every_power_cut_recovers_without_a_volume() {
    cut_at_every_call(false);
}

#[test]
fn every_power_cut_recovers_with_a_volume() {
    cut_at_every_call(true);
}

#[test]
fn a_failed_volume_sync_poisons_the_logs() {
    // With three logs, the sync of the entry fails. With six, the creation of the new ones does.
    for logs in [3, 6] {
        let (disk, qlog) = start(true, settings(256));
        let mut model = Model::default();
        commit(&qlog, &wide(&mut model, 3));
        disk.is_volume_failing.store(true, SeqCst);
        let written = write(&qlog, &wide(&mut model, logs));
        assert_eq!(written.is_ok(), logs == 3);
        let error = written.and_then(|logs| qlog.sync(&logs)).unwrap_err().to_string();
        assert!(error.contains("the volume failed"), "{error}");
        // The volume works again, but what it lost is unknown.
        assert!(qlog.is_poisoned());
        assert!(qlog.sync(&[]).is_err());
        assert!(write(&qlog, &wide(&mut model, 1)).is_err());
        assert_eq!(qlog.synced_index(), EntryIndex(1));
        for choice in [Choice::AllLost, Choice::AllKept] {
            recover(&disk.sim.crash_now(&choice), &model, EntryIndex(1), &format!("{choice:?}"));
        }
    }
}

#[test]
fn the_write_error_of_another_file_makes_each_log_sync_itself() {
    let (disk, qlog) = start(true, settings(256));
    let mut model = Model::default();
    disk.has_file_error.store(true, SeqCst);
    for logs in [3, 6] {
        commit(&qlog, &wide(&mut model, logs));
        recover(&disk.sim.crash_now(&Choice::AllLost), &model, model.last(), "file error");
    }
}
