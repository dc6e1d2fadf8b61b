//! The arithmetic of `share: "time"`. `docs/internals/delivery.md` has the rule and its reasons.

use queen_record::ids::Micros;

use super::usage::PERIOD_S;

/// What a microsecond adds to the tag of a key with weight 1.
const TICKS_PER_US: f32 = 16.0;
/// The least that a delivery is charged, and all that one without a lease is.
pub(super) const CHARGE_MIN_US: f32 = 1000.0;
/// The most that a key saves while it uses less than its share.
const CREDIT_MAX_US: f32 = 60e6;
/// The mean of first durations follows about so many of the latest.
const FIRSTS_MAX: u8 = 64;

/// What a lease of this duration adds to the tag of a key with this weight.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
pub(super) fn cost(lease_us: f32, weight: u32) -> u64 {
    ((lease_us.max(CHARGE_MIN_US) * TICKS_PER_US) as u64).div_ceil(weight.into())
}

/// The virtual time of one priority.
#[derive(Clone, Copy, Default)]
pub(super) struct Clock {
    pub(super) tag: u64,
    /// The weights of the keys that have a lease or could take one. Kept only for shared time.
    pub(super) active_weight: u64,
    remainder: u64,
}

impl Clock {
    /// Divides the time of a lease among the active keys.
    pub(super) fn advance(&mut self, lease_us: f32) {
        let ticks = cost(lease_us, 1).saturating_add(self.remainder);
        let weight = self.active_weight.max(1);
        self.tag = self.tag.saturating_add(ticks / weight);
        self.remainder = ticks % weight;
    }
}

/// The durations of a group's leases.
#[derive(Default)]
pub(super) struct Durations {
    /// The mean of the keys' first durations, which is the estimate for a new key.
    pub(super) first_us: f32,
    firsts: u8,
    /// The longest of the current period, and of the one before.
    longest_us: (f32, f32),
    period: i64,
}

impl Durations {
    pub(super) fn add(&mut self, lease_us: f32, is_first: bool, now: Micros) {
        self.turn(now);
        self.longest_us.0 = self.longest_us.0.max(lease_us);
        if is_first {
            self.firsts = FIRSTS_MAX.min(self.firsts + 1);
            self.first_us += (lease_us - self.first_us) / f32::from(self.firsts);
        }
    }

    /// How far the clock may be behind the tag of a key that is served.
    pub(super) fn lag_max(&mut self, weight: u32, now: Micros) -> u64 {
        self.turn(now);
        cost(self.longest_us.0.max(self.longest_us.1), weight)
    }

    /// How far a tag may be behind the clock: enough for one slow job, and the estimate after it.
    pub(super) fn credit_max(&self, weight: u32) -> u64 {
        let longest_us = self.longest_us.0.max(self.longest_us.1);
        cost((longest_us * 1.5).min(CREDIT_MAX_US), weight)
    }

    fn turn(&mut self, now: Micros) {
        let period = now.0 / (PERIOD_S * 1_000_000);
        match period - std::mem::replace(&mut self.period, period) {
            0 => {}
            1 => self.longest_us = (0.0, self.longest_us.0),
            _ => self.longest_us = (0.0, 0.0),
        }
    }
}
