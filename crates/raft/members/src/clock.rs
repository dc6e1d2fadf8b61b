//! Decides what time it is from the voters' clocks.
//!
//! Any two majorities share a voter. So while a majority's clocks are right, the real time is not
//! before a time that a majority has reached, and not after one that a majority has not passed.

use crate::{Member, Members};

/// A node uses its own clock while that is this close to the majority's.
const CONFIRMED_US: i64 = 1_000_000;
/// A node's time is corrected once it is this far from the majority's. An error in both directions
/// stays below the documented 5 s, and the gap to [`CONFIRMED_US`] prevents flapping.
const DRIFT_MAX_US: i64 = 2_000_000;

/// The bounds of the real time, in microseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "the postfix is the unit")]
pub struct MajorityTime {
    earliest_us: i64,
    latest_us: i64,
    latest_reported_us: i64,
}

impl MajorityTime {
    /// `None` unless a majority of the voters has reported.
    pub fn of(members: &Members) -> Option<Self> {
        let has_reached =
            |time: &i64| members.is_majority(|it| it.wall_us().is_some_and(|us| us >= *time));
        let has_not_passed =
            |time: &i64| members.is_majority(|it| wall_max_us(it).is_some_and(|us| us <= *time));
        let has_not_reported =
            |time: &i64| members.is_majority(|it| it.wall_us().is_some_and(|us| us <= *time));
        let all = || members.members.iter();
        Some(Self {
            earliest_us: all().filter_map(Member::wall_us).filter(has_reached).max()?,
            latest_us: all().filter_map(wall_max_us).filter(has_not_passed).min()?,
            latest_reported_us: all().filter_map(Member::wall_us).filter(has_not_reported).min()?,
        })
    }

    /// The bounds after this much monotonic time.
    #[must_use]
    pub fn after(self, elapsed_us: i64) -> Self {
        Self {
            earliest_us: self.earliest_us.saturating_add(elapsed_us),
            latest_us: self.latest_us.saturating_add(elapsed_us),
            latest_reported_us: self.latest_reported_us.saturating_add(elapsed_us),
        }
    }

    /// The latest clock that no majority contradicts, without a margin for slow reports.
    pub fn latest_reported_us(self) -> i64 {
        self.latest_reported_us
    }

    /// Whether the clocks determine the time. Two that differ do not, while the third is down.
    pub fn is_agreed(self) -> bool {
        self.latest_us.saturating_sub(self.earliest_us) <= DRIFT_MAX_US
    }

    /// The time for a node with this system clock, which has counted `running_us` so far.
    pub fn choose(self, system_us: i64, running_us: i64) -> i64 {
        let is_near = |bound_us: i64| bound_us.abs_diff(system_us) <= CONFIRMED_US.unsigned_abs();
        if is_near(self.earliest_us) && is_near(self.latest_us) {
            system_us
        } else if running_us < self.earliest_us.saturating_sub(DRIFT_MAX_US) {
            self.earliest_us
        } else if running_us > self.latest_us.saturating_add(DRIFT_MAX_US) {
            self.latest_us
        } else {
            running_us
        }
    }
}

/// What the member's clock shows if its report was delayed for the whole round trip.
fn wall_max_us(member: &Member) -> Option<i64> {
    Some(member.wall_us()?.saturating_add(i64::try_from(member.round_trip.as_micros()).ok()?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: i64 = 1_000_000;

    /// Three voters, of which the first ones report these clocks.
    fn view(clocks_s: &[i64]) -> Members {
        let mut members = Members::with_room(&[1; 3]);
        members.members.truncate(clocks_s.len());
        for (member, clock_s) in members.members.iter_mut().zip(clocks_s) {
            member.report.as_mut().unwrap().wall_us = clock_s * SECOND;
        }
        members
    }

    #[test]
    fn only_a_majority_moves_the_time() {
        for (clocks_s, expected_s, is_agreed) in [
            (&[1, 0, 0][..], 1, true),
            (&[2, 0, 0], 0, true),
            (&[900, 0, 0], 0, true),
            (&[-900, 0, 0], 0, true),
            (&[900, 900], 900, true),
            (&[0, 900, 900], 900, true),
            (&[0, -900, -900], -900, true),
            (&[900, 0], 0, false),
            (&[-900, 0], 0, false),
            (&[900, 60], 60, false),
        ] {
            let time = MajorityTime::of(&view(clocks_s)).unwrap();
            let found = (time.choose(clocks_s[0] * SECOND, 0), time.is_agreed());
            assert_eq!(found, (expected_s * SECOND, is_agreed), "{clocks_s:?}");
        }
        assert_eq!(MajorityTime::of(&view(&[900])), None);
    }

    #[test]
    fn delayed_reports_do_not_set_the_time_back() {
        let mut members = view(&[0, -30, -30]);
        for member in &mut members.members[1..] {
            member.round_trip = Duration::from_secs(30);
        }
        assert_eq!(MajorityTime::of(&members).unwrap().choose(0, 0), 0);
    }
}
