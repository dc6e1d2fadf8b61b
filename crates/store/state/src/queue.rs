//! Queue rows: options, partition names, groups, dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use queen_model::{DlqInsert, GroupUpsert, MessageMetadata, QueueOptions};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, PartitionId, QueueId, Tenant, Uuid};
use roaring::RoaringTreemap;

use crate::cursor::GroupNumber;
use crate::letters::LetterEntry;
use crate::names::Names;
use crate::partition::QueueNumber;

/// One dead letter and the group it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRow {
    /// The group's number.
    pub group: GroupNumber,
    /// What was filed.
    pub letter: DlqInsert,
}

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
    pub(crate) span_count: usize,
    /// Set once it was deleted: the partition from which its rows are still to be removed.
    pub(crate) sweep_from: Option<u64>,
    /// Only a live group with a subscription has one.
    pub(crate) filter: Option<Arc<crate::GroupFilter>>,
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
    pub(crate) deleted: bool,
    pub(crate) next_group: u32,
    /// Its cursors whose count of consumed messages is not 0.
    pub(crate) consuming_cursors: u64,
    pub(crate) names: Names,
    pub(crate) members: RoaringTreemap,
    pub(crate) groups: BTreeMap<GroupNumber, Group>,
    pub(crate) group_names: BTreeMap<Arc<str>, GroupNumber>,
    pub(crate) dead: BTreeMap<(Micros, Uuid), Box<LetterEntry>>,
    /// Bytes of their payloads.
    dead_bytes: u64,
    /// Whether the id of one does not begin with its time.
    has_untimed_letter: bool,
    /// Keys of `dead` by partition and offset.
    dead_at: BTreeSet<(PartitionId, i64, Micros, Uuid)>,
}

/// The time that a version 7 UUID begins with.
fn millis_of(id: Uuid) -> i64 {
    id.0.iter().take(6).fold(0, |sum, byte| sum << 8 | i64::from(*byte))
}

impl Queue {
    pub(crate) fn new(number: QueueNumber, tenant: Tenant, name: &str, id: Uuid) -> Self {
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
            consuming_cursors: 0,
            names: Names::default(),
            members: RoaringTreemap::new(),
            groups: BTreeMap::new(),
            group_names: BTreeMap::new(),
            dead: BTreeMap::new(),
            dead_bytes: 0,
            has_untimed_letter: false,
            dead_at: BTreeSet::new(),
        }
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

    /// Its dead letters, oldest failure first. They outlive their group: a letter is a message that nobody may lose.
    pub fn dead_letters(&self) -> impl DoubleEndedIterator<Item = &DeadLetterRow> + '_ {
        self.dead.values().map(|entry| &entry.row)
    }

    /// Its dead letters that failed before this one, or all, newest failure first.
    pub fn dead_letters_before(
        &self,
        key: Option<(Micros, Uuid)>,
    ) -> impl Iterator<Item = &DeadLetterRow> + '_ {
        self.letter_entries_before(key).map(|entry| &entry.row)
    }

    /// The same as entries, which also describe unloaded letters.
    pub fn letter_entries_before(
        &self,
        key: Option<(Micros, Uuid)>,
    ) -> impl DoubleEndedIterator<Item = &LetterEntry> + '_ {
        let end = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.dead.range((Bound::Unbounded, end)).rev().map(|(_, entry)| &**entry)
    }

    /// The dead letter that was filed then under this id.
    pub fn dead_letter_filed(&self, failed: Micros, id: Uuid) -> Option<&DeadLetterRow> {
        self.dead.get(&(failed, id)).map(|entry| &entry.row)
    }

    /// The dead letter of this id.
    ///
    /// An id begins with the millisecond at which its letter was filed, so mostly only the letters of that moment are
    /// looked at.
    pub fn dead_letter(&self, id: Uuid) -> Option<&DeadLetterRow> {
        self.letter_entry(id).map(|entry| &entry.row)
    }

    /// The same as an entry.
    pub fn letter_entry(&self, id: Uuid) -> Option<&LetterEntry> {
        let (mut from, end) = if self.has_untimed_letter {
            (i64::MIN, i64::MAX)
        } else {
            (millis_of(id) * 1000, millis_of(id) * 1000 + 999)
        };
        // One step for each distinct time: many letters may have been filed at once.
        loop {
            let ((failed, found), entry) = self
                .dead
                .range((Micros(from), id)..)
                .next()
                .filter(|((failed, _), _)| failed.0 <= end)?;
            if *found == id {
                return Some(entry);
            }
            from = failed.0.checked_add((*found > id).into())?;
        }
    }

    /// Its dead letters by partition and offset, from a position in that order.
    pub fn letter_entries_from(
        &self,
        from: Bound<(PartitionId, i64, Micros, Uuid)>,
    ) -> impl Iterator<Item = &LetterEntry> + '_ {
        let keys = self.dead_at.range((from, Bound::Unbounded));
        keys.filter_map(|(_, _, failed, id)| self.dead.get(&(*failed, *id)).map(|entry| &**entry))
    }

    /// Bytes of the payloads of its dead letters.
    pub fn dead_letter_bytes(&self) -> u64 {
        self.dead_bytes
    }

    /// How many dead letters it holds.
    pub fn dead_letter_count(&self) -> u64 {
        self.dead.len() as u64
    }

    /// The dead letters of one partition's messages in a range of offsets, by offset; a timer's is negative.
    pub fn dead_letters_at(
        &self,
        partition: PartitionId,
        offsets: RangeInclusive<i64>,
    ) -> impl DoubleEndedIterator<Item = &DeadLetterRow> + '_ {
        let (from, to) = (*offsets.start(), *offsets.end());
        // An empty range is no range of the set.
        let to = to.max(from.saturating_sub(1));
        let first = (partition, from, Micros(i64::MIN), Uuid([0; 16]));
        let last = (partition, to, Micros(i64::MAX), Uuid([0xff; 16]));
        let keys = (first <= last).then(|| self.dead_at.range(first..=last));
        keys.into_iter()
            .flatten()
            .filter_map(|(_, _, failed, id)| self.dead_letter_filed(*failed, *id))
    }

    /// Files a dead letter.
    pub(crate) fn put_dead(&mut self, row: DeadLetterRow, metadata: Option<MessageMetadata>) {
        let letter = &row.letter;
        self.dead_at.insert((letter.partition, letter.offset, letter.failed, letter.id));
        self.has_untimed_letter |= millis_of(letter.id) != letter.failed.0.div_euclid(1000);
        self.dead_bytes += letter.payload.len() as u64;
        // The letters of a group share its name, also after the group is deleted.
        let known = self.groups.get(&row.group).map(|group| &group.name).into_iter();
        let mut known = known.chain(self.dead.values().next_back().map(|entry| &entry.group));
        let group = known
            .find(|name| ***name == *letter.group)
            .map_or_else(|| Arc::from(&*letter.group), Arc::clone);
        self.dead
            .insert((letter.failed, letter.id), Box::new(LetterEntry::new(row, metadata, group)));
    }

    /// Removes a dead letter.
    pub(crate) fn remove_dead(&mut self, key: &(Micros, Uuid)) {
        if let Some(entry) = self.dead.remove(key) {
            let letter = entry.header();
            self.dead_bytes -= entry.payload_bytes() as u64;
            self.dead_at.remove(&(letter.partition, letter.offset, letter.failed, letter.id));
        }
    }

    /// The number that the next group gets.
    pub(crate) fn next_group(&self) -> GroupNumber {
        GroupNumber(NonZeroU32::new(self.next_group).unwrap_or(NonZeroU32::MIN))
    }

    /// The group of this name, made without subscription when it is new; true when it was made.
    pub(crate) fn group_or_new(&mut self, name: &str) -> (GroupNumber, bool) {
        if let Some(number) = self.group_names.get(name) {
            return (*number, false);
        }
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
        (number, true)
    }
}
