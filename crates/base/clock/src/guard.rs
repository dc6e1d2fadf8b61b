//! Decides which steps a node follows when it has no other clock to compare with (T10).
//!
//! An offset is a time minus monotonic time.

use super::LARGE_US;

/// How long an offset must last before it is believed.
const WAIT_US: i64 = 600_000_000;

pub(crate) struct StepGuard {
    trusted_us: i64,
    /// The offset that has lasted. Steps are measured from it, so that small ones add up, and the
    /// correction of a step back needs no wait.
    settled_us: i64,
    candidate: Option<Candidate>,
}

/// An offset that differs from the settled one.
struct Candidate {
    offset_us: i64,
    since_us: i64,
}

impl StepGuard {
    pub(crate) fn new(offset_us: i64) -> Self {
        Self { trusted_us: offset_us, settled_us: offset_us, candidate: None }
    }

    /// The host was suspended, which monotonic time does not count.
    pub(crate) fn slept(&mut self, slept_us: i64) {
        self.trusted_us += slept_us;
        self.settled_us += slept_us;
    }

    /// Returns the offset to trust, given that of the system clock.
    pub(crate) fn follow(&mut self, offset_us: i64, monotonic_us: i64) -> i64 {
        if offset_us == self.settled_us {
            *self = Self::new(offset_us);
            return offset_us;
        }
        self.candidate.take_if(|candidate| (offset_us - candidate.offset_us).abs() > LARGE_US);
        let new = Candidate { offset_us, since_us: monotonic_us };
        let candidate = self.candidate.get_or_insert(new);
        if monotonic_us - candidate.since_us >= WAIT_US {
            self.settled_us = candidate.offset_us;
            self.candidate = None;
        }
        if offset_us - self.settled_us <= LARGE_US {
            self.trusted_us = offset_us;
        }
        self.trusted_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The trusted offset after each pair of monotonic time and system offset, all in seconds.
    fn trusted<const N: usize>(readings: [(i64, i64); N]) -> [i64; N] {
        let mut guard = StepGuard::new(0);
        readings.map(|(at, offset)| guard.follow(offset * 1_000_000, at * 1_000_000) / 1_000_000)
    }

    #[test]
    fn a_large_step_must_last_for_ten_minutes() {
        assert_eq!(trusted([(0, 60), (599, 61), (600, 61)]), [0, 0, 61]);
        assert_eq!(trusted([(0, 60), (1, 0), (600, 60)]), [0, 0, 0]);
        assert_eq!(trusted([(0, 60), (599, 9000), (600, 9000)]), [0, 0, 0]);
    }

    #[test]
    fn small_steps_add_up() {
        assert_eq!(trusted([(0, 2), (1, 4), (2, 6), (3, 8), (603, 8)]), [2, 4, 4, 4, 8]);
    }

    #[test]
    fn a_step_back_and_its_correction_are_followed_at_once() {
        assert_eq!(trusted([(0, -60), (599, -60), (600, 1)]), [-60, -60, 1]);
        assert_eq!(trusted([(0, -60), (600, -60), (601, 0)]), [-60, -60, -60]);
    }
}
