//! How much longer than usual a node's disk takes: for each write, or once, while it hangs.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// It outlives the restarts of its node.
#[derive(Default)]
pub struct DiskSpeed {
    slower_by: Mutex<Duration>,
    hung_until: Mutex<Option<Instant>>,
}

impl DiskSpeed {
    /// Adds this to every call from now on.
    pub fn slow(&self, by: Duration) {
        *self.slower_by.lock() = by;
    }

    /// No write completes for this long.
    pub fn hang(&self, duration: Duration) {
        *self.hung_until.lock() = Some(Instant::now() + duration);
    }

    fn hung_for(&self) -> Duration {
        self.hung_until.lock().map_or(Duration::ZERO, |until| until - Instant::now())
    }

    /// The extra time of a write that begins now.
    pub fn delay(&self) -> Duration {
        self.hung_for() + *self.slower_by.lock()
    }

    /// Waits while the disk hangs.
    pub async fn working(&self) {
        while !self.hung_for().is_zero() {
            sleep(self.hung_for()).await;
        }
    }
}
