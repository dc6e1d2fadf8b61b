//! Lets a member restart without a snapshot although the disks are above the hold limit.
//!
//! A nearly full member may have no room for a snapshot, and the few entries that it misses during a restart take almost no
//! space. So the disk limit ends a hold only when the hold is no longer short and small.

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

/// The last position that the slowest member has not passed.
#[derive(Default)]
pub(super) struct Grace(Option<Position>);

impl Grace {
    /// Whether the hold is still short and small. All members have the entries up to `replicated`.
    pub(super) fn update(&mut self, now: Position, replicated: u64, volume_bytes: u64) -> bool {
        // A member that stands exactly at the start has missed everything written since.
        self.0.take_if(|start| replicated > start.last || replicated >= now.last);
        let start = *self.0.get_or_insert(now);
        let written = now.appended_bytes.saturating_sub(start.appended_bytes);
        now.at - start.at <= TIME_MAX && written <= BYTES_MAX.min(volume_bytes / 100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_ends_by_time_or_bytes_and_starts_again_when_the_member_catches_up() {
        let (mut grace, start) = (Grace::default(), Instant::now());
        let mut check = |seconds, last, appended_bytes, replicated| {
            let now = Position { at: start + Duration::from_secs(seconds), last, appended_bytes };
            grace.update(now, replicated, 100_000)
        };
        assert!(check(0, 10, 0, 10));
        assert!(check(1, 11, 100, 10));
        assert!(check(60, 12, 200, 10));
        assert!(!check(62, 12, 200, 10));
        assert!(check(63, 12, 200, 12));
        assert!(!check(64, 13, 5000, 12));
    }
}
