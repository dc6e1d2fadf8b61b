//! Corrects the due times of recurring timers when entry time has moved against trusted time (R6).
//!
//! That happens at a step back, and when downtime uses up a lead of entry time. No entry records
//! either, so each new leader also walks the timers once. It writes only the rows that are wrong.

use queen_clock::Calendar;
use queen_cycle_core::Round;
use queen_planner_ingest::timer::{self, Pending};
use queen_record::ids::Micros;
use queen_state::TimerPlace;

use super::InFlight;
use super::recurring::{PRECISION_US, calendar, displaced, occurrence, parse};

/// Timers that one plan visits.
const VISITS_MAX: usize = 256;
/// The previous leader's clock may have differed by this much.
const SKEW_MAX_S: i64 = 5;

/// The progress of the walk.
#[derive(Default)]
pub(super) struct Alignment {
    /// The calendar when the last walk began.
    calendar: Option<Calendar>,
    walk: Option<Walk>,
}

struct Walk {
    /// The last plan that used the previous calendar. Its timers are visible once it is applied.
    after_plan: u64,
    last: Option<TimerPlace>,
}

impl Alignment {
    fn is_outdated(&self, calendar: Option<Calendar>) -> bool {
        let Some(current) = calendar else { return false };
        let Some(last) = self.calendar else { return true };
        match (last.catches_up_at(), current.catches_up_at()) {
            // That moment moves eight times as far as a due time.
            (Some(last), Some(current)) => (current.0 - last.0).abs() > 4 * PRECISION_US,
            (last, current) => last != current,
        }
    }

    /// Whether a walk must begin or can continue.
    pub(super) fn is_due(&self, calendar: Option<Calendar>, applied: u64) -> bool {
        self.is_outdated(calendar)
            || self.walk.as_ref().is_some_and(|walk| walk.after_plan <= applied)
    }

    /// Visits the next timers, in the order in which they are due.
    pub(super) fn step(&mut self, round: &mut Round<'_>, in_flight: &mut InFlight) {
        let state = round.state;
        if self.is_outdated(round.calendar) {
            let walk = Some(Walk { after_plan: round.plans.proposed(), last: None });
            *self = Self { calendar: round.calendar, walk };
        }
        let is_ready = |walk: &mut Walk| walk.after_plan <= round.plans.applied();
        let Some(walk) = self.walk.take_if(is_ready) else { return };
        let calendar = calendar(round);
        let timers = state.stored_timers_due_after(Micros(i64::MAX), walk.last);
        for (visit, (tenant, queue, stored)) in (1..=VISITS_MAX).zip(timers) {
            let key = stored.view.key;
            if stored.options.schedule.is_some()
                && !in_flight.firing.contains_key(&stored.view.id)
                && let Some(mut timer) = in_flight.overlay.pending(state, tenant, queue, key)
                && let Some(due) = corrected_due(&timer, calendar)
            {
                timer.due = due;
                let place = (tenant, queue, key);
                timer::advance(&mut in_flight.overlay, &mut round.draft, round.plan, place, timer);
            }
            if visit == VISITS_MAX {
                let last = state.timer_place(tenant, queue, key);
                self.walk = Some(Walk { after_plan: walk.after_plan, last });
            }
        }
    }
}

/// `None` if the timer's due time is right.
fn corrected_due(timer: &Pending, calendar: Calendar) -> Option<Micros> {
    let occurrence = occurrence(timer);
    if timer.due == occurrence && calendar.catches_up_at().is_none() {
        return None;
    }
    // A schedule that this release cannot parse is logged when it is due.
    let schedule = parse(timer.schedule.as_ref()?).ok()?;
    // A displaced timer does not record its scheduled time. The margins keep it from firing again
    // for the last one, and from losing the next one.
    let sooner = displaced(&schedule, occurrence, calendar.trusted.plus_seconds(SKEW_MAX_S));
    if sooner.is_some() && timer.due <= calendar.now.plus_seconds(2 * SKEW_MAX_S) {
        return None;
    }
    let due = calendar.entry_time_at(sooner.unwrap_or(occurrence));
    let error_us = due.max(calendar.now).0 - timer.due.max(calendar.now).0;
    (error_us.abs() > PRECISION_US).then_some(due)
}
