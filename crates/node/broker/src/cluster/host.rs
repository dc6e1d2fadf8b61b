//! What the node contributes to its member's reports.

use std::sync::{Arc, Weak};
use std::time::Duration;

use metrics::Histogram;
use queen_cipher::EncryptionKey;
use queen_io::Clock;
use queen_members::DiskSpace;
use queen_raft::Host;
use queen_service::Data;

use crate::lifecycle::Lifecycle;
use crate::shared::{Progress, Shared};
use crate::space::DiskGate;

pub(crate) struct NodeHost {
    gate: Arc<DiskGate>,
    progress: Arc<Progress>,
    clock: Arc<dyn Clock>,
    /// Weak, because it owns the member.
    lifecycle: Weak<Lifecycle>,
    sync_seconds: Histogram,
    data: Weak<Data>,
    key_fingerprint: Option<String>,
}

impl NodeHost {
    pub(crate) fn new(shared: &Shared, clock: Arc<dyn Clock>, key: Option<&EncryptionKey>) -> Self {
        Self {
            gate: shared.node.disk_gate.clone(),
            progress: shared.progress.clone(),
            clock,
            lifecycle: Arc::downgrade(&shared.node.lifecycle),
            sync_seconds: shared.metrics.fsync_seconds.clone(),
            data: Arc::downgrade(&shared.data),
            key_fingerprint: key.map(EncryptionKey::fingerprint_text),
        }
    }
}

impl Host for NodeHost {
    fn space(&self) -> Option<DiskSpace> {
        self.gate.report()
    }

    fn wall_us(&self) -> i64 {
        self.clock.wall_us()
    }

    fn copy_missing_bytes(&self) -> u64 {
        crate::backup::snapshot_missing_bytes(&self.gate.account, &self.progress)
    }

    fn key_fingerprint(&self) -> Option<&str> {
        self.key_fingerprint.as_deref()
    }

    fn set_others_may_have_key(&self, may_have: bool) {
        if let Some(data) = self.data.upgrade() {
            data.reader.vault().set_others_may_have_key(may_have);
        }
    }

    fn set_keys_differ(&self, differ: bool) {
        if let Some(data) = self.data.upgrade() {
            data.reader.vault().set_keys_differ(differ);
        }
    }

    fn synced(&self, took: Duration) {
        // A leader's core thread records the time until each entry is committed.
        if self.lifecycle.upgrade().is_some_and(|lifecycle| !lifecycle.is_leading()) {
            self.sync_seconds.record(took.as_secs_f64());
        }
    }
}
