//! When the leader may propose another entry while earlier ones are in flight.
//!
//! Every entry costs CPU time and a sync on every node, so more entries in flight help only while the leader would otherwise
//! wait for the network. Requests that arrive while the window is closed form the next, larger entry.

use std::time::Duration;

/// Entries in flight at most.
pub const WINDOW_ENTRIES_MAX: usize = 64;
/// No entry is added once this many bytes are in flight.
const WINDOW_BYTES_MAX: usize = 32 << 20;
/// Below this round-trip time the disk and the CPU are the limit, and one entry is in flight at a time.
pub(crate) const PIPELINE_ROUND_TRIP_MIN: Duration = Duration::from_micros(500);
/// Entries are spread over the round trip, so a request waits for at most this fraction of it.
const ENTRIES_PER_ROUND_TRIP: u32 = 16;
/// Entries that may wait for the leader's own disk: one being synced, and the next.
const UNSYNCED_MAX: usize = 2;

/// The entries in flight, of which there is at least one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) entries: usize,
    pub(super) bytes: usize,
    /// How many of them the leader has not synced yet.
    pub(super) unsynced: usize,
    /// Time since the newest was proposed.
    pub(super) newest_age: Duration,
    /// Round-trip time to the nearest majority.
    pub(super) round_trip: Duration,
}

impl Window {
    /// Like [`Window::delay`], when only the count and the bytes are limited.
    pub(super) fn delay_of_pipeline(self, entries: usize) -> Duration {
        let is_full =
            self.entries >= entries.min(WINDOW_ENTRIES_MAX) || self.bytes >= WINDOW_BYTES_MAX;
        if is_full { Duration::MAX } else { Duration::ZERO }
    }

    /// Zero if the next entry may be proposed now, otherwise when to check again; `Duration::MAX` after the next commit.
    pub(super) fn delay(self) -> Duration {
        let is_full = self.entries >= WINDOW_ENTRIES_MAX || self.bytes >= WINDOW_BYTES_MAX;
        if is_full || self.round_trip < PIPELINE_ROUND_TRIP_MIN {
            return Duration::MAX;
        }
        let spacing = (self.round_trip / ENTRIES_PER_ROUND_TRIP).max(PIPELINE_ROUND_TRIP_MIN);
        if self.newest_age >= spacing && self.unsynced >= UNSYNCED_MAX {
            // The log writer does not wake the core. Check less often the slower the disk is.
            return self.newest_age / 4;
        }
        spacing.saturating_sub(self.newest_age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_open_only_while_the_network_is_the_limit() {
        let ms = Duration::from_millis;
        let open =
            Window { entries: 5, bytes: 1000, unsynced: 1, newest_age: ms(8), round_trip: ms(48) };
        assert_eq!(open.delay(), Duration::ZERO);
        assert_eq!(Window { newest_age: ms(1), ..open }.delay(), ms(2));
        assert_eq!(Window { unsynced: 2, ..open }.delay(), ms(2));
        assert_eq!(Window { entries: WINDOW_ENTRIES_MAX, ..open }.delay(), Duration::MAX);
        assert_eq!(Window { bytes: WINDOW_BYTES_MAX, ..open }.delay(), Duration::MAX);
        assert_eq!(Window { round_trip: ms(1) / 10, ..open }.delay(), Duration::MAX);
    }
}
