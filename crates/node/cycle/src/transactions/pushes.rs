//! Judges the pushes of a transaction: their size, their duplicates and the caps.

mod links;

use std::collections::BTreeSet;

use queen_api::Rollback;
use queen_lookup::{Known, Lookup};
use queen_model::{Refusal, RefusalKind};
use queen_planner::consume::Passes;
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{PushContext, PushJudged, PushPart};
use queen_record::hash::queue_id;
use queen_state::State;

use super::{Duplicates, PendingTransaction};
use crate::transaction_outcome::{TransactionOutcome, of_refusal};
use crate::{Context, streams, timers};

/// Why a transaction is rolled back.
pub(super) struct Rejection {
    pub(super) outcome: TransactionOutcome,
    /// The first part that a cap or quota has no room for.
    full_part: Option<usize>,
}

impl From<TransactionOutcome> for Rejection {
    fn from(outcome: TransactionOutcome) -> Self {
        Self { outcome, full_part: None }
    }
}

impl Rejection {
    /// The cause, if it is a cap or quota.
    fn cap(&self) -> Option<RefusalKind> {
        let TransactionOutcome::RolledBack(rollback) = &self.outcome else {
            return None;
        };
        Some(rollback.reason).filter(|kind| kind.is_cap())
    }
}

/// `passes` returns the offsets that its acks pass. They are measured only if a cap would refuse it.
pub(super) fn judge(
    cx: &mut Context,
    (state, draft): (&State, &Draft<'_>),
    (ticket, pending): (u64, &PendingTransaction),
    passes: impl FnOnce() -> Passes,
    (lookups, duplicates): (&mut Vec<Lookup>, &mut Duplicates),
) -> Result<(), Rejection> {
    let own = (ticket, pending);
    let first = judge_after(cx, (state, draft), own, Earlier::default(), (lookups, duplicates));
    if first.as_ref().err().and_then(Rejection::cap).is_none() {
        return first;
    }
    let (freed, passed) = cx.engine.relief_by((state, cx.overlay.caps()), &passes());
    if passed == 0 {
        return first;
    }
    let pushed: usize = pending.parts.iter().map(|(part, _)| part.items.len()).sum();
    let earlier = cx.overlay.caps().after_acks(state, freed, pushed as u64 <= passed);
    duplicates.clear();
    judge_after(cx, (state, draft), own, earlier, (lookups, duplicates))
}

/// Counts the messages that a transaction had for the full key, queue or tenant.
pub(super) fn count_refusal(
    cx: &Context,
    state: &State,
    draft: &Draft<'_>,
    pending: &PendingTransaction,
    rejection: &Rejection,
) {
    let Some(kind) = rejection.cap() else { return };
    let full = rejection.full_part.and_then(|at| pending.parts.get(at));
    let shares_cap = |part: &PushPart| match (kind, full) {
        (RefusalKind::BacklogFull { is_whole_queue, .. }, Some((full, _))) => {
            let key_of =
                |name| cx.overlay.caps().key_of(state.queue(full.tenant, &full.queue)?, name);
            part.queue == full.queue
                && (is_whole_queue || key_of(&part.partition) == key_of(&full.partition))
        }
        _ => true,
    };
    for (part, _) in pending.parts.iter().filter(|(part, _)| shares_cap(part)) {
        cx.tallies.refused(part, kind, draft.now());
    }
}

fn judge_after(
    cx: &mut Context,
    (state, draft): (&State, &Draft<'_>),
    (ticket, pending): (u64, &PendingTransaction),
    mut earlier: Earlier,
    (lookups, duplicates): (&mut Vec<Lookup>, &mut Duplicates),
) -> Result<(), Rejection> {
    let refused =
        |refusal: Refusal| Rejection::from(TransactionOutcome::RolledBack(of_refusal(&refusal)));
    let pushed: usize = pending.parts.iter().map(|(part, _)| part.bytes()).sum();
    let kept = streams::bytes_of(pending.prepared.cycle.as_ref());
    let bytes = pushed + kept + timers::bytes_of(&pending.prepared.timers);
    let max = cx.limits.planning.command_bytes_max;
    if bytes > max {
        return Err(refused(Refusal::TooLarge { bytes, max }));
    }
    let (mut context, mut capped) = (cx.push_context(state), Ok(()));
    if !pending.prepared.copies.is_empty() {
        // A replay restores a backlog, so only the quota applies.
        let (mut earlier, mut parts) = (Earlier::ignoring_backlogs(), pending.parts.iter());
        let fits = parts.try_for_each(|(part, _)| context.check_caps(part, &[], &mut earlier));
        return fits.map_err(refused);
    }
    for (at, (part, facts)) in pending.parts.iter().enumerate() {
        let is_link = |item| {
            u32::try_from(at)
                .is_ok_and(|at| pending.prepared.links.binary_search(&(at, item)).is_ok())
        };
        let judged = if pending.prepared.links.is_empty() {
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
        capped = capped.and_then(|()| {
            let fits = context.check_caps(part, &stored, &mut earlier);
            fits.map_err(|refusal| Rejection { full_part: Some(at), ..refused(refusal) })
        });
        if pending.adds_to().is_some() {
            duplicates.push(stored);
            continue;
        }
        let mut repeated = (0..).zip(&stored).filter(|(item, it)| it.is_some() && !is_link(*item));
        if let Some((_, Some(original))) = repeated.next() {
            return Err(duplicate(part, *original).into());
        }
        duplicates.extend((!pending.prepared.links.is_empty()).then_some(stored));
    }
    // A duplicate is reported first, because it shows that the transaction has committed before.
    if !lookups.is_empty() {
        return Ok(());
    }
    capped.and_then(|()| check_new_partitions(&mut context, pending, &mut earlier).map_err(refused))
}

/// A position creates its partition.
fn check_new_partitions(
    context: &mut PushContext<'_>,
    pending: &PendingTransaction,
    earlier: &mut Earlier,
) -> Result<(), Refusal> {
    if pending.prepared.positions.is_empty() || context.overlay.caps().is_empty() {
        return Ok(());
    }
    let is_kafka = pending.prepared.positions_may_pass_end || pending.prepared.step.is_some();
    let earlier = if is_kafka { &mut Earlier::for_kafka_offsets() } else { earlier };
    let positions = pending.prepared.positions.iter().filter(|set| set.offset.is_some());
    let mut places: BTreeSet<_> = positions.map(|set| (&*set.queue, &*set.partition)).collect();
    for (part, _) in &pending.parts {
        places.remove(&(&*part.queue, &*part.partition));
    }
    places.into_iter().try_for_each(|(queue, partition)| {
        context.check_partition((pending.prepared.tenant, queue, partition), earlier)
    })
}

fn duplicate(part: &PushPart, original: Original) -> TransactionOutcome {
    let error = format!(
        "transaction rolled back: a pushed transactionId is already in queue {:?}, partition {:?}, at offset {}",
        part.queue, part.partition, original.offset
    );
    TransactionOutcome::Duplicate(Rollback { reason: RefusalKind::Duplicate, error }, original)
}
