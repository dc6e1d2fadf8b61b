//! The spans of cursors in unordered partitions: apply, stored form, and what readers ask.
//!
//! - U1: spans ascend, do not overlap, and end at or below the *frontier*. An offset between the
//!   cursor and the frontier that is in no span is settled.
//! - U2: `committed` is below the first span. A reader that ignores spans counts too much, and
//!   never takes an open job for settled.
//!
//! A cursor's spans are one row of the `cursors` table, under `partition u64 | group u32 | 3`: the
//! frontier, the breaker, and for each span its end and the length and bytes of a cursor row.

use std::ops::Range;

use queen_model::{Breaker, RetryState, Span, SpanChanges};
use queen_record::ids::{Micros, Offset, PartitionId};

use super::{CursorAt, GroupProgress};
use crate::cursor::{Busy, Cursor, GroupNumber};
use crate::cut::{Changes, RowKey};
use crate::passed;
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};

const KEY_SUFFIX: u8 = 3;

/// The end of a cursor's *head*: the part of its partition from the frontier on.
pub const NO_END: Offset = Offset(u64::MAX);

/// The open spans of one cursor. It exists while there is one, or while the breaker is tripped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans {
    frontier: Offset,
    breaker: Breaker,
    /// Each with its end.
    open: Vec<(Offset, Cursor)>,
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

    /// The cursor of each span, with its end.
    pub fn open(&self) -> &[(Offset, Cursor)] {
        &self.open
    }

    pub(crate) fn ending_after(&self, offset: Offset) -> &[(Offset, Cursor)] {
        self.open.split_at(self.open.partition_point(|(end, _)| *end <= offset)).1
    }

    /// The next open offset, if this one is settled above the cursor.
    pub(crate) fn skip(&self, offset: Offset) -> Option<Offset> {
        self.open.first().filter(|(end, _)| *end <= offset)?;
        let next = self.ending_after(offset).first().map_or(self.frontier, |it| it.1.wanted());
        (next > offset).then_some(next)
    }

    /// The parts of a range that are settled above the cursor, ascending.
    pub fn settled_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let nexts = self.open.iter().skip(1).map(|it| it.1.wanted()).chain([self.frontier]);
        let between = self.open.iter().zip(nexts);
        let clipped =
            between.map(move |(span, next)| span.0.max(offsets.start)..next.min(offsets.end));
        clipped.filter(|range| !range.is_empty())
    }

    pub(super) fn is_ordered(&self) -> bool {
        let mut next = Offset(0);
        let follows = |(end, cursor): &(Offset, Cursor)| {
            (std::mem::replace(&mut next, *end)..*end).contains(&cursor.wanted())
        };
        self.open.iter().all(follows) && next <= self.frontier
    }

    fn failure_bytes(&self) -> usize {
        self.open.iter().map(|(_, cursor)| cursor.failure_bytes()).sum()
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

pub(crate) fn key(id: PartitionId, group: GroupNumber) -> Vec<u8> {
    passed::key_with(id, group, KEY_SUFFIX)
}

pub(crate) fn is_key(key: &[u8]) -> bool {
    key.get(12..) == Some(&[KEY_SUFFIX])
}

pub(crate) fn row(spans: &Spans) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_number(spans.frontier.0);
    row.put_number(spans.breaker.counted_from.0);
    row.push(spans.breaker.is_tripped.into());
    for (end, cursor) in &spans.open {
        let cursor = rows::cursor_row(cursor);
        row.put_number(end.0);
        row.put_number(cursor.len() as u64);
        row.extend(cursor);
    }
    row
}

pub(crate) fn from_row(row: &[u8]) -> Result<Spans, RowError> {
    let mut take = TakeRow::versioned(row)?;
    let mut spans = Spans { frontier: Offset(take.number()?), ..Spans::default() };
    spans.breaker.counted_from = Offset(take.number()?);
    spans.breaker.is_tripped = take.byte()? != 0;
    while !take.is_empty() {
        let (end, len) = (Offset(take.number()?), take.narrow("the length of a span")?);
        spans.open.push((end, rows::cursor_from_row(take.bytes(len)?)?));
    }
    let is_valid = spans.open.iter().all(|it| it.1.committed < i64::MAX) && spans.is_ordered();
    is_valid.then_some(spans).ok_or_else(|| RowError(DISORDER.to_owned()))
}

const DISORDER: &str = "the spans of a cursor overlap, or pass its frontier";

impl GroupProgress {
    /// Whether any cursor may have spans.
    pub fn has_spans(&self) -> bool {
        !self.spans.is_empty()
    }

    /// The spans of a group's cursor.
    #[inline]
    pub fn spans(&self, id: PartitionId, group: GroupNumber) -> Option<&Spans> {
        if self.spans.is_empty() { None } else { self.spans.get(&(id, group)) }
    }

    /// Every cursor that can have a lease or a failure of a group in a partition: those of its
    /// spans, and then its own.
    pub(crate) fn cursors_of<'s>(&'s self, at: CursorAt<'s>) -> impl Iterator<Item = &'s Cursor> {
        let spans = self.spans(at.id, at.group).map_or(&[][..], Spans::open);
        spans.iter().map(|(_, cursor)| cursor).chain(at.cursor())
    }

    /// The cursors of all spans.
    pub(crate) fn span_cursors(&self) -> impl Iterator<Item = (PartitionId, &Cursor)> {
        self.spans.iter().flat_map(|(key, all)| all.open.iter().map(|it| (key.0, &it.1)))
    }

    /// The first offset that the group has never claimed, if it has a cursor.
    pub(crate) fn frontier(&self, at: CursorAt<'_>) -> Option<Offset> {
        let wanted = at.cursor()?.wanted();
        Some(self.spans(at.id, at.group).map_or(wanted, Spans::frontier))
    }

    /// The cursor of a span that is about to change.
    pub(crate) fn change_span(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        group: GroupNumber,
        place: usize,
    ) -> Option<&mut Cursor> {
        changes.touch(&RowKey::Spans(id, group), self);
        Some(&mut self.spans.get_mut(&(id, group))?.open.get_mut(place)?.1)
    }

    /// Returns by how many the spans have grown.
    pub(crate) fn change_spans(
        &mut self,
        changes: &mut Changes,
        at: CursorAt<'_>,
        effect: &SpanChanges,
    ) -> Result<isize, String> {
        let CursorAt { id, group, .. } = at;
        changes.touch(&RowKey::Spans(id, group), self);
        self.release(at);
        let spans = self.spans.entry((id, group)).or_default();
        let before = spans.open.len();
        spans.breaker = effect.breaker;
        for end in &effect.ended {
            let at = spans.open.binary_search_by_key(end, |it| it.0);
            let at = at.map_err(|_| format!("no span ends at {end}"))?;
            self.failure_bytes -= spans.open.remove(at).1.failure_bytes();
        }
        for span in &effect.set {
            let cursor = cursor_of(group, span).ok_or(DISORDER)?;
            self.failure_bytes += cursor.failure_bytes();
            let at = spans.open.partition_point(|it| it.0 < span.end);
            match spans.open.get_mut(at).filter(|it| it.0 == span.end) {
                Some((_, old)) => {
                    self.failure_bytes -= std::mem::replace(old, cursor).failure_bytes();
                }
                None => spans.open.insert(at, (span.end, cursor)),
            }
        }
        let after = spans.open.len();
        if after == 0 && !spans.breaker.is_tripped {
            self.spans.remove(&(id, group));
        } else if spans.open.capacity() > 4 * after {
            spans.open.shrink_to(2 * after);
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
        if !spans.is_ordered() {
            return Err(DISORDER.to_owned());
        }
        cursor.committed = spans.open.first().map_or(cursor.committed, |it| it.1.committed);
        self.index_spans(at);
        Ok(())
    }

    /// Returns how many spans the row has.
    pub(crate) fn load_spans(&mut self, at: CursorAt<'_>, row: &[u8]) -> Result<isize, RowError> {
        let spans = from_row(row)?;
        let count = spans.open.len().cast_signed();
        self.failure_bytes += spans.failure_bytes();
        self.spans.insert((at.id, at.group), spans);
        self.index_spans(at);
        Ok(count)
    }

    /// Returns how many there were.
    pub(super) fn drop_spans(&mut self, changes: &mut Changes, at: CursorAt<'_>) -> isize {
        let Some(spans) = self.spans(at.id, at.group) else { return 0 };
        let (count, bytes) = (spans.open.len(), spans.failure_bytes());
        changes.touch(&RowKey::Spans(at.id, at.group), self);
        self.spans.remove(&(at.id, at.group));
        self.failure_bytes -= bytes;
        self.release(at);
        count.cast_signed()
    }

    fn index_spans(&mut self, at: CursorAt<'_>) {
        let Some(spans) = self.spans.get(&(at.id, at.group)) else { return };
        let cursors = || spans.open.iter().map(|(_, cursor)| cursor);
        if cursors().any(|cursor| cursor.retry_state().is_stuck()) {
            self.stuck.insert((at.id, at.group));
        }
        if cursors().any(|cursor| at.holds(cursor)) {
            self.hold(at);
        }
    }
}
