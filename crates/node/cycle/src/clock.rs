//! Keeps the real duration of leases, locks and parked pops (T4 to T7 in `clock.rs`).
//!
//! The *offset* is entry time minus this node's monotonic time. It is constant while entry time runs at the real rate, so a
//! change between two plans is the amount to compensate.

mod doubt;

use queen_clock::Calendar;
use queen_cycle_core::{Plans, Round};
use queen_cycle_pops::Pops;
use queen_model::Effect;
use queen_model::{ClockReading, ExtensionEffect};
use queen_planner::consume::LeaseSet;
use queen_planner_ingest::draft::Route;
use queen_record::ids::Micros;
use queen_state::State;

use crate::Cycle;
use doubt::LeadChange;

/// A smaller increase of the offset is not a jump.
const JUMP_MIN_US: i64 = 10_000;
/// Lost time is compensated once it reaches this, because that rewrites the row of every older lease.
const LOSS_MIN_US: i64 = 500_000;
/// Entries whose offsets differ by less than this come from the same clock.
const JITTER_US: i64 = 1_000_000;
/// For this long, a new leader may have reports of clocks that are older than the stored doubt.
const OLD_REPORTS_US: i64 = 5_000_000;

/// Offsets of past plans and entries.
#[derive(Default)]
pub(super) struct Timeline {
    reading: Option<ClockReading>,
    /// `None` if the node does not report its trusted time.
    calendar: Option<Calendar>,
    /// The offset of the last plan.
    planned_us: Option<i64>,
    /// Whether that is from a plan of this leader.
    has_planned: bool,
    /// Monotonic time of the last change of role.
    role_since_us: Option<i64>,
    /// The offset of the last applied entry.
    applied_us: Option<i64>,
    /// Monotonic time and offset of the first of the recent entries whose offsets agree.
    agreeing_since: Option<(i64, i64)>,
    /// Entries arrive at the rate at which they were made, so their age is not a backlog.
    is_current: bool,
    /// Time lost since `marked`, when `marked_leases` were live.
    lost_us: i64,
    marked: Micros,
    marked_leases: LeaseSet,
}

impl Cycle {
    /// Call before each plan, with the reading that gives that plan its time.
    pub fn observe_clock(&mut self, reading: ClockReading) {
        self.planners.timeline.reading = Some(reading);
        let offset_us = reading.now.0 - reading.monotonic_us;
        self.planners.timeline.planned_us.get_or_insert(offset_us);
    }

    /// Call before each plan, so that schedules and dates follow the trusted time.
    pub fn observe_calendar(&mut self, calendar: Calendar) {
        self.planners.timeline.calendar = Some(calendar);
    }

    /// How far this node's time is ahead of the entries that it receives; 0 if unknown.
    pub fn ahead_of_log_us(&self) -> i64 {
        let timeline = &self.planners.timeline;
        timeline.change_since(timeline.applied_us.filter(|_| timeline.is_current)).max(0)
    }
}

impl Timeline {
    pub(super) fn calendar(&self) -> Option<Calendar> {
        self.calendar
    }

    pub(super) fn monotonic(&self) -> Option<Micros> {
        self.reading.map(|reading| Micros(reading.monotonic_us))
    }

    fn change_since(&self, offset_us: Option<i64>) -> i64 {
        let both = self.reading.zip(offset_us);
        both.map_or(0, |(reading, offset_us)| reading.now.0 - reading.monotonic_us - offset_us)
    }

    /// Whether a plan is needed only to compensate.
    pub(super) fn is_due(&self) -> bool {
        let change_us = self.change_since(self.planned_us);
        change_us >= JUMP_MIN_US || self.lost_us - change_us >= LOSS_MIN_US
    }

    pub(super) fn applied(&mut self, entry_time: Micros) {
        let Some(Micros(monotonic_us)) = self.monotonic() else { return };
        let offset_us = entry_time.0 - monotonic_us;
        self.applied_us = Some(offset_us);
        self.agreeing_since.take_if(|(_, first_us)| (offset_us - *first_us).abs() >= JITTER_US);
        let (since_us, _) = *self.agreeing_since.get_or_insert((monotonic_us, offset_us));
        self.is_current = monotonic_us - since_us >= 2 * JITTER_US;
    }

    /// Forgets this node's own plans, which may not have committed (T6).
    pub(super) fn after_role_change(self) -> Self {
        let Self { reading, calendar, applied_us, .. } = self;
        let role_since_us = reading.map(|reading| reading.monotonic_us);
        Self {
            reading,
            calendar,
            role_since_us,
            applied_us,
            planned_us: applied_us,
            ..Self::default()
        }
    }

    /// The change of the doubted clock that a plan at `now` must record, and its step.
    fn due_change(&self, plans: &Plans, state: &State, now: Micros) -> Option<(LeadChange, i64)> {
        let change = self.lead_change(plans, state)?;
        let gap_us = now.0 - plans.last_time(state).0 - 1;
        let measured_us = self.change_since(self.planned_us);
        // After a start, the whole time since the last entry may be a jump (T7).
        let is_measured = self.has_planned || self.applied_us.is_some();
        let step_us = if is_measured {
            change.step_us(measured_us.min(gap_us))
        } else {
            change.step_after_start_us(gap_us)
        };
        let led_us = self.monotonic().zip(self.role_since_us).map(|(now, since)| now.0 - since);
        if led_us.is_some_and(|it| it < OLD_REPORTS_US) {
            // Only a step lowers the lead.
            let stored_us = state.doubted_lead_us();
            let lead_us = change.lead_us.max(stored_us - step_us);
            return Some((LeadChange::between(stored_us, lead_us)?, step_us));
        }
        Some((change, step_us))
    }

    /// Whether a plan is needed for [`Timeline::record_doubt`].
    pub(super) fn must_record_doubt(&self, plans: &Plans, state: &State) -> bool {
        self.calendar.is_some_and(|calendar| self.due_change(plans, state, calendar.now).is_some())
    }

    /// Records a change of the doubted clock, and returns whether there was one. The draft must
    /// then get nothing more, because ages are wrong until its entry is applied.
    pub(super) fn record_doubt(&mut self, round: &mut Round<'_>, pops: &mut Pops) -> bool {
        let now = round.now;
        let Some((change, step_us)) = self.due_change(round.plans, round.state, now) else {
            return false;
        };
        let measured_us = self.change_since(self.planned_us);
        if step_us > 0 {
            tracing::warn!(seconds = step_us / 1_000_000, "a doubted clock is adopted");
            // Leases and locks move by the step, also if this node did not see it happen.
            self.planned_us = self.planned_us.map(|it| it - (step_us - measured_us).max(0));
        }
        round.plans.raise_version(round.state, &mut round.draft, Route::Anywhere);
        self.compensate_clock(round, pops);
        round.engine.flush(round.plan, &mut round.draft);
        let effect = ExtensionEffect::ClockDoubt { now, step_us, lead_us: change.lead_us };
        round.draft.add(effect.into(), Route::System, 40);
        round.plans.bar_next();
        true
    }

    /// Moves the leases, the locks and the deadlines of pops by as much as the clock has jumped.
    pub(super) fn compensate_clock(&mut self, round: &mut Round<'_>, pops: &mut Pops) {
        let now = round.now;
        let Some(reading) = &mut self.reading else { return };
        reading.now = now;
        self.has_planned = true;
        let offset_us = now.0 - reading.monotonic_us;
        let change_us = offset_us - self.planned_us.replace(offset_us).unwrap_or(offset_us);
        if change_us >= JUMP_MIN_US {
            round.engine.clock_stepped(now, change_us);
            pops.move_pop_deadlines(now, change_us);
            round.kv.extend_locks(round.state, &mut round.draft, round.plan, change_us);
            if round.plans.confirms_leadership() && change_us >= JITTER_US {
                // Followers compare their clocks with the last entry.
                round.draft.add(Effect::Noop, Route::Anywhere, 16);
            }
            return;
        }
        let lost_us = (self.lost_us - change_us).max(0);
        self.lost_us = lost_us;
        if lost_us >= LOSS_MIN_US {
            round.engine.move_leases(&self.marked_leases, -lost_us);
            pops.move_pop_deadlines(self.marked, -lost_us);
            self.marked_leases = round.engine.live_leases(now);
            (self.marked, self.lost_us) = (now, 0);
        }
    }

    fn lead_change(&self, plans: &Plans, state: &State) -> Option<LeadChange> {
        let calendar = self.calendar.filter(|_| !plans.is_barred())?;
        LeadChange::between(
            state.doubted_lead_us(),
            calendar.doubted.0.saturating_sub(calendar.now.0),
        )
    }
}

#[cfg(test)]
mod tests {
    use queen_planner_ingest::filter::DuplicateFilter;

    use super::*;
    use crate::CycleLimits;

    /// What a follower reports after one entry a second, each of the given age by its own clock.
    fn ahead_s(ages_s: [i64; 4]) -> i64 {
        let mut cycle =
            Cycle::new(&State::new(), DuplicateFilter::default(), CycleLimits::default());
        for (second, age_s) in (0..).zip(ages_s) {
            let now = Micros(0).plus_seconds(1000 + second);
            cycle.observe_clock(ClockReading { now, monotonic_us: now.0, step_us: 0 });
            cycle.planners.timeline.applied(now.plus_seconds(-age_s));
        }
        cycle.ahead_of_log_us() / 1_000_000
    }

    #[test]
    fn a_follower_tells_a_fast_clock_from_a_backlog() {
        assert_eq!(ahead_s([60, 60, 60, 60]), 60);
        assert_eq!(ahead_s([90, 80, 70, 60]), 0);
    }
}
