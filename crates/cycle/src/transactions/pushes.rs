//! Judges the pushes of a transaction: their size, their duplicates and the caps.

mod links;

use queen_api::{Rollback, RollbackReason};
use queen_lookup::{Known, Lookup};
use queen_model::Refusal;
use queen_planner::caps::Earlier;
use queen_planner::draft::Draft;
use queen_planner::overlay::Original;
use queen_planner::push::{PushJudged, PushPart};
use queen_record::hash::queue_id;
use queen_state::State;

use super::{Duplicates, PendingTransaction};
use crate::transaction_outcome::{TransactionOutcome, of_refusal};
use crate::{Context, streams, timers};

pub(super) fn judge(
    cx: &mut Context,
    state: &State,
    draft: &Draft<'_>,
    ticket: u64,
    pending: &PendingTransaction,
    (lookups, duplicates): (&mut Vec<Lookup>, &mut Duplicates),
) -> Result<(), TransactionOutcome> {
    let refused = |refusal: Refusal| TransactionOutcome::RolledBack(of_refusal(&refusal));
    let pushed: usize = pending.parts.iter().map(|(part, _)| part.bytes()).sum();
    let kept = streams::bytes_of(pending.cycle.as_ref());
    let bytes = pushed + kept + timers::bytes_of(&pending.timers);
    let max = cx.limits.planning.command_bytes_max;
    if bytes > max {
        return Err(refused(Refusal::TooLarge { bytes, max }));
    }
    // A replay only moves messages, so no cap refuses it.
    if !pending.copies.is_empty() {
        return Ok(());
    }
    let (mut context, mut earlier, mut capped) =
        (cx.push_context(state), Earlier::default(), Ok(()));
    for (at, (part, facts)) in pending.parts.iter().enumerate() {
        let is_link = |item| {
            u32::try_from(at).is_ok_and(|at| pending.links.binary_search(&(at, item)).is_ok())
        };
        let judged = if pending.links.is_empty() {
            context.judge(draft.now(), part, facts)
        } else {
            links::judge(&context, draft.now(), (part, facts), is_link)
        };
        let stored = match judged {
            PushJudged::Decided(stored) => stored,
            PushJudged::Refused(refusal) => return Err(refused(refusal)),
            PushJudged::NeedLog(partition, questions) => {
                let route = queue_id(part.tenant, &part.queue);
                let (push, of) = ((ticket, at), Known::of_hashes(state, partition));
                lookups.push(Lookup::Originals { push, of, route, questions });
                continue;
            }
        };
        capped = capped.and_then(|()| context.check_caps(part, &stored, &mut earlier));
        if pending.adds_to().is_some() {
            duplicates.push(stored);
            continue;
        }
        let mut repeated = (0..).zip(&stored).filter(|(item, it)| it.is_some() && !is_link(*item));
        if let Some((_, Some(original))) = repeated.next() {
            return Err(duplicate(part, *original));
        }
        duplicates.extend((!pending.links.is_empty()).then_some(stored));
    }
    // A duplicate is reported first, because it shows that the transaction has committed before.
    if lookups.is_empty() { capped.map_err(refused) } else { Ok(()) }
}

fn duplicate(part: &PushPart, original: Original) -> TransactionOutcome {
    let error = format!(
        "transaction rolled back: a pushed transactionId is already in queue {:?}, partition {:?}, at offset {}",
        part.queue, part.partition, original.offset
    );
    TransactionOutcome::Duplicate(Rollback { reason: RollbackReason::Duplicate, error }, original)
}
