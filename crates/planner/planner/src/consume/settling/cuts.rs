//! Cuts the parts of an unordered partition into *pieces*, so that each rejected job has its own.

use std::borrow::Cow;
use std::collections::BTreeMap;

use queen_planner_ingest::limits::shorten;
use queen_record::ids::Offset;
use smallvec::SmallVec;

use super::decision::{Acks, Piece, Undecided};
use super::order::no_room_for_spans;
use super::places::Places;
use super::settlement::ERROR_BYTES_MAX;
use super::{AckContext, ItemResult, MessageAck, PartitionAcks};
use crate::ack::{Place, Verdict};
use crate::consume::outcomes::Rejections;
use crate::consume::{CursorParts, Ends, Part};

/// The offset of an open job, and the index of an item that names it.
type NamedJob = (Offset, usize);

impl Acks {
    /// Decides the open jobs of a call, part by part.
    pub(super) fn add_parts(
        &mut self,
        cx: &AckContext<'_>,
        parts: &CursorParts,
        places: &[Place],
    ) -> Result<(), Undecided> {
        let open = places.iter().zip(0..).filter_map(|(place, at)| match place {
            Place::InRange(offset) => Some((*offset, at)),
            _ => None,
        });
        let mut named: SmallVec<[NamedJob; 4]> = open.collect();
        named.sort_unstable();
        let mut by_part = named.chunk_by(|one, next| next.0 < parts.at(one.0).end);
        by_part.try_for_each(|jobs| self.add_part(cx, parts, jobs))
    }

    fn add_part(
        &mut self,
        cx: &AckContext<'_>,
        parts: &CursorParts,
        mut jobs: &[NamedJob],
    ) -> Result<(), Undecided> {
        let Some(part) = jobs.first().map(|(offset, _)| parts.at(*offset)) else { return Ok(()) };
        let mut cuts = cuts(cx, part, jobs);
        if !cuts.is_empty() {
            let intake = parts.intake(cx.view);
            let room = intake.room().saturating_sub(self.cuts.len());
            if cuts.len() > room && part.lease.is_none() {
                return Err(Undecided::Refused(no_room_for_spans()));
            }
            // The rest of the batch is retried in order, so a completed job must not be part of it.
            let completed = jobs.iter().rfind(|(_, at)| is_completed(cx, *at));
            let needed = completed.map_or(0, |(job, _)| cuts.partition_point(|cut| cut <= job));
            let reserve = intake.room_for_completions().saturating_sub(self.cuts.len());
            cuts.truncate(room.max(needed.min(reserve)));
        }
        let (mut rest, earlier) = (Cow::Borrowed(part), self.pieces.len());
        for cut in &cuts {
            let front;
            (front, jobs) = jobs.split_at(jobs.partition_point(|(offset, _)| offset < cut));
            self.add_jobs(cx, &rest.to_mut().split_before(cx.view, *cut), front, true)?;
        }
        self.add_jobs(cx, &rest, jobs, !cuts.is_empty())?;
        self.cuts.extend(cuts);
        // The jobs behind a rejected one were not tried.
        let (mut is_deferred, mut has_rejected) = (false, false);
        for piece in self.pieces.iter_mut().skip(earlier) {
            let items = &piece.call.as_ref().unwrap_or(cx.call).items;
            if has_rejected && items.iter().all(only_returns) {
                piece.settlement.deferral = is_deferred.then_some(false);
                piece.settlement.rejections = Rejections::default();
            }
            piece.settlement.is_parkable = has_rejected
                && items.iter().any(|it| {
                    it.verdict == Verdict::Retry && it.error.is_some() && !it.lacks_handler
                });
            is_deferred |= piece.settlement.deferral.is_some();
            has_rejected |= items.iter().any(|item| item.verdict != Verdict::Completed);
        }
        Ok(())
    }

    /// Decides the jobs of one piece, as a call of their own.
    fn add_jobs(
        &mut self,
        cx: &AckContext<'_>,
        piece: &Part,
        jobs: &[NamedJob],
        is_cut: bool,
    ) -> Result<(), Undecided> {
        if jobs.is_empty() && piece.lease.is_none() {
            return Ok(());
        }
        let items = jobs.iter().map(|(_, at)| *at);
        let own = items.clone().ne(0..cx.call.items.len()).then(|| call_of(cx.call, jobs));
        let places: Places = jobs.iter().map(|(offset, _)| Place::InRange(*offset)).collect();
        let earlier = self.pieces.len();
        self.add_piece(cx, piece, own, &places, items, is_cut)?;
        if let Some(Piece { settlement, .. }) = self.pieces.get(earlier) {
            // Without room for its own piece, a job behind a rejected one runs again.
            let stays = |job: Offset| settlement.decided.leaves(job) && !cx.view.is_cancelled(job);
            for (_, at) in jobs.iter().filter(|(job, at)| is_completed(cx, *at) && stays(*job)) {
                self.results.get_mut(*at).into_iter().for_each(|it| *it = ItemResult::Unresolved);
            }
        }
        Ok(())
    }
}

fn is_completed(cx: &AckContext<'_>, item: usize) -> bool {
    cx.call.items.get(item).is_some_and(|item| item.verdict == Verdict::Completed)
}

/// Whether an item only gives its job back.
fn only_returns(item: &MessageAck) -> bool {
    item.verdict == Verdict::Retry && item.delay_ms.is_none() && item.error.is_none()
}

/// Where to cut a part, so that no verdict reaches a job that it must not.
fn cuts(cx: &AckContext<'_>, part: &Part, jobs: &[NamedJob]) -> Ends {
    let (mut cuts, is_leased) = (Ends::new(), part.lease.is_some());
    let items = jobs.iter().filter_map(|(offset, at)| Some((*offset, cx.call.items.get(*at)?)));
    let is_clean = items.clone().all(|(_, item)| item.verdict == Verdict::Completed);
    if part.lease.is_some_and(|lease| is_clean || lease.conflated) {
        return cuts;
    }
    let mut strongest = BTreeMap::<Offset, &MessageAck>::new();
    for (offset, item) in items {
        let known = strongest.entry(offset).or_insert(item);
        *known = if item.verdict > known.verdict { item } else { *known };
    }
    let (log, mut next, mut returns) = (cx.view.log(part), part.wanted(), false);
    for (offset, item) in strongest {
        let is_returned = is_leased && only_returns(item);
        let gives_up = item.verdict == Verdict::Dead && cx.call.lease.is_some();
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

/// A call with only the items of these jobs.
fn call_of(call: &PartitionAcks, jobs: &[NamedJob]) -> PartitionAcks {
    let PartitionAcks { tenant, partition, lease, items: all } = call;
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
