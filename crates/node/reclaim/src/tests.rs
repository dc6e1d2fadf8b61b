//! Passes over real logs on a simulated disk, with partitions whose marks a test sets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use queen_io::{ManualClock, SimDisk, Space};
use queen_qlog::{DurablePoint, EntryWrite, MessageWrite, Qlog, ReadLimit};
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId};
use queen_record::layout::Shards;

mod trouble;

use crate::{Fate, Lifetime, Options, Partitions, Pass, Reclaimer};

const ALL: ReadLimit = ReadLimit { messages: u32::MAX, bytes: u64::MAX };

#[derive(Default)]
struct Known {
    /// Marks of the partitions that live, all in the log they were pushed to.
    marks: BTreeMap<PartitionId, (LogId, u64)>,
    queues: BTreeSet<LogId>,
    asked: usize,
    /// The released gaps of partition 1.
    gaps: Vec<Range<Offset>>,
    lifetime: Lifetime,
    may_reshape: bool,
}

#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Known>>);

impl Partitions for Fake {
    fn fates(&self, ids: &[PartitionId]) -> Vec<Fate> {
        let mut known = self.0.lock();
        known.asked += ids.len();
        let fate = |id| match known.marks.get(id) {
            None => Fate::Gone,
            Some((log, from)) => Fate::Lives { log: *log, from: Offset(*from) },
        };
        ids.iter().map(fate).collect()
    }

    fn in_use(&self, logs: &BTreeSet<LogId>) -> BTreeSet<LogId> {
        logs.intersection(&self.0.lock().queues).copied().collect()
    }

    fn lifetimes(&self, ids: &[PartitionId]) -> Vec<Lifetime> {
        vec![self.0.lock().lifetime; ids.len()]
    }

    fn may_reshape(&self) -> bool {
        self.0.lock().may_reshape
    }

    fn released(&self, _ids: &[PartitionId]) -> Vec<(PartitionId, Offset)> {
        self.0.lock().gaps.last().map(|gap| (PartitionId(1), gap.end)).into_iter().collect()
    }

    fn gaps(&self, _id: PartitionId, offsets: Range<Offset>, max: usize) -> Vec<Range<Offset>> {
        let cut = |gap: &Range<Offset>| gap.start.max(offsets.start)..gap.end.min(offsets.end);
        self.0.lock().gaps.iter().map(cut).filter(|gap| !gap.is_empty()).take(max).collect()
    }
}

struct Rig {
    disk: SimDisk,
    qlog: Qlog,
    fake: Fake,
    reclaimer: Reclaimer,
    last: EntryIndex,
    next: BTreeMap<(LogId, PartitionId), u64>,
    now: i64,
}

impl Rig {
    fn new(shards: Shards, segment_bytes: u64) -> Self {
        let disk = SimDisk::new();
        let settings = queen_qlog::Options {
            segment_bytes,
            shards,
            fsync_threads: 0,
            ..queen_qlog::Options::new(Path::new("/qlog"))
        };
        let (qlog, recovery) =
            Qlog::open(Arc::new(disk.clone()), settings, &DurablePoint::default()).unwrap();
        recovery.for_each(&mut |_| Ok(())).unwrap();
        let fake = Fake::default();
        let clock = Arc::new(ManualClock::new(0));
        let options = Options::new(segment_bytes);
        let reclaimer = Reclaimer::new(qlog.clone(), Box::new(fake.clone()), clock, options);
        let (last, next) = (EntryIndex(0), BTreeMap::new());
        Self { disk, qlog, fake, reclaimer, last, next, now: 1_000_000 }
    }

    /// One message of `size` bytes.
    fn push(&mut self, log: u64, partition: u64, size: usize) {
        self.push_with_entry(log, partition, size, b"entry");
    }

    fn push_with_entry(&mut self, log: u64, partition: u64, size: usize, entry: &[u8]) {
        let key = (LogId(log), PartitionId(partition));
        let base = self.next.entry(key).or_default();
        self.fake.0.lock().queues.insert(key.0);
        self.fake.0.lock().marks.entry(key.1).or_insert((key.0, 0));
        self.last = self.last.next();
        let hashes = [tx_hash(&format!("{log} {partition} {base}"))];
        let message = MessageWrite {
            log: key.0,
            partition: key.1,
            base: Offset(*base),
            created: Micros(self.now),
            hashes: &hashes,
            payload: &vec![7; size],
            compressed: false,
        };
        let entry = EntryWrite {
            index: self.last,
            term: 0,
            now: Micros(self.now),
            bytes: entry,
            logs: &[key.0],
            messages: &[message],
        };
        *base += 1;
        let logs = self.qlog.append(&[entry]).unwrap();
        self.qlog.sync(&logs).unwrap();
    }

    fn point(&self) {
        while self.qlog.background().unwrap() {}
        self.qlog.point_written(&self.qlog.durable_point(self.last));
    }

    fn pass(&mut self) -> Pass {
        self.now += 1_000;
        self.reclaimer.pass(Micros(self.now)).unwrap()
    }

    /// Passes and points until nothing is planned; files removed, rewritten, logs removed.
    fn settle(&mut self) -> (u64, u64, u64) {
        let mut done = (0, 0, 0);
        loop {
            self.point();
            let pass = self.pass();
            done.0 += pass.reclaimed.files;
            done.1 += pass.reclaimed.rewrites;
            done.2 += pass.reclaimed.logs;
            if pass.planned == 0 && !pass.is_work_left {
                return done;
            }
        }
    }

    fn mark(&self, partition: u64, from: u64) {
        self.fake.0.lock().marks.get_mut(&PartitionId(partition)).unwrap().1 = from;
    }

    fn offsets(&self, log: u64, partition: u64) -> Vec<u64> {
        let found = self.qlog.read(LogId(log), PartitionId(partition), Offset(0), ALL).unwrap();
        found.iter().map(|record| record.base.0).collect()
    }
}

#[test]
fn messages_below_a_mark_leave_an_own_log() {
    let mut rig = Rig::new(Shards::None, 1000);
    for _ in 0..20 {
        rig.push(10_000, 1, 200);
    }
    assert_eq!(rig.settle(), (0, 0, 0));
    // With this setting the first dead message is enough, and a mark inside a file leaves the rest of it.
    rig.reclaimer.options.dead_pct_min = Some(0);
    rig.mark(1, 1);
    assert_eq!(rig.settle(), (0, 1, 0));
    assert_eq!(rig.offsets(10_000, 1), (1..20).collect::<Vec<_>>());
    rig.mark(1, 10);
    let (files, ..) = rig.settle();
    assert!(files >= 2, "{files}");
    let left = rig.offsets(10_000, 1);
    assert!(left[0] > 4 && left[0] <= 10 && *left.last().unwrap() == 19, "{left:?}");
}

#[test]
fn new_gaps_are_reclaimed_at_once_although_the_sample_shows_none_of_them() {
    let mut rig = Rig::new(Shards::None, 4000);
    for _ in 0..15 {
        rig.push(10_000, 1, 200);
    }
    rig.fake.0.lock().gaps.push(Offset(0)..Offset(1));
    assert_eq!(rig.settle(), (0, 0, 0), "too little to free");
    rig.fake.0.lock().gaps.push(Offset(2)..Offset(9));
    assert_eq!(rig.settle(), (0, 1, 0));
}

#[test]
fn a_shared_log_is_rewritten_when_half_of_a_file_is_dead() {
    let mut rig = Rig::new(Shards::Count(1), 2000);
    for round in 0..30 {
        rig.push(2, 1 + round % 3, 150);
    }
    rig.fake.0.lock().marks.remove(&PartitionId(1));
    assert_eq!(rig.settle(), (0, 0, 0), "a third is dead");
    rig.fake.0.lock().marks.remove(&PartitionId(2));
    // What was kept is not looked at whole again at once.
    rig.now += 61_000_000;
    let (files, rewrites, logs) = rig.settle();
    assert!(files == 0 && rewrites >= 2 && logs == 0, "{files} {rewrites} {logs}");
    assert_eq!(rig.offsets(2, 3), (0..10).collect::<Vec<_>>());
    assert!(rig.offsets(2, 1).len() < 10);
}

#[test]
fn files_with_little_left_are_rewritten_several_in_a_pass() {
    let mut rig = Rig::new(Shards::None, 1024 * 1024);
    for _ in 0..120 {
        rig.push(10_000, 1, 200_000);
        rig.push(10_000, 2, 10);
    }
    rig.fake.0.lock().marks.remove(&PartitionId(1));
    rig.point();
    rig.pass();
    rig.point();
    // Each counts a quarter of a MiB at least, and small files have four in a pass.
    assert_eq!(rig.pass().reclaimed.rewrites, 16);
    assert_eq!(rig.offsets(10_000, 2), (0..120).collect::<Vec<_>>());
}

#[test]
fn a_log_goes_with_its_queue_and_stays_without_messages() {
    let mut rig = Rig::new(Shards::None, 1000);
    for _ in 0..9 {
        rig.push(10_000, 1, 200);
    }
    rig.push(10_001, 2, 10);
    // Its queue is there, its only partition is not.
    rig.fake.0.lock().marks.clear();
    let (files, _, logs) = rig.settle();
    assert!(files >= 2 && logs == 0, "{files} {logs}");
    assert_eq!(rig.qlog.stats().logs, 2);
    rig.fake.0.lock().queues.remove(&LogId(10_000));
    // An entry of the log, as the deletion is one, makes it looked at again.
    rig.push(10_000, 3, 10);
    rig.fake.0.lock().marks.clear();
    rig.fake.0.lock().queues.remove(&LogId(10_000));
    assert_eq!(rig.settle().2, 1);
    assert_eq!(rig.qlog.stats().logs, 1);
}

#[test]
fn a_pass_has_a_ceiling_and_the_next_one_goes_on() {
    let mut rig = Rig::new(Shards::None, 100);
    for _ in 0..700 {
        rig.push(10_000, 1, 60);
    }
    rig.point();
    rig.mark(1, 600);
    let first = rig.pass();
    assert_eq!((first.looked, first.planned, first.is_work_left), (256, 256, true));
    // Four times as many, from where the first one stopped.
    let second = rig.pass();
    assert!(second.looked > 256 && !second.is_work_left, "{second:?}");
    assert_eq!(first.planned + second.planned, 600);
    let asked = rig.fake.0.lock().asked;
    assert_eq!(asked, 2, "a pass asks for a partition once");
    assert_eq!(rig.settle().0, 600);
    assert_eq!(rig.offsets(10_000, 1), (600..700).collect::<Vec<_>>());
}

#[test]
fn old_active_files_are_sealed_for_a_reason_only() {
    let mut rig = Rig::new(Shards::None, 8000);
    rig.push(10_000, 1, 100);
    rig.push(10_001, 2, 100);
    rig.push(10_002, 3, 2000);
    rig.point();
    assert_eq!(rig.pass().sealed, 0);
    rig.mark(1, 1);
    // Too young: looks are 5 s apart.
    rig.now += 10_000_000;
    assert_eq!(rig.pass().sealed, 0);
    rig.now += 600_000_000;
    // One holds a dead message, one is a quarter full, one is neither.
    assert_eq!(rig.pass().sealed, 2);
    assert_eq!(rig.settle().0, 1, "the dead one goes");
    assert_eq!((rig.offsets(10_001, 2), rig.offsets(10_002, 3)), (vec![0], vec![0]));
    rig.push(10_000, 1, 10);
    assert_eq!(rig.offsets(10_000, 1), [1]);
}

#[test]
fn entry_records_beside_live_messages_are_reclaimed_once_the_floor_allows() {
    let mut rig = Rig::new(Shards::None, 64 << 20);
    rig.qlog.set_floor(EntryIndex(0));
    for _ in 0..60 {
        rig.push_with_entry(10_000, 1, 20, &vec![1; 1 << 20]);
    }
    assert_eq!(rig.pass().sealed, 1, "the file is neither full nor old");
    assert_eq!(rig.qlog.floor_within(61 << 20), EntryIndex(0));
    assert_eq!(rig.qlog.floor_within(16 << 20), EntryIndex(60));
    rig.qlog.set_floor(EntryIndex(59));
    assert_eq!(rig.settle(), (0, 0, 0));
    rig.qlog.set_floor(EntryIndex(60));
    assert_eq!(rig.settle(), (0, 1, 0));
    assert!(rig.qlog.stats().bytes < 16 << 10, "{:?}", rig.qlog.stats());
    assert_eq!(rig.offsets(10_000, 1), (0..60).collect::<Vec<_>>());
}

#[test]
fn entry_records_cause_a_rewrite_from_half_of_a_file_and_only_with_free_space() {
    for (entry_bytes, available, rewrites) in
        [(9_000, 1 << 30, 0), (11_000, 1 << 30, 1), (11_000, 1 << 20, 0)]
    {
        let mut rig = Rig::new(Shards::None, 200_000);
        rig.disk.set_space(Space { used: 1 << 30, available, files_percent: 0 });
        for _ in 0..15 {
            rig.push_with_entry(10_000, 1, 10_000, &vec![1; entry_bytes]);
        }
        assert_eq!(rig.settle(), (0, rewrites, 0), "{entry_bytes} {available}");
    }
}

#[test]
fn a_deleted_queue_leaves_the_active_file_of_a_shared_log() {
    let mut rig = Rig::new(Shards::Count(1), 64 << 20);
    rig.push(2, 1, 10);
    rig.push(2, 2, 9 << 20);
    assert_eq!(rig.pass().sealed, 0);
    rig.fake.0.lock().marks.remove(&PartitionId(2));
    rig.now += 5_000_000;
    assert_eq!(rig.pass().sealed, 1);
    assert_eq!(rig.settle(), (0, 1, 0));
    assert_eq!((rig.offsets(2, 1), rig.offsets(2, 2)), (vec![0], vec![]));
}

const SECOND: i64 = 1_000_000;

#[test]
fn steady_expiry_copies_at_most_what_it_frees() {
    // With a known age nothing is copied: each file is about to be wholly dead.
    for (any_us, percent_max) in [(None, 100), (Some(100 * SECOND), 0)] {
        let mut rig = Rig::new(Shards::None, 50_000);
        rig.fake.0.lock().lifetime.any_us = any_us;
        let (mut copied, mut freed) = (0, 0);
        for second in 0..400_u64 {
            rig.now += SECOND - 1000;
            rig.push(10_000, 1, 1000);
            rig.mark(1, second.saturating_sub(100));
            rig.point();
            let pass = rig.pass();
            (copied, freed) = (copied + pass.rewritten_bytes, freed + pass.reclaimed.bytes);
        }
        assert!(freed > 250_000 && copied * 100 <= freed * percent_max, "{copied} for {freed}");
    }
}

#[test]
fn one_expired_message_leaves_within_a_day_also_if_the_node_restarts_often() {
    for restarts in [false, true] {
        let mut rig = Rig::new(Shards::None, 400_000);
        for partition in 1..=5001 {
            rig.push(10_000, partition, 10);
        }
        assert_eq!(rig.settle(), (0, 0, 0));
        rig.mark(777, 1);
        for hour in 0..23 {
            rig.settle();
            assert!(hour > 0 || rig.offsets(10_000, 777) == [0], "it is not worth a copy at once");
            rig.now += 3600 * SECOND;
            if restarts {
                let (fake, clock) = (Box::new(rig.fake.clone()), Arc::new(ManualClock::new(0)));
                rig.reclaimer =
                    Reclaimer::new(rig.qlog.clone(), fake, clock, Options::new(400_000));
            }
        }
        assert_eq!((rig.offsets(10_000, 777), rig.offsets(10_000, 778)), (vec![], vec![0]));
    }
}

#[test]
fn long_lived_messages_end_up_in_few_files_from_cluster_version_9_on() {
    let mut rig = Rig::new(Shards::None, 20_000);
    for _ in 0..60 {
        rig.push(10_000, 1, 20_000);
        rig.push(10_000, 2, 10);
    }
    rig.fake.0.lock().marks.remove(&PartitionId(1));
    rig.settle();
    assert!(rig.qlog.stats().files >= 59, "{:?}", rig.qlog.stats());
    rig.fake.0.lock().may_reshape = true;
    rig.settle();
    assert!(rig.qlog.stats().files <= 3, "{:?}", rig.qlog.stats());
    assert_eq!(rig.offsets(10_000, 2), (0..60).collect::<Vec<_>>());
}

#[test]
fn a_pass_over_unchanged_files_reads_nothing() {
    let mut rig = Rig::new(Shards::None, 1000);
    for _ in 0..100 {
        rig.push(10_000, 1, 600);
    }
    rig.settle();
    let before = rig.disk.reads();
    rig.now += 3600 * SECOND;
    assert!(rig.pass().looked >= 49);
    assert_eq!(rig.disk.reads(), before);
}
