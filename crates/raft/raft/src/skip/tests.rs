//! Entries that are left out, through power cuts at every step.

use std::path::Path;

use bytes::Bytes;
use queen_cluster_types::Refused;
use queen_io::SimDisk;
use queen_io::sim::Explorer;
use queen_model::{Append, AppendPayload, CommandSpan, Effect};
use queen_qlog::{DurablePoint, Options};
use queen_record::ids::{LogId, Offset, PartitionId, TxHash, Uuid};

use super::*;
use crate::{LocalReplicator, Proposal, Replicator, examine};

const DATA: &str = "/data";
/// Logs of two queues.
const LOGS: [LogId; 2] = [LogId(10_000), LogId(10_001)];
/// The entry that is to be left out: the last that was planned.
const DUE: u64 = 3;

/// One message for each of two partitions.
fn planned(index: u64) -> Entry {
    let append = |partition| {
        Effect::Append(Append {
            id: PartitionId(partition),
            bucket: 0,
            base: Offset(index - 1),
            created: Micros(100),
            hashes: vec![TxHash([7; 16])],
            payload: AppendPayload::Stored {
                bytes: Bytes::from_static(b"a frame"),
                compressed: false,
                raw_len: 7,
            },
        })
    };
    let commands = vec![CommandSpan {
        request: Uuid([5; 16]),
        first_effect: 0,
        effect_count: 2,
        outcome: None,
    }];
    let effects = vec![append(1), append(2)];
    let now = Micros(100 + i64::try_from(index).unwrap());
    Entry { now, pid_base: PartitionId(3), kv_version_base: 1, commands, effects }
}

fn digest_of(index: u64) -> String {
    Refused::new((EntryIndex(index), 1), &planned(index), 1, String::new()).digest
}

fn open(disk: &Arc<dyn Disk>) -> Qlog {
    let options = Options { fsync_threads: 0, ..Options::new(Path::new(DATA).join("qlog")) };
    let (qlog, recovery) = Qlog::open(disk.clone(), options, &DurablePoint::default()).unwrap();
    examine(recovery, queen_model::KINDS_VERSION).unwrap();
    qlog
}

/// Three planned entries, and two of a cluster's own behind them.
fn filled() -> SimDisk {
    let sim = SimDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    disk.create_dir(Path::new(DATA)).unwrap();
    let qlog = open(&disk);
    let mut replicator = LocalReplicator::new(qlog.clone(), EntryIndex(0));
    for index in 1..=DUE {
        let (entry, logs) = (planned(index), LOGS.to_vec());
        replicator.propose(Proposal { entry, logs }).unwrap();
        replicator.wait(&mut Vec::new(), std::time::Duration::MAX).unwrap();
    }
    let own = |index| EntryWrite {
        index: EntryIndex(index),
        term: 2,
        now: Micros(0),
        bytes: &[0xFF, 0xFF, 0xFF, 0xFF, 1],
        logs: &[SYSTEM_LOG],
        messages: &[],
    };
    let touched = qlog.append(&[own(DUE + 1), own(DUE + 2)]).unwrap();
    qlog.sync(&touched).unwrap();
    sim.settle();
    sim
}

/// What a start finds in the logs, the store being at entry 1.
fn start(sim: &SimDisk, named: &[&str]) -> Result<Vec<StoredEntry>, String> {
    let (disk, data): (Arc<dyn Disk>, _) = (Arc::new(sim.clone()), Path::new(DATA));
    let skips =
        Skips { named: named.iter().map(|skip| skip.parse().unwrap()).collect(), now_ms: 5 };
    if skips.is_due(&*disk, data).unwrap() {
        let done = skips.carry_out(&disk, data, &open(&disk), EntryIndex(1));
        done.map_err(|error| error.to_string())?;
    }
    let qlog = open(&disk);
    let end = qlog.last_entry().0.next();
    Ok(qlog.entries(&mut EntryReader::default(), EntryIndex(1), end, PIECE).unwrap())
}

#[test]
fn whatever_interrupts_it_the_next_start_finishes_it() {
    let sim = filled();
    let before = start(&sim, &[]).unwrap();
    let named = format!("{DUE}:{}", digest_of(DUE));
    sim.settle();
    let after = start(&sim, &[&named]).unwrap();
    let mark = after.get(2).unwrap();
    assert_eq!((&*mark.bytes, mark.messages.len()), (&SKIPPED_BYTES[..], 0));
    assert_eq!(before.len(), after.len());
    for (before, after) in before.iter().zip(&after).filter(|(before, _)| before.index.0 != DUE) {
        assert_eq!(before, after);
    }
    let left_out = skipped(&sim, Path::new(DATA)).unwrap();
    let expected = Skipped { index: DUE, term: 0, digest: digest_of(DUE), at_ms: 5 };
    assert_eq!(left_out, [expected]);
    let mut finished = 0;
    for image in Explorer::new(&sim, 7) {
        let found = start(&image.disk, &[]).unwrap();
        assert!(found == before || found == after, "{} {:?}", image.call, image.choice);
        finished += u32::from(found == after);
        assert_eq!(start(&image.disk, &[&named]).unwrap(), after);
        assert_eq!(skipped(&image.disk, Path::new(DATA)).unwrap(), left_out);
    }
    assert!(finished > 0);
}

#[test]
fn what_is_not_meant_or_was_built_upon_stays() {
    let sim = filled();
    let before = start(&sim, &[]).unwrap();
    for (named, reason) in [
        ("3:0123456789abcdef", "the entry at that index has the digest"),
        ("2", "was planned by a node that had applied it"),
        ("1", "this node has already applied it"),
    ] {
        let refused = start(&sim, &[named]).unwrap_err();
        assert!(refused.contains(named) && refused.contains(reason), "{refused}");
    }
    // Above the end, and the cluster's own.
    assert_eq!(start(&sim, &["9", "4"]).unwrap(), before);
}

#[test]
fn an_entry_is_named_as_health_shows_it() {
    for text in ["3", "3:0123456789abcdef"] {
        assert_eq!(text.parse::<Skip>().unwrap().to_string(), text);
    }
    for text in ["", "0", "x", "3:", "3:0123", "g1/3", "3:0123456789abcdeg"] {
        assert!(text.parse::<Skip>().is_err(), "{text}");
    }
}

#[test]
fn entries_planned_while_the_skipped_one_was_in_flight_are_skipped_with_it() {
    let with_successor = |applied| {
        let sim = filled();
        let disk: Arc<dyn Disk> = Arc::new(sim.clone());
        let qlog = open(&disk);
        qlog.truncate_after(EntryIndex(DUE)).unwrap();
        let mut replicator = LocalReplicator::new(qlog, EntryIndex(DUE));
        let mut entry = planned(DUE + 1);
        crate::basis::record(&mut entry, EntryIndex(applied));
        replicator.propose(Proposal { entry, logs: vec![LOGS[0], LOGS[1], LOGS[0]] }).unwrap();
        replicator.wait(&mut Vec::new(), std::time::Duration::MAX).unwrap();
        start(&sim, &[&DUE.to_string()])
    };
    let entries = with_successor(DUE - 1).unwrap();
    let is_marker: Vec<_> = entries.iter().map(|entry| entry.bytes == SKIPPED_BYTES).collect();
    assert_eq!(is_marker, [false, false, true, true]);
    assert!(with_successor(DUE).unwrap_err().contains("replace this node"));
}
