//! Settling several calls together or not at all: the acknowledgments of a transaction.
//!
//! The calls are judged on shadows of their parts, so that nothing has to be undone when one of them is refused, or when
//! something else in the transaction is.

use std::ops::Range;

use queen_model::Refusal;
use queen_record::ids::{Micros, Offset};
use queen_state::{NO_END, State};

use super::ack::{Judged, Moved, advance, results};
use super::failures::Settlement;
use super::judge::judge;
use super::letter::check_letters;
use super::span_acks::SpanAcks;
use super::spans::CursorParts;
use super::{
    AckFacts, AckQuestion, AckResult, CursorKey, Engine, EngineGroup, ItemResult, PartitionAcks,
    Start, Table, head,
};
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
    key: CursorKey,
    change: Change,
}

#[derive(Debug)]
enum Change {
    Ordered(Settlement),
    Spans(SpanAcks),
}

impl BundleStep {
    /// Each with the offsets of its part.
    fn settlements(&self) -> impl Iterator<Item = (Range<Offset>, &Settlement)> {
        let (ordered, pieces) = match &self.change {
            Change::Ordered(settlement) => (Some((Offset(0)..NO_END, settlement)), &[][..]),
            Change::Spans(acks) => (None, &*acks.pieces),
        };
        pieces.iter().map(|piece| (piece.offsets.clone(), &piece.settlement)).chain(ordered)
    }

    /// Notes, for the timeline, that its transaction does more than acknowledge.
    pub fn note_writes(&mut self) {
        match &mut self.change {
            Change::Ordered(settlement) => settlement.late.has_writes = true,
            Change::Spans(acks) => {
                for piece in &mut acks.pieces {
                    piece.settlement.late.has_writes = true;
                }
            }
        }
    }

    /// The offsets that are behind a cursor afterwards, because of it.
    pub fn passed(&self) -> impl Iterator<Item = Range<Offset>> {
        self.settlements().map(|(part, settlement)| part.start..settlement.next_offset())
    }

    /// The offset after the last of them.
    pub fn next_offset(&self) -> Offset {
        self.passed().last().map_or(Offset(0), |range| range.end)
    }

    /// Whether it retries a message because the disk has no room to give it up.
    pub fn waits_for_disk(&self) -> bool {
        self.settlements().any(|(_, settlement)| settlement.waits_for_disk)
    }

    /// Whether it moves a cursor beyond an offset.
    pub fn passes(&self, offset: Offset) -> bool {
        self.passed().any(|range| range.contains(&offset))
    }
}

/// Whether every message of the call was done before it. Such a call in a transaction is the sign of one that committed
/// and is sent again while the lease still lives: what it pushes would be stored twice.
fn settles_nothing(result: &AckResult) -> bool {
    !result.is_empty()
        && result.iter().all(|item| matches!(item, ItemResult::Done { noop: true, .. }))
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
        let last: Table<CursorKey, usize> =
            acks.iter().enumerate().map(|(at, (ack, _))| (key_of(ack), at)).collect();
        let mut shadows: Table<CursorKey, CursorParts> = Table::default();
        let mut steps = Vec::with_capacity(acks.len());
        let (mut questions, mut large) = (Vec::new(), 0);
        // Parts with a question open.
        let mut open: Table<CursorKey, ()> = Table::default();
        let (mut refused, mut too_large) = (None, None);
        let mut letter_bytes = 0;
        for (at, (ack, facts)) in acks.iter().enumerate() {
            let key = key_of(ack);
            if open.contains_key(&key) {
                // What it stands on is not known yet.
                continue;
            }
            let (mut result, bytes, change) =
                match self.judge_one(state, now, (ack, facts), &shadows, letter_bytes) {
                    Judged::NeedLog(question) => {
                        open.insert(key, ());
                        // What is filed is read a few partitions at a time, so that it is known early when it is too much.
                        let is_large = matches!(question, AckQuestion::Messages { .. });
                        if !is_large || large < FILED_FROM_AT_ONCE {
                            large += usize::from(is_large);
                            questions.push((at, question));
                        }
                        continue;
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
                        let decision = &settlement.decided.decision;
                        let bytes = facts.stored_letter_bytes(&ack.call, decision);
                        (results(decision, false), bytes, Change::Ordered(settlement))
                    }
                    Judged::Spans(acks) => {
                        (acks.results.clone(), acks.letter_bytes, Change::Spans(acks))
                    }
                };
            if settles_nothing(&result) && !shadows.contains_key(&key) {
                result.fill(ItemResult::Unresolved);
            }
            if result.contains(&ItemResult::Unresolved) {
                refused = Some((at, result));
                break;
            }
            let step = BundleStep { key, change };
            // A later call on the same cursor must see what this one does.
            if last.get(&key).is_some_and(|last| *last > at) {
                self.shadow(state, &step, &mut shadows);
            }
            letter_bytes += bytes;
            steps.push(step);
        }
        for (ack, _) in acks {
            self.unload_if_idle(head(key_of(ack)));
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
        shadows: &Table<CursorKey, CursorParts>,
        earlier_letter_bytes: u64,
    ) -> Judged {
        let (call, max) = (&ack.call, self.limits.command_bytes_max);
        let key = (call.partition, ack.group);
        let unresolved = || Judged::Unchanged(vec![ItemResult::Unresolved; call.items.len()]);
        let Some(view) = self.view(state, head(key)) else { return unresolved() };
        let mut rules = self.failure_rules(&view);
        rules.room.bytes = rules.room.bytes.saturating_sub(earlier_letter_bytes);
        let parts = match shadows.get(&key) {
            Some(parts) => parts,
            None => match self.load_converted(&view, Start::Stored, now) {
                Some(parts) => parts,
                None => return unresolved(),
            },
        };
        if call.lease.is_some_and(|presented| parts.leased_by(presented).is_none()) {
            // A settled lease is not answered again here: a transaction that repeats is a new one.
            return Judged::Unchanged(vec![ItemResult::LeaseLost; call.items.len()]);
        }
        judge((&view, parts), (call, facts), (&ack.queue, rules), (now, max))
    }

    fn shadow(
        &self,
        state: &State,
        step: &BundleStep,
        shadows: &mut Table<CursorKey, CursorParts>,
    ) {
        let found = self.view(state, head(step.key)).zip(self.parts.of(step.key));
        let Some((view, parts)) = found else { return };
        let parts = shadows.entry(step.key).or_insert_with(|| parts.clone());
        if let Change::Spans(acks) = &step.change {
            for cut in &acks.cuts {
                parts.split(&view, *cut);
            }
        }
        for (offsets, settlement) in step.settlements() {
            if let Some(part) = parts.get_mut(offsets.end)
                && advance((&view, part), settlement, &mut 0) == Moved::LeaseEnds
            {
                (part.lease, part.keys) = (None, None);
            }
        }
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
        for ((ack, facts), BundleStep { key, change }) in acks.iter().zip(steps) {
            let parts = self.load_current_parts(state, key, Start::Stored, now);
            let leased = parts.is_some_and(|it| it.head.lease.is_some());
            let call = (&ack.call, facts);
            answers.push(match (change, self.view(state, head(key))) {
                (Change::Ordered(settlement), view) => {
                    view.inspect(|view| self.carry_out(view, draft, call, &settlement));
                    results(&settlement.decided.decision, leased)
                }
                (Change::Spans(acks), Some(mut view)) => {
                    self.settle_spans(&mut view, draft, call, acks)
                }
                (Change::Spans(acks), None) => acks.results,
            });
        }
        answers
    }
}
