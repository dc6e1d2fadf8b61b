//! A token bucket and a count of leases: the two limits of a key, or of a whole group.

use queen_model::Limit;
use queen_record::ids::Micros;

/// Absorbs rounding, so that a token is there at the time that was computed for it.
const EPSILON: f64 = 1e-6;
/// At a high rate, a waiting pop wakes for the tokens of this long, instead of for each.
const WAKE_SECONDS: f64 = 0.01;

/// What has been used of a [`Limit`]. The limit is not stored, so it can change at any time.
///
/// It is packed, because its padding would make every key larger.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed(4))]
pub(super) struct Gate {
    /// Partitions that are leased or reserved.
    pub(super) in_flight: u32,
    /// Tokens that were missing from the bucket at `at`.
    spent: f64,
    at: Micros,
}

#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the conversions saturate, and durations are far below 2^53 microseconds"
)]
impl Gate {
    fn spent(&self, (rate, capacity): (f64, f64), now: Micros) -> f64 {
        let seconds = now.0.saturating_sub(self.at.0).max(0) as f64 / 1e6;
        (self.spent.min(capacity) - rate * seconds).max(0.0)
    }

    /// When no more than `spent` tokens are missing.
    fn time_of(&self, (rate, capacity): (f64, f64), spent: f64) -> Micros {
        let seconds = (self.spent.min(capacity) - spent).max(0.0) / rate;
        Micros(self.at.0.saturating_add((seconds * 1e6).ceil() as i64))
    }

    /// The messages that the rate allows now.
    pub(super) fn tokens(&self, limit: &Limit, now: Micros) -> u32 {
        bucket(limit).map_or(u32::MAX, |it| (it.1 - self.spent(it, now) + EPSILON) as u32)
    }

    /// Takes tokens, or returns them if `count` is negative.
    pub(super) fn spend(&mut self, limit: &Limit, now: Micros, count: f64) {
        if let Some(bucket) = bucket(limit) {
            (self.spent, self.at) = ((self.spent(bucket, now) + count).max(0.0), now);
        }
    }

    /// Adds the tokens that have accrued, before the limit is replaced. Without a rate the bucket is full.
    pub(super) fn refill(&mut self, limit: &Limit, now: Micros) {
        (self.spent, self.at) = (bucket(limit).map_or(0.0, |it| self.spent(it, now)), now);
    }

    pub(super) fn is_full(&self, limit: &Limit) -> bool {
        limit.max_in_flight.is_some_and(|max| self.in_flight >= max)
    }

    /// When a pop that found the bucket empty should look again.
    pub(super) fn wake_time(&self, limit: &Limit) -> Micros {
        bucket(limit).map_or(Micros(0), |bucket @ (rate, capacity)| {
            let tokens = (rate * WAKE_SECONDS).min(capacity / 2.0).max(1.0);
            self.time_of(bucket, capacity - tokens)
        })
    }

    /// When the bucket is full again, and so the same as a new one.
    pub(super) fn refill_time(&self, limit: &Limit) -> Micros {
        bucket(limit).map_or(Micros(0), |bucket| self.time_of(bucket, 0.0))
    }
}

/// The rate and the capacity.
fn bucket(limit: &Limit) -> Option<(f64, f64)> {
    limit.rate_per_second.zip(limit.capacity())
}
