//! Decides whether a cluster's leader waits for the producers that a slow commit has just answered.
//!
//! Producers that send their next push as soon as the last is confirmed would otherwise just miss the next entry, and each of
//! their pushes would wait for two commits. The wait ends as soon as they are back. Producers that do not come back make the
//! leader skip more and more waits, so pushes at random times are rarely delayed.

use std::time::Duration;

/// After a faster commit, a missed entry costs about as much as the wait.
const SLOW_COMMIT: Duration = Duration::from_millis(1);
const WAIT_MAX: Duration = Duration::from_millis(1);
/// A wait lasts at most the commit's time divided by this.
const WAITS_PER_COMMIT: u32 = 3;
const SKIPS_MAX: u32 = 63;

/// How many push requests to wait for, and for how long at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) pushes: u64,
    pub(super) limit: Duration,
}

#[derive(Default)]
pub(super) struct Producers {
    /// Push requests in the entries that are in flight.
    unanswered: u64,
    /// How many waits are still skipped.
    skips: u32,
    /// How many are skipped after the next one that times out.
    penalty: u32,
}

impl Producers {
    /// Notes a round that has planned `pushes`. `commit` is the commit time of an entry that it has applied.
    pub(super) fn after_round(
        &mut self,
        pushes: u64,
        commit: Option<Duration>,
        has_in_flight: bool,
    ) -> Option<Wait> {
        if has_in_flight {
            self.unanswered = pushes + if commit.is_some() { 0 } else { self.unanswered };
            return None;
        }
        let pushes = pushes + std::mem::take(&mut self.unanswered);
        let commit = commit.filter(|commit| pushes > 0 && *commit >= SLOW_COMMIT)?;
        if self.skips > 0 {
            self.skips -= 1;
            return None;
        }
        Some(Wait { pushes, limit: (commit / WAITS_PER_COMMIT).min(WAIT_MAX) })
    }

    /// Notes whether the awaited pushes have arrived in time.
    pub(super) fn after_wait(&mut self, have_arrived: bool) {
        if have_arrived {
            self.penalty = 0;
        } else {
            self.skips = self.penalty;
            self.penalty = (2 * self.penalty + 1).min(SKIPS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Option<Duration> = Some(Duration::from_micros(2400));

    #[test]
    fn only_a_slow_commit_of_pushes_that_leaves_nothing_in_flight_is_followed_by_a_wait() {
        let mut producers = Producers::default();
        assert_eq!(producers.after_round(3, Some(Duration::from_micros(900)), false), None);
        assert_eq!(producers.after_round(0, SLOW, false), None);
        assert_eq!(producers.after_round(5, None, true), None);
        assert_eq!(producers.after_round(2, SLOW, true), None);

        let wait = producers.after_round(0, SLOW, false);
        assert_eq!(wait, Some(Wait { pushes: 2, limit: Duration::from_micros(800) }));
        let wait = producers.after_round(1, Some(Duration::from_secs(1)), false);
        assert_eq!(wait, Some(Wait { pushes: 1, limit: WAIT_MAX }));
    }

    #[test]
    fn waits_become_rare_while_no_producer_returns_and_resume_when_one_does() {
        let mut producers = Producers::default();
        let mut waits_in_640_commits = |have_arrived| {
            let waits = (0..640).filter_map(|_| {
                producers.after_round(1, SLOW, false).map(|_| producers.after_wait(have_arrived))
            });
            waits.count()
        };
        assert_eq!(waits_in_640_commits(false), 16);
        assert!(waits_in_640_commits(true) >= 640 - 63);
        assert_eq!(waits_in_640_commits(true), 640);
    }
}
