//! A read costs the same behind few files and behind many.

use std::sync::atomic::Ordering::SeqCst;

use queen_qlog::{Qlog, ReadLimit, SeqRange};
use queen_record::ids::{EntryIndex, LogId, Micros, Offset, PartitionId};

use crate::common::watched::Watched;
use crate::common::{DIR, Model, commit, open, options};

const LOG: LogId = LogId(10_000);
/// It has a message in the first file and in the last.
const SPARSE: PartitionId = PartitionId(2);
/// They have a message in every file, so that every index might have the sparse partition.
const BUSY: [PartitionId; 2] = [PartitionId(1), PartitionId(3)];

/// The bytes that each kind of read takes behind so many files.
fn bytes_read(files: u64) -> Vec<u64> {
    let disk = Watched::default();
    let qlog = open(&disk, options(DIR, 300));
    let mut model = Model::default();
    for file in 0..files {
        let sparse = (file == 0 || file == files - 1).then_some(SPARSE);
        let targets: Vec<_> = BUSY.into_iter().chain(sparse).map(|id| (LOG.0, id.0)).collect();
        commit(&qlog, &[model.entry(&targets, 1, 100, &[])]);
        while qlog.background().unwrap() {}
        disk.sim.forget_journal();
    }
    assert!(qlog.stats().files >= files);
    let one = ReadLimit { messages: 1, bytes: 1 };
    let everywhere = [SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) }];
    let second = [SeqRange { from: EntryIndex(2), to: EntryIndex(2) }];
    let all = || Offset(0)..Offset(u64::MAX);
    let reads: [&dyn Fn(&Qlog) -> usize; 7] = [
        &|qlog| qlog.read(LOG, BUSY[0], Offset(1), one).unwrap().len(),
        &|qlog| {
            qlog.read(LOG, SPARSE, Offset(0), ReadLimit { messages: 9, bytes: 9999 }).unwrap().len()
        },
        &|qlog| qlog.place_of(LOG, BUSY[1], Offset(5)).unwrap().iter().len(),
        &|qlog| qlog.first_at_or_after(LOG, SPARSE, Micros(0)).unwrap().iter().len(),
        &|qlog| qlog.find_hashes(LOG, SPARSE, |_| true, &everywhere, all()).unwrap().len(),
        &|qlog| qlog.find_hashes(LOG, BUSY[0], |_| true, &second, all()).unwrap().len(),
        &|qlog| qlog.appends(LOG, BUSY[0], Offset(0), Micros(i64::MAX), 3).unwrap().len(),
    ];
    let measure = |read: &&dyn Fn(&Qlog) -> usize| {
        let before = disk.counts.bytes_read.load(SeqCst);
        assert!(read(&qlog) > 0);
        disk.counts.bytes_read.load(SeqCst) - before
    };
    reads.iter().map(measure).collect()
}

#[test]
fn reads_do_not_grow_with_the_number_of_files() {
    let (few, many) = (bytes_read(100), bytes_read(10_000));
    assert!(few.iter().zip(&many).all(|(few, many)| *many <= 2 * few), "{few:?} {many:?}");
}
