//! The dead letters of one queue, with their indexes.

mod entry;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use queen_model::{DlqInsert, MessageMetadata};
use queen_record::ids::{Micros, PartitionId, Uuid};

use crate::cursor::GroupNumber;
use crate::cut::{Changes, RowKey, Rows};
pub use entry::LetterEntry;
pub(crate) use entry::{from_row, row};

/// One dead letter and the group it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRow {
    /// The group's number.
    pub group: GroupNumber,
    /// What was filed.
    pub letter: DlqInsert,
}

/// A dead letter whose row a checkpoint holds.
#[derive(Clone, Copy)]
pub(crate) struct StoredLetter {
    pub(crate) partition: PartitionId,
    pub(crate) id: Uuid,
    pub(crate) row_hash: u64,
}

/// The dead letters of one queue.
#[derive(Default)]
pub struct Letters {
    /// By the time of the failure.
    entries: BTreeMap<(Micros, Uuid), Box<LetterEntry>>,
    /// The bytes of their payloads.
    bytes: u64,
    /// Whether the ID of one does not begin with its time.
    has_untimed: bool,
    /// The keys of `entries`, by partition and offset.
    by_offset: BTreeSet<(PartitionId, i64, Micros, Uuid)>,
    /// The keys of `entries`, by the name of the group. No set is empty.
    by_group: BTreeMap<Arc<str>, BTreeSet<(Micros, Uuid)>>,
    /// The number in each partition that has any.
    counts: BTreeMap<PartitionId, u64>,
}

/// The time that a version 7 UUID begins with.
fn millis_of(id: Uuid) -> i64 {
    id.0.iter().take(6).fold(0, |sum, byte| sum << 8 | i64::from(*byte))
}

fn is_untimed(letter: &DlqInsert) -> bool {
    millis_of(letter.id) != letter.failed.0.div_euclid(1000)
}

fn offset_key(letter: &DlqInsert) -> (PartitionId, i64, Micros, Uuid) {
    (letter.partition, letter.offset, letter.failed, letter.id)
}

impl Letters {
    /// All of them, oldest failure first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &DeadLetterRow> + '_ {
        self.entries.values().map(|entry| &entry.row)
    }

    /// Those that failed before this one, or all, newest failure first.
    pub fn before(&self, key: Option<(Micros, Uuid)>) -> impl Iterator<Item = &DeadLetterRow> + '_ {
        self.entries_before(key).map(|entry| &entry.row)
    }

    /// The same as entries, which also describe unloaded letters.
    pub fn entries_before(
        &self,
        key: Option<(Micros, Uuid)>,
    ) -> impl DoubleEndedIterator<Item = &LetterEntry> + '_ {
        let end = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.entries.range((Bound::Unbounded, end)).rev().map(|(_, entry)| &**entry)
    }

    /// The same for one group.
    pub fn of_group_before(
        &self,
        group: &str,
        key: Option<(Micros, Uuid)>,
    ) -> impl Iterator<Item = &LetterEntry> + '_ {
        let end = key.map_or(Bound::Unbounded, Bound::Excluded);
        let keys = self.by_group.get(group).map(|keys| keys.range((Bound::Unbounded, end)).rev());
        keys.into_iter().flatten().filter_map(|key| self.entries.get(key).map(|entry| &**entry))
    }

    /// The dead letter that was filed then under this id.
    pub fn filed(&self, failed: Micros, id: Uuid) -> Option<&DeadLetterRow> {
        self.entries.get(&(failed, id)).map(|entry| &entry.row)
    }

    /// The dead letter of this id.
    ///
    /// An id begins with the millisecond at which its letter was filed, so mostly only the letters of that moment are
    /// looked at.
    pub fn get(&self, id: Uuid) -> Option<&DeadLetterRow> {
        self.entry(id).map(|entry| &entry.row)
    }

    /// The same as an entry.
    pub fn entry(&self, id: Uuid) -> Option<&LetterEntry> {
        let (mut from, end) = if self.has_untimed {
            (i64::MIN, i64::MAX)
        } else {
            (millis_of(id) * 1000, millis_of(id) * 1000 + 999)
        };
        // One step for each distinct time: many letters may have been filed at once.
        loop {
            let ((failed, found), entry) = self
                .entries
                .range((Micros(from), id)..)
                .next()
                .filter(|((failed, _), _)| failed.0 <= end)?;
            if *found == id {
                return Some(entry);
            }
            from = failed.0.checked_add((*found > id).into())?;
        }
    }

    /// All of them by partition and offset, from a position in that order.
    pub fn entries_from(
        &self,
        from: Bound<(PartitionId, i64, Micros, Uuid)>,
    ) -> impl Iterator<Item = &LetterEntry> + '_ {
        let keys = self.by_offset.range((from, Bound::Unbounded));
        keys.filter_map(|(_, _, failed, id)| {
            self.entries.get(&(*failed, *id)).map(|entry| &**entry)
        })
    }

    /// The bytes of their payloads.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Their number.
    pub fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The number of one group.
    pub fn count_of_group(&self, group: &str) -> u64 {
        self.by_group.get(group).map_or(0, |keys| keys.len() as u64)
    }

    /// The number in one partition.
    pub fn count_in(&self, partition: PartitionId) -> u64 {
        self.counts.get(&partition).copied().unwrap_or(0)
    }

    /// The dead letters of one partition's messages in a range of offsets, by offset; a timer's is negative.
    pub fn at(
        &self,
        partition: PartitionId,
        offsets: RangeInclusive<i64>,
    ) -> impl DoubleEndedIterator<Item = &DeadLetterRow> + '_ {
        let (from, to) = (*offsets.start(), *offsets.end());
        // An empty range is no range of the set.
        let to = to.max(from.saturating_sub(1));
        let first = (partition, from, Micros(i64::MIN), Uuid([0; 16]));
        let last = (partition, to, Micros(i64::MAX), Uuid([0xff; 16]));
        let keys = (first <= last).then(|| self.by_offset.range(first..=last));
        keys.into_iter().flatten().filter_map(|(_, _, failed, id)| self.filed(*failed, *id))
    }

    /// Adds one without marking its row. `group` is the name of its group, if that still exists.
    pub(crate) fn insert(
        &mut self,
        row: DeadLetterRow,
        metadata: Option<MessageMetadata>,
        group: Option<&Arc<str>>,
    ) {
        let letter = &row.letter;
        self.by_offset.insert(offset_key(letter));
        self.has_untimed |= is_untimed(letter);
        self.bytes += letter.payload.len() as u64;
        // The letters of a group share its name, also after the group is deleted.
        let earlier = self.by_group.get_key_value(&*letter.group).map(|(name, _)| name);
        let known = earlier.or(group.filter(|name| ***name == *letter.group));
        let group = known.map_or_else(|| Arc::from(&*letter.group), Arc::clone);
        let key = (letter.failed, letter.id);
        if self.by_group.entry(group.clone()).or_default().insert(key) {
            *self.counts.entry(letter.partition).or_default() += 1;
        }
        self.entries.insert(key, Box::new(LetterEntry::new(row, metadata, group)));
    }

    /// Returns the dead letter, if it existed.
    pub(crate) fn remove(&mut self, changes: &mut Changes, id: Uuid) -> Option<Box<LetterEntry>> {
        let DlqInsert { partition, failed, .. } = *self.entry(id)?.header();
        changes.touch(&RowKey::Dead(partition, id), self);
        let entry = self.entries.remove(&(failed, id))?;
        self.bytes -= entry.payload_bytes() as u64;
        self.by_offset.remove(&offset_key(entry.header()));
        if let Entry::Occupied(mut keys) = self.by_group.entry(entry.group.clone())
            && keys.get_mut().remove(&(failed, id))
            && keys.get().is_empty()
        {
            keys.remove();
        }
        if let Entry::Occupied(mut count) = self.counts.entry(partition) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        Some(entry)
    }

    /// Returns the bytes of its headers, or `None` unless the dead letter is still loaded.
    pub(crate) fn set_metadata(
        &mut self,
        changes: &mut Changes,
        id: Uuid,
        metadata: &MessageMetadata,
    ) -> Option<usize> {
        let entry = self.entry(id).filter(|entry| entry.stored_hash.is_none())?;
        let DlqInsert { partition, failed, .. } = *entry.header();
        changes.touch(&RowKey::Dead(partition, id), self);
        Some(self.entries.get_mut(&(failed, id))?.set_metadata(metadata))
    }

    /// Does nothing if the dead letter has been removed or changed since it was stored.
    pub(crate) fn unload(&mut self, changes: &Changes, stored: StoredLetter) {
        let StoredLetter { partition, id, row_hash } = stored;
        if let Some(failed) = self.entry(id).map(|entry| entry.header().failed)
            && !changes.dirty.contains(&RowKey::Dead(partition, id))
            && let Some(entry) = self.entries.get_mut(&(failed, id))
        {
            entry.unload(row_hash);
        }
    }

    #[cfg(any(test, feature = "invariants"))]
    pub(crate) fn check(&self) -> crate::check::Checked {
        use crate::check::{require, same};
        let headers = || self.entries.values().map(|entry| entry.header());
        same("dead letters by offset", &self.by_offset, &headers().map(offset_key).collect())?;
        let (mut by_group, mut counts) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::new());
        for (key, entry) in &self.entries {
            by_group.entry(entry.group.clone()).or_default().insert(*key);
            *counts.entry(entry.header().partition).or_default() += 1;
        }
        same("dead letters by group", &self.by_group, &by_group)?;
        same("the dead letters of each partition", &self.counts, &counts)?;
        let bytes = self.entries.values().map(|entry| entry.payload_bytes() as u64).sum();
        same("the bytes of dead letters", &self.bytes, &bytes)?;
        require(self.has_untimed || !headers().any(is_untimed), "a dead letter cannot be found")
    }
}

impl Rows for Letters {
    fn encode(&self, key: &RowKey) -> Option<Vec<u8>> {
        let RowKey::Dead(_, id) = *key else { return None };
        let entry = self.entry(id)?;
        assert!(entry.stored_hash.is_none(), "dead letter {id} is encoded without its payload");
        Some(row(&entry.row, entry.metadata()))
    }

    fn unloaded_hash(&self, key: &RowKey) -> Option<u64> {
        let RowKey::Dead(_, id) = *key else { return None };
        self.entry(id)?.stored_hash
    }
}
