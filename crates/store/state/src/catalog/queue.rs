//! Queue rows: options, partition names, groups, dead letters.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use queen_model::{GroupUpsert, QueueOptions};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, PartitionId, QueueId, Tenant, Uuid};
use roaring::RoaringTreemap;

use super::Kinds;
use super::names::Names;
use crate::cursor::GroupNumber;
use crate::letters::Letters;
use crate::partition::QueueNumber;

/// One consumer group on one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its number in the queue.
    pub number: GroupNumber,
    /// Its name.
    pub name: Arc<str>,
    /// Its subscription; a named group that was only used pinned has none.
    pub subscription: Option<GroupUpsert>,
    /// Cursor rows it has.
    pub cursor_count: u64,
    /// The spans of these cursors.
    pub(super) span_count: usize,
    /// Set once it was deleted: the partition from which its rows are still to be removed.
    pub(super) sweep_from: Option<u64>,
    /// Only a live group with a subscription has one.
    pub(super) filter: Option<Arc<crate::GroupFilter>>,
}

impl Group {
    /// If it was deleted: the partition from which its rows are still to be removed.
    pub(crate) fn sweep_from(&self) -> Option<PartitionId> {
        self.sweep_from.map(PartitionId)
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.sweep_from.is_some()
    }

    pub(crate) fn span_count(&self) -> usize {
        self.span_count
    }
}

/// What happened to a queue since this process holds the state: for those who look on. No row has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Messages that were appended.
    pub appended: u64,
    /// Messages that groups have consumed.
    pub consumed: u64,
    /// Partitions that were made.
    pub made: u64,
    /// Partitions that were removed.
    pub gone: u64,
}

/// One queue.
pub struct Queue {
    /// Its number.
    pub number: QueueNumber,
    /// Whose.
    pub tenant: Tenant,
    /// Its name.
    pub name: Arc<str>,
    /// Says in which log its messages are: made of its tenant and its name.
    pub route: QueueId,
    /// Its id, kept over reconfiguration.
    pub id: Uuid,
    /// Its options.
    pub options: QueueOptions,
    /// What is paused in it.
    pub pauses: crate::Pauses,
    /// When it was made.
    pub created: Micros,
    /// Bytes of the retained appends over its partitions.
    pub retained_bytes: i64,
    /// What happened to it.
    pub tally: Tally,
    /// Set once it was deleted: its rows are still to be removed.
    pub(super) deleted: bool,
    pub(super) next_group: u32,
    /// Its partitions that have a priority.
    pub(super) leveled: i64,
    /// Its cursors whose count of consumed messages is not 0.
    pub(super) consuming_cursors: u64,
    pub(super) names: Names,
    pub(super) members: RoaringTreemap,
    pub(super) groups: BTreeMap<GroupNumber, Group>,
    pub(super) group_names: BTreeMap<Arc<str>, GroupNumber>,
    pub(super) letters: Letters,
    pub(super) kinds: Kinds,
}

impl Queue {
    pub(super) fn new(number: QueueNumber, tenant: Tenant, name: &str, id: Uuid) -> Self {
        Self {
            number,
            tenant,
            name: name.into(),
            route: queue_id(tenant, name),
            id,
            options: QueueOptions::default(),
            pauses: crate::Pauses::default(),
            created: Micros(0),
            retained_bytes: 0,
            tally: Tally::default(),
            deleted: false,
            next_group: 1,
            leveled: 0,
            consuming_cursors: 0,
            names: Names::default(),
            members: RoaringTreemap::new(),
            groups: BTreeMap::new(),
            group_names: BTreeMap::new(),
            letters: Letters::default(),
            kinds: Kinds::default(),
        }
    }

    /// Its dead letters. They outlive their group, because nobody may lose a message.
    pub fn letters(&self) -> &Letters {
        &self.letters
    }

    /// The kinds that its partitions have.
    pub fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// Whether it was deleted, and its rows are still to be removed.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted
    }

    /// Whether one of its partitions has a priority.
    pub fn has_levels(&self) -> bool {
        self.leveled > 0
    }

    /// Whether one of its cursors has counted a consumed message.
    pub fn has_consuming_cursor(&self) -> bool {
        self.consuming_cursors > 0
    }

    /// The numbers of its groups, including deleted ones.
    pub(crate) fn group_numbers(&self) -> impl Iterator<Item = GroupNumber> {
        self.groups.keys().copied()
    }

    pub(crate) fn names(&self) -> &Names {
        &self.names
    }

    /// Partitions it has.
    pub fn partition_count(&self) -> u64 {
        self.members.len()
    }

    /// Its partitions in the order they were made, from `from` on.
    pub fn partitions_from(&self, from: PartitionId) -> impl Iterator<Item = PartitionId> + '_ {
        let mut members = self.members.iter();
        members.advance_to(from.0);
        members.map(PartitionId)
    }

    /// The partition that was made after `rank` others that are still there.
    pub fn partition_at(&self, rank: u64) -> Option<PartitionId> {
        self.members.select(rank).map(PartitionId)
    }

    /// Its partitions in the order they were made.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.members.iter().map(PartitionId)
    }

    /// The live group of this name.
    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(self.group_names.get(name)?)
    }

    /// The group of this number, deleted ones included.
    pub fn group_by_number(&self, number: GroupNumber) -> Option<&Group> {
        self.groups.get(&number)
    }

    /// Its live groups by name.
    pub fn groups(&self) -> impl Iterator<Item = &Group> + '_ {
        self.group_names.values().filter_map(|number| self.groups.get(number))
    }

    /// The number that the next group gets.
    pub(super) fn next_group(&self) -> GroupNumber {
        GroupNumber(NonZeroU32::new(self.next_group).unwrap_or(NonZeroU32::MIN))
    }

    /// `before` and `after` are the messages that a cursor has consumed, or `None` without one.
    pub(super) fn count_cursor(
        &mut self,
        group: GroupNumber,
        before: Option<u64>,
        after: Option<u64>,
    ) {
        self.consuming_cursors += u64::from(after > Some(0));
        self.consuming_cursors -= u64::from(before > Some(0));
        if before.is_some() != after.is_some()
            && let Some(group) = self.groups.get_mut(&group)
        {
            group.cursor_count += u64::from(after.is_some());
            group.cursor_count -= u64::from(before.is_some());
        }
    }

    /// Adds a group without a subscription.
    pub(super) fn add_group(&mut self, name: &str) {
        let number = self.next_group();
        self.next_group += 1;
        let name: Arc<str> = name.into();
        self.group_names.insert(name.clone(), number);
        let group = Group {
            number,
            name,
            subscription: None,
            cursor_count: 0,
            span_count: 0,
            sweep_from: None,
            filter: None,
        };
        self.groups.insert(number, group);
    }
}
