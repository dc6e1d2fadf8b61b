//! The keys of one scheduler, and their indexes: by hash, by turn and by time.
//!
//! Keys are stored without gaps, and indexes refer to them by slot. A waiting key takes 112 bytes,
//! 32 for its turn, and 6 to 12 in a hash table.

use std::hash::BuildHasher;
use std::ops::{Index, IndexMut};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use queen_model::Priority;
use queen_record::ids::Micros;

use super::heap::{Entry, Heap};
use super::key::{ByLane, Key, KeyId, LANES, Lane, Listed, Place, Rare, Slot, Turn};
use super::levels::Rotation;
use super::paged::Paged;

/// With this many keys the hash table is split, so that growing it takes little time.
const SPLIT_AT: u32 = 1 << 12;
const SHARDS: usize = 256;

pub(super) struct Keys {
    slots: Paged<Key>,
    /// One, or [`SHARDS`].
    tables: Vec<HashTable<Slot>>,
    turns: Turns,
    wakes: Heap<Micros>,
    expiries: Heap<Micros>,
    /// The keys that have a [`Rare`].
    rare: usize,
}

/// The keys that may be served.
#[derive(Default)]
struct Turns {
    /// Of [`Lane::Any`], by the number of [`Key::level`].
    any: [Heap<Turn>; 3],
    named: Heap<Turn>,
    /// Chooses among those three.
    rotation: Rotation,
}

impl Turns {
    #[expect(clippy::indexing_slicing, reason = "there is a heap for each level")]
    fn of(&self, lane: Lane, level: Priority) -> &Heap<Turn> {
        if lane == Lane::Any { &self.any[level as usize] } else { &self.named }
    }

    #[expect(clippy::indexing_slicing, reason = "there is a heap for each level")]
    fn of_mut(&mut self, lane: Lane, level: Priority) -> &mut Heap<Turn> {
        if lane == Lane::Any { &mut self.any[level as usize] } else { &mut self.named }
    }
}

impl Default for Keys {
    fn default() -> Self {
        let (slots, turns, wakes, expiries) = Default::default();
        Self { slots, tables: vec![HashTable::new()], turns, wakes, expiries, rare: 0 }
    }
}

fn hash(id: KeyId) -> u64 {
    FixedState::default().hash_one(u128::from_le_bytes(id.0))
}

fn shard_of(id: KeyId, shards: usize) -> usize {
    usize::from(id.0[0]) & (shards - 1)
}

#[expect(clippy::indexing_slicing, reason = "a shard is below the number of tables")]
fn table_of(tables: &mut [HashTable<Slot>], id: KeyId) -> &mut HashTable<Slot> {
    &mut tables[shard_of(id, tables.len())]
}

fn track(slots: &mut Paged<Key>, lane: Lane) -> impl FnMut(Slot, u32) {
    move |slot, at| slots[slot].set_position(lane, at)
}

fn each(lanes: ByLane<bool>) -> impl Iterator<Item = Lane> {
    LANES.into_iter().filter(move |lane| lanes[*lane])
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.slots.len() as usize
    }

    pub(super) fn find(&self, id: KeyId) -> Option<Slot> {
        let table = self.tables.get(shard_of(id, self.tables.len()))?;
        table.find(hash(id), |slot| self.slots[*slot].id == id).copied()
    }

    pub(super) fn by_id(&self, id: KeyId) -> Option<&Key> {
        self.find(id).map(|slot| &self.slots[slot])
    }

    /// Adds a key that is not there.
    pub(super) fn insert(&mut self, key: Key) -> Slot {
        let slot = self.slots.len();
        if slot >= SPLIT_AT && self.tables.len() == 1 {
            self.rebuild_tables(SHARDS);
        }
        self.slots.push(key);
        self.add_to_table(slot);
        slot
    }

    fn add_to_table(&mut self, slot: Slot) {
        let id = self.slots[slot].id;
        table_of(&mut self.tables, id).insert_unique(hash(id), slot, |it| hash(self.slots[*it].id));
    }

    fn remove_from_table(&mut self, slot: Slot) {
        let id = self.slots[slot].id;
        let table = table_of(&mut self.tables, id);
        let Ok(entry) = table.find_entry(hash(id), |it| *it == slot) else {
            unreachable!("every key is in its table")
        };
        entry.remove();
        if table.capacity() > 32 && table.len() < table.capacity() / 4 {
            table.shrink_to(table.len() * 3 / 2, |it| hash(self.slots[*it].id));
        }
    }

    fn rebuild_tables(&mut self, count: usize) {
        self.tables = vec![HashTable::new(); count];
        (0..self.slots.len()).for_each(|slot| self.add_to_table(slot));
    }

    /// Removes a key. The last one takes its slot.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.unlist(slot);
        self.remove_from_table(slot);
        self.rare -= usize::from(self.slots[slot].is_rare_counted());
        let last = self.slots.len() - 1;
        if last != slot {
            self.remove_from_table(last);
        }
        if let Some(key) = self.slots.pop().filter(|_| last != slot) {
            match key.listed {
                Listed::Nowhere => {}
                Listed::Turn(lanes) => {
                    for lane in each(lanes) {
                        self.turns.of_mut(lane, key.level).entries[key.position(lane)].slot = slot;
                    }
                }
                Listed::Wake => self.wakes.entries[key.position(Lane::Any)].slot = slot,
                Listed::Expiry => self.expiries.entries[key.position(Lane::Any)].slot = slot,
            }
            self.slots[slot] = key;
            self.add_to_table(slot);
        }
        if last < SPLIT_AT / 4 && self.tables.len() > 1 {
            self.rebuild_tables(1);
        }
    }

    pub(super) fn place_of(&self, slot: Slot) -> Place {
        let key = &self.slots[slot];
        match key.listed {
            Listed::Nowhere => Place::Nowhere,
            Listed::Turn(lanes) => {
                let lane = if lanes.any { Lane::Any } else { Lane::Named };
                Place::Turn(self.turns.of(lane, key.level).entries[key.position(lane)].order, lanes)
            }
            Listed::Wake => Place::Wake(self.wakes.entries[key.position(Lane::Any)].order),
            Listed::Expiry => Place::Expiry(self.expiries.entries[key.position(Lane::Any)].order),
        }
    }

    /// Every change of a key ends with this.
    pub(super) fn move_to(&mut self, slot: Slot, place: Place, now: Micros) {
        if self.place_of(slot) != place {
            self.unlist(slot);
            self.list(slot, place);
        }
        self.slots[slot].trim(now, &mut self.rare);
    }

    fn unlist(&mut self, slot: Slot) {
        let slots = &mut self.slots;
        let at = slots[slot].position(Lane::Any);
        match std::mem::replace(&mut slots[slot].listed, Listed::Nowhere) {
            Listed::Nowhere => {}
            Listed::Turn(lanes) => {
                for lane in each(lanes) {
                    let heap = self.turns.of_mut(lane, slots[slot].level);
                    heap.remove(slots[slot].position(lane), track(slots, lane));
                }
            }
            Listed::Wake => self.wakes.remove(at, track(slots, Lane::Any)),
            Listed::Expiry => self.expiries.remove(at, track(slots, Lane::Any)),
        }
    }

    fn list(&mut self, slot: Slot, place: Place) {
        let slots = &mut self.slots;
        let [a, b, c, d, ..] = slots[slot].id.0;
        let tie = u32::from_le_bytes([d, c, b, a]);
        slots[slot].listed = match place {
            Place::Nowhere => Listed::Nowhere,
            Place::Turn(order, lanes) => {
                for lane in each(lanes) {
                    let heap = self.turns.of_mut(lane, slots[slot].level);
                    heap.insert(Entry { order, tie, slot }, track(slots, lane));
                }
                Listed::Turn(lanes)
            }
            Place::Wake(order) => {
                self.wakes.insert(Entry { order, tie, slot }, track(slots, Lane::Any));
                Listed::Wake
            }
            Place::Expiry(order) => {
                self.expiries.insert(Entry { order, tie, slot }, track(slots, Lane::Any));
                Listed::Expiry
            }
        };
    }

    pub(super) fn first_turn(&self, lane: Lane) -> Option<&Entry<Turn>> {
        let [normal, high, low] = &self.turns.any;
        if lane == Lane::Named {
            return self.turns.named.first();
        }
        if high.entries.len() + low.entries.len() == 0 {
            return normal.first();
        }
        // The priority of a named key goes before any level.
        let firsts = self.turns.rotation.order().map(|level| self.turns.of(lane, level).first());
        firsts.into_iter().flatten().min_by_key(|first| first.order.priority)
    }

    /// Chooses among the levels of the keys that are single partitions.
    pub(super) fn rotation(&mut self) -> &mut Rotation {
        &mut self.turns.rotation
    }

    /// Call it before [`Keys::move_to`].
    pub(super) fn set_level(&mut self, slot: Slot, level: Priority) {
        if self.slots[slot].level != level {
            self.unlist(slot);
            self.slots[slot].level = level;
        }
    }

    pub(super) fn turn_count(&self, lane: Lane) -> usize {
        let heaps = if lane == Lane::Any {
            &self.turns.any[..]
        } else {
            std::slice::from_ref(&self.turns.named)
        };
        heaps.iter().map(|heap| heap.entries.len() as usize).sum()
    }

    pub(super) fn first_wake(&self) -> Option<&Entry<Micros>> {
        self.wakes.first()
    }

    pub(super) fn first_expiry(&self) -> Option<&Entry<Micros>> {
        self.expiries.first()
    }

    /// Makes every wake due, and keeps their order.
    pub(super) fn wake_all(&mut self, now: Micros) {
        let last = self.wakes.entries.iter().map(|wake| wake.order).fold(now, Micros::max);
        for wake in self.wakes.entries.iter_mut() {
            wake.order.0 = wake.order.0.saturating_sub(last.0 - now.0);
        }
    }

    /// One of the parts that together have all keys; `None` after the last.
    pub(super) fn shard(&self, at: usize) -> Option<impl Iterator<Item = &Key>> {
        Some(self.tables.get(at)?.iter().map(|slot| &self.slots[*slot]))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Key> {
        self.slots.iter_mut()
    }

    pub(super) fn bytes(&self) -> usize {
        let Self { slots, tables, turns, wakes, expiries, rare } = self;
        let tables: usize = tables.iter().map(|it| size_of_val(it) + it.allocation_size()).sum();
        let turns: usize =
            turns.any.iter().chain([&turns.named]).map(|it| it.entries.bytes()).sum();
        let times = wakes.entries.bytes() + expiries.entries.bytes();
        slots.bytes() + tables + turns + times + rare * size_of::<Rare>()
    }
}

impl Index<Slot> for Keys {
    type Output = Key;

    fn index(&self, slot: Slot) -> &Key {
        &self.slots[slot]
    }
}

impl IndexMut<Slot> for Keys {
    fn index_mut(&mut self, slot: Slot) -> &mut Key {
        &mut self.slots[slot]
    }
}
