//! The library's own suite over the log, on real files; what it does not ask: a restart.

use futures_util::{Stream, StreamExt};
use openraft::StorageError;
use openraft::storage::{EntryResponder, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use queen_io::{Disk, RealDisk, SimDisk};
use queen_qlog::{DurablePoint, Options};
use queen_record::ids::{PartitionId, QueueId};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use super::super::machine;
use super::super::network::{frame, kind};
use super::super::snapshot::Head;
use super::super::snapshot::receive::Intake;
use super::super::snapshot::swap::Pending;
use super::super::types::{Done, StoredMembership};
use super::super::wire::Wire;
use super::super::wire::tests::bytes_of;
use super::*;

/// Nobody owns anything: the suite's entries change nothing.
pub(crate) struct Nobody;

impl Owners for Nobody {
    fn queue_of(&self, _: PartitionId) -> Option<QueueId> {
        None
    }

    fn applied(&self) -> EntryIndex {
        EntryIndex(0)
    }
}

/// Remembers what was applied, as the suite wants it of a state machine.
#[derive(Default)]
struct Fake {
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshot: Option<SnapshotMetaOf<Types>>,
}

impl RaftStateMachine<Types> for Fake {
    type SnapshotData = ();
    type SnapshotBuilder = machine::Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            self.applied = Some(entry.log_id);
            if let Payload::Membership(membership) = entry.payload {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
            }
            if let Some(responder) = responder {
                responder.send(Done);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> machine::Builder {
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        self.snapshot = Some(meta.clone());
        machine::Builder(meta)
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.snapshot = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        let of = |meta| SnapshotOf::<Types, ()> { meta, snapshot: () };
        Ok(self.snapshot.clone().map(of))
    }
}

/// A log over the files of a directory, as a start opens it.
fn open(dir: &std::path::Path) -> Store {
    open_on(Arc::new(RealDisk), dir, |reason| panic!("{reason}"))
}

pub(crate) fn open_on(
    disk: Arc<dyn Disk>,
    dir: &std::path::Path,
    failed: impl Fn(crate::Fatal) + Send + Sync + 'static,
) -> Store {
    let options = Options { fsync_threads: 0, ..Options::new(dir.join("qlog")) };
    let (qlog, recovery) = Qlog::open(disk.clone(), options, &DurablePoint::default()).unwrap();
    let found = crate::examine(recovery, queen_model::KINDS_VERSION).unwrap();
    let term = found.last_term.unwrap_or_default();
    let last = raft_index(found.cut.last).map(|index| log_id(term, index));
    let files = Files::open(disk, dir).unwrap();
    let owners = Box::new(Nobody);
    let failed = Box::new(failed);
    let parts = StoreParts {
        files,
        qlog,
        node: 1,
        last,
        durable: None,
        owners,
        made: found.made,
        cache_bytes_max: 300,
        catalogue: queen_model::KINDS_VERSION,
        version: queen_model::KINDS_VERSION,
        draw: Arc::new(|| 7),
        failed,
    };
    let (store, writer) = Store::open(parts).unwrap();
    std::thread::spawn(move || writer.run());
    store
}

struct Builder;

impl StoreBuilder<Types, Store, Fake, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Store, Fake), StorageError<Types>> {
        let dir = TempDir::new().unwrap();
        let store = open(dir.path());
        Ok((dir, store, Fake::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_of_the_library() {
    Suite::test_all(Builder).await.unwrap();
}

/// A log on a simulated disk.
struct SimBuilder;

impl StoreBuilder<Types, Store, Fake, ()> for SimBuilder {
    async fn build(&self) -> Result<((), Store, Fake), StorageError<Types>> {
        let (disk, dir) = (SimDisk::new(), std::path::Path::new("/data"));
        disk.create_dir(dir).unwrap();
        let store = open_on(Arc::new(disk), dir, |reason| panic!("{reason}"));
        Ok(((), store, Fake::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_suite_of_the_library_on_a_simulated_disk() {
    Suite::test_all(SimBuilder).await.unwrap();
}

fn blank(term: u64, index: u64) -> LogEntry {
    LogEntry::new(log_id(term, index), Payload::Blank)
}

async fn append(store: &mut Store, entries: Vec<LogEntry>) {
    store.blocking_append(entries).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_finds_what_was_flushed() {
    let dir = TempDir::new().unwrap();
    let mut store = open(dir.path());
    store.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    append(&mut store, vec![blank(1, 0), blank(1, 1), blank(2, 2), blank(2, 3)]).await;
    store.files.committed_hint().unwrap().write(log_id(2, 2)).unwrap();
    store.truncate_after(Some(log_id(2, 2))).await.unwrap();
    append(&mut store, vec![blank(3, 3), blank(3, 4)]).await;
    drop(store);

    let mut store = open(dir.path());
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_log_id, Some(log_id(3, 4)));
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(2, 2)));
    let mut reader = store.get_log_reader().await;
    assert_eq!(reader.read_vote().await.unwrap(), Some(Vote::new_committed(2, 1)));
    let entries = reader.try_get_log_entries(0..10).await.unwrap();
    let ids: Vec<_> =
        entries.iter().map(|entry| (entry.log_id.leader_id.term, entry.log_id.index)).collect();
    assert_eq!(ids, [(1, 0), (1, 1), (2, 2), (3, 3), (3, 4)]);
    let keys = reader.get_key_log_ids(log_id(1, 0)..=log_id(3, 4)).await.unwrap();
    assert_eq!(keys, [log_id(1, 1), log_id(2, 2), log_id(3, 4)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_carried_out_is_never_removed() {
    let dir = TempDir::new().unwrap();
    let told = Arc::new(Mutex::new(Vec::new()));
    let mut store = open_on(Arc::new(RealDisk), dir.path(), {
        let told = told.clone();
        move |reason| told.lock().push(reason)
    });
    append(&mut store, vec![blank(1, 0), blank(1, 1), blank(1, 2), blank(1, 3)]).await;
    store.shared.applied.send_replace(EntryIndex(3));
    // The entries above the third are nobody's yet.
    store.truncate_after(Some(log_id(1, 2))).await.unwrap();
    assert!(told.lock().is_empty());
    // A leader on an older copy of its disk asks for this.
    store.truncate_after(Some(log_id(1, 1))).await.unwrap_err();
    // The writer lets go of the order before it says why.
    while told.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    let told = told.lock().clone();
    assert!(told.len() == 1 && told[0].reason.contains("entries after 2 conflict"), "{told:?}");
    drop(store);
    let mut store = open(dir.path());
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_log_id, Some(log_id(1, 2)));
}

fn snapshot(term: u64, index: u64) -> Box<Pending> {
    let head = Head {
        vote: Vote::new_committed(9, 1),
        covers: log_id(term, index),
        membership: StoredMembership::default(),
        bytes: 0,
    };
    Box::new(Pending::of(&head, "recv-1".to_owned()))
}

async fn stage(store: &Store, term: u64, index: u64) -> bool {
    let (done, decided) = oneshot::channel();
    assert!(store.orders().send(Order::Stage(snapshot(term, index), done)));
    decided.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_staged_unless_the_log_holds_it_and_nothing_is_written_behind_it() {
    let dir = TempDir::new().unwrap();
    let mut store = open(dir.path());
    let marker = dir.path().join("snapshot.pending");
    append(&mut store, vec![blank(1, 0), blank(1, 1), blank(2, 2), blank(2, 3)]).await;
    for (term, index) in [(1, 0), (1, 1), (2, 2), (2, 3)] {
        assert!(!stage(&store, term, index).await, "entry {index} of term {term} is there");
        assert!(!marker.exists());
    }
    // The log has another entry in its place.
    assert!(stage(&store, 3, 3).await);
    assert!(marker.exists());
    assert!(store.shared().is_staged.load(Ordering::Acquire));
    assert!(store.blocking_append([blank(4, 4)]).await.is_err());
    assert!(store.save_vote(&Vote::new(10, 1)).await.is_err());
}

/// A member of a tar, as a stranger would make it.
fn tar_member(name: &str, kind: u8, link: &str, len: u64) -> Vec<u8> {
    let mut head = vec![0; 512];
    head[..name.len()].copy_from_slice(name.as_bytes());
    head[100..107].copy_from_slice(b"0000600");
    head[124..135].copy_from_slice(format!("{len:011o}").as_bytes());
    head[148..156].fill(b' ');
    head[156] = kind;
    head[157..157 + link.len()].copy_from_slice(link.as_bytes());
    head[257..265].copy_from_slice(b"ustar\x0000");
    let sum: u32 = head.iter().map(|byte| u32::from(*byte)).sum();
    head[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    head.extend(vec![b'x'; usize::try_from(len.next_multiple_of(512).min(1024)).unwrap()]);
    head
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_is_none_leaves_nothing() {
    let root = TempDir::new().unwrap();
    let dir = root.path().join("data");
    std::fs::create_dir(&dir).unwrap();
    let store = open(&dir);
    let intake = Intake {
        disk: Arc::new(RealDisk),
        dir: dir.clone(),
        store: store.shared().clone(),
        orders: store.orders(),
        turn: tokio::sync::Mutex::default(),
        restart: Arc::new(|reason| panic!("{reason}")),
    };
    let vote = Vote::new_committed(9, 1);
    let membership = StoredMembership::default();
    let head = Head { vote, covers: log_id(3, 7), membership, bytes: 512 };
    let many: Vec<u8> = (0..5000)
        .flat_map(|n| tar_member(&format!("qlog/q{n}/r00000001.qlog"), b'0', "", 0))
        .collect();
    for archive in [
        tar_member("../outside", b'0', "", 3),
        tar_member("/tmp/outside", b'0', "", 3),
        tar_member("qlog/../../outside", b'0', "", 3),
        tar_member("ENCRYPTION", b'2', "/etc/passwd", 0),
        tar_member("store/image", b'0', "", 1 << 32),
        many,
        b"no archive".to_vec(),
    ] {
        let (here, mut there) = tokio::io::duplex(16 << 20);
        let mut link: Box<dyn crate::Link> = Box::new(here);
        for (kind, bytes) in [
            (kind::SNAPSHOT_HEAD, bytes_of(&head)),
            (kind::SNAPSHOT_PIECE, archive),
            (kind::SNAPSHOT_END, Vec::new()),
        ] {
            let sent = frame(kind, |out| out.extend_from_slice(&bytes));
            there.write_all(&sent).await.unwrap();
        }
        let request = [bytes_of(&vote), vec![1]].concat();
        assert!(intake.take(&mut link, request.into()).await.is_err());
        let left = std::fs::read_dir(dir.join("snapshots")).unwrap().count();
        assert_eq!((left, dir.join("snapshot.pending").exists()), (0, false));
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1);
    }
}

#[test]
fn the_head_of_a_snapshot_reads_back_and_its_pieces_do_not() {
    let nodes: BTreeMap<_, _> = [(1, crate::Member::default())].into();
    let membership = super::super::types::Membership::new(vec![[1].into()], nodes).unwrap();
    let head = Head {
        vote: Vote::new_committed(9, 1),
        covers: log_id(3, 7),
        membership: StoredMembership::new(Some(log_id(1, 0)), membership),
        bytes: 70_000,
    };
    let bytes = bytes_of(&head);
    assert_eq!(Head::decode(Bytes::copy_from_slice(&bytes)), Ok(head));
    for end in 0..bytes.len() {
        assert!(Head::decode(Bytes::copy_from_slice(&bytes[..end])).is_err(), "{end} bytes");
    }
}

/// A partition that an entry of the log made is known after a restart too, before that entry is applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_knows_the_partitions_of_what_is_not_applied() {
    let dir = TempDir::new().unwrap();
    let first = crate::cluster::wire::tests::command();
    let mut next = (*first.0).clone();
    next.pid_base = PartitionId(8);
    next.effects.retain(|effect| matches!(effect, queen_model::Effect::Append(_)));
    for effect in &mut next.effects {
        if let queen_model::Effect::Append(append) = effect {
            append.base.0 += 4;
        }
    }
    next.commands[0].effect_count = 2;
    let mut store = open(dir.path());
    append(&mut store, vec![LogEntry::new(log_id(1, 0), Payload::Normal(first.clone()))]).await;
    drop(store);

    let next = Command(Arc::new(next));
    let mut store = open(dir.path());
    append(&mut store, vec![LogEntry::new(log_id(1, 1), Payload::Normal(next.clone()))]).await;
    drop(store);

    let mut store = open(dir.path());
    let entries = store.get_log_reader().await.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries.len(), 2);
    assert_eq!(entries[0].payload, Payload::Normal(first));
    assert_eq!(entries[1].payload, Payload::Normal(next));
}

/// A deposed leader's replication task may still ask for entries that were truncated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_for_a_follower_never_returns_nothing() {
    let dir = TempDir::new().unwrap();
    let mut store = open(dir.path());
    append(&mut store, vec![blank(1, 0), blank(1, 1)]).await;
    store.truncate_after(Some(log_id(1, 0))).await.unwrap();
    let mut reader = store.get_log_reader().await;
    let read = futures_util::FutureExt::now_or_never(reader.limited_get_log_entries(1, 2));
    assert!(read.is_none(), "{read:?}");
}
