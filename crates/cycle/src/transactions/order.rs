//! Keeps a transaction from overtaking another one of the same request.

use queen_api::{RequestMember, Rollback};
use queen_lookup::{Known, Lookup};
use queen_planner::consume::{AckFacts, BundleStep, GroupAcks};
use queen_record::ids::{Micros, Offset};
use queen_state::State;

use super::PendingTransaction;
use crate::Context;

/// Returns the lookups that it needs first. With none, the transaction may go on.
pub(super) fn judge(
    cx: &mut Context,
    (state, now): (&State, Micros),
    (ticket, pending, member): (u64, &PendingTransaction, &RequestMember),
    (acks, steps): (&[(GroupAcks, AckFacts)], &[BundleStep]),
) -> Result<Vec<Lookup>, Rollback> {
    let (mut earlier, mut lookups) = (Vec::new(), Vec::new());
    for (at, ((ack, facts), step)) in acks.iter().zip(steps).enumerate() {
        let (id, (_, _, group)) = (ack.call.partition, cx.engine.names(ack.group));
        let Some(others) = member.acks_of(id, &group) else { continue };
        match cx.engine.unsettled_before((state, now), (ack, facts, step), others) {
            Ok(found) => earlier.extend(found),
            Err(question) => {
                lookups.push(Lookup::Ack { ack: (ticket, at), of: Known::of(state, id), question });
            }
        }
    }
    if !lookups.is_empty() {
        return Ok(lookups);
    }
    for set in &pending.positions {
        let (tenant, queue) = (pending.tenant, &*set.queue);
        let current = || {
            let view = cx.overlay.queue(state, tenant, queue);
            let id = view
                .and_then(|view| cx.overlay.partition(state, tenant, queue, &view, &set.partition));
            id.map_or(Offset(0), |id| {
                let group = cx.engine.group(tenant, queue, &set.group);
                cx.engine.position(state, (id, group))
            })
        };
        earlier.extend(member.positions_before(set, current).map(|members| (members, true)));
    }
    member.check_turn(&earlier).map(|()| lookups)
}
