//! Keeps pops from creating a group on a queue with `declaredGroupsOnly`.

use queen_api::{PopRequest, PopTarget};
use queen_model::Refusal;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::limits::check_names;
use queen_state::State;
use smallvec::SmallVec;

use super::{Pops, refuse};
use crate::{Context, Ready, groups};

/// Refuses a pop that would create its group on such a queue.
pub(super) fn check(
    cx: &mut Context,
    state: &State,
    request: &PopRequest,
    queue: &str,
) -> Result<(), Refusal> {
    if !cx.overlay.options(state, request.tenant, queue).is_some_and(|it| it.declared_groups_only) {
        return Ok(());
    }
    check_names(queue, &request.group)?;
    if groups::exists(cx, state, request.tenant, queue, &request.group) {
        return Ok(());
    }
    Err(Refusal::group_not_declared(queue, &request.group))
}

/// Removes the queues that refuse the pop, and fails if none is left. A pop by labels therefore
/// continues on its other queues when one of them gets the option.
pub(super) fn retain(
    cx: &mut Context,
    state: &State,
    request: &PopRequest,
    queues: &mut SmallVec<[String; 1]>,
) -> Result<(), Refusal> {
    let mut refusal = None;
    queues.retain(|it| check(cx, state, request, it).map_err(|why| refusal = Some(why)).is_ok());
    refusal.filter(|_| queues.is_empty()).map_or(Ok(()), Err)
}

impl Pops {
    /// Refuses a pop whose group was deleted, or whose queue got the option, while it waited.
    /// Returns whether it did.
    pub(super) fn refuse_if_undeclared(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &Draft<'_>,
        token: u64,
    ) -> bool {
        let has_waited = |pop: &&super::PendingPop| pop.parked || pop.since < draft.now();
        let Some(pop) = self.pending.get(&token).filter(has_waited) else { return false };
        let (PopTarget::Queue(queue) | PopTarget::Partition { queue, .. }) = &pop.request.target
        else {
            return false;
        };
        let Err(refusal) = check(cx, state, &pop.request, queue) else { return false };
        if let Some(pop) = self.forget_pop(cx, token) {
            cx.plans.after_planned(draft, Ready::Done(refuse(pop.reply, refusal.into())));
        }
        true
    }
}
