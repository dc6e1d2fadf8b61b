//! Deltas between simulated disks whose log files differ in the ways that those of real nodes do.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use queen_archive::{Pack, Source};
use queen_io::sim::{Explorer, SimDisk};
use queen_raft_net::link::Link;
use queen_raft_net::tasks::Tasks;
use queen_record::header::FileHeader;
use queen_record::ids::{EntryIndex, Micros, Offset, PartitionId, TxHash};
use queen_record::record::MessageRecord;
use tokio::sync::mpsc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::delta::decode::Decoder;
use super::*;

const STAGED: &str = "/data/snapshots/recv-9";
const FIRST_FILE: &str = "/data/qlog/q1/r00000001.qlog";

/// A record of entry `seq` with an incompressible payload.
fn record(seq: u64, seed: u64, len: u64) -> Vec<u8> {
    let word = |n: u64| xxh3_64_with_seed(&(seq << 32 | n).to_le_bytes(), seed).to_le_bytes();
    let payload: Vec<u8> = (0..len / 8).flat_map(word).collect();
    let record = MessageRecord {
        seq: EntryIndex(seq),
        partition: PartitionId(seed),
        base: Offset(seq),
        created: Micros(1),
        compressed: false,
        hashes: &[TxHash([1; 16])],
        payload: &payload,
    };
    let mut out = Vec::new();
    record.encode(&mut out).unwrap();
    out
}

fn records(seqs: impl Iterator<Item = u64>) -> Vec<Vec<u8>> {
    seqs.map(|seq| record(seq, 0, 400)).collect()
}

fn write_log(disk: &SimDisk, log: u64, records: &[Vec<u8>], per_file: usize) {
    for (records, number) in records.chunks(per_file).zip(1..) {
        let header = FileHeader { number, first_seq: EntryIndex(1) }.encode();
        let path = format!("/data/qlog/q{log}/r{number:08}.qlog");
        disk.set_contents(Path::new(&path), &[&header[..], &records.concat()].concat());
    }
}

/// A data directory with one log.
fn node(records: &[Vec<u8>], per_file: usize) -> Arc<SimDisk> {
    let disk = SimDisk::new();
    disk.set_contents(Path::new("/data/store/image"), &records.len().to_le_bytes());
    write_log(&disk, 1, records, per_file);
    Arc::new(disk.copy())
}

fn flip(disk: &SimDisk, at: usize) {
    let mut bytes = disk.contents(Path::new(FIRST_FILE)).unwrap();
    bytes[at] ^= 0x80;
    disk.set_contents(Path::new(FIRST_FILE), &bytes);
}

/// An upload of all files, and the size of its archive.
fn upload(disk: &SimDisk) -> (Upload, u64) {
    let source = |(path, len): (PathBuf, u64)| Source {
        name: path.strip_prefix("/data").unwrap().display().to_string(),
        path,
        len,
    };
    let pack = Pack::new(9, 0, disk.files().into_iter().map(source).collect()).unwrap();
    let (sender, pieces) = mpsc::channel(1000);
    let mut take = |piece: Vec<u8>| {
        sender.try_send(Ok(piece.into())).unwrap();
        Ok(())
    };
    pack.write(disk, &mut (), &mut take).unwrap();
    (Upload::new(2, pack.bytes(), pieces), pack.bytes())
}

/// Sends a delta and returns the bytes transferred, in percent of a full copy.
async fn transfer(leader: &SimDisk, member: &Arc<SimDisk>) -> Result<u64, TransferError> {
    let (near, far) = tokio::io::duplex(64 << 10);
    let (upload, bytes) = upload(leader);
    let download = Download::new(member.clone(), Path::new("/data"), EntryIndex(9));
    let tasks = Tasks::new(0);
    let (mut near, mut far): (Box<dyn Link>, Box<dyn Link>) = (Box::new(near), Box::new(far));
    let sent = tasks.spawn(async move {
        let mut session = Session::new(&mut near);
        upload.run(&mut session, true).await.map(|()| session.transferred)
    });
    let received = tasks.spawn(async move { download.run(&mut Session::new(&mut far)).await });
    let received = received.await.unwrap();
    let transferred = sent.await.unwrap()?;
    received?;
    assert_staged(leader, member);
    Ok(transferred * 100 / bytes)
}

fn assert_staged(leader: &SimDisk, member: &SimDisk) {
    for (path, _) in leader.files() {
        let staged = Path::new(STAGED).join(path.strip_prefix("/data").unwrap());
        assert!(member.contents(&staged) == leader.contents(&path), "{}", path.display());
    }
}

#[tokio::test]
async fn roll_points_side_files_and_an_uncommitted_tail_cost_nothing() {
    let leader = node(&records(1..=5000), 1700);
    for number in [1, 2] {
        let log = queen_record::ids::LogId(1);
        queen_qlog::copied::build_side_files(&*leader, Path::new("/data/qlog"), log, number)
            .unwrap();
    }
    let mut own = records(1..=4950);
    own.extend((4951..4990).map(|seq| record(seq, 7, 400)));
    own.push(vec![0; 4096]);
    assert!(transfer(&leader, &node(&own, 777)).await.unwrap() < 2);
}

#[tokio::test]
async fn files_rewritten_on_either_side_are_matched_by_record() {
    let all = || node(&records(1..=4000), 1500);
    let rewritten = || node(&records((1..=4000).filter(|seq| seq % 10 != 0)), 900);
    assert!(transfer(&rewritten(), &all()).await.unwrap() < 2);
    assert!(transfer(&all(), &rewritten()).await.unwrap() < 12);
}

#[tokio::test]
async fn many_small_logs_are_matched() {
    let (leader, member) = (node(&[], 1), node(&[], 1));
    for log in 1..=200 {
        let all: Vec<_> = (1..=20).map(|seq| record(seq, log, 400)).collect();
        write_log(&leader, log, &all, 20);
        write_log(&member, log, &all[..20 - usize::from(log % 5 == 0)], 20);
    }
    assert!(transfer(&leader, &member).await.unwrap() < 3);
}

#[tokio::test]
async fn records_and_entries_larger_than_a_batch_are_matched() {
    let mut all = vec![record(1, 0, 1_500_000)];
    all.extend((1..=150).map(|partition| record(2, partition, 10_000)));
    assert!(transfer(&node(&all, 200), &node(&[], 1)).await.unwrap() > 95);
    assert_eq!(transfer(&node(&all, 200), &node(&all, 200)).await.unwrap(), 0);
}

#[tokio::test]
async fn records_that_the_member_cannot_use_are_sent() {
    let all = records(1..=1000);
    let leader = node(&all, 300);
    // A payload costs its record; a length costs the rest of its file.
    for (at, percent_max) in [(200, 2), (32 + all[0].len() + 3, 26)] {
        let member = node(&all, 250);
        flip(&member, at);
        assert!(transfer(&leader, &member).await.unwrap() < percent_max);
    }
    let unreadable = node(&all, 250);
    unreadable.set_unreadable(Path::new(FIRST_FILE), 100_000..100_001);
    assert!(transfer(&leader, &unreadable).await.unwrap() < 26);
    let other_layout = node(&[], 1);
    write_log(&other_layout, 2, &all, 250);
    assert!(transfer(&leader, &other_layout).await.unwrap() > 80);
}

#[tokio::test]
async fn a_fingerprint_collision_does_not_change_the_result() {
    let mut seen = std::collections::BTreeMap::new();
    let collides = |ours: Vec<u8>| Some((seen.insert(ours[4..8].to_vec(), ours.clone())?, ours));
    let (theirs, ours) = (0..1 << 20).map(|seed| record(1, seed, 8)).find_map(collides).unwrap();
    transfer(&node(&[ours], 1), &node(&[theirs], 1)).await.unwrap();
}

#[tokio::test]
async fn damage_on_the_leader_asks_for_a_full_copy_and_leaves_nothing_staged() {
    let all = records(1..=4000);
    let (leader, member) = (node(&all, 4000), node(&all, 4000));
    flip(&leader, 1_800_000);
    let before = member.files();
    assert!(matches!(transfer(&leader, &member).await, Err(TransferError::Invalid(_))));
    assert_eq!(member.files(), before);
}

#[tokio::test]
async fn power_loss_during_a_delta_keeps_the_old_files_and_a_retry_succeeds() {
    let (leader, member) = (node(&records(1..=4), 2), node(&records(1..=3), 3));
    let before = member.copy();
    transfer(&leader, &member).await.unwrap();
    for choice in member.choices(1) {
        assert_staged(&leader, &member.crash_now(&choice));
    }
    let mut images = 0;
    for image in Explorer::new(&member, 1) {
        for (path, _) in before.files() {
            assert_eq!(image.disk.contents(&path), before.contents(&path));
        }
        transfer(&leader, &Arc::new(image.disk)).await.unwrap();
        images += 1;
    }
    assert!(images > 20, "{images}");
}

#[test]
fn malformed_delta_frames_are_errors() {
    let mut decoder = Decoder::new(node(&records(1..=3), 3), Path::new("/data"));
    let cases: [(u8, &[u8]); 8] = [
        (OFFER, &[1; 43]),
        (OFFER, &[0xFF; 44]),
        (RECORDS, &[0; 8]),
        (PATCH, &[]),
        (PATCH, &[1, 2, 3]),
        (PATCH, &[0, 0, 0xFF, 0xFF, 0xFF, 0xFF]),
        (PATCH, &[0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0]),
        (47, &[]),
    ];
    for (kind, body) in cases {
        let result = decoder.handle(kind, Bytes::from_static(body));
        assert!(matches!(result, Err(TransferError::Invalid(_))), "{kind} {body:?}");
    }
}
