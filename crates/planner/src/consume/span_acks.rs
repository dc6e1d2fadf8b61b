//! Acks in an unordered partition.
//!
//! The parts that a call touches are cut into *pieces*, so that each rejected job has its own.
//! Every piece is then decided like an ordered partition. Only a live lease is cumulative.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use queen_model::Refusal;
use queen_record::ids::{Micros, Offset, TxHash};
use queen_state::Skip;
use smallvec::SmallVec;

use super::ack::{Judged, RECOGNISED_BELOW, results, signed};
use super::events::Rejections;
use super::failures::{ERROR_BYTES_MAX, FailureRules, Settlement};
use super::judge::{judge_places, last_named, places};
use super::part::Part;
use super::spans::{CursorParts, Ends};
use super::view::View;
use super::{
    AckFacts, AckQuestion, AckResult, Engine, ItemResult, MessageAck, PartitionAcks, Table,
};
use crate::ack::{Place, Verdict};
use crate::draft::Draft;
use crate::limits::shorten;
use crate::overlay::QueueView;

type Places = SmallVec<[Place; 4]>;
/// The offset of an open job, and the index of an item that names it.
type NamedJob = (Offset, usize);

const NOOP: ItemResult = ItemResult::Done { released: false, dead_lettered: false, noop: true };

#[derive(Debug)]
pub(super) struct Piece {
    /// From its cursor to its end.
    pub(super) offsets: Range<Offset>,
    /// Its items, unless it has all of the call.
    call: Option<PartitionAcks>,
    pub(super) settlement: Settlement,
}

/// What a call does to the spans of a cursor.
#[derive(Debug, Default)]
pub(super) struct SpanAcks {
    pub(super) cuts: Ends,
    pub(super) pieces: Vec<Piece>,
    pub(super) results: AckResult,
    /// The disk space of its dead letters.
    pub(super) letter_bytes: u64,
}

pub(super) fn no_room() -> Refusal {
    Refusal::BadRequest(
        "the partition has too many open jobs to settle these one by one: acknowledge fewer at a \
         time, the oldest first, or with their leaseId"
            .to_owned(),
    )
}

/// Decides a call, changing nothing.
pub(super) fn judge(
    (view, parts): (&View<'_>, &CursorParts),
    (call, facts): (&PartitionAcks, &AckFacts),
    (queue, rules): (&QueueView, FailureRules),
    (now, letters_max): (Micros, usize),
) -> Judged {
    let holder = call.lease.and_then(|lease| parts.leased_by(lease));
    let is_stale = call.lease.is_some() && holder.is_none();
    let places = match holder {
        Some(span) => places_under_lease((view, parts), span, (call, facts)),
        None => places_among_parts((view, parts), (call, facts)),
    };
    let places = match places {
        Ok(places) => places,
        Err(question) => return Judged::NeedLog(question),
    };
    let mut acks = SpanAcks::default();
    let mut named = SmallVec::<[NamedJob; 4]>::new();
    for (at, (place, item)) in places.iter().zip(&call.items).enumerate() {
        acks.results.push(match place {
            Place::Below(_) if item.verdict == Verdict::Completed => NOOP,
            _ if is_stale => ItemResult::LeaseLost,
            _ => ItemResult::Unresolved,
        });
        if let (Place::InRange(offset), false) = (place, is_stale) {
            named.push((*offset, at));
        }
    }
    named.sort_unstable();
    let mut judge =
        Judge { view, call, facts, queue, rules, now, letters_max, acks, unread: Vec::new() };
    for jobs in named.chunk_by(|one, next| next.0 < parts.at(one.0).end) {
        if let Err(refusal) = judge.part(parts, jobs) {
            return Judged::Refused(refusal);
        }
    }
    if judge.unread.is_empty() {
        Judged::Spans(judge.acks)
    } else {
        Judged::NeedLog(AckQuestion::Messages { route: parts.head.route, offsets: judge.unread })
    }
}

/// The places of a call that presents the lease of `span`.
fn places_under_lease(
    (view, parts): (&View<'_>, &CursorParts),
    span: &Part,
    call: (&PartitionAcks, &AckFacts),
) -> Result<Places, AckQuestion> {
    let known = (view.row.hashes_start(), last_named(view, span));
    let conflated = span.lease.is_some_and(|lease| lease.conflated);
    let mut places =
        places((view, span), call, known, (conflated, &view.log_from(Offset(0), span)))?;
    for place in &mut places {
        if matches!(*place, Place::Below(offset) if parts.is_open(offset)) {
            *place = Place::Unknown;
        }
    }
    Ok(places)
}

/// The places of a call without a live lease. Of several jobs with one ID, the leased ones go first.
fn places_among_parts(
    (view, parts): (&View<'_>, &CursorParts),
    (call, facts): (&PartitionAcks, &AckFacts),
) -> Result<Places, AckQuestion> {
    // A lease that is over can only have had jobs below the frontier.
    let is_stale = call.lease.is_some();
    let end =
        if is_stale { parts.head.wanted() } else { Offset(u64::MAX) }.min(view.row.next_offset());
    let mut open: Table<TxHash, (Vec<Offset>, usize)> =
        call.items.iter().map(|item| (item.hash, Default::default())).collect();
    for span in parts.spans() {
        let batch = (0..).map(|at| span.offset_at(span.lease_low, at));
        for (offset, hash) in batch.zip(span.keys.as_deref().unwrap_or_default()) {
            if let Some((offsets, _)) =
                open.get_mut(hash).filter(|_| (span.wanted()..end).contains(&offset))
            {
                offsets.push(offset);
            }
        }
    }
    let skip =
        |offset: Offset| view.log_from(Offset(0), parts.at(offset)).skip(offset).map(|it| it.1);
    let is_leased = |offset: Offset| parts.at(offset).lease.is_some();
    let is_open = |offset: &Offset| {
        parts.is_open(*offset)
            && signed(*offset) <= last_named(view, parts.at(*offset))
            && (skip(*offset).is_none() || is_leased(*offset) && view.is_cancelled(*offset))
    };
    let (mut places, mut unknown) = (Places::new(), Vec::new());
    for item in &call.items {
        let (offsets, times) = open.entry(item.hash).or_default();
        let stored = facts.offsets.get(&item.hash);
        let found = || stored.into_iter().flatten().copied();
        if offsets.is_empty() && *times == 0 {
            unknown.extend(stored.is_none().then_some(item.hash));
            offsets.extend(found().filter(is_open));
            offsets.sort_by_key(|offset| !is_leased(*offset));
        }
        let settled = || found().find(|it| !parts.is_open(*it) || skip(*it) == Some(Skip::Settled));
        places.push(match offsets.get(*times).or(offsets.first()) {
            Some(offset) => Place::InRange(*offset),
            None => settled().map_or(Place::Unknown, Place::Below),
        });
        *times += 1;
    }
    let from = Offset(parts.oldest().wanted().0.saturating_sub(RECOGNISED_BELOW));
    let from = from.max(view.row.hashes_start());
    let is_lost = is_stale && call.items.iter().all(|item| item.verdict != Verdict::Completed);
    if unknown.is_empty() || from >= end || is_lost {
        return Ok(places);
    }
    Err(AckQuestion::Offsets {
        route: parts.head.route,
        hashes: unknown,
        from,
        to: Offset(end.0 - 1),
    })
}

/// Whether an item only gives its job back.
fn only_returns(item: &MessageAck) -> bool {
    item.verdict == Verdict::Retry && item.delay_ms.is_none() && item.error.is_none()
}

/// Decides the pieces of one call, in ascending order.
struct Judge<'a> {
    view: &'a View<'a>,
    call: &'a PartitionAcks,
    facts: &'a AckFacts,
    queue: &'a QueueView,
    rules: FailureRules,
    now: Micros,
    letters_max: usize,
    acks: SpanAcks,
    /// The jobs that must be read before they become dead letters.
    unread: Vec<Offset>,
}

impl Judge<'_> {
    /// Where to cut a part, so that no verdict reaches a job that it must not.
    fn cuts(&self, part: &Part, jobs: &[NamedJob]) -> Ends {
        let (mut cuts, is_leased) = (Ends::new(), part.lease.is_some());
        let items =
            jobs.iter().filter_map(|(offset, at)| Some((*offset, self.call.items.get(*at)?)));
        let is_clean = items.clone().all(|(_, item)| item.verdict == Verdict::Completed);
        if part.lease.is_some_and(|lease| is_clean || lease.conflated) {
            return cuts;
        }
        let mut strongest = BTreeMap::<Offset, &MessageAck>::new();
        for (offset, item) in items {
            let known = strongest.entry(offset).or_insert(item);
            *known = if item.verdict > known.verdict { item } else { *known };
        }
        let (log, mut next, mut returns) = (self.view.log(part), part.wanted(), false);
        for (offset, item) in strongest {
            let is_returned = is_leased && only_returns(item);
            let gives_up = item.verdict == Verdict::Dead && self.call.lease.is_some();
            if is_leased && (item.verdict == Verdict::Completed || gives_up) {
                cuts.extend(returns.then_some(next));
            } else if !is_returned && (returns || log.first(next) < offset) {
                cuts.push(offset);
            }
            (next, returns) = (Offset(offset.0 + 1), is_returned);
            cuts.extend((item.verdict != Verdict::Completed && !is_returned).then_some(next));
        }
        part.complete_cuts(&mut cuts);
        cuts
    }

    /// Decides the jobs of one part.
    fn part(&mut self, parts: &CursorParts, mut jobs: &[NamedJob]) -> Result<(), Refusal> {
        let Some(part) = jobs.first().map(|(offset, _)| parts.at(*offset)) else { return Ok(()) };
        let mut cuts = self.cuts(part, jobs);
        if !cuts.is_empty() {
            let room =
                parts.intake(self.view, self.now).room().saturating_sub(self.acks.cuts.len());
            if cuts.len() > room && part.lease.is_none() {
                return Err(no_room());
            }
            // The rest of the batch is retried in order.
            cuts.truncate(room);
        }
        let (mut rest, earlier) = (Cow::Borrowed(part), self.acks.pieces.len());
        for cut in &cuts {
            let front;
            (front, jobs) = jobs.split_at(jobs.partition_point(|(offset, _)| offset < cut));
            self.piece(&rest.to_mut().split_before(self.view, *cut), front, true)?;
        }
        self.piece(&rest, jobs, !cuts.is_empty())?;
        self.acks.cuts.extend(cuts);
        // The jobs behind a rejected one were not tried.
        let (mut is_deferred, mut has_rejected) = (false, false);
        for piece in self.acks.pieces.iter_mut().skip(earlier) {
            let items = &piece.call.as_ref().unwrap_or(self.call).items;
            if has_rejected && items.iter().all(only_returns) {
                piece.settlement.deferral = is_deferred.then_some(false);
                piece.settlement.rejections = Rejections::default();
            }
            is_deferred |= piece.settlement.deferral.is_some();
            has_rejected |= items.iter().any(|item| item.verdict != Verdict::Completed);
        }
        Ok(())
    }

    /// A cut ends the lease on all pieces.
    fn piece(&mut self, part: &Part, jobs: &[NamedJob], is_cut: bool) -> Result<(), Refusal> {
        if jobs.is_empty() && part.lease.is_none() {
            return Ok(());
        }
        let is_whole = jobs.iter().map(|(_, at)| *at).eq(0..self.call.items.len());
        let own = (!is_whole).then(|| self.call_of(jobs));
        let call = own.as_ref().unwrap_or(self.call);
        let places: Places = jobs.iter().map(|(offset, _)| Place::InRange(*offset)).collect();
        let (log, terms) = (self.view.log_from(Offset(0), part), (self.now, self.letters_max));
        let mut rules = self.rules;
        rules.room.bytes = rules.room.bytes.saturating_sub(self.acks.letter_bytes);
        let judged = judge_places(
            (self.view, part, &log),
            (call, self.facts, &places),
            (self.queue, rules),
            terms,
        );
        let mut settlement = match judged {
            Judged::Decided(settlement) => settlement,
            Judged::NeedLog(AckQuestion::Messages { offsets, .. }) => {
                self.unread.extend(offsets);
                return Ok(());
            }
            Judged::Refused(refusal) => return Err(refusal),
            _ => unreachable!("the places of a piece and its start are known"),
        };
        let decision = &mut settlement.decided.decision;
        decision.release |= is_cut;
        self.acks.letter_bytes += self.facts.stored_letter_bytes(call, decision);
        for ((_, at), result) in jobs.iter().zip(results(decision, part.lease.is_some())) {
            if let Some(slot) = self.acks.results.get_mut(*at) {
                *slot = result;
            }
        }
        self.acks.pieces.push(Piece { offsets: part.wanted()..part.end, call: own, settlement });
        Ok(())
    }

    fn call_of(&self, jobs: &[NamedJob]) -> PartitionAcks {
        let PartitionAcks { tenant, partition, lease, items: all } = self.call;
        let mut items: Vec<_> = jobs.iter().filter_map(|(_, at)| all.get(*at).cloned()).collect();
        // Clients that fail a whole batch may give the error with one item only.
        if let Some(failed) = items.iter_mut().find(|it| it.verdict >= Verdict::Failed)
            && failed.error.is_none()
        {
            let shared = all.iter().find_map(|item| item.error.as_deref());
            failed.error = shared.map(|error| shorten(error, ERROR_BYTES_MAX));
        }
        PartitionAcks::new(*tenant, *partition, *lease, items)
    }
}

impl Engine {
    /// Carries out what was judged on the loaded cursor.
    pub(super) fn settle_spans(
        &mut self,
        view: &mut View<'_>,
        draft: &mut Draft<'_>,
        (call, facts): (&PartitionAcks, &AckFacts),
        acks: SpanAcks,
    ) -> AckResult {
        if acks.pieces.is_empty() {
            self.unload_if_idle(view.key);
            return acks.results;
        }
        // A piece that changes nothing must not unload the others.
        self.parts.mark_dirty(view.key);
        self.split(view, &acks.cuts);
        for piece in &acks.pieces {
            view.key.2 = piece.offsets.end;
            self.carry_out(
                view,
                draft,
                (piece.call.as_ref().unwrap_or(call), facts),
                &piece.settlement,
            );
        }
        self.close_settled(view, acks.cuts);
        acks.results
    }
}
