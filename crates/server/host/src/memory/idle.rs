//! Returns freed memory to the system when the process becomes idle.
//!
//! mimalloc purges freed pages during later allocations. After a burst there may be none, and the process would keep its peak.

use std::time::Duration;

use crate::usage::{anonymous_bytes, processor_us};

/// The process is idle below 1/N of a core. A busy one would fault the pages in again.
const IDLE_SHARE: u32 = 10;
/// The growth of unused memory that is worth a release.
const RELEASE_BYTES_MIN: i64 = 2 << 20;

#[derive(Default)]
pub(super) struct IdleRelease {
    /// CPU time of the process at the last sample.
    cpu: Duration,
    /// The least unused memory since the last release: fragmentation and stacks, which no release returns.
    floor_bytes: i64,
}

impl IdleRelease {
    /// Returns whether the process was idle in the `interval` since the last call.
    pub(super) fn sample(&mut self, interval: Duration) -> bool {
        let (user_us, system_us) = processor_us();
        let cpu = Duration::from_micros(user_us + system_us);
        let used = cpu.saturating_sub(std::mem::replace(&mut self.cpu, cpu));
        if used > interval / IDLE_SHARE {
            return false;
        }
        let unused = unused_bytes();
        self.floor_bytes = self.floor_bytes.min(unused);
        if unused - self.floor_bytes >= RELEASE_BYTES_MIN {
            queen_memory::release();
            self.floor_bytes = unused_bytes();
            queen_memory::request_release();
        }
        true
    }
}

/// Resident memory that is not allocated. Allocations that were never touched can make it negative.
fn unused_bytes() -> i64 {
    anonymous_bytes().cast_signed() - queen_memory::in_use_bytes().cast_signed()
}
