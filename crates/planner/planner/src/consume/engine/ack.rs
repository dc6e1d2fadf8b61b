//! Acks: of one call, of a transaction, and of a stream processor's batch.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use queen_ops::consume::{BatchSettled, BatchStep};
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Draft;
use queen_planner_ingest::overlay::QueueView;
use queen_record::ids::{Micros, Offset, PartitionId, TxHash, Uuid};
use queen_scheduler::Ended;
use queen_state::State;

use super::Engine;
use crate::ack::Verdict;
use crate::consume::outcomes::{Filing, check_letters};
use crate::consume::settling::{
    AckContext, Acks, Backoff, Bundle, FailureRules, Settlement, Undecided, completed_ids, decide,
    unsettled_among,
};
use crate::consume::{
    AckFacts, AckOutcome, AckQuestion, AckResult, BatchDecision, BundleStep, BundleVerdict,
    CursorMove, CursorParts, EngineGroup, GroupAcks, ItemResult, PartitionAcks, Unsettled, View,
    head,
};

impl Engine {
    /// Settles the items of one call for one partition and lease.
    pub fn acknowledge(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        group: EngineGroup,
        queue: &QueueView,
        call: &PartitionAcks,
        facts: &AckFacts,
    ) -> AckOutcome {
        let (key, now) = ((call.partition, group), draft.now());
        let Some(mut view) = self.view(state, head(key)) else {
            return AckOutcome::Done(vec![ItemResult::Unresolved; call.items.len()]);
        };
        let rules = self.failure_rules(&view);
        let has_failures = call.items.iter().any(|item| item.verdict != Verdict::Completed);
        let is_applied = has_failures && self.cursors.is_applied(key);
        let cx = AckContext {
            view: &view,
            call,
            facts,
            queue,
            rules,
            now,
            is_applied,
            confirms_repeats: true,
        };
        // 1. Load the cursor, and end its expired leases.
        let parts = self.load_converted(&view, Start::Stored, now);
        // 2. Place each item, and decide, without changing anything.
        let undecided = match decide_on(&cx, parts) {
            // 3. Make the dead letters, move the cursor, and offer the rest of the partition.
            Ok(acks) => {
                return AckOutcome::Done(self.carry_out(&mut view, draft, call, facts, acks));
            }
            Err(undecided) => undecided,
        };
        self.unload_if_idle(view.key);
        match undecided {
            Undecided::Unchanged(results) => AckOutcome::Done(results),
            Undecided::NeedLog(question) => AckOutcome::NeedLog(question),
            Undecided::Refused(refusal) => AckOutcome::Refused(refusal),
        }
    }

    /// The indexes of the negative acks that `results` rejects because their unordered jobs have
    /// been completed.
    #[cold]
    pub fn overtaken_items(
        &mut self,
        state: &State,
        group: EngineGroup,
        call: &PartitionAcks,
        facts: &AckFacts,
        results: &[ItemResult],
    ) -> Vec<usize> {
        let key = (call.partition, group);
        let view = self.view(state, head(key));
        let Some((view, parts)) = view.zip(self.load_cursor(state, key, Start::Stored)) else {
            return Vec::new();
        };
        let mut found = Vec::new();
        if parts.uses_spans(&view) {
            let is_completed = LazyCell::new(|| completed_ids(&view, parts, facts));
            let items = call.items.iter().zip(results).enumerate().filter(|(_, (item, result))| {
                item.verdict != Verdict::Completed
                    && !matches!(result, ItemResult::Done { .. })
                    && is_completed(item.hash)
            });
            found.extend(items.map(|(at, _)| at));
        }
        self.unload_if_idle(view.key);
        found
    }

    pub(super) fn failure_rules(&self, view: &View<'_>) -> FailureRules {
        FailureRules::new(view, self.disk.letter_room(), self.limits.command_bytes_max)
    }

    /// Carries out a decision on a loaded cursor, piece by piece.
    fn carry_out(
        &mut self,
        view: &mut View<'_>,
        draft: &mut Draft<'_>,
        call: &PartitionAcks,
        facts: &AckFacts,
        acks: Acks,
    ) -> AckResult {
        if acks.pieces.is_empty() {
            self.unload_if_idle(view.key);
        } else if acks.always_writes() {
            self.cursors.mark_dirty(view.key);
        }
        self.split(view, &acks.cuts);
        for piece in &acks.pieces {
            view.key.2 = piece.offsets.end;
            self.settle(view, draft, piece.call.as_ref().unwrap_or(call), facts, &piece.settlement);
        }
        if !acks.cuts.is_empty() {
            self.close_settled(view, acks.cuts);
        }
        acks.results
    }

    /// Makes the dead letters of a settlement, delays its key, and moves its part.
    pub(super) fn settle(
        &mut self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        call: &PartitionAcks,
        facts: &AckFacts,
        settlement: &Settlement,
    ) {
        let (key, now, decision) = (view.key, draft.now(), &settlement.decided.decision);
        if let Some(part) = decision.dead.first().and_then(|_| self.cursors.get(key)) {
            let filing = Filing {
                key,
                group: self.groups.get(key.1),
                part,
                call,
                facts,
                decision,
                is_expiry: settlement.is_expiry,
            };
            self.letters.file(draft, &mut self.disk, &filing);
        }
        let waited_us = call.items.iter().map(|item| item.waited_us).max().unwrap_or(0);
        if settlement.only_completes {
            return self.advance(view, settlement, (now, waited_us), None, 0);
        }
        let failed = self.flows.count_failures(view, call, settlement);
        if let Some(delay_ms) = settlement.key_delay_ms(call) {
            self.limiter(view.state).delay_key(key, Micros(now.0 + i64::from(delay_ms) * 1000));
        }
        let backoff = Backoff { view, default_delay_ms: self.default_retry_delay_ms };
        self.advance(view, settlement, (now, waited_us), backoff.after(draft, settlement), failed);
    }

    /// Moves a part as decided, and keeps it out of the ready list until `retry_at`.
    fn advance(
        &mut self,
        view: &View<'_>,
        settlement: &Settlement,
        (now, waited_us): (Micros, u32),
        retry_at: Option<Micros>,
        failed: u64,
    ) {
        let (key, is_settled) = (view.key, settlement.decided.decision.settled);
        settlement.held().inspect(|offset| self.letters.note_held(key, *offset));
        let Some(part) = self.cursors.get(key) else { return };
        let mut passed = part.wanted().0.saturating_sub(part.lease_low.0);
        if let Some(lease) = part.lease.filter(|_| is_settled) {
            passed = view.log(part).count(part.lease_low..Offset(lease.batch_end.0 + 1));
            self.readiness.drained(key.1, passed, now.0 - lease.acquired.0);
        }
        let (is_trial, lease_id) = (part.retry.trial.is_some(), part.lease.map(|it| it.worker));
        self.events.settled(view, part, settlement, now, retry_at);
        let Some(advanced) = self.cursors.advance(view, settlement, retry_at) else { return };
        let result = self.flows.count_result(view, lease_id, advanced.completed);
        result.failed += failed;
        if let Some(lease) = advanced.ended {
            result.timed += if is_settled { passed } else { passed + advanced.completed + 1 };
            let lease_us = (now.0 - lease.acquired.0 - i64::from(waited_us)).max(0);
            result.lease_us = lease_us;
            if settlement.lacks_handler() {
                self.throttles.refund(key, passed + advanced.completed);
            }
            self.throttles.release(key, Ended::After { lease_us });
            if is_trial && advanced.completed == 0 && !view.row.is_line() {
                self.readiness.pause_trials((key.0, key.1), lease_us, now);
            }
            if !is_settled {
                self.queue_if_final(key);
            }
        }
        match retry_at {
            Some(until) => self.readiness.wait(&mut self.cursors, key, until),
            None => drop(self.readiness.end_wait(&mut self.cursors, key)),
        }
        self.close_settled(view, [key.2]);
        if advanced.is_changed || retry_at.is_some() {
            self.mark_dirty(key);
        } else {
            self.unload_if_idle(key);
        }
        self.offer_rest(view.state, key);
    }
}

/// Transactions.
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
        let mut bundle = Bundle::new(acks);
        let refused = acks.iter().enumerate().find_map(|(at, (ack, facts))| {
            let key = Some(ack.key()).filter(|key| !bundle.is_open(*key))?;
            let decided = self.decide_in(&bundle, state, now, ack, facts);
            let loaded = || self.view(state, head(key)).zip(self.cursors.of(key));
            bundle.add(at, key, decided, loaded).break_value()
        });
        for (ack, _) in acks {
            self.unload_if_idle(head(ack.key()));
        }
        refused.unwrap_or_else(|| bundle.verdict())
    }

    /// Decides a call on what the earlier calls of its transaction leave.
    fn decide_in(
        &mut self,
        bundle: &Bundle,
        state: &State,
        now: Micros,
        ack: &GroupAcks,
        facts: &AckFacts,
    ) -> Result<Acks, Undecided> {
        let (key, call) = (ack.key(), &ack.call);
        let view = self.view(state, head(key));
        let view = &view.ok_or_else(|| Undecided::all(call, ItemResult::Unresolved))?;
        let rules = self.failure_rules(view).after(bundle.letter_bytes());
        let parts = bundle.copy_of(key).or_else(|| self.load_converted(view, Start::Stored, now));
        if parts.zip(call.lease).is_some_and(|(parts, lease)| parts.leased_by(lease).is_none()) {
            // A repeated transaction is a new one, so a settled lease is not confirmed again.
            return Err(Undecided::all(call, ItemResult::LeaseLost));
        }
        let queue = &ack.queue;
        decide_on(
            &AckContext {
                view,
                call,
                facts,
                queue,
                rules,
                now,
                is_applied: false,
                confirms_repeats: false,
            },
            parts,
        )
    }

    /// Carries out what was judged to hold; returns the results of each call.
    pub fn settle_transaction(
        &mut self,
        state: &State,
        draft: &mut Draft<'_>,
        acks: &[(GroupAcks, AckFacts)],
        steps: Vec<BundleStep>,
    ) -> Vec<AckResult> {
        let settle = |((ack, facts), step): (&(GroupAcks, AckFacts), BundleStep)| {
            let BundleStep { key, acks: mut decided } = step;
            let parts = self.load_current(state, key, Start::Stored, draft.now());
            decided.set_head_leased(parts.is_some_and(|it| it.head.lease.is_some()));
            match self.view(state, head(key)) {
                Some(mut view) => self.carry_out(&mut view, draft, &ack.call, facts, decided),
                None => decided.results,
            }
        };
        acks.iter().zip(steps).map(settle).collect()
    }

    /// Finds the messages of `wanted` that a move would overtake. Changes nothing.
    ///
    /// # Errors
    /// The log must be asked first.
    pub fn unsettled_before<'w, T>(
        &mut self,
        (state, now): (&State, Micros),
        (key, step, facts): ((PartitionId, EngineGroup), CursorMove<'_>, &AckFacts),
        wanted: &'w BTreeMap<TxHash, T>,
    ) -> Result<Unsettled<'w, T>, AckQuestion> {
        let start =
            if matches!(step, CursorMove::Position(_)) { Start::All } else { Start::Stored };
        let found = match (self.view(state, head(key)), self.load_current(state, key, start, now)) {
            (Some(view), Some(parts)) => unsettled_among(&view, parts, step, facts, wanted),
            (_, parts) => Ok(Unsettled::before_first(step, parts.map(|it| it.head.wanted()))),
        };
        self.unload_if_idle(head(key));
        found
    }
}

/// The batches of stream processors.
impl Engine {
    /// Judges a step of whoever holds a partition under `lease`; nothing when that lease is not live, or when
    /// it is no longer known which messages the step counts. Changes nothing.
    pub fn judge_batch(
        &mut self,
        state: &State,
        now: Micros,
        key: (PartitionId, EngineGroup),
        (lease, step): (Option<Uuid>, BatchStep),
    ) -> Option<BatchDecision> {
        let view = self.view(state, head(key))?;
        let part = &self.load_current(state, key, Start::Stored, now)?.head;
        let decision = BatchDecision::of(&view, part, lease, step);
        self.unload_if_idle(view.key);
        decision
    }

    /// Carries out what was judged in this same plan.
    pub fn settle_batch(
        &mut self,
        state: &State,
        now: Micros,
        key: (PartitionId, EngineGroup),
        decision: &BatchDecision,
    ) -> BatchSettled {
        let BatchDecision(settlement) = decision;
        let found = self.view(state, head(key)).zip(self.load_cursor(state, key, Start::Stored));
        let Some((view, CursorParts { head: part, .. })) = found else {
            return BatchSettled::default();
        };
        let count = view.log(part).count(part.wanted()..settlement.next_offset());
        self.advance(&view, settlement, (now, 0), None, 0);
        BatchSettled { count, released: settlement.decided.decision.release }
    }
}

fn decide_on(cx: &AckContext<'_>, parts: Option<&CursorParts>) -> Result<Acks, Undecided> {
    decide(cx, parts.ok_or_else(|| Undecided::all(cx.call, ItemResult::Unresolved))?)
}
