//! The spans of cursors in unordered partitions: how they are applied, and what readers ask.
//!
//! - U1: spans ascend, do not overlap, and end at or below the *frontier*. An offset between the
//!   cursor and the frontier that is in no span is settled.
//! - U2: `committed` is below the first span. A reader that ignores spans counts too much, and
//!   never takes an open job for settled.
//! - U3: applying a change visits only the spans that it names, and their neighbours.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use queen_model::{Breaker, RetryState, Span, SpanChanges};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::span_rows::{self, block_of, block_start};
use super::{CursorAt, GroupProgress};
use crate::cursor::{Busy, Cursor, GroupNumber};
use crate::cut::{Changes, RowKey};
use crate::rows::RowError;

/// The end of a cursor's *head*: the part of its partition from the frontier on.
pub const NO_END: Offset = Offset(u64::MAX);

/// More spans than this are stored in blocks. Apply depends on it, so it must not change.
const ONE_ROW_MAX: usize = 64;

pub(super) const DISORDER: &str = "the spans of a cursor overlap, or pass its frontier";

/// The open spans of one cursor. It exists while there is one, or while the breaker is tripped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans {
    pub(super) frontier: Offset,
    pub(super) breaker: Breaker,
    /// Whether the spans are stored in rows of their own.
    pub(super) is_in_blocks: bool,
    /// By their ends.
    open: BTreeMap<Offset, Box<Cursor>>,
    sums: Sums,
}

/// What is derived from all spans of a cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sums {
    offsets: u64,
    failure_bytes: usize,
    stuck: usize,
    /// The offset of each held job, with the end of its span.
    held: BTreeSet<(Offset, Offset)>,
}

impl Sums {
    fn add(&mut self, end: Offset, span: &Cursor) {
        self.offsets += end.0.saturating_sub(span.wanted().0);
        self.failure_bytes += span.failure_bytes();
        self.stuck += usize::from(span.retry_state().is_stuck());
        self.held.extend(held_job(span).map(|job| (job, end)));
    }

    fn remove(&mut self, end: Offset, span: &Cursor) {
        self.offsets -= end.0.saturating_sub(span.wanted().0);
        self.failure_bytes -= span.failure_bytes();
        self.stuck -= usize::from(span.retry_state().is_stuck());
        if let Some(job) = held_job(span) {
            self.held.remove(&(job, end));
        }
    }
}

fn held_job(span: &Cursor) -> Option<Offset> {
    span.last_failure(Offset(0)).filter(|failure| failure.is_held).map(|failure| failure.offset)
}

impl Spans {
    /// The first offset that has never been claimed.
    pub fn frontier(&self) -> Offset {
        self.frontier
    }

    /// The state of its circuit breaker.
    pub fn breaker(&self) -> Breaker {
        self.breaker
    }

    /// The number of spans.
    pub fn count(&self) -> usize {
        self.open.len()
    }

    /// The end and the cursor of each span, ascending.
    pub fn open(&self) -> impl DoubleEndedIterator<Item = (Offset, &Cursor)> + Clone {
        self.open.iter().map(|(end, span)| (*end, &**span))
    }

    /// The same for the spans that end at or after an offset.
    pub(super) fn ending_from(
        &self,
        end: Offset,
    ) -> impl Iterator<Item = (Offset, &Cursor)> + Clone {
        self.open.range(end..).map(|(end, span)| (*end, &**span))
    }

    /// The same for the spans that have an offset of a range.
    pub fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = (Offset, &Cursor)> {
        self.ending_after(offsets.start).take_while(move |(_, span)| span.wanted() < offsets.end)
    }

    fn ending_after(&self, offset: Offset) -> impl Iterator<Item = (Offset, &Cursor)> {
        self.ending_from(Offset(offset.0.saturating_add(1)))
    }

    /// The span in which an offset is open.
    pub(crate) fn holding(&self, offset: Offset) -> Option<&Cursor> {
        self.ending_after(offset).next().map(|it| it.1).filter(|span| span.wanted() <= offset)
    }

    /// The number of offsets in all spans.
    pub(crate) fn offset_count(&self) -> u64 {
        self.sums.offsets
    }

    /// The next open offset, if this one is settled above the cursor.
    pub(crate) fn skip(&self, offset: Offset) -> Option<Offset> {
        self.open.first_key_value().filter(|(end, _)| **end <= offset)?;
        let next = self.ending_after(offset).next().map_or(self.frontier, |it| it.1.wanted());
        (next > offset).then_some(next)
    }

    /// The settled run above the cursor that has an offset.
    pub(crate) fn settled_around(&self, offset: Offset) -> Option<Range<Offset>> {
        Some(*self.open.range(..=offset).next_back()?.0..self.skip(offset)?)
    }

    /// The parts of a range that are settled above the cursor, ascending.
    pub fn settled_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let Range { start, end } = offsets;
        let before = self.open.range(..=start).next_back().map_or(start, |(end, _)| *end);
        let spans = self.ending_from(before);
        let nexts = spans.clone().skip(1).map(|it| it.1.wanted()).chain([self.frontier]);
        let between = spans.map(|it| it.0).take_while(move |from| *from < end).zip(nexts);
        between.map(move |(from, next)| from.max(start)..next.min(end)).filter(|it| !it.is_empty())
    }

    pub(super) fn is_ordered(&self) -> bool {
        let mut next = Offset(0);
        let follows = |(end, span): (Offset, &Cursor)| {
            (std::mem::replace(&mut next, end)..end).contains(&span.wanted())
        };
        self.open().all(follows) && next <= self.frontier
    }

    /// Whether the span with this end lies between its neighbours.
    fn fits(&self, end: Offset) -> bool {
        let before = self.open.range(..end).next_back().map_or(Offset(0), |(end, _)| *end);
        let mut from = self.ending_from(end).map(|(_, span)| span.wanted());
        from.next().is_some_and(|first| (before..end).contains(&first))
            && from.next().is_none_or(|next| next >= end)
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(super) fn has_true_sums(&self) -> bool {
        let mut sums = Sums::default();
        self.open().for_each(|(end, span)| sums.add(end, span));
        sums == self.sums
    }

    /// Adds a span, or replaces the one with this end.
    pub(super) fn insert(&mut self, end: Offset, span: Cursor) {
        if let Some(old) = self.open.get_mut(&end) {
            self.sums.remove(end, old);
            self.sums.add(end, &span);
            **old = span;
        } else {
            self.sums.add(end, &span);
            self.open.insert(end, Box::new(span));
        }
    }

    fn remove(&mut self, end: Offset) -> Result<(), String> {
        let span = self.open.remove(&end).ok_or_else(|| format!("no span ends at {end}"))?;
        self.sums.remove(end, &span);
        Ok(())
    }

    /// The blocks in which a span ends.
    fn blocks(&self) -> impl Iterator<Item = u64> {
        let first_from =
            |block| self.ending_from(block_start(block)).next().map(|it| block_of(it.0));
        std::iter::successors(first_from(0), move |block| first_from(block + 1))
    }
}

fn cursor_of(group: GroupNumber, span: &Span) -> Option<Cursor> {
    let busy = Busy {
        lease: span.lease,
        retries: span.retries,
        attempt_offset: span.attempt_offset,
        attempts: span.attempts,
        metadata: String::new(),
        retry: (span.retry != RetryState::default()).then(|| Box::new(span.retry)),
        holder: span.holder.clone(),
        failures: span.failures.clone(),
    };
    Some(Cursor {
        group,
        committed: i64::try_from(span.first.0).ok()? - 1,
        consumed: 0,
        created: Micros(0),
        released: None.into(),
        busy: Some(Box::new(busy)),
    })
}

impl GroupProgress {
    /// Whether any cursor may have spans.
    pub fn has_spans(&self) -> bool {
        !self.spans.is_empty()
    }

    /// The first partition from this number on in which a cursor may have spans.
    pub fn next_with_spans(&self, from: PartitionId) -> Option<PartitionId> {
        let first = (from, GroupNumber(std::num::NonZeroU32::MIN));
        self.spans.range(first..).next().map(|((id, _), _)| *id)
    }

    /// The spans of a group's cursor.
    #[inline]
    pub fn spans(&self, id: PartitionId, group: GroupNumber) -> Option<&Spans> {
        if self.spans.is_empty() { None } else { self.spans.get(&(id, group)) }
    }

    /// Every cursor that can have a lease or a failure of a group in a partition: those of its
    /// spans, and then its own.
    pub(crate) fn cursors_of<'s>(&'s self, at: CursorAt<'s>) -> impl Iterator<Item = &'s Cursor> {
        let spans = self.spans(at.id, at.group).into_iter().flat_map(Spans::open);
        spans.map(|(_, cursor)| cursor).chain(at.cursor())
    }

    /// The cursors of all spans.
    pub(crate) fn span_cursors(&self) -> impl Iterator<Item = (PartitionId, &Cursor)> {
        self.spans.iter().flat_map(|(key, all)| all.open().map(|it| (key.0, it.1)))
    }

    /// The first offset that the group has never claimed, if it has a cursor.
    pub(crate) fn frontier(&self, at: CursorAt<'_>) -> Option<Offset> {
        let wanted = at.cursor()?.wanted();
        Some(self.spans(at.id, at.group).map_or(wanted, Spans::frontier))
    }

    /// The rows of a cursor's blocks.
    pub(super) fn span_blocks(
        &self,
        id: PartitionId,
        group: GroupNumber,
    ) -> impl Iterator<Item = RowKey> {
        let spans = self.spans(id, group).filter(|spans| spans.is_in_blocks);
        spans.into_iter().flat_map(Spans::blocks).map(move |it| RowKey::SpanBlock(id, group, it))
    }

    /// Whether a span has a held job that is retained.
    pub(super) fn has_held_span(&self, at: CursorAt<'_>) -> bool {
        let newest = self.spans(at.id, at.group).and_then(|spans| spans.sums.held.last());
        newest.is_some_and(|(job, _)| *job >= at.row.log_start())
    }

    /// Moves the time of the retry of the span with this end. Returns false if it has none.
    pub(crate) fn move_span_retry(
        &mut self,
        changes: &mut Changes,
        (id, group): (PartitionId, GroupNumber),
        end: Offset,
        until: Micros,
    ) -> bool {
        changes.touch(&RowKey::Spans(id, group), self);
        if self.spans(id, group).is_some_and(|spans| spans.is_in_blocks) {
            changes.touch(&RowKey::SpanBlock(id, group, block_of(end)), self);
        }
        let span = self.spans.get_mut(&(id, group)).and_then(|spans| spans.open.get_mut(&end));
        let retry = span.and_then(|span| span.busy.as_mut()?.retry.as_mut());
        retry.map(|retry| retry.not_before = Some(until)).is_some()
    }

    /// Marks the rows that an effect changes. Returns whether the spans are in blocks afterwards.
    fn touch_spans(
        &self,
        changes: &mut Changes,
        CursorAt { id, group, .. }: CursorAt<'_>,
        effect: &SpanChanges,
        may_use_blocks: bool,
    ) -> bool {
        changes.touch(&RowKey::Spans(id, group), self);
        let stored = self.spans(id, group);
        let were_in_blocks = stored.is_some_and(|spans| spans.is_in_blocks);
        let are_many = stored.map_or(0, Spans::count) + effect.set.len() > ONE_ROW_MAX;
        let are_in_blocks = were_in_blocks || may_use_blocks && are_many;
        if are_in_blocks {
            let moved = stored.filter(|_| !were_in_blocks).into_iter().flat_map(Spans::blocks);
            let ends = effect.ended.iter().copied().chain(effect.set.iter().map(|span| span.end));
            for block in moved.chain(ends.map(block_of)) {
                changes.touch(&RowKey::SpanBlock(id, group, block), self);
            }
        }
        are_in_blocks
    }

    /// Returns by how many the spans have grown.
    pub(crate) fn change_spans(
        &mut self,
        changes: &mut Changes,
        at: CursorAt<'_>,
        effect: &SpanChanges,
        may_use_blocks: bool,
    ) -> Result<isize, String> {
        let CursorAt { id, group, .. } = at;
        let is_in_blocks = self.touch_spans(changes, at, effect, may_use_blocks);
        self.release(at);
        let spans = self.spans.entry((id, group)).or_default();
        let (before, bytes) = (spans.count(), spans.sums.failure_bytes);
        (spans.breaker, spans.is_in_blocks) = (effect.breaker, is_in_blocks);
        effect.ended.iter().try_for_each(|end| spans.remove(*end))?;
        for span in &effect.set {
            spans.insert(span.end, cursor_of(group, span).ok_or(DISORDER)?);
        }
        if !effect.set.iter().all(|span| spans.fits(span.end)) {
            return Err(DISORDER.to_owned());
        }
        self.failure_bytes = self.failure_bytes + spans.sums.failure_bytes - bytes;
        let after = spans.count();
        if after == 0 && !spans.breaker.is_tripped {
            self.spans.remove(&(id, group));
        }
        Ok(after.cast_signed() - before.cast_signed())
    }

    /// Takes the position of a new cursor row as the frontier, and lowers the row's own (U2).
    pub(super) fn set_frontier(
        &mut self,
        changes: &mut Changes,
        at: CursorAt<'_>,
        cursor: &mut Cursor,
    ) -> Result<(), String> {
        let CursorAt { id, group, .. } = at;
        let Some(before) = self.spans(id, group).map(Spans::frontier) else { return Ok(()) };
        let frontier = Offset(cursor.committed.saturating_add(1).max(0).cast_unsigned());
        if frontier != before {
            changes.touch(&RowKey::Spans(id, group), self);
        }
        let spans = self.spans.entry((id, group)).or_default();
        spans.frontier = frontier;
        if spans.open.last_key_value().is_some_and(|(end, _)| *end > frontier) {
            return Err(DISORDER.to_owned());
        }
        cursor.committed =
            spans.open.first_key_value().map_or(cursor.committed, |it| it.1.committed);
        self.index_spans(at);
        Ok(())
    }

    /// Returns how many spans the row has.
    pub(crate) fn load_spans(
        &mut self,
        at: CursorAt<'_>,
        key: &[u8],
        row: &[u8],
    ) -> Result<isize, RowError> {
        let spans = self.spans.entry((at.id, at.group)).or_default();
        let (before, bytes) = (spans.count(), spans.sums.failure_bytes);
        span_rows::read(spans, key, row)?;
        self.failure_bytes += spans.sums.failure_bytes - bytes;
        let count = (spans.count() - before).cast_signed();
        self.index_spans(at);
        Ok(count)
    }

    /// Returns how many there were.
    pub(super) fn drop_spans(&mut self, changes: &mut Changes, at: CursorAt<'_>) -> isize {
        let Some(spans) = self.spans(at.id, at.group) else { return 0 };
        let (count, bytes) = (spans.count(), spans.sums.failure_bytes);
        changes.touch(&RowKey::Spans(at.id, at.group), self);
        self.span_blocks(at.id, at.group).for_each(|block| changes.touch(&block, self));
        self.spans.remove(&(at.id, at.group));
        self.failure_bytes -= bytes;
        self.release(at);
        count.cast_signed()
    }

    fn index_spans(&mut self, at: CursorAt<'_>) {
        if self.spans(at.id, at.group).is_some_and(|spans| spans.sums.stuck > 0) {
            self.stuck.insert((at.id, at.group));
        }
        if self.has_held_span(at) {
            self.hold(at);
        }
    }
}
