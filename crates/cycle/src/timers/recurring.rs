//! Recurring timers. The row of one always describes its next occurrence.
//!
//! - R1: the entry that pushes an occurrence moves the timer to the next one, so each is pushed once.
//! - R2: the next occurrence is the first after that entry's time. The ones that were missed in between are not pushed.
//! - R3: the transactionId of an occurrence ends with its time, so that deduplication keeps it.
//! - R4: setting a timer again with the same schedule keeps its next occurrence, also one that is overdue.
//! - R5: only the leader evaluates a schedule, so nodes with different time zone data have the same state.

use queen_api::CallError;
use queen_model::{Feature, Refusal, TimerSchedule};
use queen_planner::draft::Draft;
use queen_planner::timer::{self, TimerAction, TimerChange};
use queen_record::ids::{Micros, Tenant};
use queen_state::State;
use queen_time::{Schedule, ScheduleError, occurrence_id};

use crate::Context;

pub(super) fn parse(schedule: &TimerSchedule) -> Result<Schedule, ScheduleError> {
    Schedule::new(&schedule.cron, &schedule.timezone)
}

/// Gives each recurring timer the transactionId of the occurrence that [`resolve_timers`] chose (R3).
pub(super) fn name_occurrences(changes: &mut [TimerChange]) {
    for change in changes.iter_mut().filter(|change| change.options.schedule.is_some()) {
        if let (TimerAction::Set { transaction_id, .. }, Some(due)) =
            (&mut change.op.action, change.at)
        {
            *transaction_id = occurrence_id(transaction_id, due);
        }
    }
}

/// Refuses options that the cluster cannot store, and sets the due time of each recurring timer. It adds no effect, and can be
/// repeated if the request has to wait.
pub(crate) fn resolve_timers(
    cx: &Context,
    state: &State,
    now: Micros,
    tenant: Tenant,
    changes: &mut [TimerChange],
) -> Result<(), CallError> {
    let invalid = |error: ScheduleError| Refusal::BadRequest(error.to_string());
    for TimerChange { op, at, options, .. } in changes {
        let Some(field) = options.first_field() else { continue };
        cx.features.require(Feature::TimerOptions, field)?;
        let Some(schedule) = &options.schedule else { continue };
        let mut starts =
            schedule.cron.split([' ', '\t', ',']).filter_map(|item| item.split_once('/'));
        if starts.any(|(start, _)| !start.contains(['*', '-', '?'])) {
            cx.features.require(Feature::OpenSteps, "a cron step after a single number")?;
        }
        let schedule = parse(schedule).map_err(invalid)?;
        let is_same = |old: &TimerSchedule| parse(old).is_ok_and(|old| old.is_same(&schedule));
        *at = Some(match cx.timers.overlay.pending(state, tenant, &op.queue, &op.key) {
            Some(pending) if pending.schedule.as_ref().is_some_and(is_same) => pending.due,
            _ => schedule.next_after(now).map_err(invalid)?,
        });
    }
    Ok(())
}

/// Moves a timer whose occurrence this draft pushes to the next one (R1, R2).
pub(super) fn advance_timer(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    place: (Tenant, &str, &str),
    schedule: &Schedule,
) {
    let ((tenant, queue, key), plan, now) = (place, cx.plans.current(), draft.now());
    let Some(mut timer) = cx.timers.overlay.pending(state, tenant, queue, key) else { return };
    let mut next = schedule.next_after(timer.due);
    let has_missed = next.as_ref().is_ok_and(|next| *next <= now);
    if has_missed {
        next = schedule.next_after(now);
    }
    cx.tallies.occurrence_fired(has_missed);
    match next {
        Ok(due) => {
            let prefix = timer.transaction_id.rsplit_once('@').map_or(key, |(prefix, _)| prefix);
            (timer.transaction_id, timer.due) = (occurrence_id(prefix, due), due);
            timer::advance(&mut cx.timers.overlay, draft, plan, place, timer);
        }
        Err(error) => {
            tracing::warn!(queue, key, "removing a timer that has no next occurrence: {error}");
            timer::remove(&mut cx.timers.overlay, draft, plan, place);
        }
    }
}

#[cfg(test)]
mod tests {
    use queen_model::Features;
    use queen_planner::filter::DuplicateFilter;
    use queen_planner::timer::TimerOp;

    use super::*;
    use crate::{Cycle, CycleLimits};

    #[test]
    fn a_schedule_that_an_earlier_release_cannot_parse_needs_the_cluster_version() {
        let state = State::new();
        let mut cx = Cycle::new(&state, DuplicateFilter::default(), CycleLimits::default()).cx;
        for (cron, version, is_accepted) in
            [("*/15 1-5/2 * * *", 8, true), ("0/15 * * * *", 8, false), ("0/15 * * * *", 9, true)]
        {
            cx.features = Features::of(version);
            let mut change = TimerChange::from(TimerOp {
                queue: "q".into(),
                key: "k".into(),
                action: TimerAction::Cancel,
            });
            change.options.schedule = Some(TimerSchedule::new(cron.into(), "UTC".into()));
            let resolved = resolve_timers(&cx, &state, Micros(1), Tenant::DEFAULT, &mut [change]);
            assert_eq!(resolved.is_ok(), is_accepted, "{cron} at {version}");
        }
    }
}
