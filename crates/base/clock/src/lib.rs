//! The time of entries, messages and leases ("entry time"), and how it relates to the wall clock.
//!
//! - T1: entry time never decreases, also across restarts and leader changes.
//! - T2: when the leader's *trusted time* is ahead of entry time, entry time jumps to it before
//!   the next plan. Trusted time is the system clock without the steps that T9 and T10 refuse.
//! - T3: when trusted time is behind, entry time runs at 7/8 of real time until the two meet.
//! - T4: a jump ends no lease, lock or parked pop. The plan that first has the new time moves their ends by the same amount,
//!   so the jump and its compensation commit together (`cycle/src/clock.rs`).
//! - T5: under T3, leases and parked pops are shortened by the time lost while they existed, never by more.
//! - T6: a new leader continues from the last entry that it applied. The difference to its own clock is a jump.
//! - T7: a node that has applied no entry since its start cannot tell downtime from a step, and assumes downtime.
//! - T8: request deadlines and remembered outcomes use monotonic time. Timers, key expiries and delays use entry time.
//!   Retention needs both entry time and trusted time to have passed. Cron follows trusted time.
//! - T9: a member's trusted time follows the clocks of a majority, and runs at the monotonic rate
//!   while they disagree. It plans nothing before it has seen them (`broker/src/clock.rs`).
//! - T10: a node with no clock to compare trusts its own at its start and across a suspend. Forward
//!   steps that add up to more than 5 s must last for ten minutes (`guard.rs`).
//! - T11: a wrong time that no plan has used leaves no trace: the node returns to the log's time.
//! - T12: while a clock that T9 or T10 may yet adopt is ahead of entry time, the log records that it
//!   is *doubted*. Data that is written meanwhile keeps its real age (`cycle/src/clock/doubt.rs`).
#![forbid(unsafe_code)]

mod calendar;
mod guard;
mod monitor;

pub use queen_model::ClockReading;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use queen_io::Clock;
use queen_record::ids::Micros;

pub use calendar::Calendar;
use guard::StepGuard;
pub use monitor::ClockMonitor;

/// A smaller change of the wall clock against monotonic time is not followed.
const STEP_MIN_US: u64 = 100_000;
/// The tolerance: one clock alone does not move the time further than this.
const LARGE_US: i64 = 5_000_000;

/// The trusted time as of the last [`LeaderClock::follow`], advanced by monotonic time.
///
/// Entries may have a later time than that: the clock was set back before the start, or another node's is ahead. Then time
/// goes on from theirs, somewhat slower until the clock has caught up. If it stood still instead, no lease would end and no
/// timer fire for as long.
pub struct LeaderClock {
    clock: Arc<dyn Clock>,
    /// Trusted time minus monotonic time.
    ahead_us: AtomicI64,
    /// What [`slowed`] monotonic time is behind the time that was kept up with.
    kept_us: AtomicI64,
    is_in_doubt: AtomicBool,
    observed: Mutex<Observed>,
}

/// Earlier readings. An offset is a time minus monotonic time.
struct Observed {
    /// The system clock's offset as of its last step.
    system_offset_us: i64,
    /// The offset of [`Clock::boot_us`], which grows during a suspend.
    boot_offset_us: i64,
    last_entry: Micros,
    /// The offset of the last entry when it was applied.
    entry_offset_us: i64,
    guard: StepGuard,
}

/// A node's times at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Monotonic time.
    pub monotonic_us: i64,
    /// The system clock.
    pub system: Micros,
    /// The trusted time so far.
    pub trusted: Micros,
    /// The time of the last entry, plus the running time since it was applied.
    pub logged: Micros,
}

/// Monotonic time at the pace of a clock that waits for another.
fn slowed(monotonic_us: i64) -> i64 {
    monotonic_us - monotonic_us / 8
}

impl LeaderClock {
    /// Begins at the wall clock.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let monotonic_us = clock.monotonic_us();
        let offset_us = clock.wall_us() - clock.monotonic_us();
        let observed = Observed {
            system_offset_us: offset_us,
            boot_offset_us: clock.boot_us() - monotonic_us,
            last_entry: Micros(0),
            entry_offset_us: -monotonic_us,
            guard: StepGuard::new(offset_us),
        };
        Self {
            clock,
            ahead_us: offset_us.into(),
            kept_us: AtomicI64::new(i64::MIN / 2),
            is_in_doubt: false.into(),
            observed: observed.into(),
        }
    }

    /// Entry time. It goes back only under T11, and never below an applied entry.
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

    /// Follows the system clock as a single node does (T10), and reads the time.
    pub fn follow_wall(&self) -> ClockReading {
        self.follow(true, |_| None)
    }

    /// Moves the trusted time to the result of `agreed`, or by T10 if it has none, and reads the
    /// time. `is_in_use` says whether plans may have used the time so far (T11).
    pub fn follow(
        &self,
        is_in_use: bool,
        agreed: impl FnOnce(Times) -> Option<Micros>,
    ) -> ClockReading {
        let observed = &mut *self.observed.lock();
        let before_us = self.monotonic_us();
        let wall_us = self.clock.wall_us();
        let boot_us = self.clock.boot_us();
        let monotonic_us = self.monotonic_us();
        let mut step_us = 0;
        // Preemption between the readings would look like a step.
        if monotonic_us.abs_diff(before_us) < STEP_MIN_US / 10 {
            let change_us = wall_us - monotonic_us - observed.system_offset_us;
            if change_us.unsigned_abs() >= STEP_MIN_US {
                let slept_us = boot_us - monotonic_us - observed.boot_offset_us;
                observed.boot_offset_us += slept_us;
                observed.system_offset_us += change_us;
                let slept_us = if slept_us.unsigned_abs() < STEP_MIN_US { 0 } else { slept_us };
                observed.guard.slept(slept_us.max(0));
                if change_us.abs_diff(slept_us) >= STEP_MIN_US {
                    step_us = change_us - slept_us;
                }
            }
        }
        let times = Times {
            monotonic_us,
            system: Micros(monotonic_us + observed.system_offset_us),
            trusted: Micros(monotonic_us + self.ahead_us.load(Ordering::Acquire)),
            logged: Micros(monotonic_us + observed.entry_offset_us),
        };
        let offset_us = if let Some(agreed) = agreed(times) {
            observed.guard = StepGuard::new(agreed.0 - monotonic_us);
            agreed.0 - monotonic_us
        } else {
            observed.guard.follow(observed.system_offset_us, monotonic_us)
        };
        let change_us = monotonic_us + offset_us - times.trusted.0;
        if change_us != 0 {
            let now = self.at(monotonic_us);
            let kept = if is_in_use || change_us > 0 { now } else { now.min(times.logged) };
            self.kept_us.store(kept.0 - slowed(monotonic_us), Ordering::Relaxed);
            self.ahead_us.store(offset_us, Ordering::Release);
        }
        ClockReading { now: self.at(monotonic_us), monotonic_us, step_us }
    }

    /// Says whether the trusted time has yet to be compared with other nodes' clocks.
    pub fn set_in_doubt(&self, is_in_doubt: bool) {
        self.is_in_doubt.store(is_in_doubt, Ordering::Release);
    }

    /// The trusted time, by which data is removed for its age. Entry time may come from a clock
    /// that was wrong, and a message that is removed too early does not come back. While the
    /// trusted time is in doubt, this is no later than the last entry.
    pub fn own(&self) -> Micros {
        let is_in_doubt = self.is_in_doubt.load(Ordering::Acquire);
        let trusted = self.calendar(self.monotonic_us()).trusted;
        if is_in_doubt { trusted.min(self.observed.lock().last_entry) } else { trusted }
    }

    /// Entry time and trusted time at this monotonic time.
    pub fn calendar(&self, monotonic_us: i64) -> Calendar {
        let trusted = Micros(monotonic_us + self.ahead_us.load(Ordering::Acquire));
        Calendar::new(self.at(monotonic_us), trusted)
    }

    /// The system clock at this monotonic time, as of the last [`LeaderClock::follow`].
    pub fn system(&self, monotonic_us: i64) -> Micros {
        Micros(monotonic_us + self.observed.lock().system_offset_us)
    }

    /// The system clock minus the trusted time.
    fn refused_us(&self) -> i64 {
        self.observed.lock().system_offset_us - self.ahead_us.load(Ordering::Acquire)
    }

    /// [`Calendar::entry_time_at`], as of now.
    pub fn entry_time_at(&self, wall: Micros) -> Micros {
        self.calendar(self.monotonic_us()).entry_time_at(wall)
    }

    /// A node starts whose last entry or message has this time. What it writes is of a later millisecond, so that there are
    /// ids above all that may have been given, however often it starts while the clock stands.
    pub fn begin_after(&self, last: Micros) {
        self.keep_up(Micros(last.0 + 1000));
    }

    /// From now on it is at least this late.
    pub fn keep_up(&self, with: Micros) {
        let mut observed = self.observed.lock();
        if with > observed.last_entry {
            observed.last_entry = with;
            observed.entry_offset_us = with.0 - self.monotonic_us();
        }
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

    const HOUR_US: i64 = 3_600_000_000;

    #[test]
    fn a_suspend_is_no_step() {
        struct Laptop(ManualClock);
        impl Clock for Laptop {
            fn wall_us(&self) -> i64 {
                self.0.wall_us()
            }
            fn monotonic_us(&self) -> i64 {
                0
            }
            fn boot_us(&self) -> i64 {
                self.0.monotonic_us()
            }
        }
        let laptop = Arc::new(Laptop(ManualClock::new(0)));
        let clock = LeaderClock::new(laptop.clone());
        for (hours, step_us) in [(1, 0), (2, 24 * HOUR_US)] {
            laptop.0.advance_us(HOUR_US);
            laptop.0.step_wall_us(step_us);
            let reading = clock.follow_wall();
            assert_eq!((reading.now, reading.step_us), (Micros(hours * HOUR_US), step_us));
        }
    }

    #[test]
    fn a_wrong_time_is_forgotten_unless_a_plan_may_have_used_it() {
        for (is_in_use, hours) in [(false, 1), (true, 9)] {
            let manual = Arc::new(ManualClock::new(9 * HOUR_US));
            let clock = LeaderClock::new(manual.clone());
            clock.keep_up(Micros(HOUR_US));
            clock.set_in_doubt(true);
            assert_eq!(clock.own(), Micros(HOUR_US));
            manual.step_wall_us(-9 * HOUR_US);
            assert_eq!(clock.follow(is_in_use, |_| None).now, Micros(hours * HOUR_US));
        }
    }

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
