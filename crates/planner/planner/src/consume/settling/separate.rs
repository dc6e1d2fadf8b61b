//! Finds the jobs of a call whose lease has separate jobs of a line, each in a span of its own.
//!
//! Such a lease lives until its last job has ended. So a live lease says nothing about the job that
//! an item names: that may have been settled, or may now run under another lease. An item counts only
//! if the span of its own job has the lease.

use queen_record::ids::{Offset, TxHash, Uuid};

use super::decision::NOOP;
use super::order::agrees;
use super::places::{Places, place_among, recognised_from};
use super::{AckContext, AckQuestion, AckResult, ItemResult, signed};
use crate::ack::Place;
use crate::consume::{CursorParts, Table};

/// The place of each item, and its result unless a piece replaces that. Only the jobs that the lease
/// holds have a place.
pub(super) fn place(
    cx: &AckContext<'_>,
    parts: &CursorParts,
    lease: Uuid,
) -> Result<(Places, AckResult), AckQuestion> {
    let (held, items) = (held_jobs(cx, parts, lease)?, &cx.call.items);
    let place = |hash| held.get(hash).copied().flatten().map_or(Place::Unknown, Place::InRange);
    let places: Places = items.iter().map(|item| place(&item.hash)).collect();
    if !places.contains(&Place::Unknown) {
        return Ok((places, vec![ItemResult::Unresolved; items.len()]));
    }
    let others = place_among(cx, parts)?;
    let results = others.iter().zip(items).map(|(place, item)| match place {
        Place::Unknown => ItemResult::Unresolved,
        Place::Below(job)
            if cx.confirms_repeats && agrees(item.verdict, parts.pass_reason(cx.view, *job)) =>
        {
            NOOP
        }
        _ => ItemResult::LeaseLost,
    });
    Ok((places, results.collect()))
}

/// For each ID of the call, the job that the lease holds. A lease has no ID twice in a line.
fn held_jobs(
    cx: &AckContext<'_>,
    parts: &CursorParts,
    lease: Uuid,
) -> Result<Table<TxHash, Option<Offset>>, AckQuestion> {
    let mut held: Table<_, _> = cx.call.items.iter().map(|item| (item.hash, None)).collect();
    // The jobs whose IDs only the log has, because an earlier leader has leased them.
    let (mut missing, mut unnamed) = (held.len(), Vec::new());
    for span in parts.spans_leased_by(lease) {
        // No consumer has a job whose entry is still in flight.
        let Some(job) = span.only_job().filter(|job| signed(*job) <= cx.view.row.last_offset)
        else {
            continue;
        };
        let Some(hash) = span.keys.as_deref().and_then(<[_]>::first) else {
            unnamed.push(job);
            continue;
        };
        if held.get_mut(hash).is_some_and(|slot| slot.replace(job).is_none()) {
            missing -= 1;
        }
        if missing == 0 {
            return Ok(held);
        }
    }
    let Some(oldest) = unnamed.first() else { return Ok(held) };
    let mut hashes = Vec::new();
    for (hash, slot) in held.iter_mut().filter(|(_, slot)| slot.is_none()) {
        match cx.facts.offsets.get(hash) {
            Some(found) => {
                *slot = found.iter().copied().find(|it| unnamed.binary_search(it).is_ok());
            }
            None => hashes.push(*hash),
        }
    }
    let end = parts.head.wanted().min(cx.view.row.next_offset());
    let (from, to) = (recognised_from(cx.view, *oldest), Offset(end.0.saturating_sub(1)));
    if hashes.is_empty() || from > to {
        return Ok(held);
    }
    Err(AckQuestion::Offsets { route: parts.head.route, hashes, from, to, is_newest_enough: false })
}
