//! Corrects the due times of recurring timers when entry time has moved against trusted time (R6).
//!
//! That happens at a step back, and when downtime uses up a lead of entry time. No entry records
//! either, so each new leader also walks the timers once. It writes only the rows that are wrong.

use queen_clock::Calendar;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::timer::{self, Pending};
use queen_record::ids::Micros;
use queen_state::{State, TimerPlace};

use super::recurring::{PRECISION_US, calendar, displaced, occurrence, parse};
use crate::Context;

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

fn is_outdated(cx: &Context) -> bool {
    let Some(current) = cx.calendar else { return false };
    let Some(last) = cx.timers.alignment.calendar else { return true };
    match (last.catches_up_at(), current.catches_up_at()) {
        // That moment moves eight times as far as a due time.
        (Some(last), Some(current)) => (current.0 - last.0).abs() > 4 * PRECISION_US,
        (last, current) => last != current,
    }
}

/// Whether a plan is needed for [`realign`].
pub(crate) fn must_realign(cx: &Context) -> bool {
    let walk = cx.timers.alignment.walk.as_ref();
    cx.timers.first_due.is_some()
        && (is_outdated(cx) || walk.is_some_and(|walk| walk.after_plan <= cx.plans.applied()))
}

/// Visits the next timers, in the order in which they are due.
pub(crate) fn realign(cx: &mut Context, state: &State, draft: &mut Draft<'_>) {
    if is_outdated(cx) {
        let walk = Some(Walk { after_plan: cx.plans.proposed(), last: None });
        cx.timers.alignment = Alignment { calendar: cx.calendar, walk };
    }
    let is_ready = |walk: &mut Walk| walk.after_plan <= cx.plans.applied();
    let Some(walk) = cx.timers.alignment.walk.take_if(is_ready) else { return };
    let calendar = calendar(cx, draft.now());
    let timers = state.stored_timers_due_after(Micros(i64::MAX), walk.last);
    for (visit, (tenant, queue, stored)) in (1..=VISITS_MAX).zip(timers) {
        let key = stored.view.key;
        if stored.options.schedule.is_some()
            && !cx.timers.firing.contains_key(&stored.view.id)
            && let Some(mut timer) = cx.timers.overlay.pending(state, tenant, queue, key)
            && let Some(due) = corrected_due(&timer, calendar)
        {
            timer.due = due;
            let place = (tenant, queue, key);
            timer::advance(&mut cx.timers.overlay, draft, cx.plans.current(), place, timer);
        }
        if visit == VISITS_MAX {
            let last = state.timer_place(tenant, queue, key);
            cx.timers.alignment.walk = Some(Walk { after_plan: walk.after_plan, last });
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
