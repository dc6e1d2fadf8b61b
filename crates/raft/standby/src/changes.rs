//! Tells the tasks of a link that this node's role has changed.
//!
//! Tokio's `watch` wakes its receivers in random order, which would keep a simulation's seed from reproducing its run.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Changes {
    count: AtomicU64,
    changed: Notify,
}

impl Changes {
    pub(crate) fn announce(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    /// The number of changes so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Completes once there are more than `seen` changes.
    pub(crate) async fn after(&self, seen: u64) {
        let changed = self.changed.notified();
        if self.count() == seen {
            changed.await;
        }
    }
}
