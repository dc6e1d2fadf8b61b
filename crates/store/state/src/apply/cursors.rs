//! Applies the effects on cursors, each of which concerns several parts of the state.

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use queen_model::{
    Ahead, CursorSet, Evaluated, Failures, Feature, PassedRange, RetryState, SpanChanges,
};
use queen_record::ids::{Offset, PartitionId};

use crate::cursor::{Busy, Cursor, GroupNumber};
use crate::progress::CursorAt;
use crate::{NO_END, State};

fn no_cursor(id: PartitionId, group: &str) -> String {
    format!("group {group} has no cursor in partition {id}")
}

impl State {
    pub(super) fn set_cursor(&mut self, set: &CursorSet) -> Result<(), String> {
        let (id, changes) = (set.id, &mut self.changes);
        let row = self.partitions.require(id)?;
        let (queue, group) =
            (row.queue, self.catalog.group_number(changes, row.queue, &set.group)?);
        let (at, mut cursor) = (CursorAt { id, row, group }, Cursor::from_effect(group, set));
        let frontier = self.removals.has_cancellations().then(|| self.progress.frontier(at));
        let first = Offset(set.committed.saturating_add(1).max(0).cast_unsigned());
        self.progress.replace_cursor(changes, at, &mut cursor)?;
        let before = self.partitions.put_cursor(changes, id, cursor)?.map(|it| it.consumed);
        self.catalog.count_cursor(queue, group, before, Some(set.consumed));
        if let Some(end) = frontier.flatten().filter(|end| first < *end) {
            self.unsettle_cancelled(id, group, first..end);
        }
        Ok(())
    }

    pub(super) fn delete_cursor(&mut self, id: PartitionId, group: &str) -> Result<(), String> {
        self.partitions.require(id)?;
        let group = self.group_in(id, group).ok_or("the group does not exist")?.number;
        self.unsettle_cancelled(id, group, Offset(0)..NO_END);
        self.drop_cursor(id, group)
    }

    /// Removes a group's cursor from a partition, if it has one.
    pub(super) fn drop_cursor(
        &mut self,
        id: PartitionId,
        group: GroupNumber,
    ) -> Result<(), String> {
        let row = self.partitions.require(id)?;
        let spans = self.progress.drop_cursor(&mut self.changes, CursorAt { id, row, group });
        let queue = row.queue;
        let before = self.partitions.remove_cursor(&mut self.changes, id, group);
        self.catalog.count_spans(queue, group, -spans);
        self.catalog.count_cursor(queue, group, before, None);
        Ok(())
    }

    fn unsettle_cancelled(&mut self, id: PartitionId, group: GroupNumber, offsets: Range<Offset>) {
        if self.features().has(Feature::RewoundCancels) {
            self.removals.unsettle(&mut self.changes, id, group, offsets);
        }
    }

    fn number_in(&self, id: PartitionId, group: &str) -> Result<GroupNumber, String> {
        self.group_in(id, group).map(|it| it.number).ok_or_else(|| no_cursor(id, group))
    }

    /// The optional fields of a cursor that is about to change.
    pub(crate) fn change_busy(&mut self, id: PartitionId, name: &str) -> Result<&mut Busy, String> {
        let group = self.number_in(id, name)?;
        let cursor = self.partitions.change_cursor(&mut self.changes, id, group);
        Ok(cursor.ok_or_else(|| no_cursor(id, name))?.busy.get_or_insert_default())
    }

    pub(super) fn set_retries(
        &mut self,
        id: PartitionId,
        name: &str,
        state: RetryState,
    ) -> Result<(), String> {
        self.change_busy(id, name)?.retry = Some(Box::new(state));
        if state.is_stuck() {
            let (row, group) = (self.partitions.require(id)?, self.number_in(id, name)?);
            self.progress.index_retries(CursorAt { id, row, group });
        }
        Ok(())
    }

    pub(super) fn set_failures(
        &mut self,
        id: PartitionId,
        name: &str,
        failures: &Arc<Failures>,
    ) -> Result<(), String> {
        let group = self.number_in(id, name)?;
        self.progress.unindex_failures(CursorAt { id, row: self.partitions.require(id)?, group });
        self.change_busy(id, name)?.failures = Some(failures.clone());
        self.progress.index_failures(CursorAt { id, row: self.partitions.require(id)?, group });
        Ok(())
    }

    pub(super) fn add_passed(&mut self, id: PartitionId, group: &str, range: &PassedRange) {
        let group = self.group_in(id, group).map(|it| it.number);
        if let Some((row, group)) = self.partitions.get(id).zip(group) {
            self.progress.add_passed(&mut self.changes, CursorAt { id, row, group }, range);
        }
    }

    pub(super) fn set_ahead(
        &mut self,
        id: PartitionId,
        name: &str,
        ahead: &Arc<Ahead>,
    ) -> Result<(), String> {
        let group = self.number_in(id, name)?;
        let at = CursorAt { id, row: self.partitions.require(id)?, group };
        let frontier = self.progress.frontier(at).ok_or_else(|| no_cursor(id, name))?;
        if self.removals.has_cancellations()
            && let Some(before) = self.progress.ahead(id, group).cloned()
        {
            let is_reopened = |offset: &Offset| {
                *offset >= frontier
                    && ahead.settled.binary_search_by_key(offset, |it| it.first).is_err()
            };
            for offset in before.settled.iter().map(|it| it.first).filter(is_reopened) {
                self.unsettle_cancelled(id, group, offset..Offset(offset.0 + 1));
            }
        }
        self.progress.set_ahead(&mut self.changes, id, group, ahead);
        Ok(())
    }

    pub(super) fn change_spans(
        &mut self,
        id: PartitionId,
        name: &str,
        effect: &SpanChanges,
    ) -> Result<(), String> {
        let has_blocks = self.features().has(Feature::SpanBlocks);
        let (row, changes) = (self.partitions.require(id)?, &mut self.changes);
        let group = self.catalog.group_number(changes, row.queue, name)?;
        let at = CursorAt { id, row, group };
        let added = self.progress.change_spans(changes, at, effect, has_blocks)?;
        self.catalog.count_spans(row.queue, group, added);
        Ok(())
    }

    pub(crate) fn address(
        &mut self,
        id: PartitionId,
        offset: Offset,
        group: &str,
    ) -> Result<(), String> {
        let name = self.addressee_name(id, offset, group)?;
        self.progress.address(Some(&mut self.changes), id, offset, name);
        Ok(())
    }

    /// The addresses of a group that exists share its name.
    pub(crate) fn addressee_name(
        &self,
        id: PartitionId,
        offset: Offset,
        group: &str,
    ) -> Result<Arc<str>, String> {
        self.partitions.with_offset(id, offset)?;
        Ok(self.group_in(id, group).map_or_else(|| group.into(), |known| known.name.clone()))
    }

    /// Does nothing if the partition or the group has been deleted.
    pub(crate) fn apply_evaluated(&mut self, result: &Evaluated) {
        if let Some(row) = self.partitions.get(result.id)
            && let Some(queue) = self.catalog.by_number(row.queue).filter(|it| !it.is_deleted())
            && let Some(group) = NonZeroU32::new(result.group).map(GroupNumber)
            && let Some(group) = queue.group_by_number(group).filter(|it| it.filter().is_some())
        {
            self.progress.add_evaluated(&mut self.changes, result, row, group, &self.removals);
        }
    }

    pub(super) fn drop_matches(&mut self, id: PartitionId, group: &str, from: Offset) {
        if self.selection(id, group).is_some()
            && let Ok(group) = self.number_in(id, group)
        {
            self.progress.drop_matches_from(&mut self.changes, id, group, from);
        }
    }
}
