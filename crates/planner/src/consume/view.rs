//! A partition as one group sees it once the plans in flight are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_record::ids::{Offset, PartitionId};
use queen_state::{Group, GroupLog, Partition, Queue, State};

use super::part::Part;
use super::{Engine, PartKey, Table};

/// What plans in flight do to the messages of partitions. Each value starts with its plan.
#[derive(Default)]
pub(super) struct LogChanges {
    starts: Table<PartitionId, (u64, Offset)>,
    /// The ends of the messages that compaction or a cancellation removes.
    removals: Table<PartitionId, (u64, Offset)>,
    /// Partitions with an appended message that not every group may receive.
    withheld: Table<PartitionId, u64>,
    cancelled: Vec<(u64, PartitionId, Offset)>,
    /// New partitions that a waiting pop may receive. A later plan has higher IDs.
    created: BTreeMap<PartitionId, (u64, Arc<Partition>)>,
}

impl LogChanges {
    pub(super) fn applied(&mut self, plan: u64) {
        self.starts.retain(|_, (raised, _)| *raised > plan);
        self.removals.retain(|_, (removed, _)| *removed > plan);
        self.withheld.retain(|_, appended| *appended > plan);
        self.cancelled.retain(|(cancelled, ..)| *cancelled > plan);
        while let Some(first) = self.created.first_entry().filter(|it| it.get().0 <= plan) {
            first.remove();
        }
    }

    /// The row of a new partition, without its messages.
    pub(super) fn created(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        self.created.get(&id).map(|(_, row)| row)
    }

    pub(super) fn name<'a>(&'a self, state: &'a State, id: PartitionId) -> Option<&'a str> {
        let row = state.partition(id).or_else(|| self.created(id).map(Arc::as_ref))?;
        Some(state.partition_name(row))
    }

    pub(super) fn begin_cancel(&mut self, plan: u64, id: PartitionId, offset: Offset) {
        self.cancelled.push((plan, id, offset));
    }

    fn cancelling(&self, id: PartitionId) -> impl Iterator<Item = Offset> {
        self.cancelled.iter().filter(move |(_, of, _)| *of == id).map(|(.., offset)| *offset)
    }

    pub(super) fn is_cancelling(&self, id: PartitionId, offset: Offset) -> bool {
        self.cancelling(id).any(|other| other == offset)
    }

    /// No claim starts below this offset.
    pub(super) fn removing(&self, id: PartitionId) -> Offset {
        self.removals.get(&id).map_or(Offset(0), |(_, end)| *end)
    }

    pub(super) fn is_withheld(&self, id: PartitionId) -> bool {
        self.withheld.contains_key(&id)
    }
}

/// It does not borrow the engine.
pub(super) struct View<'s> {
    pub(super) state: &'s State,
    pub(super) key: PartKey,
    pub(super) row: &'s Partition,
    /// The oldest retained offset.
    pub(super) start: Offset,
    /// Set by a pop that conflates, whose subscription may not be applied yet.
    pub(super) is_conflating_pop: bool,
    pub(super) group: Arc<str>,
    /// The messages that plans in flight cancel.
    cancelling: Vec<Offset>,
}

impl<'s> View<'s> {
    /// The messages that the group has still to receive.
    #[inline]
    pub(super) fn log<'a>(&'a self, part: &'a Part) -> GroupLog<'a> {
        self.log_from(self.start, part)
    }

    /// The same as if retention had stopped at `start`.
    #[inline]
    pub(super) fn log_from<'a>(&'a self, start: Offset, part: &'a Part) -> GroupLog<'a> {
        let log = self.state.log_without_spans(&self.group, (self.key.0, self.row));
        let log = log.planned(start, part.cursor().settled()).until(part.end);
        if self.is_conflating_pop { log.conflating() } else { log }
    }

    pub(super) fn is_cancelled(&self, offset: Offset) -> bool {
        self.cancelling.contains(&offset)
            || self.first_cancelled(offset..Offset(offset.0 + 1)).is_some()
    }

    /// The messages of a range whose cancellation is applied or in flight, in any order.
    pub(super) fn cancelled_in(
        &self,
        offsets: std::ops::Range<Offset>,
    ) -> impl Iterator<Item = Offset> {
        let applied = self.state.cancellations_in(self.key.0, offsets.clone());
        applied.chain(self.cancelling.iter().copied().filter(move |it| offsets.contains(it)))
    }

    /// The first message of a range whose cancellation is applied, whether or not it is retained.
    pub(super) fn first_cancelled(&self, offsets: std::ops::Range<Offset>) -> Option<Offset> {
        self.state.cancellations_in(self.key.0, offsets).next()
    }

    pub(super) fn queue(&self) -> Option<&'s Queue> {
        self.state.queue_by_number(self.row.queue)
    }

    pub(super) fn conflates(&self) -> bool {
        self.is_conflating_pop
            || self.queue().and_then(|it| it.group(&self.group)).is_some_and(Group::conflates)
    }

    /// Whether new claims become spans.
    #[inline]
    pub(super) fn is_unordered(&self) -> bool {
        self.state.is_unordered(&self.group, self.row) && !self.is_conflating_pop
    }

    /// `maxDeliveries`, if the queue has it.
    pub(super) fn max_deliveries(&self) -> Option<u32> {
        self.queue().map(|queue| queue.retry.max_deliveries).filter(|max| *max > 0)
    }

    pub(super) fn has_timeline(&self) -> bool {
        self.queue().is_some_and(|queue| queue.retry.timeline)
    }

    pub(super) fn is_paused(&self) -> bool {
        let name = Some(self.state.partition_name(self.row));
        self.queue().is_some_and(|queue| queue.pauses.covers(&self.group, name))
    }

    /// Whether the messages of the partition cannot be read as one run.
    pub(super) fn is_interrupted(&self) -> bool {
        let (state, id) = (self.state, self.key.0);
        state.addressed_from(id, Offset(0)).next().is_some()
            || state.hidden_in(id, Offset(0)..Offset(u64::MAX)).next().is_some()
    }
}

impl Engine {
    #[inline]
    pub(super) fn view<'s>(&self, state: &'s State, key: PartKey) -> Option<View<'s>> {
        self.view_or(state, key, None)
    }

    /// Uses the row `created` if the partition is not applied yet.
    #[inline]
    pub(super) fn view_or<'s>(
        &self,
        state: &'s State,
        key: PartKey,
        created: Option<&'s Partition>,
    ) -> Option<View<'s>> {
        let row = state.partition(key.0).or(created)?;
        let start = self.log.starts.get(&key.0).map_or(row.log_start(), |(_, start)| *start);
        let group = self.groups.get(key.1).name.clone();
        let cancelling = self.log.cancelling(key.0).collect();
        Some(View { state, key, row, start, is_conflating_pop: false, group, cancelling })
    }

    /// Records that this plan creates a partition, so that [`Engine::claim_appended`] can claim it.
    pub fn note_created(&mut self, plan: u64, id: PartitionId, row: Partition) {
        self.log.created.insert(id, (plan, Arc::new(row)));
    }

    /// The name of a partition that is applied, or was passed to [`Engine::note_created`].
    pub fn partition_name<'a>(&'a self, state: &'a State, id: PartitionId) -> Option<&'a str> {
        self.log.name(state, id)
    }

    /// Records that this plan removes a partition's messages below `start`. Later plans do not deliver them (T4).
    pub fn raise_log_start(&mut self, plan: u64, id: PartitionId, start: Offset) {
        self.log.starts.insert(id, (plan, start));
    }

    /// Records that this plan removes messages below `end`. Until it is applied, no claim starts below that offset.
    pub fn begin_removal(&mut self, plan: u64, id: PartitionId, end: Offset) {
        self.log.removals.insert(id, (plan, end.max(self.log.removing(id))));
    }

    /// Keeps the messages that this plan appends to a partition from being handed to a waiting pop before they are applied.
    pub fn withhold(&mut self, plan: u64, id: PartitionId) {
        self.log.withheld.insert(id, plan);
    }
}
