//! Transactions in the cycle: everything is judged first, and carried out only when all of it holds.
//!
//! What the log must be asked for is collected over the whole transaction; with the facts it is judged anew from the
//! start, since other commands were planned in between.

mod order;
mod prepared;
mod pushes;
mod room;

use queen_api::{AckDone, CallError, PositionSet, RefusalKind, Rollback, TransactionStep};
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::OpenTransactionId;
use queen_ops::kv::{KvAction, KvOp, KvResult};
use queen_planner::consume::{AckFacts, BundleStep, BundleVerdict, GroupAcks, ItemResult, Passes};
use queen_planner_ingest::catalog::{Catalog, GroupTerms};
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::kv;
use queen_planner_ingest::limits::{check_names, check_note};
use queen_planner_ingest::overlay::Original;
use queen_planner_ingest::push::{PushFacts, PushPart};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant};
use queen_state::QUEUE_MODE;
use queen_state::State;

use super::acks::{self, AckFact, AckGroup};
use super::pops::start_of;
use super::requests::Arrival;
use super::transaction_outcome::{TransactionOutcome, of_refusal};
use super::{
    Context, Ready, Reply, Table, flags, idempotency, job_notes, open_transactions, outcome,
    replay, streams, timers, unknown_kinds,
};
pub use prepared::PreparedTransaction;
pub use room::Writes;
use room::{Admission, Room};

const JOB_CANCELLED: &str =
    "it acknowledges a message that has been cancelled: acknowledge that one without the writes";

/// What the log says about one call or one part of a transaction.
pub(super) enum Fact {
    Ack(AckFact),
    Push(Result<PushFacts, LookupError>),
}

/// The transactions that wait for the log, by ticket.
#[derive(Default)]
pub(super) struct Transactions(Table<u64, PendingTransaction>);

/// A transaction that is not answered yet.
struct PendingTransaction {
    /// Its `acks` have moved to `groups`, and its `parts` to `parts`.
    prepared: PreparedTransaction,
    ack_count: usize,
    groups: Vec<(AckGroup, AckFacts)>,
    parts: Vec<(PushPart, PushFacts)>,
    /// Where the messages of the request's other transactions are, for some positions.
    position_facts: Table<usize, AckFacts>,
    admission: Admission,
    /// Answers of the log that are still to come.
    open: usize,
    asked_at: Option<u64>,
    failed: Option<CallError>,
    reply: Reply<TransactionOutcome>,
}

impl PendingTransaction {
    fn has_writes(&self) -> bool {
        let changes_key = |op: &KvOp| op.is_write() && !matches!(op.action, KvAction::Check { .. });
        !(self.parts.is_empty()
            && self.prepared.timers.is_empty()
            && self.prepared.positions.is_empty())
            || self.prepared.cycle.is_some()
            || self.prepared.kv.iter().any(changes_key)
    }

    /// The open transaction that its pushes and positions are added to.
    fn adds_to(&self) -> Option<OpenTransactionId> {
        self.prepared
            .step
            .as_ref()
            .filter(|(_, step)| *step == TransactionStep::Add)
            .map(|(id, _)| *id)
    }
}

/// For each part, the stored message that each item repeats. Empty unless duplicates are allowed.
type Duplicates = Vec<Vec<Option<Original>>>;

/// What judging came to.
enum Judged {
    /// Carried out as given here.
    Holds(Vec<(GroupAcks, AckFacts)>, Vec<BundleStep>, Duplicates),
    Ends(TransactionOutcome),
    NeedLog(Vec<Lookup>),
    NoRoom,
}

impl Transactions {
    pub(super) fn tickets(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, ticket: u64) -> bool {
        self.0.contains_key(&ticket)
    }

    pub(super) fn transaction(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        mut prepared: PreparedTransaction,
        reply: Reply<TransactionOutcome>,
    ) {
        // A key is remembered for longer than a request, and by every leader.
        prepared.request = prepared.request.filter(|_| prepared.idempotency.is_none());
        match cx.requests.arrives(prepared.request) {
            Arrival::New => {}
            Arrival::Unsure(error) => return answer_transaction(cx, draft, reply, Err(error)),
            Arrival::Done(done) => {
                let answer =
                    outcome::transaction(&done).map(Into::into).ok_or(CallError::Forgotten);
                return answer_transaction(cx, draft, reply, answer);
            }
        }
        let acks = std::mem::take(&mut prepared.acks);
        let ack_count = acks.len();
        let acks = acks.into_iter().map(|ack| (Some(ack.group), ack.item));
        let (mut groups, strays) = acks::group_items(prepared.tenant, acks);
        for group in &mut groups {
            unknown_kinds::give_up_overdue(cx, state, draft.now(), group, QUEUE_MODE);
        }
        let stray = || rolled_back(RefusalKind::BadRequest, acks::NO_PARTITION_ID);
        if let Some(outcome) = prepared
            .rollback
            .take()
            .map(TransactionOutcome::RolledBack)
            .or_else(|| (!strays.is_empty()).then(stray))
        {
            // What a committed transaction names may have been deleted since.
            if let Some(answer) =
                prepared.idempotency.and_then(|key| idempotency::check_key(cx, state, draft, key))
            {
                return answer_transaction(cx, draft, reply, answer);
            }
            cx.requests.ended(prepared.request);
            return answer_transaction(cx, draft, reply, Ok(outcome));
        }
        let parts = std::mem::take(&mut prepared.parts);
        let pending = PendingTransaction {
            ack_count,
            groups: groups.into_iter().map(|group| (group, AckFacts::default())).collect(),
            parts: parts.into_iter().map(|part| (part, PushFacts::default())).collect(),
            position_facts: Table::default(),
            admission: Admission::new(prepared.writes),
            prepared,
            open: 0,
            asked_at: None,
            failed: None,
            reply,
        };
        let ticket = cx.lookups.ticket();
        self.decide_transaction(cx, state, draft, ticket, pending);
    }

    fn decide_transaction(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        ticket: u64,
        mut pending: PendingTransaction,
    ) {
        // Checked again after each lookup, because a duplicate may have committed meanwhile.
        if let Some(answer) = pending
            .prepared
            .idempotency
            .and_then(|key| idempotency::check_key(cx, state, draft, key))
        {
            cx.decided(pending.asked_at);
            return answer_transaction(cx, draft, pending.reply, answer);
        }
        // Here, as something may be switched off while the log is asked.
        let allowed = flags::check_keys(cx, pending.prepared.tenant, &pending.prepared.kv)
            .and(flags::check_timers(cx, &pending.prepared.timers))
            .and_then(|()| {
                timers::resolve_timers(
                    cx,
                    state,
                    draft.now(),
                    pending.prepared.tenant,
                    &mut pending.prepared.timers,
                )
            });
        if let Err(disabled) = allowed
            && !pending.prepared.is_own
        {
            cx.requests.ended(pending.prepared.request);
            cx.decided(pending.asked_at);
            return answer_transaction(cx, draft, pending.reply, Err(disabled));
        }
        let judged = judge_transaction(cx, state, draft, ticket, &mut pending);
        let mut timer_scopes = Vec::new();
        let is_checkpoint = pending.prepared.checkpoint().is_some();
        let outcome = match judged {
            Judged::NeedLog(lookups) => {
                pending.open = lookups.len();
                if pending.asked_at.is_none() {
                    // The overlay holds every hash that comes later, so each is asked for at most once.
                    pending.asked_at = Some(cx.hashes.keep_from(cx.plans.applied()));
                }
                cx.lookups.extend(lookups);
                self.0.insert(ticket, pending);
                return;
            }
            Judged::NoRoom => {
                cx.requests.ended(pending.prepared.request);
                cx.decided(pending.asked_at);
                return answer_transaction(cx, draft, pending.reply, Err(CallError::StorageFull));
            }
            Judged::Ends(outcome) => outcome,
            Judged::Holds(acks, steps, duplicates) => {
                if pending.prepared.idempotency.is_some() {
                    timer_scopes = idempotency::timer_scopes(
                        state,
                        pending.prepared.tenant,
                        &pending.prepared.timers,
                    );
                }
                carry_out_transaction(cx, state, draft, &mut pending, (&acks, steps), &duplicates)
            }
        };
        if let TransactionOutcome::Committed { acks, parts, kv, timers, cycle } = &outcome {
            let encode = |kv: &[KvResult], timers: &[_]| {
                outcome::of_transaction((acks, parts), kv, timers, cycle.as_deref())
            };
            if let Some((key, _)) = pending.prepared.idempotency {
                let timers =
                    idempotency::store_timer_ids(cx, state, draft, key, (timers, timer_scopes));
                // A long job would fill the caller's room for outcomes with copies of its values.
                let stored = if is_checkpoint {
                    encode(&kv.iter().map(KvResult::without_values).collect::<Vec<_>>(), &timers)
                } else {
                    encode(kv, &timers)
                };
                idempotency::store_outcome(cx, state, draft, key, &stored);
            } else if let Some(request) = pending.prepared.request {
                draft.remember(request.id, encode(kv, timers));
            }
        } else {
            cx.requests.ended(pending.prepared.request);
        }
        cx.decided(pending.asked_at);
        answer_transaction(cx, draft, pending.reply, Ok(outcome));
    }

    /// A fact for a transaction arrived; with the last of them it is decided.
    pub(super) fn transaction_fact(
        &mut self,
        cx: &mut Context,
        state: &State,
        draft: &mut Draft<'_>,
        (ticket, at): (u64, usize),
        fact: Fact,
    ) {
        let Some(mut pending) = self.0.remove(&ticket) else { return };
        let added = match fact {
            Fact::Ack(AckFact::Messages(found)) if at >= room::FIRST_READ => {
                Some(pending.admission.add_read(at, found))
            }
            Fact::Ack(fact) => Some(fact.add_to(match pending.groups.get_mut(at) {
                Some((_, facts)) => facts,
                None => pending.position_facts.entry(at).or_default(),
            })),
            Fact::Push(found) => {
                pending.parts.get_mut(at).map(|(_, facts)| found.map(|it| facts.extend(it)))
            }
        };
        if let Some(Err(error)) = added {
            pending.failed = Some(cx.lookups.failed(&error));
        }
        pending.open -= 1;
        if pending.open > 0 {
            self.0.insert(ticket, pending);
        } else if let Some(error) = pending.failed.take() {
            cx.requests.ended(pending.prepared.request);
            cx.decided(pending.asked_at);
            answer_transaction(cx, draft, pending.reply, Err(error));
        } else {
            self.decide_transaction(cx, state, draft, ticket, pending);
        }
    }
}

fn answer_transaction(
    cx: &mut Context,
    draft: &Draft<'_>,
    reply: Reply<TransactionOutcome>,
    outcome: Result<TransactionOutcome, CallError>,
) {
    let changes = matches!(outcome, Ok(TransactionOutcome::Committed { .. }));
    let answer = Ready::Done(Box::new(move || drop(reply.send(outcome))));
    if changes {
        // Cursor rows join this plan when it is finished.
        cx.plans.after_this(answer);
    } else {
        cx.plans.after_plan(draft, answer);
    }
}

/// Judges everything in the order acks, pushes, positions, keys, disk space. It changes nothing but
/// the room that a transaction which holds has taken.
fn judge_transaction(
    cx: &mut Context,
    state: &State,
    draft: &Draft<'_>,
    ticket: u64,
    pending: &mut PendingTransaction,
) -> Judged {
    let prepared = &pending.prepared;
    let (tenant, now) = (prepared.tenant, draft.now());
    let letters = (tenant, &prepared.letters[..]);
    if let Err(outcome) =
        replay::judge_letters(cx, state, letters, &prepared.copies, &pending.parts)
    {
        return Judged::Ends(outcome);
    }
    let counted = prepared.cycle.as_ref().map(|cycle| {
        let own = (cycle, prepared.flush_group.as_deref(), prepared.flush_read_at);
        let judged = streams::judge_cycle(cx, state, now, tenant, own);
        judged.map(|judged| judged.moved().map(|(group, next)| ((cycle.partition, group), next)))
    });
    let counted = match counted.transpose() {
        Ok(counted) => counted.flatten(),
        Err(outcome) => return Judged::Ends(outcome),
    };
    let acks =
        judge_holders(cx, state, now, prepared).and_then(|()| bundle_acks(cx, state, pending));
    let acks = match acks {
        Ok(acks) => acks,
        Err(rollback) => return Judged::Ends(TransactionOutcome::RolledBack(rollback)),
    };
    let mut lookups = Vec::new();
    let mut steps = Vec::new();
    match cx.engine.judge_transaction(state, draft.now(), &acks) {
        BundleVerdict::Holds(found) => {
            steps = found;
            if let Some(member) = &pending.prepared.member {
                let own = (ticket, &*pending, member);
                match order::judge(cx, (state, draft.now()), own, (&acks, &steps)) {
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
            let rollback = of_refusal(&refusal);
            return Judged::Ends(TransactionOutcome::RolledBack(rollback));
        }
        BundleVerdict::NeedLog(questions) => {
            for (at, question) in questions {
                let Some((ack, _)) = acks.get(at) else { continue };
                let partition = ack.call.partition;
                let of = Known::of(state, partition);
                lookups.push(Lookup::Ack { ack: (ticket, at), of, question });
            }
        }
    }
    // While the log is asked about acks, these only ask too: whatever is wrong with the acks is said first.
    let are_acks_open = !lookups.is_empty();
    let mut duplicates = Duplicates::new();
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
    let found = (&mut lookups, &mut duplicates);
    let pushes = pushes::judge(cx, (state, draft), (ticket, &*pending), passes, found);
    if let Err(rejection) = pushes.and_then(|()| {
        judge_positions(cx, state, pending).map_err(|it| TransactionOutcome::RolledBack(it).into())
    }) && !are_acks_open
    {
        pushes::count_refusal(cx, state, draft, pending, &rejection);
        return Judged::Ends(rejection.outcome);
    }
    if !lookups.is_empty() {
        return Judged::NeedLog(lookups);
    }
    if let Err(refused) = kv::judge(state, &cx.kv, draft, tenant, &pending.prepared.kv) {
        return Judged::Ends(TransactionOutcome::KeyRefused(refused));
    }
    if pending.admission.repeats_writes(&steps) {
        return Judged::NoRoom;
    }
    // A checkpoint may write as much as the commit of its job.
    let own = pending.prepared.checkpoint().map(|job| job_notes::pass_of(cx, state, tenant, job));
    let paid_by = || own.into_iter().flatten().chain(passes()).collect();
    match pending.admission.take_room(cx, state, tenant, ticket, paid_by) {
        Room::Taken => Judged::Holds(acks, steps, duplicates),
        Room::Lacking => Judged::NoRoom,
        Room::NeedLog(reads) => Judged::NeedLog(reads),
    }
}

/// Checks the open transaction that it belongs to, and the lease of the job whose note it stores.
fn judge_holders(
    cx: &mut Context,
    state: &State,
    now: Micros,
    prepared: &PreparedTransaction,
) -> Result<(), Rollback> {
    let call = (prepared.tenant, now);
    if let Some(step) = &prepared.step {
        open_transactions::judge_step(cx, state, call, step, &prepared.positions)
            .map_err(|refusal| of_refusal(&refusal))?;
    }
    prepared.job.iter().try_for_each(|note| job_notes::judge(cx, state, call, note).map(drop))
}

/// The acknowledgments with their groups and queues as they are now.
fn bundle_acks(
    cx: &mut Context,
    state: &State,
    pending: &PendingTransaction,
) -> Result<Vec<(GroupAcks, AckFacts)>, Rollback> {
    let mut acks = Vec::with_capacity(pending.groups.len());
    for (group, facts) in &pending.groups {
        let partition = group.call.partition;
        let found = cx.queue_of_partition(state, pending.prepared.tenant, partition);
        let Some((queue, view)) = found else {
            let error =
                format!("transaction rolled back: no partition {partition}, so no lease on it");
            return Err(Rollback { reason: RefusalKind::RejectedAck, error });
        };
        let name = group.name.as_deref().unwrap_or(QUEUE_MODE);
        check_names(queue, name).map_err(|refusal| of_refusal(&refusal))?;
        let id = cx.engine.group(pending.prepared.tenant, queue, name);
        if let Some(error) = acks::wrong_group(cx, state, (id, name), &group.call) {
            let error = format!("transaction rolled back: {error}");
            return Err(Rollback { reason: RefusalKind::RejectedAck, error });
        }
        let ack = GroupAcks::new(id, view, group.call.clone());
        acks.push((ack, facts.clone()));
    }
    Ok(acks)
}

fn judge_positions(
    cx: &mut Context,
    state: &State,
    pending: &PendingTransaction,
) -> Result<(), Rollback> {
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
        let view = cx.overlay.queue(state, tenant, &position.queue);
        if view.is_none() && !pushed.contains_key(&*position.queue) {
            let error = format!("transaction rolled back: no queue {:?}", position.queue);
            return Err(Rollback { reason: RefusalKind::QueueNotFound, error });
        }
        let id = view.and_then(|view| {
            let (queue, partition) = (&position.queue, &position.partition);
            cx.overlay.partition(state, tenant, queue, &view, partition)
        });
        if let Some(id) = id {
            let key = (id, cx.engine.group(tenant, &position.queue, &position.group));
            crate::unordered::check_ordered(cx, state, key, "a position")
                .map_err(|it| of_refusal(&it))?;
        }
        let tip = id.and_then(|id| cx.overlay.tip(state, id)).map_or(-1, |tip| tip.last_offset);
        let more = more.get(&(&*position.queue, &*position.partition)).copied().unwrap_or(0);
        let end = u64::try_from(tip + 1).unwrap_or(0) + more as u64;
        if let Some(offset) = position.offset.filter(|offset| offset.0 > end)
            && !pending.prepared.positions_may_pass_end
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

fn carry_out_transaction(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    pending: &mut PendingTransaction,
    (acks, mut steps): (&[(GroupAcks, AckFacts)], Vec<BundleStep>),
    duplicates: &Duplicates,
) -> TransactionOutcome {
    if pending.has_writes() {
        steps.iter_mut().for_each(BundleStep::note_writes);
    }
    let (tenant, ops) = (pending.prepared.tenant, std::mem::take(&mut pending.prepared.kv));
    // First, while nothing is changed: what was judged a moment ago is judged the same.
    let judged = pending.prepared.cycle.take().map(|cycle| {
        let judged = streams::judge_cycle(
            cx,
            state,
            draft.now(),
            tenant,
            (&cycle, pending.prepared.flush_group.as_deref(), pending.prepared.flush_read_at),
        );
        judged.map(|judged| (cycle, judged))
    });
    let cycle = match judged.transpose() {
        Ok(cycle) => cycle,
        Err(outcome) => return outcome,
    };
    let note = pending.prepared.job.take().map(|note| {
        job_notes::judge(cx, state, (tenant, draft.now()), &note).map(|key| (key, note))
    });
    let note = match note.transpose() {
        Ok(note) => note,
        Err(rollback) => return TransactionOutcome::RolledBack(rollback),
    };
    let kv = match kv::judge(state, &cx.kv, draft, tenant, &ops) {
        Ok(judged) => judged.carry_out(draft, &mut cx.kv, cx.plans.current(), tenant),
        Err(refused) => return TransactionOutcome::KeyRefused(refused),
    };
    if let Some((key, note)) = note {
        job_notes::write(cx, state, draft, key, &note);
    }
    let cycle = cycle.map(|cycle| Box::new(streams::carry_out_cycle(cx, state, draft, cycle)));
    let settled = cx.engine.settle_transaction(state, draft, acks, steps);
    let mut done = vec![AckDone::default(); pending.ack_count];
    for ((group, _), results) in pending.groups.iter().zip(&settled) {
        acks::put_done(&mut done, &group.items, results);
    }
    let mut letters = std::mem::take(&mut pending.prepared.letters);
    let copies = replay::plan_copies(
        cx,
        state,
        (tenant, &mut letters),
        &pending.prepared.copies,
        &mut pending.parts,
    );
    let mut parts = Vec::with_capacity(pending.parts.len());
    for (at, (part, _)) in (0_u32..).zip(&pending.parts) {
        let stored = duplicates.get(at as usize).map_or_else(|| copies.stored(at), Vec::as_slice);
        #[expect(clippy::disallowed_methods, reason = "`pushes::judge` has checked it")]
        let verdicts = cx.push_context(state).carry_out(draft, part, stored);
        if let Some(id) = pending.adds_to() {
            open_transactions::add_uncommitted(cx, state, draft, id, (part, &verdicts));
        }
        parts.push(verdicts);
    }
    let mut positions = std::mem::take(&mut pending.prepared.positions);
    if let Some(step) = pending.prepared.step.take() {
        positions = open_transactions::carry_out_step(cx, state, draft, (tenant, step), positions);
    }
    for position in positions {
        set_position(cx, state, draft, pending.prepared.tenant, position);
    }
    replay::move_letters(cx, state, draft, (tenant, letters), (copies, &parts), &pending.parts);
    let timers = std::mem::take(&mut pending.prepared.timers);
    let timers = timers::carry_out_timers(cx, state, draft, tenant, timers);
    TransactionOutcome::Committed { acks: done, parts, kv, timers, cycle }
}

fn set_position(
    cx: &mut Context,
    state: &State,
    draft: &mut Draft<'_>,
    tenant: Tenant,
    position: PositionSet,
) {
    let plan = cx.plans.current();
    let PositionSet { queue, partition, group, offset, note, subscribe } = position;
    if let Some(subscribe) = subscribe {
        let since = draft.now();
        let terms = GroupTerms { start: start_of(&subscribe), since, conflation: false };
        let mut catalog = Catalog { state, overlay: &mut cx.overlay, plan };
        let entered = catalog.register(draft, (tenant, &queue), &group, terms);
        debug_assert!(entered.is_ok(), "its names were judged");
    }
    let Some(view) = cx.overlay.queue(state, tenant, &queue) else { return };
    let known = cx.overlay.partition(state, tenant, &queue, &view, &partition);
    let engine_group = cx.engine.group(tenant, &queue, &group);
    if let Some(id) = known {
        job_notes::forget(cx, state, draft, (&group, known), |engine, _, note| {
            offset.is_none_or(|first| {
                !engine.stays_open(state, (id, engine_group), first, note.offset)
            })
        });
    }
    match (offset, known) {
        (Some(offset), known) => {
            #[expect(clippy::disallowed_methods, reason = "`pushes::judge` has checked it")]
            let id = known.unwrap_or_else(|| {
                cx.push_context(state).make_partition(draft, tenant, (&queue, &view), &partition)
            });
            cx.engine.count_commit(state, (id, engine_group), offset);
            cx.engine.commit_position(state, (id, engine_group), view.route, (offset, note));
        }
        (None, Some(id)) => {
            cx.engine.forget_cursor(state, draft, (id, engine_group), plan);
        }
        (None, None) => {}
    }
}

fn rolled_back(reason: RefusalKind, error: &str) -> TransactionOutcome {
    let error = format!("transaction rolled back: {error}");
    TransactionOutcome::RolledBack(Rollback { reason, error })
}

fn rejected_ack(partition: PartitionId, results: &[ItemResult]) -> Rollback {
    let refused =
        |result: &&ItemResult| matches!(result, ItemResult::LeaseLost | ItemResult::Unresolved);
    let count = results.iter().filter(refused).count();
    let why = if results.contains(&ItemResult::LeaseLost) {
        acks::LEASE_LOST
    } else {
        "unresolvable transactionId under this lease, or its offset is already committed"
    };
    let error = format!(
        "transaction rolled back: {count} of {} acks on partition {partition} refused: {why}",
        results.len()
    );
    Rollback { reason: RefusalKind::RejectedAck, error }
}
