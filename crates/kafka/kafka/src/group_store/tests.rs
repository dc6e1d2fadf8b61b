//! A deposed leader's writes, which reach the log if its node leads again before they are sent.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use metrics::NoopRecorder;
use queen_api::{DynApi, Reads};
use queen_broker::{BrokerOptions, Node, NodeOptions, NodeParts};
use queen_io::{Disk, ManualClock, SimDisk};
use queen_store::DiskStore;
use serde_json::json;

use super::*;

const GROUP: &str = "billing";
/// Sizes of a group that is in its header, and of one that is in chunks.
const SIZES: [usize; 2] = [1, 3 * CHUNK_BYTES];

#[expect(clippy::default_trait_access, reason = "the types are of no interest here")]
fn start() -> Node {
    let (disk, dir): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new()), PathBuf::from("/data"));
    disk.create_dir(&dir).unwrap();
    let store = Box::new(DiskStore::open(disk.clone(), &dir.join("store")).unwrap());
    let options = NodeOptions {
        reclaim: queen_reclaim::Options::new(64 << 20),
        qlog: queen_qlog::Options::new(dir.join("qlog")),
        dir,
        encryption_key: None,
        cycle: Default::default(),
        retention: None,
        broker: BrokerOptions {
            zstd_level: 1,
            admit_bytes_max: 0,
            admit_hold: Duration::from_secs(1),
            traces_kept_s: 60,
            slow_after: Duration::ZERO,
        },
        pages: Default::default(),
        ephemeral: Default::default(),
        commands_max: 1000,
        durable_every: Duration::from_secs(1),
        durable_every_bytes: 1 << 20,
        lookup_threads: 1,
        scrub: Default::default(),
        damage_accepted: Vec::new(),
        readiness: Default::default(),
        store_scrub: Default::default(),
        space: Default::default(),
        cluster: None,
        skips: Vec::new(),
        storage: queen_broker::StorageOptions::default(),
        security: queen_raft::SecurityOptions::default(),
        link: queen_broker::standby::LinkOptions::default(),
        space_account: None,
        digest_every: Duration::ZERO,
    };
    let clock = Arc::new(ManualClock::new(1_800_000_000_000_000));
    let parts = NodeParts { disk, clock, store, ids: None };
    Node::start(&options, parts, &NoopRecorder).unwrap()
}

/// A group whose leader's name is `writer`, repeated `size` times.
fn group(writer: &str, size: usize) -> Snapshot {
    let mut group = json!(Snapshot::default());
    group["leader"] = writer.repeat(size).into();
    serde_json::from_value(group).unwrap()
}

fn version(rows: &Rows<'_>) -> u64 {
    rows.api.kafka_row(rows.tenant, &format!("qk:members:{GROUP}")).map_or(0, |row| row.version)
}

/// Writes the group over its current version.
async fn put(rows: &Rows<'_>, group: Snapshot) {
    assert!(rows.put_group(GROUP, group, version(rows)).await.is_ok());
}

#[tokio::test]
async fn a_late_write_leaves_the_group_of_the_successor() {
    let node = start();
    let broker = DynApi::new(node.api());
    let rows = Rows { api: &broker, tenant: Tenant::DEFAULT, timeout: Duration::from_mins(1) };
    for before in [None, Some(SIZES[0]), Some(SIZES[1])] {
        for size in SIZES {
            if let Some(before) = before {
                put(&rows, group("a", before)).await;
            }
            let stale = version(&rows);
            put(&rows, group("b", size)).await;
            let is_intact = || json!(rows.snapshot(GROUP)) == json!(group("b", size));
            for late in SIZES {
                let written = rows.put_group(GROUP, group("c", late), stale).await;
                assert!(written.is_err() && is_intact(), "{late} over {size} after {before:?}");
            }
            let deleted = rows.delete_group(GROUP, stale).await;
            assert!(is_intact(), "{deleted:?} from a deletion of {size} after {before:?}");
            rows.delete_group(GROUP, version(&rows)).await.unwrap();
            assert_eq!(rows.keys("qk:").await.unwrap(), [""; 0]);
        }
    }
    node.stop().unwrap();
}
