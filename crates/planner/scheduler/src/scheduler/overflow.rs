//! Keeps a scheduler from growing while the node is short of memory.
//!
//! The group must still drain. So once enough keys could be served, the partitions of further keys
//! wait in one list, at a tenth of the memory, and join their keys as others are served. Named keys
//! never wait there, so priorities hold. No bucket and no delay is dropped.

use queen_record::ids::Micros;

use super::{Lane, Offer, Scheduler};

/// So many keys that are not named can have a turn.
pub(crate) const WINDOW: usize = 4096;

impl Scheduler {
    fn is_window_full(&self) -> bool {
        self.keys.turn_count(Lane::Any) >= WINDOW + self.named.len()
    }

    /// Whether so many new partitions need [`Scheduler::offer_sparingly`] while memory is short.
    pub(crate) fn must_spare(&self, unsorted: usize) -> bool {
        unsorted > WINDOW || self.overflow.iter().len() > 0
    }

    /// Queues a partition for any pop while memory is short.
    pub(crate) fn offer_sparingly(&mut self, offer: impl Into<Offer>, now: Micros) {
        let offer = offer.into();
        // A partition that has just been served goes behind those in the list, even if its key is
        // in memory. A key with two busy partitions would otherwise never leave the window.
        let has_room = self.overflow.iter().len() == 0 && !self.is_window_full();
        if has_room || self.named.contains_key(&offer.key) {
            self.offer(Lane::Any, offer, now);
        } else {
            self.overflow.push_back(offer.partition);
        }
    }

    /// Whether a partition of the list must join its key before the next pop is served.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.overflow.iter().len() > 0 && !self.is_window_full()
    }
}
