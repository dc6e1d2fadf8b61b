//! Owns the loaded cursors, their spans and leases, and knows which of their rows are in flight.
//!
//! Other modules read a [`Part`] as they would a row, but only this one can change a loaded part.
//! The index of leases therefore always agrees with the parts. It calls no other component.

#[cfg(feature = "invariants")]
mod check;
mod cursor;
mod deliveries;
mod failures;
mod leases;
mod moves;
mod part;
mod span_set;
mod spans;
mod splits;

use std::collections::VecDeque;

use hashbrown::hash_map::Entry;
use queen_planner_ingest::consume::Start;
use queen_planner_ingest::draft::Draft;
use queen_record::ids::{Offset, QueueId};
use queen_state::{NO_END, Partition, State};

use super::{CursorKey, EngineGroup, GroupSet, Groups, PartKey, PerGroup, Table, View, cursor_key};
use cursor::Cursor;
pub use leases::LeaseSet;
use leases::Leases;
pub use moves::Place;
pub use part::add_passed;
pub(super) use part::{Isolation, Part, Reservation, may_have_messages};
pub(super) use span_set::Free;
pub(super) use spans::{CursorParts, Ends};

struct Slot {
    parts: CursorParts,
    is_dirty: bool,
    rows_in_flight: u32,
    /// Whether it was asked for since the last [`Cursors::unload_unused`].
    is_used: bool,
}

impl Slot {
    fn is_idle(&self) -> bool {
        !self.is_dirty && self.rows_in_flight == 0 && !self.parts.is_taken()
    }
}

#[derive(Default)]
pub(crate) struct Cursors {
    slots: Table<CursorKey, Slot>,
    leases: Leases,
    counts: PerGroup<usize>,
    dirty: Vec<CursorKey>,
    in_flight: VecDeque<(u64, Vec<CursorKey>)>,
    /// Groups whose stored cursors a plan in flight deletes.
    deleted_groups: Table<EngineGroup, u64>,
    /// The same for single cursors.
    deleted: Table<CursorKey, u64>,
}

impl Cursors {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn has_any(&self, group: EngineGroup) -> bool {
        self.counts.get(group).is_some_and(|count| *count > 0)
    }

    pub(super) fn of(&self, key: CursorKey) -> Option<&CursorParts> {
        self.slots.get(&key).map(|slot| &slot.parts)
    }

    fn of_mut(&mut self, key: CursorKey) -> Option<&mut CursorParts> {
        self.slots.get_mut(&key).map(|slot| &mut slot.parts)
    }

    pub(super) fn get(&self, key: PartKey) -> Option<&Part> {
        self.slots.get(&cursor_key(key))?.parts.get(key.2)
    }

    #[inline]
    fn change<T>(&mut self, key: PartKey, change: impl FnOnce(&mut Part) -> T) -> Option<T> {
        self.of_mut(cursor_key(key))?.change(key.2, change)
    }

    /// The ready list has got or lost the wait of a part. Pops do not visit a span that has one.
    #[inline]
    pub(super) fn set_waiting(&mut self, key: PartKey, is_waiting: bool) {
        if key.2 != NO_END
            && let Some(parts) = self.of_mut(cursor_key(key))
        {
            parts.change_set(|set| set.set_waiting(key.2, is_waiting));
        }
    }

    /// The keys of a loaded cursor's spans, and then of its head.
    pub(super) fn keys_of(&self, key: CursorKey) -> impl Iterator<Item = PartKey> + use<> {
        let parts = self.of(key).into_iter().flat_map(CursorParts::iter);
        parts.map(|part| part.end).collect::<Ends>().into_iter().map(move |end| (key.0, key.1, end))
    }

    pub(super) fn is_taken(&self, key: PartKey) -> bool {
        self.get(key).is_some_and(Part::is_taken)
    }

    /// The leased and reserved parts of a group, in order.
    pub(super) fn taken(&self, group: EngineGroup) -> Vec<PartKey> {
        let slots = self.has_any(group).then_some(&self.slots).into_iter().flatten();
        let keys = slots
            .filter(|(key, _)| key.1 == group)
            .flat_map(|(key, slot)| slot.parts.taken().map(|part| (key.0, key.1, part.end)));
        let mut keys: Vec<_> = keys.collect();
        keys.sort_unstable();
        keys
    }

    /// The parts of a cursor, from its stored row or else from where its group starts. `view` is
    /// needed for a claim or an ack, and `has_wait` tells which spans the ready list keeps back.
    #[inline]
    pub(super) fn load(
        &mut self,
        (state, view): (&State, Option<&View<'_>>),
        (key, group): (CursorKey, &str),
        start: Start,
        has_wait: impl Fn(Offset) -> bool,
    ) -> Option<&CursorParts> {
        if self.of(key).is_none() {
            let row = view.map(|view| view.row).or_else(|| state.partition(key.0))?;
            let parts = self.read(state, (key, group), start, row, has_wait)?;
            if parts.is_taken() {
                for part in [&parts.head].into_iter().chain(parts.spans()) {
                    part.lease.inspect(|lease| self.leases.insert((key.0, key.1, part.end), lease));
                }
            }
            self.insert(key, parts);
        }
        let slot = self.slots.get_mut(&key)?;
        slot.is_used = true;
        view.inspect(|view| slot.parts.follow(view));
        Some(&slot.parts)
    }

    /// What [`Cursors::load`] would load.
    pub(super) fn read(
        &self,
        state: &State,
        (key, group): (CursorKey, &str),
        start: Start,
        row: &Partition,
        has_wait: impl Fn(Offset) -> bool,
    ) -> Option<CursorParts> {
        let queue = state.queue_by_number(row.queue)?;
        let group = queue.group(group).filter(|_| !self.is_deleted(key));
        let mut parts =
            CursorParts::new(Part::load(state, key.0, row, queue.route, group, start), Some(row));
        if let Some(spans) = group.and_then(|group| state.progress().spans(key.0, group.number)) {
            parts.load_spans(spans, has_wait);
        }
        Some(parts)
    }

    /// Adds a cursor at the start of a partition that the current plan creates.
    pub(super) fn create(&mut self, key: CursorKey, route: QueueId) {
        self.insert(key, CursorParts::new(Part::new(route, Cursor::default()), None));
    }

    fn insert(&mut self, key: CursorKey, parts: CursorParts) {
        let earlier = self
            .slots
            .insert(key, Slot { parts, is_dirty: false, rows_in_flight: 0, is_used: true });
        debug_assert!(earlier.is_none(), "{key:?} is loaded once");
        *self.counts.get_mut(key.1) += 1;
    }

    /// Whether the state's row says the same.
    pub(super) fn is_applied(&self, key: CursorKey) -> bool {
        self.slots.get(&key).is_none_or(|slot| !slot.is_dirty && slot.rows_in_flight == 0)
    }

    /// A part whose start is unknown is not written: its row would start the group too early.
    pub(super) fn mark_dirty(&mut self, key: PartKey) {
        let Some(slot) = self.slots.get_mut(&cursor_key(key)) else { return };
        slot.parts.mark_changed(key.2);
        if slot.parts.head.cursor().since().is_none()
            && !std::mem::replace(&mut slot.is_dirty, true)
        {
            self.dirty.push(cursor_key(key));
        }
    }

    pub(super) fn dirty_count(&self) -> usize {
        self.dirty.len()
    }

    pub(super) fn unload_if_idle(&mut self, key: CursorKey) {
        if let Entry::Occupied(entry) = self.slots.entry(key)
            && entry.get().is_idle()
            && !entry.get().parts.is_resident()
        {
            entry.remove();
            *self.counts.get_mut(key.1) -= 1;
        }
    }

    /// Unloads the cursors with many spans that nobody has asked for since the last call.
    pub(super) fn unload_unused(&mut self) {
        let is_unused = |slot: &mut Slot| !std::mem::take(&mut slot.is_used) && slot.is_idle();
        for ((_, group), _) in self.slots.extract_if(|_, slot| is_unused(slot)) {
            *self.counts.get_mut(group) -= 1;
        }
    }

    pub(super) fn flush(&mut self, plan: u64, draft: &mut Draft<'_>, groups: &Groups) {
        if self.dirty.is_empty() {
            return;
        }
        let mut flushed = Vec::with_capacity(self.dirty.len());
        draft.reserve(2 * self.dirty.len());
        for key in self.dirty.drain(..) {
            if let Some(slot) = self.slots.get_mut(&key)
                && std::mem::take(&mut slot.is_dirty)
            {
                slot.rows_in_flight += 1;
                slot.parts.write(draft, key.0, &groups.get(key.1).name);
                flushed.push(key);
            }
        }
        self.dirty.shrink_to(4096);
        if !flushed.is_empty() {
            self.in_flight.push_back((plan, flushed));
        }
    }

    pub(super) fn applied(&mut self, plan: u64) {
        self.deleted_groups.retain(|_, deleted| *deleted > plan);
        self.deleted.retain(|_, deleted| *deleted > plan);
        while let Some((_, keys)) = self.in_flight.pop_front_if(|(first, _)| *first <= plan) {
            for key in keys {
                if let Some(slot) = self.slots.get_mut(&key) {
                    slot.rows_in_flight -= 1;
                    slot.parts.row_applied();
                    self.unload_if_idle(key);
                }
            }
        }
        if self.slots.capacity() > 4096 && self.slots.len() < self.slots.capacity() / 8 {
            self.slots.shrink_to_fit();
        }
    }

    /// Whether a plan in flight deletes the stored cursor, which must then not be read.
    pub(super) fn is_deleted(&self, key: CursorKey) -> bool {
        self.is_group_deleted(key.1) || self.deleted.contains_key(&key)
    }

    pub(super) fn is_group_deleted(&self, group: EngineGroup) -> bool {
        self.deleted_groups.contains_key(&group)
    }

    /// The groups that a deletion in flight refers to.
    pub(super) fn deleting(&self) -> GroupSet {
        self.deleted_groups
            .keys()
            .chain(self.deleted.keys().map(|(_, group)| group))
            .copied()
            .collect()
    }

    /// Removes a part. Returns whether `plan` must delete a row: the stored one, or one in flight.
    pub(super) fn delete(&mut self, plan: u64, key: CursorKey, is_stored: bool) -> bool {
        let slot = self.slots.remove(&key).inspect(|_| *self.counts.get_mut(key.1) -= 1);
        self.disown_rows(|of| *of == key);
        let has_row =
            is_stored && !self.is_deleted(key) || slot.is_some_and(|it| it.rows_in_flight > 0);
        self.deleted.extend(has_row.then_some((key, plan)));
        has_row
    }

    /// `plan` deletes the cursors of these groups. Returns the keys of their parts, in order.
    pub(super) fn delete_groups(&mut self, plan: u64, groups: &GroupSet) -> Vec<PartKey> {
        self.disown_rows(|key| groups.contains(&key.1));
        let slots = self.slots.extract_if(|key, _| groups.contains(&key.1));
        let mut keys = Vec::new();
        for ((id, group), slot) in slots {
            for part in slot.parts.iter() {
                part.lease.inspect(|lease| self.leases.remove((id, group, part.end), lease));
                keys.push((id, group, part.end));
            }
        }
        keys.sort_unstable();
        for group in groups {
            *self.counts.get_mut(*group) = 0;
            self.deleted_groups.insert(*group, plan);
        }
        keys
    }

    /// Rows in flight of a part that was dropped say nothing about the part that may follow it.
    fn disown_rows(&mut self, of: impl Fn(&CursorKey) -> bool) {
        for (_, keys) in &mut self.in_flight {
            keys.retain(|key| !of(key));
        }
    }
}
