//! What the groups know about a partition beyond their cursors: the messages that they have passed,
//! settled ahead or evaluated, their spans, and the replays that only some of them receive. It also
//! indexes the cursors that are stuck or held.

pub(crate) mod addressed;
pub(crate) mod ahead;
pub(crate) mod copies;
pub(crate) mod matches;
pub(crate) mod passed;
pub(crate) mod span_rows;
pub(crate) mod spans;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use queen_model::{Ahead, PassedRange, SharedCopy};
use queen_record::ids::{Offset, PartitionId};

use crate::cursor::{Cursor, GroupNumber};
use crate::cut::{Changes, RowKey, Rows};
use crate::partition::{Partition, QueueNumber};
use crate::rows::{RowError, TakeRow, VERSION};
use spans::{NO_END, Spans};

/// Where a group's cursor is, or would be.
#[derive(Clone, Copy)]
pub(crate) struct CursorAt<'s> {
    pub(crate) id: PartitionId,
    pub(crate) row: &'s Partition,
    pub(crate) group: GroupNumber,
}

impl<'s> CursorAt<'s> {
    pub(crate) fn cursor(self) -> Option<&'s Cursor> {
        self.row.cursor_of(self.group)
    }

    /// Whether a retained failure of this cursor, or of one of its spans, holds the partition.
    fn holds(self, cursor: &Cursor) -> bool {
        cursor.last_failure(self.row.log_start()).is_some_and(|failure| failure.is_held)
    }
}

/// The progress of all groups in all partitions.
#[derive(Default)]
pub struct GroupProgress {
    /// The messages that each cursor has passed without completing them.
    passed: BTreeMap<(PartitionId, GroupNumber), Vec<PassedRange>>,
    /// What cursors know about the messages ahead of them. None is empty.
    ahead: BTreeMap<(PartitionId, GroupNumber), Arc<Ahead>>,
    spans: BTreeMap<(PartitionId, GroupNumber), Spans>,
    /// The group of each message that only one group receives.
    addressed: BTreeMap<(PartitionId, Offset), Arc<str>>,
    /// The replayed copies that conflating groups skip.
    superseded: BTreeSet<(PartitionId, Offset)>,
    /// The copies that all groups received, by the offset of the original.
    copies: BTreeMap<(PartitionId, Offset), SharedCopy>,
    /// What the filtered groups receive.
    matches: BTreeMap<matches::BlockKey, matches::Block>,
    // The remaining fields are derived from the cursors, and are not stored.
    stuck: BTreeSet<(PartitionId, GroupNumber)>,
    /// No set is empty.
    held: BTreeMap<(QueueNumber, GroupNumber), BTreeSet<PartitionId>>,
    failure_bytes: usize,
}

impl GroupProgress {
    /// About how much memory the failures of all cursors take.
    pub fn failure_bytes(&self) -> usize {
        self.failure_bytes
    }

    /// Whether no group has settled a message ahead of its cursor, and no copy is superseded.
    #[inline]
    pub(crate) fn is_plain(&self) -> bool {
        self.ahead.is_empty() && self.superseded.is_empty()
    }

    pub(crate) fn stuck(&self) -> &BTreeSet<(PartitionId, GroupNumber)> {
        &self.stuck
    }

    pub(crate) fn held(&self) -> &BTreeMap<(QueueNumber, GroupNumber), BTreeSet<PartitionId>> {
        &self.held
    }

    fn hold(&mut self, at: CursorAt<'_>) {
        self.held.entry((at.row.queue, at.group)).or_default().insert(at.id);
    }

    fn release(&mut self, at: CursorAt<'_>) {
        let pair = (at.row.queue, at.group);
        if self.held.get_mut(&pair).is_some_and(|held| held.remove(&at.id) && held.is_empty()) {
            self.held.remove(&pair);
        }
    }

    /// Call it after the retry state of a cursor was set.
    pub(crate) fn index_retries(&mut self, at: CursorAt<'_>) {
        if at.cursor().is_some_and(|cursor| cursor.retry_state().is_stuck()) {
            self.stuck.insert((at.id, at.group));
        }
    }

    /// Call it after the failures of a cursor were set.
    pub(crate) fn index_failures(&mut self, at: CursorAt<'_>) {
        let Some(cursor) = at.cursor() else { return };
        self.failure_bytes += cursor.failure_bytes();
        if at.holds(cursor) {
            self.hold(at);
        }
    }

    /// Call it before the failures of a cursor are replaced or removed.
    pub(crate) fn unindex_failures(&mut self, at: CursorAt<'_>) {
        if self.failure_bytes > 0
            && let Some(failures) = at.cursor().and_then(Cursor::failures)
        {
            self.failure_bytes -= failures.bytes();
            self.release(at);
        }
    }

    /// Call it before `cursor` replaces the group's cursor. It lowers `cursor` to the first span.
    pub(crate) fn replace_cursor(
        &mut self,
        changes: &mut Changes,
        at: CursorAt<'_>,
        cursor: &mut Cursor,
    ) -> Result<(), String> {
        self.drop_passed_above(changes, at.id, at.group, cursor.committed);
        self.stuck.remove(&(at.id, at.group));
        self.unindex_failures(at);
        self.set_frontier(changes, at, cursor)
    }

    /// Call it before a cursor is removed. Returns how many spans it had.
    pub(crate) fn drop_cursor(&mut self, changes: &mut Changes, at: CursorAt<'_>) -> isize {
        self.drop_passed_above(changes, at.id, at.group, -1);
        self.drop_ahead(changes, at.id, at.group);
        self.stuck.remove(&(at.id, at.group));
        self.unindex_failures(at);
        self.drop_spans(changes, at)
    }

    /// Forgets the messages below `start`, apart from their shared copies.
    pub(crate) fn drop_below(&mut self, changes: &mut Changes, id: PartitionId, start: Offset) {
        self.drop_superseded_below(changes, id, start);
        self.drop_matches_below(changes, id, start);
        self.drop_passed_below(changes, id, start);
    }

    /// Ends the holds on the messages that retention has removed from a partition.
    pub(crate) fn release_removed(&mut self, id: PartitionId, row: &Partition) {
        let pairs = self.held.range((row.queue, GroupNumber(NonZeroU32::MIN))..);
        let pairs = pairs.map(|(pair, _)| *pair).take_while(|(queue, _)| *queue == row.queue);
        let cursors = pairs.map(|(_, group)| CursorAt { id, row, group });
        let released = cursors.filter(|at| {
            !at.cursor().is_some_and(|cursor| at.holds(cursor)) && !self.has_held_span(*at)
        });
        for at in released.collect::<Vec<_>>() {
            self.release(at);
        }
    }

    /// Its rows about one partition that has these groups.
    pub(crate) fn rows_of(
        &self,
        id: PartitionId,
        groups: impl Iterator<Item = GroupNumber>,
    ) -> impl Iterator<Item = RowKey> {
        let of_groups = groups.flat_map(move |group| {
            [
                self.passed.contains_key(&(id, group)).then_some(RowKey::Passed(id, group)),
                self.ahead(id, group).map(|_| RowKey::Ahead(id, group)),
                self.spans(id, group).map(|_| RowKey::Spans(id, group)),
            ]
            .into_iter()
            .flatten()
            .chain(self.span_blocks(id, group))
        });
        let all = Offset(0)..NO_END;
        (self.addressed_from(id, all.start).map(move |(at, _)| RowKey::Addressed(id, at)))
            .chain(self.shared_copies_from(id, all.start).map(move |(at, _)| RowKey::Copy(id, at)))
            .chain(self.match_blocks(id, &all).into_iter().map(RowKey::Matches))
            .chain(self.superseded_in(id, all).map(move |at| RowKey::Superseded(id, at)))
            .chain(of_groups)
    }

    /// Takes a row of the table of cursors if it is one of its own, and returns whether it was.
    /// Spans and addresses need their partition, and have their own methods.
    pub(crate) fn load(&mut self, key: &[u8], value: &[u8]) -> Result<bool, RowError> {
        if passed::is_key(key) {
            let (key, ranges) = passed::from_row(key, value)?;
            self.passed.insert(key, ranges);
        } else if ahead::is_key(key) {
            self.ahead.extend([ahead::from_row(key, value)?]);
        } else if addressed::has_suffix(key, ahead::SUPERSEDED_SUFFIX) {
            TakeRow::versioned(value)?.end()?;
            self.superseded.insert(addressed::split_key(key)?);
        } else if matches::is_key(key) {
            self.matches.extend([matches::from_row(key, value)?]);
        } else if copies::is_key(key) {
            self.copies.extend([copies::from_row(key, value)?]);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check(
        &self,
        partitions: &crate::partitions::Partitions,
    ) -> crate::check::Checked {
        use crate::check::{require, same};
        let of_messages = self.addressed.keys().chain(&self.superseded).chain(self.copies.keys());
        let ids = of_messages.map(|key| key.0).chain(self.matches.keys().map(|key| key.0));
        partitions.require_all("a row about a message", ids)?;
        for (id, group) in self.passed.keys().chain(self.ahead.keys()).chain(self.spans.keys()) {
            let cursor = partitions.require(*id)?.cursor_of(*group);
            require(cursor.is_some(), "a row about a cursor has outlived it")?;
        }
        require(self.spans.values().all(Spans::is_ordered), "spans overlap")?;
        require(self.spans.values().all(Spans::has_true_sums), "the sums of spans are wrong")?;
        let is_sorted = |all: &[PassedRange]| all.is_sorted_by(|one, next| one.last < next.first);
        require(self.passed.values().all(|all| is_sorted(all)), "passed ranges overlap")?;
        let mut rebuilt = Self::default();
        for (id, row) in partitions.table().iter_from(PartitionId(0)) {
            for at in row.cursors().map(|cursor| CursorAt { id, row, group: cursor.group }) {
                for cursor in self.cursors_of(at) {
                    rebuilt.failure_bytes += cursor.failure_bytes();
                    rebuilt.stuck.extend(cursor.retry_state().is_stuck().then_some((id, at.group)));
                    if at.holds(cursor) {
                        rebuilt.hold(at);
                    }
                }
            }
        }
        same("stuck cursors", &self.stuck, &rebuilt.stuck)?;
        same("held partitions", &self.held, &rebuilt.held)?;
        same("the bytes of failures", &self.failure_bytes, &rebuilt.failure_bytes)
    }
}

impl Rows for GroupProgress {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Passed(id, group) => self.passed.get(&(id, group)).map(|it| passed::row(it)),
            RowKey::Ahead(id, group) => self.ahead(id, group).map(|it| ahead::row(it)),
            RowKey::Spans(id, group) => self.spans(id, group).map(span_rows::row),
            RowKey::SpanBlock(id, group, block) => {
                span_rows::block_row(self.spans(id, group)?, block)
            }
            RowKey::Addressed(id, offset) => self.addressee(id, offset).map(addressed::row),
            RowKey::Superseded(id, at) => self.is_superseded_copy(id, at).then(|| vec![VERSION]),
            RowKey::Copy(id, original) => self.copies.get(&(id, original)).map(copies::row),
            RowKey::Matches(block) => self.matches.get(&block).map(matches::row),
            _ => None,
        }
    }
}
