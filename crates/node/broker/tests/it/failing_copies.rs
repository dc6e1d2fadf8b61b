//! Each call on the scratch files of a backup, an erasure and their copies of the real store fails
//! in turn. The same process then runs those jobs again, and the node restarts with all its data.
#![cfg(target_os = "linux")]

use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metrics::NoopRecorder;
use queen_archive::{Place, Progress, read_archive};
use queen_broker::api::prelude::*;
use queen_broker::api::{PurgeRequest, Pushes, Selection};
use queen_broker::{Broker, Node, NodeOptions, NodeParts, SpaceLimits};
use queen_io::{RealDisk, SystemClock};
use queen_model::Partitions;
use queen_record::layout::Shards;
use queen_store::{LmdbOptions, LmdbStore};

use crate::failing_store::{FAULTS, IN_CHILD, run_preloaded};
use crate::support::{DEADLINE, REQUEST, T, ids, item, options, pinned};

const NAME: &str = "failing_copies::jobs_succeed_again_after_any_failed_call";
/// A case mostly waits for the reclaim thread, so many run at once.
const AT_ONCE: u32 = 32;
const LIMIT: Duration = Duration::from_mins(2);

fn start(dir: &Path) -> Node {
    let lmdb = LmdbOptions { map_bytes: 1 << 24, headroom_bytes: 1 << 20 };
    let store = Box::new(LmdbStore::open(&dir.join("store"), lmdb).unwrap());
    let qlog = queen_qlog::Options {
        prealloc_kb: 0,
        fsync_threads: 0,
        ..queen_qlog::Options::new(dir.join("qlog"))
    };
    // The files are on the host's volume, however full that is.
    let space = SpaceLimits { high_percent: 100, low_percent: 100, ..SpaceLimits::default() };
    let durable_every = Duration::from_millis(50);
    let mut options =
        NodeOptions { dir: dir.into(), qlog, space, durable_every, ..options(Shards::None) };
    options.storage.has_ballast = false;
    let (disk, clock) = (Arc::new(RealDisk), Arc::new(SystemClock::new()));
    Node::start(&options, NodeParts { disk, clock, store, ids: None }, &NoopRecorder).unwrap()
}

async fn backup(api: &Broker) -> Result<Vec<u8>, String> {
    let mut backup = api.backup().await.map_err(|error| error.to_string())?;
    let mut archive = Vec::new();
    while let Some(piece) = backup.pieces.recv().await {
        archive.extend_from_slice(&piece?);
    }
    Ok(archive)
}

/// Returns false if the node has stopped.
async fn erase(node: &Node, queue: &str, partitions: Partitions) -> bool {
    let api = node.api();
    let request = PurgeRequest::new(Selection::new(T, queue.to_owned(), partitions), false);
    let Ok(begun) = api.erase(request, DEADLINE).await else { return false };
    let status = || api.erasure(T, begun.id.unwrap()).unwrap();
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    let started = std::time::Instant::now();
    while node.failed().is_none() && !status().waiting_for.is_empty() {
        assert!(started.elapsed() < LIMIT, "{:?}", status());
        ticks.tick().await;
    }
    node.failed().is_none()
}

fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    // The node is running, so a file may be gone.
    for entry in std::fs::read_dir(dir).into_iter().flatten() {
        let path = entry.unwrap().path();
        let bytes = std::fs::read(&path).unwrap_or_default();
        if bytes.windows(text.len()).any(|it| it == text.as_bytes()) {
            found.push(path.clone());
        }
        found.extend(files_with(&path, text));
    }
    found
}

async fn assert_has_kept_message(dir: &Path) {
    let node = start(dir);
    let popped = node.api().pop(pinned("q", "kept", "g", 10)).await.unwrap();
    assert_eq!(ids(&popped), ["kept"], "{}", dir.display());
    node.stop().unwrap();
}

/// Returns whether the jobs have so many calls.
async fn fail_call(slot: u32, call: u32, fault: i32) -> bool {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join(format!("slot-{slot}"));
    std::fs::create_dir(&dir).unwrap();
    let shim = |command: &str| {
        Path::new(&format!("/fail/{slot}/{command}")).canonicalize().unwrap_err().kind()
    };
    let case = format!("call {call}, fault {fault}");
    let mut node = start(&dir);
    let items =
        [("q", "kept"), ("q", "first-secret"), ("q", "second-secret"), ("gone", "third-secret")];
    let items = items.map(|(queue, name)| item(queue, name, Some(name)));
    node.api().push(T, Pushes::Items(&items), REQUEST, DEADLINE).await.unwrap();

    shim(&format!("{call}/{fault}"));
    let mut archives = Vec::from_iter(backup(&node.api()).await.ok());
    node.api().delete_queue(T, "gone".to_owned(), DEADLINE).await.unwrap();
    let is_serving = erase(&node, "q", Partitions::One("first-secret".to_owned())).await;
    let status = shim("status");
    shim("0/0");
    if is_serving {
        for secret in ["first-secret", "third-secret"] {
            assert_eq!(files_with(&dir, secret), [] as [PathBuf; 0], "{case}");
        }
    } else {
        assert_eq!(status, ErrorKind::ReadOnlyFilesystem, "{case}: {:?}", node.failed());
        node.stop().unwrap_err();
        node = start(&dir);
    }

    assert!(erase(&node, "q", Partitions::One("second-secret".to_owned())).await, "{case}");
    assert_eq!(files_with(&dir, "-secret"), [] as [PathBuf; 0], "{case}");
    archives.push(backup(&node.api()).await.unwrap());
    node.stop().unwrap();
    assert_has_kept_message(&dir).await;
    for (number, archive) in archives.iter().enumerate() {
        let restored = root.path().join(format!("restored-{number}"));
        let mut place = Place::new(&RealDisk, &restored);
        read_archive(&mut archive.as_slice(), &mut place, &Progress::new()).unwrap();
        assert_has_kept_message(&restored).await;
    }
    status != ErrorKind::NotFound
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_succeed_again_after_any_failed_call() {
    if std::env::var_os(IN_CHILD).is_none() {
        return run_preloaded("failing_copies", NAME);
    }
    // The calls take the faults in turn. The slow tier tries every fault at every call.
    let is_slow = std::env::var_os("QUEEN_TEST_SLOW").is_some();
    let mut slots = 0..;
    for round in 0..if is_slow { FAULTS.len() } else { 1 } {
        let mut reached = 0;
        for first in (1..).step_by(AT_ONCE as usize) {
            let cases = (first..first + AT_ONCE).zip(&mut slots).map(|(call, slot)| {
                let fault = FAULTS[(call as usize + round) % FAULTS.len()];
                let runtime = tokio::runtime::Handle::current();
                tokio::task::spawn_blocking(move || runtime.block_on(fail_call(slot, call, fault)))
            });
            let cases: Vec<bool> = join_all(cases).await.into_iter().map(Result::unwrap).collect();
            reached += cases.iter().filter(|was_reached| **was_reached).count();
            if cases.last() == Some(&false) {
                break;
            }
        }
        assert!(reached > 50, "only {reached} calls were intercepted");
        println!("{reached} calls");
    }
}

#[tokio::test]
async fn a_backup_that_finds_damage_in_the_store_stops_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path());
    let items = [item("q", "damaged", None)];
    node.api().push(T, Pushes::Items(&items), REQUEST, DEADLINE).await.unwrap();
    backup(&node.api()).await.unwrap();

    let path = dir.path().join("store/data.mdb");
    let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
    for (at, text) in (0..).zip(std::fs::read(&path).unwrap().windows(7)) {
        if text == b"damaged" {
            file.write_all_at(b"D", at).unwrap();
        }
    }
    let error = backup(&node.api()).await.unwrap_err();
    assert!(error.contains("data.mdb is damaged"), "{error}");
    assert!(!node.api().health().serving);
    node.stop().unwrap_err();
}
