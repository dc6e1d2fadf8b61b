//! The arithmetic of `share: "time"`. `docs/internals/delivery.md` has the rule and its reasons.

use std::collections::BTreeMap;

use queen_record::ids::Micros;

use super::key::{Demand, Key};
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
#[expect(clippy::cast_possible_truncation, reason = "it saturates")]
pub(super) fn cost(lease_us: f32, weight: u32) -> i64 {
    (lease_us.max(CHARGE_MIN_US) * TICKS_PER_US) as i64 / i64::from(weight)
}

/// A key keeps its waits in 32 bits, which is enough for their differences.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it wraps")]
fn wrapping_add(waits_ms: u32, ms: i64) -> u32 {
    waits_ms.wrapping_add(ms as u32)
}

/// A time, and the waits of a key and of its whole priority until then.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    at: Micros,
    all_ms: i64,
    own_ms: u32,
}

/// The virtual time of one priority. The other fields are kept only for shared time.
#[derive(Default)]
pub(super) struct Clock {
    pub(super) tag: i64,
    remainder: i64,
    /// How many keys of each weight have a lease or could take one, and their total weight.
    active: BTreeMap<u32, i64>,
    active_weight: i64,
    /// The keys that could take a lease, and their total weight.
    waiting: i64,
    waiting_weight: i64,
    /// The ends of all waits less their starts.
    waits_ms: i64,
}

impl Clock {
    pub(super) fn set_demand(&mut self, key: &mut Key, weight: u32, demand: Demand, now: Micros) {
        let before = std::mem::replace(&mut key.demand, demand);
        let change_of = |state| i64::from(demand == state) - i64::from(before == state);
        let (active, waiting) = (-change_of(Demand::None), change_of(Demand::Waiting));
        if active != 0 {
            self.active_weight += active * i64::from(weight);
            let count = self.active.entry(weight).or_default();
            *count += active;
            if *count == 0 {
                self.active.remove(&weight);
            }
        }
        self.waiting += waiting;
        self.waiting_weight += waiting * i64::from(weight);
        self.waits_ms = self.waits_ms.wrapping_sub(waiting * (now.0 / 1000));
        key.waits_ms = wrapping_add(key.waits_ms, -waiting * (now.0 / 1000));
    }

    /// A key's leases over its weight, rounded so that its tag decides about a fraction of a slot.
    ///
    /// A step is one lease of the smallest active weight, or about a waiting key's share of the
    /// `slots` if that is less. It is a ratio, so other keys keep their levels when the step changes.
    #[expect(clippy::cast_precision_loss, reason = "seven digits are enough")]
    pub(super) fn level(&self, leases: u32, weight: u32, slots: u32) -> u32 {
        let smallest = i64::from(self.active.first_key_value().map_or(weight, |(it, _)| *it));
        let unit = smallest * (self.waiting_weight / (smallest * i64::from(slots.max(1)))).max(1);
        // With the half, weights of 50 and 51 reach each step with the same number of leases.
        let steps = (2 * i64::from(leases) * unit + smallest) / (2 * i64::from(weight));
        // The bits of positive floats have the order of their values.
        (steps as f32 / unit as f32).to_bits()
    }

    pub(super) fn mark(&self, key: &Key, now: Micros) -> Mark {
        let now_ms = now.0 / 1000;
        let own_ms = wrapping_add(key.waits_ms, i64::from(key.demand == Demand::Waiting) * now_ms);
        Mark {
            at: now,
            all_ms: self.waits_ms.wrapping_add(self.waiting.wrapping_mul(now_ms)),
            own_ms,
        }
    }

    /// Advances by a lease, and charges its key.
    ///
    /// A key repays its debt to each key that waits. So the lease is wanted only for as long as
    /// those have waited during it on average. The rest is free: it makes no debt, and cancels some.
    pub(super) fn settle(&mut self, key: &mut Key, weight: u32, lease: Lease, now: Micros) {
        let (start, end) = (lease.start, self.mark(key, now));
        let others = self.waiting - i64::from(key.demand == Demand::Waiting);
        let own_ms = i64::from(end.own_ms.wrapping_sub(start.own_ms));
        let waited_ms = end.all_ms.wrapping_sub(start.all_ms) - own_ms;
        let whole_ms = (now.0 / 1000 - start.at.0 / 1000) * others.max(1);
        let used = cost(lease.used_us, 1);
        let unwanted_ms = (whole_ms - waited_ms.max(0)).max(0);
        let free = i128::from(used) * i128::from(unwanted_ms) / i128::from(whole_ms.max(1));
        let free = i64::try_from(free).unwrap_or(used);
        // An advance by free time would be credit for keys that have just begun to wait.
        let ticks = if others == 0 { used } else { used - free }.saturating_add(self.remainder);
        self.tag = self.tag.saturating_add(ticks / self.active_weight.max(1));
        self.remainder = ticks % self.active_weight.max(1);
        // Free time brings the tag back to the clock, or the turn to that of the first other key.
        // Each key of a crowd would be served until that turn, so with a crowd it is earlier.
        let running_weight = (self.active_weight - self.waiting_weight).max(weight.into());
        let crowd = (self.waiting_weight / running_weight).max(1);
        let estimate = cost(key.usage.lease_us.min(CREDIT_MAX_US), weight);
        let turn = lease.first_turn.map(|first| first.saturating_sub(self.tag).max(0) / crowd);
        let due = self.tag.saturating_add(turn.map_or(0, |turn| turn - estimate));
        let debt = key.tag.saturating_sub(due).saturating_mul(weight.into());
        key.add_ticks(used - free - debt.clamp(-free, free), weight);
        key.skips_estimate = others == 0 && free == used;
    }
}

/// A lease that has ended.
#[derive(Clone, Copy)]
pub(super) struct Lease {
    pub(super) start: Mark,
    pub(super) used_us: f32,
    /// The tag of the next turn, if that is another key's of the same priority.
    pub(super) first_turn: Option<i64>,
}

/// The durations of a group's leases, and their greatest number.
#[derive(Default)]
pub(super) struct Durations {
    /// The mean of the keys' first durations, which is the estimate for a new key.
    pub(super) first_us: f32,
    firsts: u8,
    /// The longest of the current period, and of the one before.
    longest_us: (f32, f32),
    /// The most leases at once in the same periods.
    leases_max: (u32, u32),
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

    /// Takes the number of leases after a claim.
    pub(super) fn count_leases(&mut self, leases: u32, now: Micros) {
        self.turn(now);
        self.leases_max.0 = self.leases_max.0.max(leases);
    }

    /// An estimate of the workers' slots.
    pub(super) fn slots(&self) -> u32 {
        self.leases_max.0.max(self.leases_max.1)
    }

    /// How far the clock may be behind the tag of a key that is served.
    pub(super) fn lag_max(&self, weight: u32) -> i64 {
        cost(self.longest_us.0.max(self.longest_us.1), weight)
    }

    /// How far a tag may be behind the clock: enough for one slow job, and the estimate after it.
    pub(super) fn credit_max(&self, weight: u32) -> i64 {
        let longest_us = self.longest_us.0.max(self.longest_us.1);
        cost((longest_us * 1.5).min(CREDIT_MAX_US), weight)
    }

    fn turn(&mut self, now: Micros) {
        let period = now.0 / (PERIOD_S * 1_000_000);
        match period - std::mem::replace(&mut self.period, period) {
            0 => {}
            1 => {
                self.longest_us = (0.0, self.longest_us.0);
                self.leases_max = (0, self.leases_max.0);
            }
            _ => (self.longest_us, self.leases_max) = Default::default(),
        }
    }
}
