//! Keeps the message IDs of a partition in the order of its offsets.

use queen_record::hash::checksum;
use queen_record::ids::{Micros, PartitionId, Uuid};

use super::MILLI_US;

/// Recently planned ids, so that a partition's ids ascend with its offsets.
///
/// Ids are minted where a request arrives and may be planned in another order. Only an id that is not above the last
/// one of its partition is minted again, and one that is too far ahead: whoever leads next only knows when the last message
/// was created, and goes on above every id that it may have.
pub struct IdOrder {
    /// The highest tick of the partitions whose number has this remainder. Sharing a slot only makes a new id more likely.
    last: Vec<u64>,
    /// No partition had an id above this at the start.
    floor: u64,
}

const SLOTS: u64 = 65_536;
/// How far the time in an id that a node made may be ahead of its message's, ms: clocks of nodes differ.
const AHEAD_MAX_MS: u64 = 1_000;
const SUB_BITS: u32 = 12;

/// The first tick of a millisecond.
pub(super) fn tick_at(time: Micros) -> u64 {
    u64::try_from(time.0.div_euclid(MILLI_US)).unwrap_or(0) << SUB_BITS
}

/// The highest tick that an id of a node has on a message created then.
#[must_use]
pub fn tick_max(created: Micros) -> u64 {
    tick_at(created) + ((AHEAD_MAX_MS + 1) << SUB_BITS) - 1
}

/// The earliest time of a message whose id has this tick.
pub(super) fn created_min(tick: u64) -> Micros {
    let millis = (tick >> SUB_BITS).saturating_sub(AHEAD_MAX_MS);
    Micros(i64::try_from(millis).unwrap_or(0).saturating_mul(MILLI_US))
}

impl IdOrder {
    /// After a start, or a change of the leader: no message was created after `last`.
    pub fn new(last: Micros) -> Self {
        Self { last: Vec::new(), floor: tick_max(last) }
    }

    pub(super) fn last(&self, partition: PartitionId) -> u64 {
        self.last.get(slot_of(partition)).copied().unwrap_or(self.floor)
    }

    pub(super) fn note(&mut self, partition: PartitionId, tick: u64) {
        let slot = slot_of(partition);
        if self.last.len() <= slot {
            self.last.resize(slot + 1, self.floor);
        }
        if let Some(last) = self.last.get_mut(slot) {
            *last = tick.max(*last);
        }
    }
}

fn slot_of(partition: PartitionId) -> usize {
    usize::try_from(partition.0 % SLOTS).unwrap_or(0)
}

/// The ordered part of a `UUIDv7`: milliseconds and the twelve bits after the version.
#[must_use]
pub fn tick_of(id: Uuid) -> u64 {
    let high = u64::from_le_bytes(id.0.first_chunk().copied().unwrap_or_default()).swap_bytes();
    (high >> 16 << SUB_BITS) | (high & 0xfff)
}

/// The id that replaces `id` at another tick. Its random bits are derived from `id`, so that its sender can recognize it.
pub(super) fn reissued(id: Uuid, tick: u64) -> Uuid {
    Uuid::v7(tick >> 12, u16::try_from(tick & 0xfff).unwrap_or(0), checksum(&id.0))
}

/// Whether `stored` is the id of a message that was pushed with the id `sent`.
#[must_use]
pub fn is_stored_as(sent: Uuid, stored: Uuid) -> bool {
    stored == sent || stored == reissued(sent, tick_of(stored))
}
