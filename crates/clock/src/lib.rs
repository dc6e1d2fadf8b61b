//! The time of entries, messages and leases ("entry time"), and how it relates to the wall clock.
//!
//! - T1: entry time never decreases, also across restarts and leader changes.
//! - T2: when the leader's wall clock is ahead of entry time, entry time jumps to it before the next plan.
//! - T3: when the wall clock is behind, entry time runs at 7/8 of real time until the two meet.
//! - T4: a jump ends no lease, lock or parked pop. The plan that first has the new time moves their ends by the same amount,
//!   so the jump and its compensation commit together (`cycle/src/clock.rs`).
//! - T5: under T3, leases and parked pops are shortened by the time lost while they existed, never by more.
//! - T6: a new leader continues from the last entry that it applied. The difference to its own clock is a jump.
//! - T7: a node that has applied no entry since its start cannot tell downtime from a step, and assumes downtime.
//! - T8: request deadlines and remembered outcomes use monotonic time. Timers, key expiries and delays use entry time.
//!   Retention needs both entry time and the leader's wall clock to have passed.
#![forbid(unsafe_code)]

mod monitor;

pub use queen_model::ClockReading;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use queen_io::Clock;
use queen_record::ids::Micros;

pub use monitor::ClockMonitor;

/// A smaller change of the wall clock against monotonic time is not followed.
const STEP_MIN_US: u64 = 100_000;

/// The wall clock as of the last [`LeaderClock::follow_wall`], advanced by monotonic time.
///
/// Entries may have a later time than that: the clock was set back before the start, or another node's is ahead. Then time
/// goes on from theirs, somewhat slower until the clock has caught up. If it stood still instead, no lease would end and no
/// timer fire for as long.
pub struct LeaderClock {
    clock: Arc<dyn Clock>,
    ahead_us: AtomicI64,
    /// What [`slowed`] monotonic time is behind the time that was kept up with.
    kept_us: AtomicI64,
}

/// Monotonic time at the pace of a clock that waits for another.
fn slowed(monotonic_us: i64) -> i64 {
    monotonic_us - monotonic_us / 8
}

impl LeaderClock {
    /// Begins at the wall clock.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let ahead_us = AtomicI64::new(clock.wall_us() - clock.monotonic_us());
        Self { clock, ahead_us, kept_us: AtomicI64::new(i64::MIN / 2) }
    }

    /// Never goes back.
    pub fn now(&self) -> Micros {
        self.at(self.monotonic_us())
    }

    /// Monotonic time in microseconds.
    pub fn monotonic_us(&self) -> i64 {
        self.clock.monotonic_us()
    }

    fn at(&self, monotonic_us: i64) -> Micros {
        // Loaded first: a backward step raises `kept_us` before it lowers `ahead_us`.
        let own_us = monotonic_us + self.ahead_us.load(Ordering::Acquire);
        Micros(own_us.max(slowed(monotonic_us) + self.kept_us.load(Ordering::Relaxed)))
    }

    /// Adopts a step of the wall clock and reads the time. Only the thread that plans calls this.
    pub fn follow_wall(&self) -> ClockReading {
        let (before_us, wall_us) = (self.monotonic_us(), self.clock.wall_us());
        let monotonic_us = self.monotonic_us();
        let change_us = wall_us - monotonic_us - self.ahead_us.load(Ordering::Acquire);
        // Preemption between the readings would look like a step.
        let is_step = change_us.unsigned_abs() >= STEP_MIN_US
            && monotonic_us.abs_diff(before_us) < STEP_MIN_US / 10;
        if is_step {
            let kept_us = self.at(monotonic_us).0 - slowed(monotonic_us);
            self.kept_us.fetch_max(kept_us, Ordering::Relaxed);
            self.ahead_us.fetch_add(change_us, Ordering::Release);
        }
        let step_us = if is_step { change_us } else { 0 };
        ClockReading { now: self.at(monotonic_us), monotonic_us, step_us }
    }

    /// The node's own clock alone. What is removed for its age goes by it: the time that was kept up with may come from a clock
    /// that was wrong, and a message that is removed too early does not come back.
    pub fn own(&self) -> Micros {
        Micros(self.clock.monotonic_us() + self.ahead_us.load(Ordering::Acquire))
    }

    /// The entry time at which the wall clock will show `wall`. The two differ while entry time is ahead (T3).
    pub fn entry_time_at(&self, wall: Micros) -> Micros {
        /// The clocks of a cluster may differ by this much without a fault.
        const AHEAD_MIN_US: i64 = 1_000_000;
        let (monotonic_us, own) = (self.monotonic_us(), self.own());
        if wall <= own || self.at(monotonic_us).0 - own.0 < AHEAD_MIN_US {
            return wall;
        }
        self.at(monotonic_us + (wall.0 - own.0)).max(wall)
    }

    /// A node starts whose last entry or message has this time. What it writes is of a later millisecond, so that there are
    /// ids above all that may have been given, however often it starts while the clock stands.
    pub fn begin_after(&self, last: Micros) {
        self.keep_up(Micros(last.0 + 1000));
    }

    /// From now on it is at least this late.
    pub fn keep_up(&self, with: Micros) {
        if self.now() < with {
            let kept_us = with.0 - slowed(self.clock.monotonic_us());
            self.kept_us.fetch_max(kept_us, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_io::ManualClock;

    use super::*;

    #[test]
    fn a_wall_time_is_reached_in_real_time_while_entry_time_is_ahead() {
        let manual = Arc::new(ManualClock::new(1_000_000));
        let (clock, in_an_hour) =
            (LeaderClock::new(manual.clone()), Micros(1_000_000).plus_seconds(3600));
        assert_eq!(clock.entry_time_at(in_an_hour), in_an_hour);
        clock.keep_up(Micros(0).plus_seconds(86_400));
        let due = clock.entry_time_at(in_an_hour);
        manual.advance_us(3_599_000_000);
        assert!(clock.now() < due);
        manual.advance_us(1_000_000);
        assert_eq!(clock.now(), due);
    }

    #[test]
    fn time_goes_on_from_what_it_kept_up_with_until_the_clock_has_caught_up() {
        let manual = Arc::new(ManualClock::new(1_000_000));
        let clock = LeaderClock::new(manual.clone());
        assert_eq!(clock.now(), Micros(1_000_000));
        clock.keep_up(Micros(999_999));
        assert_eq!(clock.now(), Micros(1_000_000));
        clock.keep_up(Micros(9_000_000));
        let mut last = clock.now();
        assert_eq!((last, clock.own()), (Micros(9_000_000), Micros(1_000_000)));
        for _ in 0..63 {
            manual.advance_us(1_000_000);
            let now = clock.now();
            assert!(now.0 - last.0 >= 875_000, "{last} to {now}");
            last = now;
        }
        assert!(last > Micros(manual.wall_us()));
        manual.advance_us(1_000_000);
        assert_eq!(clock.now(), Micros(manual.wall_us()));
    }
}
