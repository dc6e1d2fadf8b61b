//! Keeps a transaction from overtaking another one of the same request.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;

use queen_api::{RequestMember, Rollback};
use queen_cycle_core::Round;
use queen_lookup::{Known, Lookup};
use queen_planner::consume::{AckFacts, BundleStep, CursorMove, GroupAcks, Unsettled};
use queen_record::ids::{Offset, PartitionId};

use super::PendingTransaction;

/// One cursor that a transaction moves.
#[derive(Clone, Copy)]
struct Moved<'a> {
    /// `None` if the partition does not exist.
    id: Option<PartitionId>,
    /// Queue, partition and group.
    names: [&'a str; 3],
    step: CursorMove<'a>,
    /// The index of its facts, and the facts.
    facts: (usize, &'a AckFacts),
    /// The decision on its acks.
    decided: Option<&'a BundleStep>,
}

/// Returns the lookups that it needs first. With none, the transaction may go on.
pub(super) fn judge(
    round: &mut Round<'_>,
    ticket: u64,
    pending: &PendingTransaction,
    member: &RequestMember,
    acks: &[(GroupAcks, AckFacts)],
    steps: &[BundleStep],
) -> Result<Vec<Lookup>, Rollback> {
    let (mut earlier, mut lookups) = (Vec::new(), Vec::new());
    if !member.shares_cursors() {
        return Ok(lookups);
    }
    let (none, no_facts) = (BTreeMap::new(), AckFacts::default());
    for moved in cursors(round, pending, acks, steps, &no_facts) {
        let (Moved { step, facts: (at, facts), .. }, [queue, _, group]) = (moved, moved.names);
        let (messages, positions) = member.others(moved.id, moved.names);
        let found = match moved.id {
            _ if messages.is_none() && positions.is_none() => continue,
            None => Unsettled::before_first(step, None),
            Some(id) => {
                let own =
                    ((id, round.engine.group(pending.prepared.tenant, queue, group)), step, facts);
                match round.engine.unsettled_before(
                    (round.state, round.now),
                    own,
                    messages.unwrap_or(&none),
                ) {
                    Ok(found) => found,
                    Err(question) => {
                        let of = Known::of(round.state, id);
                        lookups.push(Lookup::Ack { ack: (ticket, at), of, question });
                        continue;
                    }
                }
            }
        };
        let passes = |offset: Offset| moved.decided.is_none_or(|it| it.passes(offset));
        let Unsettled { offsets, messages, .. } = found;
        if let Some(positions) = positions.filter(|_| !offsets.is_empty()) {
            let lower = positions.range((Excluded(offsets.start), Excluded(offsets.end)));
            earlier.extend(lower.map(|(_, members)| (members, passes(offsets.start))));
        }
        earlier.extend(messages.into_iter().map(|(members, at)| (members, at.is_some_and(passes))));
    }
    if lookups.is_empty() {
        member.check_turn(&earlier)?;
    }
    Ok(lookups)
}

/// The facts of its positions are numbered after those of its acks.
fn cursors<'a, 'r: 'a>(
    round: &Round<'r>,
    pending: &'a PendingTransaction,
    acks: &'a [(GroupAcks, AckFacts)],
    steps: &'a [BundleStep],
    no_facts: &'a AckFacts,
) -> Vec<Moved<'a>> {
    let state = round.state;
    let calls = acks.iter().zip(steps).zip(&pending.groups).enumerate();
    let by_acks = calls.filter_map(|(at, (((ack, facts), step), (group, _)))| {
        let row = state.partition(ack.call.partition)?;
        let queue = &*state.queue_by_number(row.queue)?.name;
        Some(Moved {
            id: Some(ack.call.partition),
            names: [queue, state.partition_name(row), group.name.as_deref()?],
            step: CursorMove::Acks(&ack.call),
            facts: (at, facts),
            decided: Some(step),
        })
    });
    let by_positions = (acks.len()..).zip(&pending.prepared.positions).filter_map(|(at, set)| {
        let (tenant, queue) = (pending.prepared.tenant, &*set.queue);
        let view = round.overlay.queue(state, tenant, queue);
        Some(Moved {
            id: view
                .and_then(|it| round.overlay.partition(state, tenant, queue, &it, &set.partition)),
            names: [queue, &set.partition, &set.group],
            step: CursorMove::Position(set.offset?),
            facts: (at, pending.position_facts.get(&at).unwrap_or(no_facts)),
            decided: None,
        })
    });
    by_acks.chain(by_positions).collect()
}
