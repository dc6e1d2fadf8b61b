//! Settling messages: resolves what a call names, decides, and moves the cursor.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::{Lease, Refusal, Released};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, TxHash, Uuid};
use queen_state::{NO_END, State};

use super::failures::Settlement;
use super::judge::judge;
use super::letter::DeadMessage;
use super::part::Part;
use super::span_acks::SpanAcks;
use super::throttle::Ended;
use super::view::View;
use super::{Engine, EngineGroup, PartKey, Start, cursor_key, head, queue_of};
use crate::ack::{AckDecision, ItemVerdict, Marker, Reason, Step, Verdict};
use crate::draft::Draft;
use crate::overlay::QueueView;

/// How far below the cursor a message is still recognised.
pub(super) const RECOGNISED_BELOW: u64 = 65_536;

/// The acknowledgment of one message.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageAck {
    /// Hash of the transactionId.
    pub hash: TxHash,
    /// The verdict.
    pub verdict: Verdict,
    /// Reason, for a dead letter.
    pub error: Option<String>,
    /// The redelivery delay that replaces the queue's policy.
    pub delay_ms: Option<u32>,
    /// Whether that delay applies to every partition of the same key.
    pub delays_key: bool,
    /// Whether that delay is for room under a cap or quota.
    pub waits_for_room: bool,
}

impl MessageAck {
    /// An acknowledgment without a delay.
    pub fn new(hash: TxHash, verdict: Verdict, error: Option<String>) -> Self {
        Self { hash, verdict, error, delay_ms: None, delays_key: false, waits_for_room: false }
    }
}

/// The acknowledgments of one call for one partition and lease.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionAcks {
    /// The caller's tenant.
    pub tenant: Tenant,
    /// The partition.
    pub partition: PartitionId,
    /// Whether the call presents a lease, and which; a text that is no UUID matches none.
    pub lease: Option<Option<Uuid>>,
    /// In input order.
    pub items: Vec<MessageAck>,
}

impl PartitionAcks {
    /// The arguments are the fields of the same names.
    pub fn new(
        tenant: Tenant,
        partition: PartitionId,
        lease: Option<Option<Uuid>>,
        items: Vec<MessageAck>,
    ) -> Self {
        Self { tenant, partition, lease, items }
    }
}

/// What the log knows about the messages of a call.
#[derive(Clone, Debug, Default)]
pub struct AckFacts {
    /// Offsets found under each hash, ascending.
    pub offsets: HashMap<TxHash, Vec<Offset>, FixedState>,
    /// Messages to be dead-lettered.
    pub messages: HashMap<Offset, DeadMessage, FixedState>,
}

/// A question to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckQuestion {
    /// Where the messages of these hashes stand, between two offsets, both included.
    Offsets {
        /// Routes to the partition's log.
        route: QueueId,
        /// Hashes that are not in the leased batch.
        hashes: Vec<TxHash>,
        /// First offset of interest.
        from: Offset,
        /// Last offset of interest.
        to: Offset,
    },
    /// The messages at these offsets.
    Messages {
        /// Routes to the partition's log.
        route: QueueId,
        /// Ascending.
        offsets: Vec<Offset>,
    },
}

/// One item's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemResult {
    /// Taken.
    Done {
        /// The lease ended with this call.
        released: bool,
        /// The message was dead-lettered.
        dead_lettered: bool,
        /// A `completed` at or below the cursor.
        noop: bool,
    },
    /// The lease presented is not the partition's live lease.
    LeaseLost,
    /// The id resolves to nothing that can be acknowledged so.
    Unresolved,
}

/// The result of a call: one per item.
pub type AckResult = Vec<ItemResult>;

/// What became of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AckOutcome {
    /// Decided.
    Done(AckResult),
    /// Not decided, nothing changed: ask the log, then call again.
    NeedLog(AckQuestion),
    /// It would file more than one command may write, or settle a message alone where that cannot be stored; nothing changed.
    Refused(Refusal),
}

/// What a call would do to a cursor; nothing has changed yet.
pub(super) enum Judged {
    /// It moves the cursor as decided.
    Decided(Settlement),
    /// It moves spans as decided.
    Spans(SpanAcks),
    /// It changes nothing: its lease is lost, or it repeats a settled one.
    Unchanged(AckResult),
    /// The log must be asked first.
    NeedLog(AckQuestion),
    /// It cannot be stored.
    Refused(Refusal),
}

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
        let key = head((call.partition, group));
        let (now, max) = (draft.now(), self.limits.command_bytes_max);
        let unresolved = || AckOutcome::Done(vec![ItemResult::Unresolved; call.items.len()]);
        let Some(mut view) = self.view(state, key) else { return unresolved() };
        let rules = self.failure_rules(&view);
        let Some(parts) = self.load_converted(&view, Start::Stored, now) else {
            return unresolved();
        };
        let leased = parts.head.lease.is_some();
        match judge((&view, parts), (call, facts), (queue, rules), (now, max)) {
            Judged::NeedLog(question) => {
                self.unload_if_idle(key);
                AckOutcome::NeedLog(question)
            }
            Judged::Refused(refusal) => {
                self.unload_if_idle(key);
                AckOutcome::Refused(refusal)
            }
            Judged::Unchanged(mut result) => {
                if self.parts.is_applied(cursor_key(key)) && queue.files_dead_letters {
                    self.refuse_late_failures(state, key, (call, facts), &mut result);
                }
                self.unload_if_idle(key);
                AckOutcome::Done(result)
            }
            Judged::Spans(acks) => {
                AckOutcome::Done(self.settle_spans(&mut view, draft, (call, facts), acks))
            }
            Judged::Decided(settlement) => {
                self.carry_out(&view, draft, (call, facts), &settlement);
                AckOutcome::Done(results(&settlement.decided.decision, leased))
            }
        }
    }

    /// A negative ack under a settled lease is a repeat only if its message was dead-lettered. Otherwise a later ack completed the
    /// message, and the consumer must learn that the failure was not recorded.
    fn refuse_late_failures(
        &self,
        state: &State,
        key: PartKey,
        (call, facts): (&PartitionAcks, &AckFacts),
        results: &mut AckResult,
    ) {
        let Some(queue) = queue_of(state, key.0) else { return };
        let group = queue.group(&self.groups.get(key.1).name).map(|group| group.number);
        let is_dead = |offset: &Offset| {
            queue
                .dead_letters_at(key.0, signed(*offset)..=signed(*offset))
                .any(|row| Some(row.group) == group)
        };
        for (item, result) in call.items.iter().zip(results) {
            if item.verdict != Verdict::Completed
                && matches!(result, ItemResult::Done { .. })
                && !facts.offsets.get(&item.hash).is_some_and(|offsets| offsets.iter().any(is_dead))
            {
                *result = ItemResult::LeaseLost;
            }
        }
    }

    /// The name of another group that holds a partition: under `lease`, or under any lease if that is `None`.
    pub fn other_holder(
        &self,
        (partition, group): (PartitionId, EngineGroup),
        lease: Option<Uuid>,
    ) -> Option<&str> {
        let own = self.groups.get(group);
        let holds = |group: EngineGroup| {
            let is_held = |part: &Part| {
                part.lease.is_some_and(|held| lease.is_none_or(|lease| held.worker == lease))
            };
            self.parts.of((partition, group)).is_some_and(|parts| parts.find(is_held).is_some())
        };
        if holds(group) {
            return None;
        }
        let groups = self.groups.of_queue(own.tenant, &own.queue);
        groups.iter().find(|other| holds(**other)).map(|other| &*self.groups.get(*other).name)
    }

    /// Files the dead letters of a call, moves the cursor, and starts the wait for a retry.
    pub(super) fn carry_out(
        &mut self,
        view: &View<'_>,
        draft: &mut Draft<'_>,
        (call, facts): (&PartitionAcks, &AckFacts),
        settlement: &Settlement,
    ) {
        let decision = &settlement.decided.decision;
        self.file(draft, view.key, (call, facts, decision));
        let is_failure = |(item, result): &(&MessageAck, &ItemVerdict)| {
            matches!(item.verdict, Verdict::Failed | Verdict::Dead)
                && matches!(result, ItemVerdict::Done | ItemVerdict::DeadLettered)
        };
        let failed = call.items.iter().zip(&decision.items).filter(is_failure).count();
        if failed + decision.dead.len() > 0 {
            let flow = self.flow_of(view);
            flow.failed += failed as u64;
            flow.dead_lettered += decision.dead.len() as u64;
        }
        self.delay_key_of(view, (call, decision), draft.now());
        let retry_at = self.retry_time(view, draft, settlement);
        self.settle(view, settlement, draft.now(), retry_at);
    }

    /// Moves the cursor as decided, and keeps the partition back until `retry_at`.
    pub(super) fn settle(
        &mut self,
        view: &View<'_>,
        settlement: &Settlement,
        now: Micros,
        retry_at: Option<Micros>,
    ) {
        let (key, is_settled) = (view.key, settlement.decided.decision.settled);
        settlement.held().inspect(|offset| self.letters.note_held(key, *offset));
        let Some(parts) = self.parts.of_mut(cursor_key(key)) else { return };
        let gives_up =
            |it: &Step| matches!(it, Step::Pass(_, Reason::DeadLettered | Reason::Dropped));
        if key.2 != NO_END && settlement.decided.steps.iter().any(gives_up) {
            parts.note_give_up(view, now);
        }
        let Some(part) = parts.get_mut(key.2) else { return };
        if let Some(lease) = part.lease.filter(|_| is_settled) {
            let messages = view.log(part).count(part.lease_low..Offset(lease.batch_end.0 + 1));
            self.groups.get_mut(key.1).drained(messages, now.0 - lease.acquired.0);
        }
        self.events.settled(view, part, settlement, now, retry_at);
        let mut completed = 0;
        let moved = advance((view, part), settlement, &mut completed);
        if let Some(until) = retry_at {
            // Where no failure is stored, this says which message waits.
            part.attempt_offset = part.attempt_offset.or(Some(part.wanted()));
            (part.retry.not_before, part.reserved) = (Some(until), None);
        }
        let ended = part.lease.filter(|_| moved == Moved::LeaseEnds);
        if completed > 0 {
            let next = part.wanted();
            parts.note_success(view, next, now);
        }
        self.flow_of(view).completed += completed;
        if let Some(lease) = ended {
            self.throttles.release(key, Ended::After { lease_us: now.0 - lease.acquired.0 });
            self.end_lease(key);
            if !is_settled {
                self.queue_if_final(key);
            }
        }
        match retry_at {
            Some(until) => self.waits.insert(key, until),
            None => drop(self.waits.remove(key)),
        }
        self.close_settled(view, [key.2]);
        if moved == Moved::Nothing && retry_at.is_none() {
            self.unload_if_idle(key);
        } else {
            self.mark_dirty(key);
        }
        self.offer_rest(view.state, key);
    }
}

/// What a decision did to a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Moved {
    Nothing,
    Cursor,
    /// The cursor may have moved too. The lease is still on the part.
    LeaseEnds,
}

/// Carries a decision out on a part that has no expired lease, and adds to `completed`.
pub(super) fn advance(
    (view, part): (&View<'_>, &mut Part),
    settlement: &Settlement,
    completed: &mut u64,
) -> Moved {
    let decision = &settlement.decided.decision;
    let (before, retries) = (part.wanted(), part.retries);
    let mut is_changed = false;
    for step in &settlement.decided.steps {
        let consumed = part.consumed;
        is_changed |= part.step(view, *step);
        if let Step::Pass(_, Reason::Completed) | Step::Alone(_, Reason::Completed) = step {
            *completed += part.consumed - consumed;
        }
    }
    if part.lease.is_some() && part.wanted() > before && decision.marker != Some(Marker::Reset) {
        // The next message is in its own first delivery, unless it has failed before.
        let mut next = part.wanted();
        if view.is_cancelled(next) {
            let is_leased = |it: &Offset| part.lease.is_some_and(|lease| *it <= lease.batch_end);
            next = Some(view.log(part).first(next)).filter(is_leased).unwrap_or(next);
        }
        let attempts = part.failure_counts().of(next).saturating_add(1);
        (part.attempt_offset, part.attempts) = (Some(next), attempts);
    }
    part.retries = decision.retries;
    is_changed |= settlement.record_failures(view, part) || part.retries != retries;
    let Some(Lease { worker, batch_end: high, conflated, .. }) =
        part.lease.filter(|_| decision.release)
    else {
        return if is_changed { Moved::Cursor } else { Moved::Nothing };
    };
    if let Some(raises_attempt) = settlement.deferral {
        part.uncount_delivery();
        let first = if conflated { high } else { view.log(part).first(part.wanted()) };
        // A purge may have removed the whole batch.
        if raises_attempt && first <= high {
            part.count_delay(view, (first, conflated));
        }
    } else {
        part.note_incomplete_batch();
    }
    if decision.settled {
        let low = match &part.keys {
            // One message that stands for its span is in the batch's place, and the span is what was settled.
            _ if conflated => before,
            Some(_) => part.lease_low,
            // After a restart nobody knows where the batch began; what is committed below does no harm.
            None => Offset(part.lease_low.0.saturating_sub(RECOGNISED_BELOW)),
        };
        part.released = Some(Released { worker, low, high });
    }
    Moved::LeaseEnds
}

pub(super) fn results(decision: &AckDecision, leased: bool) -> AckResult {
    let result = |verdict: &ItemVerdict| match verdict {
        ItemVerdict::Done | ItemVerdict::DeadLettered => ItemResult::Done {
            released: decision.release && leased,
            dead_lettered: *verdict == ItemVerdict::DeadLettered,
            noop: false,
        },
        ItemVerdict::Noop => ItemResult::Done { released: false, dead_lettered: false, noop: true },
        ItemVerdict::Unresolved => ItemResult::Unresolved,
    };
    decision.items.iter().map(result).collect()
}

pub(super) fn signed(offset: Offset) -> i64 {
    i64::try_from(offset.0).unwrap_or(i64::MAX)
}
