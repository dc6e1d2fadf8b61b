//! Finds the message that each ack names.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use queen_record::ids::{Offset, TxHash};
use queen_state::Skip;
use smallvec::SmallVec;

use super::named::Named;
use super::{AckContext, AckFacts, AckQuestion, PartitionAcks, RECOGNISED_BELOW, signed};
use crate::ack::Place;
use crate::consume::{CursorParts, Part, Table, View};

/// Bounds the search of a line for an ID that it does not have.
const LINE_WIDTH_MAX: u32 = 64;

/// One for each item of a call.
pub(super) type Places = SmallVec<[Place; 4]>;

/// The last offset that an ack can name.
#[inline]
pub(super) fn last_named(view: &View<'_>, part: &Part) -> i64 {
    // A lease may cover messages whose entry is still in flight. No consumer has those yet, and the log may not either.
    let last = view.row.last_offset.min(signed(part.end) - 1);
    let end = part.lease.map_or(last, |lease| signed(lease.batch_end).min(last));
    // An ack of a later message would complete a held one with it.
    part.held(view).map_or(end, |held| signed(held).min(end))
}

/// The first offset that the log is searched from, for a cursor at `wanted`.
pub(super) fn recognised_from(view: &View<'_>, wanted: Offset) -> Offset {
    Offset(wanted.0.saturating_sub(RECOGNISED_BELOW)).max(view.row.hashes_start())
}

/// Finds each item's message in one part. The log must be asked for those outside the leased batch.
pub(super) fn place_in(
    view: &View<'_>,
    part: &Part,
    call: &PartitionAcks,
    facts: &AckFacts,
) -> Result<Places, AckQuestion> {
    let end = last_named(view, part);
    let conflated = part.lease.is_some_and(|lease| lease.conflated);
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
            // A leased message can be acknowledged although retention has removed it.
            let log = view.log_from(Offset(0), part);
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
    let from = recognised_from(view, part.wanted());
    let to = Offset(u64::try_from(end).unwrap_or(0));
    if unknown.is_empty() || from > to {
        return Ok(places);
    }
    Err(AckQuestion::Offsets {
        route: part.route,
        hashes: unknown,
        from,
        to,
        is_newest_enough: false,
    })
}

/// Returns a test of whether an ID names a job of an unordered partition that has been completed.
/// It knows the jobs of live leases, and those that the log has been asked for.
pub(crate) fn completed_ids(
    view: &View<'_>,
    parts: &CursorParts,
    facts: &AckFacts,
) -> impl Fn(TxHash) -> bool {
    let mut leased = Table::<TxHash, Offset>::default();
    for span in parts.taken_spans() {
        for (at, id) in span.keys.as_deref().unwrap_or_default().iter().enumerate() {
            let offset = span.offset_at(span.lease_low, at);
            leased.entry(*id).and_modify(|newest| *newest = offset.max(*newest)).or_insert(offset);
        }
    }
    move |id| {
        let logged = facts.offsets.get(&id).into_iter().flatten();
        logged.chain(leased.get(&id)).max().is_some_and(|&job| {
            !(parts.is_open(job) || view.is_cancelled(job))
                && parts.pass_reason(view, job).is_none()
        })
    }
}

/// Finds each item's job among all parts. Of several jobs with one ID, the leased ones go first.
pub(super) fn place_among(cx: &AckContext<'_>, parts: &CursorParts) -> Result<Places, AckQuestion> {
    let AckContext { view, call, facts, .. } = *cx;
    // A lease that is over can only have had jobs below the frontier.
    let is_stale = call.lease.is_some();
    let end =
        if is_stale { parts.head.wanted() } else { Offset(u64::MAX) }.min(view.row.next_offset());
    let mut open: Table<TxHash, (Vec<Offset>, usize)> =
        call.items.iter().map(|item| (item.hash, Default::default())).collect();
    for span in parts.taken_spans() {
        let batch = (0..).map(|at| span.offset_at(span.lease_low, at));
        for (offset, hash) in batch.zip(span.keys.as_deref().unwrap_or_default()) {
            if let Some((offsets, _)) =
                open.get_mut(hash).filter(|_| (span.wanted()..end).contains(&offset))
            {
                offsets.push(offset);
            }
        }
    }
    open.values_mut().for_each(|(offsets, _)| offsets.sort_unstable());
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
        // The newest, because a replayed copy has the ID of its dead letter.
        let settled =
            || found().rfind(|it| !parts.is_open(*it) || skip(*it) == Some(Skip::Settled));
        places.push(match offsets.get(*times).or(offsets.first()) {
            Some(offset) => Place::InRange(*offset),
            None => settled().map_or(Place::Unknown, Place::Below),
        });
        *times += 1;
    }
    // A line passes offsets as fast as all the partitions that it stands for. A stale call usually
    // names a recent job, and settles none.
    let is_newest_enough = is_stale && parts.is_line();
    let width = if is_newest_enough { view.row.traits().width().min(LINE_WIDTH_MAX) } else { 1 };
    let oldest = parts.oldest().wanted().0.saturating_sub(u64::from(width - 1) * RECOGNISED_BELOW);
    let from = recognised_from(view, Offset(oldest));
    if unknown.is_empty() || from >= end {
        return Ok(places);
    }
    Err(AckQuestion::Offsets {
        route: parts.head.route,
        hashes: unknown,
        from,
        to: Offset(end.0 - 1),
        is_newest_enough,
    })
}
