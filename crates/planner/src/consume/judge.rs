//! Decides the acks of one call without changing anything: where its messages are, and what follows.

use std::borrow::Cow;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_record::ids::{Micros, Offset, TxHash, Uuid};
use queen_state::{GroupLog, NO_END, Skip};
use smallvec::SmallVec;

use super::ack::{Judged, RECOGNISED_BELOW, signed};
use super::disk::as_failures;
use super::events::{LateCompletions, Rejections};
use super::failures::{FailureRules, Settlement};
use super::letter::{check_letters, no_room};
use super::named::Named;
use super::part::Part;
use super::removal::{is_withdrawn, without_cancelled_verdicts};
use super::spans::CursorParts;
use super::view::View;
use super::{AckFacts, AckQuestion, ItemResult, MessageAck, PartitionAcks, span_acks};
use crate::ack::{
    AckCursor, AckDecision, ItemVerdict, Place, Step, Surroundings, Verdict, decide_among,
};
use crate::overlay::QueueView;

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
    let last = view.row.last_offset.min(signed(part.end) - 1);
    let end = part.lease.map_or(last, |lease| signed(lease.batch_end).min(last));
    // An ack of a later message would complete a held one with it.
    part.held(view).map_or(end, |held| signed(held).min(end))
}

/// Decides a call for a cursor that has no expired lease, changing nothing.
pub(super) fn judge(
    (view, parts): (&View<'_>, &CursorParts),
    (call, facts): (&PartitionAcks, &AckFacts),
    (queue, rules): (&QueueView, FailureRules),
    (now, letters_max): (Micros, usize),
) -> Judged {
    let part = &parts.head;
    if parts.uses_spans(view) && part.cursor().since().is_none() {
        return span_acks::judge((view, parts), (call, facts), (queue, rules), (now, letters_max));
    }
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
    judge_places((view, part, &log), (call, facts, &places), (queue, rules), (now, letters_max))
}

/// Decides a call for one part. `log` includes the messages that retention has removed.
#[inline]
pub(super) fn judge_places(
    (view, part, log): (&View<'_>, &Part, &GroupLog<'_>),
    (call, facts, places): (&PartitionAcks, &AckFacts, &[Place]),
    (queue, rules): (&QueueView, FailureRules),
    (now, letters_max): (Micros, usize),
) -> Judged {
    let (live, row, end) = (part.lease, view.row, last_named(view, part));
    let conflated = live.is_some_and(|lease| lease.conflated);
    let is_withdrawn = conflated && is_withdrawn(view, part);
    let late = LateCompletions::of(view, part, &call.items, places);
    let sent = call;
    let effective = without_cancelled_verdicts(view, (sent, places), is_withdrawn);
    let call = &*effective;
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
        skip: &|position| skip_up_to(log, position, skip_end(position)),
        start: view.start,
        conflates: conflated || may_give_up && view.conflates(),
        is_holder: call.lease.is_some(),
        room: part.room_ahead(rules),
    };
    let Some(mut decided) = decide_among(&cursor, &verdicts, &around) else {
        return Judged::Refused(if part.end == NO_END {
            no_room(rules)
        } else {
            span_acks::no_room()
        });
    };
    if part.cursor().since().is_some() && !matches!(decided.steps.first(), Some(Step::Pass(..))) {
        // Nothing was ever delivered from here, and only the log knows where the group starts: it must not start earlier now.
        return Judged::Unchanged(vec![ItemResult::Unresolved; call.items.len()]);
    }
    drop_removed(&mut decided.decision, places, row.txns_start());
    if rules.room.refuses(&decided, call, facts) && !rules.is_without_room() {
        let rules = rules.without_room();
        return judge_places(
            (view, part, log),
            (&as_failures(call), facts, places),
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
        let mut settlement =
            Settlement::new((view, part), (call, places), decided, (queue, rules), now);
        settlement.late = late;
        if matches!(effective, Cow::Owned(_)) {
            settlement.rejections = Rejections::of(view, &sent.items, places);
        }
        Judged::Decided(settlement)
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
