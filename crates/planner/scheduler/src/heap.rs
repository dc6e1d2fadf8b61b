//! A min-heap of keys from which any key can be removed. It takes half the memory of a B-tree.
//!
//! Each change calls `moved` with the slot and the new position of every entry that it has moved.

use super::key::Slot;
use super::paged::Paged;

/// Each level costs a write to a key, so the heap is kept shallow.
const CHILDREN: u32 = 4;

#[derive(Clone, Copy)]
pub(super) struct Entry<T> {
    pub(super) order: T,
    /// Decides between equal orders. A slot cannot, because it changes.
    pub(super) tie: u32,
    pub(super) slot: Slot,
}

impl<T: Ord> Entry<T> {
    pub(super) fn precedes(&self, other: &Self) -> bool {
        (&self.order, self.tie) < (&other.order, other.tie)
    }
}

pub(super) struct Heap<T> {
    /// A change must keep the order.
    pub(super) entries: Paged<Entry<T>>,
}

impl<T> Default for Heap<T> {
    fn default() -> Self {
        Self { entries: Paged::default() }
    }
}

impl<T: Copy + Ord> Heap<T> {
    pub(super) fn first(&self) -> Option<&Entry<T>> {
        (self.entries.len() > 0).then(|| &self.entries[0])
    }

    pub(super) fn insert(&mut self, entry: Entry<T>, moved: impl FnMut(Slot, u32)) {
        self.entries.push(entry);
        self.settle(self.entries.len() - 1, entry, moved);
    }

    pub(super) fn remove(&mut self, at: u32, moved: impl FnMut(Slot, u32)) {
        if let Some(last) = self.entries.pop().filter(|_| at < self.entries.len()) {
            self.settle(at, last, moved);
        }
    }

    /// Moves a hole up or down until the entry fits into it.
    fn settle(&mut self, mut hole: u32, entry: Entry<T>, mut moved: impl FnMut(Slot, u32)) {
        while let Some(next) = self.later_parent(hole, &entry) {
            self.put(hole, self.entries[next], &mut moved);
            hole = next;
        }
        while let Some(next) = self.earlier_child(hole, &entry) {
            self.put(hole, self.entries[next], &mut moved);
            hole = next;
        }
        self.put(hole, entry, &mut moved);
    }

    fn put(&mut self, at: u32, entry: Entry<T>, moved: &mut impl FnMut(Slot, u32)) {
        self.entries[at] = entry;
        moved(entry.slot, at);
    }

    fn later_parent(&self, at: u32, entry: &Entry<T>) -> Option<u32> {
        let parent = at.checked_sub(1)? / CHILDREN;
        entry.precedes(&self.entries[parent]).then_some(parent)
    }

    fn earlier_child(&self, at: u32, entry: &Entry<T>) -> Option<u32> {
        let first = at.checked_mul(CHILDREN)? + 1;
        let mut best = (None, entry);
        for child in first..self.entries.len().min(first.saturating_add(CHILDREN)) {
            let other = &self.entries[child];
            if other.precedes(best.1) {
                best = (Some(child), other);
            }
        }
        best.0
    }
}
