//! A partition as one group sees it once the plans in flight are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use queen_model::OnRetriesExhausted;
use queen_record::ids::{Offset, PartitionId};
use queen_state::{Group, GroupLog, Partition, Queue, State};

use super::{Groups, Part, PartKey, Table};

/// What plans in flight do to the messages of partitions. Each value starts with its plan.
#[derive(Default)]
pub(crate) struct LogChanges {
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

    pub(super) fn note_created(&mut self, plan: u64, id: PartitionId, row: Partition) {
        self.created.insert(id, (plan, Arc::new(row)));
    }

    pub(super) fn raise_start(&mut self, plan: u64, id: PartitionId, start: Offset) {
        self.starts.insert(id, (plan, start));
    }

    pub(super) fn begin_removal(&mut self, plan: u64, id: PartitionId, end: Offset) {
        self.removals.insert(id, (plan, end.max(self.removing(id))));
    }

    pub(super) fn withhold(&mut self, plan: u64, id: PartitionId) {
        self.withheld.insert(id, plan);
    }

    pub(super) fn begin_cancel(&mut self, plan: u64, id: PartitionId, offset: Offset) {
        self.cancelled.push((plan, id, offset));
        self.begin_removal(plan, id, Offset(offset.0 + 1));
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

    /// Uses the row `created` if the partition is not applied yet.
    #[inline]
    pub(super) fn view<'s>(
        &self,
        state: &'s State,
        groups: &Groups,
        key: PartKey,
        created: Option<&'s Partition>,
    ) -> Option<View<'s>> {
        let row = state.partition(key.0).or(created)?;
        let start = self.starts.get(&key.0).map_or(row.log_start(), |(_, start)| *start);
        let group = groups.get(key.1).name.clone();
        let cancelling = self.cancelling(key.0).collect();
        Some(View { state, key, row, start, is_conflating_pop: false, group, cancelling })
    }
}

/// It does not borrow the engine.
pub(crate) struct View<'s> {
    pub(super) state: &'s State,
    pub(super) key: PartKey,
    pub(super) row: &'s Partition,
    /// The oldest retained offset.
    pub(super) start: Offset,
    /// Set by a pop that takes only the newest message. Its subscription may not be applied yet.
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
        let applied = self.state.removals().cancellations_in(self.key.0, offsets.clone());
        applied.chain(self.cancelling.iter().copied().filter(move |it| offsets.contains(it)))
    }

    /// The first message of a range whose cancellation is applied, whether or not it is retained.
    pub(super) fn first_cancelled(&self, offsets: std::ops::Range<Offset>) -> Option<Offset> {
        self.state.removals().cancellations_in(self.key.0, offsets).next()
    }

    pub(super) fn queue(&self) -> Option<&'s Queue> {
        self.state.queue_by_number(self.row.queue)
    }

    /// Whether the state has the group's dead letter of a message.
    pub(super) fn is_dead_letter(&self, offset: Offset) -> bool {
        let at = i64::try_from(offset.0).unwrap_or(i64::MAX);
        self.queue().is_some_and(|queue| {
            let group = queue.group(&self.group).map(|group| group.number);
            queue.letters().at(self.key.0, at..=at).any(|row| Some(row.group) == group)
        })
    }

    pub(super) fn conflates(&self) -> bool {
        self.is_conflating_pop
            || self.row.traits().conflates
            || self.queue().and_then(|it| it.group(&self.group)).is_some_and(Group::conflates)
    }

    /// Whether new claims become spans.
    #[inline]
    pub(super) fn is_unordered(&self) -> bool {
        self.state.is_unordered(&self.group, self.row) && !self.is_conflating_pop
    }

    /// `maxDeliveries`, if it applies to the group.
    pub(super) fn max_deliveries(&self) -> Option<u32> {
        self.queue()?.options.delivery_limit(&self.group)
    }

    /// Whether a message that is out of retries holds its partition.
    pub(super) fn holds_exhausted(&self) -> bool {
        self.queue().is_some_and(|it| it.options.on_retries_exhausted == OnRetriesExhausted::Hold)
    }

    pub(super) fn has_timeline(&self) -> bool {
        self.queue().is_some_and(|queue| queue.options.timeline)
    }

    pub(super) fn is_paused(&self) -> bool {
        let name = Some(self.state.partition_name(self.row));
        self.queue().is_some_and(|queue| queue.pauses.covers(&self.group, name))
    }

    /// Whether the messages of the partition cannot be read as one run.
    pub(super) fn is_interrupted(&self) -> bool {
        let (state, id) = (self.state, self.key.0);
        state.progress().addressed_from(id, Offset(0)).next().is_some()
            || state.hidden_in(id, Offset(0)..Offset(u64::MAX)).next().is_some()
    }
}
