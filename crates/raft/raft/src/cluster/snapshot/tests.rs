//! Choosing between a delta and a full copy, through the two calls that the network uses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use queen_archive::{Pack, Source};
use queen_io::sim::SimDisk;
use queen_raft_snapshot::Transfers;
use queen_record::header::FileHeader;
use queen_record::ids::{Micros, Offset, PartitionId, TxHash};
use queen_record::record::MessageRecord;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::cluster::link::Link;
use crate::cluster::network::{frame, kind, read_frame};
use crate::cluster::snapshot::receive::{Intake, Taken};
use crate::cluster::snapshot::send::Sending;
use crate::cluster::store::Store;
use crate::cluster::store::tests::open_on;
use crate::cluster::types::{Member, log_id};

const STAGED: &str = "/data/snapshots/recv-9";
const FIRST_FILE: &str = "/data/qlog/q1/r00000001.qlog";

/// A data directory with one log, whose files have two records each.
fn node(files: u64) -> Arc<SimDisk> {
    let disk = SimDisk::new();
    disk.set_contents(Path::new("/data/store/image"), &files.to_le_bytes());
    for number in 1..=files {
        let mut bytes = FileHeader { number, first_seq: EntryIndex(1) }.encode().to_vec();
        for seq in [2 * number - 1, 2 * number] {
            let record = MessageRecord {
                seq: EntryIndex(seq),
                partition: PartitionId(0),
                base: Offset(seq),
                created: Micros(1),
                compressed: false,
                hashes: &[TxHash([1; 16])],
                payload: &[7; 400],
            };
            record.encode(&mut bytes).unwrap();
        }
        disk.set_contents(Path::new(&format!("/data/qlog/q1/r{number:08}.qlog")), &bytes);
    }
    Arc::new(disk.copy())
}

fn flip(disk: &SimDisk, at: usize) {
    let mut bytes = disk.contents(Path::new(FIRST_FILE)).unwrap();
    bytes[at] ^= 0x80;
    disk.set_contents(Path::new(FIRST_FILE), &bytes);
}

fn snapshot(disk: &SimDisk) -> Snapshot {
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
    Snapshot { index: EntryIndex(9), term: 1, bytes: pack.bytes(), pieces }
}

fn assert_staged(leader: &SimDisk, member: &SimDisk) {
    for (path, _) in leader.files() {
        let staged = Path::new(STAGED).join(path.strip_prefix("/data").unwrap());
        assert!(member.contents(&staged) == leader.contents(&path), "{}", path.display());
    }
}

/// Claims another entry than the archive holds while `lies` is set.
struct FakeSource {
    disk: Arc<SimDisk>,
    lies: parking_lot::Mutex<bool>,
}

impl SnapshotSource for FakeSource {
    fn open(&self) -> BoxFuture<'_, Result<Snapshot, String>> {
        let index = EntryIndex(9 + u64::from(*self.lies.lock()));
        Box::pin(async move { Ok(Snapshot { index, ..snapshot(&self.disk) }) })
    }
}

struct Pair {
    source: Arc<FakeSource>,
    member: Arc<SimDisk>,
    sending: Sending,
    intake: Intake,
    _stores: [Store; 2],
}

impl Pair {
    fn new() -> Self {
        let member = node(0);
        let open = |disk| open_on(disk, Path::new("/data"), |reason| panic!("{reason}"));
        let (ours, theirs) = (open(node(0)), open(member.clone()));
        let (shared, disk) = (ours.shared().clone(), theirs.shared().disk);
        let nodes = BTreeMap::from([(2, Member { disk: Some(disk), ..Member::default() })]);
        let membership = Membership::new(vec![[2].into()], nodes).unwrap();
        shared.memberships.lock().push(StoredMembership::new(Some(log_id(1, 0)), membership));
        let source = Arc::new(FakeSource { disk: node(2), lies: false.into() });
        let intake = Intake {
            disk: member.clone(),
            dir: "/data".into(),
            store: theirs.shared().clone(),
            orders: theirs.orders(),
            turn: tokio::sync::Mutex::default(),
            restart: Arc::new(|reason| panic!("{reason}")),
        };
        let sending = Sending::new(source.clone(), shared);
        Self { source, member, sending, intake, _stores: [ours, theirs] }
    }

    /// One attempt; on success, whether it was a delta.
    async fn attempt(&self) -> Option<bool> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let send = async {
            let mut link: Box<dyn Link> = Box::new(near);
            let running = Transfers::default().begin_sending(2, 1);
            self.sending.send(&mut link, 2, Vote::new_committed(1, 1), None, running).await
        };
        let take = async {
            let mut link: Box<dyn Link> = Box::new(far);
            let (_, request) = read_frame(&mut link, 100).await.unwrap();
            if let Ok(Taken::Staged(vote)) = self.intake.take(&mut link, request).await {
                link.write_all(&frame(kind::ANSWER, |out| vote.put(out))).await.unwrap();
            }
        };
        let is_sent = tokio::join!(send, take).0.is_ok();
        assert_eq!(self.member.contents(Path::new("/data/snapshot.pending")).is_some(), is_sent);
        is_sent.then(|| {
            assert_staged(&self.source.disk, &self.member);
            // The source has no side files, and only a delta builds them.
            self.member.contents(&Path::new(STAGED).join("qlog/q1/r00000001.qidx")).is_some()
        })
    }
}

#[tokio::test]
async fn a_member_gets_a_delta() {
    assert_eq!(Pair::new().attempt().await, Some(true));
}

#[tokio::test]
async fn a_full_copy_follows_a_delta_that_the_leader_cannot_make() {
    let pair = Pair::new();
    flip(&pair.source.disk, 200);
    assert_eq!(pair.attempt().await, None);
    assert_eq!(pair.attempt().await, Some(false));
}

#[tokio::test]
async fn a_full_copy_follows_a_delta_that_fails_verification() {
    let pair = Pair::new();
    *pair.source.lies.lock() = true;
    assert_eq!(pair.attempt().await, None);
    *pair.source.lies.lock() = false;
    assert_eq!(pair.attempt().await, Some(false));
}
