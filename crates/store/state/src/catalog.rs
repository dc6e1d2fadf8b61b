//! The queues with their groups and kinds, by name and by number, with the counts that each keeps of its
//! partitions and cursors.

#[cfg(any(test, feature = "invariants"))]
mod check;
mod filters;
pub(crate) mod kinds;
mod names;
mod pauses;
mod queue;
pub(crate) mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;

use queen_model::{FilterSet, GroupUpsert, MessageMetadata, PauseScope, QueueOptions};
use queen_record::ids::{Micros, PartitionId, Tenant, Uuid};

use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey, Rows};
use crate::letters::{DeadLetterRow, Letters};
use crate::partition::{Partition, QueueNumber};
use crate::rows::{RowError, missing};
pub use filters::GroupFilter;
pub use kinds::{KindNumber, Kinds};
pub use pauses::Pauses;
pub use queue::{Group, Queue, Tally};

const NO_QUEUE: &str = "the queue does not exist";

/// The queues of all tenants.
#[derive(Default)]
pub struct Catalog {
    /// The partitions that have a priority.
    leveled: i64,
    /// By number, including those that are deleted and not yet swept.
    queues: Vec<Option<Box<Queue>>>,
    names: BTreeMap<Tenant, BTreeMap<Arc<str>, QueueNumber>>,
    /// The live groups that have a filter.
    filtered: BTreeSet<(QueueNumber, GroupNumber)>,
    /// Deleted queues (no group) and deleted groups whose rows are still to be removed.
    garbage: BTreeSet<(QueueNumber, Option<GroupNumber>)>,
}

impl Catalog {
    /// The live queue of this name.
    pub fn queue(&self, tenant: Tenant, name: &str) -> Option<&Queue> {
        self.by_number(*self.names.get(&tenant)?.get(name)?)
    }

    /// The queue of this number, also if it is deleted and not yet swept.
    pub fn by_number(&self, number: QueueNumber) -> Option<&Queue> {
        self.queues.get(number.0.get() as usize)?.as_deref()
    }

    /// A tenant's live queues by name.
    pub fn queues(&self, tenant: Tenant) -> impl Iterator<Item = &Queue> + '_ {
        let names = self.names.get(&tenant).into_iter().flat_map(BTreeMap::values);
        names.filter_map(|number| self.by_number(*number))
    }

    /// Every tenant's live queues.
    pub fn all_queues(&self) -> impl Iterator<Item = &Queue> + '_ {
        self.names.values().flat_map(BTreeMap::values).filter_map(|it| self.by_number(*it))
    }

    /// Whether any live group has a filter.
    #[inline]
    pub fn has_filters(&self) -> bool {
        !self.filtered.is_empty()
    }

    /// The live groups of a queue that have a filter.
    pub fn filtered_groups<'s>(&'s self, queue: &'s Queue) -> impl Iterator<Item = &'s Group> {
        let from = self.filtered.range((queue.number, GroupNumber(NonZeroU32::MIN))..);
        let own = from.take_while(|(of, _)| *of == queue.number);
        own.filter_map(|(_, group)| queue.group_by_number(*group))
    }

    /// One item for each number from `first` on, which is `None` if no queue has that number.
    pub(crate) fn slots_from(&self, first: usize) -> impl Iterator<Item = Option<&Queue>> {
        self.queues.iter().skip(first).map(Option::as_deref)
    }

    /// The deleted queue, or the deleted group of a queue, that is swept next.
    pub(crate) fn first_garbage(&self) -> Option<(QueueNumber, Option<GroupNumber>)> {
        self.garbage.first().copied()
    }

    pub(crate) fn live_queue(&self, tenant: Tenant, name: &str) -> Result<QueueNumber, String> {
        let queue = self.queue(tenant, name);
        queue.map(|queue| queue.number).ok_or_else(|| format!("queue {name} does not exist"))
    }

    fn queue_mut(&mut self, number: QueueNumber) -> Option<&mut Queue> {
        self.queues.get_mut(number.0.get() as usize)?.as_deref_mut()
    }

    fn group_mut(&mut self, queue: QueueNumber, group: GroupNumber) -> Option<&mut Group> {
        self.queue_mut(queue)?.groups.get_mut(&group)
    }

    /// A live queue whose row is about to change.
    fn change_queue(
        &mut self,
        changes: &mut Changes,
        tenant: Tenant,
        name: &str,
    ) -> Result<&mut Queue, String> {
        let number = self.queue(tenant, name).ok_or(NO_QUEUE)?.number;
        changes.touch(&RowKey::Queue(number), self);
        Ok(self.queue_mut(number).ok_or(NO_QUEUE)?)
    }

    /// A group whose row is about to change.
    fn change_group(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        group: GroupNumber,
    ) -> Result<&mut Group, String> {
        changes.touch(&RowKey::Group(queue, group), self);
        Ok(self.group_mut(queue, group).ok_or("the group does not exist")?)
    }

    fn insert(&mut self, queue: Queue) {
        if queue.deleted {
            self.garbage.insert((queue.number, None));
        } else {
            self.names.entry(queue.tenant).or_default().insert(queue.name.clone(), queue.number);
        }
        let at = queue.number.0.get() as usize;
        if self.queues.len() <= at {
            self.queues.resize_with(at + 1, || None);
        }
        if let Some(slot) = self.queues.get_mut(at) {
            *slot = Some(Box::new(queue));
        }
    }

    pub(crate) fn create_queue(
        &mut self,
        changes: &mut Changes,
        number: QueueNumber,
        tenant: Tenant,
        name: &str,
    ) {
        changes.touch(&RowKey::Queue(number), self);
        self.insert(Queue::new(number, tenant, name, queen_model::NIL));
    }

    /// Sets the identity and the basic options of a queue.
    pub(crate) fn define_queue(
        &mut self,
        changes: &mut Changes,
        tenant: Tenant,
        name: &str,
        id: Uuid,
        options: &QueueOptions,
        created: Micros,
    ) -> Result<(), String> {
        let queue = self.change_queue(changes, tenant, name)?;
        (queue.id, queue.created) = (id, created);
        queue.options = options.clone().with_extended_of(&queue.options);
        Ok(())
    }

    pub(crate) fn set_extended_options(
        &mut self,
        changes: &mut Changes,
        tenant: Tenant,
        name: &str,
        options: &QueueOptions,
    ) -> Result<(), String> {
        let queue = self.change_queue(changes, tenant, name)?;
        queue.options = queue.options.clone().with_extended_of(options);
        Ok(())
    }

    /// Without `since`, it ends the pause.
    pub(crate) fn set_pause(
        &mut self,
        changes: &mut Changes,
        tenant: Tenant,
        name: &str,
        scope: &PauseScope,
        since: Option<Micros>,
    ) -> Result<(), String> {
        self.change_queue(changes, tenant, name).map(|queue| queue.pauses.set(scope, since))
    }

    pub(crate) fn delete_queue(
        &mut self,
        changes: &mut Changes,
        tenant: Tenant,
        name: &str,
    ) -> Result<(), String> {
        let number = self.live_queue(tenant, name)?;
        self.change_queue(changes, tenant, name)?.deleted = true;
        self.names.entry(tenant).or_default().remove(name);
        // The sweep of the queue takes its groups along.
        self.garbage.retain(|(queue, _)| *queue != number);
        self.garbage.insert((number, None));
        self.filtered.retain(|(queue, _)| *queue != number);
        Ok(())
    }

    /// The number of the group of this name. A new group is created without a subscription.
    pub(crate) fn group_number(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        name: &str,
    ) -> Result<GroupNumber, String> {
        let owner = self.by_number(queue).ok_or(NO_QUEUE)?;
        if let Some(group) = owner.group(name) {
            return Ok(group.number);
        }
        let number = owner.next_group();
        changes.touch(&RowKey::Queue(queue), self);
        changes.touch(&RowKey::Group(queue, number), self);
        self.queue_mut(queue).ok_or(NO_QUEUE)?.add_group(name);
        Ok(number)
    }

    pub(crate) fn upsert_group(
        &mut self,
        changes: &mut Changes,
        group: &GroupUpsert,
    ) -> Result<GroupNumber, String> {
        let queue = self.live_queue(group.tenant, &group.queue)?;
        let number = self.group_number(changes, queue, &group.group)?;
        self.change_group(changes, queue, number)?.subscription = Some(group.clone());
        Ok(number)
    }

    /// Without `metadata`, a new group of the same name takes over its subscription and its filter.
    pub(crate) fn delete_group(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        name: &str,
        metadata: bool,
    ) -> Result<(), String> {
        let number = self.queue_mut(queue).ok_or(NO_QUEUE)?.group_names.remove(name);
        let number = number.ok_or_else(|| format!("group {name} does not exist"))?;
        let group = self.change_group(changes, queue, number)?;
        group.sweep_from = Some(0);
        let (subscription, filter) =
            (group.subscription.take_if(|_| !metadata), group.filter.take());
        self.garbage.insert((queue, Some(number)));
        self.filtered.remove(&(queue, number));
        let Some(subscription) = subscription else { return Ok(()) };
        let successor = self.upsert_group(changes, &subscription)?;
        self.filtered.extend(filter.is_some().then_some((queue, successor)));
        self.change_group(changes, queue, successor).map(|group| group.filter = filter)
    }

    pub(crate) fn set_filter(
        &mut self,
        changes: &mut Changes,
        set: &FilterSet,
    ) -> Result<(), String> {
        let queue = self.queue(set.tenant, &set.queue).ok_or(NO_QUEUE)?;
        let group = queue.group(&set.group).filter(|group| group.subscription.is_some());
        let (queue, group) = (queue.number, group.ok_or("the group has no subscription")?.number);
        let filter = Arc::new(GroupFilter::of_versions(&set.versions)?);
        self.filtered.insert((queue, group));
        self.change_group(changes, queue, group).map(|group| group.filter = Some(filter))
    }

    /// Records that the rows of a deleted group are gone up to and including a partition.
    pub(crate) fn advance_sweep(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        group: GroupNumber,
        swept: PartitionId,
    ) -> Result<(), String> {
        self.change_group(changes, queue, group).map(|group| group.sweep_from = Some(swept.0 + 1))
    }

    /// Removes a group that has been swept, or one of a deleted queue.
    pub(crate) fn drop_group(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        group: GroupNumber,
    ) {
        changes.touch(&RowKey::Group(queue, group), self);
        self.garbage.remove(&(queue, Some(group)));
        if let Some(queue) = self.queue_mut(queue) {
            queue.groups.remove(&group);
        }
    }

    /// Removes a queue that has been swept.
    pub(crate) fn drop_queue(&mut self, changes: &mut Changes, number: QueueNumber) {
        changes.touch(&RowKey::Queue(number), self);
        self.garbage.remove(&(number, None));
        if let Some(slot) = self.queues.get_mut(number.0.get() as usize) {
            *slot = None;
        }
    }

    /// Counts a new partition in its queue.
    pub(crate) fn add_partition(&mut self, id: PartitionId, row: &Partition) {
        if let Some(queue) = self.queue_mut(row.queue) {
            queue.members.insert(id.0);
            queue.names.index(id, &row.name);
            queue.tally.made += 1;
        }
    }

    /// Call it after the partition's cursors have been removed.
    pub(crate) fn remove_partition(
        &mut self,
        changes: &mut Changes,
        id: PartitionId,
        row: &Partition,
    ) {
        self.leave_kind(changes, row);
        self.count_level(row, -1);
        if let Some(queue) = self.queue_mut(row.queue) {
            queue.names.forget(id, &row.name);
            queue.members.remove(id.0);
            queue.retained_bytes -= row.retained_bytes;
            queue.tally.gone += 1;
        }
    }

    /// Whether any partition has a priority.
    pub fn has_levels(&self) -> bool {
        self.leveled > 0
    }

    /// Adds `change` to the counts of partitions with a priority, if this one has one.
    pub(crate) fn count_level(&mut self, row: &Partition, change: i64) {
        if row.traits().priority != queen_model::Priority::Normal
            && let Some(queue) = self.queue_mut(row.queue)
        {
            queue.leveled += change;
            self.leveled += change;
        }
    }

    /// `bytes` is negative if they were freed.
    pub(crate) fn count_messages(&mut self, queue: QueueNumber, appended: u32, bytes: i64) {
        if let Some(queue) = self.queue_mut(queue) {
            queue.retained_bytes += bytes;
            queue.tally.appended += u64::from(appended);
        }
    }

    /// `before` and `after` are the messages that a cursor has consumed, or `None` without one.
    pub(crate) fn count_cursor(
        &mut self,
        queue: QueueNumber,
        group: GroupNumber,
        before: Option<u64>,
        after: Option<u64>,
    ) {
        if let Some(queue) = self.queue_mut(queue) {
            queue.tally.consumed += after.unwrap_or(0).saturating_sub(before.unwrap_or(0));
            queue.count_cursor(group, before, after);
        }
    }

    pub(crate) fn count_spans(&mut self, queue: QueueNumber, group: GroupNumber, added: isize) {
        if let Some(group) = self.group_mut(queue, group) {
            group.span_count = group.span_count.saturating_add_signed(added);
        }
    }

    pub(crate) fn letters_mut(&mut self, queue: QueueNumber) -> Option<&mut Letters> {
        self.queue_mut(queue).map(|queue| &mut queue.letters)
    }

    /// Adds a dead letter without marking its row.
    pub(crate) fn insert_letter(
        &mut self,
        queue: QueueNumber,
        row: DeadLetterRow,
        metadata: Option<MessageMetadata>,
    ) {
        if let Some(queue) = self.queue_mut(queue) {
            let group = queue.groups.get(&row.group).map(|group| &group.name);
            queue.letters.insert(row, metadata, group);
        }
    }

    pub(crate) fn load_queue(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (number, _) = crate::rows::split_nonzero(key)?;
        rows::queue_from_row(number, value).map(|queue| self.insert(queue))
    }

    pub(crate) fn load_group(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (queue, rest) = crate::rows::split_nonzero(key)?;
        let (queue, group) = (QueueNumber(queue), GroupNumber(crate::rows::split_nonzero(rest)?.0));
        let row = rows::group_from_row(group, value)?;
        let owner = self.queue_mut(queue).ok_or_else(|| missing("queue", queue.0.get().into()))?;
        if !row.is_deleted() {
            owner.group_names.insert(row.name.clone(), group);
        }
        // The sweep of a deleted queue takes its groups along.
        let [is_filtered, is_garbage] =
            [row.filter.is_some(), row.is_deleted()].map(|it| it && !owner.deleted);
        owner.groups.insert(group, row);
        self.garbage.extend(is_garbage.then_some((queue, Some(group))));
        self.filtered.extend(is_filtered.then_some((queue, group)));
        Ok(())
    }

    /// Counts a stored partition, but not its cursors.
    pub(crate) fn load_partition(
        &mut self,
        id: PartitionId,
        row: &Partition,
    ) -> Result<(), RowError> {
        self.count_level(row, 1);
        self.load_kind_of(row)?;
        let queue = self.queue_mut(row.queue);
        let queue = queue.ok_or_else(|| missing("queue", row.queue.0.get().into()))?;
        queue.retained_bytes += row.retained_bytes;
        queue.members.insert(id.0);
        queue.names.index_later(id, &row.name);
        Ok(())
    }

    pub(crate) fn load_cursor(&mut self, queue: QueueNumber, cursor: &crate::Cursor) {
        if let Some(queue) = self.queue_mut(queue) {
            queue.count_cursor(cursor.group, None, Some(cursor.consumed));
        }
    }

    pub(crate) fn end_load(&mut self) {
        self.queues.iter_mut().flatten().for_each(|queue| queue.names.index_waiting());
    }
}

impl Rows for Catalog {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        match *key {
            RowKey::Queue(number) => self.by_number(number).map(rows::queue_row),
            RowKey::Group(queue, group) => {
                self.by_number(queue)?.groups.get(&group).map(rows::group_row)
            }
            RowKey::Kind(queue, kind) => self.by_number(queue)?.kinds.name_of(kind).map(kinds::row),
            _ => None,
        }
    }
}
