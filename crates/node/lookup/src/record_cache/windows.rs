//! Divides the cache's budget between the windows.
//!
//! Partitions take turns, so evicting the least recently used window would evict the one that is
//! needed next. Windows are halved instead, and only abandoned ones are evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::ops::Range;

use queen_record::ids::{Offset, PartitionId};

use super::window::Window;
use super::{Access, CacheUsage};

/// The budget divided by this is the maximum size of a window.
const WINDOW_PART: u64 = 4;
/// A filtered reader has left its window if this many later ones were loaded without a read of it.
const PASSES_MAX: usize = 2;

/// A partition and the end of a window. The windows of a partition do not overlap.
type Key = (PartitionId, Offset);

struct Entry {
    window: Window,
    /// [`CacheUsage::loaded_bytes`] at its latest read.
    used: u64,
    /// Counts towards [`PASSES_MAX`].
    passes: usize,
}

#[derive(Default)]
pub(super) struct Windows {
    entries: BTreeMap<Key, Entry>,
    by_use: BTreeSet<(u64, Key)>,
    by_surplus: BTreeSet<(u64, Key)>,
    bytes_max: u64,
    usage: CacheUsage,
    /// What is loaded if every reader misses once.
    record_bytes: u64,
}

/// Ranks the windows for halving. A reader's cost per message is proportional to
/// `record_bytes / bytes`, and the sum of those costs is lowest when all ranks are equal.
fn surplus(bytes: u64, record_bytes: u64) -> u64 {
    bytes.saturating_mul(bytes) / record_bytes.max(1)
}

impl Windows {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn resize(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
        while self.usage.bytes > bytes_max && self.free_some(0) {}
    }

    /// Keeps the windows whose partition and end pass the test.
    pub(super) fn retain(&mut self, is_kept: impl Fn(PartitionId, Offset) -> bool) {
        let keys = self.entries.keys().filter(|(partition, end)| !is_kept(*partition, *end));
        for key in keys.copied().collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    pub(super) fn usage(&self) -> CacheUsage {
        self.usage
    }

    pub(super) fn at(&self, partition: PartitionId, offset: Offset) -> Option<&Window> {
        self.ending_after(partition, offset).filter(|window| window.offsets().start <= offset)
    }

    fn ending_after(&self, partition: PartitionId, offset: Offset) -> Option<&Window> {
        let keys = (Excluded((partition, offset)), Included((partition, Offset(u64::MAX))));
        self.entries.range(keys).next().map(|(_, entry)| &entry.window)
    }

    /// Removes the windows that end within `read`. Returns whether the next message is cached.
    pub(super) fn advance(
        &mut self,
        partition: PartitionId,
        read: &Range<Offset>,
        access: Access,
    ) -> bool {
        while let Some(offsets) = self.ending_after(partition, read.start).map(Window::offsets) {
            let key = (partition, offsets.end);
            if offsets.end <= read.end {
                self.remove(key);
                continue;
            }
            let entry = self.entries.get_mut(&key).filter(|_| offsets.start <= read.end);
            let Some(entry) = entry else { break };
            entry.window.note(read, access);
            entry.passes = 0;
            if entry.used != self.usage.loaded_bytes {
                self.by_use.remove(&(entry.used, key));
                entry.used = self.usage.loaded_bytes;
                self.by_use.insert((entry.used, key));
            }
            return true;
        }
        false
    }

    /// Keeps as much of a whole record as its share of the budget allows.
    pub(super) fn insert(&mut self, partition: PartitionId, whole: &Window) {
        self.usage.loaded_bytes += whole.record_bytes;
        let earlier = (partition, Offset(0))..=(partition, whole.next());
        if whole.access == Access::Filtered {
            let passed = self.entries.range_mut(earlier.clone()).rev().take(PASSES_MAX);
            let left = passed.filter_map(|(key, entry)| {
                entry.passes += usize::from(entry.window.access == Access::Filtered);
                (entry.passes == PASSES_MAX).then_some(*key)
            });
            for key in left.collect::<Vec<_>>() {
                self.remove(key);
            }
        }
        let first = self.entries.range(earlier).next_back().map_or(Offset(0), |(key, _)| key.1);
        let later = self.ending_after(partition, whole.next());
        let bounds = first..later.map_or(Offset(u64::MAX), |window| window.offsets().start);

        let mut bytes_max = self.bytes_max / WINDOW_PART;
        while let Some(offsets) = whole.fit(bytes_max, &bounds) {
            let bytes = whole.bytes_of(&offsets);
            if self.usage.bytes + bytes <= self.bytes_max {
                let (window, used) = (whole.copy(&offsets), self.usage.loaded_bytes);
                return self.add(partition, Entry { window, used, passes: 0 });
            }
            if !self.free_some(surplus(bytes, whole.record_bytes) + 1) {
                bytes_max = bytes / 2;
            }
        }
    }

    /// Evicts an abandoned window, or halves one of at least this rank. False if there is neither.
    fn free_some(&mut self, surplus_min: u64) -> bool {
        // A reader that takes turns with the others returns before each of them has missed twice.
        let abandoned_before = self.usage.loaded_bytes.saturating_sub(2 * self.record_bytes);
        if let Some(&(_, key)) = self.by_use.first().filter(|(used, _)| *used < abandoned_before) {
            return self.remove(key).is_some();
        }
        let largest = self.by_surplus.last().filter(|(surplus, _)| *surplus >= surplus_min);
        let Some(&(_, key)) = largest else { return false };
        if let Some(entry) = self.remove(key)
            && let Some(half) = entry.window.fit(entry.window.bytes() / 2, &entry.window.offsets())
        {
            self.add(key.0, Entry { window: entry.window.copy(&half), ..entry });
        }
        true
    }

    fn add(&mut self, partition: PartitionId, entry: Entry) {
        let (bytes, record_bytes) = (entry.window.bytes(), entry.window.record_bytes);
        let key = (partition, entry.window.offsets().end);
        self.usage.bytes += bytes;
        self.record_bytes += record_bytes;
        self.by_use.insert((entry.used, key));
        self.by_surplus.insert((surplus(bytes, record_bytes), key));
        let replaced = self.entries.insert(key, entry);
        debug_assert!(replaced.is_none(), "windows overlap");
    }

    fn remove(&mut self, key: Key) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        let (bytes, record_bytes) = (entry.window.bytes(), entry.window.record_bytes);
        self.usage.bytes -= bytes;
        self.record_bytes -= record_bytes;
        self.by_use.remove(&(entry.used, key));
        self.by_surplus.remove(&(surplus(bytes, record_bytes), key));
        Some(entry)
    }
}
