//! Pushes in the cycle: each part is planned as soon as the log has answered what it must know.

use std::collections::BTreeMap;

use queen_api::CallError;
use queen_lookup::{Known, Lookup, LookupError};
use queen_model::Refusal;
use queen_planner::draft::Draft;
use queen_planner::push::{PushContext, PushFacts, PushPart, PushPlan, PushVerdict};
use queen_state::State;

use super::timers::Fired;
use super::transaction_facts::TransactionFacts;
use super::{Cycle, Ready, Reply, spare_parts};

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
    parts: Vec<PushPart>,
    /// For each part, the timers whose messages these are, in the order of the items. Empty for the push of a client.
    timers: Vec<Vec<Fired>>,
    /// The parts that are not decided, by position.
    waiting: BTreeMap<usize, Asked>,
    answers: Vec<Option<PartAnswer>>,
    failed: Option<CallError>,
    reply: Reply<Vec<PartAnswer>>,
}

/// What a part has learned from the log, and the last applied entry when it first asked.
#[derive(Default)]
struct Asked {
    facts: PushFacts,
    at: Option<u64>,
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

impl Cycle {
    pub(super) fn push(&mut self, state: &State, draft: &mut Draft<'_>, command: PushCommand) {
        self.push_parts(state, draft, command, Vec::new());
    }

    pub(super) fn push_parts(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        PushCommand { parts, reply }: PushCommand,
        timers: Vec<Vec<Fired>>,
    ) {
        let (count, ticket) = (parts.len(), self.ticket());
        let (answers, waiting) = (vec![None; count], BTreeMap::new());
        let mut push = PendingPush { parts, timers, waiting, answers, failed: None, reply };
        draft.reserve(count);
        for at in 0..count {
            if at % WARMED_PARTS == 0 && count - at > 2 {
                self.push_context(state).warm(push.parts.iter().skip(at).take(WARMED_PARTS));
            }
            self.plan_part(state, draft, (ticket, at), &mut push, Asked::default());
        }
        self.keep_or_answer(draft, ticket, push);
    }

    fn plan_part(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        (ticket, at): (u64, usize),
        push: &mut PendingPush,
        mut asked: Asked,
    ) {
        let Some(part) = push.parts.get_mut(at) else { return };
        if push.timers.get_mut(at).is_some_and(|timers| !self.drop_unset(state, part, timers)) {
            return self.decided(asked.at);
        }
        let timers = push.timers.get(at);
        let answer = match self.push_context(state).plan(draft, part, &asked.facts) {
            PushPlan::Done(verdicts) => {
                if let Some(timers) = timers {
                    self.timers_fired(state, draft, part, timers);
                }
                Ok(verdicts)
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
                    asked.at = Some(self.applied);
                    *self.asked.entry(self.applied).or_default() += 1;
                }
                let of = Known::of(state, partition);
                self.lookups.push(Lookup::Originals { push: (ticket, at), of, route, questions });
                push.waiting.insert(at, asked);
                return;
            }
        };
        self.decided(asked.at);
        if let Some(slot) = push.answers.get_mut(at) {
            *slot = Some(answer);
        }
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
        if let Some(mut asked) = push.waiting.remove(&at) {
            match facts {
                Ok(facts) => {
                    asked.facts.extend(facts);
                    self.plan_part(state, draft, (ticket, at), &mut push, asked);
                }
                Err(error) => {
                    push.failed = Some(self.lookup_failed(&error));
                    if let Some(timers) = push.timers.get(at) {
                        self.timers_failed(draft.now(), timers);
                    }
                    self.decided(asked.at);
                }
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

    fn keep_or_answer(&mut self, draft: &Draft<'_>, ticket: u64, mut push: PendingPush) {
        if push.waiting.is_empty() {
            spare_parts::recycle(std::mem::take(&mut push.parts));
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
