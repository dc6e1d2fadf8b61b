//! Settling several calls together or not at all: the acknowledgments of a transaction.
//!
//! The calls are judged on shadows of their parts, so that nothing has to be undone when one of them is refused, or when
//! something else in the transaction is.

use queen_model::Refusal;
use queen_record::ids::{Micros, Offset};
use queen_state::State;

use super::ack::{Judged, Moved, advance, judge, results};
use super::failures::Settlement;
use super::letter::check_letters;
use super::part::Part;
use super::{
    AckFacts, AckQuestion, AckResult, Engine, EngineGroup, ItemResult, PartKey, PartitionAcks,
    Start, Table,
};
use crate::ack::{AckDecision, ItemVerdict};
use crate::draft::Draft;
use crate::overlay::QueueView;

/// Partitions of one call whose messages are read at once to be filed: megabytes each.
pub const FILED_FROM_AT_ONCE: usize = 8;

/// One call of a transaction.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupAcks {
    /// The group that settles.
    pub group: EngineGroup,
    /// The partition's queue.
    pub queue: QueueView,
    /// What is settled.
    pub call: PartitionAcks,
}

impl GroupAcks {
    /// The arguments are the fields of the same names.
    pub fn new(group: EngineGroup, queue: QueueView, call: PartitionAcks) -> Self {
        Self { group, queue, call }
    }
}

/// What a transaction's calls come to.
#[derive(Debug)]
pub enum BundleVerdict {
    /// All hold: carried out with [`Engine::settle_transaction`] in this same plan.
    Holds(Vec<BundleStep>),
    /// The log must be asked first: the question of each call that needs one.
    NeedLog(Vec<(usize, AckQuestion)>),
    /// One does not hold.
    Refused {
        /// Which call.
        at: usize,
        /// The results of its items.
        result: AckResult,
    },
    /// They cannot be stored: together they would file more dead letters than one command may write, or one would settle a
    /// message alone where that is not possible.
    TooLarge(Refusal),
}

/// One decision of a bundle.
#[derive(Debug)]
pub struct BundleStep {
    key: PartKey,
    settlement: Settlement,
}

impl BundleStep {
    /// The first offset that the cursor has not passed afterwards.
    pub fn next_offset(&self) -> Offset {
        self.settlement.next_offset()
    }

    /// Whether it retries a message because the disk has no room to give it up.
    pub fn waits_for_disk(&self) -> bool {
        self.settlement.waits_for_disk
    }

    /// Whether it moves the cursor beyond an offset.
    pub fn passes(&self, offset: Offset) -> bool {
        offset < self.next_offset()
    }
}

/// Whether every message of the call was done before it. Such a call in a transaction is the sign of one that committed
/// and is sent again while the lease still lives: what it pushes would be stored twice.
fn settles_nothing(decision: &AckDecision) -> bool {
    !decision.items.is_empty() && decision.items.iter().all(|item| *item == ItemVerdict::Noop)
}

impl Engine {
    /// Judges all calls in order, each on what those before it left; changes nothing.
    pub fn judge_transaction(
        &mut self,
        state: &State,
        now: Micros,
        acks: &[(GroupAcks, AckFacts)],
    ) -> BundleVerdict {
        let max = self.limits.command_bytes_max;
        if let Err(refusal) = check_letters(acks.iter().map(|(_, facts)| facts), max) {
            return BundleVerdict::TooLarge(refusal);
        }
        let key_of = |ack: &GroupAcks| (ack.call.partition, ack.group);
        // The last call on each part.
        let last: Table<PartKey, usize> =
            acks.iter().enumerate().map(|(at, (ack, _))| (key_of(ack), at)).collect();
        let mut shadows: Table<PartKey, Part> = Table::default();
        let mut steps = Vec::with_capacity(acks.len());
        let (mut questions, mut large) = (Vec::new(), 0);
        // Parts with a question open.
        let mut open: Table<PartKey, ()> = Table::default();
        let (mut refused, mut too_large) = (None, None);
        let mut letter_bytes = 0;
        for (at, (ack, facts)) in acks.iter().enumerate() {
            let key = key_of(ack);
            if open.contains_key(&key) {
                // What it stands on is not known yet.
                continue;
            }
            match self.judge_one(state, now, (ack, facts), &shadows, letter_bytes) {
                Judged::NeedLog(question) => {
                    open.insert(key, ());
                    // What is filed is read a few partitions at a time, so that it is known early when it is too much.
                    let is_large = matches!(question, AckQuestion::Messages { .. });
                    if !is_large || large < FILED_FROM_AT_ONCE {
                        large += usize::from(is_large);
                        questions.push((at, question));
                    }
                }
                Judged::Refused(refusal) => {
                    too_large = Some(refusal);
                    break;
                }
                Judged::Unchanged(result) => {
                    refused = Some((at, result));
                    break;
                }
                Judged::Decided(settlement) => {
                    let mut result = results(&settlement.decided.decision, false);
                    if settles_nothing(&settlement.decided.decision) && !shadows.contains_key(&key)
                    {
                        result.fill(ItemResult::Unresolved);
                    }
                    if result.contains(&ItemResult::Unresolved) {
                        refused = Some((at, result));
                        break;
                    }
                    // A later call on the same part must see what this one does.
                    if last.get(&key).is_some_and(|last| *last > at) {
                        self.shadow(state, key, &settlement, &mut shadows);
                    }
                    letter_bytes +=
                        facts.stored_letter_bytes(&ack.call, &settlement.decided.decision);
                    steps.push(BundleStep { key, settlement });
                }
            }
        }
        for (ack, _) in acks {
            self.unload_if_idle(key_of(ack));
        }
        if let Some(refusal) = too_large {
            return BundleVerdict::TooLarge(refusal);
        }
        match refused {
            Some((at, result)) => BundleVerdict::Refused { at, result },
            None if questions.is_empty() => BundleVerdict::Holds(steps),
            None => BundleVerdict::NeedLog(questions),
        }
    }

    fn judge_one(
        &mut self,
        state: &State,
        now: Micros,
        (ack, facts): (&GroupAcks, &AckFacts),
        shadows: &Table<PartKey, Part>,
        earlier_letter_bytes: u64,
    ) -> Judged {
        let (call, max) = (&ack.call, self.limits.command_bytes_max);
        let key = (call.partition, ack.group);
        let unresolved = || Judged::Unchanged(vec![ItemResult::Unresolved; call.items.len()]);
        let Some(view) = self.view(state, key) else { return unresolved() };
        let mut rules = self.failure_rules(&view);
        rules.room.bytes = rules.room.bytes.saturating_sub(earlier_letter_bytes);
        let part = match shadows.get(&key) {
            Some(part) => part,
            None => match self.load_current(state, key, Start::Stored, now) {
                Some(part) => part,
                None => return unresolved(),
            },
        };
        if let Some(presented) = call.lease
            && part.live_lease(now).is_none_or(|lease| Some(lease.worker) != presented)
        {
            // A settled lease is not answered again here: a transaction that repeats is a new one.
            return Judged::Unchanged(vec![ItemResult::LeaseLost; call.items.len()]);
        }
        judge((&view, part), (call, facts), (&ack.queue, rules), (now, max))
    }

    fn shadow(
        &self,
        state: &State,
        key: PartKey,
        settlement: &Settlement,
        shadows: &mut Table<PartKey, Part>,
    ) {
        let before = shadows.get(&key).or_else(|| self.parts.get(key));
        let (Some(view), Some(mut part)) = (self.view(state, key), before.cloned()) else { return };
        if advance((&view, &mut part), settlement, &mut 0) == Moved::LeaseEnds {
            (part.lease, part.keys) = (None, None);
        }
        shadows.insert(key, part);
    }

    /// Carries out what was judged to hold; returns the results of each call.
    pub fn settle_transaction(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        acks: &[(GroupAcks, AckFacts)],
        steps: Vec<BundleStep>,
    ) -> Vec<AckResult> {
        let now = draft.now();
        let mut answers = Vec::with_capacity(steps.len());
        for ((ack, facts), BundleStep { key, settlement }) in acks.iter().zip(steps) {
            let leased = self
                .load_current(state, key, Start::Stored, now)
                .is_some_and(|it| it.lease.is_some());
            if let Some(view) = self.view(state, key) {
                self.carry_out(&view, draft, (&ack.call, facts), &settlement);
            }
            answers.push(results(&settlement.decided.decision, leased));
        }
        answers
    }
}
