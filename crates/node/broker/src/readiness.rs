//! When a follower is current enough to be healthy, and when a single node is stalled.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use queen_record::ids::Micros;

/// When a follower is healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// One that no leader has called for this long is cut off.
    pub heard_max: Duration,
    /// Entries that it may be behind before their age counts.
    pub behind_max: u64,
    /// How old what it shows may then be.
    pub lag_max: Duration,
}

impl Default for Readiness {
    fn default() -> Self {
        Self {
            heard_max: Duration::from_secs(5),
            behind_max: 1000,
            lag_max: Duration::from_secs(2),
        }
    }
}

/// The entry at which a node stands although there is more, and since when it is seen there.
#[derive(Default)]
pub(crate) struct Moved(Mutex<Option<(u64, Micros)>>);

impl Moved {
    pub(crate) fn age(&self, behind: u64, applied: u64, now: Micros) -> Duration {
        let mut seen = self.0.lock();
        *seen = seen.filter(|(at, _)| behind > 0 && *at == applied);
        if behind == 0 {
            return Duration::ZERO;
        }
        let (_, since) = *seen.get_or_insert((applied, now));
        Duration::from_micros(u64::try_from(now.0 - since.0).unwrap_or(0))
    }
}

/// On a single node, a round that takes this long to commit is waiting for the disk.
const ROUND_MAX: Duration = Duration::from_secs(5);

/// Since when the core has been in a round or has waited for a sync, on the monotonic clock; otherwise `i64::MAX`.
pub(crate) struct RoundTimer(AtomicI64);

impl Default for RoundTimer {
    fn default() -> Self {
        Self(AtomicI64::new(i64::MAX))
    }
}

impl RoundTimer {
    pub(crate) fn begin(&self, now_us: i64) {
        self.0.store(now_us, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        self.0.store(i64::MAX, Ordering::Relaxed);
    }

    /// The age of the current round, if it is too long.
    pub(crate) fn stall(&self, now_us: i64) -> Option<Duration> {
        let age_us = u64::try_from(now_us.saturating_sub(self.0.load(Ordering::Relaxed))).ok()?;
        Some(Duration::from_micros(age_us)).filter(|age| *age > ROUND_MAX)
    }
}
