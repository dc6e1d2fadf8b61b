//! Lets a member restart without a snapshot although the disks are above the hold limit.
//!
//! A nearly full member may have no room for a snapshot, and the few entries that it misses during a restart take almost no
//! space. So the disk limit ends a hold only when the hold is no longer short and small.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const TIME_MAX: Duration = Duration::from_mins(1);
/// Bytes written during a short hold: at most this many, and 1% of the volume.
const BYTES_MAX: u64 = 64 << 20;

/// This node's log at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) at: Instant,
    /// The last entry in the log.
    pub(super) last: u64,
    pub(super) appended_bytes: u64,
}

/// Samples of the log, ascending by entry, from the last one that the slowest member has reached.
#[derive(Default)]
pub(super) struct Grace(VecDeque<Position>);

impl Grace {
    /// Whether the hold is still short and small. All members have the entries up to `replicated`.
    pub(super) fn update(&mut self, now: Position, replicated: u64, volume_bytes: u64) -> bool {
        self.record(now, replicated);
        let missed = self.0.iter().find(|sample| sample.last > replicated);
        let (Some(reached), Some(missed)) = (self.0.front(), missed) else { return true };
        // The entries between two samples are assumed to be of equal size.
        let bytes = missed.appended_bytes.saturating_sub(reached.appended_bytes);
        let entry_bytes = bytes.checked_div(missed.last - reached.last).unwrap_or(0);
        let received =
            reached.appended_bytes + entry_bytes * replicated.saturating_sub(reached.last);
        let held = now.appended_bytes.saturating_sub(received);
        now.at - missed.at <= TIME_MAX && held <= BYTES_MAX.min(volume_bytes / 100)
    }

    fn record(&mut self, now: Position, replicated: u64) {
        let samples = &mut self.0;
        if replicated >= now.last {
            samples.clear();
        }
        // A new leader may have truncated the log.
        samples.retain(|sample| sample.last <= now.last);
        if samples.back().is_none_or(|sample| sample.last < now.last) {
            samples.push_back(now);
        }
        // One expired sample is enough to end the grace.
        while samples.get(1).is_some_and(|it| it.last <= replicated || now.at - it.at > TIME_MAX) {
            samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes seconds, the last entry, the appended bytes and the replicated entry. The limit is 1,000 bytes.
    fn checker() -> impl FnMut(u64, u64, u64, u64) -> bool {
        let (mut grace, start) = (Grace::default(), Instant::now());
        move |seconds, last, appended_bytes, replicated| {
            let now = Position { at: start + Duration::from_secs(seconds), last, appended_bytes };
            grace.update(now, replicated, 100_000)
        }
    }

    #[test]
    fn the_grace_ends_by_time_or_bytes_and_starts_again_when_the_member_catches_up() {
        let mut check = checker();
        assert!(check(0, 10, 0, 10));
        assert!(check(1, 11, 100, 10));
        assert!(check(60, 12, 200, 10));
        assert!(!check(62, 12, 200, 10));
        assert!(check(63, 12, 200, 12));
        assert!(!check(64, 13, 5000, 12));
    }

    #[test]
    fn a_burst_counts_although_the_member_received_its_first_entry() {
        let mut check = checker();
        assert!(check(0, 10, 0, 10));
        assert!(!check(1, 40, 9000, 11));
        // A follower learns the member's position late.
        assert!(!check(2, 40, 9000, 12));
        assert!(check(3, 40, 9000, 39));
    }

    #[test]
    fn the_time_counts_from_the_oldest_missing_entry() {
        let mut check = checker();
        for second in 0..200 {
            assert_eq!(check(second, second, second, 0), second <= 61, "{second}");
        }
        assert!(!check(200, 200, 200, 100));
        assert!(check(201, 200, 200, 150));
    }
}
