//! The kinds of job that the partitions of a queue have, by name and by number.
//!
//! A kind is a row of the `groups` table under `queue u32 | 0 u32 | kind u32`. It exists while a
//! partition has it. Its number is the same on every node, and is never reused in its queue.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use super::Catalog;
use crate::cut::{Changes, RowKey};
use crate::partition::{Partition, QueueNumber};
use crate::rows::{self, PutRow, RowError, TakeRow, VERSION, missing};

/// The names that enqueues may add to one queue. Apply depends on it, so it must not change.
const ENQUEUED_MAX: usize = 512;

/// The number of a kind in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KindNumber(pub NonZeroU32);

impl KindNumber {
    /// The row of a partition has three bytes for it.
    pub(crate) const MAX: u32 = (1 << 24) - 1;
}

#[derive(Debug)]
struct Kind {
    name: Arc<str>,
    partitions: u64,
}

/// The kinds of one queue.
#[derive(Debug, Default)]
pub struct Kinds {
    by_number: BTreeMap<KindNumber, Kind>,
    numbers: BTreeMap<Arc<str>, KindNumber>,
    /// The highest number that a kind has had. The row of the queue stores it.
    pub(super) last_number: u32,
}

impl Kinds {
    /// The number of the kind with this name.
    pub fn number_of(&self, name: &str) -> Option<KindNumber> {
        self.numbers.get(name).copied()
    }

    /// The name of the kind with this number.
    pub fn name_of(&self, number: KindNumber) -> Option<&str> {
        self.by_number.get(&number).map(|kind| &*kind.name)
    }

    /// All kinds, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, KindNumber)> {
        self.numbers.iter().map(|(name, number)| (&**name, *number))
    }

    /// The number that a new name would get. `None` if there is no room for one.
    fn next_number(&self) -> Option<KindNumber> {
        let has_room = self.numbers.len() < ENQUEUED_MAX && self.last_number < KindNumber::MAX;
        has_room.then(|| KindNumber(NonZeroU32::MIN.saturating_add(self.last_number)))
    }

    fn insert(&mut self, number: KindNumber, name: &str) {
        let name: Arc<str> = name.into();
        self.numbers.insert(name.clone(), number);
        self.by_number.insert(number, Kind { name, partitions: 0 });
    }

    /// Counts one more partition. Returns false if the kind does not exist.
    fn count(&mut self, number: KindNumber) -> bool {
        self.by_number.get_mut(&number).map(|kind| kind.partitions += 1).is_some()
    }

    /// The number of partitions of each kind.
    #[cfg(any(test, feature = "invariants"))]
    pub(super) fn counts(&self) -> BTreeMap<KindNumber, u64> {
        self.by_number.iter().map(|(number, kind)| (*number, kind.partitions)).collect()
    }
}

#[expect(clippy::big_endian_bytes, reason = "keys must sort as their numbers do")]
pub(crate) fn key(queue: QueueNumber, kind: KindNumber) -> Vec<u8> {
    let mut key = rows::key_u32(queue.0.get(), Some(0));
    key.extend(kind.0.get().to_be_bytes());
    key
}

/// Whether a key of the `groups` table is that of a kind.
pub(crate) fn is_key(key: &[u8]) -> bool {
    key.len() == 12 && key.get(4..8) == Some(&[0; 4])
}

pub(crate) fn row(name: &str) -> Vec<u8> {
    let mut row = vec![VERSION];
    row.put_text(name);
    row
}

pub(crate) fn name_from_row(row: &[u8]) -> Result<&str, RowError> {
    let mut take = TakeRow::versioned(row)?;
    let name = take.text()?;
    take.end().map(|()| name)
}

impl Catalog {
    /// Counts a partition for the kind with this name, which is added if necessary. Returns `None`
    /// if the queue has no room for another kind.
    pub(crate) fn join_kind(
        &mut self,
        changes: &mut Changes,
        queue: QueueNumber,
        name: &str,
    ) -> Option<KindNumber> {
        let kinds = &self.by_number(queue)?.kinds;
        let known = kinds.number_of(name);
        let number = known.or_else(|| kinds.next_number())?;
        if known.is_none() {
            changes.touch(&RowKey::Queue(queue), self);
            changes.touch(&RowKey::Kind(queue, number), self);
            let kinds = &mut self.queue_mut(queue)?.kinds;
            kinds.last_number = number.0.get();
            kinds.insert(number, name);
        }
        self.queue_mut(queue)?.kinds.count(number).then_some(number)
    }

    /// Stops counting a partition, and removes its kind if no other partition has that.
    pub(super) fn leave_kind(&mut self, changes: &mut Changes, row: &Partition) -> Option<()> {
        let number = row.kind()?;
        let kind = self.queue_mut(row.queue)?.kinds.by_number.get_mut(&number)?;
        kind.partitions -= 1;
        if kind.partitions == 0 {
            changes.touch(&RowKey::Kind(row.queue, number), self);
            let kinds = &mut self.queue_mut(row.queue)?.kinds;
            let kind = kinds.by_number.remove(&number)?;
            kinds.numbers.remove(&kind.name);
        }
        Some(())
    }

    pub(crate) fn load_kind(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowError> {
        let (queue, rest) = rows::split_nonzero(key)?;
        let (number, _) = rows::split_nonzero(rows::split_u32(rest)?.1)?;
        let owner = self.queue_mut(QueueNumber(queue));
        let owner = owner.ok_or_else(|| missing("queue", queue.get().into()))?;
        owner.kinds.insert(KindNumber(number), name_from_row(value)?);
        Ok(())
    }

    /// Counts a stored partition for its kind, if it has one.
    pub(super) fn load_kind_of(&mut self, row: &Partition) -> Result<(), RowError> {
        let Some(number) = row.kind() else { return Ok(()) };
        let is_known = self.queue_mut(row.queue).is_some_and(|queue| queue.kinds.count(number));
        is_known.then_some(()).ok_or_else(|| missing("kind", number.0.get().into()))
    }
}
