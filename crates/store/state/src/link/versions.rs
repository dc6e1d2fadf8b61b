//! How far key versions jump when the history that issued the latest ones is lost. Clients use them as fencing tokens.
//!
//! A fixed step repeats versions when one backup is restored twice. A jump therefore goes to the current time in microseconds.
//! A cluster issues far fewer than a million versions a second, so every history stays below the clock, and each jump passes all of
//! them. The result is below 2^53, and exact in JavaScript, until the year 2255.

use queen_record::ids::Micros;

use crate::tables::State;

/// More versions than a source can have issued in the entries that its standby missed.
const STEP: u64 = 1 << 32;
/// A counter below this has never jumped to the clock.
const CLOCK_MIN: u64 = 1 << 48;
/// The least that a promotion skips, in case this cluster's clock is behind its source's.
const PROMOTION_MIN: u64 = 1 << 20;

impl State {
    /// The key versions to skip after a restore or a forced recovery.
    pub fn versions_lost_in_restore(&self, now: Micros) -> u64 {
        to_clock(self.kv_version_next(), now)
    }

    /// The key versions to skip when a standby is promoted without all entries of its source.
    pub fn versions_lost_in_failover(&self, now: Micros) -> u64 {
        after_failover(self.kv_version_next(), now)
    }
}

fn to_clock(next: u64, now: Micros) -> u64 {
    let behind = u64::try_from(now.0).unwrap_or(0).saturating_sub(next);
    if behind == 0 || next + behind < CLOCK_MIN { STEP } else { behind }
}

/// A fixed step from the clock would pass it, and a restore soon afterwards would fall back behind issued versions.
fn after_failover(next: u64, now: Micros) -> u64 {
    if next < CLOCK_MIN { STEP } else { to_clock(next, now).max(PROMOTION_MIN) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Micros {
        Micros(1_800_000_000_000_000 + seconds * 1_000_000)
    }

    #[test]
    fn every_jump_passes_all_earlier_histories() {
        let restore = |next, seconds| next + to_clock(next, at(seconds));
        let promote = |next, seconds| next + after_failover(next, at(seconds));
        let first = restore(promote(5, 0), 1);
        let jumps = [
            promote(5, 0),
            first,
            restore(5, 2),
            restore(first + 10, 3),
            restore(first + 10, 4),
            promote(first, 5),
            restore(5, 6),
        ];
        assert!(jumps.is_sorted_by(|earlier, later| earlier + 100_000 < *later), "{jumps:?}");
        assert!(restore(5, 6) < 1 << 53);
    }

    #[test]
    fn a_clock_that_is_behind_still_gives_a_step() {
        let next = at(10).0.unsigned_abs();
        assert_eq!(
            [to_clock(next, at(0)), to_clock(5, Micros(9)), to_clock(5, Micros(-1))],
            [STEP; 3]
        );
    }
}
