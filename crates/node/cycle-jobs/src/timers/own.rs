//! The timers that hold failure jobs and finishing jobs.
//!
//! A timer is never refused and fires once, so such a job cannot be lost. Its key starts with
//! [`OWN_TIMER_PREFIX`], so only an erasure or the deletion of its queue removes it.
//!
//! A finishing job waits for room as other timers do. A failure job does not, because a timer keeps
//! its payload in memory, and nothing limits the number of jobs that fail. Its disk space was
//! counted with that of its dead letter.

use std::ops::Bound;

use queen_cycle_core::Round;
use queen_model::{BatchResult, OWN_TIMER_PREFIX, Refusal, TimerOptions};
use queen_ops::timer::{TimerAction, TimerChange, TimerOp, TimerResult};
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::push::{PushPart, PushVerdict};
use queen_planner_ingest::timer;
use queen_record::ids::{Micros, Tenant, Uuid};
use queen_state::StoredTimer;

use super::{Fired, Timers};

/// Whether it is the finishing job of a batch that has not finished.
pub(super) fn awaits_batch(timer: &StoredTimer<'_>) -> bool {
    timer.view.key.starts_with(OWN_TIMER_PREFIX) && timer.options.headers.job().awaits_batch()
}

/// The group whose dead letter has led to this timer. `None` unless it is a failure job.
pub(super) fn addressee<'t>(timer: &'t StoredTimer<'_>) -> Option<&'t str> {
    let job = timer.options.headers.job();
    let is_failure_job = timer.view.key.starts_with(OWN_TIMER_PREFIX) && job.is_failure_job();
    if is_failure_job { job.group() } else { None }
}

/// If a part has failure jobs, asks the caps about its other messages. It then returns the exemption
/// with which the whole part is pushed.
pub fn exempt_failure_jobs(
    round: &mut Round<'_>,
    part: &PushPart,
    fired: &[Fired],
) -> Result<Option<Earlier>, Refusal> {
    if fired.iter().all(|timer| timer.only_for.is_none()) {
        return Ok(None);
    }
    let (mut messages, mut bytes, mut start) = (0, 0, 0);
    for (timer, item) in fired.iter().zip(&part.items) {
        let len = item.end - std::mem::replace(&mut start, item.end);
        if timer.only_for.is_none() {
            (messages, bytes) = (messages + 1, bytes + u64::from(len));
        }
    }
    if messages > 0 {
        let place = (part.tenant, &*part.queue, &*part.partition);
        round.push_context().check_room(place, (messages, bytes))?;
    }
    Ok(Some(Earlier::for_failure_jobs()))
}

/// Keeps the failure jobs among the appended messages of a part from the other groups.
pub(super) fn address(
    round: &mut Round<'_>,
    part: &PushPart,
    fired: &[Fired],
    verdicts: &[PushVerdict],
) {
    for (timer, verdict) in fired.iter().zip(verdicts) {
        if let (Some(group), PushVerdict::Queued { offset, .. }) = (&timer.only_for, verdict)
            && let (Some(view), Some(id)) = round.push_context().known_place(part)
        {
            round.engine.address(&mut round.draft, round.plan, view.route, (id, *offset), group);
        }
    }
}

impl Timers {
    /// Sets a timer under a new key. Returns that key, and the ID of its message.
    pub(crate) fn set_own(
        &mut self,
        round: &mut Round<'_>,
        (tenant, queue): (Tenant, &str),
        (action, options): (TimerAction, TimerOptions),
        due: Micros,
    ) -> (String, Uuid) {
        let key = format!("{OWN_TIMER_PREFIX}{}", round.draft.mint());
        let op = TimerOp { queue: queue.to_owned(), key: key.clone(), action };
        let change = TimerChange { at: Some(due), options, ..op.into() };
        let set = timer::apply(
            round.state,
            &mut self.in_flight.overlay,
            &mut round.draft,
            (round.plan, tenant),
            vec![change],
        );
        let Some(&TimerResult::Set { id, .. }) = set.first() else {
            unreachable!("setting a timer is never refused")
        };
        (key, id)
    }

    /// Lets the applied timer of a batch fire. Returns false if it is gone.
    pub(crate) fn release(
        &mut self,
        round: &mut Round<'_>,
        place @ (tenant, queue, key): (Tenant, &str, &str),
        result: BatchResult,
    ) -> bool {
        let stored = round.state.stored_timer(tenant, queue, key);
        let Some((pending, stored)) = self.pending(round.state, tenant, queue, key).zip(stored)
        else {
            return false;
        };
        // Only headers that fill their block leave no room.
        let Ok(headers) = stored.options.headers.job().with_result(result) else { return false };
        let options = TimerOptions { headers, ..stored.options.clone() };
        timer::release(
            &mut self.in_flight.overlay,
            &mut round.draft,
            round.plan,
            place,
            pending,
            options,
        );
        true
    }

    /// Removes a timer, unless it is gone.
    pub(crate) fn remove_own(
        &mut self,
        round: &mut Round<'_>,
        place @ (tenant, queue, key): (Tenant, &str, &str),
    ) {
        if self.in_flight.overlay.pending(round.state, tenant, queue, key).is_some() {
            timer::remove(&mut self.in_flight.overlay, &mut round.draft, round.plan, place);
        }
    }

    /// Removes the applied timers of a queue that have such keys.
    pub fn remove_own_in(&mut self, round: &mut Round<'_>, tenant: Tenant, queue: &str) {
        let keys = round.state.timers_from(tenant, queue, Bound::Unbounded).map(|timer| timer.key);
        for key in keys.take_while(|key| key.starts_with(OWN_TIMER_PREFIX)) {
            self.remove_own(round, (tenant, queue, key));
        }
    }
}
