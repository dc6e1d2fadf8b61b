//! Queue rows: options, partition names, groups, dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use queen_model::{DlqInsert, GroupUpsert, MessageMetadata, QueueOptions};
use queen_record::hash::queue_id;
use queen_record::ids::{Micros, PartitionId, QueueId, Tenant, Uuid};
use roaring::RoaringTreemap;
use std::hash::BuildHasher;

use crate::cursor::GroupNumber;
use crate::letters::LetterEntry;
use crate::partition::{PartitionTable, QueueNumber};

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
    /// Its retry options.
    pub retry: queen_model::RetryOptions,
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

/// Names of a queue's partitions: the text in one arena, found through a table of partition numbers.
#[derive(Default)]
pub(crate) struct Names {
    arena: Vec<u8>,
    table: HashTable<u64>,
    /// Partitions that were loaded and are not in the table yet: a table that grows looks at each name again.
    loaded: Vec<u64>,
}

/// Seed of the name tables: a constant, since no table is iterated and the state must not depend on it.
const NAME_HASH: FixedState = FixedState::with_seed(0x7175_6575_656e);

impl Names {
    /// Stores a name and returns where it lies.
    pub(crate) fn store(&mut self, name: &str) -> (u32, u16) {
        let at = u32::try_from(self.arena.len())
            .unwrap_or_else(|_| panic!("the partition names of one queue passed 4 GiB"));
        let len = u16::try_from(name.len())
            .unwrap_or_else(|_| panic!("a name of {} bytes passed the planner", name.len()));
        self.arena.extend_from_slice(name.as_bytes());
        (at, len)
    }

    pub(crate) fn text(&self, at: u32, len: u16) -> &str {
        let at = at as usize;
        let bytes = self.arena.get(at..at + usize::from(len)).unwrap_or_default();
        std::str::from_utf8(bytes).unwrap_or_default()
    }

    pub(crate) fn find(&self, name: &str, partitions: &PartitionTable) -> Option<PartitionId> {
        let same = |id: &&u64| bytes_of(&self.arena, **id, partitions) == name.as_bytes();
        let found = self.table.find(hash(name.as_bytes()), |id| same(&id));
        found.or_else(|| self.loaded.iter().find(same)).copied().map(PartitionId)
    }

    /// For each name, the first partition whose hash resembles that of the name. Each pass overlaps its cache misses.
    pub(crate) fn guess<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<Option<PartitionId>> {
        let hashes: Vec<u64> = names.map(|name| hash(name.as_bytes())).collect();
        let slots: Vec<_> =
            hashes.into_iter().map(|hash| self.table.find(hash, |_| true)).collect();
        slots.into_iter().map(|slot| slot.copied().map(PartitionId)).collect()
    }

    pub(crate) fn byte_at(&self, at: u32) -> u8 {
        self.arena.get(at as usize).copied().unwrap_or(0)
    }

    pub(crate) fn index(&mut self, id: PartitionId, name: &str, partitions: &PartitionTable) {
        if self.table.len() == self.table.capacity() {
            // Growing reads every name again. In the order of the numbers, rows and names are sequential in memory.
            let larger = HashTable::with_capacity(2 * self.table.len());
            self.loaded.extend(std::mem::replace(&mut self.table, larger));
            self.loaded.sort_unstable();
        }
        self.index_loaded(partitions);
        let Self { arena, table, .. } = self;
        let hash_of = |id: &u64| hash(bytes_of(arena, *id, partitions));
        table.insert_unique(hash(name.as_bytes()), id.0, hash_of);
    }

    /// Leaves a partition to [`Self::index_loaded`].
    pub(crate) fn index_later(&mut self, id: PartitionId) {
        self.loaded.push(id.0);
    }

    pub(crate) fn index_loaded(&mut self, partitions: &PartitionTable) {
        let Self { arena, table, loaded } = self;
        let hash_of = |id: &u64| hash(bytes_of(arena, *id, partitions));
        table.reserve(loaded.len(), hash_of);
        for id in std::mem::take(loaded) {
            table.insert_unique(hash_of(&id), id, hash_of);
        }
    }

    pub(crate) fn forget(&mut self, id: PartitionId, name: &str) {
        if let Ok(entry) = self.table.find_entry(hash(name.as_bytes()), |held| *held == id.0) {
            entry.remove();
        } else {
            self.loaded.retain(|held| *held != id.0);
        }
    }
}

/// The time that a version 7 UUID begins with.
fn millis_of(id: Uuid) -> i64 {
    id.0.iter().take(6).fold(0, |sum, byte| sum << 8 | i64::from(*byte))
}

fn hash(name: &[u8]) -> u64 {
    NAME_HASH.hash_one(name)
}

/// A partition's name in the arena of its queue.
fn bytes_of<'a>(arena: &'a [u8], id: u64, partitions: &PartitionTable) -> &'a [u8] {
    let row = partitions.get(PartitionId(id));
    let (at, len) = row.map_or((0, 0), |row| (row.name_at as usize, row.name_len as usize));
    arena.get(at..at + len).unwrap_or_default()
}

impl Queue {
    pub(crate) fn new(number: QueueNumber, tenant: Tenant, name: &str, id: Uuid) -> Self {
        Self {
            number,
            tenant,
            name: name.into(),
            route: queue_id(tenant, name),
            id,
            options: QueueOptions::configured(),
            retry: queen_model::RetryOptions::default(),
            pauses: crate::Pauses::default(),
            created: Micros(0),
            retained_bytes: 0,
            tally: Tally::default(),
            deleted: false,
            next_group: 1,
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
            sweep_from: None,
            filter: None,
        };
        self.groups.insert(number, group);
        (number, true)
    }
}
