//! A node for the tests of front ends.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use metrics::NoopRecorder;
use queen_io::{Disk, ManualClock, SimDisk};
use queen_store::DiskStore;

use crate::{BrokerOptions, Node, NodeOptions, NodeParts};

/// Starts a single node on a disk in memory.
///
/// # Panics
/// If it does not start.
#[expect(clippy::unwrap_used, reason = "only tests call it")]
#[expect(clippy::default_trait_access, reason = "the types are of no interest here")]
pub fn empty_node() -> Node {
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
        storage: crate::StorageOptions::default(),
        security: queen_raft::SecurityOptions::default(),
        link: crate::standby::LinkOptions::default(),
        space_account: None,
        digest_every: Duration::ZERO,
    };
    let clock = Arc::new(ManualClock::new(1_800_000_000_000_000));
    let parts = NodeParts { disk, clock, store, ids: None };
    Node::start(&options, parts, &NoopRecorder).unwrap()
}
