//! Shares the group's rate instead of the workers' time, while the rate is what the group lacks.
//!
//! A key repays a second of work by waiting until each other key has worked for a second. Under a
//! rate, that takes them far longer, and the workers are idle meanwhile. So while workers are free
//! and the group has no token, every message costs the same, and the keys take turns by weight.
//!
//! That cost is the time of all slots between two tokens. A debt from a time without free workers is
//! thus repaid as fast as if they were all busy.

use queen_record::ids::Micros;

use super::{Demand, Lane, Scheduler};

/// The keys whose turns are computed again after each pop, while the group lacks its rate.
const REVIEWED_KEYS: u32 = 4;

/// What the last pop of a group has shown about its workers.
#[derive(Default)]
pub(super) struct Shortage {
    /// The slots for which workers wait. It is 0 unless they wait for the group's rate.
    free_slots: u32,
    /// When they last waited for the rate.
    seen_at: Option<Micros>,
    /// The last key whose turn was computed again.
    reviewed: u32,
}

impl Shortage {
    /// Whether keys may take leases without regard to those that they hold, while the group has so
    /// many in all. That ends at a quarter of the slots, so that keys whose jobs hang leave the rest
    /// to the keys without a lease.
    pub(super) fn has_spare_slots(&self, leases: u32) -> bool {
        leases.saturating_mul(3) < self.free_slots
    }

    /// The part of a lease that has passed since the group last lacked its rate.
    #[expect(clippy::cast_precision_loss, reason = "seven digits are enough")]
    pub(super) fn chargeable_us(&self, lease_us: f32, now: Micros) -> f32 {
        self.seen_at.map_or(lease_us, |at| lease_us.min((now.0 - at.0) as f32))
    }
}

impl Scheduler {
    /// The time that one message is charged. `None` unless the group lacks its rate.
    #[expect(clippy::cast_possible_truncation, reason = "seven digits are enough")]
    pub(super) fn message_us(&self) -> Option<f32> {
        let free_slots =
            Some(self.shortage.free_slots).filter(|it| *it > 0 && self.shares_time())?;
        let slots = f64::from(free_slots) + f64::from(self.total.in_flight);
        Some((slots * 1e6 / self.limits.total.rate_per_second?) as f32)
    }

    /// A pop has claimed what it could, and the group's pops still have room for so many partitions.
    pub(crate) fn note_free_slots(&mut self, slots: u32, now: Micros) {
        let limit = &self.limits.total;
        // Tokens arrive in bunches, of which each pop takes only a part.
        let lacks_rate = self.shares_time()
            && limit.rate_per_second.is_some()
            && (self.total.tokens(limit, now) == 0
                || self.shortage.free_slots > 0 && self.has_turns(Lane::Any));
        let allowed = limit.max_in_flight.unwrap_or(u32::MAX).saturating_sub(self.total.in_flight);
        self.shortage.free_slots = if lacks_rate { slots.min(allowed) } else { 0 };
        if self.shortage.free_slots == 0 {
            return;
        }
        self.shortage.seen_at = Some(now);
        // A key keeps its turn until it changes, so it can still be behind for its leases.
        let keys = u32::try_from(self.keys.len()).unwrap_or(u32::MAX);
        for _ in 0..REVIEWED_KEYS.min(keys) {
            self.shortage.reviewed = (self.shortage.reviewed + 1) % keys;
            if self.keys[self.shortage.reviewed].demand == Demand::Waiting {
                self.place(self.shortage.reviewed, now);
            }
        }
    }
}
