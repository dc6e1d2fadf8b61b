//! One entry that creates many logs: the syncs that they share, with and without a volume, and power cuts between them.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test may fail loudly")]

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use queen_io::sim::{Choice, Explorer};
use queen_io::{DirEntry, Disk, DiskFile, OpenMode, SimDisk, Volume};
use queen_qlog::{DurablePoint, Options, Qlog};
use queen_record::ids::EntryIndex;

use crate::common::{DIR, Entry, Model, assert_entries, assert_reads, options, reopen, write};

#[derive(Default)]
struct Probe {
    parent_syncs: AtomicU64,
    volume_syncs: AtomicU64,
    is_volume_failing: AtomicBool,
    /// While set, the volume syncs nothing and reports the write error of some file.
    has_file_error: AtomicBool,
}

/// A simulated disk that counts syncs and may have a volume.
#[derive(Clone)]
struct TestDisk {
    sim: SimDisk,
    has_volume: bool,
    probe: Arc<Probe>,
}

impl TestDisk {
    fn start(has_volume: bool, settings: Options) -> (Self, Qlog) {
        let disk = Self { sim: SimDisk::new(), has_volume, probe: Arc::default() };
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let (qlog, _, _) = reopen(&shared, settings, &DurablePoint::default()).unwrap();
        (disk, qlog)
    }

    /// The syncs of the logs' parent directory and of the volume since the last call.
    fn take_syncs(&self) -> (u64, u64) {
        (self.probe.parent_syncs.swap(0, SeqCst), self.probe.volume_syncs.swap(0, SeqCst))
    }

    /// Names first, because a volume promises no order.
    fn sync_tree(&self, dir: &Path) -> io::Result<()> {
        self.sim.sync_dir(dir)?;
        self.sim.list(dir)?.iter().try_for_each(|entry| {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                self.sync_tree(&path)
            } else {
                self.sim.open(&path, OpenMode::Write)?.sync_data()
            }
        })
    }
}

impl Volume for TestDisk {
    fn is_faster_than(&self, files: usize) -> bool {
        files > 1
    }

    fn sync(&self) -> io::Result<()> {
        unreachable!("the log calls `try_sync`")
    }

    fn try_sync(&self) -> io::Result<bool> {
        if self.probe.has_file_error.load(SeqCst) {
            return Ok(false);
        }
        self.probe.volume_syncs.fetch_add(1, SeqCst);
        if self.probe.is_volume_failing.swap(false, SeqCst) {
            return Err(io::Error::other("the volume failed"));
        }
        self.sync_tree(Path::new("/")).map(|()| true)
    }
}

impl Disk for TestDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.sim.open(path, mode)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.sim.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.sim.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.sim.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.sim.link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.sim.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.sim.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.probe.parent_syncs.fetch_add(u64::from(path == Path::new(DIR)), SeqCst);
        self.sim.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.sim.exists(path)
    }

    fn volume(&self, _dir: &Path) -> io::Result<Option<Arc<dyn Volume>>> {
        Ok(self.has_volume.then(|| Arc::new(self.clone()) as Arc<dyn Volume>))
    }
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
    let disk: Arc<dyn Disk> = Arc::new(image.clone());
    let opened = reopen(&disk, settings(256), &DurablePoint::default());
    let (qlog, entries, cut) = opened.map_err(|error| format!("{note}: {error}")).unwrap();
    assert!(cut.last >= synced, "{note}: {} of {synced}", cut.last);
    assert_eq!(cut.last.0, entries.len() as u64, "{note}");
    assert_entries(model, EntryIndex(1), &entries);
    let mut kept = model.clone();
    kept.truncate(cut.last);
    assert_reads(&qlog, &kept);
    (qlog, kept)
}

#[test]
fn new_logs_share_one_sync_per_chunk() {
    for (fd_cache, chunks) in [(256, 1), (8, 3)] {
        for (has_volume, fsync_threads) in [(false, 0), (false, 2), (true, 0)] {
            let note = format!("fd_cache {fd_cache}, volume {has_volume}");
            let (disk, qlog) =
                TestDisk::start(has_volume, Options { fsync_threads, ..settings(fd_cache) });
            let mut model = Model::default();
            disk.take_syncs();
            let logs = write(&qlog, &wide(&mut model, 20)).unwrap();
            // A volume is also synced between two chunks of writes, so that their files can be closed.
            let expected = if has_volume { (0, 2 * chunks - 1) } else { (chunks, 0) };
            assert_eq!(disk.take_syncs(), expected, "{note}");
            qlog.sync(&logs).unwrap();
            assert_eq!(disk.take_syncs(), (0, u64::from(has_volume)), "{note}");
            recover(&disk.sim.crash_now(&Choice::AllLost), &model, model.last(), &note);
        }
    }
}

/// The second entry writes to two logs that exist and creates five: in one chunk, or in chunks of two, two and one.
fn cut_at_every_call(has_volume: bool) {
    for fd_cache in [256, 2] {
        let (disk, qlog) = TestDisk::start(has_volume, settings(fd_cache));
        let (mut model, mut synced_at) = (Model::default(), Vec::new());
        for logs in [2, 7] {
            qlog.sync(&write(&qlog, &wide(&mut model, logs)).unwrap()).unwrap();
            synced_at.push(disk.sim.calls());
        }
        assert_eq!(disk.take_syncs().1 > 0, has_volume);
        let mut last_call = 0;
        for (number, image) in Explorer::new(&disk.sim, 1).enumerate() {
            let note = format!("fd_cache {fd_cache}, call {} {:?}", image.call, image.choice);
            let synced = synced_at.iter().filter(|calls| **calls <= image.call).count();
            let (qlog, mut kept) = recover(&image.disk, &model, EntryIndex(synced as u64), &note);
            if number % 5 == 0 {
                // Logs that were half created can be written to.
                qlog.sync(&write(&qlog, &wide(&mut kept, 7)).unwrap()).unwrap();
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
        let (disk, qlog) = TestDisk::start(true, settings(256));
        let mut model = Model::default();
        qlog.sync(&write(&qlog, &wide(&mut model, 3)).unwrap()).unwrap();
        disk.probe.is_volume_failing.store(true, SeqCst);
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
    let (disk, qlog) = TestDisk::start(true, settings(256));
    let mut model = Model::default();
    disk.probe.has_file_error.store(true, SeqCst);
    for logs in [3, 6] {
        qlog.sync(&write(&qlog, &wide(&mut model, logs)).unwrap()).unwrap();
        recover(&disk.sim.crash_now(&Choice::AllLost), &model, model.last(), "file error");
    }
}
