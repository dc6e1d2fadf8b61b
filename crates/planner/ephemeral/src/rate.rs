//! How much each tenant may do in a while.

use std::collections::BTreeMap;

use queen_record::ids::{Micros, Tenant};

/// Parts of one that the count goes in: what comes in a microsecond is whole.
const PARTS: i64 = 1_000_000;
/// Tenants that are remembered although they could do all they may.
const SPARE: usize = 1024;

#[derive(Debug)]
struct Bucket {
    left: i64,
    at: Micros,
}

/// A bucket of tokens for each tenant; full at first.
#[derive(Debug)]
pub struct Rates {
    /// Tokens a second; 0 sets no limit.
    rate: i64,
    /// Tokens of a full bucket.
    burst: i64,
    buckets: BTreeMap<Tenant, Bucket>,
    /// Tenants from which on those are forgotten who may push all they could.
    forgets_at: usize,
}

impl Rates {
    /// `rate` tokens a second, 0 for no limit, and `burst` at once.
    #[must_use]
    pub fn new(rate: u32, burst: u32) -> Self {
        let (rate, burst) = (i64::from(rate), i64::from(burst.max(1)));
        Self { rate, burst, buckets: BTreeMap::new(), forgets_at: SPARE }
    }

    /// Whether a tenant may take so many now. More than a burst is given when none was taken for long enough, and counts in
    /// full.
    ///
    /// # Errors
    /// It may not: seconds until it may.
    pub fn check(&self, now: Micros, tenant: Tenant, count: usize) -> Result<(), u32> {
        let Some(bucket) = self.buckets.get(&tenant) else { return Ok(()) };
        let wanted = i64::try_from(count).unwrap_or(i64::MAX).min(self.burst) * PARTS;
        let missing = wanted - self.left(bucket, now);
        if missing <= 0 {
            return Ok(());
        }
        let seconds = missing.unsigned_abs().div_ceil((self.rate * PARTS).unsigned_abs());
        Err(u32::try_from(seconds).unwrap_or(u32::MAX))
    }

    /// A tenant has taken so many.
    pub fn spend(&mut self, now: Micros, tenant: Tenant, count: usize) {
        if self.rate == 0 {
            return;
        }
        let full = self.burst * PARTS;
        let left = self.buckets.get(&tenant).map_or(full, |bucket| self.left(bucket, now));
        let spent = i64::try_from(count).unwrap_or(i64::MAX).saturating_mul(PARTS);
        self.buckets.insert(tenant, Bucket { left: left.saturating_sub(spent), at: now });
        if self.buckets.len() >= self.forgets_at {
            let mut buckets = std::mem::take(&mut self.buckets);
            buckets.retain(|_, bucket| self.left(bucket, now) < full);
            self.forgets_at = SPARE.max(2 * buckets.len());
            self.buckets = buckets;
        }
    }

    fn left(&self, bucket: &Bucket, now: Micros) -> i64 {
        let since = now.0.saturating_sub(bucket.at.0).max(0);
        bucket.left.saturating_add(since.saturating_mul(self.rate)).min(self.burst * PARTS)
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Uuid;

    use super::*;

    const T: Tenant = Tenant::DEFAULT;

    fn at(millis: i64) -> Micros {
        Micros(millis * 1000)
    }

    #[test]
    fn a_burst_is_taken_and_paid_for() {
        let mut rates = Rates::new(10, 20);
        assert_eq!(rates.check(at(0), T, 20), Ok(()));
        rates.spend(at(0), T, 20);
        assert_eq!(rates.check(at(0), T, 1), Err(1));
        assert_eq!(rates.check(at(99), T, 1), Err(1));
        assert_eq!(rates.check(at(100), T, 1), Ok(()));
        assert_eq!(rates.check(at(100), T, 20), Err(2));
        // Another tenant has its own.
        assert_eq!(rates.check(at(0), Tenant(Uuid([1; 16])), 20), Ok(()));
    }

    #[test]
    fn more_than_a_burst_waits_for_a_full_one_and_counts_in_full() {
        let mut rates = Rates::new(10, 20);
        rates.spend(at(0), T, 1);
        assert_eq!(rates.check(at(0), T, 50), Err(1));
        assert_eq!(rates.check(at(100), T, 50), Ok(()));
        rates.spend(at(100), T, 50);
        assert_eq!(rates.check(at(3099), T, 1), Err(1));
        assert_eq!(rates.check(at(3200), T, 1), Ok(()));
    }

    #[test]
    fn no_rate_is_no_limit_and_who_may_push_all_is_forgotten() {
        let mut rates = Rates::new(0, 1);
        rates.spend(at(0), T, 1_000_000);
        assert_eq!(rates.check(at(0), T, 1_000_000), Ok(()));
        let mut rates = Rates::new(1000, 1);
        for tenant in 0..10_000_u64 {
            let mut id = [0; 16];
            id[..8].copy_from_slice(&tenant.to_le_bytes());
            rates.spend(at(i64::try_from(tenant).unwrap()), Tenant(Uuid(id)), 1);
        }
        assert!(rates.buckets.len() <= SPARE, "{}", rates.buckets.len());
    }
}
