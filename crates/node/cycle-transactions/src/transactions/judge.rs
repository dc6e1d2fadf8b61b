//! Validates a transaction, and collects the lookups that it needs.

use queen_api::{RefusalKind, Rollback};
use queen_cycle_core::{LEASE_LOST, Round, Table};
use queen_cycle_jobs::notes;
use queen_cycle_pops::unordered;
use queen_lookup::{Known, Lookup};
use queen_planner::consume::{AckFacts, BundleStep, BundleVerdict, GroupAcks, ItemResult, Passes};
use queen_planner_ingest::kv;
use queen_planner_ingest::limits::{check_names, check_note};
use queen_record::ids::{Offset, PartitionId};
use queen_state::QUEUE_MODE;

use super::room::Room;
use super::{
    Duplicates, Judged, PendingTransaction, PreparedTransaction, Purpose, order, pushes,
    rolled_back,
};
use crate::participants::Participants;
use crate::transaction_outcome::{TransactionOutcome, of_refusal};
use crate::{acks, replay};

const JOB_CANCELLED: &str =
    "it acknowledges a message that has been cancelled: acknowledge that one without the writes";

/// Judges everything in the order acks, pushes, positions, keys, disk space. It changes nothing but
/// the room that a transaction which holds has taken.
pub(super) fn judge_transaction(
    round: &mut Round<'_>,
    participants: &Participants<'_>,
    ticket: u64,
    pending: &mut PendingTransaction,
) -> Judged {
    let state = round.state;
    let (prepared, tenant) = (&pending.prepared, pending.prepared.tenant);
    if let Purpose::Replay(letters) = &prepared.purpose
        && let Err(outcome) = replay::judge_letters(
            round,
            participants.copies_in_flight(),
            tenant,
            letters,
            &pending.parts,
        )
    {
        return Judged::Ends(outcome);
    }
    let counted = prepared.purpose.stream().map(|stream| {
        let partition = stream.cycle.partition;
        let judged = participants.streams.judge_cycle(round, tenant, stream);
        judged.map(|judged| judged.moved().map(|(group, next)| ((partition, group), next)))
    });
    let counted = match counted.transpose() {
        Ok(counted) => counted.flatten(),
        Err(outcome) => return Judged::Ends(outcome),
    };
    let acks =
        judge_holders(round, participants, prepared).and_then(|()| bundle_acks(round, pending));
    let acks = match acks {
        Ok(acks) => acks,
        Err(rollback) => return Judged::Ends(TransactionOutcome::RolledBack(rollback)),
    };
    let (mut lookups, mut steps) = (Vec::new(), Vec::new());
    match round.engine.judge_transaction(state, round.now, &acks) {
        BundleVerdict::Holds(found) => {
            steps = found;
            if let Some(member) = &pending.prepared.member {
                match order::judge(round, ticket, pending, member, &acks, &steps) {
                    Ok(needed) => lookups = needed,
                    Err(rollback) => return Judged::Ends(TransactionOutcome::RolledBack(rollback)),
                }
            }
            // An earlier member of its request may still settle the cancelled message.
            let ends_cancelled = steps.iter().any(BundleStep::ends_cancelled);
            if ends_cancelled && lookups.is_empty() && pending.has_writes() {
                return Judged::Ends(rolled_back(RefusalKind::JobCancelled, JOB_CANCELLED));
            }
        }
        BundleVerdict::Refused { at, result } => {
            let partition = acks.get(at).map_or(PartitionId(0), |(ack, _)| ack.call.partition);
            let rollback = rejected_ack(partition, &result);
            return Judged::Ends(TransactionOutcome::RolledBack(rollback));
        }
        BundleVerdict::TooLarge(refusal) => {
            return Judged::Ends(TransactionOutcome::RolledBack(of_refusal(&refusal)));
        }
        BundleVerdict::NeedLog(questions) => {
            for (at, question) in questions {
                let Some((ack, _)) = acks.get(at) else { continue };
                let of = Known::of(state, ack.call.partition);
                lookups.push(Lookup::Ack { ack: (ticket, at), of, question });
            }
        }
    }
    // While the log is asked about acks, these only ask too: whatever is wrong with the acks is said first.
    let are_acks_open = !lookups.is_empty();
    let mut duplicates = Duplicates::default();
    let passes = || {
        let mut passes = Passes::new();
        for ((ack, _), step) in acks.iter().zip(&steps) {
            passes.entry((ack.call.partition, ack.group)).or_default().extend(step.passed());
        }
        if let Some((key, next)) = counted {
            passes.entry(key).or_default().push(Offset(0)..next);
        }
        passes
    };

    // A job may enqueue its own next run.
    let has_jobs = pending.parts.iter().any(|(part, _)| !part.jobs.is_empty());
    let own =
        if has_jobs { with_checkpoint(round, &pending.prepared, passes()) } else { Passes::new() };
    let judge = pushes::Judge { ticket, pending, participants, own: &own };
    let pushes = judge.judge(round, passes, &mut lookups, &mut duplicates);
    if let Err(rejection) = pushes.and_then(|()| {
        judge_positions(round, pending).map_err(|it| TransactionOutcome::RolledBack(it).into())
    }) && !are_acks_open
    {
        pushes::count_refusal(round, pending, &rejection);
        return Judged::Ends(rejection.outcome);
    }
    if !lookups.is_empty() {
        return Judged::NeedLog(lookups);
    }
    if let Err(refused) = kv::judge(state, round.kv, &round.draft, tenant, &pending.prepared.kv) {
        return Judged::Ends(TransactionOutcome::KeyRefused(refused));
    }
    if pending.admission.repeats_writes(&steps) {
        return Judged::NoRoom;
    }
    // A checkpoint may write as much as the commit of its job.
    let own = pending.prepared.purpose.checkpoint().map(|job| notes::pass_of(round, tenant, job));
    let paid_by = || own.into_iter().flatten().chain(passes()).collect();
    match pending.admission.take_room(round, tenant, ticket, paid_by) {
        Room::Taken => Judged::Holds(acks, steps, duplicates),
        Room::Lacking => Judged::NoRoom,
        Room::NeedLog(reads) => Judged::NeedLog(reads),
    }
}

/// Adds the job whose checkpoint the transaction stores.
fn with_checkpoint(
    round: &mut Round<'_>,
    prepared: &PreparedTransaction,
    mut passes: Passes,
) -> Passes {
    let checkpoint =
        prepared.purpose.checkpoint().map(|job| notes::pass_of(round, prepared.tenant, job));
    passes.extend(checkpoint.into_iter().flatten());
    passes
}

/// Checks the open transaction that it belongs to, and the lease of the job whose note it stores.
fn judge_holders(
    round: &mut Round<'_>,
    participants: &Participants<'_>,
    prepared: &PreparedTransaction,
) -> Result<(), Rollback> {
    let tenant = prepared.tenant;
    if let Some(step) = prepared.purpose.step() {
        participants
            .open_transactions
            .judge_step(round, tenant, step, &prepared.positions)
            .map_err(|refusal| of_refusal(&refusal))?;
    }
    prepared.purpose.note().map_or(Ok(()), |note| notes::judge(round, tenant, note).map(drop))
}

/// The acknowledgments with their groups and queues as they are now.
fn bundle_acks(
    round: &mut Round<'_>,
    pending: &PendingTransaction,
) -> Result<Vec<(GroupAcks, AckFacts)>, Rollback> {
    let mut acks = Vec::with_capacity(pending.groups.len());
    for (group, facts) in &pending.groups {
        let partition = group.call.partition;
        let found = round.queue_of_partition(pending.prepared.tenant, partition);
        let Some((queue, view)) = found else {
            let error =
                format!("transaction rolled back: no partition {partition}, so no lease on it");
            return Err(Rollback { reason: RefusalKind::RejectedAck, error });
        };
        let name = group.name.as_deref().unwrap_or(QUEUE_MODE);
        check_names(queue, name).map_err(|refusal| of_refusal(&refusal))?;
        let id = round.engine.group(pending.prepared.tenant, queue, name);
        if let Some(error) = acks::wrong_group(round, id, name, &group.call) {
            let error = format!("transaction rolled back: {error}");
            return Err(Rollback { reason: RefusalKind::RejectedAck, error });
        }
        let ack = GroupAcks::new(id, view, group.call.clone());
        acks.push((ack, facts.clone()));
    }
    Ok(acks)
}

fn judge_positions(round: &mut Round<'_>, pending: &PendingTransaction) -> Result<(), Rollback> {
    let state = round.state;
    if pending.prepared.positions.is_empty() {
        return Ok(());
    }
    let tenant = pending.prepared.tenant;
    // What the transaction adds: messages per partition, and queues that may come to be with it.
    let mut more: Table<(&str, &str), usize> = Table::default();
    let mut pushed: Table<&str, ()> = Table::default();
    for (part, _) in &pending.parts {
        *more.entry((&*part.queue, &*part.partition)).or_default() += part.items.len();
        pushed.insert(&*part.queue, ());
    }
    for position in &pending.prepared.positions {
        check_names(&position.queue, &position.group).map_err(|refusal| of_refusal(&refusal))?;
        check_names(&position.queue, &position.partition)
            .map_err(|refusal| of_refusal(&refusal))?;
        check_note(position.note.as_deref()).map_err(|refusal| of_refusal(&refusal))?;
        let view = round.overlay.queue(state, tenant, &position.queue);
        if view.is_none() && !pushed.contains_key(&*position.queue) {
            let error = format!("transaction rolled back: no queue {:?}", position.queue);
            return Err(Rollback { reason: RefusalKind::QueueNotFound, error });
        }
        let id = view.and_then(|view| {
            let (queue, partition) = (&position.queue, &position.partition);
            round.overlay.partition(state, tenant, queue, &view, partition)
        });
        if let Some(id) = id {
            let key = (id, round.engine.group(tenant, &position.queue, &position.group));
            unordered::check_ordered(round, key, "a position").map_err(|it| of_refusal(&it))?;
        }
        let tip = id.and_then(|id| round.overlay.tip(state, id)).map_or(-1, |tip| tip.last_offset);
        let more = more.get(&(&*position.queue, &*position.partition)).copied().unwrap_or(0);
        let end = u64::try_from(tip + 1).unwrap_or(0) + more as u64;
        if let Some(offset) = position.offset.filter(|offset| offset.0 > end)
            && !pending.prepared.purpose.kafka().is_some_and(|it| it.positions_may_pass_end)
        {
            let error = format!(
                "transaction rolled back: position {offset} is beyond the end of partition {:?}, {end}",
                position.partition
            );
            return Err(Rollback { reason: RefusalKind::BadRequest, error });
        }
    }
    Ok(())
}

fn rejected_ack(partition: PartitionId, results: &[ItemResult]) -> Rollback {
    let refused =
        |result: &&ItemResult| matches!(result, ItemResult::LeaseLost | ItemResult::Unresolved);
    let count = results.iter().filter(refused).count();
    let why = if results.contains(&ItemResult::LeaseLost) {
        LEASE_LOST
    } else {
        "unresolvable transactionId under this lease, or its offset is already committed"
    };
    let error = format!(
        "transaction rolled back: {count} of {} acks on partition {partition} refused: {why}",
        results.len()
    );
    Rollback { reason: RefusalKind::RejectedAck, error }
}
