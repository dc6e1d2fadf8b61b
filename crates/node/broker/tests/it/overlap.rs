//! A single node that plans while its log thread syncs. The test decides when each thread's sync returns.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::{Condvar, Mutex};
use queen_broker::api::prelude::*;
use queen_broker::api::{CallError, PopRequest, Pushes};
use queen_broker::{Node, NodeParts};
use queen_io::sim::Choice;
use queen_io::{DirEntry, Disk, DiskFile, OpenMode, SimDisk};
use queen_record::layout::Shards;
use queen_store::DiskStore;
use tokio::task::JoinHandle;

use crate::support::{DEADLINE, REQUEST, Rig, T, dir, ids, item, options, pop, statuses};

const CORE: &str = "queen-core";
const LOG: &str = "queen-writer";
/// Partitions of a large push.
const WIDE: usize = 60;

/// Holds the syncs of one thread.
#[derive(Default)]
struct Gate {
    state: Mutex<GateState>,
    changed: Condvar,
}

#[derive(Default)]
struct GateState {
    held: &'static str,
    waiting: Option<String>,
    fails: bool,
}

impl Gate {
    fn hold(&self, thread: &'static str) {
        self.state.lock().held = thread;
        self.changed.notify_all();
    }

    fn is_holding(&self, thread: &str) -> bool {
        self.state.lock().waiting.as_deref() == Some(thread)
    }

    fn pass(&self) -> io::Result<()> {
        let (thread, mut state) = (std::thread::current(), self.state.lock());
        let Some(name) = thread.name().filter(|name| *name == state.held) else { return Ok(()) };
        state.waiting = Some(name.to_owned());
        self.changed.wait_while(&mut state, |state| state.held == name);
        if state.fails { Err(io::Error::other("the device failed")) } else { Ok(()) }
    }
}

struct Gated<T>(T, Arc<Gate>);

impl Disk for Gated<SimDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Gated(self.0.open(path, mode)?, self.1.clone())))
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.0.list(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.link(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }
}

impl DiskFile for Gated<Arc<dyn DiskFile>> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }
    fn read_at_nowait(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.0.read_at_nowait(buf, offset)
    }
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1.pass()?;
        self.0.sync_data()
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
    fn forget_range(&self, offset: u64, len: u64) {
        self.0.forget_range(offset, len);
    }
}

/// Records the gauge of the entries in flight.
struct InFlight(Arc<AtomicU64>);

impl Recorder for InFlight {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let is_wanted = key.name() == "queen_raft_inflight";
        if is_wanted { Gauge::from_arc(self.0.clone()) } else { Gauge::noop() }
    }
    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

type Pushing = JoinHandle<Result<Vec<(bool, u64)>, CallError>>;

struct Overlapping {
    /// Stopped; it has the disk and the clock.
    rig: Rig,
    node: Node,
    gate: Arc<Gate>,
    in_flight: InFlight,
}

async fn until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(DEADLINE, waiting).await.unwrap();
}

impl Overlapping {
    /// A node whose log thread is held in the sync of an entry with the pushes `a` and `b`, and that has planned a repetition
    /// of `b` and the push `c` meanwhile. Returns the four pushes.
    async fn start() -> (Self, Vec<Pushing>) {
        let mut rig = Rig::new();
        rig.stop();
        rig.disk.settle();
        let (gate, in_flight) = (Arc::<Gate>::default(), InFlight(Arc::default()));
        let disk: Arc<dyn Disk> = Arc::new(Gated(rig.disk.clone(), gate.clone()));
        let store = Box::new(DiskStore::open(disk.clone(), &dir().join("store")).unwrap());
        let parts = NodeParts { disk, clock: rig.clock.clone(), store, ids: None };
        let node = Node::start(&options(Shards::None), parts, &in_flight);
        let it = Self { rig, node: node.unwrap(), gate, in_flight };
        it.gate.hold(CORE);
        let alone = it.push("first").await;
        until(|| it.gate.is_holding(CORE)).await;
        let mut pushes = vec![it.push("a").await, it.push("b").await];
        it.gate.hold(LOG);
        assert_eq!(alone.await.unwrap().unwrap(), [(true, 0); WIDE]);
        until(|| it.gate.is_holding(LOG)).await;
        pushes.extend([it.push("b").await, it.push("c").await]);
        until(|| f64::from_bits(it.in_flight.0.load(Ordering::Relaxed)) >= 2.0).await;
        (it, pushes)
    }

    /// Hands in a message for each partition.
    async fn push(&self, id: &'static str) -> Pushing {
        let api = self.node.api();
        let mut pushing = Box::pin(async move {
            let names: Vec<String> = (0..WIDE).map(|number| number.to_string()).collect();
            let items: Vec<_> = names.iter().map(|name| item("q", name, Some(id))).collect();
            Ok(statuses(&api.push(T, Pushes::Items(&items), REQUEST, DEADLINE).await?))
        });
        let first =
            std::future::poll_fn(|context| Poll::Ready(pushing.as_mut().poll(context))).await;
        assert!(first.is_pending(), "{id} was confirmed without a sync");
        tokio::spawn(pushing)
    }
}

impl Drop for Overlapping {
    /// The node could not stop after a failed assertion otherwise.
    fn drop(&mut self) {
        self.gate.hold("");
    }
}

#[tokio::test]
async fn pushes_planned_during_a_sync_are_confirmed_after_their_own_and_survive_a_power_failure() {
    let (it, pushes) = Overlapping::start().await;
    assert!(!pushes.iter().any(JoinHandle::is_finished));
    it.gate.hold("");
    let expected = [(true, 1), (true, 2), (false, 2), (true, 3)];
    for (push, status) in pushes.into_iter().zip(expected) {
        assert_eq!(push.await.unwrap().unwrap(), [status; WIDE]);
    }
    let mut after = Rig::over(it.rig.disk.crash_now(&Choice::AllLost), &it.rig);
    after.restart();
    let wide = PopRequest { partitions: Some(64), ..pop("q", "g", 1000) };
    assert_eq!(ids(&after.consume(wide).await), ["first", "a", "b", "c"].repeat(WIDE));
}

#[tokio::test]
async fn a_failed_sync_on_the_log_thread_ends_the_node_and_confirms_nothing() {
    let (it, pushes) = Overlapping::start().await;
    it.gate.state.lock().fails = true;
    it.gate.hold("");
    for push in pushes {
        assert!(push.await.unwrap().is_err());
    }
    until(|| it.node.failed().is_some()).await;
    assert!(it.node.failed().unwrap().contains("the device failed"));
}

#[tokio::test]
async fn a_sync_that_hangs_on_the_log_thread_shows_in_the_health() {
    let (it, pushes) = Overlapping::start().await;
    assert_eq!(it.node.api().health().reason, None);
    it.rig.advance_seconds(6);
    assert!(it.node.api().health().reason.is_some());
    it.gate.hold("");
    for push in pushes {
        push.await.unwrap().unwrap();
    }
    until(|| it.node.api().health().reason.is_none()).await;
}
