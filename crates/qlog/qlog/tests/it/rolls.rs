//! When files roll: their age, and durable points that are made meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};

use queen_io::SimDisk;
use queen_qlog::{EntryWrite, FileTail};
use queen_record::ids::{EntryIndex, LogId, Micros};
use queen_record::layout::SYSTEM_LOG;

use crate::common::{DIR, Model, commit, open, options};

const LOG: u64 = 10_000;
const ENTRIES: u64 = 3000;
const HEADER: u64 = 32;

/// Every entry has a file of its own here: a point as of an entry names that file with its records, or the next one
/// without any, and never that file without any.
#[test]
fn a_point_that_is_made_during_a_roll_names_what_it_is_of() {
    let disk = SimDisk::new();
    let qlog = open(&disk, options(DIR, 64));
    let is_over = AtomicBool::new(false);
    let points = std::thread::scope(|scope| {
        let looking = scope.spawn(|| {
            let mut points = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                points.push(qlog.durable_point(EntryIndex(u64::MAX)));
            }
            points
        });
        let mut model = Model::default();
        for _ in 0..ENTRIES {
            let entry = model.entry(&[(LOG, 1)], 1, 40, &[]);
            commit(&qlog, &[entry]);
        }
        is_over.store(true, Ordering::Relaxed);
        looking.join().unwrap()
    });
    let mut during = 0;
    for point in &points {
        let Some(tail) = point.log(LogId(LOG)) else { continue };
        let FileTail { number, len } = *tail.files.last().unwrap();
        let of = tail.tail_index.0;
        let is_right = if len == HEADER { number == of + 1 } else { number == of };
        assert!(is_right, "as of entry {of}: file {number} with {len} bytes");
        during += u64::from(of < ENTRIES);
    }
    assert!(during > 0, "no point was made while there were rolls");
}

/// A follower writes a new leader's blank entry, which has no time, together with the entries
/// behind it.
#[test]
fn the_age_of_an_active_file_is_that_of_its_own_first_entry() {
    let qlog = open(&SimDisk::new(), options(DIR, 1 << 20));
    let entry = |index, now, logs| EntryWrite {
        index: EntryIndex(index),
        term: 1,
        now: Micros(now),
        bytes: b"entry",
        logs,
        messages: &[],
    };
    qlog.append(&[entry(1, 0, &[SYSTEM_LOG]), entry(2, 7, &[LogId(LOG)])]).unwrap();
    assert_eq!(qlog.active_file(LogId(LOG)).unwrap().oldest, Some(Micros(7)));
}
