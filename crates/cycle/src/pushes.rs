//! Pushes in the cycle: each part is planned as soon as the log has answered what it must know.

use queen_api::CallError;
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::Refusal;
use queen_planner::draft::Draft;
use queen_planner::push::{PushContext, PushFacts, PushPart, PushPlan, PushVerdict};
use queen_state::State;

use super::timers::Fired;
use super::transaction_facts::TransactionFacts;
use super::{Cycle, Ready, Reply};

/// Parts whose rows are loaded together. With their buckets of the duplicate filter they fit the first-level cache.
const WARMED_PARTS: usize = 32;

/// The verdicts on one part's items, or why all of it was refused.
pub type PartAnswer = Result<Vec<PushVerdict>, Refusal>;

/// A push to be planned.
#[derive(Debug)]
pub struct PushCommand {
    /// Its parts.
    pub parts: Vec<PushPart>,
    /// Where one answer per part goes.
    pub reply: Reply<Vec<PartAnswer>>,
}

/// A push that is not answered yet.
///
/// A part that asked the log keeps what it asked at until it is decided: the overlay holds every hash that came later, so
/// each hash is asked for at most once.
pub(super) struct PendingPush {
    parts: Vec<Option<Part>>,
    answers: Vec<Option<PartAnswer>>,
    open: usize,
    failed: Option<CallError>,
    reply: Reply<Vec<PartAnswer>>,
}

pub(super) struct Part {
    wanted: PushPart,
    facts: PushFacts,
    asked_at: Option<u64>,
    /// The timers whose messages these are, in the order of the items.
    timers: Vec<Fired>,
}

impl PendingPush {
    pub(super) fn answer(self) {
        let answer = match self.failed {
            Some(error) => Err(error),
            None => Ok(self.answers.into_iter().flatten().collect()),
        };
        // A caller that is gone does not change that the messages are stored.
        drop(self.reply.send(answer));
    }
}

impl Part {
    fn new(wanted: PushPart) -> Self {
        Self::of_timers(wanted, Vec::new())
    }

    pub(super) fn of_timers(wanted: PushPart, timers: Vec<Fired>) -> Self {
        Self { wanted, facts: PushFacts::default(), asked_at: None, timers }
    }
}

impl Cycle {
    pub(super) fn push(&mut self, state: &State, draft: &mut Draft<'_>, command: PushCommand) {
        let parts = command.parts.into_iter().map(|part| Some(Part::new(part))).collect();
        self.push_parts(state, draft, parts, command.reply);
    }

    pub(super) fn push_parts(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        parts: Vec<Option<Part>>,
        reply: Reply<Vec<PartAnswer>>,
    ) {
        let open = parts.len();
        let ticket = self.ticket();
        let mut push = PendingPush { answers: vec![None; open], parts, open, failed: None, reply };
        draft.reserve(open);
        for at in 0..open {
            if at % WARMED_PARTS == 0 && open - at > 2 {
                let ahead = push.parts.iter().skip(at).take(WARMED_PARTS).flatten();
                self.push_context(state).warm(ahead.map(|part| &part.wanted));
            }
            self.plan_part(state, draft, (ticket, at), &mut push);
        }
        self.keep_or_answer(draft, ticket, push);
    }

    fn plan_part(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (ticket, at): (u64, usize),
        push: &mut PendingPush,
    ) {
        let Some(mut held) = push.parts.get_mut(at).and_then(Option::take) else { return };
        let is_fired = !held.timers.is_empty();
        if is_fired && !self.drop_unset(state, &mut held.wanted, &mut held.timers) {
            self.decided(held.asked_at);
            push.open -= 1;
            return;
        }
        let mut context = self.push_context(state);
        let part = &held.wanted;
        let answer = match context.plan(draft, part, &held.facts) {
            PushPlan::Done(verdicts) => {
                self.timers_fired(state, draft, &held.wanted, &held.timers);
                Ok(verdicts)
            }
            PushPlan::Refused(refusal) => {
                if is_fired {
                    // Until the next start or leader: it would be refused again each time.
                    tracing::error!(queue = part.queue, "cannot push due timers: {refusal}");
                }
                Err(refusal)
            }
            PushPlan::NeedLog(partition, questions) => {
                let route = queen_record::hash::queue_id(part.tenant, &part.queue);
                let asked_at = held.asked_at.unwrap_or(self.applied);
                if held.asked_at.replace(asked_at).is_none() {
                    *self.asked.entry(asked_at).or_default() += 1;
                }
                let push_at = (ticket, at);
                let of = Known::of(state, partition);
                self.lookups.push(Lookup::Originals { push: push_at, of, route, questions });
                if let Some(slot) = push.parts.get_mut(at) {
                    *slot = Some(held);
                }
                return;
            }
        };
        self.decided(held.asked_at);
        if let Some(slot) = push.answers.get_mut(at) {
            *slot = Some(answer);
        }
        push.open -= 1;
    }

    pub(super) fn push_context<'a>(&'a mut self, state: &'a State) -> PushContext<'a> {
        PushContext {
            state,
            overlay: &mut self.overlay,
            filter: &self.filter,
            order: &mut self.order,
            limits: &self.limits.planning,
            plan: self.proposed + 1,
        }
    }

    pub(super) fn originals_found(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (ticket, at): (u64, usize),
        facts: Result<PushFacts, LookupError>,
    ) {
        if self.transactions.contains_key(&ticket) {
            let put = facts.map(|found| {
                move |facts: &mut dyn TransactionFacts| {
                    if let Some(facts) = facts.of_push(at) {
                        facts.extend(found);
                    }
                }
            });
            return self.transaction_fact(state, draft, ticket, put);
        }
        let Some(mut push) = self.pushes.remove(&ticket) else { return };
        match facts {
            Ok(facts) => {
                if let Some(part) = push.parts.get_mut(at).and_then(Option::as_mut) {
                    part.facts.extend(facts);
                }
                self.plan_part(state, draft, (ticket, at), &mut push);
            }
            Err(error) => {
                push.failed = Some(self.lookup_failed(&error));
                push.open -= 1;
                let part = push.parts.get_mut(at).and_then(Option::take);
                if let Some(part) = &part {
                    self.timers_failed(draft.now(), &part.timers);
                }
                self.decided(part.and_then(|part| part.asked_at));
            }
        }
        self.keep_or_answer(draft, ticket, push);
    }

    /// A part is decided: hashes that were kept for its question may leave the overlay.
    pub(super) fn decided(&mut self, asked_at: Option<u64>) {
        let Some(asked_at) = asked_at else { return };
        if let Some(count) = self.asked.get_mut(&asked_at) {
            *count -= 1;
            if *count == 0 {
                self.asked.remove(&asked_at);
                self.retire_hashes();
            }
        }
    }

    fn keep_or_answer(&mut self, draft: &Draft<'_>, ticket: u64, push: PendingPush) {
        if push.open == 0 {
            self.after_plan(draft, Ready::Push(push));
        } else {
            self.pushes.insert(ticket, push);
        }
    }

    /// Notes damage for the shell and turns it into the caller's error.
    pub(super) fn lookup_failed(&mut self, error: &LookupError) -> CallError {
        self.damage = Some(error.into());
        CallError::Internal(error.to_string())
    }
}
