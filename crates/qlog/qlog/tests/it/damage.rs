//! Damage in the file that is being written: what it holds elsewhere is served on, also after the next start.

use std::path::Path;

use queen_io::SimDisk;
use queen_io::sim::Choice;
use queen_qlog::{DurablePoint, Qlog, ReadError, ReadLimit, SeqRange};
use queen_record::hash::tx_hash;
use queen_record::ids::{EntryIndex, LogId, Offset, PartitionId};

use crate::common::{DIR, Model, commit, edit, open, options, reopen};

const LOG: u64 = 10_000;
const ACTIVE: &str = "/qlog/q10000/r00000001.qlog";
const PARTITIONS: [u64; 2] = [1, 2];
const MESSAGES: u64 = 8;
const HEADER: usize = 32;

fn written() -> (SimDisk, Qlog, Model) {
    let sim = SimDisk::new();
    let mut model = Model::default();
    let qlog = open(&sim, options(DIR, 1 << 20));
    for _ in 0..MESSAGES {
        commit(&qlog, &[model.entry(&PARTITIONS.map(|id| (LOG, id)), 1, 20, &[])]);
    }
    (sim, qlog, model)
}

/// Reads every offset by itself: whether it is there. One that is not is damage, never another one's message.
fn readable(qlog: &Qlog) -> Vec<bool> {
    let mut found = Vec::new();
    for (id, offset) in PARTITIONS.iter().flat_map(|id| (0..MESSAGES).map(move |at| (*id, at))) {
        let one = ReadLimit { messages: 1, bytes: 1 };
        match qlog.read(LogId(LOG), PartitionId(id), Offset(offset), one) {
            Ok(records) => {
                assert_eq!(records[0].base, Offset(offset), "partition {id}");
                found.push(true);
            }
            Err(ReadError::Damage { file, .. }) => {
                assert_eq!(file, Path::new(ACTIVE));
                found.push(false);
            }
            Err(error) => panic!("{error}"),
        }
    }
    found
}

/// Takes another entry, and starts again from a point behind it.
fn goes_on(sim: &SimDisk, qlog: Qlog, model: &mut Model) -> Qlog {
    commit(&qlog, &[model.entry(&[(LOG, 1)], 1, 20, &[])]);
    let point = qlog.durable_point(model.last());
    drop(qlog);
    let (qlog, found, _) = reopen(sim, options(DIR, 1 << 20), &point).unwrap();
    assert!(found.is_empty());
    qlog
}

fn work(qlog: &Qlog) {
    while qlog.background().unwrap() {}
}

#[test]
fn a_flipped_byte_of_the_active_file_costs_one_record_also_after_a_start() {
    let good = written().0.contents(Path::new(ACTIVE)).unwrap();
    let end = good.iter().rposition(|byte| *byte != 0).unwrap();
    let (mut lost, mut entries) = (0, 0);
    for at in HEADER..=end {
        // Met by a reader, or by nobody before the file is full.
        for is_read in [true, false] {
            let (sim, qlog, mut model) = written();
            edit(&sim, Path::new(ACTIVE), |bytes| bytes[at] ^= 0x10);
            let before = readable(&qlog);
            let count = before.iter().filter(|there| !**there).count();
            assert!(count <= 1, "byte {at}: {before:?}");
            lost += count;
            entries += usize::from(count == 0);
            if is_read {
                work(&qlog);
                assert_eq!(qlog.stats().rolls, count as u64, "byte {at}");
            }
            // The damaged record is no entry's: what reads entries is not what is asked here.
            if count == 0 || !is_read {
                assert!(qlog.seal_early(LogId(LOG), 1).unwrap(), "byte {at}");
                work(&qlog);
            }
            let met = qlog.damage_met();
            assert_eq!(met.len(), 1, "byte {at}: {met:?}");
            assert_eq!(met[0].file.as_deref(), Some(Path::new(ACTIVE)));
            assert!(qlog.has_file(Path::new(ACTIVE)));
            assert_eq!(readable(&qlog), before, "byte {at}, sealed");
            let qlog = goes_on(&sim, qlog, &mut model);
            assert_eq!(readable(&qlog), before, "byte {at}, after a start");
        }
    }
    assert!(lost > 1000 && entries > 1000, "{lost} and {entries}");
}

/// Which messages are recognised when they are pushed again.
fn recognised(qlog: &Qlog) -> Vec<bool> {
    let within = SeqRange { from: EntryIndex(0), to: EntryIndex(u64::MAX) };
    let all = PARTITIONS.iter().flat_map(|id| (0..MESSAGES).map(move |at| (*id, at)));
    let found = all.map(|(id, at)| {
        let hash = tx_hash(&format!("t-{LOG}-{id}-{at}"));
        let everywhere = Offset(0)..Offset(u64::MAX);
        let found = qlog.find_hash(LogId(LOG), PartitionId(id), hash, within, everywhere).unwrap();
        assert!(found.iter().all(|found| found.offset == Offset(at)));
        !found.is_empty()
    });
    found.collect()
}

/// Whoever pushes again meets the damage too; and a power cut after the file was sealed leaves what nobody can make anew.
#[test]
fn messages_beside_a_damaged_one_are_recognised_also_after_a_power_cut() {
    let (sim, qlog, model) = written();
    let mut bad = sim.contents(Path::new(ACTIVE)).unwrap();
    // In the payload of the first message.
    let payload = model.entries[0].appends[0].payload.clone();
    let at = bad.windows(payload.len()).position(|bytes| *bytes == *payload).unwrap();
    bad[at] ^= 1;
    sim.set_contents(Path::new(ACTIVE), &bad);
    let mut expected = vec![true; 2 * usize::try_from(MESSAGES).unwrap()];
    expected[0] = false;
    assert_eq!(recognised(&qlog), expected);
    work(&qlog);
    assert_eq!((qlog.stats().rolls, qlog.damage_met().len()), (1, 2));
    assert_eq!(recognised(&qlog), expected);
    let point = qlog.durable_point(model.last());
    let disk = sim.crash_now(&Choice::AllLost);
    let (qlog, _, _) = reopen(&disk, options(DIR, 1 << 20), &point).unwrap();
    assert_eq!(recognised(&qlog), expected);
    assert_eq!(readable(&qlog), expected);
}

/// Where the records of the active file start, with their lengths.
fn records(bytes: &[u8]) -> Vec<(usize, usize)> {
    let (mut at, mut found) = (HEADER, Vec::new());
    while let Some(len) =
        bytes.get(at..at + 4).map(|raw| u32::from_le_bytes(raw.try_into().unwrap()))
        && len > 0
    {
        found.push((at, len as usize + 4));
        at += len as usize + 4;
    }
    found
}

/// What is wrong where one record was costs that one, whatever stands there now, and whether or not the disk gives it.
fn costs_itself(harm: impl Fn(&SimDisk, &[(usize, usize)], usize)) {
    let (mut lost, count) = (0, records(&written().0.contents(Path::new(ACTIVE)).unwrap()).len());
    for place in 0..count {
        let (sim, qlog, mut model) = written();
        let bytes = sim.contents(Path::new(ACTIVE)).unwrap();
        harm(&sim, &records(&bytes), place);
        let before = readable(&qlog);
        let gone = before.iter().filter(|there| !**there).count();
        assert!(gone <= 1, "record {place}: {before:?}");
        lost += gone;
        assert!(gone == 1 || qlog.seal_early(LogId(LOG), 1).unwrap(), "record {place}");
        work(&qlog);
        // The record of an entry in the place of another one's hides no message.
        assert!(gone == 0 || !qlog.damage_met().is_empty(), "record {place}");
        assert_eq!(readable(&qlog), before, "record {place}, sealed");
        let qlog = goes_on(&sim, qlog, &mut model);
        assert_eq!(readable(&qlog), before, "record {place}, after a start");
    }
    assert_eq!(lost, 2 * usize::try_from(MESSAGES).unwrap());
}

#[test]
fn a_record_of_another_place_costs_the_one_that_stood_there() {
    costs_itself(|sim, records, place| {
        let (at, len) = records[place];
        let same = records.iter().find(|(other, size)| *other != at && *size == len).unwrap();
        edit(sim, Path::new(ACTIVE), |bytes| bytes.copy_within(same.0..same.0 + len, at));
    });
}

#[test]
fn bytes_that_the_disk_does_not_give_cost_their_record() {
    costs_itself(|sim, records, place| {
        let at = (records[place].0 + 20) as u64;
        sim.set_unreadable(Path::new(ACTIVE), at..at + 1);
    });
}

#[test]
fn side_files_that_the_disk_does_not_give_are_made_again() {
    for side in ["qidx", "qhsh"] {
        let (sim, qlog, model) = written();
        assert!(qlog.seal_early(LogId(LOG), 1).unwrap());
        work(&qlog);
        let path = Path::new(ACTIVE).with_extension(side);
        let len = sim.contents(&path).unwrap().len() as u64;
        sim.set_unreadable(&path, len - 1..len);
        let point = qlog.durable_point(model.last());
        drop(qlog);
        let (qlog, _, _) = reopen(&sim, options(DIR, 1 << 20), &point).unwrap();
        assert!(readable(&qlog).into_iter().all(|there| there) && recognised(&qlog)[0], "{side}");
    }
}

/// Without a store nothing says what was acknowledged: damage is no torn end then, also where the sound entries behind it are in
/// another log.
#[test]
fn damage_before_sound_entries_is_refused_when_the_store_is_gone() {
    const OTHER: u64 = 10_001;
    for is_last in [false, true] {
        let (sim, qlog, mut model) = written();
        if is_last {
            commit(&qlog, &[model.entry(&[(OTHER, 9)], 1, 20, &[])]);
        }
        qlog.point_written(&qlog.durable_point(model.last()));
        drop(qlog);
        let mut bytes = sim.contents(Path::new(ACTIVE)).unwrap();
        let records = records(&bytes);
        let place = if is_last { records.len() - 1 } else { 3 };
        bytes[records[place].0 + 20] ^= 1;
        sim.set_contents(Path::new(ACTIVE), &bytes);
        let open = || reopen(&sim, options(DIR, 1 << 20), &DurablePoint::default());
        let Err(error) = open() else { panic!("it starts, {is_last}") };
        let at = format!("byte {} of {ACTIVE}", records[place].0);
        assert!(error.to_string().contains(&at) && error.to_string().contains("FILES"), "{error}");
        assert_eq!(sim.contents(Path::new(ACTIVE)).unwrap(), bytes);
        // As it says.
        sim.remove(&Path::new(DIR).join("FILES"));
        assert!(open().unwrap().1.len() < model.entries.len());
    }
}
