//! A call that only sets and cancels timers. `queen-cycle-jobs` has the timers themselves.

use queen_api::{CallError, RequestId};
use queen_cycle_core::{Reply, Round};
use queen_cycle_jobs::timers::{Timers, bytes_of};
use queen_model::Refusal;
use queen_ops::timer::{TimerChange, TimerResult};
use queen_record::ids::Tenant;

use crate::requests::{Arrival, Requests};
use crate::{flags, outcome};

/// A request that sets and cancels timers.
#[derive(Debug)]
pub struct TimerChanges {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// In order; no two name the same timer.
    pub changes: Vec<TimerChange>,
    /// The request's identity, if it may arrive twice.
    pub request: Option<RequestId>,
}

impl TimerChanges {
    /// The arguments are the fields of the same names.
    pub fn new(tenant: Tenant, changes: Vec<TimerChange>, request: Option<RequestId>) -> Self {
        Self { tenant, changes, request }
    }
}

pub(super) fn set(
    round: &mut Round<'_>,
    timers: &mut Timers,
    requests: &mut Requests,
    command: TimerChanges,
    reply: Reply<Vec<TimerResult>>,
) {
    let TimerChanges { tenant, changes: mut ops, request } = command;
    let (bytes, max) = (bytes_of(&ops), round.limits.planning.command_bytes_max);
    let fits = if bytes > max { Err(Refusal::TooLarge { bytes, max }.into()) } else { Ok(()) };
    let allowed = flags::check_timers(round, &ops)
        .and(fits)
        .and_then(|()| timers.check_changes(round, tenant, &ops))
        .and_then(|()| timers.resolve(round, tenant, &mut ops));
    let results = match (requests.arrives(request), allowed) {
        (Arrival::New, Err(refused)) => {
            requests.ended(request);
            Err(refused)
        }
        (Arrival::New, Ok(())) => {
            let results = timers.carry_out(round, tenant, ops);
            let changes = results.iter().any(|result| *result != TimerResult::Absent);
            match request {
                Some(request) if changes => {
                    round.draft.remember(request.id, outcome::of_timers(&results));
                }
                // What changed nothing may be asked again.
                _ => requests.ended(request),
            }
            Ok(results)
        }
        (Arrival::Done(done), _) => outcome::timers(&done).ok_or(CallError::Forgotten),
        (Arrival::Unsure(error), _) => Err(error),
    };
    round.respond(reply, results);
}
