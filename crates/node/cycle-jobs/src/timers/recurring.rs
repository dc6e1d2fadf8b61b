//! Recurring timers. The row of one always describes its next occurrence.
//!
//! - R1: the entry that pushes an occurrence moves the timer to the next one, so each is pushed once.
//! - R2: the next occurrence is the first after both this one and the trusted time. The ones that
//!   were missed in between are not pushed.
//! - R3: the transactionId of an occurrence ends with its time, so that deduplication keeps it.
//! - R4: setting a timer again with the same schedule keeps its next occurrence, also one that is overdue.
//! - R5: only the leader evaluates a schedule, so nodes with different time zone data have the same state.
//! - R6: an occurrence is a trusted time, and the row is due at the corresponding entry time.
//! - R7: a timer that a wrong clock has carried far ahead is *displaced*. Waiting would silence it,
//!   and going back would repeat occurrences. It pushes its next one at the next scheduled time.

use queen_api::CallError;
use queen_clock::Calendar;
use queen_cycle_core::Round;
use queen_model::{Refusal, TimerSchedule};
use queen_ops::timer::{TimerAction, TimerChange};
use queen_planner_ingest::timer::{self, Pending, TimerOverlay};
use queen_record::ids::{Micros, Tenant};
use queen_time::{Schedule, ScheduleError, occurrence_id, occurrence_time};

/// A timer waits for a clock that was set back by up to this, plus one period (R7).
const WAIT_MAX_S: i64 = 3 * 3600;
/// A due time may be this far from the entry time of its occurrence.
pub(super) const PRECISION_US: i64 = 250_000;

pub(super) fn parse(schedule: &TimerSchedule) -> Result<Schedule, ScheduleError> {
    Schedule::new(&schedule.cron, &schedule.timezone)
}

/// The calendar of the plan that has this time.
pub(super) fn calendar(round: &Round<'_>) -> Calendar {
    round
        .calendar
        .filter(|it| it.catches_up_at().is_some())
        .unwrap_or(Calendar::new(round.now, round.now))
}

/// The next occurrence of a recurring timer (R3).
pub(super) fn occurrence(timer: &Pending) -> Micros {
    occurrence_time(&timer.transaction_id).unwrap_or(timer.due)
}

/// When a displaced timer fires: at the first scheduled time after `after`. `None` for any other.
pub(super) fn displaced(schedule: &Schedule, occurrence: Micros, after: Micros) -> Option<Micros> {
    let limit = Some(after.plus_seconds(WAIT_MAX_S)).filter(|limit| *limit < occurrence)?;
    // An error means that the schedule has no later time.
    let earlier = |after| schedule.next_after(after).ok().filter(|next| *next < occurrence);
    earlier(earlier(limit)?)?;
    earlier(after)
}

/// Converts the date of a change to entry time. For a recurring timer, it also sets the
/// transactionId of the occurrence that [`resolve`] chose, and returns that occurrence.
pub(super) fn set_due(
    round: &Round<'_>,
    overlay: &TimerOverlay,
    tenant: Tenant,
    change: &mut TimerChange,
) -> Option<Micros> {
    let TimerChange { op, at, options, .. } = change;
    let date = (*at)?;
    *at = Some(calendar(round).entry_time_at(date));
    options.schedule.as_ref()?;
    if let TimerAction::Set { transaction_id, .. } = &mut op.action {
        *transaction_id = occurrence_id(transaction_id, date);
    }
    let pending = overlay.pending(round.state, tenant, &op.queue, &op.key);
    if let Some(same) = pending.filter(|it| it.schedule.is_some() && occurrence(it) == date) {
        *at = Some(same.due);
    }
    Some(date)
}

/// Parses the schedules, and chooses the occurrence of each recurring timer (R4).
pub(super) fn resolve(
    round: &Round<'_>,
    overlay: &TimerOverlay,
    tenant: Tenant,
    changes: &mut [TimerChange],
) -> Result<(), CallError> {
    let invalid = |error: ScheduleError| Refusal::BadRequest(error.to_string());
    for TimerChange { op, at, options, .. } in changes {
        let Some(schedule) = &options.schedule else { continue };
        let schedule = parse(schedule).map_err(invalid)?;
        let is_same = |old: &TimerSchedule| parse(old).is_ok_and(|old| old.is_same(&schedule));
        *at = Some(match overlay.pending(round.state, tenant, &op.queue, &op.key) {
            Some(pending) if pending.schedule.as_ref().is_some_and(is_same) => occurrence(&pending),
            _ => schedule.next_after(calendar(round).trusted).map_err(invalid)?,
        });
    }
    Ok(())
}

/// Refuses a schedule that [`resolve`] would refuse, and one with ambiguous days unless it is the
/// schedule of `replaced`.
pub(crate) fn check_schedule(
    round: &Round<'_>,
    schedule: &TimerSchedule,
    replaced: Option<Pending>,
) -> Result<(), Refusal> {
    let invalid = |error: ScheduleError| Refusal::BadRequest(error.to_string());
    let schedule = parse(schedule).map_err(invalid)?;
    schedule.next_after(calendar(round).trusted).map_err(invalid)?;
    // A stored schedule that this release cannot parse differs from the new one.
    let stored = replaced.and_then(|timer| parse(&timer.schedule?).ok());
    schedule.check_days(stored.as_ref()).map_err(invalid)
}

/// Moves a timer whose occurrence this draft pushes to the next one (R1, R2).
pub(super) fn advance(
    round: &mut Round<'_>,
    overlay: &mut TimerOverlay,
    tenant: Tenant,
    queue: &str,
    key: &str,
    schedule: &Schedule,
) {
    let place = (tenant, queue, key);
    let plan = round.plan;
    let calendar = calendar(round);
    let now = calendar.trusted;
    let Some(mut timer) = overlay.pending(round.state, tenant, queue, key) else { return };
    let mut next = schedule.next_after(occurrence(&timer));
    let has_missed = next.as_ref().is_ok_and(|next| *next <= now);
    if has_missed {
        next = schedule.next_after(now);
    }
    round.tallies.occurrence_fired(has_missed);
    match next {
        Ok(next) => {
            let prefix = timer.transaction_id.rsplit_once('@').map_or(key, |(prefix, _)| prefix);
            timer.transaction_id = occurrence_id(prefix, next);
            // The scheduled time for which it fires now may still be slightly ahead.
            let sooner = displaced(schedule, next, Micros(now.0 + 2 * PRECISION_US));
            timer.due = calendar.entry_time_at(sooner.unwrap_or(next));
            timer::advance(overlay, &mut round.draft, plan, place, timer);
        }
        Err(error) => {
            tracing::warn!(queue, key, "removing a timer that has no next occurrence: {error}");
            timer::remove(overlay, &mut round.draft, plan, place);
        }
    }
}
