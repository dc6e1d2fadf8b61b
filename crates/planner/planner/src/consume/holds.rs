//! Answers what the groups still hold, as planned: for retention, compaction, caps and leases.
//!
//! It reads the state and the cursors, and changes nothing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use queen_model::{Failures, Lease, PassReason, RetryState};
use queen_planner_ingest::caps::Caps;
use queen_planner_ingest::overlay::{Overlay, Subscription};
use queen_record::ids::{Micros, Offset, PartitionId, Tenant, Uuid};
use queen_state::{Cursor, GroupLog, NO_END, Partition, QUEUE_MODE, Queue, Skip, Spans, State};
use smallvec::SmallVec;

use super::polls::Polls;
use super::{CursorKey, CursorParts, Cursors, EngineGroup, Groups, Part, PartKey, View, queue_of};
use crate::retention::{Holds, Unfinished};

/// The most messages of one partition whose sizes count for a commit.
const MEASURED_MAX: usize = 10_000;

/// The offsets that a transaction would pass, for each cursor. The ranges may overlap.
pub type Passes = BTreeMap<(PartitionId, EngineGroup), Vec<Range<Offset>>>;

/// The stored cursors, with the planned ones in their place.
pub(crate) struct Holders<'a> {
    pub(super) state: &'a State,
    pub(super) groups: &'a Groups,
    pub(super) cursors: &'a Cursors,
    pub(super) polls: &'a Polls,
}

/// What a group has of a partition.
enum Position<'a> {
    /// A cursor that is loaded.
    Planned(&'a CursorParts),
    Stored(&'a Cursor),
    /// No cursor. The group starts at this time, or else at the oldest message.
    Start(Option<Micros>),
}

impl<'a> Holders<'a> {
    /// Adds what every group of a partition has yet to do, until that is everything.
    pub(crate) fn add_holds(
        &self,
        overlay: &Overlay,
        queue: &'a Queue,
        id: PartitionId,
        holds: &mut Holds,
    ) {
        let Some(row) = self.state.partition(id) else { return };
        for (log, position) in self.positions(overlay, queue, (id, row)) {
            let (wanted, since) = match position {
                Position::Planned(parts) => {
                    let is_open = |span: &&Part| log.first(span.wanted()) < span.end;
                    let oldest = parts.spans().find(is_open).unwrap_or(&parts.head);
                    (oldest.wanted(), parts.head.cursor().since())
                }
                Position::Stored(cursor) => (cursor.wanted(), None),
                Position::Start(since) => (Offset(0), since),
            };
            match since.filter(|time| !row.is_all_since(*time)) {
                Some(time) => holds.from(time),
                None => holds.at(log.first(wanted)),
            }
            if holds.is_all(row) {
                return;
            }
        }
    }

    /// What the groups have yet to do in a range of a line. `None` if no group reads it.
    ///
    /// A span keeps all its offsets, and so does a head that is taken.
    pub(crate) fn unfinished(
        &self,
        overlay: &Overlay,
        (queue, id): (&'a Queue, PartitionId),
        offsets: Range<Offset>,
    ) -> Option<Unfinished> {
        let row = self.state.partition(id)?;
        let mut all = None;
        for (log, position) in self.positions(overlay, queue, (id, row)) {
            let found = all.get_or_insert_with(|| Unfinished::new(offsets.clone()));
            let (wanted, is_taken, since) = match position {
                Position::Planned(parts) => {
                    found.add_spans(parts.spans_in(offsets.clone()).map(|it| it.wanted()..it.end));
                    (parts.head.wanted(), parts.head.is_taken(), parts.head.cursor().since())
                }
                Position::Stored(cursor) => {
                    let spans = self.state.progress().spans(id, cursor.group);
                    let open = spans.into_iter().flat_map(|it| it.overlapping(offsets.clone()));
                    found.add_spans(open.map(|(end, span)| span.wanted()..end));
                    let wanted = spans.map_or(cursor.wanted(), Spans::frontier);
                    (wanted, cursor.lease().is_some(), None)
                }
                Position::Start(since) => (Offset(0), false, since),
            };
            match since.filter(|time| !row.is_all_since(*time)) {
                Some(time) => found.add_since(time),
                None if is_taken => found.end_at(wanted),
                None => found.end_at(log.first(wanted)),
            }
        }
        all
    }

    /// The view and the position of each group that reads a partition, applied or not.
    fn positions(
        &self,
        overlay: &Overlay,
        queue: &'a Queue,
        partition: (PartitionId, &'a Partition),
    ) -> impl Iterator<Item = (GroupLog<'a>, Position<'a>)> {
        let planned = self.groups.on(queue).map(|group| &self.groups.get(group).name);
        let planned = planned.filter(|name| queue.group(name).is_none());
        let names = queue.groups().map(|group| &group.name).chain(planned);
        names.filter_map(move |name| self.position(overlay, queue, partition, name))
    }

    fn position(
        &self,
        overlay: &Overlay,
        queue: &Queue,
        (id, row): (PartitionId, &'a Partition),
        name: &'a Arc<str>,
    ) -> Option<(GroupLog<'a>, Position<'a>)> {
        let group = self.groups.find(queue.tenant, &queue.name, name);
        let is_deleted = group.is_some_and(|group| self.cursors.is_group_deleted(group));
        let is_forgotten = group.is_some_and(|group| self.cursors.is_deleted((id, group)));
        let stored = queue.group(name).filter(|_| !is_deleted);
        let cursor = stored.and_then(|group| self.state.cursor(id, group.number));
        let subscription = || overlay.subscription(self.state, queue.tenant, &queue.name, name);
        let log = self.state.group_log(name, (id, row));
        if let Some(parts) = group.and_then(|group| self.cursors.of((id, group))) {
            // A seek may have opened the jobs between the stored spans again.
            return Some((log.until(NO_END), Position::Planned(parts)));
        }
        if let Some(cursor) = cursor.filter(|_| !is_forgotten) {
            return Some((log, Position::Stored(cursor)));
        }
        let since = if &**name == QUEUE_MODE {
            // Data of earlier releases has no subscription for queue mode, so any trace of it counts.
            let has_parts = group.is_some_and(|group| self.cursors.has_any(group));
            if stored.is_none() && !has_parts && subscription().is_none() {
                return None;
            }
            None
        } else {
            match subscription()? {
                Subscription::All => None,
                Subscription::From(time) => Some(time),
            }
        };
        Some((if is_forgotten { log.until(NO_END) } else { log }, Position::Start(since)))
    }

    /// The first message that is under a live lease, or is being read for a pop.
    pub(crate) fn lowest_leased(
        &self,
        queue: &Queue,
        id: PartitionId,
        now: Micros,
    ) -> Option<Offset> {
        let held = self.cursors_in(queue, id).flat_map(CursorParts::taken).filter_map(|part| {
            part.live_lease(now).map(|_| part.lease_low).or(part.reserved.map(|_| part.wanted()))
        });
        held.min()
    }

    /// Whether a group that has its place in this partition only may come back to it.
    pub(crate) fn may_be_asked_for(
        &self,
        overlay: &Overlay,
        queue: &Queue,
        id: PartitionId,
        now: Micros,
    ) -> bool {
        let is_only_here = |name: &str| {
            name != QUEUE_MODE
                && overlay.subscription(self.state, queue.tenant, &queue.name, name).is_none()
        };
        let mut placed =
            queue.groups().filter(|group| self.state.cursor(id, group.number).is_some());
        placed.any(|group| is_only_here(&group.name)) && self.polls.may_be_asked_for(id, now)
    }

    /// Whether a group holds, or has changed, something of a partition that is not applied.
    pub(crate) fn is_touched(&self, queue: &Queue, id: PartitionId) -> bool {
        self.groups.on(queue).any(|group| {
            self.cursors.of((id, group)).is_some() || self.cursors.is_deleted((id, group))
        })
    }

    /// The loaded cursors of all groups in a partition.
    fn cursors_in(&self, queue: &Queue, id: PartitionId) -> impl Iterator<Item = &CursorParts> {
        self.groups.on(queue).filter_map(move |group| self.cursors.of((id, group)))
    }

    /// The offsets that are leased, are being read for a pop, or have failed: as applied, and as planned.
    pub(crate) fn in_use(&self, queue: &Queue, id: PartitionId, now: Micros) -> Vec<Range<Offset>> {
        let mut used = Vec::new();
        for cursor in queue.groups().flat_map(|group| self.state.cursors_of(id, group.number)) {
            let failures = cursor.failures().map(|failures| &**failures);
            let lease = cursor.live_lease(now);
            add_used(&mut used, cursor.wanted(), lease, cursor.retry_state(), failures);
        }
        for part in self.cursors_in(queue, id).flat_map(CursorParts::iter) {
            let failures = part.failures.as_deref();
            add_used(&mut used, part.wanted(), part.live_lease(now), part.retry, failures);
            // Only the read tells where a claim ends.
            used.extend(part.reserved.map(|_| part.wanted()..Offset(u64::MAX)));
        }
        used
    }

    /// The parts under a tenant's lease whose queue, partition and group names `is_allowed` accepts.
    pub(super) fn leased_where(
        &self,
        tenant: Tenant,
        lease: Uuid,
        is_allowed: impl Fn(&str, &str, &str) -> bool,
    ) -> SmallVec<[PartKey; 1]> {
        let is_selected = |key: &PartKey| {
            let (group, row) = (self.groups.get(key.1), self.state.partition(key.0));
            group.tenant == tenant
                && row.is_some_and(|row| {
                    is_allowed(&group.queue, self.state.partition_name(row), &group.name)
                })
        };
        self.cursors.leased_by(lease).iter().copied().filter(is_selected).collect()
    }

    /// By how much the backlog of each partition would fall, and the number of passed messages.
    pub(super) fn relief(&self, caps: &Caps, passes: &Passes) -> (BTreeMap<PartitionId, u64>, u64) {
        let (mut freed, mut passed) = (BTreeMap::new(), 0);
        for (id, _) in passes.keys().copied() {
            let found = queue_of(self.state, id).zip(self.state.partition(id));
            let Some((queue, row)) = found.filter(|_| !freed.contains_key(&id)) else { continue };
            let (mut before, mut after) = (0, 0);
            for group in queue.groups() {
                let known = self.groups.find(queue.tenant, &queue.name, &group.name);
                let mut log = self.state.group_log(&group.name, (id, row));
                let own = known.and_then(|it| passes.get(&(id, it))).map_or(&[][..], Vec::as_slice);
                // The offsets of the spans that it does not visit count as jobs.
                let (mut open, mut unvisited) = (Vec::new(), 0);
                if let Some(parts) = known.and_then(|it| self.cursors.of((id, it))) {
                    log = log.until(NO_END);
                    let all = [Offset(0)..NO_END];
                    let spans = spans_among(parts, if parts.is_line() { own } else { &all });
                    open.extend(spans.map(|span| span.wanted()..span.end));
                    unvisited = parts.span_offsets()
                        - open.iter().map(|it| it.end.0 - it.start.0).sum::<u64>();
                    open.push(parts.head.wanted()..NO_END);
                } else if let Some(done) = caps.done_by((self.state, queue), group, (id, row)) {
                    open.push(Offset(done.saturating_add(1).max(0).cast_unsigned())..NO_END);
                }
                let count = |it: Range<Offset>| {
                    log.count(it.start.max(row.log_start())..it.end.min(row.next_offset()))
                };
                let old = unvisited + open.iter().cloned().map(count).sum::<u64>();
                let less: u64 = open.into_iter().flat_map(|it| overlap(it, own)).map(count).sum();
                (before, after) = (before.max(old), after.max(old.saturating_sub(less)));
                passed += less;
            }
            // The caps count a conflating partition as one job.
            let most = if row.traits().conflates { 1 } else { u64::MAX };
            freed.insert(id, before.min(most).saturating_sub(after.min(most)));
        }
        (freed, passed)
    }
}

/// The name of another group that holds a partition: under `lease`, or else under any lease.
pub(super) fn other_holder<'g>(
    groups: &'g Groups,
    cursors: &Cursors,
    (partition, group): CursorKey,
    lease: Option<Uuid>,
) -> Option<&'g str> {
    let own = groups.get(group);
    let holds = |group: EngineGroup| {
        cursors.of((partition, group)).is_some_and(|parts| match lease {
            Some(_) => parts.leased_by(lease).is_some(),
            None => parts.taken().any(|part| part.lease.is_some()),
        })
    };
    if holds(group) {
        return None;
    }
    let others = groups.of_queue(own.tenant, &own.queue);
    others.iter().find(|other| holds(**other)).map(|other| &*groups.get(*other).name)
}

/// The first of the stored messages that a cursor settles if it passes these offsets.
pub(super) fn unsettled_in(
    view: &View<'_>,
    parts: &CursorParts,
    passed: &[Range<Offset>],
) -> Vec<Offset> {
    let mut offsets = Vec::new();
    for part in spans_among(parts, passed).chain([&parts.head]) {
        let log = view.log(part);
        for range in overlap(part.wanted()..log.end(), passed) {
            let next = |from: Offset| Some(log.first(from)).filter(|offset| *offset < range.end);
            let open = std::iter::successors(next(range.start), |last| next(Offset(last.0 + 1)));
            offsets.extend(open.take(MEASURED_MAX - offsets.len()));
        }
    }
    offsets
}

/// The spans that have an offset of any of these ranges, ascending.
fn spans_among<'p>(
    parts: &'p CursorParts,
    ranges: &[Range<Offset>],
) -> impl Iterator<Item = &'p Part> + use<'p> {
    let mut spans: Vec<_> = ranges.iter().flat_map(|it| parts.spans_in(it.clone())).collect();
    spans.sort_unstable_by_key(|span| span.end);
    spans.dedup_by_key(|span| span.end);
    spans.into_iter()
}

/// The offsets of `open` that are in any of `passed`, ascending.
fn overlap(open: Range<Offset>, passed: &[Range<Offset>]) -> Vec<Range<Offset>> {
    let (mut found, mut next) = (passed.to_vec(), open.start);
    found.sort_unstable_by_key(|range| range.start);
    found.retain_mut(|range| {
        *range = range.start.max(next)..range.end.min(open.end);
        next = next.max(range.end);
        range.start < range.end
    });
    found
}

fn add_used(
    used: &mut Vec<Range<Offset>>,
    wanted: Offset,
    lease: Option<&Lease>,
    retry: RetryState,
    failures: Option<&Failures>,
) {
    let mut add = |first: Offset, last: Offset| used.push(first.max(wanted)..Offset(last.0 + 1));
    if let Some(lease) = lease {
        add(wanted, lease.batch_end);
    }
    let failed = failures.and_then(|failures| failures.last.as_ref()).map(|last| last.offset);
    let waiting = retry.not_before.map(|_| wanted);
    for offset in [failed, retry.final_delivery, waiting].into_iter().flatten() {
        add(offset, offset);
    }
    for range in failures.into_iter().flat_map(|failures| failures.counts.ranges()) {
        add(range.first, range.last);
    }
}

/// Whether a consumer that commits the position `next` has read all since its last one. Without an
/// earlier position, it may have started anywhere.
pub(super) fn has_read_up_to(view: &View<'_>, part: &Part, next: Offset) -> bool {
    let (state, id, row) = (view.state, view.key.0, view.row);
    let group = view.queue().and_then(|queue| queue.group(&view.group));
    let Some(group) = group.filter(|_| part.is_written()) else { return false };
    let first = part.wanted().max(row.log_start());
    let selection = state.selection(id, &group.name);
    let is_evaluated = selection.is_none_or(|it| it.unevaluated(first..next).is_empty());
    // Without any range, a lookup would take such messages for ones that the start has skipped.
    let may_precede_start = state.progress().passed(id, group.number).is_empty()
        && group.start_time().is_some_and(|start| !row.is_all_since(start));
    next <= row.next_offset() && is_evaluated && !may_precede_start
}

/// How a group stands to a message that is cancelled.
pub(super) enum Standing {
    /// It has received and settled the message, which keeps that status.
    Settled,
    /// It has passed the message without receiving it.
    Skipped,
    Open {
        /// Whether one of its consumers has the message under a live lease.
        is_held: bool,
    },
}

impl Standing {
    /// `is_new` is false if the message was cancelled before.
    pub(super) fn of(
        view: &View<'_>,
        part: &Part,
        offset: Offset,
        is_new: bool,
        now: Micros,
    ) -> Self {
        let skip = view.log_from(Offset(0), part).skip(offset).map(|(_, skip)| skip);
        if offset < part.wanted() || skip == Some(Skip::Settled) {
            let was_received =
                matches!(skip, None | Some(Skip::Settled)) && !was_skipped(view, offset);
            return if was_received { Self::Settled } else { Self::Skipped };
        }
        let is_leased = part.live_lease(now).is_some_and(|lease| {
            offset == lease.batch_end || offset < lease.batch_end && !lease.conflated
        });
        Self::Open { is_held: is_leased && (skip.is_none() || !is_new) }
    }
}

/// A message that a group has passed unread must never show as completed, also after a seek back.
fn was_skipped(view: &View<'_>, at: Offset) -> bool {
    use PassReason::{BeforeStart, Conflated, Seek};
    let group = view.queue().and_then(|queue| queue.group(&view.group));
    let passed = group.map_or(&[][..], |it| view.state.progress().passed(view.key.0, it.number));
    let range = passed.get(passed.partition_point(|it| it.last < at));
    range.is_some_and(|it| it.first <= at && matches!(it.reason, BeforeStart | Seek | Conflated))
}
