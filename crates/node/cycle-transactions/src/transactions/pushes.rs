//! Judges the pushes of a transaction: their size, their duplicates and the caps.

mod links;

use std::collections::BTreeSet;

use queen_api::Rollback;
use queen_cycle_core::Round;
use queen_cycle_jobs::enqueues::{JudgedPart, Undecided};
use queen_cycle_jobs::timers;
use queen_lookup::{Known, Lookup};
use queen_model::{Refusal, RefusalKind, Whereabouts};
use queen_planner::consume::Passes;
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{Omissions, PushContext, PushPart};
use queen_record::hash::queue_id;

use super::{Duplicates, PendingTransaction, Purpose};

use crate::participants::Participants;
use crate::streams;
use crate::transaction_outcome::{TransactionOutcome, of_refusal};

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

/// Judges the pushes and the jobs of one transaction.
#[derive(Clone, Copy)]
pub(super) struct Judge<'a> {
    pub(super) ticket: u64,
    pub(super) pending: &'a PendingTransaction,
    pub(super) participants: &'a Participants<'a>,
    /// The messages that it finishes, or stores a checkpoint for. Only needed if it has jobs.
    pub(super) own: &'a Passes,
}

impl Judge<'_> {
    /// `passes` returns the offsets that its acks pass. They are measured only if a cap would refuse it.
    pub(super) fn judge(
        &self,
        round: &mut Round<'_>,
        passes: impl FnOnce() -> Passes,
        lookups: &mut Vec<Lookup>,
        duplicates: &mut Duplicates,
    ) -> Result<(), Rejection> {
        let first = self.judge_after(round, Earlier::default(), lookups, duplicates);
        if first.as_ref().err().and_then(Rejection::cap).is_none() {
            return first;
        }
        let (freed, passed) =
            round.engine.relief_by((round.state, round.overlay.caps()), &passes());
        if passed == 0 {
            return first;
        }
        let pushed: usize = self.pending.parts.iter().map(|(part, _)| part.items.len()).sum();
        let earlier = round.overlay.caps().after_acks(round.state, freed, pushed as u64 <= passed);
        duplicates.parts.clear();
        self.judge_after(round, earlier, lookups, duplicates)
    }

    fn judge_after(
        &self,
        round: &mut Round<'_>,
        mut earlier: Earlier,
        lookups: &mut Vec<Lookup>,
        duplicates: &mut Duplicates,
    ) -> Result<(), Rejection> {
        let Self { ticket, pending, participants: Participants { timers, batches, .. }, own } =
            *self;
        let refused = |refusal: Refusal| {
            Rejection::from(TransactionOutcome::RolledBack(of_refusal(&refusal)))
        };
        let pushed: usize = pending.parts.iter().map(|(part, _)| part.bytes()).sum();
        let kept = pending.prepared.purpose.stream().map_or(0, streams::bytes_of);
        let bytes = pushed + kept + timers::bytes_of(&pending.prepared.timers);
        let max = round.limits.planning.command_bytes_max;
        if bytes > max {
            return Err(refused(Refusal::TooLarge { bytes, max }));
        }
        let now = round.now;
        let mut capped = Ok(());
        if matches!(pending.prepared.purpose, Purpose::Replay(_)) {
            // A replay restores a backlog, so only the quota applies.
            let (mut earlier, mut parts) = (Earlier::ignoring_backlogs(), pending.parts.iter());
            let mut context = round.push_context();
            let fits = parts
                .try_for_each(|(part, _)| context.check_caps(part, Omissions::NONE, &mut earlier));
            return fits.map_err(refused);
        }
        if pending.parts.iter().any(|(part, _)| !part.jobs.is_empty()) {
            duplicates.batches = batches
                .judge(round, pending.prepared.tenant, &pending.parts, own)
                .map_err(refused)?;
        }
        for (at, (part, facts)) in pending.parts.iter().enumerate() {
            let is_link = |item| pending.prepared.links.contains(at, item);
            let context = round.push_context();
            let judged = if pending.prepared.links.places.is_empty() {
                context.judge(now, part, facts)
            } else {
                links::judge(&context, now, part, facts, is_link)
            };
            let mut judged = JudgedPart::of(judged);
            if !part.jobs.is_empty() {
                let place = context.known_place(part);
                judged =
                    judged.and_then(|it| it.with_jobs(round, timers, (part, place, facts), own));
            }
            let mut judged = match judged {
                Ok(judged) => judged,
                Err(Undecided::Refused(refusal)) => return Err(refused(refusal)),
                Err(Undecided::NeedLog(partition, questions)) => {
                    let route = queue_id(part.tenant, &part.queue);
                    let (push, of) = ((ticket, at), Known::of_hashes(round.state, partition));
                    lookups.push(Lookup::Originals { push, of, route, questions });
                    continue;
                }
            };
            for item in duplicates.batches.left_out(at) {
                judged.leave_out(item);
            }
            capped = capped.and_then(|()| {
                let fits = round.push_context().check_caps(part, &judged.omitted, &mut earlier);
                fits.map_err(|refusal| Rejection { full_part: Some(at), ..refused(refusal) })
            });
            // A duplicate link or job is left out, and the rest commits.
            let may_repeat =
                |item| pending.adds_to().is_some() || is_link(item) || part.job(item).is_some();
            let repeated = judged.omitted.duplicates().find(|(item, _)| !may_repeat(*item));
            if let Some((_, original)) = repeated {
                return Err(duplicate(part, original).into());
            }
            duplicates.parts.push(judged);
        }
        // A duplicate is reported first, because it shows that the transaction has committed before.
        if !lookups.is_empty() {
            return Ok(());
        }
        capped.and_then(|()| {
            check_new_partitions(&mut round.push_context(), pending, &mut earlier).map_err(refused)
        })
    }
}

/// Counts the messages that a transaction had for the full key, queue or tenant.
pub(super) fn count_refusal(
    round: &Round<'_>,
    pending: &PendingTransaction,
    rejection: &Rejection,
) {
    let Some(kind) = rejection.cap() else { return };
    let full = rejection.full_part.and_then(|at| pending.parts.get(at));
    let shares_cap = |part: &PushPart| match (kind, full) {
        (RefusalKind::BacklogFull { is_whole_queue, .. }, Some((full, _))) => {
            let key_of = |name| {
                round.overlay.caps().key_of(round.state.queue(full.tenant, &full.queue)?, name)
            };
            part.queue == full.queue
                && (is_whole_queue || key_of(&part.partition) == key_of(&full.partition))
        }
        _ => true,
    };
    for (part, _) in pending.parts.iter().filter(|(part, _)| shares_cap(part)) {
        round.tallies.refused(part, kind, round.now);
    }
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
    let is_kafka = pending.prepared.purpose.kafka().is_some();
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
    let place = Whereabouts::of(&part.partition).phrase(|name| format!("{name:?}, "));
    let error = format!(
        "transaction rolled back: a push is a duplicate: its transactionId is already in queue {:?}, {}at offset {}",
        part.queue,
        place.unwrap_or_default(),
        original.offset
    );
    TransactionOutcome::Duplicate(Rollback { reason: RefusalKind::Duplicate, error }, original)
}
