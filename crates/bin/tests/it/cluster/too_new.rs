//! Data of a newer release: every refusal advises that release, and no entry can be skipped.

use std::path::Path;
use std::sync::Arc;

use queen_broker::recover::{self, Kind};
use queen_io::{Disk, RealDisk};
use queen_model::{Effect, KINDS_VERSION};
use queen_record::hash::checksum;
use queen_store::ImageStore;
use serde_json::Value;

use super::item;
use super::skip::{SKIP, append};
use super::trio::wait_healthy;
use crate::client::rows;
use crate::program::Program;
use crate::queen;

const ADVICE: &str = "start the newer release";
const NEXT: u32 = KINDS_VERSION + 1;
const RISE: Effect = Effect::CatalogueSet { version: NEXT };
/// An entry's body follows its length and checksum.
const BODY_AT: usize = 12;

fn stopped_node(settings: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let node = Program::start(dir.path(), settings).unwrap();
    wait_healthy(node.address());
    node.ask("POST", "/api/v1/push", &item(0));
    node.stop();
    dir
}

fn set_checksum(entry: &mut [u8]) {
    let sum = checksum(&entry[BODY_AT..]);
    entry[4..BODY_AT].copy_from_slice(&sum.to_le_bytes());
}

/// A start and the doctor refuse for `cause`, also when the entry at `index` is to be skipped.
fn assert_refused(dir: &Path, settings: &[(&str, &str)], index: u64, cause: &str) {
    let index = index.to_string();
    for skip in [&[][..], &[(SKIP, &*index)]] {
        let refused = Program::start(dir, &[settings, skip].concat()).unwrap_err();
        let fatal = refused.lines().find(|line| line.contains("FATAL: ")).unwrap();
        assert!(fatal.contains(cause) && fatal.contains(ADVICE), "{fatal}");
        assert!(!fatal.contains(SKIP) && !fatal.contains("damaged"), "{fatal}");

        let examined = queen(&["doctor", "--json", dir.to_str().unwrap()], skip);
        assert_eq!(examined.status.code(), Some(1), "{examined:?}");
        let report: Value = serde_json::from_slice(&examined.stdout).unwrap();
        let found: Vec<_> =
            rows(&report["findings"]).filter(|it| it["severity"] != "note").collect();
        let [found] = found[..] else { panic!("{report}") };
        assert!(fatal.contains(found["what"].as_str().unwrap()), "{found}");
        assert!(found["advice"].as_str().unwrap().contains(ADVICE), "{found}");
    }
}

/// The index of the last entry, as the next release finds it.
fn last_entry_for_next_release(dir: &Path) -> u64 {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let mut store = ImageStore::open(disk.clone(), &dir.join("store")).unwrap();
    let qlog = queen_qlog::Options::new(dir.join("qlog"));
    let how = recover::Recovery {
        state: queen_state::State::reading(NEXT),
        ..recover::Recovery::new(Kind::of(&*disk, dir).unwrap())
    };
    assert!(queen_raft::skipped(&*disk, dir).unwrap().is_empty());
    recover::open(&disk, dir, &qlog, &mut store, how).unwrap().cut.last.0
}

#[test]
fn a_single_node_refuses_a_rise_of_the_cluster_version() {
    let dir = stopped_node(&[]);
    let index = append(dir.path(), RISE, |_| {});
    assert_refused(dir.path(), &[], index, &format!("cluster version {NEXT}"));
    assert_eq!(last_entry_for_next_release(dir.path()), index);
}

#[test]
fn a_member_refuses_a_rise_of_the_cluster_version() {
    let settings = [("QUEEN_RAFT_REPLICATOR", "openraft")];
    let dir = stopped_node(&settings);
    let index = append(dir.path(), RISE, |_| {});
    assert_refused(dir.path(), &settings, index, &format!("cluster version {NEXT}"));
    assert_eq!(last_entry_for_next_release(dir.path()), index);
}

/// The entry that raises the version can itself have effects of the new version.
#[test]
fn a_node_refuses_an_unknown_effect_or_catalogue() {
    let unknown_kind: fn(&mut [u8]) = |entry| {
        let kind_at = entry.len() - 8;
        entry[kind_at..kind_at + 2].copy_from_slice(&0x7fff_u16.to_le_bytes());
        set_checksum(entry);
    };
    let newer_catalogue: fn(&mut [u8]) = |entry| {
        entry[BODY_AT + 2..BODY_AT + 6].copy_from_slice(&NEXT.to_le_bytes());
        set_checksum(entry);
    };
    for (edit, cause) in [(unknown_kind, "effect kind"), (newer_catalogue, "kinds version")] {
        let dir = stopped_node(&[]);
        let index = append(dir.path(), Effect::Noop, edit);
        assert_refused(dir.path(), &[], index, cause);
    }
}
