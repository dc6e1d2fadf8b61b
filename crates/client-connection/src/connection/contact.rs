//! Tracks whether the client can reach a node (rule R11).

use std::time::Duration;

use crate::clock::Moment;

const SILENCE: Duration = Duration::from_secs(3);
/// Time alone is not enough: a suspended process spoils one probe, however long it has lasted.
const MISSES: u32 = 3;
const AVOIDANCE: Duration = Duration::from_secs(30);
/// A blocked write resumes when a third of the socket's buffer is free, so the last bytes of an
/// upload need about three such pauses to leave it.
const PAUSES_TO_DRAIN: u32 = 4;

/// The signs of life of one node.
pub(super) struct Contact {
    heard_at: Moment,
    /// The consecutive probes without a sign of life, and the start of the first.
    misses: u32,
    silent_since: Moment,
    /// The client has left the node for its silence, and has heard nothing since.
    is_left: bool,
    avoid_until: Moment,
}

impl Default for Contact {
    fn default() -> Self {
        let past = Moment::PAST;
        Self { heard_at: past, misses: 0, silent_since: past, is_left: false, avoid_until: past }
    }
}

impl Contact {
    /// Records any response, or the progress of a transfer.
    pub(super) fn hear(&mut self, now: Moment) {
        self.heard_at = now;
        self.misses = 0;
        self.is_left = false;
    }

    /// Ends a probe. Returns whether the node has been silent since the probe began.
    pub(super) fn count_miss(&mut self, began: Moment) -> bool {
        let is_silent = self.heard_at < began;
        if is_silent {
            if self.misses == 0 {
                self.silent_since = began;
            }
            self.misses = self.misses.saturating_add(1);
        }
        is_silent
    }

    pub(super) fn is_unreachable(&self, now: Moment) -> bool {
        self.is_left || (self.misses >= MISSES && now >= self.silent_since.plus(SILENCE))
    }

    /// Whether the probes must go on, even if no call is waiting for the node.
    pub(super) fn is_in_doubt(&self, now: Moment) -> bool {
        self.misses > 0 && !self.is_unreachable(now)
    }

    /// Ends the probes of a leader that another one has replaced.
    pub(super) fn end_doubt(&mut self) {
        self.misses = 0;
    }

    pub(super) fn leave(&mut self, now: Moment) {
        self.is_left = true;
        self.avoid_until = now.plus(AVOIDANCE);
    }

    pub(super) fn is_recently_left(&self, now: Moment) -> bool {
        now < self.avoid_until
    }

    /// Whether calls go to this node only if all others have failed.
    pub(super) fn is_avoided(&self, now: Moment) -> bool {
        self.is_left || self.is_recently_left(now)
    }
}

/// Tells a slow transfer from a stalled one, by samples of the bytes that it has moved.
#[derive(Default)]
pub(super) struct Transfer {
    bytes: u64,
    changed_at: Duration,
    moves_until: Duration,
}

impl Transfer {
    /// `now` is the time since the first sample.
    pub(super) fn is_moving(&mut self, bytes: u64, now: Duration) -> bool {
        if bytes != self.bytes {
            // The first bytes have only filled the socket's buffer.
            if self.bytes > 0 {
                let drain = now.saturating_sub(self.changed_at).saturating_mul(PAUSES_TO_DRAIN);
                self.moves_until = self.moves_until.max(now.saturating_add(drain));
            }
            self.bytes = bytes;
            self.changed_at = now;
        }
        now < self.moves_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::PAST.plus(Duration::from_secs(seconds))
    }

    #[test]
    fn a_node_is_unreachable_after_three_probes_and_three_seconds() {
        let mut contact = Contact::default();
        assert!(contact.count_miss(at(1)) && contact.count_miss(at(2)));
        assert!(contact.is_in_doubt(at(600)), "a suspension has counted as silence");
        assert!(contact.count_miss(at(3)));
        assert!(contact.is_in_doubt(at(3)) && contact.is_unreachable(at(4)));
        contact.hear(at(5));
        assert!(!contact.count_miss(at(4)) && !contact.is_unreachable(at(6)));
    }

    #[test]
    fn a_node_is_avoided_for_thirty_seconds_and_until_it_responds() {
        let mut contact = Contact::default();
        contact.leave(at(1));
        assert!(contact.is_avoided(at(600)) && !contact.is_recently_left(at(31)));
        contact.hear(at(2));
        assert!(contact.is_avoided(at(30)) && !contact.is_avoided(at(31)));
    }

    #[test]
    fn only_bytes_beyond_the_first_are_progress() {
        let mut transfer = Transfer::default();
        let samples = [(1, 0), (2, 100), (3, 100), (4, 130), (11, 130), (12, 130)];
        let moving =
            samples.map(|(time, bytes)| transfer.is_moving(bytes, Duration::from_secs(time)));
        assert_eq!(moving, [false, false, false, true, true, false]);
    }
}
