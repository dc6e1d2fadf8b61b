//! Tells which unsettled messages lie before those of a call, so that the transactions of one
//! request can run in offset order.

use std::collections::{BTreeMap, BTreeSet};

use queen_model::Lease;
use queen_record::ids::{Offset, TxHash};

use super::places::{place_in, recognised_from};
use super::{AckFacts, AckQuestion, MessageAck, PartitionAcks};
use crate::ack::Place;
use crate::consume::{CursorParts, Part, View};

/// How a transaction moves a cursor.
#[derive(Clone, Copy, Debug)]
pub enum CursorMove<'a> {
    /// By these acknowledgments.
    Acks(&'a PartitionAcks),
    /// To this position.
    Position(Offset),
}

/// What lies between a cursor and the messages of a [`CursorMove`].
#[derive(Debug)]
pub struct Unsettled<'w, T> {
    /// From the cursor to the last message that is acknowledged, or to the position.
    pub offsets: std::ops::Range<Offset>,
    /// The wanted messages there, ascending. Each has its offset, unless it was cancelled.
    pub messages: Vec<(&'w T, Option<Offset>)>,
}

impl<T> Unsettled<'_, T> {
    /// In a partition that has no applied message. Its cursor, if any, is at `current`.
    pub fn before_first(step: CursorMove<'_>, current: Option<Offset>) -> Self {
        let end = if let CursorMove::Position(end) = step { end } else { Offset(0) };
        Self { offsets: current.unwrap_or_default()..end, messages: Vec::new() }
    }
}

/// In an unordered partition, acks can overtake only the jobs of their own lease.
pub(crate) fn unsettled_among<'w, T>(
    view: &View<'_>,
    parts: &CursorParts,
    step: CursorMove<'_>,
    facts: &AckFacts,
    wanted: &'w BTreeMap<TxHash, T>,
) -> Result<Unsettled<'w, T>, AckQuestion> {
    let (CursorMove::Acks(call), true) = (step, parts.uses_spans(view)) else {
        return unsettled_before(view, &parts.head, step, facts, wanted);
    };
    let named: BTreeSet<TxHash> = call.items.iter().map(|item| item.hash).collect();
    let has_named = |span: &Part| {
        span.keys.as_ref().is_none_or(|keys| keys.iter().any(|it| named.contains(it)))
    };
    let mut all = Unsettled::before_first(step, None);
    let mut own: Vec<&Part> = match call.lease {
        Some(lease) => lease.into_iter().flat_map(|it| parts.spans_leased_by(it)).collect(),
        None => parts.taken_spans().filter(|it| it.lease.is_some() && has_named(it)).collect(),
    };
    // A separate job has none before it.
    own.retain(|span| !parts.is_line() || span.only_job().is_none());
    own.sort_unstable_by_key(|span| span.end);
    for span in own {
        all.messages.extend(unsettled_before(view, span, step, facts, wanted)?.messages);
    }
    Ok(all)
}

fn unsettled_before<'w, T>(
    view: &View<'_>,
    part: &Part,
    step: CursorMove<'_>,
    facts: &AckFacts,
    wanted: &'w BTreeMap<TxHash, T>,
) -> Result<Unsettled<'w, T>, AckQuestion> {
    let (log, known_from) = (view.log_from(Offset(0), part), view.row.hashes_start());
    let conflated = part.lease.is_some_and(|lease| lease.conflated);
    let (items, own, end): (&[MessageAck], BTreeSet<Offset>, _) = match step {
        CursorMove::Position(end) => (&[], BTreeSet::new(), end),
        CursorMove::Acks(call) => {
            let places = place_in(view, part, call, facts)?;
            let open =
                |place: &Place| if let Place::InRange(at) = place { Some(*at) } else { None };
            let own: BTreeSet<_> = places.iter().filter_map(open).collect();
            let end = own.last().map_or(Offset(0), |last| Offset(last.0 + 1));
            (&call.items, own, end)
        }
    };
    let mut unsettled = Unsettled { offsets: part.wanted()..end, messages: Vec::new() };
    let mut first = log.first(part.wanted());
    while own.contains(&first) {
        first = log.first(Offset(first.0 + 1));
    }
    // The holder of a lease still reports on its cancelled messages.
    let cancelled = part.lease.and_then(|_| view.first_cancelled(part.wanted()..first));
    let between = cancelled.unwrap_or(first).max(known_from)..end.min(view.row.next_offset());
    if between.is_empty() {
        return Ok(unsettled);
    }
    let is_leased = |it: &Lease| !conflated && between.end.0 <= it.batch_end.0 + 1;
    let found: BTreeMap<Offset, &T> = match &part.keys {
        Some(keys) if part.lease.as_ref().is_some_and(is_leased) => {
            let batch = (0..).map(|at| part.offset_at(part.lease_low, at)).zip(keys.iter());
            let batch = batch.skip_while(|it| it.0 < between.start);
            let batch = batch.take_while(|it| it.0 < between.end);
            batch.filter_map(|(offset, hash)| Some((offset, wanted.get(hash)?))).collect()
        }
        _ => {
            let own: BTreeSet<TxHash> = items.iter().map(|item| item.hash).collect();
            let is_unknown = |it: &&TxHash| !facts.offsets.contains_key(*it) && !own.contains(it);
            let hashes: Vec<TxHash> = wanted.keys().filter(is_unknown).copied().collect();
            if !hashes.is_empty() {
                // A seek may move the cursor back before the answer arrives.
                let from = recognised_from(view, between.start);
                let to = Offset(between.end.0 - 1);
                return Err(AckQuestion::Offsets {
                    route: part.route,
                    hashes,
                    from,
                    to,
                    is_newest_enough: false,
                });
            }
            let offsets = wanted.iter().flat_map(|(hash, value)| {
                facts.offsets.get(hash).into_iter().flatten().map(move |offset| (*offset, value))
            });
            offsets.filter(|it| between.contains(&it.0)).collect()
        }
    };
    for (offset, value) in found.into_iter().filter(|it| !own.contains(&it.0)) {
        if view.is_cancelled(offset) {
            unsettled.messages.extend(part.lease.map(|_| (value, None)));
        } else if log.skip(offset).is_none() {
            unsettled.messages.push((value, Some(offset)));
        }
    }
    Ok(unsettled)
}
