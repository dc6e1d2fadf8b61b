//! Keeps pops from creating a group on a queue with `declaredGroupsOnly`.

use queen_api::{PopRequest, PopTarget};
use queen_cycle_core::Round;
use queen_model::Refusal;
use queen_planner_ingest::limits::check_names;
use smallvec::SmallVec;

use super::Pops;
use crate::groups;

/// Refuses a pop that would create its group on such a queue.
pub(super) fn check(
    round: &mut Round<'_>,
    request: &PopRequest,
    queue: &str,
) -> Result<(), Refusal> {
    if !round
        .overlay
        .options(round.state, request.tenant, queue)
        .is_some_and(|it| it.declared_groups_only)
    {
        return Ok(());
    }
    check_names(queue, &request.group)?;
    if groups::exists(round, request.tenant, queue, &request.group) {
        return Ok(());
    }
    Err(Refusal::group_not_declared(queue, &request.group))
}

/// Removes the queues that refuse the pop, and fails if none is left. A pop by labels therefore
/// continues on its other queues when one of them gets the option.
pub(super) fn retain(
    round: &mut Round<'_>,
    request: &PopRequest,
    queues: &mut SmallVec<[String; 1]>,
) -> Result<(), Refusal> {
    let mut refusal = None;
    queues.retain(|it| check(round, request, it).map_err(|why| refusal = Some(why)).is_ok());
    refusal.filter(|_| queues.is_empty()).map_or(Ok(()), Err)
}

impl Pops {
    /// Refuses a pop whose group was deleted, or whose queue got the option, while it waited.
    /// Returns whether it did.
    pub(super) fn refuse_if_undeclared(&mut self, round: &mut Round<'_>, token: u64) -> bool {
        let has_waited = |pop: &&super::PendingPop| pop.parked || pop.since < round.now;
        let Some(pop) = self.pending.get(&token).filter(has_waited) else { return false };
        let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &pop.request.target
        else {
            return false;
        };
        let Err(refusal) = check(round, &pop.request, queue) else { return false };
        if let Some(pop) = self.forget_pop(round, token) {
            round.respond_unconfirmed(pop.reply, Err(refusal.into()));
        }
        true
    }
}
