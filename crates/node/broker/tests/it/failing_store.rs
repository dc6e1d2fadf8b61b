//! Each write and sync that the real LMDB makes in a checkpoint and a merge fails in turn. The node then restarts with every
//! confirmed message.
#![cfg(target_os = "linux")]

use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use metrics::NoopRecorder;
use queen_broker::api::prelude::*;
use queen_broker::api::{CallError, Pushes};
use queen_broker::{Node, NodeOptions, NodeParts, SpaceLimits};
use queen_io::{RealDisk, SystemClock};
use queen_record::layout::Shards;
use queen_state::StoredRow;
use queen_store::{
    Change, Checkpoint, IsSame, LmdbOptions, LmdbStore, Loaded, Merged, OnRow, StoreError, Written,
};

use crate::support::{DEADLINE, REQUEST, T, item, options, pinned};

const NAME: &str = "failing_store::a_node_restarts_after_any_failed_call_of_lmdb";
pub(crate) const IN_CHILD: &str = "QUEEN_TEST_FAILING_STORE";
/// The error numbers EIO and ENOSPC, and a short write.
pub(crate) const FAULTS: [i32; 3] = [5, 28, 0];

/// Enough rows that a checkpoint and a merge each take several transactions.
const PARTITIONS: [&str; 4] = ["a", "b", "c", "d"];

/// Counts the finished merges of a store.
struct Counting(LmdbStore, Arc<AtomicUsize>);

impl Checkpoint for Counting {
    fn load(&mut self, row: OnRow<'_>) -> Result<Loaded, StoreError> {
        self.0.load(row)
    }

    fn write(&mut self, changes: &mut dyn Iterator<Item = Change>) -> Result<Written, StoreError> {
        self.0.write(changes)
    }

    /// Finishes the merge at once, so that the number of calls does not depend on the machine's speed.
    fn merge(&mut self) -> Result<Merged, StoreError> {
        let mut merged = self.0.merge()?;
        while merged.more {
            merged = self.0.merge()?;
        }
        self.1.fetch_add(usize::from(merged.rows > 0), Ordering::Relaxed);
        Ok(merged)
    }

    fn copy_image(&mut self, to: &Path) -> Result<&'static str, StoreError> {
        self.0.copy_image(to)
    }

    fn verify(&mut self) -> Result<u64, StoreError> {
        self.0.verify()
    }

    fn compare(&mut self, rows: &[StoredRow], is_same: IsSame<'_>) -> Result<u64, StoreError> {
        self.0.compare(rows, is_same)
    }
}

fn start(dir: &Path, merges: &Arc<AtomicUsize>) -> Node {
    let lmdb = LmdbOptions { map_bytes: 1 << 24, headroom_bytes: 1 << 20 };
    let store = LmdbStore::open(&dir.join("store"), lmdb).unwrap().in_small_steps(|_| Ok(()));
    let store = Box::new(Counting(store, Arc::clone(merges)));
    let (disk, clock) = (Arc::new(RealDisk), Arc::new(SystemClock::new()));
    let qlog = queen_qlog::Options { prealloc_kb: 0, ..queen_qlog::Options::new(dir.join("qlog")) };
    // The files are on the host's volume, however full that is.
    let space = SpaceLimits { high_percent: 100, low_percent: 100, ..SpaceLimits::default() };
    let mut options = NodeOptions { dir: dir.into(), qlog, space, ..options(Shards::None) };
    options.storage.has_ballast = false;
    Node::start(&options, NodeParts { disk, clock, store, ids: None }, &NoopRecorder).unwrap()
}

/// Sends a command to `failing_store.c`, and returns whether the call has failed.
fn has_failed(command: &str) -> bool {
    Path::new("/fail").join(command).canonicalize().unwrap_err().kind() == ErrorKind::AlreadyExists
}

/// Pushes until a merge has finished or the node has failed, and returns the number of confirmed pushes.
async fn push_until_merged(node: &Node, merges: &AtomicUsize) -> u64 {
    let (api, before) = (node.api(), merges.load(Ordering::Relaxed));
    let mut confirmed = 0;
    while merges.load(Ordering::Relaxed) == before {
        let items = PARTITIONS.map(|partition| item("q", partition, None));
        if let Err(error) = api.push(T, Pushes::Items(&items), REQUEST, DEADLINE).await {
            assert!(matches!(error, CallError::NotServing(_)), "{error:?}");
            break;
        }
        confirmed += 1;
    }
    confirmed
}

/// Returns whether a checkpoint and a merge have so many calls.
async fn fail_call(call: u32, fault: i32) -> bool {
    let (dir, merges) = (tempfile::tempdir().unwrap(), Arc::default());
    let node = start(dir.path(), &merges);
    has_failed(&format!("{call}/{fault}"));
    let confirmed = push_until_merged(&node, &merges).await;
    let was_reached = has_failed("status");
    assert_eq!(node.stop().is_err(), has_failed("status"), "call {call}, fault {fault}");
    has_failed("0/0");

    let node = start(dir.path(), &merges);
    let confirmed = confirmed + push_until_merged(&node, &merges).await;
    node.stop().unwrap();
    let node = start(dir.path(), &merges);
    for partition in PARTITIONS {
        let popped = node.api().pop(pinned("q", partition, "g", 100_000)).await.unwrap();
        let stored = popped.claims[0].messages.len() as u64;
        // The push that failed may have been stored.
        assert!(
            (confirmed..=confirmed + 1).contains(&stored),
            "call {call}: {stored} of {confirmed}"
        );
    }
    was_reached
}

#[tokio::test]
async fn a_node_restarts_after_any_failed_call_of_lmdb() {
    if std::env::var_os(IN_CHILD).is_some() {
        for fault in FAULTS {
            let mut call = 1;
            while fail_call(call, fault).await {
                call += 1;
            }
            assert!(call > 15, "only {call} calls were intercepted");
            println!("fault {fault}: {call} calls");
        }
        return;
    }
    run_preloaded("failing_store", NAME);
}

/// Runs a test in a child process, with the library that `<shim>.c` compiles to.
pub(crate) fn run_preloaded(shim: &str, test: &str) {
    let scratch = tempfile::tempdir().unwrap();
    let library = scratch.path().join(format!("{shim}.so"));
    let source = &format!("{}/tests/it/{shim}.c", env!("CARGO_MANIFEST_DIR"));
    let mut cc = Command::new("cc");
    assert!(
        cc.args(["-shared", "-fPIC", source, "-ldl", "-o"])
            .arg(&library)
            .status()
            .unwrap()
            .success()
    );
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args([test, "--exact", "--nocapture"]).env(IN_CHILD, "1").env("LD_PRELOAD", library);
    let output = child.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains(" 1 passed;"), "{said}");
}
