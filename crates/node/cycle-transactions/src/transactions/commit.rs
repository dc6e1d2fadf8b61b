//! Adds the effects of a validated transaction to the draft.

use queen_api::{AckDone, PositionSet};
use queen_cycle_core::Round;
use queen_cycle_jobs::notes::{self, JobNotes};
use queen_cycle_pops::start_of;
use queen_planner::consume::{AckFacts, BundleStep, GroupAcks};
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::kv;
use queen_record::ids::Tenant;

use super::{Duplicates, PendingTransaction, Purpose};
use crate::participants::Participants;
use crate::transaction_outcome::TransactionOutcome;
use crate::{acks, replay};

pub(super) fn carry_out_transaction(
    round: &mut Round<'_>,
    participants: &mut Participants<'_>,
    pending: &mut PendingTransaction,
    acks: &[(GroupAcks, AckFacts)],
    mut steps: Vec<BundleStep>,
    duplicates: &Duplicates,
) -> TransactionOutcome {
    if pending.has_writes() {
        steps.iter_mut().for_each(BundleStep::note_writes);
    }
    let (tenant, ops) = (pending.prepared.tenant, std::mem::take(&mut pending.prepared.kv));
    let adds_to = pending.adds_to();
    let (mut cycle, mut note, mut step, mut letters) = (None, None, None, Vec::new());
    // First, while nothing is changed: what was judged a moment ago is judged the same.
    match std::mem::take(&mut pending.prepared.purpose) {
        Purpose::Plain | Purpose::Internal => {}
        Purpose::Stream(stream) => match participants.streams.judge_cycle(round, tenant, &stream) {
            Ok(judged) => cycle = Some((stream.cycle, judged)),
            Err(outcome) => return outcome,
        },
        Purpose::Note(new) => match notes::judge(round, tenant, &new) {
            Ok(key) => note = Some((key, new)),
            Err(rollback) => return TransactionOutcome::RolledBack(rollback),
        },
        Purpose::Kafka(commit) => step = commit.step,
        Purpose::Replay(replayed) => letters = replayed,
    }
    let kv = match kv::judge(round.state, round.kv, &round.draft, tenant, &ops) {
        Ok(judged) => judged.carry_out(&mut round.draft, round.kv, round.plan, tenant),
        Err(refused) => return TransactionOutcome::KeyRefused(refused),
    };
    if let Some((key, note)) = note {
        participants.job_notes.write(round, key, &note);
    }
    let cycle = cycle.map(|(cycle, judged)| {
        Box::new(participants.streams.carry_out_cycle(round, cycle, judged))
    });
    let settled = round.engine.settle_transaction(round.state, &mut round.draft, acks, steps);
    let mut done = vec![AckDone::default(); pending.ack_count];
    for ((group, _), results) in pending.groups.iter().zip(&settled) {
        acks::put_done(&mut done, &group.items, results);
    }
    let copies = replay::plan_copies(
        round,
        participants.copies_in_flight(),
        tenant,
        letters,
        &mut pending.parts,
    );
    let mut parts = Vec::with_capacity(pending.parts.len());
    for (at, (part, _)) in (0_u32..).zip(&pending.parts) {
        let verdicts = if let Some(judged) = duplicates.parts.get(at as usize) {
            let place = round.push_context().known_place(part);
            judged.carry_out(round, participants.timers, (part, place))
        } else {
            let (mut context, draft) = round.ingest();
            #[expect(clippy::disallowed_methods, reason = "`pushes::judge` has checked it")]
            let verdicts = context.carry_out(draft, part, copies.omitted(at));
            verdicts
        };
        if let Some(id) = adds_to {
            participants.open_transactions.add_uncommitted(round, id, part, &verdicts);
        }
        parts.push(verdicts);
    }
    participants.batches.carry_out(
        round,
        participants.timers,
        &duplicates.batches,
        &pending.parts,
        &mut parts,
    );
    let mut positions = std::mem::take(&mut pending.prepared.positions);
    if let Some(step) = step {
        positions = participants.open_transactions.carry_out_step(round, tenant, step, positions);
    }
    for position in positions {
        set_position(round, participants.job_notes, pending.prepared.tenant, position);
    }
    replay::move_letters(round, participants, copies, &parts, &pending.parts);
    let timers = std::mem::take(&mut pending.prepared.timers);
    let timers = participants.timers.carry_out(round, tenant, timers);
    TransactionOutcome::Committed { acks: done, parts, kv, timers, cycle }
}

fn set_position(
    round: &mut Round<'_>,
    job_notes: &mut JobNotes,
    tenant: Tenant,
    position: PositionSet,
) {
    let state = round.state;
    let plan = round.plan;
    let PositionSet { queue, partition, group, offset, note, subscribe } = position;
    if let Some(subscribe) = subscribe {
        let since = round.now;
        let terms = GroupTerms { start: start_of(&subscribe), since, conflation: false };
        let mut catalog = Catalog { state, overlay: round.overlay, plan };
        let entered = catalog.register(&mut round.draft, (tenant, &queue), &group, terms);
        debug_assert!(entered.is_ok(), "its names were judged");
    }
    let Some(view) = round.overlay.queue(state, tenant, &queue) else { return };
    let known = round.overlay.partition(state, tenant, &queue, &view, &partition);
    let engine_group = round.engine.group(tenant, &queue, &group);
    if let Some(id) = known {
        job_notes.forget(round, &group, known, |engine, _, note| {
            offset.is_none_or(|first| {
                !engine.stays_open(state, (id, engine_group), first, note.offset)
            })
        });
    }
    match (offset, known) {
        (Some(offset), known) => {
            #[expect(clippy::disallowed_methods, reason = "`pushes::judge` has checked it")]
            let id = known.unwrap_or_else(|| {
                let (mut context, draft) = round.ingest();
                context.make_partition(draft, tenant, (&queue, &view), &partition)
            });
            round.engine.count_commit(state, (id, engine_group), offset);
            round.engine.commit_position(state, (id, engine_group), view.route, (offset, note));
        }
        (None, Some(id)) => {
            round.engine.forget_cursor(state, &mut round.draft, (id, engine_group), plan);
        }
        (None, None) => {}
    }
}
