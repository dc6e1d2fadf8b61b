//! How a ready partition joins its key, and which one leaves when the key has its turn.

use queen_model::{PartitionTraits, Priority};
use queen_record::hash::tx_hash;
use queen_record::ids::{Micros, PartitionId};

use super::{KeyId, Lane, Scheduler, Slot};
use crate::kinds::{End, Kind, Kinds};

/// A partition, with what decides its turns.
#[derive(Clone, Copy)]
pub(crate) struct Offer {
    /// The hash of its customer key.
    pub(crate) key: KeyId,
    /// Its number.
    pub(crate) partition: PartitionId,
    pub(super) kind: Kind,
    /// Its level among other keys, if it is the only partition of its key.
    key_level: Priority,
    /// See [`queen_model::PartitionKey::is_keyless`].
    pub(crate) is_keyless: bool,
}

impl From<(KeyId, PartitionId)> for Offer {
    fn from((key, partition): (KeyId, PartitionId)) -> Self {
        Self {
            key,
            partition,
            kind: Kind::default(),
            key_level: Priority::Normal,
            is_keyless: false,
        }
    }
}

impl Scheduler {
    /// A partition with its key, its level and its kind.
    pub(crate) fn offer_of(&self, id: PartitionId, name: &str, traits: PartitionTraits) -> Offer {
        let key = self.limits.partition_key(name, traits);
        let plain = Offer::from((tx_hash(key.name), id));
        if key.name.len() == name.len() {
            Offer { key_level: traits.priority, is_keyless: key.is_keyless, ..plain }
        } else {
            Offer { kind: Kind { level: traits.priority, is_line: traits.is_line() }, ..plain }
        }
    }

    /// Frees the key of a keyless line from the limits of a customer. Call it before those are
    /// asked about a partition that may not have been queued.
    pub(crate) fn note_keyless(&mut self, offer: Offer, now: Micros) {
        if offer.is_keyless && self.keyless.insert(offer.key, ()).is_none() {
            // The mark leaves with its key.
            self.change(offer.key, now, |_| {});
        }
    }

    /// The first call counts the claims that are in flight.
    pub(super) fn kinds_mut(&mut self) -> &mut Kinds {
        self.kinds.get_or_insert_with(|| {
            let mut kinds = Box::<Kinds>::default();
            // The counts do not depend on the order.
            for ((partition, _), taken) in &self.taken {
                kinds.count(taken.key, taken.kind, *partition, 1);
            }
            kinds
        })
    }

    /// Adds a partition to its key, unless it is in that lane. The caller places the key.
    #[inline]
    pub(super) fn queue_up(&mut self, lane: Lane, offer: Offer, end: End) -> Slot {
        let Offer { key: id, partition, kind: Kind { level, is_line }, .. } = offer;
        if offer.is_keyless {
            self.keyless.insert(id, ());
        }
        let slot = self.keys.find(id).unwrap_or_else(|| self.add_key(id));
        self.keys.set_level(slot, offer.key_level);
        if is_line && lane == Lane::Any {
            self.kinds_mut().push(id, level, partition, end);
            self.keys[slot].set_has_lines(level, true);
            return slot;
        }
        let (key, chains) = (&mut self.keys[slot], &mut self.chains[lane]);
        if chains.contains(key.chains(lane), partition) {
            return slot;
        }
        if end == End::Back {
            chains.push_back(key.chain_mut(lane, level), partition);
        } else {
            chains.push_front(key.chain_mut(lane, level), partition);
            if key.has_lines(level) {
                self.kinds_mut().move_others(id, level, End::Front);
            }
        }
        slot
    }

    /// Removes the next partition of a key. The caller places the key.
    pub(super) fn take_from(&mut self, slot: Slot, lane: Lane) -> Option<PartitionId> {
        let key = &mut self.keys[slot];
        let level = key.take_turn(lane);
        if let Some(kinds) = &mut self.kinds
            && lane == Lane::Any
            && key.has_lines(level)
            && let Some(line) = kinds.take(key.id, level, key.has_chain(level))
        {
            key.set_has_lines(level, kinds.has_lines(key.id, level));
            return Some(line);
        }
        self.chains[lane].pop_front(key.chain_mut(lane, level))
    }
}
