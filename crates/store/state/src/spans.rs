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

use queen_model::{Breaker, RetryState, Span, SpanChanges, spread_prefix};
use queen_record::ids::{Micros, Offset, PartitionId};

use crate::cursor::{Busy, Cursor, GroupNumber};
use crate::cut::RowKey;
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION};
use crate::{Group, Partition, State, passed};

const KEY_SUFFIX: u8 = 3;

/// The end of a cursor's *head*: the part of its partition from the frontier on.
pub const NO_END: Offset = Offset(u64::MAX);

/// The open spans of one cursor. It exists while there is one, or while the breaker is tripped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spans {
    frontier: Offset,
    breaker: Breaker,
    /// Each with its end.
    pub(crate) open: Vec<(Offset, Cursor)>,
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

    fn ending_after(&self, offset: Offset) -> &[(Offset, Cursor)] {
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

    fn is_ordered(&self) -> bool {
        let mut next = Offset(0);
        let follows = |(end, cursor): &(Offset, Cursor)| {
            (std::mem::replace(&mut next, *end)..*end).contains(&cursor.wanted())
        };
        self.open.iter().all(follows) && next <= self.frontier
    }

    fn failure_bytes(&self) -> usize {
        self.open.iter().map(|(_, cursor)| failure_bytes(cursor)).sum()
    }
}

fn failure_bytes(cursor: &Cursor) -> usize {
    cursor.failures().map_or(0, |failures| failures.bytes())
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

impl State {
    /// Whether a group's new claims in a partition become spans.
    #[inline]
    pub fn is_unordered(&self, group: &str, row: &Partition) -> bool {
        self.queue_by_number(row.queue).is_some_and(|queue| {
            queue.options.unordered_spread
                && spread_prefix(self.partition_name(row)).is_some()
                && !queue.group(group).is_some_and(Group::conflates)
        })
    }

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
    pub fn cursors_of(&self, id: PartitionId, group: GroupNumber) -> impl Iterator<Item = &Cursor> {
        let spans = self.spans(id, group).map_or(&[][..], Spans::open);
        spans.iter().map(|(_, cursor)| cursor).chain(self.cursor(id, group))
    }

    /// The one of them that has the lease and the failures of a message.
    pub fn cursor_at(
        &self,
        id: PartitionId,
        group: GroupNumber,
        offset: Offset,
    ) -> Option<&Cursor> {
        let span = self.spans(id, group).and_then(|spans| spans.ending_after(offset).first());
        span.map(|it| &it.1).filter(|it| it.wanted() <= offset).or_else(|| self.cursor(id, group))
    }

    /// The cursors of all partitions, and then those of all spans.
    pub(crate) fn all_cursors(&self) -> impl Iterator<Item = (PartitionId, &Cursor)> {
        let own = self.partitions().flat_map(|(id, row)| row.cursors().map(move |it| (id, it)));
        own.chain(self.spans.iter().flat_map(|(key, all)| all.open.iter().map(|it| (key.0, &it.1))))
    }

    pub(crate) fn change_spans(
        &mut self,
        id: PartitionId,
        group: &str,
        changes: &SpanChanges,
    ) -> Result<(), String> {
        let queue = self.partitions.get(id).ok_or("the partition does not exist")?.queue;
        let group = self.group_number(queue, group)?;
        self.touch(&RowKey::Spans(id, group));
        self.failing.release((queue, group), id);
        let spans = self.spans.entry((id, group)).or_default();
        let before = spans.open.len();
        spans.breaker = changes.breaker;
        for end in &changes.ended {
            let at = spans.open.binary_search_by_key(end, |it| it.0);
            let at = at.map_err(|_| format!("no span ends at {end}"))?;
            self.failing.bytes -= failure_bytes(&spans.open.remove(at).1);
        }
        for span in &changes.set {
            let cursor = cursor_of(group, span).ok_or(DISORDER)?;
            self.failing.bytes += failure_bytes(&cursor);
            let at = spans.open.partition_point(|it| it.0 < span.end);
            match spans.open.get_mut(at).filter(|it| it.0 == span.end) {
                Some((_, old)) => {
                    self.failing.bytes -= failure_bytes(&std::mem::replace(old, cursor));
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
        self.count_spans(id, group, before, after);
        Ok(())
    }

    /// Takes the position of a new cursor row as the frontier, and lowers the row's own (U2).
    pub(crate) fn set_frontier(
        &mut self,
        id: PartitionId,
        cursor: &mut Cursor,
    ) -> Result<(), String> {
        let group = cursor.group;
        let Some(before) = self.spans(id, group).map(Spans::frontier) else { return Ok(()) };
        let frontier = Offset(cursor.committed.saturating_add(1).max(0).cast_unsigned());
        if frontier != before {
            self.touch(&RowKey::Spans(id, group));
        }
        let spans = self.spans.entry((id, group)).or_default();
        spans.frontier = frontier;
        if !spans.is_ordered() {
            return Err(DISORDER.to_owned());
        }
        cursor.committed = spans.open.first().map_or(cursor.committed, |it| it.1.committed);
        self.index_spans(id, group);
        Ok(())
    }

    pub(crate) fn load_spans(&mut self, key: &[u8], row: &[u8]) -> Result<(), RowError> {
        let ((id, group), spans) = (passed::split_key(key)?, from_row(row)?);
        self.failing.bytes += spans.failure_bytes();
        self.count_spans(id, group, 0, spans.open.len());
        self.spans.insert((id, group), spans);
        self.index_spans(id, group);
        Ok(())
    }

    pub(crate) fn drop_spans(&mut self, id: PartitionId, group: GroupNumber) {
        let Some((spans, row)) = self.spans(id, group).zip(self.partitions.get(id)) else { return };
        let (queue, count, bytes) = (row.queue, spans.open.len(), spans.failure_bytes());
        self.touch(&RowKey::Spans(id, group));
        self.spans.remove(&(id, group));
        self.failing.bytes -= bytes;
        self.failing.release((queue, group), id);
        self.count_spans(id, group, count, 0);
    }

    fn index_spans(&mut self, id: PartitionId, group: GroupNumber) {
        let found = self.spans.get(&(id, group)).zip(self.partitions.get(id));
        let Some((spans, row)) = found else { return };
        for (_, cursor) in &spans.open {
            self.failing.add_if_held((row.queue, id), row.log_start(), cursor);
            if cursor.retry_state().is_stuck() {
                self.stuck.insert((id, group));
            }
        }
    }

    fn count_spans(&mut self, id: PartitionId, group: GroupNumber, before: usize, after: usize) {
        let queue = self.partitions.get(id).map(|row| row.queue);
        if let Some(group) = queue.and_then(|it| self.queue_mut(it)?.groups.get_mut(&group)) {
            group.span_count = group.span_count + after - before;
        }
    }
}
