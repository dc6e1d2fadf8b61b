//! Pushes in the cycle: each part is planned as soon as the log has answered what it must know.

use std::collections::BTreeMap;

use queen_api::{BatchAction, CallError, TransactionStep};
use queen_cycle_core::{Ready, Reply, Round, Table};
use queen_cycle_jobs::enqueues::{self, JudgedPart, Undecided};
use queen_cycle_jobs::timers::{DueTimers, Fired, Timers, exempt_failure_jobs};
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::{OpenTransactionId, Refusal};
use queen_planner::consume::Passes;
use queen_planner_ingest::caps::Earlier;
use queen_planner_ingest::push::{
    Omissions, PushFacts, PushJudged, PushPart, PushPlan, PushVerdict,
};

use crate::open_transactions::OpenTransactions;
use crate::spare_parts;

/// Parts whose rows are loaded together. With their buckets of the duplicate filter they fit the first-level cache.
const WARMED_PARTS: usize = 32;

/// The verdicts on one part's items, or why all of it was refused.
pub type PartAnswer = Result<Vec<PushVerdict>, Refusal>;

/// The result of a push.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pushed {
    /// One per part.
    pub parts: Vec<PartAnswer>,
    /// The accepted items of the parts that a cap has refused, by part and item. Those are
    /// duplicates, delayed jobs, and the jobs of a line that had room.
    pub exempt: BTreeMap<(u32, u32), PushVerdict>,
}

/// The receiver of a push's result.
pub enum PushReply {
    /// It gets the verdicts of each part.
    Parts(Reply<Vec<PartAnswer>>),
    /// It also gets [`Pushed::exempt`].
    Whole(Reply<Pushed>),
}

/// The planners on whose behalf a push may be made. Both can change while it waits for the log.
pub(super) struct Senders<'a> {
    pub(super) timers: &'a mut Timers,
    pub(super) open_transactions: &'a mut OpenTransactions,
}

/// The pushes that wait for the log, by ticket.
#[derive(Default)]
pub(super) struct Pushes(Table<u64, PendingPush>);

/// A push that is not answered yet.
///
/// A part that asked the log keeps what it asked at until it is decided: the overlay holds every hash that came later, so
/// each hash is asked for at most once.
struct PendingPush {
    parts: Vec<PushPart>,
    /// For each part, the timers whose messages these are, in the order of the items. Empty for the push of a client.
    timers: Vec<Vec<Fired>>,
    /// Set if each part is one Kafka batch.
    batches: Option<Box<Batches>>,
    /// The parts that are not decided, by position.
    waiting: BTreeMap<usize, Asked>,
    answers: Vec<Option<PartAnswer>>,
    exempt: BTreeMap<(u32, u32), PushVerdict>,
    failed: Option<CallError>,
    /// `None` for the messages of timers.
    reply: Option<PushReply>,
}

/// What the Kafka batches of one push share.
struct Batches {
    /// Each batch is checked with its own copy, because the caps count those that are planned.
    earlier: Earlier,
    transaction: Option<OpenTransactionId>,
}

/// What a part has learned from the log, and the last applied entry when it first asked.
#[derive(Default)]
struct Asked {
    facts: PushFacts,
    at: Option<u64>,
}

impl PendingPush {
    fn new(parts: Vec<PushPart>, reply: Option<PushReply>) -> Self {
        Self {
            answers: vec![None; parts.len()],
            parts,
            timers: Vec::new(),
            batches: None,
            waiting: BTreeMap::new(),
            exempt: BTreeMap::new(),
            failed: None,
            reply,
        }
    }

    fn answer(self) {
        let answer = match self.failed {
            Some(error) => Err(error),
            None => Ok(self.answers.into_iter().flatten().collect()),
        };
        // A caller that is gone does not change that the messages are stored.
        match self.reply {
            Some(PushReply::Parts(reply)) => drop(reply.send(answer)),
            Some(PushReply::Whole(reply)) => {
                drop(reply.send(answer.map(|parts| Pushed { parts, exempt: self.exempt })));
            }
            None => {}
        }
    }
}

impl Pushes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(
        &mut self,
        round: &mut Round<'_>,
        senders: &mut Senders<'_>,
        parts: Vec<PushPart>,
        reply: PushReply,
    ) {
        let allowed = enqueues::check(round, senders.timers, parts.iter());
        let mut push = PendingPush::new(parts, Some(reply));
        push.failed = allowed.err();
        if push.failed.is_some() {
            return push.answer();
        }
        self.start(round, senders, push);
    }

    pub(super) fn push_timers(
        &mut self,
        round: &mut Round<'_>,
        senders: &mut Senders<'_>,
        due: DueTimers,
    ) {
        self.start(
            round,
            senders,
            PendingPush { timers: due.timers, ..PendingPush::new(due.parts, None) },
        );
    }

    pub(super) fn push_batches(
        &mut self,
        round: &mut Round<'_>,
        senders: &mut Senders<'_>,
        parts: Vec<PushPart>,
        action: BatchAction,
        reply: Reply<Vec<PartAnswer>>,
    ) {
        let transaction = if let BatchAction::AddTo(id) = action { Some(id) } else { None };
        let earlier = round.overlay.caps().for_batch(round.state, transaction);
        let mut push = PendingPush::new(parts, Some(PushReply::Parts(reply)));
        if action == BatchAction::Check {
            let mut context = round.push_context();
            for (part, answer) in push.parts.iter().zip(&mut push.answers) {
                let checked = context.check_caps(part, Omissions::NONE, &mut earlier.clone());
                *answer = Some(checked.map(|()| Vec::new()));
            }
            push.answer();
        } else {
            push.batches = Some(Box::new(Batches { earlier, transaction }));
            self.start(round, senders, push);
        }
    }

    fn start(&mut self, round: &mut Round<'_>, senders: &mut Senders<'_>, mut push: PendingPush) {
        let (count, ticket) = (push.parts.len(), round.lookups.ticket());
        round.draft.reserve(count);
        for at in 0..count {
            if at % WARMED_PARTS == 0 && count - at > 2 {
                round.push_context().warm(push.parts.iter().skip(at).take(WARMED_PARTS));
            }
            plan_part(round, senders, ticket, at, &mut push, Asked::default());
        }
        self.keep_or_answer(round, ticket, push);
    }

    pub(super) fn originals_found(
        &mut self,
        round: &mut Round<'_>,
        senders: &mut Senders<'_>,
        ticket: u64,
        at: usize,
        facts: Result<PushFacts, LookupError>,
    ) {
        let Some(mut push) = self.0.remove(&ticket) else { return };
        if let Some(mut asked) = push.waiting.remove(&at) {
            match facts {
                Ok(facts) => {
                    asked.facts.extend(facts);
                    plan_part(round, senders, ticket, at, &mut push, asked);
                }
                Err(error) => {
                    push.failed = Some(round.lookups.failed(&error));
                    if let Some(timers) = push.timers.get(at) {
                        senders.timers.failed(round.now, timers);
                    }
                    round.hashes.decided(asked.at);
                }
            }
        }
        self.keep_or_answer(round, ticket, push);
    }

    fn keep_or_answer(&mut self, round: &mut Round<'_>, ticket: u64, mut push: PendingPush) {
        if push.waiting.is_empty() {
            spare_parts::recycle(std::mem::take(&mut push.parts));
            round.plans.after_plan(&round.draft, Ready::Done(Box::new(move || push.answer())));
        } else {
            self.0.insert(ticket, push);
        }
    }
}

fn plan_part(
    round: &mut Round<'_>,
    senders: &mut Senders<'_>,
    ticket: u64,
    at: usize,
    push: &mut PendingPush,
    mut asked: Asked,
) {
    let now = round.now;
    let Some(part) = push.parts.get_mut(at) else { return };
    if push.timers.get_mut(at).is_some_and(|timers| !senders.timers.drop_unset(round, part, timers))
    {
        return round.hashes.decided(asked.at);
    }
    let timers = push.timers.get(at);
    let transaction = push.batches.as_ref().and_then(|batches| batches.transaction);
    // Checked for each part, because the transaction can end while the log is read.
    if let Some(step) = transaction.map(|id| (id, TransactionStep::Add))
        && let Err(refusal) = senders.open_transactions.judge_step(round, part.tenant, &step, &[])
    {
        push.failed = Some(refusal.into());
        return round.hashes.decided(asked.at);
    }
    let plan = if part.jobs.is_empty() {
        let earlier = match timers {
            Some(timers) => exempt_failure_jobs(round, part, timers),
            None => Ok(push.batches.as_ref().map(|batches| batches.earlier.clone())),
        };
        let (mut context, draft) = round.ingest();
        match earlier {
            Ok(mut earlier) => context.plan_after(draft, part, &asked.facts, earlier.as_mut()),
            Err(refusal) => {
                draft.note_partial_push();
                PushPlan::Refused(refusal)
            }
        }
    } else {
        let position = |index: usize| u32::try_from(index).unwrap_or(u32::MAX);
        let exempt = |item, verdict| {
            push.exempt.insert((position(at), position(item)), verdict);
        };
        plan_jobs(round, senders.timers, part, &asked.facts, exempt)
    };
    let answer = match plan {
        PushPlan::Done(verdicts) => {
            if let Some(id) = transaction {
                senders.open_transactions.add_uncommitted(round, id, part, &verdicts);
            }
            if let Some(timers) = timers {
                senders.timers.fired(round, part, timers, &verdicts);
            }
            Ok(verdicts)
        }
        PushPlan::Refused(refusal) if refusal.kind().is_cap() => {
            if let Some(timers) = timers {
                senders.timers.refused(timers);
            } else if part.jobs.is_empty()
                && let PushJudged::Decided(omitted) =
                    round.push_context().judge(now, part, &asked.facts)
            {
                let duplicates = (0..).zip(&part.items).filter_map(|(item, it)| {
                    let original = omitted.original(it.leader.unwrap_or(item) as usize)?;
                    Some(((u32::try_from(at).ok()?, item), PushVerdict::Duplicate(original)))
                });
                push.exempt.extend(duplicates);
            }
            Err(refusal)
        }
        PushPlan::Refused(refusal) => {
            if timers.is_some() {
                // Until the next start or leader: it would be refused again each time.
                tracing::error!(queue = part.queue, "cannot push due timers: {refusal}");
            }
            Err(refusal)
        }
        PushPlan::NeedLog(partition, questions) => {
            let route = queen_record::hash::queue_id(part.tenant, &part.queue);
            if asked.at.is_none() {
                asked.at = Some(round.hashes.keep_from(round.plans.applied()));
            }
            let of = Known::of_hashes(round.state, partition);
            round.lookups.push(Lookup::Originals { push: (ticket, at), of, route, questions });
            push.waiting.insert(at, asked);
            return;
        }
    };
    // A timer waits for room, and is not refused.
    if let (Err(refusal), None) = (&answer, timers) {
        round.tallies.refused(part, refusal.kind(), round.now);
    }
    round.hashes.decided(asked.at);
    if let Some(slot) = push.answers.get_mut(at) {
        *slot = Some(answer);
    }
}

/// Plans a part that has jobs. If a cap refuses its messages, `exempt` gets the other verdicts.
fn plan_jobs(
    round: &mut Round<'_>,
    timers: &mut Timers,
    part: &PushPart,
    facts: &PushFacts,
    mut exempt: impl FnMut(usize, PushVerdict),
) -> PushPlan {
    let now = round.now;
    let place = round.push_context().known_place(part);
    let judged = JudgedPart::of(round.push_context().judge_in(place, now, part, facts));
    let plan = match judged
        .and_then(|it| it.with_jobs(round, timers, (part, place, facts), &Passes::new()))
    {
        Err(Undecided::NeedLog(id, questions)) => PushPlan::NeedLog(id, questions),
        Err(Undecided::Refused(refusal)) => PushPlan::Refused(refusal),
        Ok(judged) => {
            match round.push_context().check_caps(part, &judged.omitted, &mut Earlier::default()) {
                Ok(()) => PushPlan::Done(judged.carry_out(round, timers, (part, place))),
                Err(refusal) => {
                    let (verdicts, refusal) =
                        judged.carry_out_capped(round, timers, (part, place), refusal);
                    for (item, verdict) in verdicts {
                        exempt(item, verdict);
                    }
                    PushPlan::Refused(refusal)
                }
            }
        }
    };
    if !matches!(plan, PushPlan::Done(_)) || !facts.is_empty() {
        round.draft.note_partial_push();
    }
    plan
}
