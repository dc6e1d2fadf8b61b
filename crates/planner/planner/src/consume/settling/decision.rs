//! The steps from the acks of one call to their settlements and results.

use std::borrow::Cow;
use std::ops::Range;

use queen_model::Refusal;
use queen_record::ids::Offset;
use queen_state::GroupLog;
use smallvec::SmallVec;

use super::order::{Order, no_room};
use super::places::last_named;
use super::settlement::room_ahead;
use super::{
    AckContext, AckQuestion, AckResult, ItemResult, MessageAck, PartitionAcks, Settlement,
    separate, signed,
};
use crate::ack::{
    AckCursor, AckDecision, Decided, ItemVerdict, Place, Step, Surroundings, Verdict, decide_among,
};
use crate::consume::outcomes::{LateCompletions, Rejections, check_letters};
use crate::consume::{CursorParts, Ends, Part, View};

/// What a call does to a cursor. Nothing has changed yet.
#[derive(Debug)]
pub(crate) struct Acks {
    order: Order,
    /// Where the parts are split first.
    pub(crate) cuts: Ends,
    /// Ascending. An ordered partition has one.
    pub(crate) pieces: SmallVec<[Piece; 1]>,
    pub(crate) results: AckResult,
    /// The disk space of its dead letters.
    pub(super) letter_bytes: u64,
    /// The messages that must be read before they become dead letters.
    unread: Vec<Offset>,
}

/// The settlement of one part.
#[derive(Debug)]
pub(crate) struct Piece {
    /// They end where the part does.
    pub(crate) offsets: Range<Offset>,
    /// Its items, unless it has all of the call.
    pub(crate) call: Option<PartitionAcks>,
    pub(crate) settlement: Settlement,
}

/// Why a call has changed nothing.
pub(crate) enum Undecided {
    /// Its lease is over, or it names nothing that was delivered.
    Unchanged(AckResult),
    /// The log must be asked first.
    NeedLog(AckQuestion),
    /// It cannot be stored.
    Refused(Refusal),
}

impl Undecided {
    /// The same result for every item.
    pub(crate) fn all(call: &PartitionAcks, result: ItemResult) -> Self {
        Self::Unchanged(vec![result; call.items.len()])
    }
}

/// Decides a call for a cursor that has no expired lease.
pub(crate) fn decide(cx: &AckContext<'_>, parts: &CursorParts) -> Result<Acks, Undecided> {
    let (order, items) = (Order::of(cx.view, parts), &cx.call.items);
    let holder = cx.call.lease.and_then(|lease| parts.leased_by(lease));
    if cx.call.lease.is_some() && holder.is_none() {
        return Err(order.answer_late(cx, parts));
    }
    let separate = holder.filter(|span| parts.is_line() && span.only_job().is_some());
    let (places, results) = if let Some(lease) = separate.and_then(|span| span.lease) {
        separate::place(cx, parts, lease.worker).map_err(Undecided::NeedLog)?
    } else {
        let places = order.place(cx, parts, holder).map_err(Undecided::NeedLog)?;
        let unmoved = |(place, item)| ItemResult::unmoved(place, item);
        let results = match order {
            // Its only piece sets every result.
            Order::Ordered => vec![ItemResult::Unresolved; items.len()],
            Order::Unordered => places.iter().zip(items).map(unmoved).collect(),
        };
        (places, results)
    };
    let (cuts, pieces, unread) = Default::default();
    let mut acks = Acks { order, cuts, pieces, results, letter_bytes: 0, unread };
    match order {
        Order::Ordered => acks.add_piece(cx, &parts.head, None, &places, 0..items.len(), false)?,
        Order::Unordered => acks.add_parts(cx, parts, &places)?,
    }
    if acks.unread.is_empty() {
        return Ok(acks);
    }
    Err(Undecided::NeedLog(AckQuestion::Messages { route: parts.head.route, offsets: acks.unread }))
}

impl Acks {
    /// Decides the items of one piece, and sets their results. `own` has them unless they are the
    /// whole call, and `items` has their indexes in that. A cut ends the lease on all pieces.
    pub(super) fn add_piece(
        &mut self,
        cx: &AckContext<'_>,
        part: &Part,
        own: Option<PartitionAcks>,
        places: &[Place],
        items: impl Iterator<Item = usize>,
        is_cut: bool,
    ) -> Result<(), Undecided> {
        let (call, rules) = (own.as_ref().unwrap_or(cx.call), cx.rules.after(self.letter_bytes));
        let mut settlement = settle(&AckContext { call, rules, ..*cx }, part, places)?;
        let decision = &mut settlement.decided.decision;
        let unread = self.unread.len();
        let dead = decision.dead.iter().map(|(offset, _)| *offset);
        self.unread.extend(dead.filter(|offset| !cx.facts.messages.contains_key(offset)));
        if self.unread.len() > unread {
            return Ok(());
        }
        decision.release |= is_cut;
        self.letter_bytes += cx.facts.stored_letter_bytes(call, decision);
        for (at, result) in items.zip(results(decision, part.lease.is_some())) {
            self.results.get_mut(at).into_iter().for_each(|slot| *slot = result);
        }
        let offsets = self.order.passed_from(part)..part.end;
        self.pieces.push(Piece { offsets, call: own, settlement });
        Ok(())
    }

    pub(crate) fn always_writes(&self) -> bool {
        self.order.always_writes()
    }

    /// See [`Order::reports_head_lease`].
    pub(crate) fn set_head_leased(&mut self, is_leased: bool) {
        if let (true, [piece]) = (self.order.reports_head_lease(), &*self.pieces) {
            self.results.clear();
            self.results.extend(results(&piece.settlement.decided.decision, is_leased));
        }
    }
}

impl ItemResult {
    /// The result of an item that moves no cursor. It succeeds if it completes a settled message.
    fn unmoved(place: &Place, item: &MessageAck) -> Self {
        let is_repeated = matches!(place, Place::Below(_)) && item.verdict == Verdict::Completed;
        if is_repeated { NOOP } else { Self::Unresolved }
    }
}

pub(super) const NOOP: ItemResult =
    ItemResult::Done { released: false, dead_lettered: false, noop: true };

fn results(decision: &AckDecision, is_leased: bool) -> impl Iterator<Item = ItemResult> {
    decision.items.iter().map(move |verdict| match verdict {
        ItemVerdict::Done | ItemVerdict::DeadLettered => ItemResult::Done {
            released: decision.release && is_leased,
            dead_lettered: *verdict == ItemVerdict::DeadLettered,
            noop: false,
        },
        ItemVerdict::Noop => NOOP,
        ItemVerdict::Unresolved => ItemResult::Unresolved,
    })
}

/// Decides a call for one part, within the room for dead letters.
fn settle(cx: &AckContext<'_>, part: &Part, places: &[Place]) -> Result<Settlement, Undecided> {
    let AckContext { view, call: sent, facts, rules, .. } = *cx;
    let is_withdrawn = is_withdrawn(view, part);
    let effective = without_cancelled_verdicts(view, sent, places, is_withdrawn);
    let cx = &AckContext { call: &effective, ..*cx };
    let decided = decide_steps(cx, part, places, is_withdrawn);
    let mut decided = decided.ok_or_else(|| Undecided::Refused(no_room(part)))?;
    if part.cursor().since().is_some() && !matches!(decided.steps.first(), Some(Step::Pass(..))) {
        // Nothing was delivered, and only the log knows the group's start, which must not move back.
        return Err(Undecided::all(sent, ItemResult::Unresolved));
    }
    drop_removed(&mut decided.decision, places, view.row.txns_start());
    if !rules.is_without_room() {
        if rules.room.refuses(&decided, cx.call, facts) {
            let (call, rules) = (&as_failures(cx.call), rules.without_room());
            return settle(&AckContext { call, rules, ..*cx }, part, places);
        }
        // This comes before more messages are read.
        check_letters(std::iter::once(facts), rules.letter_bytes_max)
            .map_err(Undecided::Refused)?;
    }
    let mut settlement = Settlement::new(cx, part, places, decided);
    settlement.ends_cancelled = ends_cancelled(view, part, places, settlement.next_offset());
    settlement.late = LateCompletions::of(view, part, &sent.items, places);
    if matches!(effective, Cow::Owned(_)) {
        settlement.rejections = Rejections::of(view, &sent.items, places);
    }
    Ok(settlement)
}

/// The steps of the cursor. `None` if a message must be settled alone, and there is no room for that.
fn decide_steps(
    cx: &AckContext<'_>,
    part: &Part,
    places: &[Place],
    is_withdrawn: bool,
) -> Option<Decided> {
    let AckContext { view, call, queue, rules, .. } = *cx;
    let (live, end) = (part.lease, last_named(view, part));
    let log = &view.log_from(Offset(0), part);
    let conflated = live.is_some_and(|lease| lease.conflated);
    // The holder may be about to start on a cancelled message, so an ack of the one before must not
    // end the lease. That cannot be so for one before a message that the call fails.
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
        skip: &|position| skip_up_to(log, position, skip_end(position)),
        start: view.start,
        conflates: conflated || may_give_up && view.conflates(),
        is_holder: call.lease.is_some(),
        room: room_ahead(part),
    };
    decide_among(&cursor, &verdicts, &around)
}

/// Moves a position over the offsets behind it that the group does not receive, but not beyond `end`.
fn skip_up_to(log: &GroupLog<'_>, position: i64, end: i64) -> i64 {
    if position >= end {
        return position;
    }
    (signed(log.first(Offset((position + 1).cast_unsigned()))) - 1).min(end)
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

/// The call with a `failed` ack for each `dlq` ack.
fn as_failures(call: &PartitionAcks) -> PartitionAcks {
    let mut call = call.clone();
    for item in call.items.iter_mut().filter(|item| item.verdict == Verdict::Dead) {
        *item = MessageAck::new(item.hash, Verdict::Failed, item.error.take());
    }
    call
}

/// Whether a call that moves its part to `next` names or completes a leased message that has been
/// cancelled.
fn ends_cancelled(view: &View<'_>, part: &Part, places: &[Place], next: Offset) -> bool {
    let Some(lease) = part.lease else { return false };
    let was_delivered = |offset: Offset| match &part.offsets {
        _ if lease.conflated => offset == lease.batch_end,
        Some(offsets) => offsets.binary_search(&offset).is_ok(),
        // A new leader does not know whether it had matched the filter. A retry is safe.
        None => true,
    };
    view.cancelled_in(part.wanted()..Offset(lease.batch_end.0 + 1)).any(|offset| {
        offset < next && was_delivered(offset) || places.contains(&Place::InRange(offset))
    })
}

/// Whether the message of a conflated lease was cancelled, and had replaced one that is left.
pub(super) fn is_withdrawn(view: &View<'_>, part: &Part) -> bool {
    part.lease.is_some_and(|lease| {
        lease.conflated
            && view.is_cancelled(lease.batch_end)
            && view.log(part).first(part.wanted()) < lease.batch_end
    })
}

/// The call with `retry` for the failures of cancelled messages, which must cause no delay, hold or
/// dead letter. With `is_withdrawn`, completing one must not move the cursor either.
fn without_cancelled_verdicts<'c>(
    view: &View<'_>,
    call: &'c PartitionAcks,
    places: &[Place],
    is_withdrawn: bool,
) -> Cow<'c, PartitionAcks> {
    let mut changed = Cow::Borrowed(call);
    for (at, (item, place)) in call.items.iter().zip(places).enumerate() {
        if (item.verdict != Verdict::Completed || is_withdrawn)
            && matches!(place, Place::InRange(offset) if view.is_cancelled(*offset))
            && let Some(slot) = changed.to_mut().items.get_mut(at)
        {
            *slot = MessageAck::new(item.hash, Verdict::Retry, None);
        }
    }
    changed
}
