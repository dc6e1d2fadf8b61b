//! The most common reads, and those that combine several parts of the state.

use std::collections::BTreeSet;
use std::ops::Range;

use queen_model::PartitionName;
use queen_record::ids::{Offset, PartitionId, Tenant, Uuid};

use crate::progress::CursorAt;
use crate::{
    Cursor, Group, GroupNumber, LetterEntry, Partition, Queue, QueueNumber, Selection, State,
};

impl State {
    /// The live queue of this name.
    #[inline]
    pub fn queue(&self, tenant: Tenant, name: &str) -> Option<&Queue> {
        self.catalog.queue(tenant, name)
    }

    /// The queue of this number, also if it is deleted and not yet swept.
    #[inline]
    pub fn queue_by_number(&self, number: QueueNumber) -> Option<&Queue> {
        self.catalog.by_number(number)
    }

    /// The live partition of this name in `queue`.
    pub fn partition_named(&self, queue: &Queue, name: &str) -> Option<PartitionId> {
        queue.names().find(name, self.partitions.table())
    }

    /// Loads what [`State::partition_named`] reads for these names into the CPU's caches, and returns the partition that each
    /// probably names. A lookup is a chain of cache misses. Here each step is taken for all names, so that the misses overlap.
    pub fn warm_partitions<'a>(
        &self,
        queue: &Queue,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<Option<PartitionId>> {
        let ids = queue.names().guess(names);
        let rows = || ids.iter().flatten().filter_map(|id| self.partitions.get(*id));
        std::hint::black_box(rows().fold(0, |seen, row| seen | row.last_offset));
        std::hint::black_box(
            rows().fold(0, |seen, row| seen | row.name.bytes().next().unwrap_or(0)),
        );
        ids
    }

    /// The partition of this number, unless it or its queue is deleted.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        let row = self.partitions.get(id)?;
        self.queue_by_number(row.queue).filter(|queue| !queue.is_deleted()).map(|_| row)
    }

    /// The offset below which a partition's records may be reclaimed; `None` when all of them may, because the partition
    /// or its queue is deleted. One look into a table.
    ///
    /// The caller must ask only about records of applied entries: a partition that is not made yet is not there either.
    /// The answer never goes back: numbers are not reused and marks only rise.
    pub fn reclaimable(&self, id: PartitionId) -> Option<Offset> {
        self.partition(id).map(Partition::hashes_start)
    }

    /// A partition's name.
    pub fn partition_name<'a>(&'a self, partition: &'a Partition) -> &'a str {
        &partition.name
    }

    /// Partitions in the tables, those of deleted queues included.
    pub fn partition_count(&self) -> u64 {
        self.partitions.table().len()
    }

    /// Every partition in the tables, by number, from `from` on.
    pub fn partitions_from(
        &self,
        from: PartitionId,
    ) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.partitions.table().iter_from(from)
    }

    /// Every partition in the tables, by number.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.partitions.table().iter_from(PartitionId(0))
    }

    /// Whether a client has read the partition by offset.
    pub fn is_read_by_offset(&self, id: PartitionId) -> bool {
        self.partitions.is_read_by_offset(id)
    }

    /// A group's cursor in one partition.
    pub fn cursor(&self, id: PartitionId, group: GroupNumber) -> Option<&Cursor> {
        self.partitions.get(id)?.cursor_of(group)
    }

    /// The live group of this name in the queue of a partition.
    pub(crate) fn group_in(&self, id: PartitionId, name: &str) -> Option<&Group> {
        self.queue_by_number(self.partitions.get(id)?.queue)?.group(name)
    }

    /// Every cursor that can have a lease or a failure of a group in a partition: those of its
    /// spans, and then its own.
    pub fn cursors_of(&self, id: PartitionId, group: GroupNumber) -> impl Iterator<Item = &Cursor> {
        let at = self.partitions.get(id).map(|row| CursorAt { id, row, group });
        at.into_iter().flat_map(|at| self.progress.cursors_of(at))
    }

    /// The one of them that has the lease and the failures of a message.
    pub fn cursor_at(
        &self,
        id: PartitionId,
        group: GroupNumber,
        offset: Offset,
    ) -> Option<&Cursor> {
        let span = self.progress.spans(id, group).and_then(|it| it.holding(offset));
        span.or_else(|| self.cursor(id, group))
    }

    /// The cursors of all partitions, and then those of all spans.
    pub(crate) fn all_cursors(&self) -> impl Iterator<Item = (PartitionId, &Cursor)> {
        let own = self.partitions().flat_map(|(id, row)| row.cursors().map(move |it| (id, it)));
        own.chain(self.progress.span_cursors())
    }

    /// The cursors that hold a lease, by partition and group.
    pub fn leased_cursors(&self) -> Vec<(PartitionId, GroupNumber)> {
        let leased = self.all_cursors().filter(|(_, cursor)| cursor.lease().is_some());
        let mut leased: Vec<_> = leased.map(|(id, cursor)| (id, cursor.group)).collect();
        leased.sort_unstable();
        leased.dedup();
        leased
    }

    /// The cursors whose leases keep expiring without progress, by partition.
    pub fn stuck_cursors(&self) -> impl Iterator<Item = (&Queue, &Group, PartitionId, &Cursor)> {
        self.progress.stuck().iter().filter_map(|(id, number)| {
            let row = self.partition(*id)?;
            let queue = self.queue_by_number(row.queue)?;
            let group = queue.group_by_number(*number).filter(|group| !group.is_deleted())?;
            let is_stuck =
                |it: &&Cursor| it.retry_state().is_stuck() && it.wanted() >= row.log_start();
            Some((queue, group, *id, self.cursors_of(*id, *number).find(is_stuck)?))
        })
    }

    /// The partitions that are held, for each group that has any.
    pub fn held_partitions(
        &self,
    ) -> impl Iterator<Item = (&Queue, &Group, &BTreeSet<PartitionId>)> {
        self.progress.held().iter().filter_map(|((queue, group), held)| {
            let queue = self.queue_by_number(*queue).filter(|queue| !queue.is_deleted())?;
            Some((queue, queue.group_by_number(*group).filter(|it| !it.is_deleted())?, held))
        })
    }

    /// Whether a group's new claims in a partition become spans.
    #[inline]
    pub fn is_unordered(&self, group: &str, row: &Partition) -> bool {
        self.queue_by_number(row.queue).is_some_and(|queue| {
            let is_spread = || PartitionName::new(self.partition_name(row)).is_spread();
            (row.is_line() || queue.options.unordered_spread && is_spread())
                && !row.traits().conflates
                && !queue.group(group).is_some_and(Group::conflates)
        })
    }

    /// What a group receives of a partition, or `None` if it has no filter.
    #[inline]
    pub fn selection(&self, id: PartitionId, group: &str) -> Option<Selection<'_>> {
        if !self.catalog.has_filters() {
            return None;
        }
        self.progress.selection(id, self.group_in(id, group)?)
    }

    /// The same for a group of the partition's queue that the caller has already found.
    pub fn selection_of(&self, id: PartitionId, group: &Group) -> Option<Selection<'_>> {
        self.progress.selection(id, group)
    }

    /// Whether a retained message was cancelled.
    pub fn is_cancelled(&self, id: PartitionId, offset: Offset) -> bool {
        self.cancelled_in(id, offset..Offset(offset.0.saturating_add(1))).next().is_some()
    }

    /// The cancelled messages in a range that are retained, ascending.
    pub fn cancelled_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl DoubleEndedIterator<Item = Offset> {
        let is_retained =
            move |offset: &Offset| self.partition(id).is_some_and(|it| *offset >= it.log_start());
        self.removals.cancellations_in(id, offsets).filter(is_retained)
    }

    /// Whether a message has left without a status: it is below the log start, or is a gap that no
    /// cancel explains.
    pub fn is_removed(&self, id: PartitionId, offset: Offset) -> bool {
        self.partition(id).is_none_or(|row| offset < row.log_start())
            || self.removals.is_gap(id, offset) && self.removals.settled_by(id, offset).is_none()
    }

    /// The gaps in a range whose bytes are not needed, ascending. A cancelled job of a line keeps
    /// its bytes, and they count as retained, until retention removes it like a finished one.
    pub fn dead_gaps_in(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = Range<Offset>> {
        let is_line = self.partition(id).is_some_and(Partition::is_line);
        self.removals.gaps_in(id, offsets).flat_map(move |gap| {
            let kept = is_line.then(|| self.removals.cancellations_in(id, gap.clone()));
            let mut from = gap.start;
            let ends = kept.into_iter().flatten().chain([gap.end]);
            let runs = ends.map(move |end| std::mem::replace(&mut from, Offset(end.0 + 1))..end);
            runs.filter(|run| !run.is_empty())
        })
    }

    /// Whether a node may have reclaimed a message after compaction, so that its absence from the log is not damage.
    pub fn is_released(&self, id: PartitionId, offset: Offset) -> bool {
        // Gaps below the log start are forgotten.
        let is_removed = || self.partition(id).is_some_and(|row| offset < row.log_start());
        offset < self.removals.compaction(id).released
            && (self.removals.is_gap(id, offset) || is_removed())
    }

    /// The first offset from `from` on that every node must have in its log.
    pub fn next_stored(&self, id: PartitionId, from: Offset) -> Offset {
        let from = self.partition(id).map_or(from, |row| from.max(row.log_start()));
        self.removals.skip_gap(id, from).min(self.removals.compaction(id).released).max(from)
    }

    /// The dead letter of this ID in a partition.
    pub fn letter_entry(&self, partition: PartitionId, id: Uuid) -> Option<&LetterEntry> {
        self.queue_by_number(self.partitions.get(partition)?.queue)?.letters().entry(id)
    }
}
