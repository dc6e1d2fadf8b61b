//! Passes and sweeps with damaged files, failed calls and little room.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use queen_io::Space;
use queen_io::sim::{Choice, SimFault};
use queen_qlog::{DurablePoint, Qlog};
use queen_record::ids::{LogId, Offset, PartitionId};
use queen_record::layout::Shards;

use super::{Rig, SECOND};
use crate::{Sweep, Unswept};

const MIB: u64 = 1 << 20;
const LOG: u64 = 10_000;

fn file(number: u64, extension: &str) -> PathBuf {
    format!("/qlog/q{LOG}/r{number:08}.{extension}").into()
}

impl Rig {
    fn seal(&self, log: u64) {
        let active = self.qlog.active_file(LogId(log)).unwrap();
        assert!(self.qlog.seal_early(LogId(log), active.number).unwrap());
    }

    fn flip(&self, path: &Path, at: usize) {
        let mut bytes = self.disk.contents(path).unwrap();
        bytes[at] ^= 1;
        self.disk.set_contents(path, &bytes);
    }

    fn bytes(&self) -> u64 {
        self.disk.files().iter().map(|(_, len)| len).sum()
    }

    /// Makes the volume report this size, with the files and `other` bytes on it. Returns its usage.
    fn measure(&self, size: u64, other: u64) -> u64 {
        let used = self.bytes() + other;
        self.disk.set_space(Space { used, available: size - used, files_percent: 0 });
        used
    }

    /// A point, a pass and a step of a sweep, a second later.
    fn step(&mut self, sweep: &mut Sweep) -> Option<Unswept> {
        self.now += SECOND;
        self.point();
        self.pass();
        self.reclaimer.sweep(sweep).unwrap()
    }

    fn steps(&mut self, sweep: &mut Sweep, count: usize) -> Option<Unswept> {
        (0..count).map(|_| self.step(sweep)).last().unwrap()
    }
}

#[test]
fn a_damaged_file_is_deleted_once_nothing_in_it_is_needed() {
    for extension in ["qlog", "qidx"] {
        let mut rig = Rig::new(Shards::None, MIB);
        rig.fake.0.lock().may_reshape = true;
        rig.push(LOG, 1, 200);
        rig.push(LOG, 1, 200);
        rig.seal(LOG);
        rig.push(LOG + 1, 2, 200);
        rig.point();
        rig.flip(&file(1, extension), 110);
        let mut sweep = rig.reclaimer.begin_sweep();
        assert_eq!(rig.steps(&mut sweep, 15), Some(Unswept::Damaged), "{extension}");
        // The payloads have expired, but the IDs are within the deduplication window.
        rig.fake.0.lock().lifetime.payloads_start = Offset(2);
        rig.mark(1, 1);
        assert_eq!(rig.steps(&mut sweep, 15), Some(Unswept::Damaged), "{extension}");
        assert!(rig.disk.contents(&file(1, "qlog")).is_some());
        rig.mark(1, 2);
        assert_eq!(rig.steps(&mut sweep, 15), None, "{extension}");
        assert_eq!(rig.disk.contents(&file(1, "qlog")), None);
    }
}

#[test]
fn a_merge_that_gains_nothing_is_tried_once() {
    let mut rig = Rig::new(Shards::None, MIB);
    rig.fake.0.lock().may_reshape = true;
    // The first file's entry record is as long as the second one's message, so the merged file
    // would have the first one's length.
    rig.push_with_entry(LOG, 1, 10, &[1; 26]);
    rig.seal(LOG);
    rig.push(LOG, 1, 10);
    rig.seal(LOG);
    rig.point();
    let before = rig.disk.calls();
    assert_eq!(rig.pass().planned, 0);
    let after = rig.disk.calls();
    assert!(after > before, "no merge was tried");
    rig.now += 3600 * SECOND;
    rig.pass();
    assert_eq!(rig.disk.calls(), after);
}

#[test]
fn a_sweep_ends_only_when_no_failed_call_has_left_dead_bytes() {
    let mut survived = 0;
    for call in 1.. {
        let mut rig = Rig::new(Shards::None, MIB);
        rig.push_with_entry(LOG, 1, 10, b"secret");
        rig.push_with_entry(LOG + 1, 2, 10, b"secret");
        rig.seal(LOG + 1);
        rig.point();
        rig.fake.0.lock().marks.remove(&PartitionId(1));
        rig.fake.0.lock().queues.remove(&LogId(LOG));
        let failing = rig.disk.calls() + call;
        rig.disk.fail_call(failing, SimFault::Eio);
        let mut sweep = rig.reclaimer.begin_sweep();
        let mut steps = 0..30;
        let ended = loop {
            assert!(steps.next().is_some(), "call {call}: the sweep does not end");
            rig.point();
            let step = rig.reclaimer.pass(queen_record::ids::Micros(rig.now));
            match step.and_then(|_| rig.reclaimer.sweep(&mut sweep)) {
                Ok(Some(_)) => {}
                Ok(None) => break true,
                Err(_) => break false,
            }
        };
        if ended {
            for (path, _) in rig.disk.files() {
                let bytes = rig.disk.contents(&path).unwrap();
                assert!(!bytes.windows(6).any(|it| it == b"secret"), "call {call}: {path:?}");
            }
            assert_eq!(rig.offsets(LOG + 1, 2), [0]);
        }
        if ended && rig.disk.calls() < failing {
            break;
        }
        survived += u32::from(ended);
    }
    assert!(survived >= 10, "{survived}");
}

#[test]
fn a_sweep_on_a_nearly_full_volume_goes_one_file_at_a_time() {
    let mut rig = Rig::new(Shards::None, MIB / 4);
    for round in 0..60 {
        for log in 0..4 {
            rig.push(LOG + log, 1 + log, 20_000 + round);
        }
    }
    rig.point();
    let size = 8 * MIB;
    let other = size * 78 / 100 - rig.bytes();
    let mut sweep = rig.reclaimer.begin_sweep();
    for step in 0.. {
        let used = rig.measure(size, other);
        assert!(used < size * 83 / 100 && step < 100, "step {step}: {used}");
        if rig.step(&mut sweep).is_none() {
            break;
        }
    }
    assert_eq!(rig.offsets(LOG, 1).len(), 60);
}

#[test]
fn a_sweep_without_room_names_the_space_and_holds_nothing() {
    let mut rig = Rig::new(Shards::None, 64 * MIB);
    for _ in 0..20 {
        rig.push(LOG, 1, 100_000);
    }
    let before = rig.disk.files();
    rig.measure(4 * MIB, MIB / 2);
    let mut sweep = rig.reclaimer.begin_sweep();
    assert_eq!(rig.steps(&mut sweep, 3), Some(Unswept::NoRoom));
    assert_eq!(rig.disk.files().len(), before.len() + 1, "only the list of files is new");
    let no_room = sweep.no_room().unwrap();
    rig.measure(4 * MIB + (no_room.wanted - no_room.left) * 5 / 4, MIB / 2);
    assert_eq!(rig.steps(&mut sweep, 5), None);
}

#[test]
fn a_copy_that_is_dropped_for_a_checkpoint_is_made_again() {
    let mut rig = Rig::new(Shards::None, MIB);
    rig.push_with_entry(LOG, 1, 10, b"secret");
    rig.seal(LOG);
    rig.point();
    let before = rig.disk.files();
    let mut sweep = rig.reclaimer.begin_sweep();
    assert_eq!(rig.reclaimer.sweep(&mut sweep).unwrap(), Some(Unswept::Working));
    assert_ne!(rig.disk.files(), before);
    rig.qlog.drop_unrecorded_copies();
    assert_eq!(rig.disk.files(), before);
    assert_eq!(rig.step(&mut sweep), Some(Unswept::Working));
    assert_eq!(rig.step(&mut sweep), None);
    assert!(!rig.disk.contents(&file(1, "qlog")).unwrap().windows(6).any(|it| it == b"secret"));
}

#[test]
fn a_file_without_room_for_its_side_files_is_read_reopened_and_deleted() {
    let mut rig = Rig::new(Shards::None, 200_000);
    rig.disk.set_space(Space { used: 8 * MIB, available: 150_000, files_percent: 0 });
    for _ in 0..2000 {
        rig.push(LOG, 1, 1);
    }
    rig.settle();
    assert_eq!(rig.qlog.stats().files, 2);
    assert_eq!(rig.disk.contents(&file(1, "qidx")), None);
    assert_eq!(rig.offsets(LOG, 1).len(), 2000);

    let point: DurablePoint = rig.qlog.durable_point(rig.last);
    let copy = rig.disk.copy();
    copy.set_space(Space { used: 8 * MIB, available: 150_000, files_percent: 0 });
    let options = queen_qlog::Options { fsync_threads: 0, ..queen_qlog::Options::new("/qlog") };
    let (reopened, recovery) = Qlog::open(Arc::new(copy.clone()), options, &point).unwrap();
    recovery.for_each(&mut |_| Ok(())).unwrap();
    let read = || reopened.read(LogId(LOG), PartitionId(1), Offset(0), super::ALL).unwrap().len();
    assert_eq!((copy.contents(&file(1, "qidx")), read()), (None, 2000));
    copy.set_space(Space { used: 8 * MIB, available: 8 * MIB, files_percent: 0 });
    while reopened.background().unwrap() {}
    assert!(copy.contents(&file(1, "qidx")).is_some() && read() == 2000);

    rig.mark(1, 2000);
    assert_eq!(rig.settle().0, 1);
}

#[test]
fn a_mostly_dead_file_without_room_for_its_side_files_is_rewritten() {
    let mut rig = Rig::new(Shards::None, 1_200_000);
    let space = Space { used: 8 * MIB, available: 600_000, files_percent: 0 };
    rig.disk.set_space(space);
    for number in 0..10_500 {
        rig.push(LOG, if number % 100 == 0 { 2 } else { 1 }, 1);
    }
    rig.fake.0.lock().marks.remove(&PartitionId(1));
    rig.point();
    assert_eq!(rig.disk.contents(&file(1, "qidx")), None);
    assert_eq!(rig.pass().planned, 1);
    let point = rig.qlog.durable_point(rig.last);
    rig.qlog.point_written(&point);
    rig.disk.settle();
    assert_eq!(rig.pass().reclaimed.rewrites, 1);
    let kept: Vec<u64> = (0..105).collect();
    assert_eq!(rig.offsets(LOG, 2), kept);

    // A start needs no more room than the node had, wherever the renames were interrupted.
    for call in 0..=rig.disk.calls() {
        let crashed = rig.disk.crash(call, &Choice::AllKept);
        crashed.set_space(space);
        let options = queen_qlog::Options { fsync_threads: 0, ..queen_qlog::Options::new("/qlog") };
        let (qlog, recovery) = Qlog::open(Arc::new(crashed.clone()), options, &point).unwrap();
        recovery.for_each(&mut |_| Ok(())).unwrap();
        let read = qlog.read(LogId(LOG), PartitionId(2), Offset(0), super::ALL).unwrap();
        assert_eq!(read.len(), kept.len(), "call {call}");
        let index = crashed.contents(&file(1, "qidx"));
        assert!(index.is_none_or(|bytes| bytes.len() < 10_000), "call {call}");
    }
}

#[test]
fn a_sweep_of_many_small_logs_on_a_nearly_full_volume_takes_few_steps() {
    let mut rig = Rig::new(Shards::None, MIB);
    for log in 0..100 {
        rig.push(LOG + log, 1 + log, 10);
    }
    rig.measure(64 * MIB, 52 * MIB);
    let mut sweep = rig.reclaimer.begin_sweep();
    assert_eq!(rig.steps(&mut sweep, 20), None);
}
