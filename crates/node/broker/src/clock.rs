//! Keeps a member's trusted time with the clocks of a majority (T9 of `queen_clock`).
//!
//! A member that starts cannot tell downtime from a wrong clock, so its time is *in doubt* until
//! the first reports arrive. It plans nothing meanwhile: its own clock might expire everything,
//! and with the log's time it would store deadlines that the downtime then cuts short.

use queen_clock::{ClockReading, LeaderClock, Times};
use queen_members::{MajorityTime, Members};
use queen_raft::Cluster;
use queen_record::ids::Micros;

use crate::machine::Machine;

/// How often the members' view is read once the time is no longer in doubt.
const LOOK_EVERY_US: i64 = 100_000;
/// How long a member waits for another voter when the first clocks disagree.
const AGREEMENT_WAIT_US: i64 = 2_000_000;

/// What the view says about the time.
#[derive(Clone, Copy, Default)]
enum Evidence {
    /// The reports of a majority are missing.
    #[default]
    Missing,
    SoleVoter,
    /// The bounds at monotonic time 0.
    Majority(MajorityTime),
}

impl Evidence {
    fn of(members: &Members, monotonic_us: i64) -> Self {
        if matches!(&*members.voters, [voters] if voters.len() == 1) {
            return Self::SoleVoter;
        }
        MajorityTime::of(members)
            .map_or(Self::Missing, |time| Self::Majority(time.after(-monotonic_us)))
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Trust {
    #[default]
    InDoubt,
    /// The node has had only its own clock (T10).
    Assumed,
    Compared,
}

/// A member's comparison of clocks. All times in it are monotonic.
#[derive(Default)]
pub(crate) struct ClockCheck {
    trust: Trust,
    evidence: Evidence,
    /// The last [`Evidence::Majority`], which stays while reports are missing.
    compared: Option<MajorityTime>,
    next_look_us: i64,
    /// Since when a leader is known. Members ask for reports only then.
    asking_since_us: Option<i64>,
    /// Since when a majority has reported.
    reported_since_us: Option<i64>,
}

impl ClockCheck {
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.trust == Trust::InDoubt
    }

    /// Whether reads wait too, because a wrong time would hide keys. A follower may never reach a
    /// majority, so it does not wait long for one.
    pub(crate) fn holds_reads(&self, is_leading: bool, monotonic_us: i64) -> bool {
        self.is_in_doubt()
            && match self.evidence {
                _ if is_leading => true,
                Evidence::Missing => {
                    !is_over(self.asking_since_us, AGREEMENT_WAIT_US, monotonic_us)
                }
                Evidence::Majority(_) => true,
                Evidence::SoleVoter => false,
            }
    }

    /// The latest clock that may yet be adopted (T12). `None` if that is the node's own.
    pub(crate) fn doubted(&self, monotonic_us: i64) -> Option<Micros> {
        self.compared.map(|time| Micros(time.after(monotonic_us).latest_reported_us()))
    }

    /// Corrects the trusted time, and reads the clock.
    pub(crate) fn read(
        &mut self,
        clock: &LeaderClock,
        cluster: &Cluster,
        machine: &Machine,
    ) -> ClockReading {
        let before_us = clock.monotonic_us();
        if self.is_in_doubt() || before_us >= self.next_look_us {
            let members = cluster.members();
            let after_us = clock.monotonic_us();
            // After a preemption, the age of the view is unknown.
            if after_us - before_us < LOOK_EVERY_US {
                self.evidence = Evidence::of(&members, after_us);
                self.next_look_us = after_us + LOOK_EVERY_US;
            }
        }
        if self.is_in_doubt() {
            let is_asking = machine.is_leading() || cluster.leader().is_some();
            let is_reported = matches!(self.evidence, Evidence::Majority(_));
            self.asking_since_us = is_asking.then(|| self.asking_since_us.unwrap_or(before_us));
            self.reported_since_us =
                is_reported.then(|| self.reported_since_us.unwrap_or(before_us));
        }
        // The leader of a standby proposes entries with its source's time.
        let is_in_use = machine.is_planning() && !self.is_in_doubt();
        let reading = clock.follow(is_in_use, |times| self.choose(times, is_in_use));
        clock.set_in_doubt(self.is_in_doubt());
        reading
    }

    /// The trusted time. `None` if the node must judge its own clock.
    fn choose(&mut self, times: Times, is_in_use: bool) -> Option<Micros> {
        if self.is_in_doubt() {
            if !self.can_decide(times.monotonic_us) {
                return Some(times.system);
            }
            self.trust = Trust::Assumed;
        }
        match self.evidence {
            Evidence::SoleVoter => {
                self.compared = None;
                None
            }
            Evidence::Missing => Some(times.trusted),
            Evidence::Majority(time) => {
                let is_proven = is_in_use || self.trust == Trust::Compared;
                let running = if is_proven { times.trusted } else { times.logged };
                self.trust = Trust::Compared;
                self.compared = Some(time);
                Some(Micros(time.after(times.monotonic_us).choose(times.system.0, running.0)))
            }
        }
    }

    fn can_decide(&self, monotonic_us: i64) -> bool {
        match self.evidence {
            // A leader that no majority responds to cannot commit either.
            Evidence::Missing => false,
            Evidence::SoleVoter => true,
            Evidence::Majority(time) => {
                time.is_agreed() || is_over(self.reported_since_us, AGREEMENT_WAIT_US, monotonic_us)
            }
        }
    }
}

fn is_over(since_us: Option<i64>, wait_us: i64, monotonic_us: i64) -> bool {
    since_us.is_some_and(|since_us| monotonic_us - since_us >= wait_us)
}
