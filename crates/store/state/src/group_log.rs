//! A partition as one group sees it: without the messages that the group has a reason to skip.

use std::ops::Range;

use queen_model::PassedRange;
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::matches::Selection;
use crate::partition::Partition;
use crate::spans::{NO_END, Spans};
use crate::tables::State;

/// So many spans are counted one by one.
const FEW_SPANS: usize = 16;

/// Why a group does not receive an offset, wherever its cursor is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// Retention has removed it.
    Removed,
    /// It was settled before earlier messages.
    Settled,
    /// It was cancelled, its transaction was aborted, or compaction has removed it.
    Gap,
    /// It is a replay for another group.
    OtherGroup,
    /// It does not match the group's filter.
    Filtered,
    /// The group conflates, and it is the replay of a message that a newer one had replaced.
    Superseded,
}

/// Whether a conflating group has got, or will get, a newer message than a given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// There is none.
    None,
    /// There is one.
    Exists,
    /// It depends on an open transaction, or on messages that the filter has yet to evaluate.
    Undecided,
    /// Newer messages were removed, and nothing shows whether the group had received one.
    Forgotten,
}

/// The messages of one partition that one group receives.
#[derive(Clone, Copy)]
pub struct GroupLog<'s> {
    pub(crate) state: &'s State,
    pub(crate) id: PartitionId,
    pub(crate) row: &'s Partition,
    pub(crate) group: &'s str,
    pub(crate) selection: Option<Selection<'s>>,
    /// The oldest retained offset.
    pub(crate) start: Offset,
    skips_superseded: bool,
    settled: &'s [PassedRange],
    pub(crate) spans: Option<&'s Spans>,
    /// The end of the span to which it is confined.
    pub(crate) end: Offset,
}

impl State {
    /// The group need not exist.
    #[inline]
    pub fn group_log<'s>(
        &'s self,
        group: &'s str,
        (id, row): (PartitionId, &'s Partition),
    ) -> GroupLog<'s> {
        let mut log = self.log_without_spans(group, (id, row));
        if self.progress.has_spans() {
            let known = self.queue_by_number(row.queue).and_then(|it| it.group(group));
            log.spans = known.and_then(|known| self.progress.spans(id, known.number));
        }
        log
    }

    /// The same, but it does not skip the jobs that are settled between the stored spans.
    #[inline]
    pub fn log_without_spans<'s>(
        &'s self,
        group: &'s str,
        (id, row): (PartitionId, &'s Partition),
    ) -> GroupLog<'s> {
        let is_plain = !self.catalog.has_filters() && self.progress.is_plain();
        let known = if is_plain {
            None
        } else {
            self.queue_by_number(row.queue).and_then(|it| it.group(group))
        };
        let selection = known.and_then(|known| self.progress.selection(id, known));
        let ahead = known.and_then(|known| self.progress.ahead(id, known.number));
        GroupLog {
            state: self,
            id,
            row,
            group,
            selection,
            start: row.log_start(),
            // The matches of a filter leave them out already.
            skips_superseded: selection.is_none() && known.is_some_and(|it| it.conflates_in(row)),
            settled: ahead.map_or(&[], |ahead| &ahead.settled),
            spans: None,
            end: NO_END,
        }
    }
}

fn after(offset: Offset) -> Offset {
    Offset(offset.0 + 1)
}

impl<'s> GroupLog<'s> {
    /// With the oldest retained offset and the settled messages that plans in flight leave.
    #[must_use]
    pub fn planned(self, start: Offset, settled: &'s [PassedRange]) -> Self {
        Self { start, settled, ..self }
    }

    /// For the span with this end, or for the head.
    #[inline]
    #[must_use]
    pub fn until(self, end: Offset) -> Self {
        Self { end, spans: None, ..self }
    }

    /// The end of its span, or of the partition.
    pub fn end(&self) -> Offset {
        self.end.min(self.row.next_offset())
    }

    /// For a group that conflates, whether or not its subscription is applied.
    #[must_use]
    pub fn conflating(self) -> Self {
        Self { skips_superseded: self.selection.is_none(), ..self }
    }

    /// The group's matches, if it has a filter.
    pub fn selection(&self) -> Option<Selection<'s>> {
        self.selection
    }

    fn settled_in(&self, offsets: &Range<Offset>) -> impl Iterator<Item = Offset> {
        let (first, end) =
            (self.settled.partition_point(|it| it.first < offsets.start), offsets.end);
        self.settled.iter().skip(first).map(|it| it.first).take_while(move |offset| *offset < end)
    }

    /// The messages in a range that have a row of their own, and that an unfiltered group skips. They may repeat, in any order.
    fn marked_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
        let (progress, group, end) = (&self.state.progress, self.group, offsets.end);
        let addressed = progress.addressed_from(self.id, offsets.start);
        let others = addressed.take_while(move |it| it.0 < end).filter(move |it| it.1 != group);
        let superseded = self.skips_superseded.then(|| progress.superseded_in(self.id, offsets));
        others.map(|(offset, _)| offset).chain(superseded.into_iter().flatten())
    }

    /// Why the group skips the offset `from`, and the next offset that this reason does not cover. `None` if it receives it.
    #[inline]
    pub fn skip(&self, from: Offset) -> Option<(Offset, Skip)> {
        let own = self.skip_without_spans(from);
        let Some(next) = self.spans.and_then(|spans| spans.skip(from)) else { return own };
        // A message that the group never received keeps its own reason.
        own.or(Some((next, Skip::Settled)))
    }

    /// Whether an offset lies between the group's spans, so that the group has passed it.
    pub fn is_between_spans(&self, offset: Offset) -> bool {
        self.spans.is_some_and(|spans| spans.skip(offset).is_some())
    }

    #[inline]
    fn skip_without_spans(&self, from: Offset) -> Option<(Offset, Skip)> {
        let state = self.state;
        if from < self.start {
            return Some((self.start, Skip::Removed));
        }
        if self.settled_in(&(from..after(from))).next().is_some() {
            return Some((after(from), Skip::Settled));
        }
        if state.removals.has_gaps()
            && let Some(end) =
                Some(state.removals.skip_gap(self.id, from)).filter(|end| *end > from)
        {
            return Some((end, Skip::Gap));
        }
        if state.progress.addressee(self.id, from).is_some_and(|to| to != self.group) {
            return Some((after(from), Skip::OtherGroup));
        }
        if self.skips_superseded && state.progress.is_superseded_copy(self.id, from) {
            return Some((after(from), Skip::Superseded));
        }
        let next = self.selection?.next(from);
        (next > from).then_some((next, Skip::Filtered))
    }

    /// The first offset from `from` on that the group receives, or that its filter has not evaluated.
    #[inline]
    pub fn first(&self, mut from: Offset) -> Offset {
        while from < self.end
            && let Some((next, _)) = self.skip(from)
        {
            from = next;
        }
        from
    }

    /// The same, but only among the messages that are known to match.
    pub(crate) fn first_known(&self, from: Offset) -> Offset {
        let (Some(selection), end) = (self.selection, self.row.next_offset()) else {
            return self.first(from);
        };
        let from = if self.spans.is_some() { self.first(from) } else { from };
        selection.matches(from..end).find(|offset| self.skip(*offset).is_none()).unwrap_or(end)
    }

    /// How many messages of a range the group is known to receive.
    pub fn count(&self, offsets: Range<Offset>) -> u64 {
        if offsets.is_empty() {
            return 0;
        }
        if let Some(spans) = self.spans {
            if let Some(count) = self.count_in_line(spans, offsets.clone()) {
                return count;
            }
            let whole = self.until(NO_END);
            let settled: u64 = spans.settled_in(offsets.clone()).map(|it| whole.count(it)).sum();
            return whole.count(offsets).saturating_sub(settled);
        }
        let (state, settled) = (self.state, self.settled_in(&offsets));
        if let Some(selection) = self.selection {
            let settled = settled.filter(|offset| selection.result(*offset) == Some(true));
            return selection.count(offsets.clone()) - settled.count() as u64;
        }
        // A settled message was received, so it is not marked, and no message has two marks.
        let skipped = settled.chain(self.marked_in(offsets.clone()));
        let skipped =
            skipped.filter(|offset| !state.removals.is_gap(self.id, *offset)).count() as u64;
        (offsets.end.0 - offsets.start.0 - state.removals.gap_count(self.id, offsets.clone()))
            .saturating_sub(skipped)
    }

    /// [`GroupLog::count`] without a visit to each span, for a range that reaches the frontier. A job
    /// in a span of a line was claimed, so without a filter only a cancel can have removed it.
    /// `None` if that does not apply, or would take longer.
    fn count_in_line(&self, spans: &Spans, offsets: Range<Offset>) -> Option<u64> {
        let (Range { start, end }, frontier) = (offsets, spans.frontier());
        let applies = self.row.is_line() && self.selection.is_none() && spans.count() > FEW_SPANS;
        if !applies || !(start..=end).contains(&frontier) {
            return None;
        }
        let (removals, mut removed) = (&self.state.removals, 0);
        for (seen, job) in removals.cancellations_in(self.id, start..frontier).enumerate() {
            if seen == spans.count() {
                return None;
            }
            removed += u64::from(spans.holding(job).is_some() && removals.is_gap(self.id, job));
        }
        for (end, span) in spans.overlapping(Offset(0)..start) {
            removed += end.min(start).0 - span.wanted().0;
        }
        let (whole, first) = (self.until(NO_END), spans.open().next()?.1.wanted());
        Some(
            whole.count(start..first) + spans.offset_count() - removed + whole.count(frontier..end),
        )
    }

    /// Where a batch that starts at the first offset of a range must end. Without a filter, a batch is a run of offsets.
    #[inline]
    pub fn batch_end(&self, offsets: Range<Offset>) -> Offset {
        let (state, id) = (self.state, self.id);
        let mut end = self.settled_in(&offsets).next().unwrap_or(offsets.end);
        if self.selection.is_none() && (state.removals.has_gaps() || state.progress.has_addresses())
        {
            end =
                state.removals.gaps_in(id, offsets.start..end).next().map_or(end, |gap| gap.start);
            end = self.marked_in(offsets.start..end).next().unwrap_or(end);
        }
        end
    }

    /// The last message of a range that the group receives.
    pub fn newest(&self, offsets: Range<Offset>) -> Option<Offset> {
        let is_received = |offset: &Offset| self.skip(*offset).is_none();
        if let Some(selection) = self.selection {
            return selection.matches(offsets).rfind(is_received);
        }
        let before = |end: Offset| {
            self.state.removals.skip_gap_back(self.id, end).0.checked_sub(1).map(Offset)
        };
        let earlier = std::iter::successors(before(offsets.end), |offset| before(*offset));
        earlier.take_while(|offset| *offset >= offsets.start).find(is_received)
    }

    /// Whether the group receives a message that was pushed after this one, or may have before retention. Replays do not count.
    pub fn has_successor(&self, original: Offset) -> bool {
        after(original) < self.start || self.successors(original).next().is_some()
    }

    /// The retained messages after this one that the group is known to receive, without replays.
    fn successors(&self, original: Offset) -> impl Iterator<Item = Offset> {
        let (state, id) = (self.state, self.id);
        let own_copy = state.progress.shared_copy(id, original).map(|copy| copy.offset);
        let is_copy = move |offset: &Offset| {
            own_copy == Some(*offset)
                || state.progress.addressee(id, *offset).is_some()
                || state.progress.is_superseded_copy(id, *offset)
        };
        let next = |offset: &Offset| Some(self.first_known(after(*offset)));
        let later = std::iter::successors(next(&original), next);
        later.take_while(|offset| *offset < self.row.next_offset()).filter(move |it| !is_copy(it))
    }
}

impl State {
    /// Unlike [`GroupLog::has_successor`], this infers nothing from offsets alone.
    pub fn successor(
        &self,
        group: &crate::Group,
        id: PartitionId,
        row: &Partition,
        original: Offset,
    ) -> Successor {
        let (log, cursor) = (self.group_log(&group.name, (id, row)), self.cursor(id, group.number));
        let removed = after(original)..log.start;
        let settled = cursor.and_then(crate::Cursor::released).map(|lease| lease.high);
        let next = log.successors(original).next();
        if next.is_some_and(|next| next < self.stable_end(id, row))
            || settled.is_some_and(|offset| removed.contains(&offset))
        {
            return Successor::Exists;
        }
        let is_unevaluated = log.selection.zip(cursor).is_some_and(|(selection, cursor)| {
            let first = cursor.wanted().max(log.start).max(after(original));
            !selection.unevaluated(first..row.next_offset()).is_empty()
        });
        let has_not_moved = cursor.is_some_and(|cursor| {
            cursor.wanted() == after(original) && cursor.live_lease(Micros(i64::MIN)).is_none()
        });
        if next.is_some() || is_unevaluated {
            Successor::Undecided
        } else if removed.is_empty() || has_not_moved {
            Successor::None
        } else {
            Successor::Forgotten
        }
    }

    /// Whether conflating groups must skip a copy of this message, because they have got a newer message or will get one.
    pub fn is_superseded(&self, (id, row): (PartitionId, &Partition), original: Offset) -> bool {
        let group_of = |name: &str| self.queue_by_number(row.queue)?.group(name);
        // Only a conflating group's own replay is known to be of the newest message.
        let is_old_replay = self
            .progress
            .addressee(id, original)
            .is_some_and(|to| !group_of(to).is_some_and(|it| it.conflates_in(row)));
        // No group has an empty name.
        is_old_replay
            || self.progress.is_superseded_copy(id, original)
            || self.group_log("", (id, row)).has_successor(original)
    }
}
