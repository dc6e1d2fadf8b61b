//! Settling messages: resolves what a call names, decides, and moves the cursor.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_model::{Lease, Refusal, Released};
use queen_record::ids::{Micros, Offset, PartitionId, QueueId, Tenant, TxHash, Uuid};
use queen_state::{GroupLog, Skip, State};
use smallvec::SmallVec;

use super::disk::as_failures;
use super::failures::{FailureRules, Settlement};
use super::letter::{DeadMessage, check_letters, no_room};
use super::named::Named;
use super::part::Part;
use super::removal::{is_withdrawn, without_cancelled_verdicts};
use super::throttle::Ended;
use super::view::View;
use super::{Engine, EngineGroup, PartKey, Start, queue_of};
use crate::ack::{
    AckCursor, AckDecision, ItemVerdict, Marker, Place, Reason, Step, Surroundings, Verdict,
    decide_among,
};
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
        let key = (call.partition, group);
        let (now, max) = (draft.now(), self.limits.command_bytes_max);
        let unresolved = || AckOutcome::Done(vec![ItemResult::Unresolved; call.items.len()]);
        let Some(view) = self.view(state, key) else { return unresolved() };
        let rules = self.failure_rules(&view);
        let Some(part) = self.load_current(state, key, Start::Stored, now) else {
            return unresolved();
        };
        let leased = part.lease.is_some();
        match judge((&view, part), (call, facts), (queue, rules), (now, max)) {
            Judged::NeedLog(question) => {
                self.unload_if_idle(key);
                AckOutcome::NeedLog(question)
            }
            Judged::Refused(refusal) => {
                self.unload_if_idle(key);
                AckOutcome::Refused(refusal)
            }
            Judged::Unchanged(mut result) => {
                if self.parts.is_applied(key) && queue.files_dead_letters {
                    self.refuse_late_failures(state, key, (call, facts), &mut result);
                }
                self.unload_if_idle(key);
                AckOutcome::Done(result)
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
            let held = self.parts.get((partition, group)).and_then(|part| part.lease);
            held.is_some_and(|held| lease.is_none_or(|lease| held.worker == lease))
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
        let Some(part) = self.parts.get_mut(key) else { return };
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

/// Moves a position over the offsets behind it that the group does not receive, but not beyond `end`.
pub(super) fn skip_up_to(log: &GroupLog<'_>, position: i64, end: i64) -> i64 {
    if position >= end {
        return position;
    }
    (signed(log.first(Offset((position + 1).cast_unsigned()))) - 1).min(end)
}

/// The last offset that an ack can name.
#[inline]
pub(super) fn last_named(view: &View<'_>, part: &Part) -> i64 {
    // A lease may cover messages whose entry is still in flight. No consumer has those yet, and the log may not either.
    let last = view.row.last_offset;
    let end = part.lease.map_or(last, |lease| signed(lease.batch_end).min(last));
    // An ack of a later message would complete a held one with it.
    part.held(view).map_or(end, |held| signed(held).min(end))
}

/// Decides a call for a part that has no expired lease, changing nothing.
pub(super) fn judge(
    (view, part): (&View<'_>, &Part),
    (call, facts): (&PartitionAcks, &AckFacts),
    (queue, rules): (&QueueView, FailureRules),
    (now, letters_max): (Micros, usize),
) -> Judged {
    let (live, row) = (part.lease, view.row);
    let known_from = row.hashes_start();
    if let Some(presented) = call.lease
        && live.is_none_or(|lease| Some(lease.worker) != presented)
    {
        return repeated(part, presented, (call, facts), known_from);
    }
    let end = last_named(view, part);
    // A leased message can be acknowledged although retention has removed it.
    let log = view.log_from(Offset(0), part);
    let conflated = live.is_some_and(|lease| lease.conflated);
    let places = match places((view, part), (call, facts), (known_from, end), (conflated, &log)) {
        Ok(places) => places,
        Err(question) => return Judged::NeedLog(question),
    };
    let is_withdrawn = conflated && is_withdrawn(view, part);
    let call = &*without_cancelled_verdicts(view, (call, &places), is_withdrawn);
    // The holder may be about to start on a cancelled message, so an ack of the one before must not end the lease.
    // That cannot be so for one before a message that the call fails.
    let failed = places.iter().zip(&call.items).filter_map(|(place, item)| match place {
        Place::InRange(offset) if item.verdict >= Verdict::Failed => Some((*offset, item.verdict)),
        _ => None,
    });
    let reached = failed.clone().map(|(offset, _)| offset).max().unwrap_or(Offset(0));
    let last_dead = failed.filter(|it| it.1 == Verdict::Dead).map(|(offset, _)| offset).max();
    let skip_end = |position: i64| {
        let rest =
            Offset((position + 1).cast_unsigned()).max(reached)..Offset((end + 1).cast_unsigned());
        let cancelled = live.and_then(|_| view.first_cancelled(rest));
        cancelled.map_or(end, |offset| signed(offset) - 1)
    };
    let cursor = AckCursor {
        committed: part.committed(),
        batch_end: live.map(|lease| lease.batch_end),
        retries: part.retries,
        conflated: conflated && !is_withdrawn,
        retry_limit: if rules.gives_up() { part.retry_limit(view, queue) } else { u32::MAX },
        files_exhausted: queue.files_dead_letters,
    };
    let verdict = |(place, item): (&Place, &MessageAck)| match (*place, item.verdict) {
        // The rejection of a cancelled message must not keep a later one from its dead letter.
        (Place::InRange(at), Verdict::Retry) if Some(at) < last_dead && view.is_cancelled(at) => {
            (Place::Below(at), Verdict::Completed)
        }
        other => other,
    };
    let verdicts: SmallVec<[_; 4]> = places.iter().zip(&call.items).map(verdict).collect();
    let may_give_up = call.items.iter().any(|item| item.verdict >= Verdict::Failed);
    let around = Surroundings {
        counts: part.failure_counts(),
        skip: &|position| skip_up_to(&log, position, skip_end(position)),
        start: view.start,
        conflates: conflated || may_give_up && view.conflates(),
        is_holder: call.lease.is_some(),
        room: part.room_ahead(rules),
    };
    let Some(mut decided) = decide_among(&cursor, &verdicts, &around) else {
        return Judged::Refused(no_room(rules));
    };
    if part.cursor().since().is_some() && !matches!(decided.steps.first(), Some(Step::Pass(..))) {
        // Nothing was ever delivered from here, and only the log knows where the group starts: it must not start earlier now.
        return Judged::Unchanged(vec![ItemResult::Unresolved; call.items.len()]);
    }
    drop_removed(&mut decided.decision, &places, row.txns_start());
    if rules.room.refuses(&decided, call, facts) && !rules.is_without_room() {
        let rules = rules.without_room();
        return judge(
            (view, part),
            (&as_failures(call), facts),
            (queue, rules),
            (now, letters_max),
        );
    }
    // Before more is read.
    if !rules.is_without_room()
        && let Err(refusal) = check_letters(std::iter::once(facts), letters_max)
    {
        return Judged::Refused(refusal);
    }
    let missing = |(offset, _): &&(Offset, usize)| !facts.messages.contains_key(offset);
    let offsets: Vec<Offset> =
        decided.decision.dead.iter().filter(missing).map(|dead| dead.0).collect();
    if offsets.is_empty() {
        Judged::Decided(Settlement::new(
            (view, part),
            (call, &places),
            decided,
            (queue, rules),
            now,
        ))
    } else {
        Judged::NeedLog(AckQuestion::Messages { route: part.route, offsets })
    }
}

/// Messages that may be reclaimed cannot be filed any more: they are done with.
fn drop_removed(decision: &mut AckDecision, places: &[Place], payloads_start: Offset) {
    if payloads_start == Offset(0) {
        return;
    }
    decision.dead.retain(|(offset, _)| *offset >= payloads_start);
    for (verdict, place) in decision.items.iter_mut().zip(places) {
        let removed = matches!(place, Place::InRange(offset) if *offset < payloads_start);
        if removed && *verdict == ItemVerdict::DeadLettered {
            *verdict = ItemVerdict::Done;
        }
    }
}

/// An ack under a lease that is over: taken when that lease was settled to its end and covers the messages.
fn repeated(
    part: &Part,
    presented: Option<Uuid>,
    (call, facts): (&PartitionAcks, &AckFacts),
    known_from: Offset,
) -> Judged {
    let Some(released) = part.released.filter(|released| Some(released.worker) == presented) else {
        return Judged::Unchanged(vec![ItemResult::LeaseLost; call.items.len()]);
    };
    let unknown: Vec<TxHash> = call
        .items
        .iter()
        .map(|item| item.hash)
        .filter(|hash| !facts.offsets.contains_key(hash))
        .collect();
    let from = released.low.max(known_from);
    if !unknown.is_empty() && from <= released.high {
        return Judged::NeedLog(AckQuestion::Offsets {
            route: part.route,
            hashes: unknown,
            from,
            to: released.high,
        });
    }
    let inside = |item: &MessageAck| {
        facts.offsets.get(&item.hash).is_some_and(|offsets| {
            offsets.iter().any(|offset| {
                (released.low..=released.high).contains(offset)
                    && signed(*offset) <= part.committed()
            })
        })
    };
    let result = |item: &MessageAck| {
        if inside(item) {
            ItemResult::Done { released: true, dead_lettered: false, noop: false }
        } else {
            ItemResult::LeaseLost
        }
    };
    Judged::Unchanged(call.items.iter().map(result).collect())
}

/// Where each item's message stands; what must be asked when the leased batch does not tell.
pub(super) fn places(
    (view, part): (&View<'_>, &Part),
    (call, facts): (&PartitionAcks, &AckFacts),
    (known_from, end): (Offset, i64),
    (conflated, log): (bool, &GroupLog<'_>),
) -> Result<SmallVec<[Place; 4]>, AckQuestion> {
    let keys = part.keys.as_deref().unwrap_or_default();
    let mut places = SmallVec::with_capacity(call.items.len());
    let mut unknown = Vec::new();
    let done = match &part.offsets {
        Some(offsets) => offsets.partition_point(|offset| *offset < part.wanted()),
        None => {
            usize::try_from(part.wanted().0.saturating_sub(part.lease_low.0)).unwrap_or(usize::MAX)
        }
    };
    let mut batch = Named::new(keys, done);
    // As in the batch: an id that names several messages, named again, means the next of them.
    let mut named: HashMap<TxHash, usize, FixedState> = HashMap::default();
    for item in &call.items {
        let place = if let Some(at) = batch.next(item.hash) {
            let offset = part.offset_at(part.lease_low, at);
            if signed(offset) > end {
                Place::Unknown
            } else if signed(offset) > part.committed() {
                Place::InRange(offset)
            } else {
                Place::Below(offset)
            }
        } else if let Some(offsets) = facts.offsets.get(&item.hash) {
            // A message that the group skips may have the same id as one that it receives.
            let skip = |offset: &Offset| log.skip(*offset).map(|(_, skip)| skip);
            let settled = offsets
                .iter()
                .find(|it| signed(**it) <= part.committed() || skip(it) == Some(Skip::Settled));
            let is_leased = |it: &&Offset| {
                part.lease.is_some() && (part.committed() + 1..=end).contains(&signed(**it))
            };
            let cancelled = offsets.iter().filter(is_leased).find(|it| view.is_cancelled(**it));
            let offsets: Vec<Offset> =
                offsets.iter().copied().filter(|it| skip(it).is_none()).collect();
            let count = |last: i64| offsets.partition_point(|offset| signed(*offset) <= last);
            let open = offsets.get(count(part.committed())..count(end)).unwrap_or_default();
            let times = named.entry(item.hash).or_default();
            let at = std::mem::replace(times, *times + 1);
            // A conflated batch is its last message, whichever before it has the same id.
            let newest = open.last().filter(|last| conflated && signed(**last) == end);
            match (newest.or_else(|| open.get(at)).or(open.first()).or(cancelled), settled) {
                (Some(offset), _) => Place::InRange(*offset),
                (None, Some(offset)) => Place::Below(*offset),
                (None, _) => Place::Unknown,
            }
        } else {
            unknown.push(item.hash);
            Place::Unknown
        };
        places.push(place);
    }
    let from = u64::try_from(part.committed() + 1).unwrap_or(0).saturating_sub(RECOGNISED_BELOW);
    let from = Offset(from).max(known_from);
    let to = Offset(u64::try_from(end).unwrap_or(0));
    if unknown.is_empty() || from > to {
        return Ok(places);
    }
    Err(AckQuestion::Offsets { route: part.route, hashes: unknown, from, to })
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

fn signed(offset: Offset) -> i64 {
    i64::try_from(offset.0).unwrap_or(i64::MAX)
}
