//! How many calls about keys each tenant may make on this node; a lone tenant has no limit.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use queen_api::ephemeral::Rates;
use queen_record::ids::{Micros, Tenant};

use crate::error::ApiError;

/// Calls a second, and how many more at once after a while without any. A rate of 0 sets no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// Calls a second.
    pub per_second: u32,
    /// Calls at once.
    pub burst: u32,
}

/// What calls about keys draw from: one token each, whatever they hold. Setting timers counts as writing.
#[derive(Debug)]
pub struct KvRates {
    started: Instant,
    reads: Mutex<Rates>,
    writes: Mutex<Rates>,
}

impl KvRates {
    /// Every tenant may make a burst.
    #[must_use]
    pub fn new(reads: Rate, writes: Rate) -> Self {
        let rates = |rate: Rate| Mutex::new(Rates::new(rate.per_second, rate.burst));
        Self { started: Instant::now(), reads: rates(reads), writes: rates(writes) }
    }

    /// Takes a tenant's token.
    ///
    /// # Errors
    /// 429 when it has none, with the seconds until it has.
    pub fn take(&self, tenant: Tenant, is_write: bool) -> Result<(), ApiError> {
        let since = self.started.elapsed().as_micros();
        self.take_at(Micros(i64::try_from(since).unwrap_or(i64::MAX)), tenant, is_write)
    }

    fn take_at(&self, now: Micros, tenant: Tenant, is_write: bool) -> Result<(), ApiError> {
        let (rates, what) = if is_write { (&self.writes, "write") } else { (&self.reads, "read") };
        // Nothing that holds the lock can leave the figures half changed.
        let mut rates = rates.lock().unwrap_or_else(PoisonError::into_inner);
        rates.check(now, tenant, 1).map_err(|retry_after_s| {
            let text = format!("KV {what} rate limit exceeded for this tenant: retry later");
            ApiError::rate_limited(text, retry_after_s)
        })?;
        rates.spend(now, tenant, 1);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use queen_record::ids::Uuid;

    use super::*;

    #[test]
    fn each_tenant_has_its_own_tokens_for_reads_and_for_writes() {
        let slow = |burst| Rate { per_second: 1, burst };
        let rates = KvRates::new(slow(3), slow(2));
        let other = Tenant(Uuid([7; 16]));
        let take = |tenant, is_write| rates.take_at(Micros(5), tenant, is_write).is_ok();
        let taken = |tenant, is_write| (0..9).filter(|_| take(tenant, is_write)).count();
        assert_eq!((taken(Tenant::DEFAULT, true), taken(Tenant::DEFAULT, false)), (2, 3));
        assert_eq!((taken(other, true), taken(other, false)), (2, 3));
        let free = KvRates::new(Rate { per_second: 0, burst: 1 }, slow(1));
        assert!((0..9).all(|_| free.take(other, false).is_ok()));
    }
}
